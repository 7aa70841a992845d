//! The marker files of feature levels, and the service's [`FeatureGate`].

use std::path::PathBuf;
use std::sync::Arc;

use super::address_book::{FINALIZING_MARKER, LEVEL_MARKERS, write_marker};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_assembly::settings::LevelMarkers;
use quorate_base::frame::levels::{NEWEST_LEVEL, SERVICE_LEVEL};
use quorate_base::types::Nanos;
use quorate_control::controller::{Controller, Input};
use quorate_machine::service::Service;
use quorate_machine::service::built_in::feature_gate::FeatureGate;
use quorate_machine::session::State;
use quorate_sdk::config::Settings;

const _: () = assert!(LEVEL_MARKERS.len() as u64 == NEWEST_LEVEL);

#[derive(Debug)]
pub(crate) struct LevelHandler {
    data_dir: PathBuf,
    gate: Option<Arc<FeatureGate>>,
    /// The setting `node.auto_finalize`.
    pub(crate) finalizes_automatically: bool,
    /// The setting `node.pack_runs`.
    pub(crate) may_pack: bool,
}

impl LevelHandler {
    pub(crate) fn new<S: Service>(settings: &Settings, state: &State<S>) -> Self {
        let data_dir = settings.node.data_dir.clone();
        let gate = state.service().feature_gate();
        let (finalizes_automatically, may_pack) =
            (settings.node.auto_finalize, settings.node.pack_runs);
        Self { data_dir, gate, finalizes_automatically, may_pack }
    }

    /// Opens the gate once every member supports its level, and tells the controller of its use.
    pub(crate) fn follow_gate(&self, now: Nanos, controller: &mut Controller) {
        let Some(gate) = &self.gate else { return };
        if gate.is_used() {
            controller.handle(now, Input::LevelUsed(SERVICE_LEVEL));
        }
        let supported = controller.member_below(SERVICE_LEVEL).is_none();
        gate.set_open(supported || controller.levels().is_used(SERVICE_LEVEL));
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

/// Reads the marker files of the data directory.
pub(crate) fn level_markers(settings: &Settings) -> LevelMarkers {
    let exists = |name: &str| settings.node.data_dir.join(name).exists();
    let used = (1..=NEWEST_LEVEL).filter(|level| exists(marker(*level))).collect();
    LevelMarkers { used, is_finalizing: exists(FINALIZING_MARKER) }
}

const fn marker(level: u64) -> &'static str {
    LEVEL_MARKERS[level as usize - 1]
}
