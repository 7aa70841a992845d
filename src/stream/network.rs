//! What the stream machines need of a network. `io` implements it over UDP, the simulator over a queue.

use core::net::SocketAddr;

use super::datagram::DatagramHeader;
use crate::types::NodeId;

/// Whom to send to.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Destination {
    /// All other nodes: one multicast datagram, or the same bytes to each.
    Members,
    /// One node.
    Node(NodeId),
    /// A client, or whoever sent a datagram from there.
    Address(SocketAddr),
}

/// How a network lets its user adapt to each path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PathOptions {
    /// Largest datagram that the network sends, in bytes, header and tag included.
    pub datagram_bytes: usize,
    /// [`Recipients::Group`] multicasts, while [`Destination::Members`] does not. The leader then
    /// uses multicast for the members that confirm receiving it.
    pub optional_multicast: bool,
}

impl PathOptions {
    /// See the fields.
    #[must_use]
    pub const fn new(datagram_bytes: usize, optional_multicast: bool) -> Self {
        Self { datagram_bytes, optional_multicast }
    }
}

/// The receivers of [`Network::send_on_path`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Recipients<'a> {
    /// As for [`Network::send`].
    Destination(Destination),
    /// The multicast group.
    Group,
    /// These members, each by unicast.
    Nodes(&'a [NodeId]),
}

/// Datagrams in and out. Never blocks; never allocates after construction.
pub trait Network {
    /// Receives what waits, up to a bounded batch, into the ring. Returns how many datagrams the batch holds.
    fn poll(&mut self) -> usize;
    /// Whether more is likely to wait behind the last batch. If not, that one had better be acted on before the next look.
    fn expects_more(&self) -> bool {
        true
    }
    /// One datagram of the last batch: from where, and its bytes.
    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]);
    /// Sends `bytes` in as many datagrams as it takes, each with `header` and `prefix` in front; at least one, also for no
    /// bytes. Each datagram's `position` is the header's plus the offset of its bytes, its `counter` the next of this
    /// network; `FLAG_PADS` stays on the last one only. What the host does not take is dropped and counted: the stream
    /// machine repairs it.
    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]);
    /// The members are these from now on: [`Destination::Members`] and [`Destination::Node`] go by it.
    /// A client's network, whose members are told to it otherwise, has nothing to do.
    fn set_members(&mut self, _members: &mut dyn Iterator<Item = (NodeId, SocketAddr)>) {}
    /// Bytes of stream that fit in one datagram with a prefix of `prefix` bytes.
    fn body_bytes(&self, prefix: usize) -> usize;
    /// Return `Some` to have small path MTUs and missing multicast detected. The network must
    /// then implement [`Network::send_on_path`].
    fn path_options(&self) -> Option<PathOptions> {
        None
    }
    /// As [`Network::send`], in datagrams of at most `datagram_bytes`, which is at least
    /// [`DATAGRAM_BYTES_MIN`](crate::limits::DATAGRAM_BYTES_MIN). The default ignores the size.
    fn send_on_path(
        &mut self,
        (to, _datagram_bytes): (Recipients<'_>, usize),
        header: &DatagramHeader,
        prefix: &[u8],
        bytes: &[u8],
    ) {
        match to {
            Recipients::Destination(to) => self.send(to, header, prefix, bytes),
            Recipients::Group => self.send(Destination::Members, header, prefix, bytes),
            Recipients::Nodes(nodes) => {
                for node in nodes {
                    self.send(Destination::Node(*node), header, prefix, bytes);
                }
            }
        }
    }
}
