//! Datagrams between the threads of one process, without sockets.
//!
//! Each endpoint has a fixed number of buffers. A sender fills a free one and queues it; the
//! receiver frees it at its next poll. If none is free the datagram is dropped. Nothing allocates
//! or locks, except for the first sends after an endpoint is added or removed.

use core::net::{Ipv4Addr, SocketAddr};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crossbeam_channel::{Receiver, Sender, bounded};
use zerocopy::IntoBytes;

use super::error::NodeError;
use super::{ControlNetwork, LiveNetwork, Transport};
use crate::client::session::{ConnectError, ConnectOptions};
use crate::config::{BootstrapMember, Settings};
use quorate_base::limits::{DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX, DATAGRAM_HEADER_BYTES};
use quorate_base::link::Wake;
use quorate_base::types::NodeId;
use quorate_io::net::udp::NetworkCounters;
use quorate_transport::stream::datagram::{DatagramHeader, FLAG_PADS};
use quorate_transport::stream::network::{Destination, Network};

/// The size of an endpoint's receive buffers in total, and the bounds on their number.
const QUEUE_BYTES: usize = 4 * 1024 * 1024;
const QUEUE_MIN: usize = 64;
const QUEUE_MAX: usize = 1024;
/// The most datagrams that one poll returns.
const BATCH: usize = 64;
/// The capacity of a control thread's queue, and the size of its longest message.
const CONTROL_QUEUE: usize = 256;
const CONTROL_BYTES_MAX: usize = 2048;
/// The second byte of generated addresses. Members and clients use separate ranges, because a
/// member's address may come from a configuration that is older than this network.
const MEMBERS_NETWORK: u8 = 200;
const CLIENTS_NETWORK: u8 = 201;

/// A [`Transport`] that connects nodes and clients in one process without sockets, mainly for
/// tests. Clones share the same network.
#[derive(Clone, Debug, Default)]
pub struct InProcess {
    place: Arc<Place>,
}

#[derive(Debug, Default)]
struct Place {
    ends: Mutex<BTreeMap<SocketAddr, Port>>,
    /// Incremented whenever an endpoint is added or removed.
    version: AtomicU64,
    drawn: AtomicU64,
}

/// The sending side of an endpoint's queue.
#[derive(Clone, Debug)]
struct Port {
    free: Receiver<Box<[u8]>>,
    full: Sender<Filled>,
    /// Length of each buffer.
    bytes: usize,
    wake: Arc<dyn Wake>,
}

/// A received datagram: its source, its length and its buffer.
#[derive(Debug)]
struct Filled(SocketAddr, usize, Box<[u8]>);

#[derive(Debug)]
struct End {
    place: Arc<Place>,
    address: SocketAddr,
    free: Sender<Box<[u8]>>,
    full: Receiver<Filled>,
    /// A copy of the endpoint table as of `version`.
    ends: BTreeMap<SocketAddr, Port>,
    version: u64,
    counters: NetworkCounters,
}

/// The address is already in use on an [`InProcess`] network.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}: the address is already in use in this process")]
pub struct Taken(pub SocketAddr);

impl InProcess {
    /// Creates a network with no endpoints.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an unused address, for a member's configuration.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.draw(MEMBERS_NETWORK)
    }

    fn draw(&self, network: u8) -> SocketAddr {
        let drawn = self.place.drawn.fetch_add(1, Ordering::Relaxed);
        let (high, low) = (drawn / u64::from(u16::MAX), drawn % u64::from(u16::MAX));
        let [.., a, b] = high.to_be_bytes();
        SocketAddr::from((Ipv4Addr::new(127, network, a, b), 1 + low as u16))
    }

    fn end(
        &self,
        address: SocketAddr,
        count: usize,
        bytes: usize,
        wake: Arc<dyn Wake>,
    ) -> Result<End, Taken> {
        let (free, take) = bounded(count);
        let (leave, full) = bounded(count);
        for _ in 0..count {
            free.try_send(vec![0; bytes].into_boxed_slice()).expect("as many as it has room for");
        }
        let mut ends = self.place.ends();
        if ends.contains_key(&address) {
            return Err(Taken(address));
        }
        ends.insert(address, Port { free: take, full: leave, bytes, wake });
        self.place.version.fetch_add(1, Ordering::Release);
        let (place, ends) = (Arc::clone(&self.place), BTreeMap::new());
        let counters = NetworkCounters::default();
        Ok(End { place, address, free, full, ends, version: 0, counters })
    }

    fn open(
        &self,
        node: Option<NodeId>,
        address: SocketAddr,
        members: Vec<(NodeId, SocketAddr)>,
        datagram_bytes: usize,
        wake: Arc<dyn Wake>,
    ) -> Result<ProcessNetwork, Taken> {
        // A client must accept the largest datagram that any cluster can send. A node must also
        // accept the default size, which clients use.
        let most = datagram_bytes.max(DATAGRAM_BYTES_DEFAULT);
        let most = if node.is_some() { most } else { DATAGRAM_BYTES_MAX };
        let count = (QUEUE_BYTES / most).clamp(QUEUE_MIN, QUEUE_MAX);
        let end = self.end(address, count, most, wake)?;
        let batch = Vec::with_capacity(BATCH);
        Ok(ProcessNetwork { end, node, members, datagram_bytes, batch, counter: 0 })
    }
}

impl Transport for InProcess {
    type Network = ProcessNetwork;
    type Control = ProcessControl;

    fn network(
        &self,
        settings: &Settings,
        wake: Arc<dyn Wake>,
    ) -> Result<ProcessNetwork, NodeError> {
        let members = settings.members.iter().map(|member| (member.id, member.data)).collect();
        let (node, bytes) = (Some(settings.node.id), settings.transport.datagram_bytes);
        let network = self.open(node, settings.own().data, members, bytes, wake);
        network.map_err(|error| NodeError::Environment(error.into()))
    }

    fn control(
        &self,
        settings: &Settings,
        wake: Arc<dyn Wake>,
    ) -> Result<ProcessControl, NodeError> {
        let end = self.end(settings.own().control, CONTROL_QUEUE, CONTROL_BYTES_MAX, wake);
        let end = end.map_err(|error| NodeError::Environment(error.into()))?;
        Ok(ProcessControl { end })
    }

    fn client(
        &self,
        options: &ConnectOptions,
        wake: Arc<dyn Wake>,
    ) -> Result<ProcessNetwork, ConnectError> {
        let members = options.members.clone();
        let address = self.draw(CLIENTS_NETWORK);
        let network = self.open(None, address, members, DATAGRAM_BYTES_DEFAULT, wake);
        network.map_err(|error| ConnectError::Environment(error.into()))
    }

    fn addresses(&self, last: Option<BootstrapMember>) -> io::Result<BootstrapMember> {
        let ends = self.place.ends();
        let is_free = |last: &BootstrapMember| {
            !ends.contains_key(&last.data) && !ends.contains_key(&last.control)
        };
        let drawn = || BootstrapMember { data: self.address(), control: self.address() };
        Ok(last.filter(is_free).unwrap_or_else(drawn))
    }
}

impl Place {
    fn ends(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Port>> {
        // No panic can leave the map inconsistent, so a poisoned lock is harmless.
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl End {
    /// Joins `parts` into one datagram, and queues it at the endpoint `to`.
    fn leave(&mut self, to: SocketAddr, parts: [&[u8]; 3]) {
        let version = self.place.version.load(Ordering::Acquire);
        if version != self.version {
            self.ends.clone_from(&self.place.ends());
            self.version = version;
        }
        let Some(port) = self.ends.get(&to) else {
            self.counters.send_nowhere += 1;
            return;
        };
        let length: usize = parts.iter().map(|part| part.len()).sum();
        // The datagram is dropped if it is too long for the receiver, or no buffer is free.
        let Some(mut buffer) = (length <= port.bytes).then(|| port.free.try_recv().ok()).flatten()
        else {
            self.counters.send_failures += 1;
            return;
        };
        let mut at = 0;
        for part in parts {
            buffer[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        if port.full.try_send(Filled(self.address, length, buffer)).is_ok() {
            self.counters.datagrams_sent += 1;
            self.counters.bytes_sent += length as u64;
            port.wake.wake();
        } else {
            self.counters.send_failures += 1; // the receiver has just closed
        }
    }

    fn take(&mut self) -> Option<Filled> {
        let filled = self.full.try_recv().ok()?;
        self.counters.datagrams_received += 1;
        self.counters.bytes_received += filled.1 as u64;
        Some(filled)
    }

    fn give_back(&self, filled: Filled) {
        let kept = self.free.try_send(filled.2);
        assert!(kept.is_ok(), "there is room for every buffer");
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.place.ends().remove(&self.address);
        self.place.version.fetch_add(1, Ordering::Release);
    }
}

/// The network of a node or a client in the process.
#[derive(Debug)]
pub struct ProcessNetwork {
    end: End,
    node: Option<NodeId>,
    members: Vec<(NodeId, SocketAddr)>,
    datagram_bytes: usize,
    batch: Vec<Filled>,
    counter: u64,
}

impl Network for ProcessNetwork {
    fn poll(&mut self) -> usize {
        for filled in self.batch.drain(..) {
            self.end.give_back(filled);
        }
        while self.batch.len() < BATCH
            && let Some(filled) = self.end.take()
        {
            self.batch.push(filled);
        }
        self.batch.len()
    }

    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        let Filled(from, length, bytes) = &self.batch[index];
        (*from, &bytes[..*length])
    }

    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
        let each = self.body_bytes(prefix.len());
        assert!(each > 0, "a prefix that leaves no room for a body");
        let mut own = *header;
        let mut at = 0;
        loop {
            let body = &bytes[at..bytes.len().min(at + each)];
            let is_last = at + body.len() == bytes.len();
            own.flags = if is_last { header.flags } else { header.flags & !FLAG_PADS };
            own.position.set(header.position.get().wrapping_add(at as u64));
            self.counter += 1;
            own.counter.set(self.counter);
            let parts = [own.as_bytes(), prefix, body];
            match to {
                Destination::Members => {
                    for (node, address) in &self.members {
                        if Some(*node) != self.node {
                            self.end.leave(*address, parts);
                        }
                    }
                }
                Destination::Node(to) => match self.members.iter().find(|(node, _)| *node == to) {
                    Some((_, address)) => self.end.leave(*address, parts),
                    None => self.end.counters.send_nowhere += 1,
                },
                Destination::Address(address) => self.end.leave(address, parts),
            }
            at += body.len();
            if is_last {
                return;
            }
        }
    }

    fn set_members(&mut self, members: &mut dyn Iterator<Item = (NodeId, SocketAddr)>) {
        self.members.clear();
        self.members.extend(members);
    }

    fn body_bytes(&self, prefix: usize) -> usize {
        self.datagram_bytes.saturating_sub(DATAGRAM_HEADER_BYTES + prefix)
    }
}

impl LiveNetwork for ProcessNetwork {
    fn waits(&self) -> bool {
        !self.end.full.is_empty()
    }
    fn counters(&self) -> NetworkCounters {
        self.end.counters
    }
}

/// The network of a control thread in the process.
#[derive(Debug)]
pub struct ProcessControl {
    end: End,
}

impl ControlNetwork for ProcessControl {
    fn send(&mut self, to: SocketAddr, datagram: &[u8]) {
        self.end.leave(to, [datagram, &[], &[]]);
    }
    fn receive(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        loop {
            let filled = self.end.take()?;
            let (from, length) = (filled.0, filled.1);
            let fits = length <= buffer.len();
            if fits {
                buffer[..length].copy_from_slice(&filled.2[..length]);
            }
            self.end.give_back(filled);
            if fits {
                return Some((length, from));
            }
        }
    }
}
