//! Limits the growth of the leader's log to the shared `intake_limit`, so that snapshots can keep up.
//!
//! Commands over the limit wait in their client channels. None is refused.

use core::sync::atomic::Ordering::Relaxed;

use crate::core::Work;
use quorate_base::link::SharedWords;
use quorate_base::types::{Nanos, Position};

/// Unused time that may be spent later, ns. It makes up for a sleep that ends late.
const CREDIT_NS: u64 = 5 * Nanos::MILLISECOND;
/// Longest pause, ns, however large the last commands were.
const PAUSE_NS_MAX: u64 = 100 * Nanos::MILLISECOND;

/// A duty cycle takes no further command after this many bytes of log.
const CYCLE_BYTES_MAX: u64 = 512 * 1024;
/// Under a limit, a duty cycle takes what this time allows, ns. The longest pause can then pay for
/// that, and for the last command.
const CYCLE_NS: u64 = PAUSE_NS_MAX / 4;

/// A token bucket over the growth of the log.
#[derive(Debug)]
pub(crate) struct Intake {
    /// The log up to here has been charged.
    charged: Position,
    /// When that log is paid for at the limit.
    paid_at: Nanos,
    paused: bool,
    /// How much this duty cycle may append.
    cycle_bytes: u64,
}

impl Intake {
    pub(crate) const fn new(tail: Position) -> Self {
        Self { charged: tail, paid_at: Nanos(0), paused: false, cycle_bytes: CYCLE_BYTES_MAX }
    }

    /// When the current pause ends.
    pub(crate) fn deadline(&self) -> Option<Nanos> {
        self.paused.then_some(self.paid_at)
    }

    /// Charges the log up to `tail`. Returns whether a new pause begins. A limit of 0 is no limit.
    #[inline]
    fn charge(&mut self, now: Nanos, tail: Position, bytes_per_second: u64) -> bool {
        let charged = core::mem::replace(&mut self.charged, tail);
        if bytes_per_second == 0 {
            self.paused = false;
            self.cycle_bytes = CYCLE_BYTES_MAX;
            return false;
        }
        self.pay(now, tail.since(charged), bytes_per_second)
    }

    #[cold]
    fn pay(&mut self, now: Nanos, bytes: u64, bytes_per_second: u64) -> bool {
        let cycle_bytes = bytes_per_second.div_ceil(Nanos::SECOND / CYCLE_NS);
        self.cycle_bytes = cycle_bytes.min(CYCLE_BYTES_MAX);
        let cost_ns = bytes.saturating_mul(Nanos::SECOND) / bytes_per_second;
        let from = self.paid_at.0.max(now.0.saturating_sub(CREDIT_NS));
        self.paid_at = Nanos(from.saturating_add(cost_ns)).min(now.plus(PAUSE_NS_MAX));
        let was_paused = core::mem::replace(&mut self.paused, now < self.paid_at);
        self.paused && !was_paused
    }
}

impl Work {
    /// Whether a leader whose log ends at `tail` takes no client messages in this duty cycle.
    #[inline]
    pub(crate) fn holds_intake(&mut self, now: Nanos, tail: Position, words: &SharedWords) -> bool {
        let Self::Leader(leading) = self else { return false };
        if leading.intake.charge(now, tail, words.intake_limit.load(Relaxed)) {
            words.intake_pauses.fetch_add(1, Relaxed);
        }
        leading.intake.paused
    }

    /// The bytes that this duty cycle may still append at `tail`. Its last command may exceed them.
    #[inline]
    pub(super) const fn cycle_room(&self, tail: Position) -> u64 {
        let Self::Leader(leading) = self else { return 0 };
        let Intake { charged, cycle_bytes, .. } = leading.intake;
        cycle_bytes.saturating_sub(tail.since(charged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Nanos = Nanos(Nanos::SECOND);

    /// Offers `bytes` every 100 µs for a second. Returns the bytes taken and the number of pauses.
    fn offer(bytes: u64, limit: u64) -> (u64, u64) {
        let (mut intake, mut tail, mut pauses) = (Intake::new(Position(0)), Position(0), 0);
        for cycle in 0..10_000 {
            let now = START.plus(cycle * 100 * Nanos::MICROSECOND);
            pauses += u64::from(intake.charge(now, tail, limit));
            if intake.deadline().is_none() {
                tail = tail.plus(bytes);
            }
        }
        (tail.0, pauses)
    }

    #[test]
    fn the_log_grows_at_the_limit_in_many_short_pauses() {
        let (taken, pauses) = offer(10_000, 10_000_000);
        assert!((10_000_000..10_100_000).contains(&taken), "{taken}");
        assert!(pauses > 900, "{pauses}");
    }

    #[test]
    fn traffic_below_the_limit_or_without_one_never_waits() {
        assert_eq!(offer(900, 10_000_000), (9_000_000, 0));
        assert_eq!(offer(1 << 20, 0), (10_000 << 20, 0));
    }

    #[test]
    fn a_pause_is_bounded_and_ends_with_the_limit() {
        let (mut intake, tail) = (Intake::new(Position(0)), Position(1 << 40));
        assert!(intake.charge(START, tail, 1));
        assert_eq!(intake.deadline(), Some(START.plus(PAUSE_NS_MAX)));
        intake.charge(START, tail, 0);
        assert_eq!(intake.deadline(), None);
    }
}
