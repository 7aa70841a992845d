//! The end marker, which separates the log from the stale bytes in a recycled segment file.
//!
//! A marker has the size of a frame header and a length of 0, so a reader that follows the checksum
//! chain stops at it as it does at zeros. Only a search for data after the chain needs this module.
//!
//! # Invariants
//!
//! * A recycled file starts with a marker. Each batch overwrites the marker and writes another after
//!   itself, so a full segment has neither a marker nor stale bytes.
//! * Only an intact marker excuses the bytes after it. Without one they count as a torn write.

use core::ops::Range;

use super::reader::LogBytes;
use quorate_base::limits::FRAME_HEADER_BYTES;
use quorate_base::types::Position;

pub(crate) const MARKER_BYTES: usize = FRAME_HEADER_BYTES;
const MAGIC: [u8; 8] = *b"QUOREND1";
/// Bytes read at a time.
const READ_BYTES: u64 = 256 * 1024;
/// Whole blocks are compared with this, because preallocated segments are nearly all zeros.
const ZEROS: [u8; 1024] = [0; 1024];

/// The marker for a log that ends at `position`.
pub(crate) fn marker(position: Position) -> [u8; MARKER_BYTES] {
    zerocopy::transmute!([[0; 8], MAGIC, position.0.to_le_bytes(), [0; 8]])
}

/// What a segment file holds after the end of the checksum chain.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Remainder {
    /// The end of the last byte that is neither zero, stale nor part of a marker.
    pub data_end: Option<Position>,
    /// The position of the last marker.
    pub(crate) marker: Option<Position>,
}

impl Remainder {
    /// Searches `range`, from a frame boundary to the end of one file. Unreadable bytes count as
    /// data. So do bytes below `claimed`, because a torn batch can leave the previous marker intact.
    pub fn of(source: &impl LogBytes, range: Range<Position>, claimed: Position) -> Self {
        let (mut found, mut claimed_end) = (Self::default(), None);
        let bytes = range.end.0.saturating_sub(range.start.0);
        let mut buffer = vec![0; bytes.min(READ_BYTES) as usize];
        for piece in (0..bytes.div_ceil(READ_BYTES)).rev() {
            let from = range.start.plus(piece * READ_BYTES);
            let length = range.end.since(from).min(READ_BYTES);
            let Ok(read) = source.read(from, &mut buffer[..length as usize]) else {
                found.data_end.get_or_insert(from.plus(length));
                return found;
            };
            for (at, unit) in units_backwards(from, &buffer[..read]) {
                if unit.get(8) == Some(&MAGIC[0]) && unit == marker(at) {
                    found = Self { data_end: claimed_end, marker: found.marker.or(Some(at)) };
                } else if found.data_end.is_none() || (at < claimed && claimed_end.is_none()) {
                    let last = unit.iter().rposition(|&byte| byte != 0);
                    let end = last.map(|last| at.plus(last as u64 + 1));
                    found.data_end = found.data_end.or(end);
                    claimed_end = end.filter(|_| at < claimed);
                }
                if found.marker.is_some() && found.data_end.is_some() {
                    return found;
                }
            }
        }
        found
    }
}

/// The marker-sized pieces of `bytes` with their positions, last first. Skips blocks of zeros.
fn units_backwards(from: Position, bytes: &[u8]) -> impl Iterator<Item = (Position, &[u8])> {
    let blocks = bytes.chunks(ZEROS.len()).enumerate().rev();
    blocks.filter(|(_, block)| **block != ZEROS[..block.len()]).flat_map(move |(number, block)| {
        let start = from.plus((number * ZEROS.len()) as u64);
        let units = block.chunks(MARKER_BYTES).enumerate().rev();
        units.map(move |(number, unit)| (start.plus((number * MARKER_BYTES) as u64), unit))
    })
}
