//! The datagram in which two members compare their progress.

use zerocopy::{FromBytes, FromZeros};

use crate::message::{CONTROL_MAGIC, CONTROL_VERSION, ControlDatagram, is_ours};
use quorate_base::peer_notes::{PeerMark, Progress};
use quorate_base::types::{Generation, GroupId, Incarnation, NodeId, Position};

const KIND_MARK: u8 = 48;

const IS_CLEAN: u16 = 1;
const ASKS: u16 = 2;
const LEAVES: u16 = 4;
const HAS_STORED: u16 = 8;
const IS_SET_BACK: u16 = 16;

/// What one member tells another about itself, and about the receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // independent flags
pub struct MarkReport {
    pub(super) mark: PeerMark,
    /// What the sender's process found on its disk at its start.
    pub(super) found: Progress,
    /// The sender claims to have everything that it has acknowledged.
    pub(super) is_clean: bool,
    /// The sender waits for an answer.
    pub(super) asks: bool,
    /// The sender is about to stop, and asks the receiver to raise its count first.
    pub(super) leaves: bool,
    /// The receiver's process that the next two fields are about, or 0.
    pub(super) examined: u64,
    /// The sender has raised its count since that process said that it leaves.
    pub(super) has_stored: bool,
    /// That process has less than the sender remembers of this incarnation.
    pub(super) set_back: Option<Incarnation>,
}

impl MarkReport {
    pub(crate) fn encode(&self, group: GroupId, from: NodeId) -> ControlDatagram {
        let flags = [
            (self.is_clean, IS_CLEAN),
            (self.asks, ASKS),
            (self.leaves, LEAVES),
            (self.has_stored, HAS_STORED),
            (self.set_back.is_some(), IS_SET_BACK),
        ];
        let mut wire = ControlDatagram {
            magic: CONTROL_MAGIC.into(),
            version: CONTROL_VERSION,
            kind: KIND_MARK,
            node: from.0.into(),
            flags: flags
                .into_iter()
                .map(|(is_set, bit)| u16::from(is_set) * bit)
                .sum::<u16>()
                .into(),
            group: group.0.into(),
            generation: self.mark.generation.to_u64().into(),
            term: self.mark.incarnation.0.into(),
            last_term: self.set_back.map_or(0, |seen| seen.0).into(),
            first: self.mark.progress.count.into(),
            second: self.mark.progress.position.0.into(),
            instance: self.mark.instance.into(),
            round: self.examined.into(),
            ..ControlDatagram::new_zeroed()
        };
        wire.constants[0].set(self.found.count);
        wire.constants[1].set(self.found.position.0);
        wire
    }

    /// The sender and its report. `None` for other kinds, versions and clusters.
    pub(crate) fn decode(bytes: &[u8], group: GroupId) -> Option<(NodeId, Self)> {
        let wire = ControlDatagram::ref_from_bytes(bytes).ok();
        let wire = wire.filter(|wire| wire.kind == KIND_MARK && is_ours(bytes, group))?;
        let has = |bit: u16| wire.flags.get() & bit != 0;
        let report = Self {
            mark: PeerMark {
                instance: wire.instance.get(),
                incarnation: Incarnation(wire.term.get()),
                generation: Generation::from_u64(wire.generation.get()),
                progress: Progress {
                    count: wire.first.get(),
                    position: Position(wire.second.get()),
                },
            },
            found: Progress {
                count: wire.constants[0].get(),
                position: Position(wire.constants[1].get()),
            },
            is_clean: has(IS_CLEAN),
            asks: has(ASKS),
            leaves: has(LEAVES),
            examined: wire.round.get(),
            has_stored: has(HAS_STORED),
            set_back: has(IS_SET_BACK).then(|| Incarnation(wire.last_term.get())),
        };
        Some((NodeId(wire.node.get()), report))
    }

    /// Whether the sender's disk has less than it had at `earlier`, without its knowledge. A node that knows
    /// of a loss begins another incarnation.
    pub(super) fn is_behind(&self, earlier: &PeerMark) -> bool {
        if !self.is_clean
            || self.mark.instance == earlier.instance
            || self.mark.generation != earlier.generation
        {
            return false;
        }
        let has_less = self.found.count < earlier.progress.count
            || self.found.position < earlier.progress.position;
        self.mark.incarnation < earlier.incarnation
            || (self.mark.incarnation == earlier.incarnation && has_less)
    }
}
