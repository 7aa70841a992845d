//! Where a log can be read on behind a place that cannot be read.
//!
//! Two things prove a predecessor again: the header page of a later segment, which names what stands before it; and a frame
//! that chains to the checksum of the one in front of it, whatever that one looks like itself.

use quorate::frame::Predecessor;
use quorate::io::log_reader::LogReader;
use quorate::journal::segment::reader::proof::resume_in;
use quorate::types::Position;

/// What stands before the first frame behind `before` that is proven again, below `limit`.
pub(crate) fn resume(
    reader: &LogReader,
    before: Predecessor,
    limit: Position,
) -> Option<Predecessor> {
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
