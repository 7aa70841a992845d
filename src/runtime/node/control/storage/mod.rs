//! The control thread's own writes, and the reports of the other threads that use the disk.

pub(crate) mod disk;
pub(super) mod disk_health;
pub(crate) mod peer_notes;
pub(crate) mod restart;

use std::path::PathBuf;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender};

use self::disk::ControlDisk;
use self::restart::DivergenceRecord;
use crate::node::maintenance::recording::RecordingHandler;
use crate::node::maintenance::retention::RetentionHandler;
use crate::node::maintenance::snapshots::SnapshotHandler;

use self::peer_notes::PeerNotesWriter;
use crate::node::threads::disk_activity::DiskActivity;
use crate::node::threads::output::OutputHandler;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::types::Nanos;
use quorate_journal::segment::allocator::AllocatorEvent;

pub(crate) struct NodeStorage {
    pub(crate) disk: ControlDisk,
    pub(crate) divergence: DivergenceRecord,
    pub(crate) peer_notes: PeerNotesWriter,
    /// The data directory, while it has the record of a restore to a point.
    pub(crate) restored: Option<PathBuf>,
    pub(crate) snapshots: SnapshotHandler,
    pub(crate) retention: RetentionHandler,
    pub(crate) recording: RecordingHandler,
    pub(crate) output: OutputHandler,
    pub(crate) activity: Arc<DiskActivity>,
    /// `disk.full_bytes`.
    pub(crate) full_bytes: u64,
    /// Reports of the segment allocator.
    pub(crate) allocator: Receiver<AllocatorEvent>,
    /// Write and sync errors of the sync thread.
    pub(crate) sync_failures: (Sender<String>, Receiver<String>),
}

impl NodeStorage {
    /// Reports the failures of the threads that write the log.
    pub(super) fn report_failures(&self, events: &mut EventSink) {
        for event in self.allocator.try_iter() {
            disk_health::report_allocator(event, &self.activity, events);
        }
        for failure in self.sync_failures.1.try_iter() {
            events.disk_failed(&failure);
        }
    }

    /// Reports on snapshots, retention, replay hashes and the output store.
    pub(super) fn report_maintenance(&mut self, now: Nanos, events: &mut EventSink) {
        self.snapshots.report(events);
        self.retention.report(events);
        self.recording.report(events);
        self.output.report(now, events);
    }
}
