//! Clients that send commands and queries to a cluster.
//!
//! | Client | Use it for |
//! |---|---|
//! | [`quorate::Client`](crate::Client) | An ordinary program, blocking or async, with any number of threads |
//! | [`PolledClient`] | The lowest latency, on a thread that you dedicate to it |
//! | [`SharedGateway`] | One session for each of many users, on one socket and one thread |
//!
//! Each is created from a [`ClientConfig`]. They are built on the low-level clients in [`raw`], which
//! you need only if no helper thread may run, or for your own socket and clock.
//!
//! A command that a client accepts takes effect exactly once, through packet loss and failover: the
//! client keeps it until the reply arrives, and resends it under the same number to each new
//! leader. Its outcome is [unknown](Outcome::Unknown) only if the session is lost or the program
//! gives up.
//!
//! While the cluster keeps the session, a new client with the old one's [`SessionTicket`] can resend
//! the unanswered commands and learn their results. A [takeover](crate::Client::take_over) needs no
//! resending: it reports which commands were applied. Either way the old client is replaced, and
//! none of its commands is applied afterwards.

pub use quorate_client::*;
#[cfg(feature = "client")]
pub use quorate_sdk::client::{
    deadline::deadline_after,
    events::{ClientEvent, ClientEvents, EVENTS_MAX},
    exit::finish,
    file::{ClientConfig, ClientFileError},
    polled::PolledClient,
    session::ConnectError,
    shared::{
        ClientError, Collector, Completion, Operation, Pending, Response, SharedGateway, Untyped,
        yield_until,
    },
    stop::StopCause,
};

#[cfg(feature = "client")]
pub use quorate_sdk::{
    idle::IdleKind,
    security::credential::{Credential, CredentialError},
};
// The example `exchange` of 0.1.8 imports it from here.
#[cfg(feature = "client")]
#[doc(hidden)]
pub use raw::UdpGateway;

pub mod raw {
    //! Low-level clients, which start no thread. Most programs use one of the three in [`client`](super).
    //!
    //! | | With a UDP socket and a clock | A state machine for your own network and clock |
    //! |---|---|---|
    //! | One session | [`UdpClient`] | [`Client`] |
    //! | Many sessions on one channel | [`UdpGateway`] | [`Gateway`] |
    //! | Queries to one node, without a session | [`UdpReader`] | [`Reader`] |
    //!
    //! These clients work only while you poll them, so a session expires if you stop. Each request ends
    //! in one [`Answer`](super::Answer). Commands that are queued between two polls travel in one message,
    //! which is much cheaper. A program that polls often gets larger messages from [`Client::set_gather`]. A
    //! reader's answer may be stale, and reports by how much.

    pub use quorate_client::raw::*;

    #[cfg(feature = "client")]
    pub use quorate_sdk::client::{
        gateway::UdpGateway,
        reader::{Read, ReadError, UdpReader},
        session::{ConnectOptions, UdpClient},
    };
}
