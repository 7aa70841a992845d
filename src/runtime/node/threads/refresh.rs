//! Lets the control thread ask the core thread to publish all its counters, for `status fresh`.
//!
//! The core thread looks for a request only when its timer for the counters is due anyway.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_base::types::Nanos;

/// How long a request waits for a core that does not cycle, in nanoseconds.
const WAIT_NS: u64 = Nanos::SECOND;

/// Two times on the monotonic clock. Each has one writer.
#[derive(Debug, Default)]
pub(crate) struct Refresh {
    /// The newest request.
    asked: AtomicU64,
    /// The start of the last duty cycle after which the core thread published everything.
    published: AtomicU64,
}

impl Refresh {
    /// Asks for the counters of a duty cycle that begins at `at` or later. The caller wakes the core.
    pub(crate) fn ask(&self, at: Nanos) {
        self.asked.fetch_max(at.0, Ordering::Relaxed);
    }

    /// Calls `publish` if a request is open. The duty cycle that has just ended began at `began`.
    pub(super) fn serve(&self, began: Nanos, publish: impl FnOnce()) {
        if self.asked.load(Ordering::Relaxed) > self.published.load(Ordering::Relaxed) {
            publish();
            self.published.store(began.0, Ordering::Release);
        }
    }

    /// Counters that are read after this call include everything that the core did before this time.
    pub(crate) fn published(&self) -> Nanos {
        Nanos(self.published.load(Ordering::Acquire))
    }
}

/// What the control thread knows of the core at the start of its own duty cycle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Freshness {
    pub(crate) now: Nanos,
    pub(crate) published: Nanos,
    /// The time since the core's last duty cycle.
    pub(crate) core_age_ns: u64,
}

impl Freshness {
    /// Whether a request of the time `asked` must still wait. Nobody waits for a core that is known to be stalled.
    pub(crate) fn holds_back(self, asked: Nanos) -> bool {
        self.published < asked && self.now.since(asked).max(self.core_age_ns) < WAIT_NS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn core_publishes_until_a_cycle_has_begun_after_the_request() {
        let refresh = Refresh::default();
        let mut served = Vec::new();
        refresh.serve(Nanos(5), || served.push(5));
        refresh.ask(Nanos(20));
        refresh.ask(Nanos(10));
        for began in [15, 25, 35] {
            refresh.serve(Nanos(began), || served.push(began));
        }
        assert_eq!(served, [15, 25]);
        assert_eq!(refresh.published(), Nanos(25));
    }

    #[test]
    fn request_waits_for_a_later_cycle_but_not_beyond_the_deadline() {
        let asked = Nanos(100);
        let waiting = Freshness { now: Nanos(200), published: Nanos(99), core_age_ns: 0 };
        assert!(waiting.holds_back(asked));
        assert!(!Freshness { published: asked, ..waiting }.holds_back(asked));
        assert!(!Freshness { now: asked.plus(WAIT_NS), ..waiting }.holds_back(asked));
        assert!(!Freshness { core_age_ns: WAIT_NS, ..waiting }.holds_back(asked));
    }
}
