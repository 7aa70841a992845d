//! Copies a hot tier to the heap, so that a dry run can use it without changing the files.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::hot_tier::{HOT_ID_FILE, list_segments, told_tier};
use crate::disk::links;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_journal::{HeapHotTier, HotTier, SegmentMemory, segment_name};

/// Bytes copied at a time.
const PIECE_BYTES: u64 = 1024 * 1024;

/// Copies the hot tier that the last node left for this data directory. Returns an empty tier if
/// there is none.
///
/// # Errors
/// Any I/O error.
pub fn copy_tier(data_directory: &Path, segment_bytes: u64) -> io::Result<HeapHotTier> {
    let there = told_tier(data_directory).ok().and_then(|tier| {
        let id = fs::read_to_string(tier.join(HOT_ID_FILE)).ok()?;
        Some((tier, u64::from_str_radix(id.trim_end(), 16).ok()?))
    });
    let Some((directory, id)) = there else { return Ok(HeapHotTier::new(segment_bytes, 0)) };
    let mut copy = HeapHotTier::new(segment_bytes, id);
    for base in list_segments(&directory)? {
        let path = directory.join(segment_name(base));
        let file = links::open(&path)?;
        // A file of another size is not a segment of this log. A starting node ignores it too.
        if file.metadata()?.len() != SEGMENT_HEADER_BYTES as u64 + segment_bytes {
            continue;
        }
        copy.create(base)?;
        let (mut memory, _) = copy.open(base)?;
        file.read_exact_at(memory.header_mut(), 0)?;
        let mut at = 0;
        while at < segment_bytes {
            let piece = PIECE_BYTES.min(segment_bytes - at);
            let bytes = memory.bytes_mut(at, piece as usize);
            file.read_exact_at(bytes, SEGMENT_HEADER_BYTES as u64 + at)?;
            at += piece;
        }
        // A running node may have recycled and zeroed the file during the copy.
        if !path.try_exists()? {
            copy.remove(base)?;
        }
    }
    Ok(copy)
}
