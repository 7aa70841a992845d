//! In half of the runs with backups, an edge keeps a copy of the committed log, and loses power now and
//! then. The operator later restores from the backup and that copy alone.
//!
//! # Invariants
//!
//! * `log_copy`: the copy takes every piece of an undamaged log, and a power loss keeps what was synced.

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::world::World;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::prng::Prng;
use quorate_base::types::{Position, Sequence};
use quorate_journal::backup::log_copy::{CopyError, LogCopy};
use quorate_journal::segment::files::{LogFiles, first_segment};
use quorate_journal::segment_name;
use quorate_journal::storage::memory_disk::MemoryDisk;

/// The longest piece. Pieces end anywhere, also within a frame.
const PIECE_BYTES_MAX: u64 = 16 * 1024;

pub(super) struct EdgeCopy {
    pub(super) disk: MemoryDisk,
    copy: LogCopy<MemoryDisk>,
    /// The end of the last frame that was synced, and its entry.
    synced: (Position, Sequence),
}

impl EdgeCopy {
    pub(super) fn new() -> Self {
        let disk = MemoryDisk::new();
        let copy = LogCopy::open(disk.clone(), u64::MAX).expect("the disk is empty");
        Self { disk, copy, synced: Default::default() }
    }

    /// The last entry that a restore must reach from a backup that ends at `backup_end`.
    pub(super) fn reach(&self, backup_end: Position) -> Sequence {
        let first = first_segment(&self.disk).ok().flatten();
        if first.is_some_and(|first| first <= backup_end) { self.synced.1 } else { Sequence(0) }
    }

    /// Copies the next piece of a node's log, which is committed and synced up to `limit`.
    fn fetch(
        &mut self,
        disk: &MemoryDisk,
        segment_bytes: u64,
        limit: Position,
        random: &mut Prng,
    ) -> Result<(), CopyError> {
        let Some(first) = first_segment(disk)?.filter(|first| *first < limit) else {
            return Ok(());
        };
        // Retention has deleted what the copy needs next.
        if self.copy.header().is_none() || self.copy.come() < first {
            let segment = disk.bytes(&segment_name(first)).unwrap_or_default();
            self.copy.begin(segment.get(..SEGMENT_HEADER_BYTES).unwrap_or_default())?;
            self.synced = Default::default();
        }
        let from = self.copy.come();
        let to = limit.min(from.plus(1 + random.below(PIECE_BYTES_MAX)));
        let piece = LogFiles::new(disk, segment_bytes).piece(from, to)?;
        self.copy.take(from, &piece)?;
        if random.below(4) == 0 {
            self.copy.sync()?;
            self.synced = self.copy.end().map_or(self.synced, |end| (end.position, end.sequence));
        }
        Ok(())
    }

    fn lose_power(&mut self, seed: u64) -> Result<(), Violation> {
        self.disk.crash(seed);
        self.copy = LogCopy::open(self.disk.clone(), u64::MAX).map_err(|it| failure(&it))?;
        let end = self.copy.end().map_or(Position(0), |end| end.position);
        if end < self.synced.0 {
            return Err(failure(&format!("it ends at {end}, but was synced to {}", self.synced.0)));
        }
        Ok(())
    }
}

fn failure(cause: &dyn core::fmt::Display) -> Violation {
    Violation::new("log_copy", format!("the edge's copy of the log fails: {cause}"))
}

impl World {
    pub(super) fn copy_log(&mut self, node: usize) -> Result<(), Violation> {
        let machine = &self.machines[node];
        let is_source = self.operator.log_copy.is_some()
            && self.leader() == Some(node)
            && !(self.is_blank(node) || self.has_foreign_disk(node) || machine.is_failing());
        let Some(copy) = self.operator.log_copy.as_mut().filter(|_| is_source) else {
            return Ok(());
        };
        let random = &mut self.operator.random;
        if self.phase == Phase::Chaos && random.below(32) == 0 {
            copy.lose_power(random.next_u64())?;
        }
        let seen = machine.process.as_ref().expect("it runs").core.observe();
        let limit = seen.commit.0.min(seen.durable.0);
        copy.fetch(&machine.disk, self.plan.segment_bytes, limit, random).map_err(|it| failure(&it))
    }
}
