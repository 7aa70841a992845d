//! Finds where reading can resume after a damaged range.
//!
//! There are two such points: a later segment, whose header records its predecessor, and a frame
//! whose checksum follows from the checksum stored in the previous frame, even if that frame is
//! damaged.

use quorate_base::frame::Predecessor;
use quorate_base::types::Position;
use quorate_io::log_reader::LogReader;
use quorate_journal::segment::reader::proof::resume_in;

/// The predecessor of the first verifiable frame after `before` and below `limit`.
pub fn resume(reader: &LogReader, before: Predecessor, limit: Position) -> Option<Predecessor> {
    let here = before.position;
    let headers = reader.segments().iter().filter_map(|segment| segment.header.ok());
    let next = headers
        .map(|header| header.before)
        .filter(|next| next.position > here && next.position < limit)
        .min_by_key(|next| next.position);
    let segment_bytes = reader.segment_bytes();
    let mut end = here.segment_base(segment_bytes).plus(segment_bytes).min(limit);
    if let Some(next) = next {
        end = end.min(next.position);
    }
    let read = |at, bytes: &mut [u8]| reader.bytes_at(at, bytes);
    resume_in(read, segment_bytes, before, here..end).or(next)
}
