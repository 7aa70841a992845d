//! Decides what a node does when it hears the leader of another history.
//!
//! 1. Only a leader speaks for a history, and only if it has not been removed from the listener's.
//! 2. A history stops for good if an operator has put the other in its place (`ancestry.rs`).
//! 3. Otherwise nobody has chosen. A history stops only if it has served for less time and also has
//!    the shorter log. A node that has had no leader since it started elects none while it hears the
//!    other leader.
//!
//! # Invariants
//!
//! * Two leaders never stop each other. A delayed report can only understate the length of a log,
//!   and a leader that has stopped appends nothing more.
//! * A node that follows a leader leaves rule 3 to that leader, because its own log may lag.

use zerocopy::FromBytes;

use crate::message::{ControlDatagram, Message};
use quorate_base::types::{Generation, Position};

/// What a leader's announcement says about its history. Releases before 0.1.4 ignore all but `end`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct HistoryNotice {
    /// The end of the log.
    pub end: Position,
    /// For how long the history has served, ns. Releases before 0.1.4 do not report it.
    pub served_ns: Option<u64>,
    /// The receiver's generation, if an operator has put the sender's in its place.
    pub replaces: Option<Generation>,
    /// The sender's member list has the receiver as removed.
    pub has_removed: bool,
}

impl HistoryNotice {
    const HAS_REMOVED: u16 = 4;

    /// Adds the notice to the encoding of `message`, if that is a leader's announcement.
    pub fn write(self, message: &Message, datagram: &mut ControlDatagram) {
        if let Message::Lead { .. } = message {
            let flag = u16::from(self.has_removed) * Self::HAS_REMOVED;
            datagram.flags.set(datagram.flags.get() | flag);
            datagram.first.set(self.end.0);
            datagram.instance.set(self.served_ns.map_or(0, |ns| ns.saturating_add(1)));
            datagram.round.set(self.replaces.map_or(0, Generation::to_u64));
        }
    }

    /// The notice in `bytes`, which encode `message`.
    pub(crate) fn read(message: &Message, bytes: &[u8]) -> Self {
        let (Message::Lead { .. }, Ok(wire)) = (message, ControlDatagram::ref_from_bytes(bytes))
        else {
            return Self::default();
        };
        let replaces = wire.round.get();
        Self {
            end: Position(wire.first.get()),
            served_ns: wire.instance.get().checked_sub(1),
            replaces: (replaces != 0).then(|| Generation::from_u64(replaces)),
            has_removed: wire.flags.get() & Self::HAS_REMOVED != 0,
        }
    }
}

/// The leader of another history, as a listener hears it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Caller {
    pub generation: Generation,
    pub notice: HistoryNotice,
    /// An operator has told the listener to rejoin the caller's history.
    pub recalls: bool,
}

/// What a node does in its own history.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Role {
    Leads,
    Follows,
    Leaderless,
}

/// A node that hears a [`Caller`].
#[derive(Clone, Copy, Debug)]
pub struct Listener {
    pub generation: Generation,
    pub role: Role,
    /// The end of its log.
    pub end: Position,
    /// `None` if it has had no leader since it started.
    pub served_ns: Option<u64>,
    /// Its log has entries of its generation.
    pub has_entries: bool,
    /// An operator has put its history in the place of the caller's.
    pub replaces: bool,
    /// Its member list has the caller as removed.
    pub has_removed: bool,
}

/// What a [`Listener`] does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    GoOn,
    /// It elects no leader while it hears the caller.
    Wait,
    /// It leaves its history for good, by entering this generation.
    Leave(Generation),
}

impl Listener {
    #[must_use]
    pub fn verdict(&self, caller: &Caller) -> Verdict {
        let (own, theirs, notice) = (self.generation, caller.generation, caller.notice);
        if self.has_removed {
            return Verdict::GoOn;
        }
        // A node's generation never decreases, so it can join only a higher one with its log.
        let can_join = theirs.outranks(own);
        let leave = Verdict::Leave(if can_join { theirs } else { own.abandoned() });
        // An older release does not say what it replaces, and expects the higher generation to win.
        let is_assumed = can_join && (notice.served_ns.is_none() || own.is_abandoned());
        if notice.replaces == Some(own) || is_assumed || (self.replaces && notice.has_removed) {
            return leave;
        }
        let is_newcomer = !self.replaces && self.served_ns < notice.served_ns;
        let loses = match self.role {
            Role::Follows => false,
            Role::Leads => is_newcomer,
            Role::Leaderless => caller.recalls || (is_newcomer && (can_join || self.has_entries)),
        };
        if loses && self.end < notice.end {
            leave
        } else if self.waits() {
            Verdict::Wait
        } else {
            Verdict::GoOn
        }
    }

    /// Whether the node elects no leader while it knows that the other history has one.
    #[must_use]
    pub const fn waits(&self) -> bool {
        self.served_ns.is_none() && !self.replaces && !self.has_removed
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::Verdict::{GoOn, Leave, Wait};
    use super::*;
    use crate::admission::GroupConstants;
    use crate::message::Envelope;
    use quorate_base::types::{GroupId, Leadership, NodeId};

    const LOWER: Generation = Generation { counter: 2, random: 1 };
    const OWN: Generation = Generation { counter: 2, random: 2 };
    const HIGHER: Generation = Generation { counter: 2, random: 3 };
    const ABANDON: Verdict = Leave(Generation { counter: 2, random: u32::MAX });

    const LEADER: Listener = Listener {
        generation: OWN,
        role: Role::Leads,
        end: Position(640),
        served_ns: Some(50),
        has_entries: true,
        replaces: false,
        has_removed: false,
    };
    const STARTER: Listener = Listener { role: Role::Leaderless, served_ns: None, ..LEADER };

    fn caller(generation: Generation, served_ns: u64, end: u64) -> Caller {
        let (end, served_ns) = (Position(end), Some(served_ns));
        let notice = HistoryNotice { end, served_ns, ..HistoryNotice::default() };
        Caller { generation, notice, recalls: false }
    }

    #[test]
    fn notice_crosses_the_wire_and_leaves_the_message_as_it_is() {
        let message = Message::Lead { founder: None, covers: true };
        let envelope = Envelope { from: NodeId(1), leadership: Leadership::default(), message };
        let full =
            HistoryNotice { replaces: Some(OWN), has_removed: true, ..caller(OWN, 0, 64).notice };
        for notice in [full, HistoryNotice::default()] {
            let mut wire = envelope.encode(GroupId(1), &GroupConstants::from_fn(|_| 0));
            notice.write(&message, &mut wire);
            assert_eq!(HistoryNotice::read(&message, wire.as_bytes()), notice);
            assert_eq!(Envelope::decode(wire.as_bytes(), GroupId(1)).unwrap().0, envelope);
        }
    }

    #[test]
    fn leader_stops_unasked_only_if_it_is_newer_and_has_the_shorter_log() {
        for (generation, leave) in [(LOWER, ABANDON), (HIGHER, Leave(HIGHER))] {
            let all = [(99, 999), (99, 64), (9, 999), (9, 64)];
            let found = all.map(|(ns, end)| LEADER.verdict(&caller(generation, ns, end)));
            assert_eq!(found, [leave, GoOn, GoOn, GoOn]);
        }
        let follower = Listener { role: Role::Follows, ..LEADER };
        assert_eq!(follower.verdict(&caller(HIGHER, 99, 999)), GoOn);
    }

    #[test]
    fn starting_node_waits_and_leaves_for_good_only_with_the_shorter_log() {
        assert_eq!(STARTER.verdict(&caller(LOWER, 0, 999)), ABANDON);
        assert_eq!(STARTER.verdict(&caller(HIGHER, 0, 64)), Wait);
        assert_eq!(
            Listener { has_entries: false, ..STARTER }.verdict(&caller(LOWER, 0, 999)),
            Wait
        );
    }

    #[test]
    fn operator_decides_whatever_the_logs_and_times_are() {
        let mut successor = caller(HIGHER, 0, 64);
        successor.notice.replaces = Some(OWN);
        assert_eq!(LEADER.verdict(&successor), Leave(HIGHER));
        assert_eq!(Listener { replaces: true, ..STARTER }.verdict(&caller(LOWER, 99, 999)), GoOn);
        successor.notice.replaces = Some(LOWER);
        assert_eq!(LEADER.verdict(&successor), GoOn, "it replaces another history");
        successor.notice.served_ns = None;
        assert_eq!(LEADER.verdict(&successor), Leave(HIGHER), "an older release");
    }

    #[test]
    fn removed_member_stops_nobody_and_is_stopped_by_the_history_that_removed_it() {
        let mut other = caller(HIGHER, 99, 999);
        other.notice.replaces = Some(OWN);
        assert_eq!(Listener { has_removed: true, ..STARTER }.verdict(&other), GoOn);
        let mut other = caller(LOWER, 0, 64);
        other.notice.has_removed = true;
        assert_eq!(Listener { replaces: true, ..LEADER }.verdict(&other), ABANDON);
        assert_eq!(LEADER.verdict(&other), GoOn, "that list is of an unrelated history");
    }

    #[test]
    fn recall_moves_only_a_node_without_a_leader_and_with_the_shorter_log() {
        let recall = |end| Caller { recalls: true, ..caller(LOWER, 0, end) };
        let left_over = Listener { replaces: true, ..STARTER };
        assert_eq!(
            [left_over.verdict(&recall(999)), left_over.verdict(&recall(64))],
            [ABANDON, GoOn]
        );
        assert_eq!(LEADER.verdict(&recall(999)), GoOn);
    }
}
