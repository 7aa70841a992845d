//! Corrupts the files of running nodes, and drives the scrub and repair that must restore them.

use crate::world::{Event, World};
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, Position};
use quorate_control::repair::{RepairEvent, RepairOutput};
use quorate_journal::parse_segment_name;
use quorate_journal::repair::scrub::{Flaw, ScrubEvent, Wrong};
use quorate_journal::segment::files::first_segment;
use quorate_journal::snapshot::snapshots;

/// Repair worker steps per step of the segment allocator thread.
const STEPS: usize = 4;
/// The longest gap between two corruptions, ns.
const ROT_GAP_NS: u64 = 3 * Nanos::SECOND;
/// The most bytes that one corruption changes.
const BURST_BYTES: u64 = 600;
/// The size of the part of a segment header that holds its fields, in bytes.
const FIELDS_BYTES: u64 = 512;

pub(crate) struct Corruption {
    pub(crate) random: Prng,
    /// By node: since when, on its own clock, its files have been corrupt.
    pub(crate) since: Vec<Option<Nanos>>,
    /// By node: its latest corruption hit a segment header.
    in_header: Vec<bool>,
}

impl Corruption {
    pub(super) fn new(seed: u64, nodes: usize) -> Self {
        let random = Prng::new(seed ^ 0x524F_5421);
        Self { random, since: vec![None; nodes], in_header: vec![false; nodes] }
    }
}

impl World {
    /// Schedules the next corruption, in runs whose logs span many files.
    pub(crate) fn draw_rot(&mut self) {
        // Scripted runs have no random faults.
        if !self.plan.rots() || self.plan.fault_gap_ns > self.plan.chaos_ns {
            return;
        }
        let at = self.now.plus(1 + self.faults.corruption.random.below(ROT_GAP_NS));
        if at.0 < self.plan.chaos_ns {
            self.schedule(at, Event::Rot);
        }
    }

    /// Silently corrupts some synced bytes on the disk of a running node.
    pub(crate) fn rot_running(&mut self) {
        let node = self.faults.corruption.random.below(self.plan.nodes as u64) as usize;
        let draw = self.faults.corruption.random.next_u64();
        if !self.may_rot(node) {
            return;
        }
        let Some(process) = &mut self.machines[node].process else { return };
        let (reach, segment) = (process.repair_worker.scrub().reach(), self.plan.segment_bytes);
        let machine = &self.machines[node];
        let names = quorate_journal::Disk::list(&machine.disk).unwrap_or_default();
        let mut names: Vec<_> = names
            .iter()
            .filter_map(|name| Some((parse_segment_name(name)?, name)))
            .filter(|(base, _)| *base < reach)
            .collect();
        if names.is_empty() {
            return;
        }
        let (base, name) = names.swap_remove(draw as usize % names.len());
        let page = SEGMENT_HEADER_BYTES as u64;
        let end = page + reach.since(base).min(segment);
        let offset = (draw >> 8) % end;
        // Spare the seals of the active segment: the sync thread owns them and rewrites them constantly.
        let written = base.0 + segment >= reach.0;
        let offset = if written && offset < page { offset % FIELDS_BYTES } else { offset };
        let room = if offset < page && written { FIELDS_BYTES } else { end } - offset;
        let (length, change) = ((1 + (draw >> 32) % BURST_BYTES).min(room), 1 << (draw >> 60 & 7));
        machine.disk.rot(name, offset, |bytes| {
            bytes.iter_mut().take(length as usize).for_each(|byte| *byte ^= change);
        });
        self.faults.corruption.since[node] = Some(machine.clock.local(self.now));
        self.faults.corruption.in_header[node] = offset < page;
        self.coverage.hit("rot-while-running", 1);
        self.coverage.hit("rot-where-it-writes", u64::from(written));
        self.trace
            .line(self.now, || format!("node {node}: {length} bytes of {name} rot at {offset}"));
    }

    /// The same fault budget as for wiped disks, because a node that restarts before its repair may
    /// lose its copy.
    fn may_rot(&self, node: usize) -> bool {
        let founded = self.founders.count_ones() as usize == self.plan.voters().count();
        let others = (0..self.plan.nodes).filter(|&other| other != node && self.is_blank(other));
        founded && others.count() + 1 < self.voters().majority() && !self.is_blank(node)
    }

    /// Whether the node's log is repaired as far as is possible. Two kinds of damage may remain:
    ///
    /// * A corrupt header of the first segment. Peers' log bytes do not say what preceded it, so repair
    ///   waits for a later snapshot, which needs the log to grow.
    /// * Damage on the only member, which has no peer to ask.
    pub(crate) fn is_repaired(&self, node: usize) -> bool {
        let Some(process) = self.machines[node].process.as_ref() else { return false };
        let first = first_segment(&self.machines[node].disk).ok().flatten();
        let above = |base: Position| base.plus(self.plan.segment_bytes);
        let covered = |base: Position| {
            self.machines.iter().any(|machine| {
                let newest = snapshots(&machine.disk).ok().and_then(|mut all| all.pop());
                newest.is_some_and(|position| position > above(base))
            })
        };
        let mut damaged = process.repairs.damaged_segments().peekable();
        let waits =
            |base| self.faults.corruption.in_header[node] && Some(base) == first && !covered(base);
        let alone = || !(0..self.plan.nodes).any(|other| other != node && self.belongs(other));
        self.faults.corruption.since[node].is_none()
            || (damaged.peek().is_some() && (damaged.all(waits) || alone()))
    }

    /// Runs a node's scrub and repair worker for a few steps.
    pub(crate) fn step_repair_worker(&mut self, node: usize, local: Nanos) {
        for _ in 0..STEPS {
            let Some(process) = &mut self.machines[node].process else { return };
            if process.repair_worker.step(local) == 0 {
                break;
            }
            while let Some(event) = process.repair_worker.poll_event() {
                if let ScrubEvent::Flaw(Flaw { base, what: Wrong::Snapshot(_), file, .. }) = &event
                    && let Some(worker) = &mut process.worker
                {
                    process.repair_worker.scrub().forget(file);
                    worker.snapshotter.lose(*base);
                }
                // A whole scrub round that began after the corruption has found no damage.
                if let ScrubEvent::Round(round) = &event
                    && round.flaws == 0
                    && self.faults.corruption.since[node].is_some_and(|since| round.began >= since)
                {
                    self.faults.corruption.since[node] = None;
                }
                self.trace.line(self.now, || format!("node {node}: scrub: {event:?}"));
            }
        }
    }

    /// Drives the control thread's repair state machine, and executes its outputs.
    pub(crate) fn drive_repairs(&mut self, node: usize) {
        let process = self.process(node);
        let local = process.cycle_at;
        while let Some(report) = process.repair_worker.poll_report() {
            process.repairs.handle(local, report);
        }
        process.repairs.tick(local);
        while let Some(process) = &mut self.machines[node].process
            && let Some(output) = process.repairs.poll()
        {
            match output {
                RepairOutput::Order(order) => process.repair_worker.obey(order),
                RepairOutput::Ask(to, request) => {
                    self.send_catch_up(
                        node,
                        to,
                        &crate::host::catch_up::CatchUpMessage::Request(request),
                    );
                }
                RepairOutput::Event(event) => self.note_repair(node, &event),
            }
        }
        let Some(process) = &mut self.machines[node].process else { return };
        if let Some(worker) =
            process.worker.as_mut().filter(|_| process.repair_worker.take_brought())
        {
            worker.brought();
        }
    }

    /// Counts and traces an event of a repair.
    pub(crate) fn note_repair(&mut self, node: usize, event: &RepairEvent) {
        match event {
            RepairEvent::Repaired { .. } => self.coverage.hit("file-repaired", 1),
            RepairEvent::Covered { .. } => self.coverage.hit("repaired-by-snapshot", 1),
            RepairEvent::Unfit { .. } => self.coverage.hit("repair-refused", 1),
            RepairEvent::NotRepaired { .. } | RepairEvent::Waits { .. } => {}
        }
        self.trace.line(self.now, || format!("node {node}: {event}"));
    }
}
