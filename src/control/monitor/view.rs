//! Whether the cluster has a quorum as far as this node can tell, who leads it, and since when.

use core::sync::atomic::Ordering::Relaxed;

use crate::control::election::Election;
use crate::link::SharedWords;
use crate::types::{Nanos, NodeId};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct View {
    quorum: bool,
    leader: Option<NodeId>,
    term: u64,
    /// When one of the others last changed.
    since: Nanos,
}

impl View {
    pub(crate) const fn new(now: Nanos) -> Self {
        Self { quorum: false, leader: None, term: 0, since: now }
    }

    pub(in crate::control) fn sample(
        &mut self,
        now: Nanos,
        words: &SharedWords,
        election: &Election,
    ) {
        let leads = words.leads();
        let quorum = if leads { words.quorum.load(Relaxed) != 0 } else { election.hears(now) };
        // A follower's core still names a leader that has fallen silent.
        let leader = words.leader().filter(|_| quorum || leads);
        let view = Self { quorum, leader, term: words.term.load(Relaxed), since: self.since };
        if view != *self {
            *self = Self { since: now, ..view };
        }
    }

    /// Whether this node leads and has a quorum, or follows a live leader.
    pub(crate) const fn quorum(&self) -> bool {
        self.quorum
    }

    pub(crate) const fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    pub(crate) const fn term(&self) -> u64 {
        self.term
    }

    /// How long the quorum, the leader and the term have been unchanged.
    pub(crate) fn age_ns(&self, now: Nanos) -> u64 {
        now.since(self.since)
    }
}
