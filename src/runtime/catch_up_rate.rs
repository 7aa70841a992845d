//! Serves durable log ranges to followers that catch up and to edges.
//!
//! The rate limit is shared by all readers, and each also gets what the log grows by meanwhile.
//! The limit is therefore the rate at which they gain on the leader, so a low one is safe under
//! any load.

use std::sync::Arc;

use crate::control::catch_up::{CatchUpAnswer, RangeRequest, Source};
use crate::journal::Disk;
use crate::journal::segment::files::{LogFiles, gone_below};
use crate::limits::{LANE_AHEAD_BYTES, LANE_PIECE_BYTES};
use crate::types::{Nanos, Position};

/// What may be sent at once after a pause, ns at the full rate; at least one piece.
const BURST_NS: u64 = 10 * Nanos::MILLISECOND;
/// Who was sent nothing for so long does not catch up from here, ns.
const SERVED_NS: u64 = Nanos::SECOND;
/// Of the log's growth so much is saved up for each, at most, bytes.
const SAVED_BYTES_MAX: u64 = 4 * LANE_AHEAD_BYTES;
/// Who hands its CPU over every few microseconds does not reach this, bytes a second.
const HURRIED_BYTES_PER_SECOND: u64 = 256 * 1024 * 1024;

/// The pace, for takers named by a `Who`. Time is spent, not bytes: what was sent moves the moment at which more may be.
#[derive(Clone, Debug)]
pub(crate) struct Pace<Who> {
    bytes_per_second: u64,
    /// Everything that was sent so far is paid for then.
    paid_at: Nanos,
    /// Where the log ended at the last look.
    end: Position,
    /// Bytes that cost no time.
    saved: u64,
    /// Who was sent something lately, and when last.
    served: Vec<(Who, Nanos)>,
}

impl<Who: PartialEq> Pace<Who> {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        let (bytes_per_second, served) = (bytes_per_second.max(1), Vec::new());
        Self { bytes_per_second, paid_at: Nanos(0), end: Position(0), saved: 0, served }
    }

    /// What is committed ends here now.
    pub(crate) fn log_ends_at(&mut self, now: Nanos, end: Position) {
        let grown = end.0.saturating_sub(self.end.0).min(SAVED_BYTES_MAX);
        self.served.retain(|(_, at)| now.since(*at) < SERVED_NS);
        let takers = self.served.len() as u64;
        self.saved = (self.saved + takers * grown).min(takers * SAVED_BYTES_MAX);
        self.end = end;
    }

    /// Whether it is low enough to be kept as background work.
    pub(crate) fn leaves_time(&self) -> bool {
        self.bytes_per_second < HURRIED_BYTES_PER_SECOND
    }

    fn cost_ns(&self, bytes: u64) -> u64 {
        let cost =
            u128::from(bytes) * u128::from(Nanos::SECOND) / u128::from(self.bytes_per_second);
        u64::try_from(cost).unwrap_or(u64::MAX)
    }

    /// When the next piece may be sent; not later than `now`: at once.
    pub(crate) fn next_at(&self, now: Nanos) -> Nanos {
        let ahead = BURST_NS.max(self.cost_ns(LANE_PIECE_BYTES));
        let at_once = self.saved >= LANE_PIECE_BYTES || self.paid_at.since(now) < ahead;
        if at_once { now } else { Nanos(self.paid_at.0 - ahead).plus(1) }
    }

    /// Counts bytes whose receiver does not follow the log, and so gets no share of its growth.
    pub(crate) fn charge(&mut self, now: Nanos, bytes: u64) {
        let free = bytes.min(self.saved);
        self.saved -= free;
        self.paid_at = self.paid_at.max(now).plus(self.cost_ns(bytes - free));
    }

    /// So many were sent to that one.
    pub(crate) fn spend(&mut self, now: Nanos, to: Who, bytes: u64) {
        self.charge(now, bytes);
        self.served.retain(|(who, _)| *who != to);
        self.served.push((to, now));
    }
}

/// What this node has of a range and answers for. A disk that cannot be read has none of it.
/// It is read into `buffer`, which is made anew only if it is of another length, or an earlier answer still has it.
pub(crate) fn read_range<D: Disk>(
    disk: &D,
    segment_bytes: u64,
    source: Source,
    range: &RangeRequest,
    buffer: &mut Arc<[u8]>,
) -> CatchUpAnswer {
    let (to, end) = source.serves(range);
    let (number, from, wanted) = (range.number, range.from, to.since(range.from) as usize);
    if buffer.len() != wanted {
        *buffer = core::iter::repeat_n(0, wanted).collect();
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes that go out in the two seconds from `second` on, to `takers` in turn, while the log grows by `growth` in each.
    fn sent(pace: &mut Pace<u64>, second: u64, takers: u64, growth: u64) -> u64 {
        let (mut now, mut pieces) = (Nanos(second * Nanos::SECOND), 0);
        while now.0 < (second + 2) * Nanos::SECOND {
            pace.log_ends_at(now, Position(now.0 / Nanos::MILLISECOND * growth / 1000));
            if pace.next_at(now) > now {
                now = pace.next_at(now).max(now.plus(Nanos::MILLISECOND)); // as a poll sleeps
            } else {
                pace.spend(now, pieces % takers, LANE_PIECE_BYTES);
                pieces += 1;
            }
        }
        pieces * LANE_PIECE_BYTES
    }

    #[test]
    fn those_who_catch_up_come_closer_at_the_rate_however_fast_the_log_grows() {
        const RATE: u64 = 16 << 20;
        for (takers, growth) in [(1, 1 << 20), (1, 200 << 20), (3, 50 << 20)] {
            let mut pace = Pace::new(RATE);
            // The second time all have been away, and nothing was saved up meanwhile.
            for second in [100, 200] {
                let closer = sent(&mut pace, second, takers, growth) - 2 * takers * growth;
                let about = 2 * RATE / 10 * 8..2 * RATE / 10 * 11;
                assert!(about.contains(&closer), "{takers} beside {growth}: {closer}");
            }
        }
    }

    #[test]
    fn no_more_than_the_rate_goes_out_and_not_much_less() {
        for rate in [1 << 20, 64 << 20, 4 << 30] {
            let sent = sent(&mut Pace::new(rate), 1, 1, 0);
            let burst = (rate / 100).max(LANE_PIECE_BYTES) + LANE_PIECE_BYTES;
            assert!(sent <= 2 * rate + burst, "{sent} of {rate}");
            assert!(sent >= 2 * rate / 10 * 9, "{sent} of {rate}");
        }
    }
}
