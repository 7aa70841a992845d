//! Snapshots, log retention and snapshot transfer on simulated nodes.
//!
//! # Invariants
//!
//! * `snapshot_committed`: a snapshot that is reported as taken reads back.

use core::sync::atomic::Ordering::Acquire;
use std::sync::{Arc, Mutex};

use super::machine::{GROUP, Machine};
use crate::campaigns::backlog::SlowReplay;
use crate::check::Violation;
use crate::operator::snapshots::SnapshotRequests;
use crate::workload::ledger::Ledger;
use crate::workload::service::SimService;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::skip::Skipped;
use quorate_base::frame::versions::ApplyStop;
use quorate_base::limits::LANE_PIECE_BYTES;
use quorate_base::link::Shared;
use quorate_base::types::{Nanos, NodeId, Position, Timestamp};
use quorate_control::catch_up::{CatchUpAnswer, CatchUpInput, Fetched, SnapshotRequest};
use quorate_control::monitor::peer_progress::PeerProgress;
use quorate_control::output::Restart;
use quorate_journal::output::OutputFloor;
use quorate_journal::segment::retention::RetentionLimits;
use quorate_journal::snapshot::incoming::{IncomingSettings, Piece, adopt, read_piece};
use quorate_journal::snapshot::verify;
use quorate_journal::space::{LogReserve, NoRoom, is_full};
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_replica::maintenance::retainer::{Retainer, RetainerSettings, RetentionEvent};
use quorate_replica::maintenance::snapshotter::{SnapshotEvent, SnapshotSettings, Snapshotter};

/// The replay worker: it takes snapshots and deletes old segments.
pub(crate) struct Worker {
    pub(crate) snapshotter: Snapshotter<MemoryDisk, SimService>,
    retainer: Retainer<MemoryDisk>,
    /// The durable positions that the peers have reported.
    pub(crate) peer_progress: PeerProgress,
    /// Why the replay stopped, if it did.
    pub(crate) stopped: Option<ApplyStop>,
    pub(crate) has_failed: bool,
    /// Set on one node in the overload phase. Any other replay takes no time.
    pub(crate) slow: Option<SlowReplay>,
    pub(crate) requests: SnapshotRequests,
    /// Retention deletes nothing more, as if `retention.member_bytes` had its real size. No seed sets it.
    pub(crate) keeps_log: bool,
}

impl Plan {
    fn retention_limits(&self) -> RetentionLimits {
        let bytes = self.retention_bytes;
        RetentionLimits { size_bytes: bytes, age_ns: 0, member_bytes: 2 * bytes }
    }

    pub(crate) fn log_reserve(&self) -> LogReserve {
        let reserve = LogReserve::new(self.segment_bytes, 0);
        reserve.trimmed_to(self.retention_limits()).planting(self.mutants())
    }
}

impl Worker {
    /// Creates a node's worker, or returns `None` if the run has no retention.
    pub(crate) fn of(
        plan: &Plan,
        machine: &Machine,
        shared: &Shared,
        output: &OutputFloor,
        skipped: &Arc<Mutex<Skipped>>,
    ) -> Option<Self> {
        let Machine { node, disk, build, .. } = machine;
        let bytes = Some(plan.retention_bytes).filter(|&bytes| bytes > 0)?;
        let settings = SnapshotSettings {
            group: GROUP,
            segment_bytes: plan.segment_bytes,
            limits: plan.state_limits(),
            interval_bytes: bytes,
            kept: 2,
        };
        let first = SimService::of(plan, *build, Ledger::of(plan, Arc::default(), *build));
        let (disk, shared) = (disk.clone(), Arc::clone(shared));
        let snapshotter = Snapshotter::new(disk.clone(), Arc::clone(&shared), settings, first);
        let settings = RetainerSettings {
            group: GROUP,
            segment_bytes: plan.segment_bytes,
            limits: plan.retention_limits(),
            mutants: plan.mutants(),
        };
        let nodes = (0..plan.nodes as u16).map(NodeId);
        let mut snapshotter = snapshotter.ok()?;
        let mut retainer = Retainer::new(disk, shared, settings, None);
        snapshotter.follow_core(Arc::clone(skipped));
        // The other planted bugs show as a difference between a core and this replay.
        if plan.mutants().has(quorate_base::mutants::Mutant::GrowThroughImage) {
            snapshotter.plant(plan.mutants());
        }
        if let Some(bytes_max) = plan.snapshot_history_bytes() {
            snapshotter.keep_history(true);
            retainer.history.bytes_max = bytes_max;
        }
        snapshotter.reserve(plan.log_reserve());
        snapshotter.wait_for(output.clone());
        retainer.wait_for(output.clone());
        Some(Self {
            snapshotter,
            retainer,
            stopped: None,
            has_failed: false,
            slow: None,
            keeps_log: false,
            requests: SnapshotRequests::default(),
            peer_progress: PeerProgress::new(NodeId(*node as u16), nodes),
        })
    }
}

impl Worker {
    /// Notifies the snapshotter that a peer's snapshot has been added to the snapshot directory.
    pub(crate) fn brought(&mut self) {
        let _ = self.snapshotter.brought(); // a disk error is retried later
    }
}

impl World {
    /// Runs one step of the replay worker.
    pub(crate) fn step_worker(&mut self, node: usize, local: Nanos) -> Result<(), Violation> {
        let Some(worker) = &self.process(node).worker else { return Ok(()) };
        let before = worker.snapshotter.is_at_work().then(|| self.machines[node].usage());
        let disk = self.machines[node].disk.clone();
        let process = self.process(node);
        let log_end = Position(process.shared.words().verified.load(Acquire));
        let _ = process.incoming.review(&disk, local, log_end); // the next review tries again
        let Some(worker) = process.worker.as_mut() else { return Ok(()) };
        let mut lacked_space = false;
        let mut shortage = None;
        let (mut taken, mut left, mut damaged) = (0, 0, 0);
        if worker.slow.as_mut().is_none_or(|slow| slow.is_ready(local)) {
            worker.snapshotter.step(local, &mut |_| Ok(()));
            if let Some(slow) = &mut worker.slow {
                slow.goal = worker.snapshotter.replayed();
            }
        }
        while let Some(event) = worker.snapshotter.poll_event() {
            taken += u64::from(matches!(event, SnapshotEvent::Taken { .. }));
            if let SnapshotEvent::Taken { stamp, .. } = &event
                && let Err(why) = verify(&disk, GROUP, stamp.before.position, &mut |_| Ok(()))
                && !disk.has_stopped()
            {
                let text =
                    format!("node {node} has taken a snapshot that does not read back: {why}");
                return Err(Violation::new("snapshot_committed", text));
            }
            worker.requests.see(&event);
            if let SnapshotEvent::Failed { error, .. } = event {
                worker.has_failed = true;
                lacked_space |= is_full(&error);
                shortage = NoRoom::of(&error);
                let why = error.get_ref().and_then(|why| why.downcast_ref().copied());
                worker.stopped = worker.stopped.or(why);
            }
        }
        // Before retention, which frees space of its own.
        if let Some(before) = before.filter(|_| lacked_space) {
            self.machines[node].check_failed_snapshot(&self.plan, before, shortage)?;
        }
        let Some(worker) = self.process(node).worker.as_mut() else { return Ok(()) };
        if taken > 0 {
            worker.retainer.check_now();
        }
        let members: Vec<_> = worker.peer_progress.iter().collect();
        if !worker.keeps_log {
            worker.retainer.step(local, Timestamp(local.0), &members, &mut |_| Ok(()));
        }
        while let Some(event) = worker.retainer.poll_event() {
            match event {
                RetentionEvent::Left { segments, .. } => left += segments,
                RetentionEvent::Damaged { .. } => damaged += 1,
                RetentionEvent::NotArchived { .. } | RetentionEvent::NotRemoved { .. } => {}
            }
        }
        if damaged > 0 {
            let _ = worker.snapshotter.look_again(); // a disk error is retried later
        }
        self.coverage.hit("snapshot-taken", taken);
        self.coverage.hit("segment-left", left);
        Ok(())
    }

    fn incoming_settings(&self, node: usize) -> IncomingSettings {
        let segment_bytes = self.machines[node].segment_bytes;
        IncomingSettings { group: GROUP, segment_bytes, mutants: self.plan.mutants() }
    }

    /// Answers a request for a piece of a snapshot. An unreadable disk gives an empty answer.
    pub(crate) fn serve_snapshot(
        &mut self,
        node: usize,
        request: &SnapshotRequest,
    ) -> CatchUpAnswer {
        let SnapshotRequest { number, at_most, from } = *request;
        let disk = self.machines[node].disk.clone();
        let now = self.now;
        let settings = self.incoming_settings(node);
        let piece = if let Some(process) = &mut self.machines[node].process {
            process.outgoing.close_unused(now);
            process.outgoing.read(&disk, now, at_most, from, LANE_PIECE_BYTES)
        } else {
            // A start-up repair has no process to keep a file open.
            read_piece(&disk, &settings, at_most, from, LANE_PIECE_BYTES)
        };
        CatchUpAnswer::Part { number, piece: piece.unwrap_or_default() }
    }

    /// Stores a received piece of a snapshot.
    pub(crate) fn take_snapshot(
        &mut self,
        node: usize,
        number: u64,
        piece: &Piece,
    ) -> Result<(), Violation> {
        let disk = self.machines[node].disk.clone();
        let what = if piece.position == Position(0) {
            Fetched::Nothing
        } else {
            let taken = self.process(node).incoming.take(&disk, piece);
            if taken.as_ref().is_err_and(is_full) {
                self.coverage.hit("transfer-lacked-space", 1);
                self.machines[node].check_failed_transfer()?;
            }
            taken.map_or(Fetched::Failed, Fetched::from)
        };
        self.handle_catch_up_input(node, CatchUpInput::Fetched { number, what });
        Ok(())
    }

    pub(crate) fn resume_snapshot(&mut self, node: usize, number: u64) {
        let disk = self.machines[node].disk.clone();
        let taken = self.process(node).incoming.resume(&disk);
        let what = taken.map_or(Fetched::Failed, Fetched::from);
        self.handle_catch_up_input(node, CatchUpInput::Fetched { number, what });
    }

    pub(crate) fn discard_snapshot(&mut self, node: usize) {
        let disk = self.machines[node].disk.clone();
        let _ = self.process(node).incoming.discard(&disk); // leftovers are discarded again later
    }

    /// After a clean stop, adopts the received snapshot in place of the log if it lies after `tail`.
    pub(crate) fn renew(&mut self, node: usize, tail: Position) {
        let Some(Restart::Snapshot(position)) = self.process(node).restart else { return };
        let machine = &self.machines[node];
        if position > tail && adopt(&machine.disk, machine.segment_bytes, position).is_ok() {
            self.coverage.hit("snapshot-installed", 1);
        }
    }
}
