//! Decides whether a node is alive and ready, for `/readyz` and `quorate health`.

use std::sync::atomic::Ordering::Relaxed;

use crate::link::SharedWords;
use crate::runtime::admin::status::{Health, Standing, Status};
use crate::runtime::telemetry::liveness::{core_age_ns, core_problem};
use crate::types::Nanos;

/// A node has caught up if it has applied everything that it knew of this long ago.
const LAG_MAX_NS: u64 = 2 * Nanos::SECOND;

/// Measures in time how far the applied state trails the log, so that the verdict does not depend on the load.
#[derive(Debug, Default)]
pub(crate) struct HealthHandler {
    /// A position to apply, and when it became known.
    target: Option<(u64, Nanos)>,
    /// When the last target that is now applied became known.
    current_as_of: Option<Nanos>,
}

impl HealthHandler {
    /// A leader must apply its own log, and a follower what its leader has committed.
    pub(super) fn look(&mut self, now: Nanos, leads: bool, quorum: bool, words: &SharedWords) {
        let goal = if leads { &words.verified } else { &words.leader_commit };
        let goal = Some(goal.load(Relaxed)).filter(|&goal| goal > 0 && quorum);
        self.sample(now, words.applied.load(Relaxed), goal);
    }

    fn sample(&mut self, now: Nanos, applied: u64, goal: Option<u64>) {
        let Some(goal) = goal else {
            self.target = None;
            return;
        };
        let (position, at) = self.target.unwrap_or((goal, now));
        if applied >= goal {
            (self.current_as_of, self.target) = (Some(now), None);
        } else if applied >= position {
            (self.current_as_of, self.target) = (Some(at), Some((goal, now)));
        } else {
            self.target = Some((position, at));
        }
    }

    pub(super) fn judge(&self, now: Nanos, words: &SharedWords, status: &Status) -> Health {
        let lag_ns = self.current_as_of.map(|at| now.since(at));
        let mut problems = Vec::from_iter(core_problem(words, now));
        let alive = problems.is_empty();
        let problem = match status.standing {
            Standing::Removed => Some("the node was removed from the group"),
            Standing::Diverged => Some("the node's log has diverged from the group's"),
            _ if !status.quorum => Some("the node has no quorum"),
            _ if status.catch_up.behind || lag_ns.is_none_or(|ns| ns > LAG_MAX_NS) => {
                Some("the node has not caught up")
            }
            _ => None,
        };
        problems.extend(problem.map(str::to_owned));
        Health {
            alive,
            ready: problems.is_empty(),
            problems,
            core_cycle_age_ms: core_age_ns(words, now).map(|ns| ns / Nanos::MILLISECOND),
            apply_lag_ms: lag_ns.map(|ns| ns / Nanos::MILLISECOND),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = Nanos::SECOND;

    fn problems(handler: &HealthHandler, now: u64, status: &Status) -> Vec<String> {
        let words = SharedWords::default();
        words.core_clock.store(now * SECOND, Relaxed);
        let health = handler.judge(Nanos(now * SECOND), &words, status);
        assert_eq!((health.alive, health.ready), (true, health.problems.is_empty()));
        health.problems
    }

    #[test]
    fn a_node_is_ready_while_it_trails_by_at_most_two_seconds() {
        let (mut handler, status) =
            (HealthHandler::default(), Status { quorum: true, ..Status::default() });
        for (now, applied, goal, ready) in [
            (1, 0, None, false),
            (2, 10, Some(100), false),
            (6, 100, Some(200), false),
            (7, 200, Some(300), true),
            (8, 250, Some(400), true),
            (9, 260, Some(500), false),
            (10, 260, Some(260), true),
            (60, 260, Some(260), true),
        ] {
            handler.sample(Nanos(now * SECOND), applied, goal);
            assert_eq!(problems(&handler, now, &status).is_empty(), ready, "at {now} s");
        }
    }

    #[test]
    fn each_cause_of_unreadiness_is_named() {
        let mut handler = HealthHandler::default();
        handler.sample(Nanos(SECOND), 1, Some(1));
        let good = Status { quorum: true, ..Status::default() };
        let mut behind = good.clone();
        behind.catch_up.behind = true;
        for (status, cause) in [
            (Status::default(), "no quorum"),
            (behind, "not caught up"),
            (Status { standing: Standing::Diverged, ..good.clone() }, "diverged"),
            (Status { standing: Standing::Removed, ..good.clone() }, "removed"),
        ] {
            assert!(problems(&handler, 1, &status).concat().contains(cause), "{cause}");
        }
        let words = SharedWords::default();
        words.core_clock.store(SECOND, Relaxed);
        handler.sample(Nanos(7 * SECOND), 1, Some(1));
        let stalled = handler.judge(Nanos(7 * SECOND), &words, &good);
        assert_eq!((stalled.alive, stalled.ready), (false, false));
        assert_eq!(stalled.problems, ["the core thread has not cycled for 6 s"]);
    }
}
