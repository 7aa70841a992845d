//! Decides when a connection needs a Heartbeat or a TestRequest, and when it is dead.

use quorate_base::types::Nanos;

/// The largest `HeartBtInt`.
pub(super) const INTERVAL_S_MAX: u64 = 3600;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    Heartbeat,
    TestRequest,
    Disconnect,
}

pub struct Liveness {
    /// 0 disables heartbeats.
    interval_ns: u64,
    heard_at: Nanos,
    sent_at: Nanos,
    tested_at: Option<Nanos>,
}

impl Liveness {
    #[doc(hidden)]
    #[must_use]
    pub fn new(seconds: u64, now: Nanos) -> Self {
        let interval_ns = seconds.min(INTERVAL_S_MAX) * Nanos::SECOND;
        Self { interval_ns, heard_at: now, sent_at: now, tested_at: None }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn has_heartbeats(&self) -> bool {
        self.interval_ns > 0
    }

    #[doc(hidden)]
    pub fn heard(&mut self, now: Nanos) {
        (self.heard_at, self.tested_at) = (now, None);
    }

    /// The cluster may not have sent the TestRequest yet, so the wait for its answer starts again.
    #[doc(hidden)]
    pub fn delayed(&mut self, now: Nanos) {
        self.tested_at = self.tested_at.map(|_| now);
    }

    #[doc(hidden)]
    pub fn due(&mut self, written_at: Nanos, now: Nanos) -> Option<Due> {
        let passed = |since: Nanos, tenths: u64| {
            self.interval_ns > 0 && now.since(since) >= self.interval_ns / 10 * tenths
        };
        let due = match self.tested_at {
            Some(tested_at) => return passed(tested_at, 10).then_some(Due::Disconnect),
            None if passed(self.heard_at, 15) => Due::TestRequest,
            None if passed(self.sent_at.max(written_at), 10) => Due::Heartbeat,
            None => return None,
        };
        (self.sent_at, self.tested_at) = (now, (due == Due::TestRequest).then_some(now));
        Some(due)
    }
}
