//! Chooses the follower to which a leader hands over, and decides when that follower is ready.

use core::cmp::Reverse;

use super::{Election, Member, Phase};
use crate::monitor::lag::Lag;
use quorate_base::types::{Nanos, NodeId};

/// How long a leader waits for its successor to catch up, ns. It serves meanwhile.
pub(super) const PATIENCE_NS: u64 = 2 * Nanos::SECOND;
/// A follower that keeps up reports its progress within this many heartbeat intervals.
const SLACK_HEARTBEATS: u64 = 3;

impl Election {
    pub(crate) fn set_lag(&mut self, node: NodeId, lag: Lag) {
        if let Some(index) = self.settings.index_of(node) {
            self.known[index].lag = lag;
        }
    }

    /// The reachable, electable followers of this leader, with their member indices.
    pub(super) fn followers(&self) -> impl Iterator<Item = (usize, &Member)> {
        let leader_state = match &self.phase {
            Phase::Leading(leader_state) => Some(leader_state.leadership()),
            _ => None,
        };
        self.settings.members.iter().enumerate().filter(move |(index, member)| {
            let known = self.known[*index];
            let follows = leader_state.is_some() && known.following == leader_state;
            *index != self.own && member.is_electable() && known.present && follows
        })
    }

    /// The best follower whose index passes the filter: by progress, then disk, priority and list order.
    /// Among equally current ones, a follower that has failed to take over comes last.
    pub(super) fn best_follower(&self, passes: impl Fn(usize) -> bool) -> Option<usize> {
        let candidates = || self.followers().filter(|(index, _)| passes(*index));
        let least_ns = candidates().map(|(index, _)| self.known[index].lag.ns).min()?;
        let current = candidates()
            .filter(|(index, _)| self.known[*index].lag.ns - least_ns <= self.slack_ns());
        let best = current.min_by_key(|(index, member)| {
            let known = &self.known[*index];
            (known.missed_transfer, known.disk, Reverse(member.priority), *index)
        });
        best.map(|(index, _)| index)
    }

    /// The best follower to become leader.
    #[doc(hidden)]
    #[must_use]
    pub fn successor(&self) -> Option<NodeId> {
        self.best_follower(|_| true).map(|index| self.settings.members[index].node)
    }

    /// Whether the follower may take over, after the leader has waited this long for it.
    ///
    /// A distant follower always has some lag, as does every follower of a slow service. The accepted
    /// lag therefore grows, by up to half of the time that clients wait after the loss of the leader's host.
    pub(super) fn is_ready_to_lead(&self, index: usize, waited_ns: u64) -> bool {
        let percent = (waited_ns / (PATIENCE_NS / 100)).min(50);
        self.known[index].lag.ns
            <= self.slack_ns() + self.settings.leader_timeout_ns / 100 * percent
    }

    fn slack_ns(&self) -> u64 {
        SLACK_HEARTBEATS * self.heartbeat_ns
    }
}
