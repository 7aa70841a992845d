//! Congestion control for retransmissions: how many bytes a receiver may have requested at once.
//!
//! The limit doubles per round trip while retransmissions arrive. What a loss does to it depends on the cause.
//!
//! * If retransmissions have queued on their way, the link is full. The limit falls by the lost bytes, at most
//!   to half. That soon leaves what the link carries, and the limit rests there for a while.
//! * Otherwise the socket buffer has overflowed, or the link loses datagrams at any rate. The limit halves,
//!   but stays high, because asking for less would not make such a link lose less.

use quorate_base::limits::{DATAGRAM_BYTES_DEFAULT, NAK_RANGES_MAX};
use quorate_base::types::Nanos;

const DATAGRAM_BYTES: u64 = DATAGRAM_BYTES_DEFAULT as u64;
const INITIAL_BYTES: u64 = 256 * 1024;
/// The floor for halving.
const HALVED_BYTES_MIN: u64 = 96 * 1024;
/// The floor on a full link.
const BYTES_MIN: u64 = 3 * DATAGRAM_BYTES;
/// A retransmission has queued if it takes this much longer than the quickest one.
const QUEUED_NS: u64 = 10 * Nanos::MILLISECOND;
/// For each byte that a full link has lost, this many must arrive before the limit grows again.
const REST_FACTOR: u64 = 4;
/// The longest rest, in round trips. A link's own losses can therefore not hold the limit down.
const REST_ROUNDS_MAX: u64 = 2;
/// A long gap is requested in about this many parts of the limit.
const PARTS: u64 = 8;

const _: () = assert!(
    HALVED_BYTES_MIN >= NAK_RANGES_MAX as u64 * DATAGRAM_BYTES,
    "one NAK full of lost datagrams is asked for at once"
);

/// The limit on requested bytes that have not arrived.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct AskLimit {
    bytes: u64,
    bytes_max: u64,
    /// The bytes that must arrive before the limit grows again.
    rest_bytes: u64,
    /// The shortest time from a NAK to its retransmission.
    quickest_ns: u64,
    /// A retransmission has queued since the last loss.
    has_queued: bool,
    /// The last loss came from a full link.
    is_link_full: bool,
    halved_at: Nanos,
}

impl AskLimit {
    pub(crate) fn new(window_bytes: u64) -> Self {
        Self {
            bytes: INITIAL_BYTES.min(window_bytes),
            bytes_max: window_bytes,
            rest_bytes: 0,
            quickest_ns: u64::MAX,
            has_queued: false,
            is_link_full: false,
            halved_at: Nanos(0),
        }
    }

    /// Forgets what was learned about the link.
    pub(crate) fn restart(&mut self) {
        *self = Self::new(self.bytes_max);
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) const fn is_link_full(&self) -> bool {
        self.is_link_full
    }

    /// The least part of a gap that is worth a NAK of its own while others are outstanding.
    pub(crate) fn part_bytes(&self) -> u64 {
        (self.bytes / PARTS).max(DATAGRAM_BYTES)
    }

    /// Records the exact time from a NAK to its retransmission.
    pub(crate) fn answered_after(&mut self, took_ns: u64) {
        self.quickest_ns = self.quickest_ns.min(took_ns);
    }

    /// Records retransmitted `bytes`, which took at least `took_ns`.
    pub(crate) fn arrived(&mut self, bytes: u64, took_ns: u64) {
        self.has_queued |= took_ns.saturating_sub(self.quickest_ns) > QUEUED_NS;
        let rested = bytes.min(self.rest_bytes);
        self.rest_bytes -= rested;
        self.bytes = (self.bytes + bytes - rested).min(self.bytes_max);
    }

    /// Records that the retransmission of `bytes` has timed out.
    pub(crate) fn lost(&mut self, now: Nanos, bytes: u64, round_trip_ns: u64) {
        self.is_link_full = core::mem::take(&mut self.has_queued);
        if self.is_link_full {
            let carried = self.bytes.saturating_sub(bytes).max(self.bytes / 2);
            self.bytes = carried.max(BYTES_MIN.min(self.bytes));
            self.rest_bytes =
                (self.rest_bytes + REST_FACTOR * bytes).min(REST_ROUNDS_MAX * self.bytes);
        } else if now.since(self.halved_at) >= round_trip_ns {
            self.halved_at = now;
            self.bytes = (self.bytes / 2).max(HALVED_BYTES_MIN.min(self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = Nanos::MILLISECOND;

    #[test]
    fn limit_halves_once_per_round_trip_and_doubles_with_repairs() {
        let mut limit = AskLimit::new(4 << 20);
        limit.lost(Nanos(MS), 1000, MS);
        limit.lost(Nanos(MS + 1), 1000, MS);
        assert_eq!(limit.bytes(), INITIAL_BYTES / 2);
        for _ in 0..20 {
            limit.arrived(limit.bytes(), MS);
        }
        assert_eq!(limit.bytes(), 4 << 20);
        for round in 2..40 {
            limit.lost(Nanos(round * MS), 1000, MS);
        }
        assert_eq!(limit.bytes(), HALVED_BYTES_MIN);
    }

    #[test]
    fn limit_on_a_full_link_falls_to_what_has_arrived_and_rests_there() {
        let mut limit = AskLimit::new(4 << 20);
        limit.answered_after(20 * MS);
        for round in 1..=8 {
            // The link carries 10,000 bytes of each request.
            let lost = limit.bytes() - 10_000;
            limit.arrived(10_000, 50 * MS);
            limit.lost(Nanos(round * Nanos::SECOND), lost, 20 * MS);
            if limit.bytes() == 10_000 {
                break;
            }
        }
        assert_eq!(limit.bytes(), 10_000);
        limit.arrived(REST_ROUNDS_MAX * 10_000, 20 * MS);
        assert_eq!(limit.bytes(), 10_000);
        limit.arrived(10_000, 20 * MS);
        assert_eq!(limit.bytes(), 20_000);
    }
}
