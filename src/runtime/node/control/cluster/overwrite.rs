//! The environment variables of Delta Control, and the file that records a use of the start-up
//! overwrite.

use std::fs::{self, File};
use std::path::PathBuf;

use super::address_book::write_marker;
use crate::node::recovery::forced_state::{OVERWRITE_MARKER, SharedForced};
use crate::node::recovery::restored_point;
use crate::node::{NodeError, host};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::members::MemberList;
use quorate_base::types::Leadership;
use quorate_control::controller::Controller;
use quorate_control::forced_recovery::online::{Startup, startup};
use quorate_control::forced_recovery::overwrite::Modes;
use quorate_io::disk::set_aside::folders;
use quorate_journal::Disk;
use quorate_journal::state::history_notes::{read_discarded, read_wait};
use quorate_sdk::config::Settings;

pub(crate) struct OverwriteHandler {
    state: SharedForced,
    data_dir: PathBuf,
}

impl OverwriteHandler {
    /// The caller holds the lock of the data directory. `logged` is the log's member list.
    pub(crate) fn new(
        settings: &Settings,
        logged: &MemberList,
        state: SharedForced,
        events: &mut EventSink,
    ) -> Self {
        let handler = Self { state, data_dir: settings.node.data_dir.clone() };
        let own = logged.find(settings.node.id);
        handler.start(own.map_or(settings.own().observer, |own| !own.is_voter()), events);
        handler
    }

    fn start(&self, observer: bool, events: &mut EventSink) {
        let mut state = self.state.lock();
        if core::mem::replace(&mut state.started, true) {
            return;
        }
        if state.modes.always_follower {
            events.always_follower();
        }
        let marker = self.data_dir.join(OVERWRITE_MARKER);
        let used = marker.try_exists().unwrap_or(true);
        match startup(state.overwrite_requested, used, observer || state.modes.always_follower) {
            Startup::Off => {}
            Startup::Armed => state.modes.armed = true,
            Startup::Ignored(why) => events.overwrite_ignored(why),
            Startup::Reset => {
                let removed = fs::remove_file(marker);
                if let Err(error) = removed.and_then(|()| File::open(&self.data_dir)?.sync_all()) {
                    events.host_refused(format!("cannot remove {OVERWRITE_MARKER}: {error}"));
                }
            }
        }
    }

    /// The modes of this process, with what the data directory records for a node in `promised`.
    pub(crate) fn modes(&self, disk: &impl Disk, promised: Leadership) -> Result<Modes, NodeError> {
        let failed = || host("reading the records about other histories");
        Ok(Modes {
            was_set_aside: !folders(&self.data_dir).is_empty(),
            wait: read_wait(disk, promised).map_err(failed())?,
            restored: restored_point::read(&self.data_dir).map_err(failed())?,
            unreported: read_discarded(disk).map_err(failed())?,
            ..self.state.lock().modes
        })
    }

    /// Returns whether the record is durable.
    pub(crate) fn record_use(&self, events: &mut EventSink) -> bool {
        let report =
            |error| events.overwrite_ignored(&format!("cannot create {OVERWRITE_MARKER}: {error}"));
        write_marker(&self.data_dir, OVERWRITE_MARKER).map_err(report).is_ok()
    }

    /// Saves for the restart loop the state that must outlive the controller.
    pub(crate) fn hand_over(&self, controller: &Controller) {
        let mut state = self.state.lock();
        (state.modes, state.order) = (controller.modes(), controller.order().cloned());
    }
}
