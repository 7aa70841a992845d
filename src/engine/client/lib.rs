//! The state machines of a cluster's clients. They do no I/O: `quorate-sdk` gives them a socket and a clock.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]

mod answers;
mod connect;
mod core;
mod detour;
mod gateway;
mod gather;
mod history;
mod loss;
mod name;
mod obstacle;
mod outbox;
mod protocol;
mod query_room;
mod reader;
mod scout;
mod session;
mod settings;
mod takeover;
mod ticket;

pub mod raw;

pub use gather::GATHER_NS;
#[doc(hidden)]
pub use history::SeenHistory;
pub use loss::CommandRange;
#[doc(hidden)]
pub use name::nonce as name_nonce;
pub use obstacle::Obstacle;
pub use reader::{Lag, ReadConsistency, ReadOutcome};
pub use settings::{CLIENT_NAME_BYTES_MAX, FORWARD_AFTER_NS_DEFAULT, SESSION_TIMEOUT_NS_DEFAULT};
pub use takeover::{StoredReply, Takeover};
pub use ticket::{BadTicket, SessionTicket};
#[doc(hidden)]
pub use {gateway::Safeguards, name::check_session_name, raw::*, reader::ReaderCounters};

use quorate_base::types::{ClientSequence, Sequence};

/// Identifies a request within a session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Request {
    /// A command or a batch, by its client sequence number.
    Command(ClientSequence),
    /// A query. Queries are numbered separately from commands.
    Query(u64),
}

/// The result of a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// The command was applied, or the query was answered.
    Applied,
    /// The service or the engine rejected the request. The state did not change.
    Rejected {
        /// A code chosen by the service, or an engine code (0xFF00 and above).
        code: u16,
    },
    /// A command with this number was processed earlier, but the cluster no longer stores its reply.
    /// For a number more than 1,024 before the oldest stored reply, the cluster cannot check that a
    /// resumed client has sent the same command.
    Forgotten,
    /// The command exceeds the group's current size limit and was not applied. The session closes,
    /// because its sequence numbers now have a gap.
    TooLong,
    /// The command may or may not have been applied: the session was lost, or the program gave up.
    Unknown,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Applied => f.write_str("applied"),
            Self::Rejected { code } => {
                f.write_str(&quorate_machine::service::Rejection(*code).explain(&[]))
            }
            Self::Forgotten => f.write_str(
                "a command with this number was processed earlier; its reply is no longer stored",
            ),
            Self::TooLong => f.write_str("too long"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

/// The response to a request, as passed to the handler of [`Client::poll`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Answer<'a> {
    /// The request that this answers.
    pub request: Request,
    /// The result.
    pub outcome: Outcome,
    /// The sequence number of the command's log entry; 0 if there is none.
    pub sequence: Sequence,
    /// The service's reply, valid until the handler returns.
    pub reply: &'a [u8],
}

impl Answer<'_> {
    /// The answer to a request that the client has given up.
    fn unknown(request: Request) -> Self {
        Self { request, outcome: Outcome::Unknown, sequence: Sequence(0), reply: &[] }
    }
}

/// Why the client did not accept a request. Nothing was sent and no sequence number was used.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum Refusal {
    /// The client is looking for the leader. Poll, then try again.
    #[error("the client is not connected to a leader")]
    NotConnected,
    /// Too many requests or bytes are in flight. Poll, then try again.
    #[error("too many requests are in flight")]
    BackPressured,
    /// The group has no quorum. See [`Client::no_quorum_since`].
    #[error("there is no quorum (NO_QUORUM)")]
    NoQuorum,
    /// The leader has no space for its log. The client keeps resending earlier commands. See
    /// [`Client::no_space_since`].
    #[error("the leader has no space for its log (NO_SPACE)")]
    NoSpace,
    /// The request exceeds the group's size limit.
    #[error("the request has {bytes} bytes; the limit is {bytes_max}")]
    TooLong {
        /// The request's size in bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// The session is closed.
    #[error("the session has ended")]
    Closed,
}

impl Refusal {
    /// Never returned, because every cluster that a client connects to accepts deadlines.
    pub const NO_DEADLINES: Self = Self::TooLong { bytes: 0, bytes_max: 0 };
}

/// The state of a client's connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ClientState {
    /// Looking for the leader.
    Connecting,
    /// Connected, and accepting requests.
    Open,
    /// The reachable nodes report no quorum. The client keeps trying.
    NoQuorum,
    /// The leader has no space for its log. The client keeps trying.
    NoSpace,
    /// Waiting for the last replies after [`Client::close`].
    Closing,
    /// The session has ended. This state is final.
    Closed(CloseCause),
}

impl ClientState {
    /// Whether a client in this state takes requests.
    #[inline(always)]
    fn accepts(self) -> Result<(), Refusal> {
        match self {
            Self::Open => Ok(()),
            Self::Connecting => Err(Refusal::NotConnected),
            Self::NoQuorum => Err(Refusal::NoQuorum),
            Self::NoSpace => Err(Refusal::NoSpace),
            Self::Closing | Self::Closed(_) => Err(Refusal::Closed),
        }
    }
}

/// Why a client's session ended.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CloseCause {
    /// The program called [`Client::close`].
    Asked,
    /// The cluster no longer knows the session, usually because it expired, or another client has
    /// taken it over: see [`Client::is_replaced`].
    SessionLost,
    /// A command exceeded the group's size limit.
    TooLong,
    /// The program called [`Client::give_up`].
    GaveUp,
}

/// Counters since the client was created.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct ClientCounters {
    /// Connection requests sent.
    pub hellos: u64,
    /// Channels opened to a node.
    pub lanes: u64,
    /// Redirects followed.
    pub redirects: u64,
    /// Channels opened through a follower that forwards to the leader.
    pub forwarded: u64,
    /// Answers passed to the handler.
    pub answers: u64,
    /// Duplicate answers dropped.
    pub duplicates: u64,
    /// Datagrams dropped as malformed or meant for another client.
    pub dropped: u64,
}
