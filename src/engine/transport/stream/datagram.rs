//! The datagram wire format: a 64-byte header, then a body that depends on the datagram's kind.
//!
//! The replication stream between nodes and the client channels use the same header. On a
//! client channel [`FLAG_LANE`] is set, the body starts with a [`ChannelHeader`], and positions are
//! offsets in that channel, not in the log.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use quorate_base::limits::DATAGRAM_HEADER_BYTES;
use quorate_base::types::{
    Generation, GroupId, Incarnation, Leadership, Nanos, NodeId, Position, Term,
};

/// First two bytes of every datagram: "Qr".
pub const DATAGRAM_MAGIC: u16 = u16::from_le_bytes(*b"Qr");
/// The protocol version that this build sends and accepts.
pub const DATAGRAM_VERSION: u8 = 1;
/// The header's `node` field when the sender is a client.
pub const NODE_NONE: u16 = u16::MAX;

/// The body's last frame is padding: the range continues, as zeros, to the end of the segment.
pub const FLAG_PADS: u8 = 1;
/// The datagram is a retransmission in response to a NAK.
pub const FLAG_REPAIR: u8 = 2;
/// The datagram belongs to a client channel.
pub const FLAG_LANE: u8 = 4;

/// Heartbeat: `position` is the end of the sender's log, so a frame ends there.
pub const FLAG_WHOLE: u8 = 8;

/// Welcome, client channel: the group is at feature level 4, so it takes runs and gateway messages.
pub const FLAG_RUNS: u8 = 8;

/// Client channel: the sender answers MTU probes. A leader sets it from feature level 7, and a client echoes it.
pub const FLAG_PROBES: u8 = 32;

/// Welcome, client channel: the cluster is at feature level 8, so commands may have deadlines.
pub const FLAG_DEADLINES: u8 = 64;

/// Welcome: the log names this client as the session's holder.
pub const FLAG_FENCED: u8 = 2;

/// Hello: the client cannot reach the leader, and asks this node to forward its datagrams.
pub const FLAG_FORWARD: u8 = 16;

/// Any kind but a hello, from feature level 10: the datagram's MACs are AEGIS, and not `HighwayHash`. In a
/// welcome, it holds for the whole channel.
pub const FLAG_AEGIS: u8 = 16;

/// Hello: the client computes AEGIS quickly.
pub const FLAG_OFFERS_AEGIS: u8 = 2;
/// Hello that a follower forwards: the client has only a credential's key, so it must not be anonymous.
#[doc(hidden)]
pub const FLAG_OWN_KEY: u8 = 8;
/// Welcome: the credential's own key protects the channel from end to end, so its datagrams have no seal.
#[doc(hidden)]
pub const FLAG_UNSEALED: u8 = 1;

/// Data, heartbeat: sent to the multicast group by a leader that chooses the transport per member.
pub const FLAG_MULTICAST: u8 = 32;

/// Data, heartbeat: the leader wants NAKs by unicast.
pub const FLAG_NAK_UNICAST: u8 = 64;

/// Heartbeat: padded with zeros to the full datagram size, to test the path MTU.
pub const FLAG_MTU_PROBE: u8 = 128;

/// [`RefuseBody::reason`] for a request whose MAC the node could not verify. It is not a
/// [`RefuseReason`], because the client usually cannot verify the refusal either.
pub const REFUSE_BAD_KEY: u32 = 8;
/// [`RefuseBody::reason`] for a hello whose credential is unknown, revoked or wrongly proved.
pub const REFUSE_BAD_CREDENTIAL: u32 = 9;
/// [`RefuseBody::reason`] for a hello whose credential the leader has no identity key for.
pub const REFUSE_NO_IDENTITY_KEY: u32 = 10;
/// [`RefuseBody::reason`] for a client whose session another has taken over. The header's `stamp`
/// is the id of the replaced client.
pub const REFUSE_REPLACED: u32 = 11;
/// [`RefuseBody::reason`] for a claim whose epoch is too low. The header's `stamp` is the least
/// epoch that the leader accepts.
pub const REFUSE_LOW_EPOCH: u32 = 12;
/// [`RefuseBody::reason`] for a repeated hello that waits behind a backlog. Its welcome still follows.
#[doc(hidden)]
pub const REFUSE_OVERLOADED: u32 = 13;

/// In [`RefuseBody::reserved`] of a refusal for lack of a quorum: the group has never had a
/// leader. The lower 16 bits are the voters that the node does not hear.
pub const REFUSE_BOOTSTRAPPING: u32 = 1 << 16;
/// In [`RefuseBody::reserved`] for an unknown session: the cluster is at feature level 5.
pub const REFUSE_AT_LEVEL_5: u32 = 1 << 17;
/// In [`RefuseBody::reserved`] of a refusal for lack of a quorum: another history has superseded
/// that of the node's log.
pub const REFUSE_SUPERSEDED: u32 = 1 << 19;
/// With an unknown session: the session has expired, and its name still has its last number.
#[doc(hidden)]
pub const REFUSE_NAME_KEPT: u32 = 1 << 20;
/// With [`REFUSE_BAD_CREDENTIAL`]: the credential is valid, but its identity has suspended names.
#[doc(hidden)]
pub const REFUSE_NAMES_SUSPENDED: u32 = 1 << 21;
/// With [`REFUSE_NAMES_SUSPENDED`]: repeat the hello with the session's name after the proof.
#[doc(hidden)]
pub const REFUSE_SAY_NAME: u32 = 1 << 26;
/// The longest name of a session or of a client, in bytes.
#[doc(hidden)]
pub const HELLO_NAME_BYTES_MAX: usize = 64;
/// With [`RefuseReason::SessionsFull`]: the identity has reached the limit in the lower 16 bits.
#[doc(hidden)]
pub const REFUSE_IDENTITY_LIMIT: u32 = 1 << 22;
/// With [`RefuseReason::SessionsFull`]: the anonymous clients have reached the limit in the lower 16 bits.
#[doc(hidden)]
pub const REFUSE_ANONYMOUS_LIMIT: u32 = 1 << 23;
/// With an unknown session: the header's `stamp` is the id of the client whose hello is refused.
#[doc(hidden)]
pub const REFUSE_NAMES_CLIENT: u32 = 1 << 24;

/// The message type, which determines the format of the body.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum DatagramKind {
    /// Stream bytes that start at `position`.
    Data = 1,
    /// Carries no stream bytes: `position` is the sender's tail, `commit` its commit position.
    Heartbeat = 2,
    /// Requests retransmission of missing ranges: a list of [`NakRange`]s.
    Nak = 3,
    /// A receiver's progress and window: [`StatusBody`].
    Status = 4,
    /// The requested bytes are no longer in memory. `position` is the lowest position that is.
    Gone = 5,
    /// A follower asks where its log diverges from the leader's: [`MatchRequest`].
    MatchRequest = 6,
    /// The leader's response to a match request: [`MatchAnswer`].
    MatchAnswer = 7,
    /// A client opens or resumes a session: [`HelloBody`].
    Hello = 8,
    /// The leader accepts a hello: [`WelcomeBody`].
    Welcome = 9,
    /// This node is not the leader. The body is the leader's address as text, or empty if unknown.
    Redirect = 10,
    /// A refusal and its reason: [`RefuseBody`].
    Refuse = 11,
    /// A local read: [`LocalQueryBody`](crate::channel::local_read::LocalQueryBody), then the query.
    LocalQuery = 12,
    /// The response to a local read: [`LocalAnswerBody`](crate::channel::local_read::LocalAnswerBody), then the reply.
    LocalAnswer = 13,
    /// A follower asks the leader for a read index:
    /// [`CommitQuestion`](crate::channel::local_read::CommitQuestion).
    CommitQuestion = 14,
    /// The leader's read index: [`CommitAnswer`](crate::channel::local_read::CommitAnswer).
    CommitAnswer = 15,
}

impl DatagramKind {
    /// Decodes the wire value; `None` if it is unknown.
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Data,
            2 => Self::Heartbeat,
            3 => Self::Nak,
            4 => Self::Status,
            5 => Self::Gone,
            6 => Self::MatchRequest,
            7 => Self::MatchAnswer,
            8 => Self::Hello,
            9 => Self::Welcome,
            10 => Self::Redirect,
            11 => Self::Refuse,
            12 => Self::LocalQuery,
            13 => Self::LocalAnswer,
            14 => Self::CommitQuestion,
            15 => Self::CommitAnswer,
            _ => return None,
        })
    }

    /// Whether only a leader sends this kind to other nodes. Other kinds also carry a leadership,
    /// but they may come from a follower, or lack the authentication of the group key.
    #[must_use]
    pub const fn is_of_leader(self) -> bool {
        matches!(self, Self::Data | Self::Heartbeat)
    }
}

/// The header of every datagram. All fields are little-endian.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct DatagramHeader {
    /// [`DATAGRAM_MAGIC`].
    pub magic: U16,
    /// [`DATAGRAM_VERSION`].
    pub version: u8,
    /// [`DatagramKind`].
    pub kind: u8,
    /// [`FLAG_PADS`], [`FLAG_REPAIR`], [`FLAG_LANE`], [`FLAG_WHOLE`], [`FLAG_FORWARD`].
    pub flags: u8,
    /// Id of the key of the trailing MAC; 0 if there is no MAC.
    pub key_id: u8,
    /// The sender's node id; [`NODE_NONE`] for a client.
    pub node: U16,
    /// The cluster's id.
    pub group: U64,
    /// Generation of the leadership that the sender holds or follows.
    pub generation: U64,
    /// Term of that leadership.
    pub term: U32,
    /// The sender's incarnation.
    pub incarnation: U32,
    /// A stream position, whose meaning depends on the kind.
    pub position: U64,
    /// The sender's commit position. On a client channel, the end of the bytes it has received.
    pub commit: U64,
    /// Send time on the sender's monotonic clock, in nanoseconds; statuses echo it. In a hello, the
    /// leader's invitation (a single-use challenge), or 0.
    pub stamp: U64,
    /// Increases with each datagram of this sender. The replay window checks it.
    pub counter: U64,
}

const _: () = assert!(size_of::<DatagramHeader>() == DATAGRAM_HEADER_BYTES);

impl DatagramHeader {
    /// Creates a header with the magic, the version and the given fields. All others are zero.
    #[must_use]
    #[inline]
    pub fn new(
        kind: DatagramKind,
        group: GroupId,
        node: Option<NodeId>,
        leadership: Leadership,
    ) -> Self {
        Self {
            magic: U16::new(DATAGRAM_MAGIC),
            version: DATAGRAM_VERSION,
            kind: kind as u8,
            flags: 0,
            key_id: 0,
            node: U16::new(node.map_or(NODE_NONE, |node| node.0)),
            group: U64::new(group.0),
            generation: U64::new(leadership.generation.to_u64()),
            term: U32::new(leadership.term.0),
            incarnation: U32::new(0),
            position: U64::new(0),
            commit: U64::new(0),
            stamp: U64::new(0),
            counter: U64::new(0),
        }
    }
    /// Whether the datagram has [`FLAG_AEGIS`], which in a hello means something else.
    #[must_use]
    #[inline]
    pub const fn has_aegis(&self) -> bool {
        self.flags & FLAG_AEGIS != 0 && self.kind != DatagramKind::Hello as u8
    }
    /// The leadership that the sender holds or follows.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        Leadership {
            generation: Generation::from_u64(self.generation.get()),
            term: Term(self.term.get()),
        }
    }
    /// The sending node; `None` for a client.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        (self.node.get() != NODE_NONE).then(|| NodeId(self.node.get()))
    }
    #[must_use]
    pub fn position(&self) -> Position {
        Position(self.position.get())
    }
    #[must_use]
    pub fn commit(&self) -> Position {
        Position(self.commit.get())
    }
    /// The send time, on the sender's clock.
    #[must_use]
    pub fn stamp(&self) -> Nanos {
        Nanos(self.stamp.get())
    }
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation.get())
    }
}

/// Why a datagram is dropped as malformed or foreign. Each reason has a counter.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum DatagramError {
    /// Too short for the header, or for the body that its kind requires.
    Short,
    /// Wrong magic number: not a Quorate datagram.
    Magic,
    /// Another version of the protocol.
    Version { version: u8 },
    /// Unknown kind.
    Kind { kind: u8 },
    /// Belongs to another cluster.
    Group { group: GroupId },
    /// The body is not valid for its kind.
    Body,
}

/// Splits a datagram into header, kind and body, and checks that it belongs to `group`.
///
/// # Errors
/// The first reason that applies, in the order of [`DatagramError`]'s variants.
pub fn parse(
    bytes: &[u8],
    group: GroupId,
) -> Result<(&DatagramHeader, DatagramKind, &[u8]), DatagramError> {
    let (header, body) =
        DatagramHeader::ref_from_prefix(bytes).map_err(|_| DatagramError::Short)?;
    if header.magic.get() != DATAGRAM_MAGIC {
        return Err(DatagramError::Magic);
    }
    if header.version != DATAGRAM_VERSION {
        return Err(DatagramError::Version { version: header.version });
    }
    let kind =
        DatagramKind::from_u8(header.kind).ok_or(DatagramError::Kind { kind: header.kind })?;
    if header.group.get() != group.0 {
        return Err(DatagramError::Group { group: GroupId(header.group.get()) });
    }
    Ok((header, kind, body))
}

/// One missing range, `from..to`.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
#[derive(Hash)]
pub struct NakRange {
    /// First missing byte.
    pub from: U64,
    /// End of the range, exclusive.
    pub to: U64,
}

/// [`StatusBody::flags`]: the sender is provisional: it may have lost acknowledged entries.
pub const STATUS_PROVISIONAL: u32 = 1;
/// [`StatusBody::flags`]: the sender has no persisted node state. It neither counts nor votes.
pub const STATUS_STATELESS: u32 = 2;
/// [`StatusBody::flags`]: the sender has not found its match point yet. Only the echo is valid.
pub const STATUS_ENTERING: u32 = 4;
/// [`StatusBody::flags`]: an MTU probe arrived since the previous status.
pub const STATUS_MTU_PROBED: u32 = 8;
/// [`StatusBody::flags`]: the sender has subscribers, which wait for each new commit position.
pub const STATUS_SUBSCRIBED: u32 = 16;
/// Status flag: the follower is so far behind in the stream that it drops new data.
#[doc(hidden)]
pub const STATUS_OVERRUN: u32 = 32;
/// Status flag: the follower computes AEGIS quickly.
#[doc(hidden)]
pub const STATUS_OFFERS_AEGIS: u32 = 64;

/// A receiver's progress report, which serves as acknowledgement and window update.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct StatusBody {
    /// End of the contiguous bytes.
    pub received: U64,
    /// End of the last verified frame.
    pub verified: U64,
    /// End of the bytes that are synced to the receiver's disk.
    pub durable: U64,
    /// The acknowledged position, which counts towards the commit quorum.
    pub promised: U64,
    /// End of the receive window, exclusive.
    pub window_end: U64,
    /// The newest `stamp` received from the peer that this status goes to.
    pub echo: U64,
    /// Nanoseconds between receiving that stamp and sending this status. Excluded from the round trip.
    pub held: U64,
    /// [`STATUS_PROVISIONAL`], [`STATUS_STATELESS`], [`STATUS_ENTERING`].
    pub flags: U32,
    /// Datagrams received from the leader by multicast in this term; wraps. 0 on a client channel.
    pub reserved: U32,
}

/// Sent by a follower that joins a leadership, to find where its log diverges from the leader's.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct MatchRequest {
    /// Request id. The answer repeats it and is used only once.
    pub request: U64,
    /// End of the follower's frames of `generation` and `term`.
    pub end: U64,
    /// Generation of those frames.
    pub generation: U64,
    /// Term of those frames.
    pub term: U32,
    /// The follower's chain checksum at `end`.
    pub chain: U32,
}

/// The leader's answer: its own latest frames at or below the requested (generation, term).
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
#[derive(Hash)]
pub struct MatchAnswer {
    /// The id of the request.
    pub request: U64,
    /// The match point, if `agreed` is 1. Otherwise the follower asks again below `generation` and `term`.
    pub position: U64,
    /// Generation of the leader's frames that end at `position`.
    pub generation: U64,
    /// Term of those frames.
    pub term: U32,
    /// The leader's chain checksum at `position`.
    pub chain: U32,
    /// 1: agreed. 0: ask again. 2: `position` is below what the leader holds in memory.
    pub agreed: u8,
    /// Reserved, 0.
    pub reserved: [u8; 7],
}

/// The start of the body of every datagram on a client channel.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct ChannelHeader {
    /// The session id.
    pub session: U64,
    /// Identifies the channel within the session. The client raises it to open a new channel, and
    /// datagrams of other epochs are ignored.
    pub epoch: U64,
}

/// A client's request to open or resume a session. Its name (UTF-8) or its credential proof follows.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct HelloBody {
    /// Makes the request idempotent: hellos with the same nonce open one session.
    pub nonce: U64,
    /// The session to resume; 0 opens a new one.
    pub session: U64,
    /// Epoch of the channel that the welcome will open.
    pub epoch: U64,
    /// Idle time after which the session may be closed, in nanoseconds.
    pub timeout: U64,
}

/// Set in the `stamp` of a welcome whose other bits are the session's timeout, in nanoseconds.
/// Before release 0.1.4 the stamp was the leader's clock, which clients ignore.
pub const WELCOME_HAS_TIMEOUT: u64 = 1 << 63;

/// The leader's acceptance of a hello.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct WelcomeBody {
    /// Nonce of the hello.
    pub nonce: U64,
    /// The session id.
    pub session: U64,
    /// Epoch of the opened channel.
    pub epoch: U64,
    /// The last client sequence that took effect. The client continues after it, and requests the
    /// replies that it lacks.
    pub last_client_sequence: U64,
    /// Largest command, in bytes.
    pub command_bytes_max: U32,
    /// Most commands that may be in flight.
    pub in_flight_max: U32,
}

/// Why a client, or one request of it, is refused.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct RefuseBody {
    /// Nonce of the hello, or 0 on an open channel.
    pub nonce: U64,
    /// [`RefuseReason`].
    pub reason: U32,
    /// For [`RefuseReason::NoQuorum`]: bit N is set if voter N is silent, and bit 16 if the group
    /// has never had a leader. For [`RefuseReason::UnknownSession`]: bit 17 is set from feature level 5
    /// on, or bit 18 if the client was replaced. Otherwise 0.
    pub reserved: U32,
}

/// The values of [`RefuseBody::reason`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u32)]
pub enum RefuseReason {
    /// The leader has no contact with a quorum.
    NoQuorum = 1,
    /// The session limit is reached.
    SessionsFull = 2,
    /// The session does not exist, or has been closed.
    UnknownSession = 3,
    /// The node is overloaded. The client retries.
    BackPressure = 4,
    /// The node is stopping.
    Stopping = 5,
    /// The leader has no disk space or memory for the log.
    NoSpace = 6,
    /// A challenge, because the hello may be a replay. The client resends it with this refusal's `stamp`.
    SayAgain = 7,
}

impl RefuseReason {
    /// Decodes the wire value; `None` if it is unknown.
    #[must_use]
    pub const fn from_u32(number: u32) -> Option<Self> {
        Some(match number {
            1 => Self::NoQuorum,
            2 => Self::SessionsFull,
            3 => Self::UnknownSession,
            4 => Self::BackPressure,
            5 => Self::Stopping,
            6 => Self::NoSpace,
            7 => Self::SayAgain,
            _ => return None,
        })
    }
}
