//! The core's part in service upgrades: appending the switch, recording checkpoints, and stopping
//! when this build must not go on.

use crossbeam_channel::Sender;
use zerocopy::IntoBytes;

use crate::core::{Core, Now, Work};
use quorate_base::frame::Kind;
use quorate_base::frame::controls::Who;
use quorate_base::frame::versions::{ApplyStop, switch_entry};
use quorate_base::link::CoreToControl;
use quorate_base::types::{Applied, Nanos};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::Checkpoint;
use quorate_transport::stream::network::Network;

/// The interval between checkpoints while entries are applied, ns.
const CHECKPOINT_INTERVAL_NS: u64 = Nanos::SECOND;

/// Where the core sends its checkpoints.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    recorder: Sender<Checkpoint>,
    due: Nanos,
    /// The position of the last one.
    recorded: Applied,
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub fn set_recorder(&mut self, recorder: Sender<Checkpoint>) {
        // Start-up replay may have applied entries for the first time, so none counts as recorded.
        let (due, nothing) = Default::default();
        self.applier.checkpoints = Some(Checkpoints { recorder, due, recorded: nothing });
    }

    /// Records the results so far, if the interval has passed or `last` is set.
    pub(crate) fn record_checkpoint(&mut self, now: Now, last: bool) {
        if let Some(checkpoints) = &mut self.applier.checkpoints
            && checkpoints.recorded != self.applied
            && (last || now.at >= checkpoints.due)
            && let Some(checkpoint) = self.state.checkpoint()
        {
            checkpoints.due = now.at.plus(CHECKPOINT_INTERVAL_NS);
            if checkpoints.recorder.try_send(checkpoint).is_ok() {
                checkpoints.recorded = self.applied;
            }
        }
    }

    /// Appends the version switch. Without room or a quorum nothing happens, and the operator asks again.
    pub(crate) fn raise_version(&mut self, version: u32, by: Who, now: Now) {
        let ready = match &self.work {
            Work::Leader(leading) => leading.opened && !leading.pauses() && leading.accepts(now.at),
            _ => false,
        };
        if ready && version > self.state.service_version() {
            let entry = switch_entry(version);
            self.append_entry(now, Kind::GroupSetting, &[entry.as_bytes(), by.bytes()]);
        }
    }

    /// Tells control that the last applied entry has changed the version from `from`.
    pub(super) fn version_changed(&mut self, from: u32) {
        let (to, entry) = (self.state.service_version(), self.state.sequence());
        self.notify_control(CoreToControl::ServiceVersion { from, to, entry });
    }

    #[cold]
    pub(super) fn stop_applying(&mut self, why: ApplyStop, now: Now) {
        self.notify_clients_of_leadership_end(now);
        self.halt();
        self.notify_control(CoreToControl::ApplyStopped(why));
    }
}
