//! Decides whether a node is alive and ready, for `/readyz` and `quorate health`.

use crate::node::answer::answer;
use quorate_admin::status::Health;
use quorate_admin::telemetry::liveness::{core_age_ns, core_problem};
use quorate_base::link::SharedWords;
use quorate_base::types::Nanos;
use quorate_subscription::currency::{Lag, Verdict};

#[derive(Debug)]
pub(crate) struct HealthHandler {
    pub(crate) lag: Lag,
    /// This node leads, and has no space for another command.
    pub(crate) lacks_space: bool,
}

impl HealthHandler {
    pub(crate) fn new(heartbeat_ns: u64) -> Self {
        Self { lag: Lag::new(heartbeat_ns), lacks_space: false }
    }

    /// `storage` is a problem that the storage handlers have found.
    pub(crate) fn describe(
        &self,
        now: Nanos,
        words: &SharedWords,
        verdict: Verdict,
        storage: Option<String>,
    ) -> Health {
        let mut problems = Vec::from_iter(core_problem(words, now));
        let alive = problems.is_empty();
        problems.extend(verdict.stale.map(|stale| stale.to_string()));
        if self.lacks_space {
            problems.push("the leader has no space for its log, and rejects commands".to_owned());
        }
        problems.extend(storage);
        answer!(Health {
            alive,
            ready: problems.is_empty(),
            problems,
            core_cycle_age_ms: core_age_ns(words, now).map(|ns| ns / Nanos::MILLISECOND),
            apply_lag_ms: self.lag.ns(now).map(|ns| ns / Nanos::MILLISECOND),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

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
        handler.lag.look(false, true, words);
        handler.describe(now, words, handler.lag.judge(now, None), None)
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
