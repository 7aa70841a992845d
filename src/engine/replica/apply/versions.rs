//! The core's part in service upgrades: appending the switch, recording checkpoints, and stopping
//! when this build must not go on.

use crossbeam_channel::Sender;
use zerocopy::IntoBytes;

use super::Applier;
use crate::core::{Core, Now};
use quorate_base::frame::Kind;
use quorate_base::frame::controls::Who;
use quorate_base::frame::versions::{ApplyStop, switch_entry};
use quorate_base::link::CoreToControl;
use quorate_base::types::{Applied, Nanos};
use quorate_journal::SegmentMemory;
use quorate_machine::service::Service;
use quorate_machine::session::{Checkpoint, State};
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

impl Applier {
    /// Records the results so far, if the interval has passed or `last` is set.
    pub(crate) fn record_checkpoint(
        &mut self,
        now: Nanos,
        applied: Applied,
        state: &State<impl Service>,
        last: bool,
    ) {
        if let Some(checkpoints) = &mut self.checkpoints
            && checkpoints.recorded != applied
            && (last || now >= checkpoints.due)
            && let Some(checkpoint) = state.checkpoint()
        {
            checkpoints.due = now.plus(CHECKPOINT_INTERVAL_NS);
            if checkpoints.recorder.try_send(checkpoint).is_ok() {
                checkpoints.recorded = applied;
            }
        }
    }
}

impl<N: Network, M: SegmentMemory, S: Service> Core<N, M, S> {
    pub fn set_recorder(&mut self, recorder: Sender<Checkpoint>) {
        // Start-up replay may have applied entries for the first time, so none counts as recorded.
        let (due, nothing) = Default::default();
        self.applier.checkpoints = Some(Checkpoints { recorder, due, recorded: nothing });
    }

    /// Appends the version switch. Without room or a quorum nothing happens, and the operator asks again.
    pub(crate) fn raise_version(&mut self, version: u32, by: Who, now: Now) {
        let ready = self.work.may_append(now.at);
        if ready && version > self.state.service_version() {
            let entry = switch_entry(version);
            self.append_entry(now, Kind::GroupSetting, &[entry.as_bytes(), by.bytes()]);
        }
    }

    #[cold]
    pub(super) fn stop_applying(&mut self, why: ApplyStop, now: Now) {
        self.notify_clients_of_leadership_end(now);
        self.halt();
        self.notifier.send(CoreToControl::ApplyStopped(why));
    }
}
