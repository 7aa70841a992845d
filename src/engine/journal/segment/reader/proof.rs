//! Finds a frame boundary in the middle of a log, where the predecessor is unknown.
//!
//! It looks, at each 32-byte offset, for a plausible header whose checksum the next frame continues.
//! That is a heuristic for tools, because a command's payload may itself contain frames. It never
//! decides what a log holds: it only lets a check or a count continue after corruption.

use core::ops::Range;

use zerocopy::FromBytes;

use super::LogBytes;
use quorate_base::frame::run::LENGTH_BYTES;
use quorate_base::frame::{FrameHeader, Kind, Predecessor, check_frame};
use quorate_base::limits::{FRAME_ALIGNMENT, FRAME_BYTES_MAX, FRAME_HEADER_BYTES};
use quorate_base::types::Position;

/// Scanning this many bytes is cheaper than searching for a later starting point.
pub const NARROW_BYTES: u64 = 256 * 1024;
/// The sizes of the windows searched for a frame boundary. The second is for large frames.
const PROBES_BYTES: [usize; 2] = [16 * 1024, 2 * FRAME_BYTES_MAX + 2 * FRAME_HEADER_BYTES];
/// The bytes that [`resume_in`] searches at a time. Each piece overlaps the next by two of the largest frames.
const PIECE_BYTES: usize = 8 * 1024 * 1024;
const OVERLAP_BYTES: usize = 2 * FRAME_BYTES_MAX;

/// Checks for a plausible header at `offset` of `bytes` (log position `at`) whose checksum the next
/// frame continues. Returns that header and the next frame's predecessor. `before` is any known
/// predecessor below `at`.
#[must_use]
pub fn chained_pair(
    segment_bytes: u64,
    before: Predecessor,
    at: Position,
    bytes: &[u8],
    offset: usize,
) -> Option<(FrameHeader, Predecessor)> {
    let (header, _) = FrameHeader::read_from_prefix(bytes.get(offset..)?).ok()?;
    // Each entry takes at least a length in a run, which bounds the entries between the two positions.
    let entries_max = at.since(before.position) / LENGTH_BYTES as u64 + header.entries();
    let plausible = header.has_known_version()
        && (!header.is_run() || header.kind() == Some(Kind::Command))
        && header.kind().is_some_and(|kind| kind != Kind::Padding)
        && (FRAME_HEADER_BYTES..=FRAME_BYTES_MAX).contains(&(header.length() as usize))
        && header.sequence() > before.sequence
        && header.sequence().0 - before.sequence.0 <= entries_max
        && header.term() >= before.term;
    if !plausible {
        return None;
    }
    let start = Predecessor { position: at, ..before }.after(&header);
    let next = bytes.get(offset + header.frame_span() as usize..)?;
    let word = u32::from_le_bytes(*next.first_chunk()?);
    check_frame(start, segment_bytes, word, next).is_ok().then_some((header, start))
}

/// Finds the first place in `range`, within one segment, from which frames can be read again.
/// `before` is the last predecessor that is known. A read error ends the search.
#[must_use]
pub fn resume_in(
    read: impl Fn(Position, &mut [u8]) -> std::io::Result<usize>,
    segment_bytes: u64,
    before: Predecessor,
    Range { start: mut at, end }: Range<Position>,
) -> Option<Predecessor> {
    let most = end.0.saturating_sub(at.0).min((PIECE_BYTES + OVERLAP_BYTES) as u64);
    let mut bytes = vec![0; most as usize];
    while at < end {
        let wanted = (end.since(at) as usize).min(bytes.len());
        let length = read(at, &mut bytes[..wanted]).ok()?;
        if length < FRAME_HEADER_BYTES {
            return None;
        }
        for offset in (0..length.min(PIECE_BYTES)).step_by(FRAME_ALIGNMENT) {
            let (place, piece) = (at.plus(offset as u64), &bytes[..length]);
            if let Some((_, next)) = chained_pair(segment_bytes, before, place, piece, offset) {
                return Some(next);
            }
        }
        at = at.plus(PIECE_BYTES as u64);
    }
    None
}

/// Bisects `start..end`, within one segment, for a late starting point before which every entry is
/// `below` the target, so that a scan from there reaches it. Reads only a few pages.
///
/// # Errors
/// Any I/O error.
pub fn narrow(
    source: &impl LogBytes,
    segment_bytes: u64,
    start: Predecessor,
    end: Position,
    below: impl Fn(Position, &FrameHeader) -> bool,
) -> std::io::Result<Predecessor> {
    let (mut low, mut high) = (start, end);
    while high.0.saturating_sub(low.position.0) > NARROW_BYTES {
        let half = high.since(low.position) / 2;
        let middle = low.position.plus(half / FRAME_ALIGNMENT as u64 * FRAME_ALIGNMENT as u64);
        match enter(source, segment_bytes, low, middle, high)? {
            Some((at, header, behind)) if below(at, &header) => low = behind,
            // The target is lower, or no boundary was found here and the scan must pass through.
            _ => high = middle,
        }
    }
    Ok(low)
}

/// The first frame at or after `middle` that the next frame confirms: its position, its header, and
/// the next frame's predecessor.
fn enter(
    source: &impl LogBytes,
    segment_bytes: u64,
    low: Predecessor,
    middle: Position,
    high: Position,
) -> std::io::Result<Option<(Position, FrameHeader, Predecessor)>> {
    for most in PROBES_BYTES {
        let mut bytes = vec![0; most.min(high.since(middle) as usize)];
        let read = source.read(middle, &mut bytes)?;
        let bytes = &bytes[..read];
        for offset in (0..read).step_by(FRAME_ALIGNMENT) {
            let at = middle.plus(offset as u64);
            if let Some((header, behind)) = chained_pair(segment_bytes, low, at, bytes, offset) {
                return Ok(Some((at, header, behind)));
            }
        }
        // This is padding or unwritten space, so a larger window would not help.
        if bytes.iter().all(|&byte| byte == 0) {
            break;
        }
    }
    Ok(None)
}
