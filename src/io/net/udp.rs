//! The UDP network, which reaches the members by unicast or multicast.
//!
//! One socket receives on the data address. Every datagram is sent from that address, so replies
//! come back to it. A node also has send-only sockets on the same address (see `send_sockets`) and,
//! with multicast, a socket that receives the group.

#[cfg(test)]
mod channel_tests;
mod ciphers;
mod encryption;
mod shared_memory;

use core::net::SocketAddr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use zerocopy::{FromBytes, IntoBytes};

use self::encryption::Protection;
use self::shared_memory::SharedMemory;
use super::batch::{self, Batcher, Train};
use super::cipher::OVERHEAD_BYTES;
use super::error::{NetworkError, SocketOwner};
use super::faults::{Arrivals, FaultCounters, FaultLayer};
use super::multicast::{self, Joined};
use super::receive_ring::{Ring, UDP_GRO};
use super::send_sockets::SendSockets;
pub use super::settings::{Gso, Transport, UdpSettings};
use super::unsent::Unsent;
use super::{labelled, port, socket_option};
use crate::clock::SystemClock;
use crate::process::cpu::Refused;
use crate::shm::Inbox;
use quorate_base::limits::{
    DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX, DATAGRAM_BYTES_MIN, DATAGRAM_HEADER_BYTES,
    LANE_WINDOW_BYTES_DEFAULT, NODES_MAX,
};
use quorate_base::types::{GroupId, Leadership, Nanos, NodeId};
use quorate_transport::auth::authenticator::{Authenticator, KeyRefusals};
use quorate_transport::auth::channel_mac::ChannelMac;
use quorate_transport::channel::loans::Lent;
use quorate_transport::channel::send::ChannelPath;
use quorate_transport::stream::datagram::{
    DatagramHeader, DatagramKind, FLAG_LANE, HelloBody, REFUSE_BAD_KEY, RefuseBody,
};
use quorate_transport::stream::network::{Destination, Network, PathOptions, Recipients};
use quorate_transport::stream::path_mtu::JUMBO_SIZES;
use quorate_transport::stream::pieces::Pieces;

/// Least time between two replies to requests with a bad key, in nanoseconds.
const BAD_KEY_REPLY_NS: u64 = 10 * Nanos::MILLISECOND;

/// Traffic totals. Datagrams are counted as on the wire, so a unicast send to two members counts
/// twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NetworkCounters {
    /// Datagrams that the kernel accepted for sending.
    pub datagrams_sent: u64,
    /// Their bytes, headers included.
    pub bytes_sent: u64,
    /// System calls that sent datagrams or tried to.
    pub send_calls: u64,
    /// Datagrams that the kernel rejected, for example for a full buffer or a missing route. The
    /// stream protocol retransmits their data.
    pub send_failures: u64,
    /// Datagrams to a node that is no member, or to an address to which nothing can be sent: dropped.
    pub send_nowhere: u64,
    /// Offloaded sends that the kernel or the path refused, and whose datagrams were sent one by
    /// one.
    pub offload_refused: u64,
    /// Datagrams received, before fault injection.
    pub datagrams_received: u64,
    /// Their bytes, headers included.
    pub bytes_received: u64,
    /// Receive system calls, including those that found nothing.
    pub receive_calls: u64,
    /// Failed receive calls, datagrams without a source address, and corrupt shared-memory rings.
    /// An empty poll is not a failure.
    pub receive_failures: u64,
    /// Own multicast datagrams, looped back: dropped.
    pub own_dropped: u64,
    /// Datagrams longer than a receive buffer: dropped.
    pub truncated: u64,
    /// Datagrams that failed authentication.
    pub refused: KeyRefusals,
    /// What the fault layer did.
    pub faults: FaultCounters,
}

impl NetworkCounters {
    pub(crate) fn sent(&mut self, datagrams: usize, bytes: usize) {
        self.datagrams_sent += datagrams as u64;
        self.bytes_sent += bytes as u64;
    }
}

/// [`Network`] over UDP.
#[derive(Debug)]
pub struct UdpNetwork {
    sockets: Sockets,
    faults: Option<Box<FaultLayer>>,
    guard: Authenticator,
    /// The sender, index and byte range of each datagram in the last batch that passed authentication.
    /// `None` until `set_guard` is called.
    admitted: Option<Vec<(SocketAddr, u32, u16, u16)>>,
    clock: SystemClock,
    refused: Vec<Refused>,
    bad_key_reply_at: Nanos,
    /// Its datagrams follow the `admitted` ones in a batch.
    shared_memory: SharedMemory,
}

/// The sockets without faults.
#[derive(Debug)]
struct Sockets {
    node: Option<NodeId>,
    members: Vec<(NodeId, SockAddr)>,
    group: Option<SockAddr>,
    /// Only [`Recipients::Group`] multicasts.
    optional_multicast: bool,
    to_members: SendSockets,
    to_clients: SendSockets,
    datagram_bytes: usize,

    /// The current send is on a path for jumbo frames, whatever its own size.
    is_on_jumbo_path: bool,
    unicast: Endpoint,
    multicast: Option<Endpoint>,
    /// The group membership to which new members are added as sources. `None` unless joins are
    /// source-specific.
    joined: Option<Joined>,
    batcher: Batcher,
    protection: Protection,
    counters: NetworkCounters,
}

#[derive(Debug)]
struct Endpoint {
    socket: Socket,
    ring: Ring,
    /// The size of the receive buffer that the kernel has granted.
    buffer_bytes: usize,
}

impl UdpNetwork {
    /// Opens the sockets. Options that the host grants only in part are listed by `refused`.
    ///
    /// # Errors
    /// A setting is invalid, or a socket cannot be opened.
    pub fn open(settings: &UdpSettings) -> Result<Self, NetworkError> {
        settings.check()?;
        let faults = match &settings.faults {
            Some(faults) => {
                let faults = faults.for_node(settings.node);
                Some(Box::new(FaultLayer::new(&faults, settings.datagram_bytes)?))
            }
            None => None,
        };
        let mut refused = Vec::new();
        let sockets = Sockets::open(settings, &mut refused)?;
        Ok(Self {
            sockets,
            faults,
            guard: Authenticator::default(),
            admitted: None,
            clock: SystemClock,
            refused,
            bad_key_reply_at: Nanos(0),
            shared_memory: SharedMemory::Off,
        })
    }

    /// Leaves the choice between multicast and unicast to the leader, per member.
    pub fn make_multicast_optional(&mut self) {
        self.sockets.optional_multicast = self.sockets.group.is_some();
    }

    /// Adds to [`UdpNetwork::refused`].
    pub fn warn(&mut self, refused: Refused) {
        self.refused.push(refused);
    }

    /// Changes the size of the largest datagram sent. It is clamped to the supported range.
    pub fn set_datagram_bytes(&mut self, datagram_bytes: usize) {
        self.sockets.datagram_bytes = datagram_bytes.clamp(DATAGRAM_BYTES_MIN, DATAGRAM_BYTES_MAX);
    }

    /// The error number of the last send that failed.
    #[must_use]
    pub fn last_send_errno(&self) -> Option<i32> {
        self.sockets.batcher.errno()
    }

    /// Tells a client that its key is wrong, which it could not tell from a dead node otherwise.
    /// The reply is rate-limited and shorter than the request, so it cannot amplify an attack.
    #[cold]
    fn reply_to_bad_key(&mut self, index: usize) {
        let (from, bytes) = arrived(&self.sockets, self.faults.as_deref(), index);
        let Ok((request, body)) = DatagramHeader::read_from_prefix(bytes) else { return };
        let kind = DatagramKind::from_u8(request.kind);
        let asks = matches!(kind, Some(DatagramKind::Hello | DatagramKind::LocalQuery));
        let Some(node) = self.sockets.node.filter(|_| asks) else { return };
        let Ok((HelloBody { nonce, .. }, _)) = HelloBody::read_from_prefix(body) else { return };
        let now = self.clock.now();
        if now < self.bad_key_reply_at {
            return;
        }
        self.bad_key_reply_at = now.plus(BAD_KEY_REPLY_NS);
        let (group, nobody) = (GroupId(request.group.get()), Leadership::default());
        let header = DatagramHeader::new(DatagramKind::Refuse, group, Some(node), nobody);
        let body = RefuseBody { nonce, reason: REFUSE_BAD_KEY.into(), reserved: 0.into() };
        self.send(Destination::Address(from), &header, &[], body.as_bytes());
    }

    /// The options that the host did not grant. The caller should log a warning for each.
    #[must_use]
    pub fn refused(&self) -> &[Refused] {
        &self.refused
    }

    /// Sets the authenticator that signs outgoing datagrams and verifies incoming ones. Datagrams
    /// are also encrypted if its keys require that.
    pub fn set_guard(&mut self, guard: Authenticator) {
        let held = self.faults.as_ref().map_or(0, |faults| faults.batch_max());
        self.admitted = Some(Vec::with_capacity(self.sockets.batch_max() + held));
        self.sockets.protection = Protection::new(&guard, self.sockets.node);
        self.guard = guard;
    }

    #[must_use]
    pub fn is_key_refused(&self) -> bool {
        self.sockets.protection.key_refused
    }

    /// Whether the datagrams to any peer are encrypted.
    #[must_use]
    pub fn encrypts(&self) -> bool {
        self.sockets.protection.is_active()
    }

    /// The traffic totals so far.
    #[must_use]
    pub fn counters(&self) -> NetworkCounters {
        let mut counters = self.sockets.counters;
        counters.refused = self.guard.refusals();
        if let Some(faults) = &self.faults {
            counters.faults = faults.counters();
        }
        if let Some(inbox) = self.shared_memory.inbox() {
            counters.datagrams_received += inbox.datagrams_received;
            counters.bytes_received += inbox.bytes_received;
            counters.receive_failures += inbox.corrupt_rings;
        }
        counters
    }

    /// The address of the data socket, its port included.
    ///
    /// # Errors
    /// The error of getsockname(2).
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        let address = self.sockets.unicast.socket.local_addr()?;
        address.as_socket().ok_or_else(|| io::ErrorKind::Unsupported.into())
    }

    /// The sockets to wait on. A client that takes them without calling `LiveNetwork::waits` first stops using shared memory.
    pub fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        // Lazily, because an idle strategy builds the iterator in every cycle and consumes it only to sleep.
        let shared_memory = core::iter::once_with(|| self.shared_memory.descriptor());
        shared_memory.flatten().chain(self.udp_descriptors())
    }

    fn udp_descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let multicast = self.sockets.multicast.iter().map(|endpoint| endpoint.socket.as_fd());
        core::iter::once(self.sockets.unicast.socket.as_fd()).chain(multicast)
    }

    /// Whether one datagram to the members reaches all of them.
    #[must_use]
    pub fn is_multicast(&self) -> bool {
        self.sockets.group.is_some() && !self.sockets.optional_multicast
    }

    /// When the next datagram that the fault layer has delayed is due. A thread that sleeps must
    /// wake by then.
    #[must_use]
    pub fn next_release(&self) -> Option<Nanos> {
        self.faults.as_ref()?.next_release()
    }

    /// The datagrams that the kernel dropped because a receive buffer was full, if it reports that.
    /// This takes one system call per socket.
    #[must_use]
    pub fn host_drops(&self) -> Option<u64> {
        self.udp_descriptors().map(|descriptor| kernel_drops(&descriptor)).sum()
    }

    /// An option of the data socket, as the host has it.
    #[cfg(any(test, feature = "rigs"))]
    pub fn option(&self, level: i32, name: i32) -> io::Result<i32> {
        socket_option::get(&self.sockets.unicast.socket, level, name)
    }

    /// Whether trains of datagrams go out in one call.
    #[must_use]
    pub fn offloads(&self) -> bool {
        self.sockets.batcher.offload()
    }
}

impl UdpNetwork {
    /// Receives and authenticates a batch. With `keeps`, the bytes of the earlier ones stay.
    fn receive(&mut self, keeps: bool) -> usize {
        let Self { sockets, faults, guard, admitted, clock, shared_memory, .. } = self;
        let mut received = if shared_memory.skips_socket() { 0 } else { sockets.poll(keeps) };
        if let Some(faults) = faults {
            received = faults.filter(sockets, received, clock.now());
        }
        let Some(admitted) = admitted else { return received };
        if guard.take_renewed() {
            sockets.protection.renew(guard);
        }
        admitted.clear();
        let mut refused = None;
        for index in 0..received {
            let (from, bytes) = arrived(sockets, faults.as_deref(), index);
            if shared_memory.takes_doorbell(from, bytes) {
                continue;
            }
            if sockets.protection.handles(bytes) {
                if let Some((from, text)) =
                    sockets.admit_protected(faults.as_deref_mut(), index, guard)
                {
                    let (_, bytes) = arrived(sockets, faults.as_deref(), index);
                    if !shared_memory.takes_offer(sockets, from, &bytes[text.clone()]) {
                        admitted.push((from, index as u32, text.start as u16, text.end as u16));
                    }
                }
                continue;
            }
            let length = guard.admit(bytes, |node| is_elsewhere(&sockets.members, node, from));
            match length {
                Some(length) if shared_memory.takes_offer(sockets, from, &bytes[..length]) => {}
                Some(length) => admitted.push((from, index as u32, 0, length as u16)),
                None => refused = Some(index),
            }
        }
        let count = admitted.len() + shared_memory.poll(guard, admitted.len(), keeps);
        if sockets.protection.has_notices() {
            sockets.send_notices(guard);
        }
        if let Some(index) = refused {
            self.reply_to_bad_key(index);
        }
        count
    }
    /// Sends in datagrams of `datagram_bytes`, as far as that is a size which this network offers.
    fn send_pieces(
        &mut self,
        to: Recipients<'_>,
        datagram_bytes: usize,
        header: &DatagramHeader,
        prefix: &[u8],
        mac: Option<&mut ChannelMac>,
        bytes: Pieces<'_>,
    ) {
        let usual = self.sockets.datagram_bytes;
        let usual_body = if mac.is_some() {
            ChannelMac::body_bytes(usual)
        } else {
            self.body_bytes(prefix.len())
        };
        self.sockets.is_on_jumbo_path =
            self.sockets.has_jumbo() && JUMBO_SIZES.contains(&datagram_bytes);
        let is_jumbo = self.sockets.is_on_jumbo_path && bytes.len() > usual_body;
        let size = if is_jumbo { datagram_bytes } else { datagram_bytes.min(usual) };
        let each = (usual_body + size).saturating_sub(usual);
        assert!(each > 0, "a prefix that leaves no room for a body");
        let mut unsent = Unsent { prefix, mac, each, is_jumbo, bytes, offset: 0 };
        if let Recipients::Destination(Destination::Address(peer)) = to
            && self.send_through_rings(peer, header, &mut unsent)
        {
            return;
        }
        self.sockets.send(&mut self.guard, to, header, unsent);
    }
}

impl Network for UdpNetwork {
    fn poll(&mut self) -> usize {
        self.receive(false)
    }

    fn poll_keeping(&mut self) -> Option<usize> {
        let has_room = self.sockets.unicast.ring.can_keep()
            && self.shared_memory.inbox().is_none_or(Inbox::has_room);
        has_room.then(|| self.receive(true))
    }

    #[inline(always)]
    fn lent(&self) -> Lent<'_> {
        let shared = self.shared_memory.inbox().map_or(&[][..], Inbox::memory);
        Lent([self.sockets.unicast.ring.memory(), shared])
    }

    fn window_bytes(&mut self, peer: SocketAddr) -> u64 {
        if self.shared_memory.reaches(peer) {
            return LANE_WINDOW_BYTES_DEFAULT; // a ring holds no more
        }
        // The kernel charges small datagrams twice their size, and several channels share the buffer.
        self.sockets.unicast.buffer_bytes as u64 / 8
    }

    fn send_on_channel(
        &mut self,
        path: &mut ChannelPath<'_>,
        header: &DatagramHeader,
        bytes: Pieces<'_>,
        _scratch: &mut [u8],
    ) {
        let to = Recipients::Destination(Destination::Address(path.peer));
        self.send_pieces(
            to,
            path.datagram_bytes,
            header,
            path.channel.as_bytes(),
            path.mac.as_deref_mut(),
            bytes,
        );
    }

    fn expects_more(&self) -> bool {
        let Sockets { unicast, multicast, .. } = &self.sockets;
        unicast.ring.expects_more()
            || multicast.iter().any(|group| group.ring.expects_more())
            || self.shared_memory.inbox().is_some_and(Inbox::is_full)
    }
    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        let faults = self.faults.as_deref();
        let Some(admitted) = &self.admitted else { return arrived(&self.sockets, faults, index) };
        let Some(&(from, index, start, end)) = admitted.get(index) else {
            let inbox = self.shared_memory.inbox().expect("the index is within the batch");
            return inbox.datagram(index - admitted.len());
        };
        let (_, bytes) = arrived(&self.sockets, faults, index as usize);
        (from, &bytes[usize::from(start)..usize::from(end)])
    }
    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
        self.send_on_path((Recipients::Destination(to), usize::MAX), header, prefix, bytes);
    }
    fn offers_aegis(&self) -> bool {
        self.guard.offers_aegis()
    }
    fn credential_of(&self, peer: SocketAddr) -> Option<u64> {
        self.sockets.protection.credential_of(peer)
    }

    fn path_options(&self) -> Option<PathOptions> {
        Some(
            PathOptions::new(self.sockets.datagram_bytes, self.sockets.optional_multicast)
                .with_jumbo(self.sockets.has_jumbo()),
        )
    }
    fn send_on_path(
        &mut self,
        (to, datagram_bytes): (Recipients<'_>, usize),
        header: &DatagramHeader,
        prefix: &[u8],
        bytes: &[u8],
    ) {
        self.send_pieces(to, datagram_bytes, header, prefix, None, Pieces::one(bytes));
    }

    fn set_members(&mut self, members: &mut dyn Iterator<Item = (NodeId, SocketAddr)>) {
        self.sockets.set_members(members);
    }
    fn body_bytes(&self, prefix: usize) -> usize {
        let added = if self.encrypts() { OVERHEAD_BYTES } else { self.guard.tag_bytes() };
        let around = DATAGRAM_HEADER_BYTES + prefix + added;
        self.sockets.datagram_bytes.saturating_sub(around)
    }
}

/// Datagrams that the kernel has dropped at a socket. `None` if the descriptor is not a socket.
pub fn kernel_drops(socket: &impl AsFd) -> Option<u64> {
    socket_option::drops(socket).ok().map(u64::from)
}

/// Whether a member is known to have another address.
fn is_elsewhere(members: &[(NodeId, SockAddr)], node: NodeId, from: SocketAddr) -> bool {
    let known = members.iter().find(|(member, _)| *member == node);
    known.is_some_and(|(_, address)| address.as_socket() != Some(from))
}

/// A received datagram, after fault injection if that is enabled.
fn arrived<'a>(
    sockets: &'a Sockets,
    faults: Option<&'a FaultLayer>,
    index: usize,
) -> (SocketAddr, &'a [u8]) {
    match faults {
        None => sockets.arrived(index),
        Some(faults) => faults.datagram(sockets, index),
    }
}

impl Sockets {
    fn open(settings: &UdpSettings, refused: &mut Vec<Refused>) -> Result<Self, NetworkError> {
        let owner = settings.node.map_or(SocketOwner::Client, SocketOwner::Data);
        let unicast = open_data_socket(settings.bind, owner)?;
        let mut group = None;
        let mut multicast = None;
        let mut joined = None;
        if let (Transport::Multicast(multi), Some(node)) = (&settings.transport, settings.node) {
            let interface = multicast::check(multi, settings.bind, settings.own_address())?;
            multicast::prepare_sender(&unicast, multi, &interface)?;
            group = Some(multicast::target(multi.group, &interface));
            let sources = settings.sources();
            let owner = SocketOwner::Multicast(node);
            multicast = Some(multicast::open_receiver(multi, &interface, &sources, owner)?);
            joined = multi.source_specific.then(|| Joined::new(multi.group, &interface));
        }
        let offload = settings.gso == Gso::Auto && batch::offload_known(&unicast);
        let mut members = Vec::with_capacity(NODES_MAX + 1); // no allocation when they change
        members.extend(settings.members.iter().map(|&(node, at)| (node, SockAddr::from(at))));
        let unicast = Endpoint::new(unicast, settings, refused);
        let mut send_sockets = || {
            let prepare = |socket: &Socket| {
                buffers(socket, settings.socket_buffer_bytes, &mut Vec::new());
                // The kernel may ask any socket of the port whether to coalesce incoming datagrams.
                receive_offload(socket, settings);
            };
            let opened = settings.node.map(|_| SendSockets::open(&unicast.socket, prepare));
            let what = "separate send buffers for dead hosts";
            let opened = opened?.map_err(|error| refused.push(Refused::host(what, &error)));
            opened.ok()
        };
        let to_members = send_sockets();
        let to_clients = to_members.as_ref().and_then(|_| send_sockets());
        Ok(Self {
            node: settings.node,
            optional_multicast: false,
            to_members: to_members.unwrap_or_default(),
            to_clients: to_clients.unwrap_or_default(),
            members,
            joined,
            group,
            datagram_bytes: settings.datagram_bytes,

            is_on_jumbo_path: false,
            unicast,
            multicast: multicast.map(|socket| Endpoint::new(socket, settings, refused)),
            batcher: Batcher::new(offload),
            protection: Protection::default(),
            counters: NetworkCounters::default(),
        })
    }
}

impl Arrivals for Sockets {
    fn arrived(&self, index: usize) -> (SocketAddr, &[u8]) {
        let first = self.unicast.ring.len();
        match &self.multicast {
            Some(group) if index >= first => group.ring.datagram(index - first),
            _ => self.unicast.ring.datagram(index),
        }
    }
}

impl Sockets {
    /// Whether paths may use larger datagrams than the default. That needs segmentation offload, with which the kernel
    /// refuses a datagram that it would otherwise fragment.
    fn has_jumbo(&self) -> bool {
        self.datagram_bytes == DATAGRAM_BYTES_DEFAULT && self.batcher.offload()
    }

    fn poll(&mut self, keeps: bool) -> usize {
        let unicast = &mut self.unicast;
        let received =
            unicast.ring.receive(unicast.socket.as_fd(), keeps, None, &mut self.counters);
        let Some(group) = &mut self.multicast else { return received };
        received + group.ring.receive(group.socket.as_fd(), false, self.node, &mut self.counters)
    }

    /// Datagrams that one poll hands on, at most.
    fn batch_max(&self) -> usize {
        self.unicast.ring.batch_max()
            + self.multicast.as_ref().map_or(0, |group| group.ring.batch_max())
    }

    fn send(
        &mut self,
        guard: &mut Authenticator,
        to: Recipients<'_>,
        header: &DatagramHeader,
        mut unsent: Unsent<'_>,
    ) {
        let to = match to {
            Recipients::Destination(Destination::Members) if !self.optional_multicast => {
                if self.group.is_some() { Recipients::Group } else { to }
            }
            _ => to,
        };
        if self.node.is_none()
            && header.flags & FLAG_LANE == 0
            && let Recipients::Destination(Destination::Address(node)) = to
        {
            self.protection.ask(node);
        }
        loop {
            let train = if let Some(cipher) = self.protection.cipher_for(to, header, &self.members)
            {
                self.batcher.next_encrypted_train(guard, cipher, header, &mut unsent)
            } else {
                self.batcher.next_train(guard, header, &mut unsent)
            };
            match to {
                Recipients::Group => self.send_to_group(&train),
                Recipients::Destination(Destination::Members) => {
                    for index in 0..self.members.len() {
                        if Some(self.members[index].0) != self.node {
                            self.send_to_member(index, &train);
                        }
                    }
                }
                Recipients::Destination(Destination::Node(node)) => self.send_to_node(node, &train),
                Recipients::Nodes(nodes) => {
                    for node in nodes {
                        self.send_to_node(*node, &train);
                    }
                }
                Recipients::Destination(Destination::Address(to)) => {
                    self.send_to_client(labelled::real(to), &train);
                }
            }
            if unsent.bytes.is_empty() {
                return;
            }
        }
    }

    fn send_to_group(&mut self, train: &Train<'_>) {
        match &self.group {
            Some(group) => {
                self.batcher.transmit(&self.unicast.socket, group, train, &mut self.counters);
            }
            None => self.counters.send_nowhere += 1,
        }
    }

    fn send_to_node(&mut self, node: NodeId, train: &Train<'_>) {
        match self.members.iter().position(|member| member.0 == node) {
            Some(index) => self.send_to_member(index, train),
            None => self.counters.send_nowhere += 1,
        }
    }

    fn send_to_member(&mut self, index: usize, train: &Train<'_>) {
        let (node, address) = &self.members[index];
        self.to_members.forbid_fragments(node.0.into(), self.is_on_jumbo_path);
        let socket = self.to_members.socket(node.0.into(), &self.unicast.socket);
        self.batcher.transmit(socket, address, train, &mut self.counters);
    }

    fn send_to_client(&mut self, to: SocketAddr, train: &Train<'_>) {
        if to.port() == 0 || to.ip().is_unspecified() {
            self.counters.send_nowhere += 1;
            return;
        }
        let key = SendSockets::key_of(to);
        let socket = self.to_clients.socket(key, &self.unicast.socket);
        if self.batcher.transmit(socket, &to.into(), train, &mut self.counters) {
            self.to_clients.move_on(key);
        }
    }

    fn set_members(&mut self, members: &mut dyn Iterator<Item = (NodeId, SocketAddr)>) {
        self.members.clear();
        // A member whose name is not resolved yet has an unspecified address.
        for (node, address) in members.filter(|(_, address)| !address.ip().is_unspecified()) {
            self.members.push((node, address.into()));
            if let (Some(joined), Some(group)) = (&self.joined, &self.multicast) {
                // The join fails harmlessly for a source that is already joined. After any other
                // failure, that member's data still arrives as unicast retransmissions.
                let _ = joined.hear(&group.socket, address.ip());
            }
        }
    }
}

impl Endpoint {
    fn new(socket: Socket, settings: &UdpSettings, refused: &mut Vec<Refused>) -> Self {
        buffers(&socket, settings.socket_buffer_bytes, refused);
        if settings.busy_poll_us > 0 {
            let micros = settings.busy_poll_us.cast_signed();
            if let Err(error) =
                socket_option::set(&socket, libc::SOL_SOCKET, libc::SO_BUSY_POLL, &micros)
            {
                refused.push(Refused::host("busy polling of the network card", &error));
            }
        }
        let ring = Ring::new(settings.receive_batch, receive_offload(&socket, settings));
        let buffer_bytes = socket.recv_buffer_size().unwrap_or(0);
        Self { socket, ring, buffer_bytes }
    }
}

/// Turns receive offload on, if the settings and the kernel allow it.
fn receive_offload(socket: &Socket, settings: &UdpSettings) -> bool {
    settings.gso == Gso::Auto && socket_option::set(socket, libc::SOL_UDP, UDP_GRO, &1_i32).is_ok()
}

/// Opens the data socket. It omits `SO_REUSEADDR`, so that two nodes cannot bind one address and
/// take each other's datagrams.
fn open_data_socket(bind_to: SocketAddr, owner: SocketOwner) -> Result<Socket, NetworkError> {
    let failed = |error: io::Error| NetworkError::Host {
        what: "open the data socket",
        code: error.raw_os_error().unwrap_or(0),
    };
    let socket = Socket::new(Domain::for_address(bind_to), Type::DGRAM, Some(Protocol::UDP))
        .map_err(failed)?;
    socket.set_nonblocking(true).map_err(failed)?;
    // A socket bound to a wildcard would otherwise receive the groups that other processes joined
    // on the same port.
    multicast::hear_only_own_groups(&socket, bind_to).map_err(failed)?;
    bind(&socket, &bind_to.into(), bind_to, owner)?;
    Ok(socket)
}

/// Binds a socket. The error names the socket, the address and the cause.
pub(crate) fn bind(
    socket: &Socket,
    to: &SockAddr,
    address: SocketAddr,
    owner: SocketOwner,
) -> Result<(), NetworkError> {
    socket.bind(to).map_err(|error| match error.raw_os_error().unwrap_or(0) {
        libc::EADDRINUSE => {
            let holder = port::holder(port::Protocol::Udp, address);
            NetworkError::PortTaken { owner, address, holder }
        }
        libc::EADDRNOTAVAIL => NetworkError::AddressNotHere { owner, address },
        code => NetworkError::BindRefused { owner, address, code },
    })
}

/// Sets the socket's buffer sizes, above the system limit if the process is privileged. Adds any
/// shortfall to `refused`.
fn buffers(socket: &Socket, bytes: usize, refused: &mut Vec<Refused>) {
    let asked = i32::try_from(bytes).unwrap_or(i32::MAX);
    let kinds = [
        ("receive buffer", libc::SO_RCVBUF, libc::SO_RCVBUFFORCE, "net.core.rmem_max"),
        ("send buffer", libc::SO_SNDBUF, libc::SO_SNDBUFFORCE, "net.core.wmem_max"),
    ];
    for (what, plain, force, limit) in kinds {
        let set = socket_option::set(socket, libc::SOL_SOCKET, force, &asked)
            .or_else(|_| socket_option::set(socket, libc::SOL_SOCKET, plain, &asked));
        // Linux reports twice the granted size, to account for its own bookkeeping.
        let given =
            socket_option::get::<i32>(socket, libc::SOL_SOCKET, plain).map_or(0, |twice| twice / 2);
        if let Err(error) = set {
            refused.push(Refused::host(what, &error));
        } else if given < asked {
            let why = format!("{given} bytes of {asked} ({limit})");
            refused.push(Refused { what: what.into(), why });
        }
    }
}
