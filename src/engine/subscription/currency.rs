//! Whether a node is current, and what it may serve if it is not.
//!
//! A node is current if it is a member, has not diverged, has a leader, and has applied what that
//! leader recently reported as committed. Readiness, subscriptions and MoldUDP64 share this verdict.

use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Acquire;

use quorate_base::generations::Superseded;
use quorate_base::link::SharedWords;
use quorate_base::types::{Nanos, NodeId};

/// An idle leader stretches its heartbeat interval by up to this factor.
const IDLE_HEARTBEATS: u64 = 3;
/// How old the newest report that a current node has applied may be, apart from the leader's
/// heartbeat interval.
const LAG_MAX_NS: u64 = 2 * Nanos::SECOND;
/// How long idle subscribers stay at a node that is not current, so that they outlast an election.
/// With a heartbeat interval it is below the libraries' silence timeout.
const GRACE_NS: u64 = 1500 * Nanos::MILLISECOND;

/// Why a node is not current.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Stale {
    #[error("the node was removed from the cluster")]
    Removed,
    #[error("the node's log has diverged from the cluster's")]
    Diverged,
    #[error("{0} (Q-1422)")]
    Superseded(Superseded),
    #[error("split brain: the generation of node {0} has its own leader (Q-1420)")]
    SplitBrain(NodeId),
    #[error("the node has no quorum")]
    NoQuorum,
    #[error("the node has not caught up")]
    Behind,
    #[error("the node has paused before an entry on which the service panics (Q-1271)")]
    Paused,
}

/// A commit position, and when the leader stated it.
#[derive(Clone, Copy, Debug)]
struct Report {
    commit: u64,
    at: Nanos,
}

/// Measures in time how far the applied state trails the leader, so that the verdict does not
/// depend on the load.
#[derive(Debug)]
pub struct Lag {
    max_ns: u64,
    /// The oldest sampled report that is not applied yet.
    target: Option<Report>,
    /// The time of the newest report that is applied.
    current_as_of: Option<Nanos>,
}

impl Lag {
    #[must_use]
    pub fn new(heartbeat_ns: u64) -> Self {
        Self {
            max_ns: LAG_MAX_NS + IDLE_HEARTBEATS * heartbeat_ns,
            target: None,
            current_as_of: None,
        }
    }

    /// A leader must apply its own log, and a follower what its leader has committed.
    pub fn look(&mut self, leads: bool, quorum: bool, words: &SharedWords) {
        let load = |word: &AtomicU64| word.load(Acquire);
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
        self.sample(load(&words.applied), report);
    }

    /// `newest` is `None` unless the node's log matches its leader's.
    fn sample(&mut self, applied: u64, newest: Option<Report>) {
        let Some(newest) = newest else {
            self.target = None;
            return;
        };
        let target = self.target.unwrap_or(newest);
        if applied >= newest.commit {
            (self.current_as_of, self.target) = (Some(newest.at), None);
        } else if applied >= target.commit {
            (self.current_as_of, self.target) = (Some(target.at), Some(newest));
        } else {
            self.target = Some(target);
        }
    }

    #[must_use]
    pub fn ns(&self, now: Nanos) -> Option<u64> {
        self.current_as_of.map(|at| now.since(at))
    }

    /// The verdict on a node. `known` is a cause that holds whatever the lag is.
    #[must_use]
    pub fn judge(&self, now: Nanos, known: Option<Stale>) -> Verdict {
        let lags = self.ns(now).is_none_or(|ns| ns > self.max_ns);
        Verdict { stale: known.or(lags.then_some(Stale::Behind)), at: now }
    }
}

/// Whether a node was current at some time.
#[derive(Clone, Copy, Debug)]
pub struct Verdict {
    pub stale: Option<Stale>,
    at: Nanos,
}

impl Default for Verdict {
    fn default() -> Self {
        Self { stale: Some(Stale::Behind), at: Nanos(0) }
    }
}

/// What the output server may do. Stored messages are true on every node that has not diverged,
/// but only a current node may imply that there are no newer ones.
#[derive(Debug)]
pub struct Currency {
    stale: Option<Stale>,
    last_current: Nanos,
}

impl Default for Currency {
    fn default() -> Self {
        Self { stale: Some(Stale::Behind), last_current: Nanos(0) }
    }
}

impl Currency {
    /// Takes the newest verdict. It expires, in case the thread that judges hangs.
    pub fn update(&mut self, verdict: Verdict, now: Nanos) {
        let expired = now.since(verdict.at) > LAG_MAX_NS;
        self.stale = verdict.stale.or(expired.then_some(Stale::Behind));
        if self.stale.is_none() {
            self.last_current = now;
        }
    }

    #[must_use]
    pub fn stale(&self) -> Option<Stale> {
        self.stale
    }

    /// Whether the stored messages may be other than the cluster's.
    #[must_use]
    pub fn has_diverged(&self) -> bool {
        matches!(self.stale, Some(Stale::Diverged | Stale::Superseded(_)))
    }

    /// Why a subscriber must be disconnected, if it must. `at_end`: it has every stored message.
    pub(crate) fn dismissal(&self, at_end: bool, now: Nanos) -> Option<Stale> {
        self.stale.filter(|stale| match stale {
            Stale::Diverged | Stale::Superseded(_) => true,
            Stale::Removed | Stale::SplitBrain(_) => at_end,
            Stale::NoQuorum | Stale::Behind | Stale::Paused => {
                at_end && now.since(self.last_current) >= GRACE_NS
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(count: u64) -> Nanos {
        Nanos(count * Nanos::SECOND)
    }

    #[test]
    fn node_is_current_while_it_has_applied_a_recent_report() {
        let mut lag = Lag::new(0);
        for (now, applied, report, current) in [
            (1, 0, None, false),
            (2, 10, Some((100, 2)), false),
            (6, 100, Some((200, 6)), false),
            (7, 200, Some((300, 7)), true),
            (8, 250, Some((400, 8)), true),
            (9, 260, Some((500, 9)), false),
            (60, 500, Some((500, 60)), true),
            // The leader is no longer heard, so its last report ages although it is applied.
            (62, 500, Some((500, 60)), true),
            (63, 500, Some((500, 60)), false),
        ] {
            lag.sample(applied, report.map(|(commit, at)| Report { commit, at: second(at) }));
            assert_eq!(lag.judge(second(now), None).stale.is_none(), current, "at {now} s");
        }
    }

    #[test]
    fn subscribers_outlast_an_election_but_not_a_dead_end() {
        let dismissed = |stale, now| {
            let mut currency = Currency::default();
            currency.update(Verdict { stale: None, at: second(10) }, second(10));
            currency.update(Verdict { stale, at: second(10) }, second(now));
            [false, true].map(|at_end| currency.dismissal(at_end, second(now)).is_some())
        };
        assert_eq!(dismissed(None, 12), [false, false]);
        assert_eq!(dismissed(None, 13), [false, true], "the verdict has expired");
        assert_eq!(dismissed(Some(Stale::NoQuorum), 11), [false, false]);
        assert_eq!(dismissed(Some(Stale::NoQuorum), 12), [false, true]);
        assert_eq!(dismissed(Some(Stale::Removed), 10), [false, true]);
        assert_eq!(dismissed(Some(Stale::Diverged), 10), [true, true]);
    }
}
