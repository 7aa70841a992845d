//! The layout of the file in which a node records the results of applying its log.

use std::io::{self, ErrorKind};

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::{Disk, DurableFile};
use quorate_base::frame::crc::crc32c;

/// The file is in the snapshot folder because release 0.1.0 refuses unknown names elsewhere.
pub const HASHES_NAME: &str = "snapshots/.replay-hashes";
pub const RECORDS_MAX: usize = 128;
const MAGIC: [u8; 4] = *b"QRH1";

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct Record {
    pub(crate) magic: [u8; 4],
    pub chain: U32,
    pub position: U64,
    pub sequence: U64,
    pub state_hash: U64,
    pub origin: U64,
    pub replies: U64,
    /// 1 if a snapshot was taken here.
    pub snapshot: u8,
    pub(crate) reserved: [u8; 11],
    /// CRC-32C of the bytes before it.
    pub(crate) crc: U32,
}

const _: () = assert!(size_of::<Record>() == 64);

impl Record {
    /// Makes the record valid after a change.
    pub fn seal(&mut self) {
        self.magic = MAGIC;
        self.crc = self.checksum().into();
    }

    fn checksum(&self) -> u32 {
        crc32c(0, &self.as_bytes()[..size_of::<Self>() - size_of::<U32>()])
    }
}

/// Returns the valid records in log order, and the number of corrupt ones.
pub fn read_records(disk: &impl Disk) -> io::Result<(Vec<Record>, usize)> {
    let mut slots = vec![Record::new_zeroed(); RECORDS_MAX];
    match disk.open(HASHES_NAME) {
        Ok(file) => drop(file.read_at(slots.as_mut_bytes(), 0)?),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    slots.retain(|slot| slot.as_bytes().iter().any(|byte| *byte != 0));
    let used = slots.len();
    slots.retain(|slot| slot.magic == MAGIC && slot.crc.get() == slot.checksum());
    let corrupt = used - slots.len();
    // A torn write leaves parts of two generations of the file.
    slots.sort_by_key(|slot| slot.position.get());
    slots.dedup_by_key(|slot| slot.position.get());
    Ok((slots, corrupt))
}
