//! Round-trip time estimation: a smoothed mean and variation, from which the stream's timeouts derive.

/// Lower clamp for samples, in nanoseconds. A faster response came from the host's own queue.
const SHORTEST_NS: u64 = 1_000;
/// Upper clamp for samples, in nanoseconds. A slower response means a pause, not network latency.
pub const LONGEST_NS: u64 = 1_000_000_000;
/// Shortest retry timeout, in nanoseconds. The peer needs time to be scheduled.
const RETRY_FLOOR_NS: u64 = 20_000;

/// A measured round trip, smoothed (weights 1/8 for the mean, 1/4 for the variation).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RoundTrip {
    smoothed_ns: u64,
    variation_ns: u64,
    measured: bool,
}

impl RoundTrip {
    /// Uses `initial_ns` as the estimate until the first sample.
    #[must_use]
    pub fn new(initial_ns: u64) -> Self {
        let smoothed_ns = initial_ns.clamp(SHORTEST_NS, LONGEST_NS);
        Self { smoothed_ns, variation_ns: 0, measured: false }
    }
    /// Adds a sample. The first one replaces the initial estimate.
    pub fn sample(&mut self, round_trip_ns: u64) {
        let sample = round_trip_ns.clamp(SHORTEST_NS, LONGEST_NS);
        if self.measured {
            let apart = sample.abs_diff(self.smoothed_ns);
            self.variation_ns = (3 * self.variation_ns + apart) / 4;
            self.smoothed_ns = (7 * self.smoothed_ns + sample) / 8;
        } else {
            self.smoothed_ns = sample;
            self.variation_ns = sample / 8;
            self.measured = true;
        }
    }
    /// Replaces the initial estimate. Does nothing once there is a sample.
    pub fn guess(&mut self, round_trip_ns: u64) {
        if !self.measured {
            *self = Self::new(round_trip_ns);
        }
    }
    /// Raises the estimate by half, up to `at_most_ns`. The jump does not count as variation.
    pub fn raise(&mut self, at_most_ns: u64) {
        let raised = (self.smoothed_ns / 2 * 3).min(at_most_ns).clamp(SHORTEST_NS, LONGEST_NS);
        self.smoothed_ns = self.smoothed_ns.max(raised);
        self.variation_ns = self.smoothed_ns / 8;
    }
    /// The mean, in nanoseconds.
    #[must_use]
    pub const fn smoothed_ns(&self) -> u64 {
        self.smoothed_ns
    }
    /// Whether there was a sample.
    #[must_use]
    pub const fn is_measured(&self) -> bool {
        self.measured
    }
    /// The retry timeout: one round trip plus a margin, in nanoseconds.
    #[must_use]
    pub fn retry_ns(&self) -> u64 {
        let slack = (2 * self.variation_ns).max(self.smoothed_ns / 16);
        (self.smoothed_ns + slack).max(RETRY_FLOOR_NS)
    }
    /// Idle time before a sender probes with a heartbeat: about 1.5 round trips, in nanoseconds.
    #[must_use]
    pub fn repeat_ns(&self) -> u64 {
        (self.smoothed_ns + self.smoothed_ns / 2 + self.variation_ns).max(RETRY_FLOOR_NS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_sample_replaces_the_guess_and_a_steady_one_makes_the_retry_one_round_trip() {
        let mut round_trip = RoundTrip::new(1_000_000);
        assert!(!round_trip.is_measured() && round_trip.retry_ns() >= 1_000_000);
        for _ in 0..40 {
            round_trip.sample(80_000);
        }
        assert_eq!(round_trip.smoothed_ns(), 80_000);
        assert!(round_trip.retry_ns() < 90_000, "{}", round_trip.retry_ns());
        assert!((110_000..130_000).contains(&round_trip.repeat_ns()));
    }

    #[test]
    fn extreme_samples_are_clamped() {
        let mut round_trip = RoundTrip::new(0);
        round_trip.sample(u64::MAX);
        assert_eq!(round_trip.smoothed_ns(), LONGEST_NS);
        for _ in 0..1_000 {
            round_trip.sample(0);
        }
        assert!(round_trip.smoothed_ns() < 2 * SHORTEST_NS);
        assert_eq!(round_trip.retry_ns(), RETRY_FLOOR_NS);
    }
}
