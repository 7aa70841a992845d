//! Messages from nodes that are not on the member list, or are in another generation.
//!
//! # Invariants
//!
//! * A node that belongs to a cluster neither votes nor counts a non-stateless vote across generations.
//! * A clean voter that enters another generation stops being clean and restarts.

use super::members::PeerState;
use super::{Election, Intent, Mutant, Output, Phase, Reason, Target};
use crate::control::event::{Event, IntruderReason};
use crate::control::message::{Envelope, Message, Opinion, Standing};
use crate::types::{Leadership, Nanos, NodeId};

/// Leader timeouts without a leader after which a node follows a newer generation. An election takes less.
const ALONE_TIMEOUTS: u64 = 10;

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
        if !same {
            return self.overtaken(now, envelope);
        }
        match message {
            Message::Lead { .. } => {
                self.on_leader_announcement(now, Target { leadership, leader: from }, None);
            }
            // By its own member list, the sender may depend on this node's vote.
            Message::Canvass { round } => {
                let opinion = self.own_pre_vote_response(now, round);
                self.send(from, self.current_term, Message::Opinion(opinion));
            }
            Message::VoteRequest { recency, instance, transfer: false, .. } => {
                let candidate = from;
                let intent =
                    Intent::Vote { candidate, leadership, recency, instance, granted: false };
                self.on_vote_request(now, intent, false);
            }
            _ => {}
        }
    }

    /// Handles a message from another generation. This node follows the leader of a newer generation only after
    /// it has long had no leader of its own. The node that forced that generation may merely have been cut off
    /// from a healthy quorum.
    pub(super) fn overtaken(&mut self, now: Nanos, envelope: Envelope) {
        let Envelope { from, leadership, message } = envelope;
        let newer = leadership.generation.counter > self.current_term.generation.counter;
        let calls = matches!(message, Message::Lead { .. });
        let led = calls || matches!(message, Message::Opinion(Opinion { hears: true, .. }));
        if newer && led {
            self.led_elsewhere = leadership.generation;
        }
        let alone = now.since(self.led_at) >= ALONE_TIMEOUTS * self.settings.leader_timeout_ns;
        if newer && calls && alone {
            self.on_leader_announcement(now, Target { leadership, leader: from }, None);
        }
    }

    /// Follows the leader of a generation that overwrites this node's, even if this node has a leader.
    pub(crate) fn follow_overwrite(&mut self, now: Nanos, call: &Envelope) {
        self.on_leader_announcement(
            now,
            Target { leadership: call.leadership, leader: call.from },
            None,
        );
    }

    /// Whether a newer generation has a leader, and this process has seen none in its own. The node then neither
    /// campaigns nor votes, or nodes that return together would form a second cluster. It still follows a leader
    /// of its own generation.
    pub(super) fn is_outlived(&self) -> bool {
        self.led_elsewhere.counter > self.current_term.generation.counter && !self.seen_leader
    }

    /// Whether entering `leadership` ends this node's clean status. The voters of another generation are listed
    /// in that generation's log, which this node does not have yet.
    pub(super) fn leaves(&self, leadership: Leadership) -> bool {
        self.voter_status == Standing::Clean
            && leadership.generation != self.current_term.generation
    }

    /// Handles a change of generation once `leadership` is durable. Returns whether the node must restart.
    pub(super) fn leave(&mut self, leadership: Leadership) -> bool {
        let (from, to) = (self.current_term.generation, leadership.generation);
        if from != to && self.voter_status != Standing::Stateless {
            self.event(Event::GenerationLeft { from, to });
            self.settings.left = true;
        }
        let ends = self.leaves(leadership);
        if ends {
            (self.current_term, self.vote, self.voter_status) =
                (leadership, None, Standing::Provisional);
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
            Message::Announce(announce) => announce.standing == Standing::Stateless,
            Message::Opinion(opinion) => opinion.standing == Standing::Stateless,
            Message::Vote { standing, .. } => standing == Standing::Stateless,
            Message::Canvass { .. } => true, // a pre-vote binds no one
            _ => false,
        };
        let (theirs, ours) = (leadership.generation, self.current_term.generation);
        (self.is_founded() && !stateless && theirs != ours && !self.has(Mutant::MixGenerations))
            .then_some(IntruderReason::Generation { theirs, ours })
    }
}
