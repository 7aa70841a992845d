//! The `parting` file: records where this node's log diverges from the cluster's, when the node
//! will not discard its suffix without an operator.
//!
//! It is one line of text, read once by `quorate rejoin`. Every start of the node replaces
//! the file by a note (`start_notes`), and the divergence point is then determined again.

use std::io;

use crate::storage::{Disk, DurableFile};
use quorate_base::types::{Position, Sequence};

/// Name of the file in a data directory.
pub const PARTING_NAME: &str = "parting";
/// Longest line: three numbers.
const LINE_BYTES: usize = 64;

/// The divergence point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DivergencePoint {
    /// The last entry that both logs share.
    pub sequence: Sequence,
    /// The end of that entry.
    pub position: Position,
    /// Up to here the node may have told clients that entries are committed.
    pub bound: Position,
}

impl DivergencePoint {
    /// Writes and syncs the file, replacing any earlier one.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn note<D: Disk>(&self, disk: &D) -> io::Result<()> {
        Self::forget(disk)?;
        let Self { sequence, position, bound } = self;
        let mut file = disk.create(PARTING_NAME)?;
        file.write_at(format!("{} {} {}\n", sequence.0, position.0, bound.0).as_bytes(), 0)?;
        file.sync()?;
        disk.sync_directory()
    }

    /// Reads the file. Returns `None` if it is absent or its line is incomplete.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn noted<D: Disk>(disk: &D) -> io::Result<Option<Self>> {
        if !disk.list()?.iter().any(|name| name == PARTING_NAME) {
            return Ok(None);
        }
        let mut line = [0; LINE_BYTES];
        let read = disk.open(PARTING_NAME)?.read_at(&mut line, 0)?;
        let text =
            core::str::from_utf8(&line[..read]).ok().and_then(|text| text.strip_suffix('\n'));
        let mut numbers = text.into_iter().flat_map(|text| text.split(' ')).map(str::parse::<u64>);
        let mut next = || numbers.next().and_then(Result::ok);
        let (sequence, position, bound) = (next(), next(), next());
        Ok(sequence.zip(position).zip(bound).map(|((sequence, position), bound)| Self {
            sequence: Sequence(sequence),
            position: Position(position),
            bound: Position(bound),
        }))
    }

    /// Removes the file if it exists.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn forget<D: Disk>(disk: &D) -> io::Result<()> {
        if disk.list()?.iter().any(|name| name == PARTING_NAME) {
            disk.remove(PARTING_NAME)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory_disk::MemoryDisk;

    #[test]
    fn divergence_point_round_trips_and_a_partial_line_is_ignored() {
        let disk = MemoryDisk::new();
        assert_eq!(DivergencePoint::noted(&disk).unwrap(), None);
        let (sequence, position, bound) = (Sequence(7), Position(448), Position(u64::MAX));
        let divergence = DivergencePoint { sequence, position, bound };
        divergence.note(&disk).unwrap();
        assert_eq!(DivergencePoint::noted(&disk).unwrap(), Some(divergence));
        DivergencePoint::forget(&disk).unwrap();
        disk.create(PARTING_NAME).unwrap().write_at(b"7 448", 0).unwrap();
        assert_eq!(DivergencePoint::noted(&disk).unwrap(), None);
        DivergencePoint::forget(&disk).unwrap();
        DivergencePoint::forget(&disk).unwrap();
        assert!(disk.list().unwrap().is_empty());
    }
}
