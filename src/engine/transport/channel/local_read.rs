//! The wire format of local reads. A client sends a query in one datagram to any node, and the answer
//! reports the node's applied position and staleness. To bound staleness, a follower asks the leader
//! for a read index (Raft dissertation §6.4).
//!
//! ```text
//!  client --LocalQuery--> any node --CommitQuestion--> its leader
//!  client <-LocalAnswer-- any node <--CommitAnswer---- its leader
//! ```
//!
//! A reply may span several datagrams, which share one `stamp`. Each starts with the whole
//! [`LocalAnswerBody`], and its header's `position` is the offset of its bytes in the reply.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// In [`LocalQueryBody::within`]: any staleness is fine. In [`LocalAnswerBody::lag`] and `heard`: unknown.
pub const ANY_AGE_NS: u64 = u64::MAX;
/// With `at_least` of `u64::MAX`, asks for the payload of the last applied member list.
pub const MEMBERS_QUERY: &[u8] = b"quorate members 1?";
/// Flag in [`LocalAnswerBody::reserved`]: the node's control port answers diagnostic requests.
pub const ANSWERS_DIAGNOSTICS: u8 = 1;

/// A local read request. The query's bytes follow.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct LocalQueryBody {
    /// Chosen by the client. Distinguishes clients at one address.
    pub nonce: U64,
    /// The client's request id.
    pub number: U64,
    /// Maximum staleness in nanoseconds: the answer reflects every result that any client saw up to
    /// this long before the query arrived. [`ANY_AGE_NS`] sets no bound.
    pub within: U64,
    /// The log sequence that the node must have applied; 0 for any.
    pub at_least: U64,
    /// How long the node may wait to meet these bounds, in nanoseconds.
    pub wait: U64,
}

/// The response to a local read. The reply, or a part of it, follows.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct LocalAnswerBody {
    /// Copied from the request.
    pub nonce: U64,
    /// Copied from the request.
    pub number: U64,
    /// [`LocalOutcome`].
    pub outcome: u8,
    /// Flags. 1: the node's control port answers diagnostic requests.
    pub reserved: u8,
    /// The rejection code, if the outcome is `Rejected`.
    pub code: U16,
    /// Bytes of the whole reply.
    pub length: U32,
    /// Term of the last entry that the answer reflects.
    pub term: U32,
    /// Reserved, 0.
    pub reserved_term: U32,
    /// End position of that entry.
    pub applied: U64,
    /// Sequence of that entry.
    pub sequence: U64,
    /// Staleness in nanoseconds: the answer reflects every result that any client saw up to this long
    /// before it was produced. [`ANY_AGE_NS`] if unknown.
    pub lag: U64,
    /// Nanoseconds since the node last heard from the leader. 0 on the leader, and [`ANY_AGE_NS`] if
    /// the node follows no leader or has not heard from it.
    pub heard: U64,
}

/// The result of a local read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum LocalOutcome {
    /// Answered within the requested bounds.
    Answered = 1,
    /// The service or the engine rejected the query. `code` gives the reason.
    Rejected = 2,
    /// The node could not confirm the staleness bound within the wait time.
    TooStale = 3,
    /// The node did not apply the required entry within the wait time.
    Behind = 4,
    /// The node is stopping or has stopped.
    Stopping = 5,
    /// Too many queries are waiting.
    BackPressure = 6,
    /// The query exceeds the node's size limit.
    TooLong = 7,
}

impl LocalOutcome {
    /// Decodes the wire value; `None` if it is unknown.
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Answered,
            2 => Self::Rejected,
            3 => Self::TooStale,
            4 => Self::Behind,
            5 => Self::Stopping,
            6 => Self::BackPressure,
            7 => Self::TooLong,
            _ => return None,
        })
    }
}

/// A follower's request for a read index: a position that covers every result any client has seen.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct CommitQuestion {
    /// Request id, repeated in the answer.
    pub number: U64,
}

/// The leader's answer. It is sent once a quorum has echoed a stamp taken after the request arrived,
/// which confirms that the node was still the leader.
#[derive(
    Clone, Copy, PartialEq, Eq, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct CommitAnswer {
    /// The id of the request.
    pub number: U64,
    /// The read index. Every result that a client saw before the request is at or below it.
    pub commit: U64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_round_trip_and_nothing_else_is_an_outcome() {
        for number in 0..=u8::MAX {
            let outcome = LocalOutcome::from_u8(number);
            assert_eq!(outcome.is_some(), (1..=7).contains(&number));
            assert!(outcome.is_none_or(|outcome| outcome as u8 == number));
        }
    }

    #[test]
    fn a_question_and_an_answer_fit_where_the_limits_say() {
        assert_eq!((size_of::<LocalQueryBody>(), size_of::<LocalAnswerBody>()), (40, 64));
        let smallest =
            quorate_base::limits::DATAGRAM_BYTES_MIN - quorate_base::limits::DATAGRAM_HEADER_BYTES;
        assert!(size_of::<LocalAnswerBody>() + 64 <= smallest, "and some bytes of a reply");
    }
}
