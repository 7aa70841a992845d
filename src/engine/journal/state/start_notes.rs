//! What a divergence means for a node's next starts.
//!
//! Each note holds the end of the log for which it was written. It is void once the log has changed,
//! even if an older release, which ignores the file, has changed it.

use std::io;

use super::divergence::DivergencePoint;
use crate::Disk;
use crate::storage::small_file;
use quorate_base::types::Position;

const DIVERGED: &str = "snapshots/.diverged-log";
const WANTS_SNAPSHOT: &str = "snapshots/.wants-snapshot";

/// The notes that apply to this start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StartNotes {
    /// The log contradicted the cluster's, and the node has entered no term since.
    pub has_diverged: bool,
    /// The log is empty, and replaying the cluster's log may not give the cluster's state.
    pub wants_snapshot: bool,
}

impl StartNotes {
    /// Reads the notes for a log that ends at `tail`, and removes the void ones. A recorded
    /// divergence point becomes a note, because the next leader may have another one.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn take(disk: &impl Disk, tail: Position) -> io::Result<Self> {
        if DivergencePoint::noted(disk)?.is_some() {
            small_file::replace(disk, DIVERGED, &line(tail))?;
        }
        DivergencePoint::forget(disk)?;
        Ok(Self {
            has_diverged: applies(disk, DIVERGED, tail)?,
            wants_snapshot: applies(disk, WANTS_SNAPSHOT, tail)?,
        })
    }
}

/// Makes an emptied node begin with its leader's snapshot.
///
/// # Errors
/// Any I/O error.
pub fn request_snapshot(disk: &impl Disk) -> io::Result<()> {
    small_file::replace(disk, WANTS_SNAPSHOT, &line(Position(0)))
}

/// Removes the divergence point and its note.
///
/// # Errors
/// Any I/O error.
pub fn forget_divergence(disk: &impl Disk) -> io::Result<()> {
    DivergencePoint::forget(disk)?;
    small_file::remove(disk, DIVERGED)
}

fn line(tail: Position) -> Vec<u8> {
    format!("{}\n", tail.0).into_bytes()
}

fn applies(disk: &impl Disk, name: &str, tail: Position) -> io::Result<bool> {
    match small_file::read(disk, name)? {
        Some(found) if found == line(tail) => Ok(true),
        Some(_) => small_file::remove(disk, name).map(|()| false),
        None => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory_disk::MemoryDisk;
    use quorate_base::types::Sequence;

    #[test]
    fn notes_outlast_restarts_until_the_log_changes() {
        let disk = MemoryDisk::new();
        let take = |tail| StartNotes::take(&disk, Position(tail)).unwrap();
        request_snapshot(&disk).unwrap();
        assert_eq!([0, 0, 64, 0].map(|tail| take(tail).wants_snapshot), [true, true, false, false]);
        let position = Position(32);
        DivergencePoint { sequence: Sequence(1), position, bound: position }.note(&disk).unwrap();
        assert_eq!([64, 64, 32].map(|tail| take(tail).has_diverged), [true, true, false]);
    }
}
