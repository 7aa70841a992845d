//! Message framing on a client channel. Messages are consecutive and aligned to 8 bytes.
//!
//! ```text
//! client to node
//!  0        4     5     6        8                 16                24
//!  +--------+-----+-----+--------+-----------------+-----------------+---------
//!  | length |kind |flags|reserved| client sequence | received through| payload…
//!  +--------+-----+-----+--------+-----------------+-----------------+---------
//! node to client
//!  +--------+-----+-----+--------+-----------------+-----------------+---------
//!  | length |outc.|flags|  code  | client sequence |    sequence     | payload…
//!  +--------+-----+-----+--------+-----------------+-----------------+---------
//! ```
//!
//! Little-endian. `length` counts header and payload; zeros fill up to the next multiple of 8.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::deadline::REQUEST_DEADLINE;
use super::gateway::{REQUEST_ENVELOPE, REQUEST_HELLO};
use super::packed::REQUEST_RUN;
use quorate_base::limits::{
    LANE_MESSAGE_ALIGNMENT, LANE_MESSAGE_BYTES_MAX, LANE_MESSAGE_HEADER_BYTES as HEADER_BYTES,
};
use quorate_base::types::{ClientSequence, Sequence};

/// The type of a client's message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum RequestKind {
    /// One command, to be applied once.
    Command = 1,
    /// Several commands that take effect atomically. The payload contains them.
    Batch = 2,
    /// A read-only query. Queries are numbered separately from commands.
    Query = 3,
    /// Closes the session.
    Close = 4,
    /// Keeps the session alive and acknowledges replies.
    KeepAlive = 5,
}

impl RequestKind {
    /// Decodes the wire value; `None` if it is unknown.
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Command,
            2 => Self::Batch,
            3 => Self::Query,
            4 => Self::Close,
            5 => Self::KeepAlive,
            _ => return None,
        })
    }
}

/// [`RequestHeader::kind`] of a request for all of the session's stored replies, which are sent as
/// ordinary answers. It needs feature level 5.
pub const REQUEST_RECALL: u8 = 9;

/// Everything that a client may ask for: each [`RequestKind`], and the kinds that were added later.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Request {
    Command,
    Batch,
    Query,
    Close,
    KeepAlive,
    /// Several commands in one message: see [`super::packed`].
    Packed,
    /// See [`REQUEST_RECALL`].
    Recall,
    /// The deadline of the next request: see [`super::deadline`].
    Deadline,
    /// An envelope or a hello of a carried session: see [`super::gateway`].
    Gateway,
    Unknown,
}

/// The outcome of a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum AnswerKind {
    /// Done; the payload is the reply.
    Applied = 1,
    /// The service or the engine rejected it, and it had no effect. `code` gives the reason.
    Rejected = 2,
    /// Not logged, because an earlier command is missing. The client resends from that command on.
    Gap = 3,
    /// A duplicate of a command whose reply is no longer cached.
    Forgotten = 4,
    /// The session does not exist, or has been closed.
    UnknownSession = 5,
    /// Not logged, because the leader has no quorum. The client retries.
    NoQuorum = 6,
    /// Not logged, because the leader is overloaded. The client retries.
    BackPressure = 7,
    /// Not logged, because it exceeds the node's size limit. A retry cannot succeed.
    TooLong = 8,
    /// Not logged, because the leader has no disk space or memory for the log. The client retries.
    NoSpace = 9,
}

impl AnswerKind {
    /// Decodes the wire value; `None` if it is unknown.
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Applied,
            2 => Self::Rejected,
            3 => Self::Gap,
            4 => Self::Forgotten,
            5 => Self::UnknownSession,
            6 => Self::NoQuorum,
            7 => Self::BackPressure,
            8 => Self::TooLong,
            9 => Self::NoSpace,
            _ => return None,
        })
    }
}

/// [`AnswerHeader::flags`]: it answers a query; `client_sequence` is the query's number.
pub const ANSWER_TO_QUERY: u8 = 1;

/// The query number of [`AnswerHeader::still_waiting`].
pub const STILL_WAITING: u64 = u64::MAX;

/// Header of a message from a client.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct RequestHeader {
    /// Bytes of header and payload.
    pub length: U32,
    /// [`RequestKind`].
    pub kind: u8,
    /// In a run, the number of commands after the first. Otherwise 0.
    pub flags: u8,
    /// In a run, the length of the first command. In a gateway's hello, the session's slot,
    /// and in its envelope the slot plus 1. Otherwise 0.
    pub reserved: U16,
    /// The client's sequence number for this request.
    pub client_sequence: U64,
    /// The client has all replies up to this number, so the cluster may discard them.
    pub received_through: U64,
}

/// Header of a message to a client.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct AnswerHeader {
    /// Bytes of header and payload.
    pub length: U32,
    /// [`AnswerKind`].
    pub outcome: u8,
    /// [`ANSWER_TO_QUERY`].
    pub flags: u8,
    /// The rejection code, if the outcome is `Rejected`.
    pub code: U16,
    /// The client sequence of the request.
    pub client_sequence: U64,
    /// Sequence of the log entry that decided the request; 0 if there is none.
    pub sequence: U64,
}

const _: () = assert!(size_of::<RequestHeader>() == HEADER_BYTES);
const _: () = assert!(size_of::<AnswerHeader>() == HEADER_BYTES);

impl RequestHeader {
    /// Creates a header with length 0. The output buffer sets the length.
    #[must_use]
    pub fn new(
        kind: RequestKind,
        client_sequence: ClientSequence,
        received_through: ClientSequence,
    ) -> Self {
        Self {
            length: U32::new(0),
            kind: kind as u8,
            flags: 0,
            reserved: U16::new(0),
            client_sequence: U64::new(client_sequence.0),
            received_through: U64::new(received_through.0),
        }
    }
    /// The slot of the session for which a gateway sends this hello.
    #[inline]
    pub(crate) fn gateway_slot(&self) -> u16 {
        self.reserved.get()
    }
    /// `None` if the kind is unknown.
    #[must_use]
    pub fn kind(&self) -> Option<RequestKind> {
        RequestKind::from_u8(self.kind)
    }
    #[inline(always)]
    #[must_use]
    pub fn decode(&self) -> Request {
        match self.kind() {
            Some(RequestKind::Command) => Request::Command,
            Some(RequestKind::Batch) => Request::Batch,
            Some(RequestKind::Query) => Request::Query,
            Some(RequestKind::Close) => Request::Close,
            Some(RequestKind::KeepAlive) => Request::KeepAlive,
            None => match self.kind {
                REQUEST_RUN => Request::Packed,
                REQUEST_DEADLINE => Request::Deadline,
                REQUEST_RECALL => Request::Recall,
                REQUEST_ENVELOPE | REQUEST_HELLO => Request::Gateway,
                _ => Request::Unknown,
            },
        }
    }
    #[must_use]
    pub fn client_sequence(&self) -> ClientSequence {
        ClientSequence(self.client_sequence.get())
    }
    /// The client has all replies up to this number.
    #[must_use]
    pub fn received_through(&self) -> ClientSequence {
        ClientSequence(self.received_through.get())
    }
}

impl AnswerHeader {
    /// Creates a header with length 0. [`super::buffers`] sets the length.
    #[must_use]
    pub fn new(outcome: AnswerKind, client_sequence: ClientSequence, sequence: Sequence) -> Self {
        Self {
            length: U32::new(0),
            outcome: outcome as u8,
            flags: 0,
            code: U16::new(0),
            client_sequence: U64::new(client_sequence.0),
            sequence: U64::new(sequence.0),
        }
    }
    /// Says that the session's commands wait for room. It answers a query that no client reaches, so
    /// clients of every release discard it.
    #[must_use]
    pub fn still_waiting() -> Self {
        Self {
            flags: ANSWER_TO_QUERY,
            ..Self::new(AnswerKind::Applied, ClientSequence(STILL_WAITING), Sequence(0))
        }
    }

    /// `None` if the outcome is unknown.
    #[must_use]
    pub fn outcome(&self) -> Option<AnswerKind> {
        AnswerKind::from_u8(self.outcome)
    }
    /// Whether it answers a query.
    #[must_use]
    pub fn is_to_query(&self) -> bool {
        self.flags & ANSWER_TO_QUERY != 0
    }
    /// The client sequence of the request.
    #[must_use]
    pub fn client_sequence(&self) -> ClientSequence {
        ClientSequence(self.client_sequence.get())
    }
    /// Sequence of the log entry that decided the request; 0 if there is none.
    #[must_use]
    pub fn sequence(&self) -> Sequence {
        Sequence(self.sequence.get())
    }
}

/// Bytes from the start of a message of `length` bytes to the next one.
#[must_use]
pub const fn message_span(length: u32) -> u64 {
    const MASK: u64 = LANE_MESSAGE_ALIGNMENT as u64 - 1;
    (length as u64 + MASK) & !MASK
}

/// The `length` field for a payload of `payload_bytes`; `None` if it is too long.
#[must_use]
pub const fn message_length(payload_bytes: usize) -> Option<u32> {
    if payload_bytes <= LANE_MESSAGE_BYTES_MAX - HEADER_BYTES {
        Some((HEADER_BYTES + payload_bytes) as u32)
    } else {
        None
    }
}

/// Whether a received `length` field is within the valid range.
#[must_use]
pub const fn is_message_length(length: u32) -> bool {
    length as usize >= HEADER_BYTES && length as usize <= LANE_MESSAGE_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_round_trip_and_nothing_else_is_a_kind() {
        for number in 0..=u8::MAX {
            assert_eq!(RequestKind::from_u8(number).is_some(), (1..=5).contains(&number));
            assert_eq!(AnswerKind::from_u8(number).is_some(), (1..=9).contains(&number));
            assert!(RequestKind::from_u8(number).is_none_or(|kind| kind as u8 == number));
            assert!(AnswerKind::from_u8(number).is_none_or(|kind| kind as u8 == number));
        }
    }

    #[test]
    fn lengths_from_nothing_to_the_largest_command() {
        assert_eq!(message_length(0), Some(24));
        assert!(
            message_length(quorate_base::limits::COMMAND_BYTES_MAX).is_some_and(is_message_length)
        );
        assert_eq!(message_length(quorate_base::limits::COMMAND_BYTES_MAX + 8), None);
        assert!(!is_message_length(23) && !is_message_length(u32::MAX));
        assert_eq!((message_span(24), message_span(25)), (24, 32));
    }
}
