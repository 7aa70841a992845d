//! Everything that one control datagram can carry: an election message with the sender's
//! configuration and release, a message about skipped entries, a limit on the log's growth, a
//! node's room, a notice of a stalled core, the report of a discard, a statement about a history, or a
//! node's progress.

use crate::admission::GroupConstants;
use crate::cluster::limits::RoomReport;
use crate::cluster::skip::{SkipMessage, take_skip_count, with_skip_count};
use crate::forced_recovery::discards::DiscardReport;
use crate::forced_recovery::online::Notice;
use crate::forced_recovery::precedence::HistoryNotice;
use crate::history::statement::Statement;
use crate::message::{ControlDatagram, ControlError, Envelope, feature_level};
use crate::monitor::backlog::{decode_limit, encode_limit};
use crate::monitor::stall::StallNotice;
use crate::rollback::MarkReport;
use crate::sites::progress::ProgressReport;
use quorate_base::frame::versions::VersionRange;
use quorate_base::types::{GroupId, NodeId, Timestamp};
use zerocopy::{FromBytes, IntoBytes};

/// A decoded control datagram, without its MAC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::large_enum_variant)] // nearly all datagrams are of the large kind
pub enum Datagram {
    Election(Envelope, Sender),
    Skip(NodeId, SkipMessage),
    /// The sender asks the leader to append at most this many bytes a second.
    IntakeLimit(NodeId, u64),
    /// Only in a group with sites.
    Progress(NodeId, ProgressReport),
    Room(NodeId, RoomReport),
    Stall(NodeId, StallNotice),
    Discard(NodeId, DiscardReport),
    /// Only at feature level 8.
    History(NodeId, Statement),
    /// From feature level 11.
    Mark(NodeId, MarkReport),
}

/// What a node says about itself beside an election message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sender {
    pub(crate) constants: GroupConstants,
    /// How many skipped entries it knows.
    pub(crate) skipped: usize,
    /// Only announcements carry it.
    pub(crate) release: Option<Release>,
    /// Only some messages carry it.
    pub(crate) notice: Option<Notice>,
    /// Only some messages of a member that has a leader carry it.
    pub(crate) history: Option<HistoryNotice>,
    /// With `history`: the notice is only for a receiver that lacks the history facts.
    pub(crate) may_have_facts: bool,
}

/// What a node's build supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Release {
    pub(crate) feature_level: u64,
    pub(crate) service_versions: Option<VersionRange>,
    /// The node has stored the marker of a finalized upgrade to `feature_level`.
    pub(crate) finalizing: bool,
}

impl Datagram {
    /// `wall` is the sender's wall clock, which [`ControlDatagram::clock`] reads.
    #[must_use]
    pub fn encode(&self, group: GroupId, wall: Timestamp) -> ControlDatagram {
        match *self {
            Self::Skip(from, message) => message.encode(group, from),
            Self::Progress(from, report) => report.encode(group, from),
            Self::Room(from, report) => report.encode(group, from),
            Self::Stall(from, notice) => notice.encode(group, from),
            Self::Discard(from, report) => report.encode(group, from),
            Self::History(from, statement) => statement.encode(group, from),
            Self::Mark(from, report) => report.encode(group, from),
            Self::IntakeLimit(from, limit) => encode_limit(group, from, limit),
            Self::Election(envelope, sender) => {
                let Sender { constants, skipped, release, notice, history, may_have_facts } =
                    sender;
                let mut wire = with_skip_count(envelope.encode(group, &constants), skipped);
                if let Some(release) = release
                    && let Some(versions) = release.service_versions
                {
                    wire = wire.with_release(release.feature_level, versions, release.finalizing);
                }
                if let Some(notice) = notice {
                    notice.write(&envelope.message, &mut wire);
                }
                if let Some(history) = history {
                    history.write(&envelope.message, &mut wire);
                    if may_have_facts {
                        HistoryNotice::promise_facts(&envelope.message, &mut wire);
                    }
                }
                wire.with_clock(wall)
            }
        }
    }

    pub fn decode(bytes: &[u8], group: GroupId) -> Result<Self, ControlError> {
        if let Some((from, message)) = SkipMessage::decode(bytes, group) {
            return Ok(Self::Skip(from, message));
        }
        if let Some((from, limit)) = decode_limit(bytes, group) {
            return Ok(Self::IntakeLimit(from, limit));
        }
        if let Some((from, report)) = ProgressReport::decode(bytes, group) {
            return Ok(Self::Progress(from, report));
        }
        if let Some((from, report)) = RoomReport::decode(bytes, group) {
            return Ok(Self::Room(from, report));
        }
        if let Some((from, notice)) = StallNotice::decode(bytes, group) {
            return Ok(Self::Stall(from, notice));
        }
        if let Some((from, report)) = DiscardReport::decode(bytes, group) {
            return Ok(Self::Discard(from, report));
        }
        if let Some((from, statement)) = Statement::decode(bytes, group) {
            return Ok(Self::History(from, statement));
        }
        if let Some((from, report)) = MarkReport::decode(bytes, group) {
            return Ok(Self::Mark(from, report));
        }
        let mut wire = ControlDatagram::read_from_bytes(bytes).ok();
        let skipped = wire.as_mut().map_or(0, take_skip_count);
        let bytes = wire.as_ref().map_or(bytes, IntoBytes::as_bytes);
        let (envelope, constants) = Envelope::decode(bytes, group)?;
        let release = feature_level(bytes).map(|feature_level| Release {
            feature_level,
            service_versions: ControlDatagram::versions(bytes),
            finalizing: ControlDatagram::is_finalizing(bytes),
        });
        let notice = Notice::read(&envelope.message, bytes);
        let history = HistoryNotice::read(&envelope, bytes);
        let may_have_facts = history.is_some() && HistoryNotice::promises_facts(bytes);
        Ok(Self::Election(
            envelope,
            Sender { constants, skipped, release, notice, history, may_have_facts },
        ))
    }

    /// The node that the datagram claims to come from.
    #[must_use]
    pub const fn sender(&self) -> NodeId {
        match *self {
            Self::Election(Envelope { from, .. }, _)
            | Self::Skip(from, _)
            | Self::Progress(from, _)
            | Self::Room(from, _)
            | Self::Stall(from, _)
            | Self::Discard(from, _)
            | Self::History(from, _)
            | Self::Mark(from, _)
            | Self::IntakeLimit(from, _) => from,
        }
    }
}

#[cfg(test)]
mod tests {
    use core::mem::discriminant;
    use std::collections::HashSet;

    use super::*;
    use crate::message::{CONTROL_MAGIC, CONTROL_VERSION};
    use quorate_base::prng::Prng;
    use zerocopy::FromZeros;

    const GROUP: GroupId = GroupId(5);

    /// Each field is zero, small or large, because many decoders treat those differently.
    fn drawn(random: &mut Prng, kind: u8) -> ControlDatagram {
        let mut wire = ControlDatagram::new_zeroed();
        for word in wire.as_mut_bytes().chunks_mut(size_of::<u64>()) {
            let value = random.next_u64() & [0, 0xff, u64::MAX][random.below(3) as usize];
            word.copy_from_slice(&value.to_le_bytes()[..word.len()]);
        }
        wire.magic.set(CONTROL_MAGIC);
        wire.version = CONTROL_VERSION;
        wire.kind = kind;
        wire.group.set(GROUP.0);
        wire.node.set(random.below(16) as u16);
        wire.flags.set(random.next_u64() as u16 >> random.below(16));
        wire
    }

    #[test]
    fn datagrams_of_every_kind_cross_the_wire_unchanged_and_only_within_their_group() {
        let mut random = Prng::new(1);
        let mut variants = HashSet::new();
        for kind in (0..64).cycle().take(64 * 400) {
            let bytes = drawn(&mut random, kind);
            let Ok(datagram) = Datagram::decode(bytes.as_bytes(), GROUP) else { continue };
            let wire = datagram.encode(GROUP, Timestamp(0));
            assert_eq!(Datagram::decode(wire.as_bytes(), GROUP), Ok(datagram));
            assert_eq!(datagram.sender().0, bytes.node.get());
            let foreign = Datagram::decode(wire.as_bytes(), GroupId(6));
            assert_eq!(foreign, Err(ControlError::Group(GROUP)));
            variants.insert(discriminant(&datagram));
        }
        assert_eq!(variants.len(), 9);
    }
}
