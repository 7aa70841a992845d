//! Decides which of two histories continues when they meet. The nodes of the other one leave it.
//!
//! Forced generations are ordered by their ids alone, so nodes and clients agree without talking:
//! first by counter, and then by the time of the operator's choice. A node gives its generation a
//! higher counter than any that it has heard of. The clock therefore decides only between two
//! choices that knew nothing of each other, and a bootstrapped cluster never beats a forced one.
//!
//! No operator has chosen between two bootstrapped generations. The one with the lower `Weight`
//! is abandoned, which needs no clock.
//!
//! # Invariants
//!
//! * Only a generation that has entries supersedes another. A vote or a poll in it does not.
//! * Only a clean voter weighs its own history, because another node may have just a part of it.
//! * Only a leader compares the lengths of the logs. A voter that lags would give up the longer
//!   history, and the other nodes would follow it.

use zerocopy::FromBytes;

use crate::message::{ControlDatagram, Envelope, Message};
use quorate_base::types::{Generation, Position};

/// Ranks two bootstrapped histories.
///
/// A second bootstrap needs every configured voter with an empty disk. So the first history can
/// still have a leader only if an operator has moved its votes to other nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Weight {
    /// The voters are not the configured ones.
    pub(crate) voters_changed: bool,
    /// The end of the log.
    pub(crate) end: Position,
}

/// What a message says about its sender's history. Older releases send zeros, and ignore it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HistoryNotice {
    /// The generation in the header has entries, on the sender or on a node that it has heard.
    pub(crate) established: bool,
    /// Exact from a leader, and a lower bound from other nodes.
    pub(crate) weight: Weight,
    /// The generation of the sender's log, if the sender has abandoned it.
    pub(crate) abandoned: Option<Generation>,
}

impl HistoryNotice {
    /// `established` in an announcement, and `voters_changed` in that of a leader.
    const FLAG: u16 = 8;

    /// Adds the notice to the encoding of `message`, as far as that kind of message has room.
    pub fn write(self, message: &Message, datagram: &mut ControlDatagram) {
        let (flag, first) = match message {
            Message::Announce(_) => (self.established, self.abandoned.map(Generation::to_u64)),
            Message::Lead { .. } => (self.weight.voters_changed, Some(self.weight.end.0)),
            _ => return,
        };
        datagram.flags.set(datagram.flags.get() | (u16::from(flag) * Self::FLAG));
        datagram.first.set(first.unwrap_or(datagram.first.get()));
    }

    /// The notice in `bytes`, which encode `envelope`.
    pub(crate) fn read(envelope: &Envelope, bytes: &[u8]) -> Self {
        let Ok(wire) = ControlDatagram::ref_from_bytes(bytes) else { return Self::default() };
        let (flag, first) = (wire.flags.get() & Self::FLAG != 0, wire.first.get());
        let weight = |voters_changed| Weight { voters_changed, end: Position(first) };
        let generation = envelope.leadership.generation;
        match envelope.message {
            Message::Announce(_) if generation == Generation::ABANDONED => {
                Self { abandoned: Some(Generation::from_u64(first)), ..Self::default() }
            }
            Message::Announce(_) => {
                Self { established: flag, weight: weight(false), abandoned: None }
            }
            Message::Lead { .. } => {
                Self { established: true, weight: weight(flag), abandoned: None }
            }
            Message::Opinion(pre_vote) => Self {
                established: pre_vote.hears || pre_vote.recency.last.generation == generation,
                ..Self::default()
            },
            _ => Self::default(),
        }
    }
}

/// A node that hears a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Listener {
    pub(crate) generation: Generation,
    /// The weight of that generation, if this node is a clean voter with entries of it.
    pub(crate) weight: Option<Weight>,
    /// This node leads, so its log is the whole history.
    pub(crate) leads: bool,
    /// The peer is a voter by this node's member list.
    pub(crate) peer_votes: bool,
}

impl Listener {
    /// The generation that this node must enter, if the peer's history supersedes its own.
    pub(crate) fn successor(&self, peer: &Envelope, notice: HistoryNotice) -> Option<Generation> {
        let (own, theirs) = (self.generation, peer.leadership.generation);
        if notice.established && theirs.outranks(own) {
            return Some(theirs);
        }
        let is_rival = notice.established && theirs.is_first() && theirs != own;
        // A voter without a leader and with another log has merely been given a wrong disk.
        let counts = matches!(peer.message, Message::Lead { .. }) || !self.peer_votes;
        let is_heavier = self.weight.is_some_and(|weight| {
            if self.leads {
                (notice.weight, theirs) > (weight, own)
            } else {
                notice.weight.voters_changed && !weight.voters_changed
            }
        });
        let loses = (is_rival && counts && is_heavier) || notice.abandoned == Some(own);
        (own.is_first() && loses).then_some(Generation::ABANDONED)
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;
    use crate::admission::GroupConstants;
    use crate::message::{Announce, VoterStatus};
    use crate::monitor::disk::DiskState;
    use quorate_base::types::{GroupId, Leadership, NodeId, Term};

    const LEAD: Message = Message::Lead { founder: None, covers: false };
    const ABANDONED: Option<Generation> = Some(Generation::ABANDONED);

    const fn generation(counter: u32, random: u32) -> Generation {
        Generation { counter, random }
    }

    const fn weight(voters_changed: bool, end: u64) -> Weight {
        Weight { voters_changed, end: Position(end) }
    }

    fn announce(end: u64) -> Message {
        let (standing, disk) = (VoterStatus::Clean, DiskState::Good);
        Message::Announce(Announce { standing, instance: 1, holds: Position(end), disk })
    }

    /// What `listener` concludes from a message that has crossed the wire.
    fn verdict(
        listener: Listener,
        generation: Generation,
        message: Message,
        notice: HistoryNotice,
    ) -> Option<Generation> {
        let leadership = Leadership { generation, term: Term(1) };
        let envelope = Envelope { from: NodeId(1), leadership, message };
        let mut wire = envelope.encode(GroupId(1), &GroupConstants::from_fn(|_| 0));
        notice.write(&message, &mut wire);
        let (received, _) = Envelope::decode(wire.as_bytes(), GroupId(1)).unwrap();
        listener.successor(&received, HistoryNotice::read(&received, wire.as_bytes()))
    }

    fn voter(generation: Generation, weight: Weight) -> Listener {
        Listener { generation, weight: Some(weight), leads: true, peer_votes: false }
    }

    fn notice(weight: Weight) -> HistoryNotice {
        HistoryNotice { established: true, weight, abandoned: None }
    }

    #[test]
    fn exactly_one_of_two_leaders_gives_way() {
        let histories = [
            (generation(1, 9), weight(false, 64)),
            (generation(1, 8), weight(false, 640)),
            (generation(1, 6), weight(true, 96)),
            (generation(1, 7), weight(true, 96)),
            (generation(2, 1), weight(false, 32)),
            (generation(2, 2), weight(false, 32)),
            (generation(3, 0), weight(false, 32)),
        ];
        for (rank, (own, mine)) in histories.into_iter().enumerate() {
            for (other, (theirs, weight)) in histories.into_iter().enumerate() {
                let successor = if theirs.is_first() { Generation::ABANDONED } else { theirs };
                let found = verdict(voter(own, mine), theirs, LEAD, notice(weight));
                assert_eq!(found, (other > rank).then_some(successor), "{own} hears {theirs}");
            }
        }
    }

    #[test]
    fn generation_without_entries_supersedes_nothing() {
        let (own, newer) = (voter(generation(1, 1), weight(false, 64)), generation(2, 1));
        let known = notice(Weight::default());
        assert_eq!(verdict(own, newer, announce(64), known), Some(newer));
        assert_eq!(verdict(own, newer, announce(64), HistoryNotice::default()), None);
        assert_eq!(verdict(own, newer, Message::Canvass { round: 1 }, known), None);
        assert_eq!(verdict(own, newer, LEAD, HistoryNotice::default()), Some(newer), "0.1.2");
    }

    #[test]
    fn empty_cluster_yields_to_a_standby_with_data_but_not_to_a_voter_with_a_wrong_disk() {
        let (own, other) = (voter(generation(1, 9), weight(false, 64)), generation(1, 1));
        let heard = |own, end| verdict(own, other, announce(end), notice(weight(true, end)));
        assert_eq!([heard(own, 640), heard(own, 32)], [ABANDONED, None]);
        assert_eq!(heard(Listener { peer_votes: true, ..own }, 640), None);
        assert_eq!(heard(Listener { weight: None, ..own }, 640), None);
        assert_eq!(heard(Listener { weight: Some(weight(true, 64)), ..own }, 640), None);
    }

    #[test]
    fn voter_that_does_not_lead_yields_to_changed_voters_but_not_to_a_longer_log() {
        let own = Listener { leads: false, ..voter(generation(1, 1), weight(false, 64)) };
        let heard = |message, weight| verdict(own, generation(1, 9), message, notice(weight));
        assert_eq!(heard(announce(640), weight(false, 640)), None);
        assert_eq!(heard(LEAD, weight(false, 640)), None);
        assert_eq!(heard(LEAD, weight(true, 32)), ABANDONED);
    }

    #[test]
    fn abandonment_spreads_only_within_its_history() {
        let (own, other) = (generation(1, 1), generation(1, 2));
        let listener = Listener { generation: own, weight: None, leads: false, peer_votes: true };
        for (abandoned, expected) in [(own, ABANDONED), (other, None)] {
            let notice = HistoryNotice { abandoned: Some(abandoned), ..notice(weight(true, 640)) };
            assert_eq!(verdict(listener, Generation::ABANDONED, announce(640), notice), expected);
        }
    }
}
