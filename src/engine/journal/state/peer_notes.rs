//! The file `.peers`, which holds a node's [`PeerNotes`].

use std::io;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::Disk;
use crate::storage::small_file;
use quorate_base::frame::crc::crc32c;
use quorate_base::limits::NODES_MAX;
use quorate_base::peer_notes::{PeerMark, PeerNotes, Progress};
use quorate_base::types::{Generation, Incarnation, Position};

pub(crate) const NAME: &str = ".peers";
const MAGIC: [u8; 8] = *b"QUORPEE1";

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Row {
    /// 0 if nothing is known about the node.
    instance: U64,
    generation: U64,
    count: U64,
    position: U64,
    incarnation: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Content {
    magic: [u8; 8],
    count: U64,
    rows: [Row; NODES_MAX],
    crc: U32,
}

impl Content {
    fn checksum(&self) -> u32 {
        crc32c(0, &self.as_bytes()[..size_of::<Self>() - size_of::<U32>()])
    }
}

/// Reads the notes. A missing or corrupt file gives empty ones, which peers take for a volume that was set back.
///
/// # Errors
/// Any I/O error.
pub fn read(disk: &impl Disk) -> io::Result<PeerNotes> {
    let bytes = small_file::read(disk, NAME)?.unwrap_or_default();
    let content = Content::ref_from_bytes(&bytes).ok();
    let Some(content) = content.filter(|it| it.magic == MAGIC && it.crc.get() == it.checksum())
    else {
        return Ok(PeerNotes::default());
    };
    let marks = content.rows.each_ref().map(|row| {
        (row.instance.get() != 0).then(|| PeerMark {
            instance: row.instance.get(),
            incarnation: Incarnation(row.incarnation.get()),
            generation: Generation::from_u64(row.generation.get()),
            progress: Progress { count: row.count.get(), position: Position(row.position.get()) },
        })
    });
    Ok(PeerNotes { count: content.count.get(), marks })
}

/// Replaces the notes, atomically and durably.
///
/// # Errors
/// Any I/O error.
pub fn store(disk: &impl Disk, notes: &PeerNotes) -> io::Result<()> {
    let row = |mark: PeerMark| Row {
        instance: mark.instance.into(),
        generation: mark.generation.to_u64().into(),
        count: mark.progress.count.into(),
        position: mark.progress.position.0.into(),
        incarnation: mark.incarnation.0.into(),
    };
    let rows = notes.marks.map(|mark| mark.map_or_else(Row::new_zeroed, row));
    let mut content = Content { magic: MAGIC, count: notes.count.into(), rows, crc: U32::ZERO };
    content.crc = content.checksum().into();
    small_file::replace(disk, NAME, content.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory_disk::MemoryDisk;

    #[test]
    fn notes_survive_a_power_loss_and_damage_makes_them_empty() {
        let disk = MemoryDisk::new();
        assert_eq!(read(&disk).unwrap(), PeerNotes::default());
        let mut notes = PeerNotes { count: 9, ..PeerNotes::default() };
        notes.marks[NODES_MAX - 1] = Some(PeerMark {
            instance: 1,
            incarnation: Incarnation(2),
            generation: Generation { counter: 3, random: 4 },
            progress: Progress { count: 5, position: Position(64) },
        });
        store(&disk, &notes).unwrap();
        disk.crash(1);
        assert_eq!(read(&disk).unwrap(), notes);
        let mut bytes = disk.bytes(NAME).unwrap();
        assert_eq!(bytes.len(), 596);
        bytes[8] ^= 1;
        disk.put(NAME, &bytes);
        assert_eq!(read(&disk).unwrap(), PeerNotes::default());
    }
}
