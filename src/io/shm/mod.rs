//! Shared-memory rings that carry the channel datagrams of a client on the node's own host.
//!
//! A pair of rings is a shortcut between two UDP addresses. The datagrams, their MACs and the client's address stay the same, so
//! either side may send any datagram by UDP instead, and losing the rings is no worse than losing packets.
//!
//! A side that stops polling its ring sets a flag in the shared memory, and its peer then sends a `DOORBELL` by UDP after each
//! write. An eventfd cannot serve for that: a client that shares one can clear `O_NONBLOCK` and make the core thread block.

mod broker;
mod client;
mod handshake;
mod inbox;
mod node;
mod rings;
#[cfg(test)]
mod tests;

pub(super) use self::client::{ClientSide, Route};
pub(super) use self::handshake::Offer;
pub(super) use self::inbox::Inbox;
pub(super) use self::node::NodeSide;

/// The UDP payload that wakes a peer. It needs no MAC, because it only makes the peer look at a ring.
pub(super) const DOORBELL: &[u8] = b"Qb";

/// How a network uses shared memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct SharedMemoryCounters {
    /// Peers that are connected through shared memory now. At most 1 on a client.
    pub peers: u64,
    /// Datagrams received through shared memory so far.
    pub datagrams_received: u64,
}
