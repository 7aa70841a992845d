//! The rate limit of a node that serves its log and snapshots to members and to edges.
//!
//! The limit is shared by all readers, and each also gets a multiple of what the log grows by meanwhile.
//! They therefore gain on the leader at that rate or more, so a low one is safe under any load.

use quorate_base::limits::{LANE_AHEAD_BYTES, LANE_PIECE_BYTES};
use quorate_base::types::{Nanos, Position};

/// The burst allowed after a pause, in nanoseconds at the full rate. It is at least one chunk.
const BURST_NS: u64 = 10 * Nanos::MILLISECOND;
/// A reader that was sent nothing for this many nanoseconds no longer counts as catching up.
const SERVED_NS: u64 = Nanos::SECOND;
/// The most credit for log growth that accumulates for each reader.
const SAVED_BYTES_MAX: u64 = 4 * LANE_AHEAD_BYTES;

/// A rate limiter for readers that a `Who` identifies. Each send postpones the time at which the
/// next one is allowed.
#[derive(Clone, Debug)]
pub struct Pace<Who> {
    bytes_per_second: u64,
    /// How many times the log's growth each reader gets on top of that.
    growth_factor: u64,
    /// The time at which the rate will have covered everything sent so far.
    paid_at: Nanos,
    /// The commit position at the last update.
    end: Position,
    /// Credit from the log's growth: bytes that do not count towards the rate.
    saved: u64,
    /// The recent readers, each with the time of its last chunk.
    served: Vec<(Who, Nanos)>,
}

impl<Who: PartialEq> Pace<Who> {
    #[must_use]
    pub fn new(bytes_per_second: u64) -> Self {
        let (bytes_per_second, served) = (bytes_per_second.max(1), Vec::new());
        Self {
            bytes_per_second,
            growth_factor: 1,
            paid_at: Nanos(0),
            end: Position(0),
            saved: 0,
            served,
        }
    }

    /// A limiter for members, which get twice the growth. The cluster lacks a spare node until one has caught up,
    /// and that then takes no longer than it was away, however fast the log grows.
    #[must_use]
    pub fn for_members(bytes_per_second: u64) -> Self {
        Self { growth_factor: 2, ..Self::new(bytes_per_second) }
    }

    /// Records the commit position, and credits its growth to each recent reader.
    pub fn log_ends_at(&mut self, now: Nanos, end: Position) {
        let grown = end.0.saturating_sub(self.end.0).min(SAVED_BYTES_MAX);
        self.served.retain(|(_, at)| now.since(*at) < SERVED_NS);
        let takers = self.served.len() as u64;
        self.saved =
            (self.saved + takers * self.growth_factor * grown).min(takers * SAVED_BYTES_MAX);
        self.end = end;
    }

    fn cost_ns(&self, bytes: u64) -> u64 {
        let cost =
            u128::from(bytes) * u128::from(Nanos::SECOND) / u128::from(self.bytes_per_second);
        u64::try_from(cost).unwrap_or(u64::MAX)
    }

    /// When the next chunk may be sent. Returns `now` if it need not wait.
    #[must_use]
    pub fn next_at(&self, now: Nanos) -> Nanos {
        let ahead = BURST_NS.max(self.cost_ns(LANE_PIECE_BYTES));
        let at_once = self.saved >= LANE_PIECE_BYTES || self.paid_at.since(now) < ahead;
        if at_once { now } else { Nanos(self.paid_at.0 - ahead).plus(1) }
    }

    /// Counts bytes whose receiver does not follow the log, and so gets no share of its growth.
    pub fn charge(&mut self, now: Nanos, bytes: u64) {
        let free = bytes.min(self.saved);
        self.saved -= free;
        self.paid_at = self.paid_at.max(now).plus(self.cost_ns(bytes - free));
    }

    /// Counts bytes that were sent to the reader `to`.
    pub fn spend(&mut self, now: Nanos, to: Who, bytes: u64) {
        self.charge(now, bytes);
        self.served.retain(|(who, _)| *who != to);
        self.served.push((to, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes sent in the two seconds from `second` on, to `takers` readers in turn, while the
    /// log grows by `growth` bytes a second.
    fn sent(pace: &mut Pace<u64>, second: u64, takers: u64, growth: u64) -> u64 {
        let (mut now, mut pieces) = (Nanos(second * Nanos::SECOND), 0);
        while now.0 < (second + 2) * Nanos::SECOND {
            pace.log_ends_at(now, Position(now.0 / Nanos::MILLISECOND * growth / 1000));
            if pace.next_at(now) > now {
                now = pace.next_at(now).max(now.plus(Nanos::MILLISECOND)); // poll granularity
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
            // Before the second round all readers have been idle, and have gained no credit.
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

    #[test]
    fn member_gains_at_least_as_fast_as_it_fell_behind() {
        const GROWTH: u64 = 200 << 20;
        let closer = sent(&mut Pace::for_members(16 << 20), 100, 1, GROWTH) - 2 * GROWTH;
        assert!(closer > 2 * GROWTH, "{closer}");
    }
}
