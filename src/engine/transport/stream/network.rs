//! The datagram transport used by nodes and clients. `io` implements it over UDP, and the simulator over a queue.

use core::net::SocketAddr;

use super::datagram::DatagramHeader;
use super::pieces::Pieces;
use crate::channel::loans::Lent;
use crate::channel::send::ChannelPath;
use quorate_base::limits::LANE_WINDOW_BYTES_DEFAULT;
use quorate_base::types::NodeId;

/// The receivers of [`Network::send`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Destination {
    /// All other members, by multicast or by one copy for each.
    Members,
    /// One member, at the address given to [`Network::set_members`].
    Node(NodeId),
    /// Any address, usually the source of a datagram from a client.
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
    /// [`Network::send_on_path`] also takes the sizes of jumbo datagrams, for a peer that a probe of that size
    /// has reached.
    #[doc(hidden)]
    pub has_jumbo: bool,
}

impl PathOptions {
    /// Options for a network that sends datagrams of up to `datagram_bytes` bytes.
    #[must_use]
    pub const fn new(datagram_bytes: usize, optional_multicast: bool) -> Self {
        Self { datagram_bytes, optional_multicast, has_jumbo: false }
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn with_jumbo(self, has_jumbo: bool) -> Self {
        Self { has_jumbo, ..self }
    }
}

/// The receivers of [`Network::send_on_path`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recipients<'a> {
    /// As for [`Network::send`].
    Destination(Destination),
    /// The multicast group.
    Group,
    /// These members, each by unicast.
    Nodes(&'a [NodeId]),
}

/// An unreliable datagram transport. Datagrams may be lost, duplicated or reordered.
///
/// The core thread calls these methods, so they must not block or allocate.
pub trait Network {
    /// Receives a bounded batch of waiting datagrams, which replaces the previous batch. Returns their number.
    fn poll(&mut self) -> usize;
    /// Whether more datagrams are probably waiting. If not, the caller finishes its work on the batch before it polls again.
    fn expects_more(&self) -> bool {
        true
    }
    /// The source address and bytes of a datagram. `index` is below the number that [`Network::poll`] last returned.
    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]);
    /// Splits `bytes` into datagrams that each start with `header` and `prefix`, and sends them. Sends one datagram if `bytes`
    /// is empty.
    ///
    /// Each datagram's `position` is the header's position plus the offset of its bytes. Its `counter` is the next value of
    /// this network's counter. Only the last datagram keeps `FLAG_PADS`. A datagram that cannot be sent at once is dropped and
    /// counted; the protocol retransmits it.
    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]);
    /// Replaces the member addresses used for [`Destination::Members`] and [`Destination::Node`].
    /// The default does nothing, which is enough for a client's network.
    fn set_members(&mut self, _members: &mut dyn Iterator<Item = (NodeId, SocketAddr)>) {}
    /// The number of payload bytes that fit in one datagram after the header and `prefix` bytes.
    fn body_bytes(&self, prefix: usize) -> usize;
    /// Whether the datagrams have a MAC, and this host computes AEGIS quickly. A network that signs with an
    /// [`Authenticator`](crate::auth::authenticator::Authenticator) can pass on its answer.
    fn offers_aegis(&self) -> bool {
        false
    }
    /// The id of the credential whose own key protects the datagrams to and from `peer`. `None` under a shared key.
    #[doc(hidden)]
    #[inline]
    fn credential_of(&self, _peer: SocketAddr) -> Option<u64> {
        None
    }

    /// Return `Some` to have small path MTUs and missing multicast detected. The network must
    /// then implement [`Network::send_on_path`].
    fn path_options(&self) -> Option<PathOptions> {
        None
    }
    /// As [`Network::send`], in datagrams of at most `datagram_bytes`, which is at least
    /// [`DATAGRAM_BYTES_MIN`](quorate_base::limits::DATAGRAM_BYTES_MIN). The default ignores the size.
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

    /// The memory that holds the received datagrams. A leader refers to commands there, and does not copy them.
    #[doc(hidden)]
    #[inline(always)]
    fn lent(&self) -> Lent<'_> {
        Lent::NONE
    }
    /// As [`Network::poll`], but the bytes of the batches since that call stay where they are in [`Network::lent`].
    /// Returns `None`, and changes nothing, if that leaves no room.
    #[doc(hidden)]
    fn poll_keeping(&mut self) -> Option<usize> {
        None
    }
    /// How many bytes the channel from `peer` may have in flight without overflowing this network's buffers.
    #[doc(hidden)]
    fn window_bytes(&mut self, _peer: SocketAddr) -> u64 {
        LANE_WINDOW_BYTES_DEFAULT
    }
    /// As [`Network::send`], for a client channel. The default joins several pieces in `scratch`.
    #[doc(hidden)]
    #[inline(always)]
    fn send_on_channel(
        &mut self,
        path: &mut ChannelPath<'_>,
        header: &DatagramHeader,
        bytes: Pieces<'_>,
        scratch: &mut [u8],
    ) {
        path.send(self, header, bytes, scratch);
    }
}
