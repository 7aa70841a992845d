//! The operator runs `quorate snapshot` on each node during the faults. Superseded snapshots go to the
//! history.
//!
//! # Invariants
//!
//! * `snapshot_request`: the snapshot that answers a request covers all that the node had applied and
//!   synced when it was asked. After the faults, every request is answered.
//! * `snapshot_history`: after the faults, every history is within its limit, and within the log.

use core::sync::atomic::Ordering::Acquire;

use crate::check::Violation;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::features::Feature;
use crate::host::machine::Machine;
use crate::host::retention::Worker;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::link::Shared;
use quorate_base::types::{Nanos, Position};
use quorate_journal::snapshot::history::HISTORY_FOLDER;
use quorate_journal::snapshot::{SNAPSHOT_FOLDER, parse_snapshot_name};
use quorate_journal::space::is_full;
use quorate_journal::storage::DurableFile;
use quorate_journal::{Disk, parse_segment_name};
use quorate_replica::maintenance::snapshotter::SnapshotEvent;

/// The mean number of requests that a node gets in a run.
const REQUESTS: u64 = 5;

/// The requests to one process.
#[derive(Default)]
pub(crate) struct SnapshotRequests {
    ask_at: Nanos,
    number: u64,
    /// What the answer to the open request must cover.
    goal: Option<Position>,
    /// The position of the snapshot that has answered it.
    answer: Option<Position>,
    /// The last request has failed for lack of space.
    pub(super) lacked_space: bool,
}

impl SnapshotRequests {
    pub(crate) fn see(&mut self, event: &SnapshotEvent) {
        match *event {
            SnapshotEvent::Taken { ref stamp, answers } if answers == self.number => {
                self.answer = Some(stamp.before.position);
            }
            SnapshotEvent::Current { position, answers } if answers == self.number => {
                self.answer = Some(position);
            }
            SnapshotEvent::Failed { answers, ref error } if answers == self.number => {
                self.goal = None;
                self.lacked_space = is_full(error);
            }
            _ => {}
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        self.goal.is_some()
    }
}

impl Worker {
    /// Returns what the snapshot must cover.
    pub(super) fn ask_for_snapshot(&mut self, shared: &Shared) -> Position {
        let words = shared.words();
        let goal = Position(words.applied.load(Acquire).min(words.durable.load(Acquire)));
        let requests = &mut self.requests;
        requests.number += 1;
        requests.goal = Some(goal);
        requests.answer = None;
        requests.lacked_space = false;
        self.snapshotter.ask(requests.number);
        goal
    }
}

impl Plan {
    /// The limit on a node's history of snapshots, if it keeps one.
    pub(crate) fn snapshot_history_bytes(&self) -> Option<u64> {
        let limit = || self.pick("history-bytes", &[20_000, 300_000, 4_000_000]);
        self.uses(Feature::SnapshotRequests).then(limit)
    }
}

impl Machine {
    fn is_history_pruned(&self, bytes_max: u64) -> bool {
        let names = self.disk.list().unwrap_or_default();
        let first = names.iter().filter_map(|name| parse_segment_name(name)).min();
        let mut bytes = 0;
        for name in names.iter().filter(|name| name.starts_with(HISTORY_FOLDER)) {
            if parse_snapshot_name(&name.replacen(HISTORY_FOLDER, SNAPSHOT_FOLDER, 1)) < first {
                return false;
            }
            bytes += self.disk.open(name).and_then(|file| file.length()).unwrap_or(0);
        }
        bytes <= bytes_max
    }

    fn awaits_snapshot(&self) -> bool {
        let worker = self.process.as_ref().and_then(|process| process.worker.as_ref());
        worker.is_some_and(|worker| worker.requests.is_open())
    }
}

impl World {
    /// Checks the answer to the last request, and makes the next one if that is due.
    pub(super) fn request_snapshot(&mut self, node: usize) -> Result<(), Violation> {
        let process = self.machines[node].process.as_mut().expect("it runs");
        let Some(worker) = process.worker.as_mut() else { return Ok(()) };
        let requests = &mut worker.requests;
        if let Some(position) = requests.answer.take()
            && let Some(goal) = requests.goal.take()
        {
            self.coverage.hit("snapshot-request-answered", 1);
            if position < goal {
                let text = format!("node {node} was asked at {goal}, and answers with {position}");
                return Err(Violation::new("snapshot_request", text));
            }
        }
        let is_due =
            self.phase == Phase::Chaos && !requests.is_open() && self.now >= requests.ask_at;
        if is_due && self.plan.uses(Feature::SnapshotRequests) {
            requests.ask_at = self.operator.next_turn(self.now, &self.plan, REQUESTS);
            let goal = worker.ask_for_snapshot(&process.shared);
            self.trace.line(self.now, || format!("node {node}: is to take a snapshot at {goal}"));
        }
        Ok(())
    }

    pub(super) fn await_pruned_history(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        let Some(bytes_max) = self.plan.snapshot_history_bytes() else { return Ok(true) };
        let is_late = waited_ns > AGREE_NS;
        if self.machines.iter().any(Machine::awaits_snapshot) {
            return self.keep_waiting(is_late, "snapshot_request", "a request has no answer");
        }
        let mut running = self.machines.iter().filter(|machine| machine.process.is_some());
        if running.all(|machine| machine.is_history_pruned(bytes_max)) {
            return Ok(true);
        }
        self.keep_waiting(is_late, "snapshot_history", "a history is too large or too old")
    }
}
