//! Runs the recorder of replay hashes on the maintenance thread.

use std::path::{Path, PathBuf};

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::node::recovery::divergence;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::types::Sequence;
use quorate_control::event::Event;
use quorate_journal::Disk;
use quorate_machine::service::Service;
use quorate_machine::session::Checkpoint;
use quorate_replica::maintenance::recorder::{HASHES_NAME, Recorder, Records};
use quorate_replica::maintenance::snapshotter::Snapshotter;

/// Reads a node's records. Those that cannot be read are reported, and do not prevent a start.
pub(crate) fn read_records(disk: &impl Disk, events: &mut EventSink) -> Records {
    let (records, problem) = match Records::read(disk) {
        Ok((records, 0)) => return records,
        Ok((records, corrupt)) => (records, format!("{corrupt} corrupt records")),
        Err(error) => (Records::default(), error.to_string()),
    };
    events.replay_hashes_unread(&problem, HASHES_NAME);
    records
}

/// The maintenance thread's side.
pub(crate) struct Recording<D: Disk> {
    recorder: Recorder<D>,
    /// The snapshot worker does not have the newest checkpoints.
    unshared: bool,
    failing: bool,
    failures: Sender<String>,
}

/// The control thread's side.
#[derive(Debug)]
pub(crate) struct RecordingHandler {
    failures: Receiver<String>,
    data_dir: PathBuf,
}

/// Returns both sides, and the sender for the core.
pub(crate) fn recording<D: Disk>(
    disk: D,
    records: Records,
    data_dir: &Path,
) -> (Recording<D>, RecordingHandler, Sender<Checkpoint>) {
    let (recorder, for_core) = Recorder::new(disk, records);
    let (failures, reported) = bounded(1);
    let handler = RecordingHandler { failures: reported, data_dir: data_dir.to_owned() };
    (Recording { recorder, unshared: true, failing: false, failures }, handler, for_core)
}

impl<D: Disk> Recording<D> {
    /// Writes new checkpoints. Of consecutive failures, only the first is reported.
    pub(super) fn poll(&mut self) {
        match self.recorder.poll() {
            Ok(false) => return,
            Ok(true) => self.failing = false,
            Err(error) if !core::mem::replace(&mut self.failing, true) => {
                let _ = self.failures.try_send(error.to_string()); // full: one is waiting already
            }
            Err(_) => {}
        }
        self.unshared = true;
    }

    /// Records the worker's new snapshot, and gives the worker the checkpoints to verify.
    pub(super) fn exchange<S: Service>(&mut self, worker: &mut Snapshotter<D, S>) {
        if let Some(checkpoint) = worker.take_checkpoint() {
            self.recorder.add_snapshot(&checkpoint);
        }
        self.poll();
        if core::mem::take(&mut self.unshared) {
            worker.expect(self.recorder.checkpoints());
        }
    }

    /// The control thread has ended, so a failure cannot be reported. It leaves a longer unchecked tail.
    pub(super) fn finish(&mut self) {
        let _ = self.recorder.finish();
    }
}

impl RecordingHandler {
    /// Marks the data directory of a node that halts because its state has diverged after `agreed`.
    pub(crate) fn on_event(&self, event: &Event, agreed: Sequence, events: &mut EventSink) {
        if matches!(event, Event::StateHashMismatch { .. } | Event::NoMajorityState { .. })
            && let Err(error) = divergence::record(&self.data_dir, agreed)
        {
            events.divergence_not_recorded(&error);
        }
    }

    pub(crate) fn report(&self, events: &mut EventSink) {
        for error in self.failures.try_iter() {
            events.replay_hashes_unwritten(&error, HASHES_NAME);
        }
    }
}
