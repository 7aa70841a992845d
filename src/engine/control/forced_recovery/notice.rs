//! The wire form of a [`HistoryNotice`]. It uses spare fields of a leader's announcement, and of the
//! message that tells a node that it is no member of the sender's history.

use zerocopy::FromBytes;

use super::precedence::{Activity, HistoryNotice, Nodes, Record};
use crate::message::{ControlDatagram, Envelope, Message};
use quorate_base::generations::Holding;
use quorate_base::types::{Generation, NodeId, Position, Sequence};

/// The sender runs release 0.1.5 or later.
const COMPLETE: u16 = 1;
const IDLE: u16 = 2;
const HAS_REMOVED: u16 = 4;
/// The sender does not know that its log lacks the history facts. Releases before 0.1.6 never set it.
const MAY_HAVE_FACTS: u16 = 8;
/// Four bits of the flags hold the leader's id, unless that is the sender.
const LEADER_SHIFT: u16 = 4;
const LEADER_MASK: u16 = 15;
/// Release 0.1.4 reads the field of the last entry as an uptime. This bit makes it the newcomer.
const SENIOR: u64 = 1 << 62;

impl HistoryNotice {
    /// Adds the notice to the encoding of `message`, if that kind of message has one.
    pub(crate) fn write(self, message: &Message, wire: &mut ControlDatagram) {
        let record = self.record.unwrap_or_default();
        let is_idle = self.activity < Activity::Serving;
        let mut flags =
            COMPLETE | (u16::from(is_idle) * IDLE) | (u16::from(record.has_removed) * HAS_REMOVED);
        match message {
            Message::Lead { .. } => wire.first.set(self.log.end.0),
            Message::Gone { .. } => {
                wire.second.set(self.log.end.0);
                flags |= (self.leader.0 & LEADER_MASK) << LEADER_SHIFT;
            }
            _ => return,
        }
        wire.flags.set(wire.flags.get() | flags);
        let is_senior = !is_idle && record.outvoted != Nodes::default();
        wire.instance.set((self.log.entry.0 + 1) | (u64::from(is_senior) * SENIOR));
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
        let is_complete = flags & COMPLETE != 0;
        let (leader, end) = match envelope.message {
            Message::Lead { .. } => (envelope.from, wire.first),
            Message::Gone { .. } if is_complete => {
                (NodeId(flags >> LEADER_SHIFT & LEADER_MASK), wire.second)
            }
            _ => return None,
        };
        let entry = (wire.instance.get() & !SENIOR).checked_sub(1);
        let replaces = wire.round.get();
        let record = Record {
            replaces: (replaces != 0).then(|| Generation::from_u64(replaces)),
            forced: Nodes((wire.last_term.get() >> u16::BITS) as u16),
            outvoted: Nodes(wire.last_term.get() as u16),
            has_removed: flags & HAS_REMOVED != 0,
        };
        let log = Holding {
            generation: envelope.leadership.generation,
            entry: Sequence(entry.filter(|_| is_complete).unwrap_or(0)),
            end: Position(end.get()),
        };
        let activity = if flags & IDLE == 0 { Activity::Serving } else { Activity::Idle };
        Some(Self { leader, log, activity, record: (wire.instance.get() != 0).then_some(record) })
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;
    use crate::admission::GroupConstants;
    use crate::forced_recovery::precedence::{Listener, Verdict};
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
            assert_eq!(Envelope::decode(wire.as_bytes(), GroupId(1)).unwrap().0, envelope);
        }
        let (envelope, wire) = encoded(gone);
        assert_eq!(HistoryNotice::read(&envelope, wire.as_bytes()), None);
    }

    #[test]
    fn release_0_1_4_reads_a_long_uptime_only_from_a_serving_leader_that_has_outvoted_members() {
        const CENTURY_NS: u64 = 100 * 366 * 24 * 3600 * 1_000_000_000;
        let log = Holding { generation: NEW, entry: Sequence(7), end: Position(640) };
        for (activity, outvoted, is_senior) in [
            (Activity::Serving, Nodes(6), true),
            (Activity::Serving, Nodes(0), false),
            (Activity::Idle, Nodes(6), false),
            (Activity::Idle, Nodes(0), false),
        ] {
            let record = Some(Record { outvoted, ..Record::default() });
            let (_, mut wire) = encoded(LEAD);
            HistoryNotice { leader: NodeId(1), log, activity, record }.write(&LEAD, &mut wire);
            assert_eq!(wire.instance.get() > CENTURY_NS, is_senior, "{activity:?} {outvoted:?}");
        }
    }

    #[test]
    fn leader_of_an_older_release_stops_what_it_has_replaced() {
        let listener = Listener {
            node: NodeId(0),
            leader: Some(NodeId(0)),
            log: Holding { generation: OLD, ..Holding::default() },
            activity: Activity::Serving,
            record: Record::default(),
            is_recalled: false,
        };
        // Release 0.1.3 sends neither field, and 0.1.4 an uptime and what it replaces.
        for (uptime, replaces, verdict) in [
            (0, 0, Verdict::Leave(NEW)),
            (9, OLD.to_u64(), Verdict::Leave(NEW)),
            (9, 0, Verdict::GoOn),
        ] {
            let (envelope, mut wire) = encoded(LEAD);
            wire.instance.set(uptime);
            wire.round.set(replaces);
            let notice = HistoryNotice::read(&envelope, wire.as_bytes()).unwrap();
            assert_eq!((listener.verdict(&notice), notice.log.entry), (verdict, Sequence(0)));
        }
    }
}
