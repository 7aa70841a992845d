//! A machine's clocks: a monotonic clock with its own offset and drift, and a wall clock that can step.

use quorate_base::types::{Nanos, Timestamp};

/// Wall clocks begin here, ns since 1970.
const WALL_START_NS: u64 = 1_700_000_000 * Nanos::SECOND;
const MILLION: u64 = 1_000_000;

/// One machine's clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Clock {
    offset_ns: u64,
    /// Local nanoseconds per million nanoseconds of simulated time.
    rate: u64,
    wall_ns: i64,
}

impl Clock {
    /// A clock that shows `offset_ns` at the beginning and runs fast by `drift_ppm`.
    pub(crate) fn new(offset_ns: u64, drift_ppm: i64) -> Self {
        let rate = MILLION.saturating_add_signed(drift_ppm);
        Self { offset_ns: offset_ns.max(1), rate, wall_ns: 0 }
    }

    /// Converts simulated time to this monotonic clock.
    pub(crate) fn local(&self, now: Nanos) -> Nanos {
        let (whole, rest) = (now.0 / MILLION, now.0 % MILLION);
        Nanos(self.offset_ns + whole * self.rate + rest * self.rate / MILLION)
    }

    /// The earliest simulated time at which this clock shows `local`.
    pub(crate) fn world(&self, local: Nanos) -> Nanos {
        let since = local.0.saturating_sub(self.offset_ns);
        let (whole, rest) = (since / self.rate, since % self.rate);
        Nanos(whole.saturating_mul(MILLION).saturating_add((rest * MILLION).div_ceil(self.rate)))
    }

    /// The wall clock's reading at `now`.
    pub(crate) fn wall(&self, now: Nanos) -> Timestamp {
        Timestamp((WALL_START_NS + now.0).saturating_add_signed(self.wall_ns))
    }

    /// The time with which a generation is marked that an operator chooses at the local time
    /// `local`. The simulated operator is much faster than a person, so this clock is too.
    pub(crate) fn choice_time(&self, local: Nanos) -> Timestamp {
        const START_NS: u64 = 1_800_000_000 * Nanos::SECOND;
        const SPEED: u64 = 64;
        let passed_ns = self.wall(self.world(local)).0.saturating_sub(WALL_START_NS);
        Timestamp(START_NS + SPEED * passed_ns)
    }

    /// Steps the wall clock by `by_ns`.
    pub(crate) fn step_wall(&mut self, by_ns: i64) {
        self.wall_ns += by_ns;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_time_converts_back_to_simulated_time() {
        for drift in [-200, 0, 37, 200] {
            let clock = Clock::new(12_345, drift);
            for now in [0, 1, 999, 1_000_003, 77 * Nanos::SECOND] {
                let local = clock.local(Nanos(now));
                let back = clock.world(local);
                assert!(back.0 <= now && clock.local(back) == local, "{drift} {now}");
            }
        }
    }
}
