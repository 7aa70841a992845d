//! The log extent: how far the durable log reached, recorded outside the segment files.
//!
//! A seal is stored in the segment that it describes, so a segment that is removed or emptied takes
//! its seals along. The extent record survives that. It also holds the creation time of
//! `node.state`, which a copy of the file does not share.
//!
//! The record occupies a third block of `node.state`, which releases without it neither read nor
//! write. Updates alternate between two sectors, so a torn write leaves the previous record.

use std::io;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::NODE_STATE_COPY_BYTES;
use crate::storage::DurableFile;
use quorate_base::frame::crc::crc32c;
use quorate_base::types::{CutEpoch, Position};

const MAGIC: [u8; 8] = *b"QUOREXT1";
/// Offset of the block in `node.state`: after the two copies of the state.
const BLOCK_OFFSET: u64 = 2 * NODE_STATE_COPY_BYTES as u64;
const SLOT_BYTES: usize = 512;

/// One version of the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Extent {
    /// Increases by one with each write.
    number: u64,
    /// The log was durable up to here. Later batches in the same segment do not update it.
    pub(crate) end: Position,
    /// The log's cut epoch at that time. A later truncation makes `end` obsolete.
    pub(crate) epoch: CutEpoch,
    /// [`DurableFile::created`] of the file that the record was written to.
    pub(crate) created: Option<u64>,
}

impl Extent {
    /// The newest valid record. A slot that is absent, unreadable or corrupt is ignored.
    pub(crate) fn read<F: DurableFile>(file: &F) -> Option<Self> {
        let slots = (0..2).filter_map(|slot| {
            let mut bytes = [0; SLOT_BYTES];
            file.read_at(&mut bytes, slot_offset(slot)).ok()?;
            Slot::read_from_bytes(&bytes).ok()?.decode()
        });
        slots.max_by_key(|extent| extent.number)
    }

    /// Writes and syncs the successor of `previous`, unless it would be the same record.
    pub(super) fn write<F: DurableFile>(
        file: &mut F,
        previous: Option<Self>,
        end: Position,
        epoch: CutEpoch,
    ) -> io::Result<Self> {
        let number = previous.map_or(0, |previous| previous.number);
        let mut extent = Self { number, end, epoch, created: file.created() };
        if previous == Some(extent) {
            return Ok(extent);
        }
        if previous.is_some() {
            extent.number = number.wrapping_add(1);
            file.write_at(Slot::new(&extent).as_bytes(), slot_offset(extent.number))?;
        } else {
            // The first write allocates the whole block, so later ones succeed on a full disk.
            let mut block = [0; NODE_STATE_COPY_BYTES];
            block[..SLOT_BYTES].copy_from_slice(Slot::new(&extent).as_bytes());
            file.write_at(&block, BLOCK_OFFSET)?;
        }
        file.sync()?;
        Ok(extent)
    }
}

const fn slot_offset(number: u64) -> u64 {
    BLOCK_OFFSET + (number & 1) * SLOT_BYTES as u64
}

/// The record as it is stored.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Slot {
    magic: [u8; 8],
    number: U64,
    end: U64,
    /// 0 if the storage does not report creation times.
    created: U64,
    epoch: U32,
    reserved: [u8; SLOT_BYTES - 40],
    crc: U32,
}

const _: () = assert!(size_of::<Slot>() == SLOT_BYTES);

impl Slot {
    fn new(extent: &Extent) -> Self {
        let mut slot = Self {
            magic: MAGIC,
            number: U64::new(extent.number),
            end: U64::new(extent.end.0),
            created: U64::new(extent.created.unwrap_or(0)),
            epoch: U32::new(extent.epoch.0),
            reserved: [0; SLOT_BYTES - 40],
            crc: U32::new(0),
        };
        slot.crc = U32::new(slot.checksum());
        slot
    }

    fn checksum(&self) -> u32 {
        crc32c(0, &self.as_bytes()[..SLOT_BYTES - 4])
    }

    fn decode(&self) -> Option<Extent> {
        (self.magic == MAGIC && self.crc.get() == self.checksum()).then(|| Extent {
            number: self.number.get(),
            end: Position(self.end.get()),
            epoch: CutEpoch(self.epoch.get()),
            created: Some(self.created.get()).filter(|&created| created != 0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Disk;
    use crate::storage::memory_disk::MemoryDisk;

    #[test]
    fn stored_layout_is_the_documented_one() {
        let created = Some(0x0102_0304_0506_0708);
        let extent = Extent { number: 3, end: Position(0x1_0040), epoch: CutEpoch(9), created };
        let mut expected = b"QUOREXT1".to_vec();
        expected
            .extend([3, 0x1_0040, 0x0102_0304_0506_0708].into_iter().flat_map(u64::to_le_bytes));
        expected.extend(9_u32.to_le_bytes());
        expected.resize(508, 0);
        expected.extend(crc32c(0, &expected).to_le_bytes());
        assert_eq!(Slot::new(&extent).as_bytes(), expected);
        assert_eq!([slot_offset(2), slot_offset(3)], [8192, 8704]);
    }

    #[test]
    fn torn_update_leaves_the_previous_record() {
        let mut ends = Vec::new();
        for seed in 0..32 {
            let disk = MemoryDisk::new();
            disk.put("state", &[0; BLOCK_OFFSET as usize]);
            let mut file = disk.open("state").unwrap();
            let first = Extent::write(&mut file, None, Position(64), CutEpoch(0)).unwrap();
            disk.set_space(Some(0));
            let second = Extent::write(&mut file, Some(first), Position(96), CutEpoch(0)).unwrap();
            disk.stop_after(1);
            Extent::write(&mut file, Some(second), Position(128), CutEpoch(0)).unwrap_err();
            disk.crash(seed);
            ends.push(Extent::read(&disk.open("state").unwrap()).unwrap().end.0);
        }
        ends.sort_unstable();
        ends.dedup();
        assert_eq!(ends, [96, 128]);
    }
}
