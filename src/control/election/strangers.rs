//! Those who are not on the list, or not of this history.

use super::members::Known;
use super::{Election, Intent, Mutant, Output, Phase, Reason, Target};
use crate::control::event::{Event, IntruderReason};
use crate::control::message::{Envelope, Message, Opinion, Standing};
use crate::types::{Leadership, Nanos, NodeId};

/// Who had no leader for so many leader timeouts gets none in its own generation any more: an election takes fewer.
const ALONE_TIMEOUTS: u64 = 10;

impl Election {
    /// A node that is not on this node's list, which may be an older or a newer one than the other's: who would stand, stands or
    /// leads in this generation is judged as anybody is. But its term alone disturbs nobody: it may have been removed.
    pub(super) fn on_stranger(&mut self, now: Nanos, envelope: Envelope) {
        let Envelope { from, leadership, message } = envelope;
        let same = leadership.generation == self.promised.generation;
        if self.has(Mutant::JudgeByList) {
            return;
        }
        if !self.is_founded() {
            // A node without state knows only the configured members, and the leader may have been
            // added later. The node follows that leader, but answers no unlisted candidate.
            if matches!(message, Message::Lead { .. }) {
                self.called(now, Target { leadership, leader: from }, None);
            }
            return;
        }
        if !same {
            return self.overtaken(now, envelope);
        }
        match message {
            Message::Lead { .. } => self.called(now, Target { leadership, leader: from }, None),
            // By its own list it may need this node's vote, and nobody else's would do.
            Message::Canvass { round } => {
                let opinion = self.own_opinion(now, round);
                self.send(from, self.promised, Message::Opinion(opinion));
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

    /// Somebody of another generation speaks. A newer one is opened by a person, for those who have no leader in their own one
    /// any more: they follow who leads there. Whoever has one, or may get one, stays: the node that went on alone may have been
    /// cut off from a quorum that was well.
    pub(super) fn overtaken(&mut self, now: Nanos, envelope: Envelope) {
        let Envelope { from, leadership, message } = envelope;
        let newer = leadership.generation.counter > self.promised.generation.counter;
        let calls = matches!(message, Message::Lead { .. });
        let led = calls || matches!(message, Message::Opinion(Opinion { hears: true, .. }));
        if newer && led {
            self.led_elsewhere = leadership.generation;
        }
        let alone = now.since(self.led_at) >= ALONE_TIMEOUTS * self.settings.leader_timeout_ns;
        if newer && calls && alone {
            self.called(now, Target { leadership, leader: from }, None);
        }
    }

    /// Follows the call of a generation that overwrites this node's, even if this one has a leader.
    #[cfg(feature = "io")]
    pub(crate) fn follow_overwrite(&mut self, now: Nanos, call: &Envelope) {
        self.called(now, Target { leadership: call.leadership, leader: call.from }, None);
    }

    /// It came back to find that the group went on in a newer generation: it helps nobody to lead in its own one, or those who
    /// come back together would be a second group. A leader that its generation still has it follows.
    pub(super) fn is_outlived(&self) -> bool {
        self.led_elsewhere.counter > self.promised.generation.counter && !self.seen_leader
    }

    /// Whether a promise of `leadership` ends its time as a voter: whose votes count in another generation stands in the log of
    /// that one, which it has yet to take.
    pub(super) fn leaves(&self, leadership: Leadership) -> bool {
        self.standing == Standing::Clean && leadership.generation != self.promised.generation
    }

    /// It has promised a leadership, durably. Returns whether that is the end of this life, as its time as a voter is over.
    pub(super) fn leave(&mut self, leadership: Leadership) -> bool {
        let (from, to) = (self.promised.generation, leadership.generation);
        if from != to && self.standing != Standing::Stateless {
            self.event(Event::GenerationLeft { from, to });
            self.settings.left = true;
        }
        let ends = self.leaves(leadership);
        if ends {
            (self.promised, self.vote, self.standing) = (leadership, None, Standing::Provisional);
            self.transition(Phase::Waiting { until: Nanos(u64::MAX) }, Reason::GenerationLeft);
            self.outputs.push_back(Output::Renew);
        }
        ends
    }

    /// What is known of a node is void: it is not one of this group as it is now.
    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(index) = self.settings.index_of(node) {
            let founder = self.known[index].founder;
            self.known[index] = Known { founder, ..Known::default() };
        }
    }

    /// Why a message is not for this group's history.
    pub(super) fn misfit(
        &self,
        leadership: Leadership,
        message: Message,
    ) -> Option<IntruderReason> {
        // What two generations say is never mixed. A node without state has none yet.
        let stateless = match message {
            Message::Announce(announce) => announce.standing == Standing::Stateless,
            Message::Opinion(opinion) => opinion.standing == Standing::Stateless,
            Message::Vote { standing, .. } => standing == Standing::Stateless,
            Message::Canvass { .. } => true, // it binds nobody
            _ => false,
        };
        let (theirs, ours) = (leadership.generation, self.promised.generation);
        (self.is_founded() && !stateless && theirs != ours && !self.has(Mutant::MixGenerations))
            .then_some(IntruderReason::Generation { theirs, ours })
    }
}
