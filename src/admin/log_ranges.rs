//! Serves durable log ranges to followers that catch up and to edges.

use std::sync::Arc;

use quorate_control::catch_up::{CatchUpAnswer, RangeRequest, Source};
use quorate_journal::Disk;
use quorate_journal::segment::files::{LogFiles, gone_below};

/// Reads the part of a requested range that this node may serve. A read error gives an empty
/// answer. `buffer` is reused, unless its length differs or an earlier answer still holds it.
pub fn read_range<D: Disk>(
    disk: &D,
    segment_bytes: u64,
    source: Source,
    range: &RangeRequest,
    buffer: &mut Arc<[u8]>,
) -> CatchUpAnswer {
    let (to, end) = source.serves(range);
    let (number, from, wanted) = (range.number, range.from, to.since(range.from) as usize);
    if buffer.len() != wanted {
        // Unlike an iterator, this is quick without optimisation.
        *buffer = vec![0; wanted].into();
    }
    let read = LogFiles::new(disk, segment_bytes).fill(from, Arc::make_mut(buffer)).unwrap_or(0);
    let bytes = if read == wanted { Arc::clone(buffer) } else { buffer[..read].into() };
    if bytes.is_empty()
        && to > from
        && let Ok(Some(first)) = gone_below(disk, from)
    {
        return CatchUpAnswer::Gone { number, first };
    }
    CatchUpAnswer::Bytes { number, from, end, committed: source.committed, bytes }
}
