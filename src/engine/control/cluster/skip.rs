//! Decides whether an entry may be skipped, from what the members have reported.
//!
//! A member that reports a pause stays paused, across restarts, until it finds a resolution at or
//! above the position that it has searched to. The leader appends the skip record exactly at that
//! position. So if the record commits, every member meets it before it can apply the entry, however
//! old its report is.

use zerocopy::{FromBytes, FromZeros};

use crate::admission::Constant;
use crate::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram};
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::skip::FEW_SKIPPED_MAX;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::Generation;
use quorate_base::types::{Chain, GroupId, NodeId, Position, Sequence};

const KIND_PAUSED: u8 = 15;
const KIND_SKIPPED: u8 = 16;
const KIND_APPLIED: u8 = 49;
const FLAG_UNAPPLIED: u16 = 1;
const FLAG_SKIPPABLE: u16 = 2;
const FLAG_AUTOMATIC: u16 = 4;
/// The top seven flag bits of all other kinds hold the number of skipped entries that the sender knows.
const COUNT_SHIFT: u16 = 9;
/// The rest of that number is in the upper half of this constant, whose value is a CRC-32C.
const COUNT_WORD: usize = Constant::Service as usize;

/// A paused member's report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PauseReport {
    pub(crate) entry: EntryId,
    /// The member has proof that it never applied the entry, in any run.
    pub(crate) unapplied: bool,
    pub(crate) skippable: bool,
    /// Its committed log has no resolution below this position; 0 until it has reached the entry.
    pub(crate) searched: Position,
    /// It has paused by itself after a panic, and asks whether a member of this generation has applied the entry.
    pub(crate) automatic: Option<Generation>,
}

/// The control messages about skipping.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SkipMessage {
    Paused(PauseReport),
    /// A committed record skips this entry.
    Skipped(EntryId),
    /// The sender has applied this entry, so it can never be skipped.
    Applied(EntryId),
}

impl SkipMessage {
    pub(crate) fn encode(self, group: GroupId, from: NodeId) -> ControlDatagram {
        let mut wire = ControlDatagram::new_zeroed();
        (wire.magic, wire.version) = (CONTROL_MAGIC.into(), CONTROL_VERSION);
        (wire.group, wire.node) = (group.0.into(), from.0.into());
        let (kind, entry) = match self {
            Self::Skipped(entry) => (KIND_SKIPPED, entry),
            Self::Applied(entry) => (KIND_APPLIED, entry),
            Self::Paused(report) => {
                let unapplied = u16::from(report.unapplied) * FLAG_UNAPPLIED;
                let automatic = u16::from(report.automatic.is_some()) * FLAG_AUTOMATIC;
                wire.flags
                    .set(unapplied + automatic + u16::from(report.skippable) * FLAG_SKIPPABLE);
                wire.generation.set(report.automatic.map_or(0, Generation::to_u64));
                wire.round.set(report.searched.0);
                (KIND_PAUSED, report.entry)
            }
        };
        wire.kind = kind;
        wire.first.set(entry.position.0);
        wire.second.set(entry.sequence.0);
        wire.instance.set(entry.checksum.0.into());
        wire
    }

    /// The sender and its message. `None` for other kinds, versions and groups.
    pub(crate) fn decode(bytes: &[u8], group: GroupId) -> Option<(NodeId, Self)> {
        let wire = ControlDatagram::ref_from_bytes(bytes).ok()?;
        let entry = EntryId {
            sequence: Sequence(wire.second.get()),
            position: Position(wire.first.get()),
            checksum: Chain(wire.instance.get().try_into().ok()?),
        };
        let message = match wire.kind {
            KIND_SKIPPED => Self::Skipped(entry),
            KIND_APPLIED => Self::Applied(entry),
            KIND_PAUSED => Self::Paused(PauseReport {
                entry,
                unapplied: wire.flags.get() & FLAG_UNAPPLIED != 0,
                skippable: wire.flags.get() & FLAG_SKIPPABLE != 0,
                searched: Position(wire.round.get()),
                automatic: (wire.flags.get() & FLAG_AUTOMATIC != 0)
                    .then(|| Generation::from_u64(wire.generation.get())),
            }),
            _ => return None,
        };
        crate::message::is_ours(bytes, group).then_some((NodeId(wire.node.get()), message))
    }
}

/// Adds the number of skipped entries that the sender knows.
pub(crate) fn with_skip_count(mut wire: ControlDatagram, count: usize) -> ControlDatagram {
    wire.flags.set(wire.flags.get() | ((count & FEW_SKIPPED_MAX) as u16) << COUNT_SHIFT);
    wire.constants[COUNT_WORD] |= ((count / (FEW_SKIPPED_MAX + 1)) as u64) << 32;
    wire
}

/// Removes the number of skipped entries that the sender of a datagram knows, and returns it.
pub(crate) fn take_skip_count(wire: &mut ControlDatagram) -> usize {
    let upper = wire.constants[COUNT_WORD].get() >> 32;
    wire.constants[COUNT_WORD] &= u64::from(u32::MAX);
    upper as usize * (FEW_SKIPPED_MAX + 1) + usize::from(wire.flags.get() >> COUNT_SHIFT)
}

/// Why an entry is not skipped, or a pause is not cancelled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SkipRefusal {
    #[error("the cluster has already skipped {0} entries, which is the limit")]
    Full(usize),
    #[error(
        "node {0} has not reported a pause before this entry; stop it, run `quorate skip --pause` \
         for it, and start it"
    )]
    NotPaused(NodeId),
    #[error(
        "node {0} cannot rule out that it has applied this entry, so a client may have seen the \
         result; fix the service instead, and run `quorate skip --cancel`"
    )]
    MayHaveApplied(NodeId),
    #[error("node {0} has not reached this entry in its committed log; check the entry's name")]
    NotReached(NodeId),
    #[error("only a command, a timer, or the opening or closing of a session can be skipped")]
    Kind,
    #[error("node {0} has not caught up with the leader's log")]
    Behind(NodeId),
    #[error(
        "no running member is paused before this entry; compare it with `paused_before` in \
         `quorate status`, and start a paused node that is stopped"
    )]
    NothingToCancel,
}

impl SkipRefusal {
    /// Whether asking again may succeed without an operator's help.
    pub const fn may_pass(self) -> bool {
        matches!(
            self,
            Self::NotPaused(_) | Self::NotReached(_) | Self::Behind(_) | Self::NothingToCancel
        )
    }
}

/// The latest report of each node.
#[derive(Clone, Debug, Default)]
pub(crate) struct PauseReports([Option<PauseReport>; NODES_MAX]);

impl PauseReports {
    pub(crate) fn hear(&mut self, node: NodeId, report: PauseReport) {
        if let Some(slot) = self.0.get_mut(usize::from(node.0)) {
            *slot = Some(report);
        }
    }

    /// Whether a node has reported a pause before `entry`, which the leader may then cancel.
    pub(crate) fn allow_cancel(&self, entry: EntryId) -> Result<(), SkipRefusal> {
        let is_paused = self.0.iter().flatten().any(|report| report.entry == entry);
        if is_paused { Ok(()) } else { Err(SkipRefusal::NothingToCancel) }
    }

    /// Whether the leader may append a skip record at `tail`. `members` has every voter and
    /// observer.
    pub(crate) fn allow(
        &self,
        entry: EntryId,
        tail: Position,
        members: &[NodeId],
    ) -> Result<(), SkipRefusal> {
        let check = |node: NodeId| {
            let report = self.0.get(usize::from(node.0)).copied().flatten();
            match report.filter(|report| report.entry == entry) {
                None => Some(SkipRefusal::NotPaused(node)),
                Some(report) if !report.unapplied => Some(SkipRefusal::MayHaveApplied(node)),
                Some(report) if report.searched.0 == 0 => Some(SkipRefusal::NotReached(node)),
                Some(report) if !report.skippable => Some(SkipRefusal::Kind),
                Some(report) if report.searched != tail => Some(SkipRefusal::Behind(node)),
                Some(_) => None,
            }
        };
        let refusals = members.iter().copied().filter_map(check);
        // Of the temporary refusals, only a missing pause needs the operator.
        let rank = |it: &SkipRefusal| (it.may_pass(), !matches!(it, SkipRefusal::NotPaused(_)));
        refusals.min_by_key(rank).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::IntoBytes;

    use super::*;

    const ENTRY: EntryId =
        EntryId { sequence: Sequence(7), position: Position(640), checksum: Chain(9) };
    const TAIL: Position = Position(1024);
    const GOOD: PauseReport = PauseReport {
        entry: ENTRY,
        unapplied: true,
        skippable: true,
        searched: TAIL,
        automatic: None,
    };

    #[test]
    fn entry_is_skipped_only_if_every_member_confirms_at_the_leaders_tail() {
        let (members, last) = ([0, 1, 2].map(NodeId), NodeId(2));
        let mut reports = PauseReports::default();
        for node in [0, 1, 3] {
            reports.hear(NodeId(node), GOOD);
        }
        assert_eq!(reports.allow(ENTRY, TAIL, &members), Err(SkipRefusal::NotPaused(last)));
        let other = EntryId { checksum: Chain(8), ..ENTRY };
        for (report, expected) in [
            (PauseReport { entry: other, ..GOOD }, Err(SkipRefusal::NotPaused(last))),
            (PauseReport { unapplied: false, ..GOOD }, Err(SkipRefusal::MayHaveApplied(last))),
            (PauseReport { searched: Position(0), ..GOOD }, Err(SkipRefusal::NotReached(last))),
            (PauseReport { skippable: false, ..GOOD }, Err(SkipRefusal::Kind)),
            (PauseReport { searched: Position(992), ..GOOD }, Err(SkipRefusal::Behind(last))),
            (PauseReport { searched: Position(1056), ..GOOD }, Err(SkipRefusal::Behind(last))),
            (GOOD, Ok(())),
        ] {
            reports.hear(last, report);
            assert_eq!(reports.allow(ENTRY, TAIL, &members), expected);
        }
    }

    #[test]
    fn final_refusal_is_named_before_one_that_may_pass() {
        let mut reports = PauseReports::default();
        reports.hear(NodeId(1), PauseReport { unapplied: false, ..GOOD });
        let refusal = reports.allow(ENTRY, TAIL, &[NodeId(0), NodeId(1)]);
        assert_eq!(refusal, Err(SkipRefusal::MayHaveApplied(NodeId(1))));
    }

    #[test]
    fn member_that_is_not_paused_is_named_before_one_that_is_catching_up() {
        let mut reports = PauseReports::default();
        reports.hear(NodeId(0), PauseReport { searched: Position(992), ..GOOD });
        let refusal = reports.allow(ENTRY, TAIL, &[NodeId(0), NodeId(1)]);
        assert_eq!(refusal, Err(SkipRefusal::NotPaused(NodeId(1))));
    }

    #[test]
    fn messages_round_trip_within_their_group() {
        let unsure =
            PauseReport { unapplied: false, automatic: Some(Generation::from_u64(77)), ..GOOD };
        for message in [
            SkipMessage::Paused(GOOD),
            SkipMessage::Paused(unsure),
            SkipMessage::Skipped(ENTRY),
            SkipMessage::Applied(ENTRY),
        ] {
            let wire = message.encode(GroupId(5), NodeId(2));
            assert_eq!(
                SkipMessage::decode(wire.as_bytes(), GroupId(5)),
                Some((NodeId(2), message))
            );
            assert_eq!(SkipMessage::decode(wire.as_bytes(), GroupId(6)), None);
            for count in [0, 127, 128, 1 << 20] {
                let mut counted = with_skip_count(wire, count);
                assert_eq!(counted.constants == wire.constants, count <= 127);
                assert_eq!(take_skip_count(&mut counted), count);
                assert_eq!(counted.constants, wire.constants);
            }
        }
    }
}
