//! Recycles segment files. Retention renames a file to a spare, and the segment allocator reuses it
//! without zeroing it, which halves the writes to the disk. See `end_marker` for the stale bytes.
//!
//! # Invariants
//!
//! * A file is overwritten only after it has durably lost its old name, and only if it has no
//!   other name and no reader.
//! * It gets its new name only after its old header and seals are durably erased.
//! * A spare holds nothing that is needed, so it may be deleted at any time.

#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};

use super::end_marker::marker;
use super::file::file_bytes;
use crate::storage::{Disk, DurableFile, parse_position, segment_name};
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, Position};

const SUFFIX: &str = ".spare";
/// With the default sizes, retention frees 16 segments after each snapshot, and over 32 while snapshots lag.
const SPARES_MAX: usize = 64;
/// Spares are deleted if none is added or used for this long. Such a slow log gains nothing.
const UNUSED_NS: u64 = 15 * Nanos::SECOND;

pub fn is_spare(name: &str) -> bool {
    name.strip_suffix(SUFFIX).and_then(parse_position).is_some()
}

/// Retention's side of recycling.
#[derive(Debug, Default)]
pub struct Spares {
    /// No spare is kept while the disk has less free space than this.
    pub free_bytes_min: u64,
    names: Vec<String>,
    changed_at: Nanos,
}

impl Spares {
    /// Deletes the spares if they are unused or their space is needed. `names` lists the directory.
    pub fn review(&mut self, disk: &impl Disk, names: &[String], now: Nanos) -> io::Result<()> {
        let spares: Vec<_> = names.iter().filter(|name| is_spare(name)).cloned().collect();
        if spares != self.names {
            (self.names, self.changed_at) = (spares, now);
        }
        let unused = now >= self.changed_at.plus(UNUSED_NS);
        if !self.names.is_empty() && (unused || !self.has_room(disk)) {
            remove_spares(disk)?;
        }
        Ok(())
    }

    /// Renames the segment at `base` to a spare if one is wanted, and returns whether it did.
    pub fn offer(&self, disk: &impl Disk, base: Position) -> bool {
        let name = segment_name(base);
        self.names.len() < SPARES_MAX
            && self.has_room(disk)
            && disk.can_recycle(&name)
            && disk.rename(&name, &format!("{:016x}{SUFFIX}", base.0)).is_ok()
    }

    fn has_room(&self, disk: &impl Disk) -> bool {
        disk.space_left().is_ok_and(|left| left.is_none_or(|left| left > self.free_bytes_min))
    }
}

pub(crate) fn remove_spares(disk: &impl Disk) -> io::Result<()> {
    disk.list()?.iter().filter(|name| is_spare(name)).try_for_each(|name| remove(disk, name))
}

/// Deletes a spare, which another thread may have taken already.
fn remove(disk: &impl Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Durably turns the oldest spare into the empty segment at `base`. Returns false if there is no
/// spare, or if it was unusable and has been deleted.
pub(super) fn reuse(
    disk: &impl Disk,
    base: Position,
    segment_bytes: u64,
    mutants: Mutants,
) -> io::Result<bool> {
    let (names, name) = (disk.list().unwrap_or_default(), segment_name(base));
    let Some(spare) = names.iter().find(|name| is_spare(name)) else { return Ok(false) };
    if names.contains(&name) {
        return Err(ErrorKind::AlreadyExists.into());
    }
    // Retention may not have synced its rename yet.
    disk.sync_directory()?;
    let reused = disk.can_recycle(spare)
        && erase_start(disk, spare, base, segment_bytes, mutants).is_ok()
        && disk.rename(spare, &name).is_ok();
    if reused {
        disk.sync_directory()?;
    } else {
        // Retention reports a spare that cannot be deleted. It must not stop allocation.
        let _ = remove(disk, spare);
    }
    Ok(reused)
}

/// Blanks the header page, and marks the whole payload as stale.
fn erase_start(
    disk: &impl Disk,
    spare: &str,
    base: Position,
    segment_bytes: u64,
    mutants: Mutants,
) -> io::Result<()> {
    let mut file = disk.open(spare)?;
    if file.length()? != file_bytes(segment_bytes) {
        return Err(ErrorKind::InvalidData.into());
    }
    let (mut pages, marker) = ([0; 2 * SEGMENT_HEADER_BYTES], marker(base));
    pages[SEGMENT_HEADER_BYTES..][..marker.len()].copy_from_slice(&marker);
    file.write_at(&pages, 0)?;
    if mutants.has(Mutant::RecycleUnsynced) { Ok(()) } else { file.sync() }
}
