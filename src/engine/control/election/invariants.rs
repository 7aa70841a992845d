//! Assertions of the election's invariants, at role changes and votes.
//!
//! Each one follows from this node's own steps, whatever its peers send. All are skipped while a
//! bug is planted, because the checkers of the simulator and the models must find that bug.

use super::{Election, Phase, Target};
use crate::message::VoterStatus;
use quorate_base::link::HardState;
use quorate_base::types::{Leadership, NodeId};

impl Election {
    /// Checks the role that this node has just entered.
    pub(super) fn assert_role(&self) {
        if !self.settings.mutants.asserts() {
            return;
        }
        match &self.phase {
            Phase::Candidate(candidacy) => {
                self.assert_voted(candidacy.leadership(), self.settings.node);
            }
            Phase::Leading(leader_state) => {
                self.assert_voted(leader_state.leadership(), self.settings.node);
                assert_eq!(self.voter_status, VoterStatus::Clean, "a leader is a clean voter");
            }
            Phase::Following { target: Target { leadership, leader }, .. } => {
                assert_ne!(*leader, self.settings.node, "a node does not follow itself");
                assert!(self.fenced >= *leadership, "a follower has fenced its core");
            }
            _ => {}
        }
    }

    /// Checks that the vote for `candidate` in `leadership` is durable and was decided after a fence.
    pub(super) fn assert_voted(&self, leadership: Leadership, candidate: NodeId) {
        if !self.settings.mutants.asserts() {
            return;
        }
        assert_eq!(
            (self.current_term, self.vote),
            (leadership, Some(candidate)),
            "a vote is durable"
        );
        assert!(self.decided, "a reservation is not a vote");
        assert!(self.fenced >= leadership, "the core is fenced before a vote");
    }

    /// Checks the hard state that answers a vote request, before it is written.
    pub(super) fn assert_single_vote(&self, promise: &HardState) {
        if !self.settings.mutants.asserts() {
            return;
        }
        assert!(promise.leadership >= self.current_term, "a node does not vote in an older term");
        if promise.leadership == self.current_term && self.vote.is_some() {
            assert_eq!(promise.vote, self.vote, "a node votes once in a term");
        }
    }
}
