//! Periodic announcements, peer liveness, and the reaction to state hash comparisons.

use super::{Election, LEADER_ANNOUNCE_NS, Mutant, Output, Phase};
use crate::event::Event;
use crate::message::{Announce, Message, VoterStatus};
use crate::monitor::state_hashes::Comparison;
use quorate_base::types::{Leadership, Nanos, NodeId, Position, Sequence};

/// Interval between announcements of a leader or follower, ns.
const LIVENESS_NS: u64 = 500 * Nanos::MILLISECOND;
/// Silence after which a member is reported as unreachable, ns.
const LEFT_NS: u64 = 3 * Nanos::SECOND;

impl Election {
    #[must_use]
    pub fn state_hashes(&self) -> &super::StateHashes {
        &self.hashes
    }

    /// Halts the node if its state hash differs from the majority's, or there is no majority.
    pub(super) fn compare_hash(&mut self, of: NodeId, sequence: Sequence, hash: u64) {
        self.hashes.enter(self.current().generation);
        let event = match self.hashes.hear(of, sequence, hash) {
            Comparison::Open => return,
            _ if self.has(Mutant::IgnoreStateHash) => return,
            Comparison::Minority { own, majority } => {
                Event::StateHashMismatch { sequence, own, majority }
            }
            Comparison::NoMajority => Event::NoMajorityState { sequence },
        };
        // A peer that was down has missed this hash, and needs it for its own verdict.
        if let Some(hash) = self.hashes.own_at(sequence) {
            self.broadcast(Message::StateHash { sequence, hash });
        }
        self.event(event);
        self.outputs.push_back(Output::Halt);
    }

    /// Marks silent members as unreachable, and sends the periodic announcement.
    pub(super) fn tick_announcements(&mut self, now: Nanos) {
        for index in 0..self.known.len() {
            let known = &mut self.known[index];
            if known.present && known.heard.is_some_and(|at| now.since(at) > LEFT_NS) {
                known.present = false;
                known.following = None;
                let node = self.settings.members[index].node;
                self.event(Event::Left { node });
            }
        }
        if now >= self.announce_at {
            let settled = matches!(self.phase, Phase::Leading(_) | Phase::Following { .. });
            let interval_ns = if settled { LIVENESS_NS } else { self.wait_ns(LEADER_ANNOUNCE_NS) };
            self.announce_at = now.plus(interval_ns);
            let announce = self.announcement();
            self.broadcast(announce);
        }
    }

    /// Sends the periodic announcement with the next tick.
    pub(crate) const fn announce_soon(&mut self) {
        self.announce_at = Nanos(0);
    }

    /// Records a peer's announcement.
    pub(super) fn on_announce(&mut self, index: usize, leadership: Leadership, announce: Announce) {
        let current = self.current();
        let known = &mut self.known[index];
        known.disk = announce.disk;
        let before = core::mem::replace(&mut known.instance, announce.instance);
        // The peer has restarted or is in an older term, so a leader must announce itself again.
        if before != announce.instance || leadership < current {
            known.following = None;
        }
        if announce.standing == VoterStatus::Clean {
            known.readmit = None;
        }
    }

    pub(super) fn announcement(&self) -> Message {
        let (standing, instance) = (self.voter_status, self.settings.instance);
        Message::Announce(Announce {
            standing,
            instance,
            holds: Position::default(),
            disk: self.disk,
        })
    }

    pub(super) fn announce_to(&mut self, node: NodeId) {
        let announce = self.announcement();
        self.send(node, self.current(), announce);
    }

    pub(super) fn broadcast(&mut self, message: Message) {
        for index in 0..self.settings.members.len() {
            let node = self.settings.members[index].node;
            if index != self.own {
                self.send(node, self.current(), message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::rig::Rig;
    use crate::election::{CoreStatus, Input};
    use quorate_base::link::CoreToControl;

    #[test]
    fn hash_of_a_replaced_generation_is_neither_sent_nor_compared() {
        for is_replaced in [false, true] {
            let mut rig = Rig::lived(&[1; 3]);
            let follower = (rig.settle() + 1) % 3;
            let now = rig.now;
            let node = &mut rig.nodes[follower];
            let mut recency = node.recency;
            recency.last.generation.random += u32::from(is_replaced);
            node.machine.handle(now, Input::Glance(CoreStatus { heard: now, recency }));
            let sequence = Sequence(16);
            node.machine.handle(now, Input::Core(CoreToControl::StateHash { sequence, hash: 7 }));
            assert_eq!(node.machine.hashes.own_at(sequence).is_none(), is_replaced);
            rig.execute(follower);
            let is_sent =
                rig.sent.iter().any(|(_, it)| matches!(it.message, Message::StateHash { .. }));
            assert_eq!(is_sent, !is_replaced);
        }
    }
}
