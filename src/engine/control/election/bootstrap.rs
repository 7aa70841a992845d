//! Which stateless nodes may create a cluster.
//!
//! # Invariants
//!
//! * A history begins only from empty logs, or from a log that an operator has put on a disk.
//! * A stateless node stores that it follows a leader before it takes an entry. From then on it
//!   neither votes nor campaigns until it is readmitted, because its log may be a part of the real one.
//! * A node campaigns with an empty log only if an operator has permitted a bootstrap, on this node or on
//!   a peer that says so in its pre-vote response.

use super::{Election, Mutant};
use crate::message::{Message, PreVoteReply, VoterStatus};
use quorate_base::link::Recency;
use quorate_base::types::Leadership;

/// Whether a node may create a cluster from empty logs. It only moves to later variants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Founding {
    /// It votes for such a cluster, but does not campaign for one.
    #[default]
    NotAsked,
    /// A peer has an operator's permission.
    AskedByPeer,
    /// It has that permission itself.
    Asked,
    /// It has evidence that the cluster exists, and does not vote for another either.
    Forbidden,
}

impl Founding {
    /// Whether a stateless node may campaign with this log. Restoring a log is a request for a cluster.
    #[must_use]
    pub fn may_campaign(self, log: Recency) -> bool {
        matches!(self, Self::AskedByPeer | Self::Asked) || log != Recency::default()
    }
}

impl Election {
    pub(crate) fn raise_founding(&mut self, founding: Founding) {
        self.settings.founding = self.settings.founding.max(founding);
    }

    /// What this node may do about a cluster from empty logs.
    #[must_use]
    pub fn founding(&self) -> Founding {
        let knows_cluster = !self.is_empty() || self.seen_leader || self.is_copying();
        if knows_cluster { Founding::Forbidden } else { self.settings.founding }
    }

    /// Whether this node is stateless, and has followed a leader.
    pub(crate) fn is_copying(&self) -> bool {
        self.voter_status == VoterStatus::Stateless && self.settings.left
    }

    pub(super) fn begins_to_copy(&self) -> bool {
        self.voter_status == VoterStatus::Stateless
            && !self.settings.left
            && !self.forgets_copying()
    }

    /// Whether this stateless node got its log from a peer, and may lack the end of it. That happens
    /// in the log sync of a restore, and under releases that did not store that they follow.
    pub(super) fn may_have_partial_log(&self, responses: &[Option<PreVoteReply>]) -> bool {
        let log = self.core_status.recency;
        let entered = self.current_term.generation;
        let is_copy = log.last.generation.counter > 0
            && (entered == log.last.generation || entered.is_forced());
        let mut peers = self.settings.members.iter().zip(responses);
        // Without its source, a log sync cannot tell whether it is complete.
        let has_source = peers.any(|(member, response)| {
            !member.is_electable() && response.is_some_and(|it| it.recency >= log)
        });
        !self.is_founded() && is_copy && !has_source && !self.forgets_copying()
    }

    /// Whether a message shows a stateless node that `leadership` is proposed for a bootstrap. The
    /// candidates share such a generation, but must not reuse one that has had a leader.
    pub(super) fn is_proposal(&self, leadership: Leadership, message: Message) -> bool {
        let proposes = match message {
            // A restored node can enter a leader's generation without ever following it.
            Message::Opinion(it) => {
                let has_had_leader =
                    it.seen_leader || it.hears || leadership.generation.is_forced();
                it.standing == VoterStatus::Stateless && !has_had_leader
            }
            Message::VoteRequest { recency, .. } => recency.last.generation < leadership.generation,
            _ => false,
        };
        !self.is_founded() && (proposes || self.forgets_copying())
    }

    /// The planted bugs that let a copying node vote.
    fn forgets_copying(&self) -> bool {
        use Mutant::{BootstrapFromCopy, StatelessIsWitness, StatelessVotesCount};
        [BootstrapFromCopy, StatelessIsWitness, StatelessVotesCount].iter().any(|it| self.has(*it))
    }
}
