//! Messages from nodes that are not on the member list, or are in another generation.
//!
//! # Invariants
//!
//! * A node that belongs to a cluster neither votes nor counts a non-stateless vote across generations.
//! * A clean voter that enters another generation stops being clean and restarts.
//! * A node that learns of a superseding generation enters it at once, and durably, even if it leads.
//!   It never votes or campaigns in its old generation again.

use super::members::PeerState;
use super::{Election, Intent, Mutant, Output, Phase, Reason, Target};
use crate::event::{Event, IntruderReason, TransferFailure};
use crate::message::{Envelope, Message, VoterStatus};
use quorate_base::types::{Generation, Leadership, Nanos, NodeId, Term};

/// The election's copy of the verdict about other histories. `history/stance.rs` decides it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Permit {
    pub(crate) right: Right,
    /// A node in a lower generation must enter this one, and neither votes nor campaigns until then.
    pub(crate) successor: Generation,
}

/// The most that other histories let this node do.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum Right {
    /// A leader steps down.
    Follow,
    /// A leader stays.
    Vote,
    #[default]
    Campaign,
}

impl Election {
    /// Handles a message from an unlisted node. Either node's list may be out of date, so a candidate or leader
    /// of this generation is treated as usual (Raft thesis §4.1). Its term alone is ignored, because the node may
    /// have been removed.
    pub(super) fn on_non_member(&mut self, now: Nanos, envelope: Envelope) {
        let Envelope { from, leadership, message } = envelope;
        let same = leadership.generation == self.current_term.generation;
        if self.has(Mutant::JudgeByList) {
            return;
        }
        if !self.is_founded() {
            // A node without state knows only the configured members, and the leader may have been
            // added later. The node follows that leader, but answers no unlisted candidate.
            if matches!(message, Message::Lead { .. }) {
                self.on_leader_announcement(now, Target { leadership, leader: from }, None);
            }
            return;
        }
        match message {
            Message::Lead { .. } if same => {
                self.on_leader_announcement(now, Target { leadership, leader: from }, None);
            }
            // By its own member list, the sender may depend on this node's vote.
            Message::Canvass { round } => self.answer_poll(now, from, round),
            Message::VoteRequest { recency, instance, transfer: false, .. } if same => {
                let candidate = from;
                let intent =
                    Intent::Vote { candidate, leadership, recency, instance, granted: false };
                self.on_vote_request(now, intent, false);
            }
            _ => {}
        }
    }

    /// Answers a pre-vote request without acting on it.
    pub(super) fn answer_poll(&mut self, now: Nanos, from: NodeId, round: u64) {
        let pre_vote = self.own_pre_vote_response(now, round);
        self.send(from, self.current_term, Message::Opinion(pre_vote));
    }

    /// Whether this node can leave its generation for `successor`. A voter without state has no history to
    /// leave, and follows whichever leader announces itself.
    pub(crate) fn can_leave_for(&self, now: Nanos, successor: Generation) -> bool {
        let serves_on = self.has(Mutant::OutliveSuccessor) && self.hears(now);
        (self.is_founded() || successor.is_abandoned()) && !serves_on
    }

    pub(crate) const fn permit(&mut self, permit: Permit) {
        self.permit = permit;
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.permit.right == Right::Follow
    }

    /// Whether this node may win no election until it has followed a leader, or an operator forces it.
    pub(crate) fn is_excluded(&self) -> bool {
        let is_alone = self.is_voter() && self.settings.voters() == 1;
        let has_left = self.settings.left && self.voter_status != VoterStatus::Clean;
        self.is_suspended() || (is_alone && (has_left || !self.is_founded()))
    }

    /// Fences the core at the superseding generation, unless another fence or write must end first.
    pub(crate) fn enter_successor(&mut self) {
        if self.is_outlived() && !self.is_busy() {
            self.fail_transfer(TransferFailure::LostQuorum);
            // Every leader of that generation has a higher term.
            let leadership = Leadership { generation: self.permit.successor, term: Term(0) };
            self.fence(Intent::Leave { leadership });
        }
    }

    /// Whether this node knows of a superseding generation that it has not entered yet.
    pub(crate) fn is_outlived(&self) -> bool {
        self.permit.successor > self.current_term.generation
    }

    /// The generation that supersedes the history in this log, until this node has received
    /// anything from a leader of that generation. It follows from the durable state, so it outlasts a
    /// restart.
    pub(crate) fn superseded_by(&self) -> Option<Generation> {
        let (log, own) = (self.core_status.recency, self.current_term.generation);
        let has_left = match self.voter_status {
            VoterStatus::Clean => false,
            VoterStatus::Provisional => self.settings.left,
            VoterStatus::Stateless => !self.is_voter(),
        };
        let has_old_log = self.left_with == Some(log) && log.last.generation.counter > 0;
        (self.has_abandoned() || (has_left && has_old_log)).then_some(own)
    }

    /// Whether this node has given up its history for one that it cannot join with its log.
    pub(super) fn has_abandoned(&self) -> bool {
        self.current_term.generation.is_abandoned()
    }

    /// Whether entering `leadership` ends this node's clean status. The voters of another generation are listed
    /// in that generation's log, which this node does not have yet.
    pub(super) fn leaves(&self, leadership: Leadership) -> bool {
        self.voter_status == VoterStatus::Clean
            && leadership.generation != self.current_term.generation
    }

    /// Handles a change of generation once `leadership` is durable. Returns whether the node must restart.
    pub(super) fn leave(&mut self, leadership: Leadership) -> bool {
        let (from, to) = (self.current_term.generation, leadership.generation);
        if from != to && self.voter_status != VoterStatus::Stateless {
            if !to.is_abandoned() {
                self.event(Event::GenerationLeft { from, to });
            }
            self.settings.left = true;
        }
        let ends = self.leaves(leadership);
        if ends {
            (self.current_term, self.vote, self.voter_status) =
                (leadership, None, VoterStatus::Provisional);
            self.transition(Phase::Waiting { until: Nanos(u64::MAX) }, Reason::GenerationLeft);
            self.outputs.push_back(Output::Renew);
        }
        ends
    }

    /// Discards the state recorded for a rejected peer, except its bootstrap incarnation.
    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(index) = self.settings.index_of(node) {
            let founder = self.known[index].founder;
            self.known[index] = PeerState { founder, ..PeerState::default() };
        }
    }

    /// The reason to reject a message from another generation, if there is one.
    pub(super) fn generation_mismatch(
        &self,
        leadership: Leadership,
        message: Message,
    ) -> Option<IntruderReason> {
        // Generations never mix. A stateless node has none yet.
        let stateless = match message {
            Message::Announce(announce) => announce.standing == VoterStatus::Stateless,
            Message::Opinion(pre_vote) => pre_vote.standing == VoterStatus::Stateless,
            Message::Vote { standing, .. } => standing == VoterStatus::Stateless,
            Message::Canvass { .. } => true, // a pre-vote binds no one
            _ => false,
        };
        let (theirs, ours) = (leadership.generation, self.current_term.generation);
        (self.is_founded() && !stateless && theirs != ours && !self.has(Mutant::MixGenerations))
            .then_some(IntruderReason::Generation { theirs, ours })
    }
}
