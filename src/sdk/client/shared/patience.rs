//! Notices that the requests of a named session, which have no deadline, make no progress.

use quorate_base::types::Nanos;

/// The checks in one timeout.
const CHECKS: u64 = 4;

pub(super) struct Patience {
    timeout_ns: u64,
    /// The first of the checks in a row that found requests waiting, and none completed.
    since: Option<Nanos>,
}

impl Patience {
    pub(super) fn new(timeout_ns: u64) -> Self {
        Self { timeout_ns, since: None }
    }

    #[inline]
    pub(super) fn note_progress(&mut self) {
        self.since = None;
    }

    /// Returns whether requests have waited for the whole timeout without progress.
    pub(super) fn check(&mut self, now: Nanos, is_waiting: bool) -> bool {
        self.since = is_waiting.then(|| self.since.unwrap_or(now));
        self.since.is_some_and(|since| now.since(since) >= self.timeout_ns)
    }

    pub(super) fn next_check(&self, now: Nanos) -> Nanos {
        now.plus(self.timeout_ns / CHECKS)
    }
}
