//! The datagram in which a node describes its history to a node of another one, and answers what
//! that node has said. Only a node whose log has the facts sends it.

use zerocopy::{FromBytes, FromZeros};

use super::rule::Side;
use crate::admission::GroupConstants;
use crate::forced_recovery::precedence::Nodes;
use crate::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, is_ours};
use quorate_base::frame::history::{Findings, Summary};
use quorate_base::generations::Holding;
use quorate_base::types::{GroupId, NodeId, Position, Sequence, Timestamp};

const KIND_STATEMENT: u8 = 44;
const _: () = assert!(Summary::WORDS <= GroupConstants::COUNT);

/// See the [module](self). [`Side`] describes the fields that it has too.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // independent facts
pub struct Statement {
    pub(crate) log: Summary,
    /// The log's last entry, and its end.
    pub(crate) entry: Sequence,
    pub(crate) end: Position,
    /// The key of the receiver's summary that `findings` are about, or 0.
    pub(crate) about: u64,
    pub(crate) findings: Findings,
    pub(crate) leader: Option<NodeId>,
    pub(crate) voters: Nodes,
    /// The nodes that vote again only on an operator's command.
    pub(crate) outvoted: Nodes,
    /// The sender would vote in its history, were it not for a contest.
    pub(crate) is_willing: bool,
    pub(crate) is_clean: bool,
    pub contests: bool,
    pub counts: bool,
    pub(crate) is_serving: bool,
    pub(crate) has_removed: bool,
    pub(crate) recalls: bool,
    pub(crate) doubts_plan: bool,
    /// The sender's release reads `doubts_plan`.
    pub(crate) heeds_doubts: bool,
    /// The log had the facts from its first entry. After an upgrade, all earlier commands count as one.
    pub(crate) counts_all_commands: bool,
}

impl Statement {
    /// It stops nobody, and only asks for an answer. That must be the answer which the node would get
    /// if it ran, so it includes any doubt about this log's plan.
    #[must_use]
    pub fn of_stopped_node(log: &Summary) -> Self {
        Self { log: *log, heeds_doubts: true, ..Self::default() }
    }

    /// Whether the sender's history has a leader, or is about to elect one.
    #[must_use]
    pub const fn is_healthy(&self) -> bool {
        self.counts && !self.contests
    }

    /// The most commands that the log can have after the first `shared` ones.
    pub(crate) const fn commands_after(&self, shared: u64) -> u64 {
        // A log that shares a command also shares all that came before the upgrade.
        if shared > 0 || self.counts_all_commands || self.log.last.id.number == 0 {
            self.log.last.id.number.saturating_sub(shared)
        } else {
            self.entry.0
        }
    }

    pub(crate) const fn holding(&self) -> Holding {
        Holding { generation: self.log.generation, entry: self.entry, end: self.end }
    }

    pub(crate) const fn side(&self, other: &Self) -> Side {
        let remaining = other.voters.0 & !self.outvoted.0;
        Side {
            log: self.log,
            findings: self.findings,
            counts: self.counts,
            is_serving: self.is_serving,
            has_removed: self.has_removed,
            has_taken_votes: 2 * remaining.count_ones() <= other.voters.0.count_ones(),
            recalls: self.recalls,
            doubts_plan: self.doubts_plan,
        }
    }

    /// In the order of their bits.
    const fn flags(&mut self) -> [&mut bool; 11] {
        [
            &mut self.findings.is_named,
            &mut self.is_willing,
            &mut self.is_clean,
            &mut self.contests,
            &mut self.counts,
            &mut self.is_serving,
            &mut self.has_removed,
            &mut self.recalls,
            &mut self.doubts_plan,
            &mut self.heeds_doubts,
            &mut self.counts_all_commands,
        ]
    }

    #[must_use]
    pub fn encode(mut self, group: GroupId, from: NodeId) -> ControlDatagram {
        let flags = self.flags().into_iter().rfold(0, |flags, it| flags << 1 | u16::from(*it));
        let mut wire = ControlDatagram {
            magic: CONTROL_MAGIC.into(),
            version: CONTROL_VERSION,
            kind: KIND_STATEMENT,
            node: from.0.into(),
            flags: flags.into(),
            group: group.0.into(),
            generation: self.about.into(),
            term: self.leader.map_or(u32::MAX, |leader| leader.0.into()).into(),
            last_term: (u32::from(self.voters.0) << u16::BITS | u32::from(self.outvoted.0)).into(),
            first: self.entry.0.into(),
            second: self.end.0.into(),
            instance: self.findings.shared.into(),
            // No plan has the time 0.
            round: self.findings.given_up_until.map_or(0, |until| until.0).into(),
            ..ControlDatagram::new_zeroed()
        };
        for (field, word) in wire.constants.iter_mut().zip(self.log.to_words()) {
            field.set(word);
        }
        wire
    }

    /// The sender and its statement. `None` for other kinds, versions and clusters.
    #[must_use]
    pub fn decode(bytes: &[u8], group: GroupId) -> Option<(NodeId, Self)> {
        let wire = ControlDatagram::ref_from_bytes(bytes).ok()?;
        if wire.kind != KIND_STATEMENT || !is_ours(bytes, group) {
            return None;
        }
        let mut words = wire.constants.iter().map(|word| word.get());
        let mut statement = Self {
            log: Summary::from_words(|| words.next().unwrap_or_default()),
            entry: Sequence(wire.first.get()),
            end: Position(wire.second.get()),
            about: wire.generation.get(),
            findings: Findings {
                shared: wire.instance.get(),
                given_up_until: Some(Timestamp(wire.round.get())).filter(|until| until.0 > 0),
                ..Findings::default()
            },
            leader: u16::try_from(wire.term.get()).ok().map(NodeId),
            voters: Nodes((wire.last_term.get() >> u16::BITS) as u16),
            outvoted: Nodes(wire.last_term.get() as u16),
            ..Self::default()
        };
        for (bit, flag) in statement.flags().into_iter().enumerate() {
            *flag = wire.flags.get() >> bit & 1 == 1;
        }
        Some((NodeId(wire.node.get()), statement))
    }
}
