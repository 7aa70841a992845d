//! Messages between control threads: small unicast datagrams that are idempotent and resent.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::admission::GroupConstants;
use crate::monitor::disk::DiskState;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::frame::versions::VersionRange;
use quorate_base::link::Recency;
use quorate_base::types::{
    Generation, GroupId, Incarnation, Leadership, NodeId, Position, Sequence, Tail, Term,
};

/// First two bytes of every control datagram: "Qc".
pub const CONTROL_MAGIC: u16 = u16::from_le_bytes(*b"Qc");
/// Version of the control protocol.
pub const CONTROL_VERSION: u8 = 4;
/// The size of every control datagram.
pub const CONTROL_BYTES: usize = 64 + 8 * GroupConstants::COUNT;

/// A control message. "The header" is the leadership in its `Envelope`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Message {
    /// A periodic status report. The header has the leadership of the sender's role, or else its current term.
    Announce(Announce),
    /// The sender leads the leadership in the header, and the receiver should follow it.
    Lead {
        /// The receiver's incarnation in the bootstrap election that the sender won, if any. A node that was
        /// wiped since has another incarnation and is no founder.
        founder: Option<Incarnation>,
        /// The sender continued alone as the designated primary, so it has every committed entry.
        covers: bool,
    },
    /// The sender follows the leadership in the header.
    Following {
        /// The sender's process instance. The message says nothing about a later instance.
        instance: u64,
    },
    /// The sender's state after `sequence` has this hash.
    StateHash {
        /// Last applied entry.
        sequence: Sequence,
        /// The hash of the service state.
        hash: u64,
    },
    /// A pre-vote request. It changes no term and binds no one.
    Canvass {
        /// The sender's pre-vote round.
        round: u64,
    },
    /// A pre-vote response. The header has the sender's current term.
    Opinion(PreVoteReply),
    /// Raft's `RequestVote`, for the leadership in the header.
    VoteRequest {
        /// The candidate's last log position after its fence.
        recency: Recency,
        /// The candidate's process instance.
        instance: u64,
        /// The old leader asked for this election, so the receiver may vote although it has a live leader.
        transfer: bool,
        /// The receiver's last announced process instance; 0 if unknown. A stateless node answers only requests
        /// for its own instance, because an earlier one may have bootstrapped the cluster.
        asked: u64,
    },
    /// The answer to a vote request. The header has the sender's current term, which for a granted vote is
    /// the requested one.
    Vote {
        /// The vote is granted. It was decided after the sender's fence and is durable.
        granted: bool,
        /// The candidate's process instance, from the request.
        instance: u64,
        /// The sender's voter status.
        standing: VoterStatus,
        /// The sender's incarnation.
        incarnation: Incarnation,
        /// The log that the vote was granted to. It does not count for an older one: a restarted candidate may have lost entries.
        least: Recency,
        /// The sender's process led the term in which that log ends.
        led: bool,
    },
    /// The leader tells the receiver to campaign at once (Raft's `TimeoutNow`).
    Stand,
    /// The leader prepares a transfer to `candidate`. The receiver durably reserves its vote in `term` and
    /// keeps following. No other node can get that vote, and `candidate` does not have it yet.
    Reserve {
        /// The next term, in the same generation.
        term: Term,
        /// The target of the transfer.
        candidate: NodeId,
    },
    /// The sender's reservation is durable.
    Reserved {
        /// The reserved term.
        term: Term,
    },
    /// The sender won the bootstrap election in the header, but may not have announced itself as leader.
    /// A receiver that voted for it there is a founder.
    Founded,
    /// The receiver is no member of the sender's history: it was removed, which is only advisory, or
    /// it is in another generation.
    Gone {
        /// The entry that holds the list with its removal, or 0.
        list: Sequence,
    },
    /// The leader readmits the receiver as a clean voter. The receiver has synced its log up to `needed`, and
    /// an entry that this leader appended after the receiver's return has committed.
    Readmit {
        /// The incarnation of the receiver that is readmitted.
        incarnation: Incarnation,
        /// The end of the leader's log when the receiver returned.
        needed: Position,
    },
}

impl Message {
    /// Whether the message comes from a pre-candidate, candidate or leader. Such a message is checked by its
    /// generation, even if the sender is not on the member list.
    #[must_use]
    pub const fn is_of_candidate(&self) -> bool {
        matches!(
            self,
            Self::Canvass { .. } | Self::Lead { .. } | Self::VoteRequest { transfer: false, .. }
        )
    }

    /// Whether the header reports the sender's own current term.
    #[must_use]
    pub const fn is_about_promise(&self) -> bool {
        matches!(
            self,
            Self::Announce(_) | Self::Canvass { .. } | Self::Opinion(_) | Self::Vote { .. }
        )
    }
}

/// Voter status: whether a node still has everything that it acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum VoterStatus {
    /// The node has lost nothing. Its vote counts towards a majority.
    #[default]
    Clean,
    /// The node may have lost entries that it acknowledged from memory. Its vote counts only in a unanimous election.
    Provisional,
    /// The node has no earlier state. Its vote counts only at bootstrap.
    Stateless,
}

impl VoterStatus {
    const fn flags(self) -> u16 {
        match self {
            Self::Clean => 0,
            Self::Provisional => FLAG_PROVISIONAL,
            Self::Stateless => FLAG_STATELESS | FLAG_PROVISIONAL,
        }
    }
    const fn from_flags(flags: u16) -> Self {
        match (flags & FLAG_STATELESS != 0, flags & FLAG_PROVISIONAL != 0) {
            (true, _) => Self::Stateless,
            (false, true) => Self::Provisional,
            (false, false) => Self::Clean,
        }
    }
}

/// A pre-vote response.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct PreVoteReply {
    /// The round of the request.
    pub round: u64,
    /// The sender leads, or has heard its leader within the leader timeout and has no confirmed crash hint.
    pub hears: bool,
    /// The sender has led or followed since its process started, or has stored that a cluster exists
    /// whose log it lacks.
    pub seen_leader: bool,
    /// The sender's voter status.
    pub standing: VoterStatus,
    /// The sender's last log position.
    pub recency: Recency,
    /// The state of the sender's disk.
    pub disk: DiskState,
}

const FLAG_STATELESS: u16 = 1;
const FLAG_PROVISIONAL: u16 = 2;
const FLAG_HEARS: u16 = 4;
/// Only in an announcement, where older releases ignore it.
const FLAG_FINALIZING: u16 = 4;
const FLAG_SEEN_LEADER: u16 = 8;
/// Only in a vote, where older releases ignore it.
const FLAG_LED: u16 = 8;
const FLAG_GRANTED: u16 = 16;
const FLAG_TRANSFER: u16 = 32;
/// Two bits: the sender's disk.
const DISK_SHIFT: u16 = 6;
const FLAG_COVERS: u16 = 256;

/// A node's periodic status report.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Announce {
    /// The sender's voter status.
    pub standing: VoterStatus,
    /// The sender's process instance: a random number drawn at start, never 0.
    pub instance: u64,
    /// The end of the sender's synced log. Peers retain the entries after it. The caller that sends the message sets it.
    pub holds: Position,
    /// The state of the sender's disk.
    pub disk: DiskState,
}

/// The wire form: one fixed layout for all kinds.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct ControlDatagram {
    /// [`CONTROL_MAGIC`].
    pub magic: U16,
    /// [`CONTROL_VERSION`].
    pub version: u8,
    /// 1 announce, 2 lead, 3 following, 4 state hash, 5 canvass, 6 opinion, 7 vote request, 8 vote, 9 stand, 10 readmit,
    /// 11 founded, 12 reserve, 13 reserved, 14 gone, 15 paused, 16 skipped.
    pub kind: u8,
    /// The sender's node id.
    pub node: U16,
    /// 1 stateless, 2 provisional, 4 hears a leader (announce: is finalizing an upgrade), 8 has seen one, 16 granted,
    /// 32 transfer; 64 and 128 the disk: 0 good, 1 low, 2 full, 3 stalled; 256 lead: the sender continued alone as the
    /// designated primary. Lead and gone use their spare flags and fields to describe the sender's history.
    /// From 512 up: the number of skipped entries that the sender knows.
    pub flags: U16,
    /// The cluster's group id.
    pub group: U64,
    /// The generation of the envelope's leadership.
    pub generation: U64,
    /// The term of the envelope's leadership.
    pub term: U32,
    /// Opinion, vote request: term of the sender's last frame. Vote: of the log that it is for.
    /// Announce: the newest service version that the sender can run.
    pub last_term: U32,
    /// Announce: end of the synced log. State hash: sequence. Opinion, vote request, vote: end of the log. Readmit:
    /// position. Reserve, reserved: the reserved term. Gone: sequence.
    pub first: U64,
    /// State hash: hash. Opinion, vote request: generation of the last frame. Lead, vote,
    /// readmit: an incarnation, plus one (0: none). Reserve: the candidate. Announce: the sender's wall clock.
    pub second: U64,
    /// Announce, following, vote request: the sender's instance. Vote: the receiver's. Opinion: the sender's wall clock.
    pub instance: U64,
    /// Canvass, opinion: the round. Vote request: the receiver's instance. Vote: generation of the last frame.
    /// Announce: the sender's highest feature level, and in the upper half the oldest service version that it can run.
    pub round: U64,
    /// The sender's values of the settings that all members must share: see [`GroupConstants`].
    pub constants: [U64; GroupConstants::COUNT],
}

const _: () = assert!(size_of::<ControlDatagram>() == CONTROL_BYTES);

/// A message with its sender and leadership.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Envelope {
    /// The sending node.
    pub from: NodeId,
    /// The leadership that the message refers to. Each kind of message says which that is.
    pub leadership: Leadership,
    /// The payload.
    pub message: Message,
}

/// Why a control datagram is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ControlError {
    /// The magic number, the length or a field is invalid.
    Garbage,
    /// The datagram has this other protocol version.
    Version(u8),
    /// The datagram belongs to this other cluster.
    Group(GroupId),
}

impl Envelope {
    /// Encodes the message with the sender's `constants`.
    #[must_use]
    pub fn encode(&self, group: GroupId, constants: &GroupConstants) -> ControlDatagram {
        let mut wire = ControlDatagram {
            magic: U16::new(CONTROL_MAGIC),
            version: CONTROL_VERSION,
            node: U16::new(self.from.0),
            group: U64::new(group.0),
            generation: U64::new(self.leadership.generation.to_u64()),
            term: U32::new(self.leadership.term.0),
            constants: constants.numbers().map(U64::new),
            ..ControlDatagram::new_zeroed()
        };
        let mut flags = 0;
        wire.kind = match self.message {
            Message::Announce(announce) => {
                flags = announce.standing.flags() | (announce.disk as u16) << DISK_SHIFT;
                wire.instance = U64::new(announce.instance);
                wire.first = U64::new(announce.holds.0);
                wire.round = U64::new(NEWEST_LEVEL);
                1
            }
            Message::Lead { founder, covers } => {
                flags = if covers { FLAG_COVERS } else { 0 };
                wire.second = incarnation_to_wire(founder);
                2
            }
            Message::Following { instance } => {
                wire.instance = U64::new(instance);
                3
            }
            Message::StateHash { sequence, hash } => {
                wire.first = U64::new(sequence.0);
                wire.second = U64::new(hash);
                4
            }
            Message::Canvass { round } => {
                wire.round = U64::new(round);
                5
            }
            Message::Opinion(pre_vote) => {
                flags = pre_vote.standing.flags();
                flags |= if pre_vote.hears { FLAG_HEARS } else { 0 };
                flags |= if pre_vote.seen_leader { FLAG_SEEN_LEADER } else { 0 };
                flags |= (pre_vote.disk as u16) << DISK_SHIFT;
                wire.put_recency(pre_vote.recency);
                wire.round = U64::new(pre_vote.round);
                6
            }
            Message::VoteRequest { recency, instance, transfer, asked } => {
                flags = if transfer { FLAG_TRANSFER } else { 0 };
                wire.put_recency(recency);
                wire.instance = U64::new(instance);
                wire.round = U64::new(asked);
                7
            }
            Message::Vote { granted, instance, standing, incarnation, least, led } => {
                flags = standing.flags() | if granted { FLAG_GRANTED } else { 0 };
                flags |= if led { FLAG_LED } else { 0 };
                wire.put_recency(least);
                (wire.round, wire.second) = (wire.second, incarnation_to_wire(Some(incarnation)));
                wire.instance = U64::new(instance);
                8
            }
            Message::Stand => 9,
            Message::Readmit { incarnation, needed } => {
                wire.first = U64::new(needed.0);
                wire.second = incarnation_to_wire(Some(incarnation));
                10
            }
            Message::Founded => 11,
            Message::Reserve { term, candidate } => {
                wire.first = U64::new(term.0.into());
                wire.second = U64::new(candidate.0.into());
                12
            }
            Message::Reserved { term } => wire.of_kind(13, term.0.into()),
            Message::Gone { list } => wire.of_kind(14, list.0),
        };
        wire.flags = U16::new(flags);
        wire
    }

    /// Decodes a datagram into its message and the sender's constants.
    ///
    /// # Errors
    /// The datagram is malformed, or has another protocol version or group id.
    pub fn decode(bytes: &[u8], group: GroupId) -> Result<(Self, GroupConstants), ControlError> {
        // Another version may have another length, so check the fields that all versions share first.
        let (magic, rest) = U16::read_from_prefix(bytes).map_err(|_| ControlError::Garbage)?;
        let version = *rest.first().ok_or(ControlError::Garbage)?;
        if magic.get() != CONTROL_MAGIC {
            return Err(ControlError::Garbage);
        }
        if version != CONTROL_VERSION {
            return Err(ControlError::Version(version));
        }
        let wire = ControlDatagram::read_from_bytes(bytes).map_err(|_| ControlError::Garbage)?;
        if wire.group.get() != group.0 {
            return Err(ControlError::Group(GroupId(wire.group.get())));
        }
        // Reject the highest term, because no election could follow it.
        let last = [&wire.term, &wire.last_term].iter().any(|term| term.get() == u32::MAX);
        let message = wire.message().filter(|_| !last).ok_or(ControlError::Garbage)?;
        let leadership = Leadership {
            generation: Generation::from_u64(wire.generation.get()),
            term: Term(wire.term.get()),
        };
        let constants = GroupConstants::from_numbers(wire.constants.map(U64::get));
        Ok((Self { from: NodeId(wire.node.get()), leadership, message }, constants))
    }
}

/// Whether a datagram has this protocol version and group id. [`Envelope::decode`] gives the reason if not.
#[must_use]
pub fn is_ours(bytes: &[u8], group: GroupId) -> bool {
    ControlDatagram::ref_from_prefix(bytes).is_ok_and(|(wire, _)| {
        wire.magic.get() == CONTROL_MAGIC
            && wire.version == CONTROL_VERSION
            && wire.group.get() == group.0
    })
}

/// The feature level that the sender reports, if `bytes` is an announcement.
pub(crate) fn feature_level(bytes: &[u8]) -> Option<u64> {
    let wire = ControlDatagram::ref_from_bytes(bytes).ok()?;
    matches!(wire.message()?, Message::Announce(_)).then(|| wire.round.get() & u64::from(u32::MAX))
}

impl ControlDatagram {
    /// The field for the sender's wall clock. Announcements are periodic, and a candidate has
    /// opinions from a majority before it leads. The target of a leadership transfer asks for none,
    /// so it gets the old leader's clock. A release that does not know a field sends 0 and ignores it.
    fn clock_field(&mut self) -> Option<&mut U64> {
        match self.message()? {
            Message::Announce(_) | Message::Stand => Some(&mut self.second),
            Message::Opinion(_) => Some(&mut self.instance),
            _ => None,
        }
    }

    /// Adds the sender's wall clock, if this kind of message carries it.
    pub(crate) fn with_clock(mut self, wall: quorate_base::types::Timestamp) -> Self {
        if let Some(field) = self.clock_field() {
            field.set(wall.0);
        }
        self
    }

    /// The sender's wall clock, if the datagram in `bytes` carries it.
    #[must_use]
    pub fn clock(bytes: &[u8]) -> Option<quorate_base::types::Timestamp> {
        let wall = Self::read_from_bytes(bytes).ok()?.clock_field()?.get();
        (wall != 0).then_some(quorate_base::types::Timestamp(wall))
    }
}

impl ControlDatagram {
    /// Adds the sender's feature level, the service versions that it can run, and whether it is
    /// finalizing an upgrade, if this is an announcement.
    pub(crate) fn with_release(
        mut self,
        feature_level: u64,
        build: VersionRange,
        finalizing: bool,
    ) -> Self {
        if matches!(self.message(), Some(Message::Announce(_))) {
            self.flags.set(self.flags.get() | if finalizing { FLAG_FINALIZING } else { 0 });
            self.round.set(feature_level | u64::from(build.oldest) << 32);
            // A receiver drops the datagram if this field has its highest value.
            self.last_term.set(build.newest.min(u32::MAX - 1));
        }
        self
    }

    /// Whether the sender of an announcement has stored the marker of a finalized upgrade.
    pub(crate) fn is_finalizing(bytes: &[u8]) -> bool {
        Self::ref_from_bytes(bytes).is_ok_and(|wire| wire.flags.get() & FLAG_FINALIZING != 0)
    }

    /// The service versions in an announcement.
    pub(crate) fn versions(bytes: &[u8]) -> Option<VersionRange> {
        let wire = Self::ref_from_bytes(bytes).ok()?;
        let oldest = (wire.round.get() >> 32) as u32;
        Some(VersionRange { oldest, newest: wire.last_term.get() })
    }
}

impl ControlDatagram {
    /// Encodes a kind of message whose only field is `first`. Returns `kind`.
    fn of_kind(&mut self, kind: u8, first: u64) -> u8 {
        self.first = U64::new(first);
        kind
    }

    fn put_recency(&mut self, recency: Recency) {
        self.first = U64::new(recency.tail.0.0);
        self.second = U64::new(recency.last.generation.to_u64());
        self.last_term = U32::new(recency.last.term.0);
    }

    fn recency(&self) -> Recency {
        self.recency_of(self.second)
    }

    fn recency_of(&self, generation: U64) -> Recency {
        let generation = Generation::from_u64(generation.get());
        let last = Leadership { generation, term: Term(self.last_term.get()) };
        Recency { last, tail: Tail(Position(self.first.get())) }
    }

    fn term_to_come(&self) -> Option<Term> {
        u32::try_from(self.first.get()).ok().filter(|&term| term < u32::MAX).map(Term)
    }

    fn message(&self) -> Option<Message> {
        let flags = self.flags.get();
        let standing = VoterStatus::from_flags(flags);
        let disk = DiskState::ALL[usize::from(flags >> DISK_SHIFT & 3)];
        let incarnation = incarnation_from_wire(self.second);
        Some(match self.kind {
            1 => Message::Announce(Announce {
                standing,
                instance: self.instance.get(),
                holds: Position(self.first.get()),
                disk,
            }),
            2 => Message::Lead { founder: incarnation, covers: flags & FLAG_COVERS != 0 },
            3 => Message::Following { instance: self.instance.get() },
            4 => {
                Message::StateHash { sequence: Sequence(self.first.get()), hash: self.second.get() }
            }
            5 => Message::Canvass { round: self.round.get() },
            6 => Message::Opinion(PreVoteReply {
                round: self.round.get(),
                hears: flags & FLAG_HEARS != 0,
                seen_leader: flags & FLAG_SEEN_LEADER != 0,
                standing,
                recency: self.recency(),
                disk,
            }),
            7 => Message::VoteRequest {
                recency: self.recency(),
                instance: self.instance.get(),
                transfer: flags & FLAG_TRANSFER != 0,
                asked: self.round.get(),
            },
            8 => Message::Vote {
                granted: flags & FLAG_GRANTED != 0,
                instance: self.instance.get(),
                standing,
                incarnation: incarnation?,
                least: self.recency_of(self.round),
                led: flags & FLAG_LED != 0,
            },
            9 => Message::Stand,
            10 => {
                Message::Readmit { incarnation: incarnation?, needed: Position(self.first.get()) }
            }
            11 => Message::Founded,
            12 => Message::Reserve {
                term: self.term_to_come()?,
                candidate: NodeId(u16::try_from(self.second.get()).ok()?),
            },
            13 => Message::Reserved { term: self.term_to_come()? },
            14 => Message::Gone { list: Sequence(self.first.get()) },
            _ => return None,
        })
    }
}

fn incarnation_to_wire(incarnation: Option<Incarnation>) -> U64 {
    U64::new(incarnation.map_or(0, |incarnation| u64::from(incarnation.0) + 1))
}

/// `None` for 0 and for values out of range.
fn incarnation_from_wire(wire: U64) -> Option<Incarnation> {
    u32::try_from(wire.get().checked_sub(1)?).ok().map(Incarnation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_foreign_ones_are_rejected() {
        let leadership =
            Leadership { generation: Generation { counter: 1, random: 7 }, term: Term(3) };
        let announce = Announce {
            standing: VoterStatus::Stateless,
            instance: 11,
            holds: Position(96),
            disk: DiskState::Stalled,
        };
        let constants = GroupConstants::from_fn(|constant| constant as u64 + 1);
        let recency = Recency { last: leadership, tail: Tail(Position(4096)) };
        let pre_vote = PreVoteReply {
            round: 13,
            hears: true,
            seen_leader: true,
            standing: VoterStatus::Provisional,
            recency,
            disk: DiskState::Low,
        };
        for message in [
            Message::Announce(announce),
            Message::Lead { founder: Some(Incarnation(12)), covers: false },
            Message::Lead { founder: None, covers: true },
            Message::Following { instance: 8 },
            Message::StateHash { sequence: Sequence(9), hash: 10 },
            Message::Canvass { round: 3 },
            Message::Opinion(pre_vote),
            Message::Opinion(PreVoteReply {
                hears: false,
                standing: VoterStatus::Clean,
                ..pre_vote
            }),
            Message::VoteRequest { recency, instance: 7, transfer: true, asked: 9 },
            Message::Vote {
                granted: true,
                instance: 7,
                standing: VoterStatus::Stateless,
                incarnation: Incarnation(0),
                least: recency,
                led: true,
            },
            Message::Stand,
            Message::Founded,
            Message::Reserve { term: Term(u32::MAX - 1), candidate: NodeId(u16::MAX) },
            Message::Reserved { term: Term(4) },
            Message::Gone { list: Sequence(17) },
            Message::Readmit { incarnation: Incarnation(u32::MAX), needed: Position(64) },
        ] {
            let envelope = Envelope { from: NodeId(2), leadership, message };
            let wire = envelope.encode(GroupId(5), &constants);
            assert_eq!(Envelope::decode(wire.as_bytes(), GroupId(5)), Ok((envelope, constants)));
            assert_eq!(ControlDatagram::clock(wire.as_bytes()), None);
            let wall = quorate_base::types::Timestamp(77);
            let timed = wire.with_clock(wall);
            assert_eq!(Envelope::decode(timed.as_bytes(), GroupId(5)), Ok((envelope, constants)));
            let carries =
                matches!(message, Message::Announce(_) | Message::Opinion(_) | Message::Stand);
            assert_eq!(ControlDatagram::clock(timed.as_bytes()), carries.then_some(wall));
            let other = Envelope::decode(wire.as_bytes(), GroupId(6));
            assert_eq!(other, Err(ControlError::Group(GroupId(5))));
            assert_eq!(
                Envelope::decode(&wire.as_bytes()[1..], GroupId(5)),
                Err(ControlError::Garbage)
            );
        }
    }

    #[test]
    fn highest_term_is_rejected() {
        let of = |term| Leadership { term: Term(term), ..Leadership::default() };
        let tail = Tail(Position(4096));
        let judged = |leadership, message| {
            let envelope = Envelope { from: NodeId(2), leadership, message };
            let wire = envelope.encode(GroupId(5), &GroupConstants::from_fn(|_| 0));
            Envelope::decode(wire.as_bytes(), GroupId(5)).map(|(envelope, _)| envelope.leadership)
        };
        let vote = |term| {
            let recency = Recency { last: of(term), tail };
            Message::VoteRequest { recency, instance: 7, transfer: false, asked: 0 }
        };
        let (last, high) = (u32::MAX, u32::MAX - 1);
        assert_eq!(judged(of(high), vote(high)), Ok(of(high)));
        let reserved = Message::Reserved { term: Term(last) };
        let wrong = [(last, Message::Stand), (last, vote(1)), (1, vote(last)), (1, reserved)];
        for (term, message) in wrong {
            assert_eq!(judged(of(term), message), Err(ControlError::Garbage), "{term} {message:?}");
        }
    }
}
