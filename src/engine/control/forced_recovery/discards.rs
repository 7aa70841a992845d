//! Tells the leader what a member has discarded, so that the leader's events show what a recovery has
//! lost. The member repeats its report until the leader sends it back.

use zerocopy::{FromBytes, FromZeros};

use crate::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, is_ours};
use crate::output::{Output, Outputs, Record, Report};
use quorate_base::generations::Discarded;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Generation, GroupId, Nanos, NodeId, Sequence};

const KIND_DISCARD: u8 = 36;
const FLAG_WHOLE_LOG: u16 = 1;
const FLAG_RECEIPT: u16 = 2;
const REPEAT_NS: u64 = 500 * Nanos::MILLISECOND;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiscardReport {
    discarded: Discarded,
    is_receipt: bool,
}

impl DiscardReport {
    pub(crate) fn encode(&self, group: GroupId, from: NodeId) -> ControlDatagram {
        let Discarded { generation, first, last, commands, is_whole_log } = self.discarded;
        let flags = (u16::from(is_whole_log) * FLAG_WHOLE_LOG)
            | (u16::from(self.is_receipt) * FLAG_RECEIPT);
        ControlDatagram {
            magic: CONTROL_MAGIC.into(),
            version: CONTROL_VERSION,
            kind: KIND_DISCARD,
            node: from.0.into(),
            flags: flags.into(),
            group: group.0.into(),
            generation: generation.to_u64().into(),
            first: first.0.into(),
            second: last.0.into(),
            round: commands.into(),
            ..ControlDatagram::new_zeroed()
        }
    }

    /// The sender and its report. `None` for other kinds, versions and groups.
    pub(crate) fn decode(bytes: &[u8], group: GroupId) -> Option<(NodeId, Self)> {
        let wire = ControlDatagram::ref_from_bytes(bytes).ok()?;
        let discarded = Discarded {
            generation: Generation::from_u64(wire.generation.get()),
            first: Sequence(wire.first.get()),
            last: Sequence(wire.second.get()),
            commands: wire.round.get(),
            is_whole_log: wire.flags.get() & FLAG_WHOLE_LOG != 0,
        };
        let report = Self { discarded, is_receipt: wire.flags.get() & FLAG_RECEIPT != 0 };
        (wire.kind == KIND_DISCARD && is_ours(bytes, group))
            .then_some((NodeId(wire.node.get()), report))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Discards {
    unreported: Option<Discarded>,
    send_at: Nanos,
    /// By node id: the last report, so that a repeated one causes no second event.
    received: [Option<Discarded>; NODES_MAX],
}

impl Discards {
    pub(crate) fn new(unreported: Option<Discarded>) -> Self {
        Self { unreported, ..Self::default() }
    }

    /// The report for the leader, if one is due.
    pub(crate) fn due(&mut self, now: Nanos) -> Option<DiscardReport> {
        let discarded = self.unreported.filter(|_| now >= self.send_at)?;
        self.send_at = now.plus(REPEAT_NS);
        Some(DiscardReport { discarded, is_receipt: false })
    }

    /// Returns the receipt for a report.
    pub(crate) fn receive(
        &mut self,
        node: NodeId,
        DiscardReport { discarded, is_receipt }: DiscardReport,
        outputs: &mut Outputs,
    ) -> Option<DiscardReport> {
        if is_receipt {
            self.unreported.take_if(|own| *own == discarded)?;
            outputs.push(Output::Store(Record::DiscardReported));
            return None;
        }
        if self.received.get_mut(usize::from(node.0))?.replace(discarded) != Some(discarded) {
            outputs.report(Report::MemberDiscarded { node, discarded });
        }
        Some(DiscardReport { discarded, is_receipt: true })
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;

    #[test]
    fn report_is_repeated_until_its_receipt_and_causes_one_event() {
        let generation = Generation { counter: 1, random: 2 };
        let discarded = Discarded {
            generation,
            first: Sequence(3),
            last: Sequence(9),
            commands: 5,
            is_whole_log: true,
        };
        let mut member = Discards::new(Some(discarded));
        let mut leader = Discards::default();
        let mut outputs = Outputs::default();
        let receipts = [0, REPEAT_NS].map(|ns| {
            let wire = member.due(Nanos(ns)).unwrap().encode(GroupId(1), NodeId(2));
            let (node, report) = DiscardReport::decode(wire.as_bytes(), GroupId(1)).unwrap();
            leader.receive(node, report, &mut outputs).unwrap()
        });
        assert_eq!(member.receive(NodeId(0), receipts[1], &mut outputs), None);
        assert_eq!(member.due(Nanos(9 * REPEAT_NS)), None);
        let event = Report::MemberDiscarded { node: NodeId(2), discarded };
        assert!(matches!(outputs.pop(), Some(Output::Report(found)) if found == event));
        assert!(matches!(outputs.pop(), Some(Output::Store(Record::DiscardReported))));
    }
}
