//! Decides how much of the log's volume other work may use. `docs/internals/disk-space.md` lists that work.
//!
//! # Invariants
//!
//! * While the log has room, work leaves it the [`LogReserve`]. It may borrow from the reserve only what it
//!   gives back when it is finished, and only if it is known to fit.
//! * Work that has failed for lack of space writes nothing more until it fits, or has more space to try.
//! * A storage that does not report its free space is never refused a write.

mod limited;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};

pub use self::limited::LimitedDisk;
use crate::segment::file::{file_bytes, seal_base};
use crate::segment::recycling::remove_spares;
use crate::segment::retention::RetentionLimits;
use crate::snapshot::{history, snapshots};
use crate::storage::{Disk, DurableFile, parse_segment_name};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::Position;

/// The free space without which the log gets no further segment. The default reserves nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogReserve {
    bytes: u64,
    segment_bytes: u64,
    retention: Option<RetentionLimits>,
    mutants: Mutants,
}

impl LogReserve {
    /// One segment, and `disk.full_bytes`.
    #[must_use]
    pub fn new(segment_bytes: u64, full_bytes: u64) -> Self {
        let bytes = file_bytes(segment_bytes).saturating_add(full_bytes);
        Self { bytes, segment_bytes, ..Self::default() }
    }

    /// The same reserve, for a log that retention trims to these limits.
    #[must_use]
    pub const fn trimmed_to(self, limits: RetentionLimits) -> Self {
        Self { retention: Some(limits), ..self }
    }

    /// Plants bugs in the work that respects this reserve.
    #[must_use]
    pub const fn planting(self, mutants: Mutants) -> Self {
        Self { mutants, ..self }
    }

    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether `bytes` more would leave the log without room for a segment.
    pub fn is_reached_by(&self, disk: &impl Disk, bytes: u64) -> bool {
        free_bytes(disk).is_some_and(|free| free < self.bytes.saturating_add(bytes))
    }

    /// Whether retention needs a further snapshot to delete the oldest segment, at the latest when the allocated ones
    /// are full. By then the log could have no entry left for a second snapshot, and the disk would stay full for good.
    pub fn awaits_snapshot(&self, disk: &impl Disk) -> bool {
        let segments = segments(disk);
        // This comes first, because the default reserve has no segment size.
        if !self.may_trim(segments.len() as u64 * self.segment_bytes) {
            return false;
        }
        let Some(&first) = segments.iter().min() else { return false };
        let is_released = match snapshots(disk).unwrap_or_default()[..] {
            [oldest, _, ..] => seal_base(oldest, Position(0), self.segment_bytes) > first,
            _ => false,
        };
        !is_released
    }

    /// Whether retention may be waiting for the repair of a log that ends at `end`. Corruption can stop the replay for
    /// a snapshot, the check of a snapshot, and the copy to the archive.
    pub fn awaits_repair(&self, disk: &impl Disk, end: Position) -> bool {
        let Some(first) = segments(disk).into_iter().min() else { return false };
        let can_replay = first == Position(0) || snapshots(disk).is_ok_and(|all| !all.is_empty());
        self.may_trim(end.since(first.min(end))) || (can_replay && self.awaits_snapshot(disk))
    }

    fn may_trim(&self, log_bytes: u64) -> bool {
        self.retention.is_some_and(|RetentionLimits { size_bytes, age_ns, .. }| {
            age_ns > 0 || (size_bytes > 0 && log_bytes > size_bytes)
        })
    }

    /// The limit for work that starts now, and gives nothing back.
    pub fn limit(&self, disk: &impl Disk) -> Limit {
        self.limit_at(free_bytes(disk).unwrap_or(0))
    }

    /// The same on a volume with `free_bytes`.
    #[must_use]
    pub fn limit_at(&self, free_bytes: u64) -> Limit {
        // If the log has no room as it is, a refusal would gain it no segment, and would stop all work on a small volume.
        // Half then remains for the node's other files.
        let floor_bytes = if free_bytes >= self.bytes { self.bytes } else { free_bytes / 2 };
        let floor_bytes = if self.mutants.has(Mutant::TakeLogReserve) { 0 } else { floor_bytes };
        Limit { floor_bytes, mutants: self.mutants }
    }
}

/// The free space that one piece of work must leave. The default lets it use all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Limit {
    floor_bytes: u64,
    mutants: Mutants,
}

impl Limit {
    /// The same limit for work that gives `bytes` back when it is finished.
    #[must_use]
    pub const fn lending(self, bytes: u64) -> Self {
        Self { floor_bytes: self.floor_bytes.saturating_sub(bytes), ..self }
    }

    /// Fails with `StorageFull` unless `bytes` may be written. Returns how many more may follow them.
    pub fn check(&self, disk: &impl Disk, bytes: u64) -> io::Result<u64> {
        // Without a floor the write itself decides, because root may write where nothing seems free.
        let free = (self.floor_bytes > 0).then(|| free_bytes(disk)).flatten();
        let Some(free) = free else { return Ok(u64::MAX) };
        let spare = free.checked_sub(self.floor_bytes.saturating_add(bytes));
        spare.ok_or_else(|| self.no_room(bytes, free).into())
    }

    /// Why work of `needed_bytes` has failed, once its files are gone. `None` if it would fit, so that the cause is
    /// another one, such as a lack of inodes.
    pub fn shortage(&self, disk: &impl Disk, needed_bytes: u64) -> Option<NoRoom> {
        self.shortage_of(needed_bytes, free_bytes(disk)?)
    }

    /// The same for a volume on which `free_bytes` are free.
    #[must_use]
    pub fn shortage_of(&self, needed_bytes: u64, free_bytes: u64) -> Option<NoRoom> {
        let is_short = free_bytes < self.floor_bytes.saturating_add(needed_bytes);
        is_short.then(|| self.no_room(needed_bytes, free_bytes))
    }

    const fn no_room(self, needed_bytes: u64, free_bytes: u64) -> NoRoom {
        NoRoom { needed_bytes, free_bytes, reserved_bytes: self.floor_bytes }
    }
}

/// Work does not fit into the free space. It travels inside an I/O error of the kind `StorageFull`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "not enough disk space: {needed_bytes} bytes are needed, and {free_bytes} are free{}",
    if *reserved_bytes > *free_bytes {
        format!(", which is less than the {reserved_bytes} that are reserved for the log")
    } else if *reserved_bytes > 0 {
        format!(", of which {reserved_bytes} are reserved for the log")
    } else {
        String::new()
    }
)]
pub struct NoRoom {
    pub needed_bytes: u64,
    pub free_bytes: u64,
    /// The part of the free space that the work had to leave.
    pub reserved_bytes: u64,
}

impl NoRoom {
    /// The shortage that `error` reports, if it reports one.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }
}

impl From<NoRoom> for io::Error {
    fn from(no_room: NoRoom) -> Self {
        Self::new(ErrorKind::StorageFull, no_room)
    }
}

/// The space that a piece of work takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Demand {
    pub bytes: u64,
    /// What is deleted once the work is finished. `u64::MAX` if it lets retention trim the log.
    pub returned_bytes: u64,
}

/// Admits the attempts of one kind of work, and remembers the last that ran out of space.
#[derive(Clone, Copy, Debug, Default)]
pub struct Budget {
    pub reserve: LogReserve,
    failed: Option<Attempt>,
    /// The usable space with which the last two attempts in a row began, if the sizes said that they would not fit.
    began_with_bytes: [u64; 2],
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    usable_bytes: u64,
    had_floor: bool,
}

impl Budget {
    #[must_use]
    pub const fn new(reserve: LogReserve) -> Self {
        Self { reserve, failed: None, began_with_bytes: [0; 2] }
    }

    /// Whether the last attempt ran out of space, or was refused.
    #[must_use]
    pub const fn has_failed(&self) -> bool {
        self.failed.is_some()
    }

    /// Returns the limit within which the work may be tried, or fails with [`NoRoom`].
    pub fn admit(&mut self, disk: &impl Disk, demand: Demand) -> io::Result<Limit> {
        let reserve = self.reserve;
        if reserve.is_reached_by(disk, demand.bytes) {
            reclaim(disk);
        }
        let Some(free) = free_bytes(disk) else { return Ok(Limit::default()) };
        let whole = reserve.limit_at(free);
        let lent = whole.lending(demand.returned_bytes);
        if demand.bytes.saturating_add(lent.floor_bytes) <= free {
            *self = Self::new(reserve);
            return Ok(lent);
        }
        // The sizes say no, but a file system may compress, or keep blocks for root. So the work is tried once, without
        // taking room that the log has.
        let limit = if free >= reserve.bytes { whole } else { lent };
        let usable_bytes = free - limit.floor_bytes;
        let is_futile = |failed: Attempt| {
            usable_bytes <= failed.usable_bytes.saturating_add(reserve.segment_bytes)
                && (limit.floor_bytes > 0 || !failed.had_floor)
        };
        if self.failed.is_some_and(is_futile) {
            return Err(whole.no_room(demand.bytes, free).into());
        }
        let earlier_bytes = if self.has_failed() { self.began_with_bytes[1] } else { 0 };
        self.began_with_bytes = [earlier_bytes, usable_bytes];
        self.failed = None;
        Ok(limit)
    }

    /// Notes that an attempt within `limit` has run out of space. Call it once its files are gone.
    pub fn ran_out(&mut self, disk: &impl Disk, limit: Limit) {
        let reported_bytes = free_bytes(disk).unwrap_or(0).saturating_sub(limit.floor_bytes);
        // XFS and btrfs report the space of a deleted file late, which would pass for more space to try each time.
        let [earlier_bytes, last_bytes] = self.began_with_bytes;
        let usable_bytes = reported_bytes.max(earlier_bytes.min(last_bytes));
        self.failed = Some(Attempt { usable_bytes, had_floor: limit.floor_bytes > 0 });
    }

    /// Handles the `error` of an attempt, once its files are gone. A lack of space comes back as [`NoRoom`].
    pub fn explain(
        &mut self,
        disk: &impl Disk,
        limit: Limit,
        needed_bytes: u64,
        error: io::Error,
    ) -> io::Error {
        if !is_full(&error) {
            return error;
        }
        self.ran_out(disk, limit);
        limit.shortage(disk, needed_bytes).map_or(error, io::Error::from)
    }
}

fn segments(disk: &impl Disk) -> Vec<Position> {
    disk.list().unwrap_or_default().iter().filter_map(|name| parse_segment_name(name)).collect()
}

/// Whether a write has failed for lack of space.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// `None` if the storage cannot tell.
pub fn free_bytes(disk: &impl Disk) -> Option<u64> {
    disk.space_left().ok().flatten()
}

/// The size of a file, or 0 if it cannot be opened.
pub fn size_of_file(disk: &impl Disk, name: &str) -> u64 {
    disk.open(name).and_then(|file| file.length()).unwrap_or(0)
}

/// Deletes what the node keeps only while there is space: the spare segments, and the superseded snapshots.
pub fn reclaim(disk: &impl Disk) {
    // Retention tries too, and reports a failure.
    let _ = remove_spares(disk);
    let _ = history::clear(disk);
}
