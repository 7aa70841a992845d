//! Clients that send commands and queries to a group.
//!
//! Most programs use the blocking and async `quorate::Client`.
//!
//! For the lowest latency use `HostClient`, which owns a UDP socket and a clock. It wraps [`Client`], a state
//! machine with no thread, clock or async runtime of its own, which you poll.
//!
//! A command that [`Client::send`] accepts takes effect exactly once, through packet loss and
//! failover: the client keeps it until the reply arrives, and resends it under the same number to
//! each new leader. Each request ends in one [`Answer`]. Its outcome is [`Outcome::Unknown`] only
//! if the session is lost or the program gives up. While the group keeps the session, a new client
//! with the old one's [`SessionTicket`] can resend those commands and learn their results.
//! [`Client::take_over`] needs no resending: it reports which commands were applied. Either way the
//! old client is [replaced](Client::is_replaced), and none of its commands is applied afterwards.
//!
//! Commands that are queued between two polls travel as one run, which is much cheaper. A
//! [`Gateway`] carries many sessions on one channel.
//!
//! `HostReader` queries one node without a session. The answer may be stale, and reports by how
//! much.

mod answers;
mod connect;
mod core;
mod gateway;
mod obstacle;
mod outbox;
mod protocol;
mod reader;
mod scout;
mod session;
mod settings;
mod takeover;
mod ticket;

pub use self::core::{Claim, Client};
pub use gateway::{Gateway, SessionEvent, SessionKey, SessionOptions};
pub use obstacle::Obstacle;
#[doc(hidden)]
pub use reader::ReaderCounters;
pub use reader::{Demand, Lag, READS_MAX, ReadOutcome, ReadRefusal, Reader, Reading};
pub use settings::{
    CLIENT_NAME_BYTES_MAX, ClientSettings, ClientSettingsError, FORWARD_AFTER_NS_DEFAULT,
    SESSION_TIMEOUT_NS_DEFAULT,
};
pub use takeover::{StoredReply, Takeover};
pub use ticket::{BadTicket, SessionTicket};

#[cfg(feature = "io")]
pub use crate::runtime::client::{
    events::{ClientEvent, ClientEvents, EVENTS_MAX},
    exit::finish,
    polled::PolledClient,
    shared::{Collector, Completion, Operation, Response, SharedGateway, yield_until},
    stop::StopCause,
};
#[cfg(feature = "io")]
pub use crate::runtime::{
    ClientConfig, ClientError, ClientFileError, ConnectError, ConnectOptions, Credential,
    CredentialError, HostClient, HostGateway, HostReader, Pending, Read, ReadError, Untyped,
    idle::IdleKind,
};
use crate::types::{ClientSequence, Sequence};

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
            Self::Rejected { code } => f.write_str(&crate::service::Rejection(*code).explain(&[])),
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
    /// The program called [`Client::give_up`], or a takeover met [`Obstacle::NeedsUpgrade`].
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
