//! The wire form of a [`HistoryNotice`]. It uses spare fields of a leader's announcement, and of the
//! message that tells a node that it is no member of the sender's history.

use zerocopy::FromBytes;

use super::precedence::{Activity, HistoryNotice, Nodes, Record};
use crate::message::{ControlDatagram, Envelope, Message};
use quorate_base::generations::Holding;
use quorate_base::types::{Generation, NodeId, Position, Sequence};

/// The message has a notice.
const PRESENT: u16 = 1;
const IDLE: u16 = 2;
const HAS_REMOVED: u16 = 4;
/// The sender does not know that its log lacks the history facts.
const MAY_HAVE_FACTS: u16 = 8;
/// Four bits of the flags hold the leader's id, unless that is the sender.
const LEADER_SHIFT: u16 = 4;
const LEADER_MASK: u16 = 15;
/// Release 0.1.8 may set this bit in the field of the last entry. It means nothing.
const IGNORED: u64 = 1 << 62;

impl HistoryNotice {
    /// Adds the notice to the encoding of `message`, if that kind of message has one.
    pub(crate) fn write(self, message: &Message, wire: &mut ControlDatagram) {
        let record = self.record.unwrap_or_default();
        let is_idle = self.activity < Activity::Serving;
        let mut flags =
            PRESENT | (u16::from(is_idle) * IDLE) | (u16::from(record.has_removed) * HAS_REMOVED);
        match message {
            Message::Lead { .. } => wire.first.set(self.log.end.0),
            Message::Gone { .. } => {
                wire.second.set(self.log.end.0);
                flags |= (self.leader.0 & LEADER_MASK) << LEADER_SHIFT;
            }
            _ => return,
        }
        wire.flags.set(wire.flags.get() | flags);
        wire.instance.set(self.log.entry.0 + 1);
        wire.round.set(record.replaces.map_or(0, Generation::to_u64));
        // Some member votes, so this is never `u32::MAX`, which a receiver would reject.
        wire.last_term.set(u32::from(record.forced.0) << u16::BITS | u32::from(record.outvoted.0));
    }

    /// Tells a receiver that has the history facts to wait for a statement.
    pub(crate) fn promise_facts(message: &Message, wire: &mut ControlDatagram) {
        if matches!(message, Message::Lead { .. } | Message::Gone { .. }) {
            wire.flags.set(wire.flags.get() | MAY_HAVE_FACTS);
        }
    }

    /// `bytes` must have a notice.
    pub(crate) fn promises_facts(bytes: &[u8]) -> bool {
        ControlDatagram::ref_from_bytes(bytes).is_ok_and(|it| it.flags.get() & MAY_HAVE_FACTS != 0)
    }

    /// The notice in `bytes`, which encode `envelope`.
    pub(crate) fn read(envelope: &Envelope, bytes: &[u8]) -> Option<Self> {
        let wire = ControlDatagram::ref_from_bytes(bytes).ok()?;
        let flags = wire.flags.get();
        if flags & PRESENT == 0 {
            return None;
        }
        let (leader, end) = match envelope.message {
            Message::Lead { .. } => (envelope.from, wire.first),
            Message::Gone { .. } => (NodeId(flags >> LEADER_SHIFT & LEADER_MASK), wire.second),
            _ => return None,
        };
        let entry = (wire.instance.get() & !IGNORED).checked_sub(1)?;
        let replaces = wire.round.get();
        let record = Record {
            replaces: (replaces != 0).then(|| Generation::from_u64(replaces)),
            forced: Nodes((wire.last_term.get() >> u16::BITS) as u16),
            outvoted: Nodes(wire.last_term.get() as u16),
            has_removed: flags & HAS_REMOVED != 0,
        };
        let log = Holding {
            generation: envelope.leadership.generation,
            entry: Sequence(entry),
            end: Position(end.get()),
        };
        let activity = if flags & IDLE == 0 { Activity::Serving } else { Activity::Idle };
        Some(Self { leader, log, activity, record: Some(record) })
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;
    use crate::admission::GroupConstants;
    use quorate_base::types::{GroupId, Leadership, Term};

    const OLD: Generation = Generation { counter: 1, random: 5 };
    const NEW: Generation = Generation { counter: 2, random: 1 };
    const LEAD: Message = Message::Lead { founder: None, covers: true };

    fn encoded(message: Message) -> (Envelope, ControlDatagram) {
        let leadership = Leadership { generation: NEW, term: Term(3) };
        let envelope = Envelope { from: NodeId(1), leadership, message };
        (envelope, envelope.encode(GroupId(1), &GroupConstants::from_fn(|_| 0)))
    }

    #[test]
    fn notice_crosses_the_wire_and_leaves_the_message_as_it_is() {
        let record = Some(Record {
            replaces: Some(OLD),
            forced: Nodes(0xffff),
            outvoted: Nodes(0x8001),
            has_removed: true,
        });
        let log = Holding { generation: NEW, entry: Sequence(7), end: Position(640) };
        let gone = Message::Gone { list: Sequence(4) };
        for (message, leader, activity) in
            [(LEAD, 1, Activity::Serving), (gone, 15, Activity::Idle)]
        {
            let notice = HistoryNotice { leader: NodeId(leader), log, activity, record };
            let (envelope, mut wire) = encoded(message);
            notice.write(&message, &mut wire);
            assert_eq!(HistoryNotice::read(&envelope, wire.as_bytes()), Some(notice));
            wire.instance.set(wire.instance.get() | IGNORED);
            assert_eq!(HistoryNotice::read(&envelope, wire.as_bytes()), Some(notice));
            assert_eq!(Envelope::decode(wire.as_bytes(), GroupId(1)).unwrap().0, envelope);
        }
        for message in [LEAD, gone] {
            let (envelope, wire) = encoded(message);
            assert_eq!(HistoryNotice::read(&envelope, wire.as_bytes()), None);
        }
    }
}
