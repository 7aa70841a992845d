//! Decides whether the leader can rely on multicast to reach one member.
//!
//! Each status of a member counts the multicast datagrams it has received. Multicast is used
//! while that count rises. If it stalls, the leader sends each heartbeat both ways, which keeps
//! the quorum alive; if only the unicast copies keep arriving, it falls back to unicast. A member
//! that is merely paused or dead causes no fallback.

use quorate_base::types::Nanos;

/// After a fallback, multicast must work for this long before it is used again, in nanoseconds.
/// The time doubles with each fallback.
const HOLD_NS_MIN: u64 = Nanos::SECOND;
const HOLD_NS_MAX: u64 = 64 * Nanos::SECOND;
/// Earlier fallbacks no longer count once multicast has been in use for this long, in nanoseconds.
const CALM_NS: u64 = 300 * Nanos::SECOND;

/// The multicast state of one member. Times are on the leader's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MulticastTrust {
    trusted: bool,
    /// The count in the last status, and when it last changed.
    count: u32,
    counted_at: Nanos,
    /// Since when heartbeats are sent both ways.
    doubted_at: Option<Nanos>,
    trust_at: Nanos,
    hold_ns: u64,
}

impl MulticastTrust {
    /// Whether the member gets the log by multicast.
    #[must_use]
    pub const fn is_trusted(&self) -> bool {
        self.trusted
    }

    /// Called at least once per `interval_ns`, the longest silence of an idle leader. Returns
    /// whether the member needs a heartbeat both ways.
    pub fn needs_probe(&mut self, now: Nanos, interval_ns: u64) -> bool {
        if self.trusted && now.since(self.counted_at) > interval_ns + interval_ns / 2 {
            self.doubted_at.get_or_insert(now);
        }
        !self.trusted || self.doubted_at.is_some()
    }

    /// Takes a status of the member. Returns whether its transport changes.
    #[inline]
    pub fn on_status(&mut self, now: Nanos, count: u32, echo: Nanos, interval_ns: u64) -> bool {
        if count != self.count && count != 0 {
            let gap_ns = now.since(self.counted_at);
            (self.count, self.counted_at, self.doubted_at) = (count, now, None);
            if self.trusted {
                return false;
            }
            if gap_ns > 8 * interval_ns {
                self.trust_at = now.plus(self.hold_ns);
            }
            self.trusted = now >= self.trust_at;
            return self.trusted;
        }
        if self.doubted_at.is_none_or(|at| echo < at.plus(2 * interval_ns)) {
            return false;
        }
        (self.trusted, self.doubted_at) = (false, None);
        if now.since(self.trust_at) > CALM_NS {
            self.hold_ns = 0;
        }
        self.hold_ns = (2 * self.hold_ns).clamp(HOLD_NS_MIN, HOLD_NS_MAX);
        self.trust_at = now.plus(self.hold_ns);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: u64 = 25 * Nanos::MILLISECOND;

    /// A leader and a member that answers each heartbeat at once.
    #[derive(Default)]
    struct Pair {
        trust: MulticastTrust,
        now: Nanos,
        count: u32,
    }

    impl Pair {
        /// Runs for `intervals`; returns whether multicast is used afterwards.
        fn run(&mut self, intervals: u64, multicast: bool, unicast: bool) -> bool {
            for _ in 0..intervals {
                self.now = self.now.plus(INTERVAL);
                let probed = self.trust.needs_probe(self.now, INTERVAL);
                self.count += u32::from(multicast);
                if multicast || (probed && unicast) {
                    self.trust.on_status(self.now, self.count, self.now, INTERVAL);
                }
            }
            self.trust.is_trusted()
        }
    }

    #[test]
    fn unicast_is_used_until_multicast_is_confirmed() {
        let mut pair = Pair::default();
        assert!(!pair.run(100, false, true));
        assert!(pair.run(1, true, true));
        assert!(!pair.trust.needs_probe(pair.now.plus(INTERVAL), INTERVAL));
    }

    #[test]
    fn a_short_loss_or_a_silent_member_causes_no_fallback() {
        let mut pair = Pair::default();
        pair.run(1, true, true);
        assert!(pair.run(3, false, true));
        assert!(pair.run(1, true, true));
        assert!(pair.run(100, false, false));
        assert!(pair.run(1, true, true));
    }

    #[test]
    fn flapping_multicast_must_work_ever_longer_before_it_is_used_again() {
        let mut pair = Pair::default();
        pair.run(1, true, true);
        for hold in [1, 2, 4].map(|seconds| seconds * Nanos::SECOND / INTERVAL) {
            assert!(!pair.run(4, false, true), "falls back within four intervals");
            assert!(!pair.run(hold - 1, true, true));
            assert!(pair.run(1, true, true));
        }
    }

    #[test]
    fn fallbacks_of_long_ago_do_not_delay_the_return_to_multicast() {
        let mut pair = Pair::default();
        for _ in 0..2 {
            assert!(pair.run(CALM_NS / INTERVAL, true, true));
            assert!(!pair.run(4, false, true));
            assert!(pair.run(HOLD_NS_MIN / INTERVAL, true, true));
        }
    }
}
