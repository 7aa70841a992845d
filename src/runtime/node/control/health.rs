//! Decides whether a node is alive and ready, for `/readyz` and `quorate health`.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::link::SharedWords;
use crate::runtime::admin::status::Health;
use crate::runtime::telemetry::liveness::{core_age_ns, core_problem};
use crate::subscription::currency::{Lag, Report, Verdict};
use crate::types::Nanos;

/// An idle leader stretches its heartbeat interval by up to this factor.
const IDLE_HEARTBEATS: u64 = 3;

#[derive(Debug)]
pub(crate) struct HealthHandler {
    pub(super) lag: Lag,
}

impl HealthHandler {
    pub(crate) fn new(heartbeat_ns: u64) -> Self {
        Self { lag: Lag::new(IDLE_HEARTBEATS * heartbeat_ns) }
    }

    /// A leader must apply its own log, and a follower what its leader has committed.
    pub(super) fn look(&mut self, leads: bool, quorum: bool, words: &SharedWords) {
        let load = |word: &AtomicU64| word.load(Relaxed);
        let (at, commit) = if leads {
            (&words.core_clock, &words.verified)
        } else {
            (&words.leader_heard, &words.leader_commit)
        };
        let report = Report { at: Nanos(load(at)), commit: load(commit) };
        // Positions are comparable only once the log ends in the leader's term.
        let matches = load(&words.last_generation) == load(&words.generation)
            && load(&words.last_term) == load(&words.term);
        let report = (quorum && matches && report.commit > 0).then_some(report);
        self.lag.sample(load(&words.applied), report);
    }

    pub(super) fn describe(&self, now: Nanos, words: &SharedWords, verdict: Verdict) -> Health {
        let mut problems = Vec::from_iter(core_problem(words, now));
        let alive = problems.is_empty();
        problems.extend(verdict.stale.map(|stale| stale.to_string()));
        Health {
            alive,
            ready: problems.is_empty(),
            problems,
            core_cycle_age_ms: core_age_ns(words, now).map(|ns| ns / Nanos::MILLISECOND),
            apply_lag_ms: self.lag.ns(now).map(|ns| ns / Nanos::MILLISECOND),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = Nanos::SECOND;

    /// A follower that has applied all that its leader reported at 1 s.
    fn follower() -> SharedWords {
        let words = SharedWords::default();
        words.leader_heard.store(SECOND, Relaxed);
        words.leader_commit.store(64, Relaxed);
        words.applied.store(64, Relaxed);
        words
    }

    fn health(words: &SharedWords, core_at: u64, now: u64) -> Health {
        let (mut handler, now) = (HealthHandler::new(0), Nanos(now * SECOND));
        words.core_clock.store(core_at * SECOND, Relaxed);
        handler.look(false, true, words);
        handler.describe(now, words, handler.lag.judge(now, None))
    }

    #[test]
    fn follower_that_gets_no_log_is_not_ready() {
        assert!(health(&follower(), 3, 3).ready);
        assert_eq!(health(&follower(), 4, 4).problems, ["the node has not caught up"]);
    }

    #[test]
    fn follower_with_the_log_of_another_generation_is_not_ready() {
        let words = follower();
        words.generation.store(2, Relaxed);
        assert!(!health(&words, 1, 1).ready);
    }

    #[test]
    fn node_with_a_stalled_core_is_not_alive() {
        let stalled = health(&follower(), 1, 7);
        assert_eq!((stalled.alive, stalled.ready), (false, false));
        assert_eq!(stalled.problems[0], "the core thread has not cycled for 6 s");
    }
}
