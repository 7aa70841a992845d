//! A whole transport on top of sockets that only send and receive bytes.

use core::net::SocketAddr;
use core::ops::Range;
use std::io::{self, ErrorKind};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use zerocopy::IntoBytes;

use super::error::NodeError;
use super::host::client_address;
use super::{CatchUpNet, ControlNetwork, Host, LiveNetwork, Transport};
use crate::client::session::{ConnectError, ConnectOptions};
use crate::config::Settings;
use quorate_base::limits::{
    DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX, DATAGRAM_HEADER_BYTES, NODES_MAX,
};
use quorate_base::link::Wake;
use quorate_base::types::NodeId;
use quorate_io::net::udp::NetworkCounters;
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::stream::datagram::{DatagramHeader, FLAG_PADS};
use quorate_transport::stream::network::{Destination, Network};

/// The most datagrams that one poll receives.
const BATCH: usize = 64;

/// One endpoint of a custom transport. [`Datagrams`] makes a [`Transport`] of it.
///
/// Datagrams may be lost, duplicated and reordered. The core thread calls these methods, so they must
/// not block, and should not allocate.
pub trait DatagramSocket: Send + 'static {
    /// Sends one datagram.
    ///
    /// # Errors
    /// Any error counts as a lost datagram.
    fn send(&mut self, to: SocketAddr, datagram: &[u8]) -> io::Result<()>;

    /// Receives one datagram, and returns its length and its sender's address.
    ///
    /// # Errors
    /// `WouldBlock` if none is waiting.
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;

    /// Returns a descriptor that is readable while a datagram waits. A socket without one must call
    /// the waker that it was opened with after each arrival.
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;
}

/// The [`Transport`] for a [`DatagramSocket`]. It splits messages, addresses the members, and
/// authenticates every datagram with the cluster's keys. Catch-up uses TCP, as with [`Host`].
#[derive(Clone, Debug)]
pub struct Datagrams<F> {
    open: F,
}

impl<S: DatagramSocket, F: Fn(SocketAddr, Waker) -> io::Result<S>> Datagrams<F> {
    /// `open` creates the socket at an address, and must fail if that is in use. Port 0 stands for
    /// any unused one.
    pub const fn new(open: F) -> Self {
        Self { open }
    }

    fn endpoint(&self, address: SocketAddr, wake: Arc<dyn Wake>) -> io::Result<SocketEndpoint<S>> {
        let arrival = Arc::new(Arrival { is_pending: AtomicBool::new(false), wake });
        let socket = (self.open)(address, Arc::clone(&arrival).into()).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot open {address}: {error}"))
        })?;
        Ok(SocketEndpoint { socket, arrival, counters: NetworkCounters::default(), errno: None })
    }
}

impl<S: DatagramSocket, F: Fn(SocketAddr, Waker) -> io::Result<S>> Transport for Datagrams<F> {
    type Network = SocketNetwork<S>;
    type Control = SocketEndpoint<S>;

    fn network(
        &self,
        settings: &Settings,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Network, NodeError> {
        let endpoint = self.endpoint(settings.bound(settings.own().data), wake);
        let endpoint = endpoint.map_err(|error| NodeError::Environment(error.into()))?;
        let mut network =
            SocketNetwork::new(endpoint, Some(settings.node.id), settings.transport.datagram_bytes);
        network.set_members(&mut settings.members.iter().map(|member| (member.id, member.data)));
        Ok(network)
    }

    fn control(
        &self,
        settings: &Settings,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Control, NodeError> {
        self.endpoint(settings.bound(settings.own().control), wake)
            .map_err(|error| NodeError::Environment(error.into()))
    }

    fn client(
        &self,
        options: &ConnectOptions,
        wake: Arc<dyn Wake>,
    ) -> Result<Self::Network, ConnectError> {
        let endpoint = self.endpoint(client_address(options), wake);
        let endpoint = endpoint.map_err(|error| ConnectError::Environment(error.into()))?;
        let mut network = SocketNetwork::new(endpoint, None, DATAGRAM_BYTES_DEFAULT);
        network.set_members(&mut options.members.iter().copied());
        Ok(network)
    }

    fn catch_up(&self, settings: &Settings) -> Result<Option<Box<dyn CatchUpNet>>, NodeError> {
        Host.catch_up(settings)
    }
}

/// Remembers a wake-up, which a thread that is not asleep yet would miss.
#[derive(Debug)]
struct Arrival {
    is_pending: AtomicBool,
    wake: Arc<dyn Wake>,
}

impl std::task::Wake for Arrival {
    fn wake(self: Arc<Self>) {
        self.is_pending.store(true, Ordering::SeqCst);
        Wake::wake(&*self.wake);
    }
}

/// A socket and its counters. The control thread authenticates its datagrams itself.
#[derive(Debug)]
pub struct SocketEndpoint<S> {
    socket: S,
    arrival: Arc<Arrival>,
    counters: NetworkCounters,
    errno: Option<i32>,
}

impl<S: DatagramSocket> ControlNetwork for SocketEndpoint<S> {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]) {
        // A name that is not resolved yet has an unspecified address.
        if to.ip().is_unspecified() || to.port() == 0 {
            self.counters.send_nowhere += 1;
        } else if let Err(error) = self.socket.send(to, datagram) {
            self.counters.send_failures += 1;
            self.errno = error.raw_os_error();
        } else {
            self.counters.datagrams_sent += 1;
            self.counters.bytes_sent += datagram.len() as u64;
        }
    }

    fn receive(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        // Other datagrams may wait after one that fails, and nothing would announce them again.
        for _ in 0..BATCH {
            match self.socket.receive(buffer) {
                Ok((length, from)) if length <= buffer.len() => {
                    self.counters.datagrams_received += 1;
                    self.counters.bytes_received += length as u64;
                    return Some((length, from));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                _ => self.counters.receive_failures += 1,
            }
        }
        None
    }

    fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.socket.descriptor().into_iter()
    }
}

/// The data network of a node or a client.
#[derive(Debug)]
pub struct SocketNetwork<S> {
    endpoint: SocketEndpoint<S>,
    node: Option<NodeId>,
    members: Vec<(NodeId, SocketAddr)>,
    guard: Authenticator,
    datagram_bytes: usize,
    outgoing: Vec<u8>,
    incoming: Vec<u8>,
    /// The authentic datagrams of the last poll, as ranges of `incoming`.
    batch: Vec<(SocketAddr, Range<usize>)>,
}

impl<S> SocketNetwork<S> {
    fn new(endpoint: SocketEndpoint<S>, node: Option<NodeId>, datagram_bytes: usize) -> Self {
        Self {
            endpoint,
            node,
            members: Vec::with_capacity(NODES_MAX),
            guard: Authenticator::default(),
            datagram_bytes,
            outgoing: Vec::with_capacity(DATAGRAM_BYTES_MAX),
            incoming: vec![0; BATCH * DATAGRAM_BYTES_DEFAULT + DATAGRAM_BYTES_MAX],
            batch: Vec::with_capacity(BATCH),
        }
    }
}

impl<S: DatagramSocket> Network for SocketNetwork<S> {
    fn poll(&mut self) -> usize {
        self.guard.renew();
        self.batch.clear();
        self.endpoint.arrival.is_pending.store(false, Ordering::SeqCst);
        let mut start = 0;
        for _ in 0..BATCH {
            let Some(buffer) = self.incoming.get_mut(start..start + DATAGRAM_BYTES_MAX) else {
                break;
            };
            let Some((length, from)) = self.endpoint.receive(buffer) else {
                return self.batch.len();
            };
            let is_elsewhere =
                |node| self.members.iter().any(|(id, at)| *id == node && *at != from);
            if let Some(length) = self.guard.admit(&buffer[..length], is_elsewhere) {
                self.batch.push((from, start..start + length));
                start += length;
            }
        }
        // The batch is full, so more may be waiting.
        self.endpoint.arrival.is_pending.store(true, Ordering::SeqCst);
        self.batch.len()
    }

    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        let (from, range) = &self.batch[index];
        (*from, &self.incoming[range.clone()])
    }

    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
        let each = self.body_bytes(prefix.len());
        for offset in (0..bytes.len().max(1)).step_by(each) {
            let body = &bytes[offset..bytes.len().min(offset + each)];
            let mut own = *header;
            if offset + each < bytes.len() {
                own.flags &= !FLAG_PADS;
            }
            own.position.set(header.position.get().wrapping_add(offset as u64));
            self.guard.number(&mut own);
            let tag = self.guard.tag(&own, [prefix, body]);
            self.outgoing.clear();
            for part in [own.as_bytes(), prefix, body, &tag.as_bytes()[..self.guard.tag_bytes()]] {
                self.outgoing.extend_from_slice(part);
            }
            if let Destination::Address(address) = to {
                self.endpoint.send(address, &self.outgoing);
            }
            for &(node, address) in &self.members {
                if to == Destination::Node(node)
                    || (to == Destination::Members && Some(node) != self.node)
                {
                    self.endpoint.send(address, &self.outgoing);
                }
            }
        }
    }

    fn set_members(&mut self, members: &mut dyn Iterator<Item = (NodeId, SocketAddr)>) {
        self.members.clear();
        self.members.extend(members);
    }

    fn offers_aegis(&self) -> bool {
        self.guard.offers_aegis()
    }

    fn body_bytes(&self, prefix: usize) -> usize {
        self.datagram_bytes.saturating_sub(DATAGRAM_HEADER_BYTES + prefix + self.guard.tag_bytes())
    }
}

impl<S: DatagramSocket> LiveNetwork for SocketNetwork<S> {
    fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.endpoint.descriptors()
    }

    fn waits(&self) -> bool {
        self.endpoint.arrival.is_pending.load(Ordering::SeqCst)
    }

    fn counters(&self) -> NetworkCounters {
        let mut counters = self.endpoint.counters;
        counters.refused = self.guard.refusals();
        counters
    }

    fn last_send_errno(&self) -> Option<i32> {
        self.endpoint.errno
    }

    fn set_datagram_bytes(&mut self, datagram_bytes: usize) {
        self.datagram_bytes = datagram_bytes;
    }

    fn set_guard(&mut self, guard: Authenticator) -> bool {
        self.guard = guard;
        true
    }
}
