//! Routes the channel datagrams of a [`UdpNetwork`] through shared memory when the peer is on the same host.

use core::net::SocketAddr;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use socket2::{MsgHdr, SockAddr};
use zerocopy::{FromBytes, IntoBytes};

use super::{SendSockets, Sockets, UdpNetwork, Unsent};
use crate::net::labelled;
use crate::shm::{ClientSide, DOORBELL, Inbox, NodeSide, Offer, Route, SharedMemoryCounters};
use quorate_base::link::Wake;
use quorate_base::types::GroupId;
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::stream::datagram::{
    ChannelHeader, DatagramHeader, DatagramKind, FLAG_LANE, FLAG_MTU_PROBE,
};
use quorate_transport::stream::network::{Destination, Recipients};

#[derive(Debug)]
pub(super) enum SharedMemory {
    Off,
    Node(Box<NodeSide>),
    Client(Box<ClientSide>),
}

impl SharedMemory {
    #[inline]
    pub(super) fn inbox(&self) -> Option<&Inbox> {
        match self {
            Self::Off => None,
            Self::Node(node) => Some(&node.inbox),
            Self::Client(client) => Some(&client.inbox),
        }
    }

    /// Starts a poll. Returns whether the UDP socket need not be read.
    #[inline]
    pub(super) fn skips_socket(&mut self) -> bool {
        if let Self::Client(client) = self { client.skips_socket() } else { false }
    }

    /// Consumes a UDP datagram if it is a doorbell.
    #[inline]
    pub(super) fn takes_doorbell(&mut self, from: SocketAddr, datagram: &[u8]) -> bool {
        let is_doorbell = datagram == DOORBELL;
        if is_doorbell && let Self::Node(node) = self {
            node.on_doorbell(from);
        }
        is_doorbell
    }

    /// Lets a node see the hellos and offers among the UDP datagrams that passed the guard. Consumes offers, even if it does not
    /// accept any.
    #[inline]
    pub(super) fn takes_offer(
        &mut self,
        sockets: &Sockets,
        from: SocketAddr,
        datagram: &[u8],
    ) -> bool {
        const SUSPECTS: [u8; 2] = [DatagramKind::Hello as u8, DatagramKind::Heartbeat as u8];
        let is_suspect = DatagramHeader::ref_from_prefix(datagram)
            .is_ok_and(|(header, _)| SUSPECTS.contains(&header.kind) && header.node().is_none());
        is_suspect && self.inspect(sockets, from, datagram)
    }

    #[cold]
    fn inspect(&mut self, sockets: &Sockets, from: SocketAddr, datagram: &[u8]) -> bool {
        let offer = Offer::parse(datagram);
        if let Self::Node(node) = self
            // A follower forwards the channels of many clients from its own address.
            && sockets.members.iter().all(|(_, member)| member.as_socket() != Some(from))
        {
            node.inspect(from, datagram, offer);
        }
        offer.is_some()
    }

    /// Ends a poll that has received `from_socket` datagrams by UDP. Returns how many came through the rings.
    #[inline]
    pub(super) fn poll(
        &mut self,
        guard: &mut Authenticator,
        from_socket: usize,
        keeps: bool,
    ) -> usize {
        match self {
            Self::Off => {}
            Self::Node(node) => node.poll(guard, keeps),
            Self::Client(client)
                if guard.keys().is_some_and(|keys| keys.credential().is_some()) =>
            {
                client.poll(&mut Authenticator::default(), from_socket > 0);
            }
            Self::Client(client) => client.poll(guard, from_socket > 0),
        }
        self.inbox().map_or(0, Inbox::len)
    }

    /// Whether rings carry the channel of `peer`.
    pub(super) fn reaches(&mut self, peer: SocketAddr) -> bool {
        match self {
            Self::Off => false,
            Self::Node(node) => node.rings_to(peer).is_some(),
            Self::Client(client) => client.is_attached(),
        }
    }

    pub(super) fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        if let Self::Client(client) = self { client.descriptor() } else { None }
    }
}

impl UdpNetwork {
    /// Injected faults apply to UDP alone, and the rings rely on the guard.
    fn allows_shared_memory(&self) -> bool {
        self.faults.is_none() && self.admitted.is_some()
    }

    /// Lets a node accept the offers of clients on its host. `wake` wakes the thread that polls.
    pub fn serve_shared_memory(&mut self, group: GroupId, wake: Arc<dyn Wake>) -> io::Result<()> {
        if self.allows_shared_memory() && self.sockets.node.is_some() {
            self.shared_memory = SharedMemory::Node(Box::new(NodeSide::start(group, wake)?));
        }
        Ok(())
    }

    /// Makes a client start or stop offering shared memory.
    pub fn set_shared_memory(&mut self, enabled: bool) {
        let offers = matches!(&self.shared_memory, SharedMemory::Client(c) if !c.is_udp_only());
        if self.sockets.node.is_some() || (enabled && offers) {
            return;
        }
        self.shared_memory = match self.local_address() {
            Ok(address) if enabled && self.allows_shared_memory() => {
                SharedMemory::Client(Box::new(ClientSide::new(address.port())))
            }
            _ => SharedMemory::Off,
        };
    }

    #[must_use]
    pub fn shared_memory(&self) -> SharedMemoryCounters {
        let peers = match &self.shared_memory {
            SharedMemory::Off => 0,
            SharedMemory::Node(node) => node.clients(),
            SharedMemory::Client(client) => client.is_attached().into(),
        };
        let inbox = self.shared_memory.inbox();
        SharedMemoryCounters {
            peers,
            datagrams_received: inbox.map_or(0, |i| i.datagrams_received),
        }
    }

    /// Asks the peers for doorbells, before the thread sleeps. Returns whether there is work instead.
    #[must_use]
    pub fn waits(&self) -> bool {
        match &self.shared_memory {
            SharedMemory::Off => false,
            SharedMemory::Node(node) => node.waits(),
            SharedMemory::Client(client) => client.waits(),
        }
    }

    #[cfg(test)]
    pub(crate) fn scanned_rings(&self) -> u32 {
        if let SharedMemory::Node(node) = &self.shared_memory { node.scanned() } else { 0 }
    }

    /// Sends as much as possible through rings. Returns whether that was all.
    pub(super) fn send_through_rings(
        &mut self,
        to: SocketAddr,
        header: &DatagramHeader,
        unsent: &mut Unsent<'_>,
    ) -> bool {
        let Self { shared_memory, sockets, guard, .. } = self;
        let has_own_key = sockets.protection.credential_of(to).is_some();
        let route = match shared_memory {
            // The probe is about the UDP path, which takes over when a ring is full.
            _ if header.flags & FLAG_MTU_PROBE != 0 => Route::Udp,
            SharedMemory::Client(client) => client.route(to, header, has_own_key),
            SharedMemory::Node(node) if header.flags & FLAG_LANE != 0 => {
                node.rings_to(to).map_or(Route::Udp, Route::Rings)
            }
            _ => Route::Udp,
        };
        match route {
            Route::Udp => false,
            Route::Offer(offer) => {
                // A node of version 0.1.0 ignores a heartbeat at position 0.
                let mut header = *header;
                (header.kind, header.flags) = (DatagramKind::Heartbeat as u8, FLAG_LANE);
                header.position.set(0);
                let prefix = unsent.prefix;
                let (lane, body) = (prefix.get(..size_of::<ChannelHeader>()), offer.as_bytes());
                let to = Recipients::Destination(Destination::Address(to));
                sockets.send(guard, to, &header, Unsent::whole(lane.unwrap_or(prefix), body));
                false
            }
            Route::Rings(rings) => {
                let counters = &mut sockets.counters;
                // The handshake has proved the credential, and such a client has no shared key for a MAC.
                let is_sent = if has_own_key {
                    rings.send(&mut Authenticator::default(), header, unsent, counters)
                } else {
                    rings.send(guard, header, unsent, counters)
                };
                if rings.peer_sleeps() {
                    sockets.ring_doorbell(labelled::real(to));
                }
                is_sent
            }
        }
    }
}

impl Sockets {
    /// A lost doorbell is made up for by the one that follows the next retransmission.
    fn ring_doorbell(&mut self, to: SocketAddr) {
        let socket = self.to_clients.socket(SendSockets::key_of(to), &self.unicast.socket);
        let (address, buffers) = (SockAddr::from(to), [IoSlice::new(DOORBELL)]);
        self.counters.send_calls += 1;
        let _ = socket.sendmsg(&MsgHdr::new().with_addr(&address).with_buffers(&buffers), 0);
    }
}
