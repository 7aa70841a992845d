//! The marker files of feature levels.

use std::io;
use std::path::{Path, PathBuf};

use super::address_book::{FINALIZING_MARKER, LEVEL_MARKERS, write_marker};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_assembly::settings::LevelMarkers;
use quorate_base::frame::levels::{LOWEST_LED_LEVEL, NEWEST_LEVEL, OUTPUT_LEVEL};
use quorate_sdk::config::Settings;

const _: () = assert!(LEVEL_MARKERS.len() as u64 == NEWEST_LEVEL);

#[derive(Debug)]
pub(crate) struct LevelHandler {
    data_dir: PathBuf,
    /// The setting `node.auto_finalize`.
    pub(crate) finalizes_automatically: bool,
}

impl LevelHandler {
    pub(crate) fn new(settings: &Settings) -> Self {
        let data_dir = settings.node.data_dir.clone();
        Self { data_dir, finalizes_automatically: settings.node.auto_finalize }
    }

    /// Returns whether the marker is durable.
    pub(crate) fn store_marker(&self, level: u64, events: &mut EventSink) -> bool {
        self.store(marker(level), events)
    }

    /// Returns whether the marker is durable.
    pub(crate) fn store_finalizing_marker(&self, events: &mut EventSink) -> bool {
        let is_durable = self.store(FINALIZING_MARKER, events);
        if is_durable {
            events.upgrade_finalizing(NEWEST_LEVEL);
        }
        is_durable
    }

    fn store(&self, name: &str, events: &mut EventSink) -> bool {
        let written = write_marker(&self.data_dir, name);
        written
            .map_err(|error| events.host_refused(format!("cannot create {name}: {error}")))
            .is_ok()
    }
}

/// Keeps older releases out of a stopped node's data directory, before its log is raised to [`LOWEST_LED_LEVEL`].
pub(crate) fn store_markers_for_raise(data_dir: &Path) -> io::Result<()> {
    (OUTPUT_LEVEL..=LOWEST_LED_LEVEL).try_for_each(|level| write_marker(data_dir, marker(level)))
}

/// Reads the marker files of the data directory.
pub(crate) fn level_markers(settings: &Settings) -> LevelMarkers {
    let exists = |name: &str| settings.node.data_dir.join(name).exists();
    let used = (1..=NEWEST_LEVEL).filter(|level| exists(marker(*level))).collect();
    LevelMarkers { used, is_finalizing: exists(FINALIZING_MARKER) }
}

const fn marker(level: u64) -> &'static str {
    LEVEL_MARKERS[level as usize - 1]
}
