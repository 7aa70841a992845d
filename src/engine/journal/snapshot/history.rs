//! Superseded snapshots, from which a tool can replay the older part of the log. A node never restores one.
//!
//! # Invariants
//!
//! * Any of them may be deleted at any time, and none keeps a segment from being deleted.
//! * A reader uses one only if the log has its last entry. A truncation therefore need not delete them at once.
//! * That check cannot detect a diverged state, so all are deleted before such a node starts again.

use core::ops::RangeInclusive;
use std::io::{self, ErrorKind};

use super::{SNAPSHOT_FOLDER, parse_snapshot_name, snapshot_name};
use crate::storage::{Disk, DurableFile, parse_position};
use quorate_base::types::Position;

/// Their folder in the data directory.
pub const HISTORY_FOLDER: &str = "history/";
/// A node lists its directory several times a second, so small snapshots need a limit too.
const FILES_MAX: usize = 256;

fn name_at(position: Position) -> String {
    snapshot_name(position).replacen(SNAPSHOT_FOLDER, HISTORY_FOLDER, 1)
}

fn position_in(name: &str) -> Option<Position> {
    parse_position(name.strip_prefix(HISTORY_FOLDER)?.strip_suffix(".qsnap")?)
}

/// Moves a snapshot into the history.
pub fn add(disk: &impl Disk, position: Position) -> io::Result<()> {
    disk.rename(&snapshot_name(position), &name_at(position))
}

/// Deletes the whole history. The caller syncs the directory if that must be durable.
pub fn clear(disk: &impl Disk) -> io::Result<()> {
    disk.list()?.iter().filter_map(|name| position_in(name)).try_for_each(|at| remove(disk, at))
}

/// Another thread or an operator may have deleted the file already.
fn remove(disk: &impl Disk, position: Position) -> io::Result<()> {
    match disk.remove(&name_at(position)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Keeps the history within the log, and within its share of the disk.
#[derive(Debug, Default)]
pub struct Pruner {
    /// The limit on the total size.
    pub bytes_max: u64,
    /// The history leaves this much space free, and room for the next snapshot.
    pub free_bytes_min: u64,
    /// Each file's position and size, oldest first.
    files: Vec<(Position, u64)>,
}

impl Pruner {
    /// `names` lists the directory, and `log` is what it holds of the log.
    pub fn prune(
        &mut self,
        disk: &impl Disk,
        names: &[String],
        log: &RangeInclusive<Position>,
    ) -> io::Result<()> {
        let known = core::mem::take(&mut self.files);
        for position in names.iter().filter_map(|name| position_in(name)) {
            let bytes = known.iter().find(|(at, _)| *at == position).map(|(_, bytes)| *bytes);
            let bytes = bytes.or_else(|| disk.open(&name_at(position)).ok()?.length().ok());
            match bytes.filter(|&bytes| bytes <= self.bytes_max && log.contains(&position)) {
                Some(bytes) => self.files.push((position, bytes)),
                None => remove(disk, position)?,
            }
        }
        let Some(&(_, newest_bytes)) = self.files.last() else { return Ok(()) };
        let mut total: u64 = self.files.iter().map(|(_, bytes)| bytes).sum();
        let room = disk.space_left()?.unwrap_or(u64::MAX).saturating_add(total);
        let allowed = self.bytes_max.min(room.saturating_sub(self.free_bytes_min + newest_bytes));
        let regular = names.iter().filter_map(|name| parse_snapshot_name(name)).min();
        while total > allowed || self.files.len() > FILES_MAX {
            let place = least_useful(&self.files, regular.unwrap_or(*log.end()));
            let (position, bytes) = self.files.remove(place);
            remove(disk, position)?;
            total -= bytes;
        }
        Ok(())
    }
}

/// The file whose neighbours are closest. The oldest goes last, because no other can replace it.
fn least_useful(files: &[(Position, u64)], end: Position) -> usize {
    let position = |place: usize| files.get(place).map_or(end.0, |(at, _)| at.0);
    let gap = |place: &usize| position(place + 1).saturating_sub(position(place - 1));
    (1..files.len()).min_by_key(gap).unwrap_or(0)
}

/// A read-only view of a data directory, in which the history appears among the regular snapshots.
#[derive(Debug)]
pub struct WithHistory<'a, D>(pub &'a D);

impl<D: Disk> Disk for WithHistory<'_, D> {
    type File = D::File;

    fn open(&self, name: &str) -> io::Result<D::File> {
        match (self.0.open(name), parse_snapshot_name(name)) {
            (Err(error), Some(position)) if error.kind() == ErrorKind::NotFound => {
                self.0.open(&name_at(position))
            }
            (opened, _) => opened,
        }
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let regular = |name: String| position_in(&name).map_or(name, snapshot_name);
        let mut names: Vec<_> = self.0.list()?.into_iter().map(regular).collect();
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn create(&self, _: &str) -> io::Result<D::File> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::snapshots;
    use crate::storage::memory_disk::MemoryDisk;

    const BYTES: u64 = 100;

    fn disk_with(positions: impl IntoIterator<Item = u64>) -> MemoryDisk {
        let disk = MemoryDisk::new();
        for at in positions {
            disk.put(&name_at(Position(at)), &[0; BYTES as usize]);
        }
        disk
    }

    fn pruned(disk: &MemoryDisk, files: u64, log: RangeInclusive<u64>) -> Vec<u64> {
        let mut pruner =
            Pruner { bytes_max: files * BYTES, free_bytes_min: 1000, files: Vec::new() };
        let log = Position(*log.start())..=Position(*log.end());
        pruner.prune(disk, &disk.list().unwrap(), &log).unwrap();
        snapshots(&WithHistory(disk)).unwrap().iter().map(|at| at.0).collect()
    }

    #[test]
    fn snapshots_outside_the_log_are_deleted() {
        assert_eq!(pruned(&disk_with([10, 20, 30, 40]), 9, 20..=35), [20, 30]);
    }

    #[test]
    fn closest_snapshots_go_first_and_the_oldest_last() {
        let disk = disk_with([10, 11, 12, 50, 90]);
        assert_eq!(pruned(&disk, 4, 0..=100), [10, 12, 50, 90]);
        assert_eq!(pruned(&disk, 2, 0..=100), [10, 50]);
        assert_eq!(pruned(&disk, 1, 0..=100), [10]);
        assert!(pruned(&disk, 0, 0..=100).is_empty());
        assert_eq!(pruned(&disk_with(1..300), 1000, 0..=300).len(), FILES_MAX);
    }

    #[test]
    fn history_leaves_room_for_the_reserve_and_one_snapshot() {
        let disk = disk_with([10, 20, 30]);
        disk.set_space(Some(10_000));
        let used = 10_000 - disk.space_left().unwrap().unwrap();
        disk.set_space(Some(used + 1000));
        assert_eq!(pruned(&disk, 9, 0..=100), [10, 30]);
    }
}
