//! Runs the start-up repair for a simulated node whose recovery found damage.

use std::sync::Arc;

use super::catch_up::CatchUpMessage;
use super::machine::GROUP;
use crate::check::Violation;
use crate::faults::members::configured;
use crate::faults::nemesis::Phase;
use crate::world::{Event, World};
use quorate_base::frame::Predecessor;
use quorate_base::frame::members::ListedMember;
use quorate_base::link::{Shared, SharedWords};
use quorate_base::types::{Nanos, NodeId, Position};
use quorate_control::catch_up::{CatchUpAnswer, CatchUpInput, CatchUpRequest};
use quorate_control::repair::startup::{Progress, StartupRepair, TIMEOUT_NS, peers};
use quorate_control::repair::{RepairOutput, Repairs};
use quorate_journal::recovery::{DamagedRange, RecoveryError, readable_members};
use quorate_journal::repair::worker::RepairWorker;
use quorate_journal::segment::files::{LogFiles, first_segment};
use quorate_journal::storage::memory_disk::MemoryDisk;

/// Longest delay before a repairing node notices a message or goes on with its work, ns.
const TURN_NS: u64 = Nanos::MILLISECOND;

/// A process that repairs its log and has not started its threads yet.
pub(crate) struct Repairing {
    machine: StartupRepair,
    repair_worker: RepairWorker<MemoryDisk>,
    first_damaged: Position,
    certain: Predecessor,
    /// The time of its next step. Events that were scheduled for other times are ignored.
    turn_at: Nanos,
}

impl World {
    /// Recovery has refused to start a node whose files were damaged on purpose.
    ///
    /// Without host faults the operator replaces the disk at once instead of waiting for a repair.
    pub(crate) fn start_refused(&mut self, node: usize, error: &RecoveryError) {
        if let RecoveryError::Damage { ranges, certain } = error
            && self.plan.host_faults
            && let Some(repairing) = self.begin_repair(node, ranges, *certain)
        {
            self.trace.line(self.now, || format!("node {node}: repairs at start: {error}"));
            self.coverage.hit("startup-repair", 1);
            self.machines[node].repairing = Some(repairing);
            self.wake_repair(node);
        } else {
            self.replace_damaged_disk(node);
        }
    }

    fn begin_repair(
        &mut self,
        node: usize,
        ranges: &[DamagedRange],
        certain: Predecessor,
    ) -> Option<Repairing> {
        let damaged: Vec<_> = ranges.iter().map(DamagedRange::to_fetch).collect::<Option<_>>()?;
        let first_damaged = damaged.first()?.start;
        let (plan, host) = (&self.plan, &self.machines[node]);
        let local = host.clock.local(self.now);
        let logged = readable_members(&host.disk, &host.recovery_settings(plan), certain.position);
        let peers = peers(&logged.ok()?, configured(plan).members().map(ListedMember::node));
        let own = NodeId(node as u16);
        let repairs = Repairs::new(self.random.next_u64(), own, peers, plan.segment_bytes);
        let machine = StartupRepair::new(local, repairs, damaged.into_iter(), certain.position);
        let shared: Shared = Arc::new(SharedWords::default());
        let mut repair_worker = host.repair_worker(plan, &shared, local);
        repair_worker.not_running(certain);
        Some(Repairing { machine, repair_worker, first_damaged, certain, turn_at: Nanos(u64::MAX) })
    }

    /// Schedules a step of a repairing node soon.
    pub(crate) fn wake_repair(&mut self, node: usize) {
        let at = self.now.plus(1 + self.random.below(TURN_NS));
        self.schedule_repair(node, at);
    }

    fn schedule_repair(&mut self, node: usize, at: Nanos) {
        if let Some(repairing) = &mut self.machines[node].repairing
            && at < repairing.turn_at
        {
            repairing.turn_at = at;
            self.schedule(at, Event::Repair(node));
        }
    }

    /// Runs one step of a repairing node.
    pub(crate) fn step_repair(&mut self, node: usize) -> Result<(), Violation> {
        let (now, host) = (self.now, &mut self.machines[node]);
        let Some(mut repairing) = host.repairing.take_if(|repairing| repairing.turn_at == now)
        else {
            return Ok(());
        };
        let (clock, local) = (host.clock, host.clock.local(now));
        let Repairing { machine, repair_worker, .. } = &mut repairing;
        let mut busy = repair_worker.step(local) > 0;
        while let Some(report) = repair_worker.poll_report() {
            machine.handle(local, report);
        }
        self.receive_repair_messages(node, machine);
        let progress = machine.tick(local);
        while let Some(output) = machine.poll() {
            busy = true;
            match output {
                RepairOutput::Order(order) => repair_worker.obey(order),
                RepairOutput::Ask(to, request) => self.ask_for_repair(node, to, request),
                RepairOutput::Event(event) => self.note_repair(node, &event),
            }
        }
        self.nemesis.repair_seen_at = now;
        match progress {
            Progress::Repairing => {
                let deadline = clock.world(machine.deadline()).max(now.plus(1));
                repairing.turn_at = Nanos(u64::MAX);
                self.machines[node].repairing = Some(repairing);
                self.schedule_repair(node, deadline);
                if busy {
                    self.wake_repair(node);
                }
                Ok(())
            }
            Progress::Repaired => self.finish_repair(node, &repairing),
            Progress::GaveUp => {
                self.check_gave_up(node, &repairing)?;
                self.coverage.hit("startup-repair-failed", 1);
                self.replace_damaged_disk(node);
                Ok(())
            }
        }
    }

    fn receive_repair_messages(&mut self, node: usize, machine: &mut StartupRepair) {
        let local = self.machines[node].clock.local(self.now);
        for (from, index, message) in core::mem::take(&mut self.machines[node].catch_up_inbox) {
            let from = NodeId(from as u16);
            let answer = match message {
                CatchUpMessage::Request(CatchUpRequest::Range(range)) => {
                    self.serve(node, machine.source(), &range)
                }
                CatchUpMessage::Request(CatchUpRequest::Snapshot(request)) => {
                    self.serve_snapshot(node, &request)
                }
                // Only a running core can look for a divergence point.
                CatchUpMessage::Request(CatchUpRequest::Match(_))
                | CatchUpMessage::Order { .. }
                | CatchUpMessage::Said { .. } => continue,
                CatchUpMessage::Answer(answer) => {
                    machine.lane(local, &CatchUpInput::Answered { from, answer });
                    continue;
                }
                CatchUpMessage::Arriving => {
                    machine.lane(local, &CatchUpInput::Arriving(from));
                    continue;
                }
                CatchUpMessage::Broken => {
                    machine.lane(local, &CatchUpInput::Broken(from));
                    continue;
                }
            };
            let served = matches!(&answer, CatchUpAnswer::Bytes { bytes, .. } if !bytes.is_empty());
            self.coverage.hit("served-before-start", served.into());
            super::catch_up::send_on_connection(
                self,
                node,
                from,
                index,
                &CatchUpMessage::Answer(answer),
            );
        }
    }

    /// A host without a process refuses the connection.
    fn ask_for_repair(&mut self, node: usize, to: NodeId, request: CatchUpRequest) {
        let peer = usize::from(to.0);
        if self.machines[peer].is_down() {
            let refused =
                Event::CatchUp { from: peer, to: node, index: 0, message: CatchUpMessage::Broken };
            self.schedule(self.now.plus(TURN_NS), refused);
        } else {
            self.send_catch_up(node, to, &CatchUpMessage::Request(request));
        }
    }

    /// Runs recovery again, which must not find the repaired damage any more.
    fn finish_repair(&mut self, node: usize, repaired: &Repairing) -> Result<(), Violation> {
        self.coverage.hit("repaired-at-start", 1);
        self.coverage.hit("repaired-without-leader", self.leader().is_none().into());
        self.machines[node].catch_up_inbox.clear();
        self.start(node)?;
        match &self.machines[node].repairing {
            Some(again) if again.first_damaged == repaired.first_damaged => {
                let at = again.first_damaged;
                Err(Violation::recovery(format!(
                    "node {node} is still damaged at {at} after repair"
                )))
            }
            _ => Ok(()),
        }
    }

    /// A node must not give up while a peer that it could reach for long enough has the bytes.
    fn check_gave_up(&self, node: usize, repairing: &Repairing) -> Result<(), Violation> {
        let calm = self.phase != Phase::Chaos && self.now.0 > self.plan.chaos_ns + TIMEOUT_NS / 2;
        let Repairing { first_damaged, certain, .. } = *repairing;
        let has_the_bytes = |peer: &usize| {
            let disk = &self.machines[*peer].disk;
            let files = LogFiles::new(disk, self.plan.segment_bytes);
            // A node of another generation refuses the connection.
            !self.machines[*peer].is_down()
                && self.catch_up_nodes(*peer).generation == self.catch_up_nodes(node).generation
                && self.faults.corruption.since[*peer].is_none()
                && first_segment(disk).is_ok_and(|first| first == Some(Position(0)))
                && files.predecessor_at(GROUP, certain.position).is_ok_and(|at| at == Some(certain))
        };
        let peer = (0..self.plan.nodes).filter(|peer| *peer != node).find(has_the_bytes);
        match peer.filter(|_| calm && self.plan.loss == 0) {
            Some(peer) => Err(Violation::recovery(format!(
                "node {node} gave up repair at {first_damaged}, although node {peer} has the bytes"
            ))),
            None => Ok(()),
        }
    }
}
