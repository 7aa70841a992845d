//! Writes zeros ahead of the log in segments whose files were only reserved.
//!
//! The first write to a reserved block changes the file's metadata, which doubles the time of a small sync. A follower that
//! acknowledges from memory accepts that, so a new leader inherits a few such segments. The sync thread already owns their files,
//! so it writes the zeros itself. They share a batch's sync, and one change of the metadata then serves many batches.
//!
//! # Invariants
//!
//! * Zeros are written only after the end of the batch, where the file already reads as zeros. No crash can therefore show them,
//!   and they need no space on the disk.

#[cfg(test)]
mod tests;

use core::ops::Range;
use std::collections::VecDeque;
use std::io;

use crate::segment::file::{file_offset, write_zeroes};
use crate::storage::DurableFile;
use quorate_base::types::Position;

const PAGE_BYTES: u64 = 4096;
/// The zeros that are added to one batch.
const AHEAD_BYTES: u64 = 256 * 1024;
/// For larger batches, the zeros cost as much time as they save.
const BATCH_BYTES_MAX: u64 = 16 * 1024;
/// Zeroing starts after this many small batches in a row, so it does not delay the first commits of a new leader.
const STREAK_MIN: u32 = 16;

pub(super) struct ZeroAhead {
    segment_bytes: u64,
    /// The part of each reserved segment that has not been zeroed, in ascending order.
    reserved: VecDeque<Range<Position>>,
    /// Consecutive small batches that a commit waited for.
    streak: u32,
}

impl ZeroAhead {
    pub(super) const fn new(segment_bytes: u64) -> Self {
        Self { segment_bytes, reserved: VecDeque::new(), streak: 0 }
    }

    /// Notes that the segment at `base` is only reserved. Segments are noted in ascending order.
    pub(super) fn note_reserved(&mut self, base: Position) {
        self.reserved.push_back(base..base.plus(self.segment_bytes));
    }

    /// Writes more zeros if the frames at `written`, which lie in `file`, have passed the earlier ones. `is_awaited` says whether
    /// a commit waits for their sync.
    pub(super) fn follow(
        &mut self,
        file: &mut impl DurableFile,
        written: Range<Position>,
        is_awaited: bool,
    ) -> io::Result<()> {
        let gains = is_awaited && written.end.since(written.start) <= BATCH_BYTES_MAX;
        self.streak = if gains { self.streak.saturating_add(1) } else { 0 };
        while self.reserved.front().is_some_and(|rest| rest.end <= written.start) {
            self.reserved.pop_front();
        }
        let Some(rest) = self.reserved.front_mut() else { return Ok(()) };
        if self.streak <= STREAK_MIN || written.end <= rest.start {
            return Ok(());
        }
        let base = written.start.segment_base(self.segment_bytes);
        let from = Position(written.end.0.next_multiple_of(PAGE_BYTES));
        rest.start = from.plus(AHEAD_BYTES).min(rest.end);
        write_zeroes(file, file_offset(base, from), file_offset(base, rest.start))
    }
}
