//! Corrupts the newest snapshot of a running node, while an older one and the log can replace it. The
//! node may restart from it, send it to a peer or back it up before its scrub notices.
//!
//! # Invariants
//!
//! * `snapshot_rot`: after the faults, every node has set its corrupt snapshot aside.
//! * `snapshot_rot`: the check of a snapshot notices a flipped bit, wherever it is.

use crate::check::Violation;
use crate::faults::nemesis::AGREE_NS;
use crate::features::Feature;
use crate::host::machine::{GROUP, Machine};
use crate::world::World;
use quorate_journal::segment::files::first_segment;
use quorate_journal::snapshot::{snapshot_name, snapshots, verify};

/// The length of the start of a snapshot, which has its stamp and its first block's header.
const HEAD_BYTES: u64 = 128;

impl Machine {
    fn has_corrupt_snapshot(&self) -> bool {
        let mut all = snapshots(&self.disk).unwrap_or_default().into_iter();
        all.any(|position| verify(&self.disk, GROUP, position, &mut |_| Ok(())).is_err())
    }
}

impl World {
    /// Flips a bit in the newest snapshot of a random node.
    pub(crate) fn rot_snapshot(&mut self) -> Result<(), Violation> {
        if !self.plan.uses(Feature::SnapshotRot) {
            return Ok(());
        }
        let random = &mut self.faults.corruption.random;
        let node = random.below(self.plan.nodes as u64) as usize;
        let draw = random.next_u64();
        let machine = &self.machines[node];
        let [.., older, newest] = snapshots(&machine.disk).unwrap_or_default()[..] else {
            return Ok(());
        };
        let first = first_segment(&machine.disk).ok().flatten();
        let is_replaceable = first.is_some_and(|first| first <= older) && !self.is_blank(node);
        if machine.process.is_none() || !is_replaceable || machine.has_corrupt_snapshot() {
            return Ok(());
        }
        let name = snapshot_name(newest);
        let length = machine.disk.bytes(&name).map_or(1, |bytes| bytes.len() as u64);
        // Chance alone would rarely hit the head of a long file.
        let offset = draw % if draw >> 60 & 1 == 0 { length } else { length.min(HEAD_BYTES) };
        machine.disk.rot(&name, offset, |bytes| bytes[0] ^= 1 << (draw >> 61));
        self.coverage.hit("snapshot-rots", 1);
        self.trace.line(self.now, || format!("node {node}: {name} rots at {offset}"));
        if self.machines[node].has_corrupt_snapshot() {
            return Ok(());
        }
        Err(Violation::new("snapshot_rot", format!("{name} passes with a flipped bit at {offset}")))
    }

    pub(crate) fn await_good_snapshots(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        let mut running = self.machines.iter().filter(|machine| machine.process.is_some());
        if !self.plan.uses(Feature::SnapshotRot) || !running.any(Machine::has_corrupt_snapshot) {
            return Ok(true);
        }
        self.keep_waiting(waited_ns > AGREE_NS, "snapshot_rot", "a corrupt snapshot stays")
    }
}
