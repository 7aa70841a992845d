//! Whether the cluster has a quorum as far as this node can tell, who leads it, and since when.

use core::sync::atomic::Ordering::Relaxed;

use crate::election::Election;
use quorate_base::link::SharedWords;
use quorate_base::types::{Nanos, NodeId};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct View {
    quorum: bool,
    leader: Option<NodeId>,
    term: u64,
    /// When one of the others last changed.
    since: Nanos,
}

impl View {
    #[must_use]
    pub const fn new(now: Nanos) -> Self {
        Self { quorum: false, leader: None, term: 0, since: now }
    }

    pub(crate) fn sample(&mut self, now: Nanos, words: &SharedWords, election: &Election) {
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
    #[must_use]
    pub const fn quorum(&self) -> bool {
        self.quorum
    }

    #[must_use]
    pub const fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    #[must_use]
    pub const fn term(&self) -> u64 {
        self.term
    }

    /// How long the quorum, the leader and the term have been unchanged.
    #[must_use]
    pub fn age_ns(&self, now: Nanos) -> u64 {
        now.since(self.since)
    }
}
