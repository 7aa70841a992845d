//! Measures how fast the cluster answers a client's commands.
//!
//! If no more is unanswered than the cluster answers in one period, a new command takes about one
//! period at most. That holds whether the distance, the service or a shared gateway sets the pace.

use quorate_base::types::Nanos;

/// The periods in a request's timeout. The others are left for a failover, or for a slowdown.
const PERIODS: u64 = 4;

pub(super) struct Pace {
    period_ns: u64,
    began: Nanos,
    /// The bytes of the commands that were answered in this period, and in the one before.
    current: usize,
    previous: usize,
}

impl Pace {
    pub(super) fn new(timeout_ns: u64, now: Nanos) -> Self {
        Self { period_ns: (timeout_ns / PERIODS).max(1), began: now, current: 0, previous: 0 }
    }

    /// What the cluster is known to answer in one period. While that holds a sender back, it
    /// doubles with each round trip.
    pub(super) fn bytes(&self) -> usize {
        self.current.max(self.previous)
    }

    pub(super) fn count_answer(&mut self, command_bytes: usize) {
        self.current = self.current.saturating_add(command_bytes);
    }

    /// Starts a new period if one is due, and returns whether it did.
    pub(super) fn advance(&mut self, now: Nanos) -> bool {
        let elapsed_ns = now.since(self.began);
        let is_due = elapsed_ns >= self.period_ns;
        if is_due {
            let scaled = self.current as u128 * u128::from(self.period_ns) / u128::from(elapsed_ns);
            (self.began, self.current, self.previous) = (now, 0, scaled as usize);
        }
        is_due
    }
}
