//! Simulated sockets with bounded buffers. `paths.rs` decides what happens to a datagram in transit.

use core::net::{Ipv4Addr, SocketAddr};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use zerocopy::IntoBytes;

use super::keyed::{Witness, first_keys};
use super::plan::Plan;
use crate::check::hellos::Hellos;
use crate::features::Feature;
use crate::host::machine::GROUP;
use quorate_base::types::NodeId;
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::auth::keys::Keyring;
use quorate_transport::channel::loans::Lent;
use quorate_transport::stream::datagram::{DatagramHeader, FLAG_PADS, parse};
use quorate_transport::stream::network::{Destination, Network, PathOptions, Recipients};

/// The most datagrams that one poll returns.
const BATCH_MAX: usize = 32;
/// The largest datagram, including its header and MAC, in bytes.
const DATAGRAM_BYTES: usize = 1408;

const DATA_PORTS: u16 = 1000;
const CLIENT_PORTS: u16 = 3000;

/// The owner of a socket address.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Endpoint {
    /// A node's core.
    Node(usize),
    /// A client.
    Client(usize),
}

impl Endpoint {
    pub(crate) fn address(self) -> SocketAddr {
        let port = match self {
            Self::Node(node) => DATA_PORTS + node as u16,
            Self::Client(client) => CLIENT_PORTS + client as u16,
        };
        SocketAddr::from((Ipv4Addr::LOCALHOST, port))
    }

    /// The inverse of `address`.
    pub(crate) fn at(address: SocketAddr) -> Self {
        match address.port() {
            port if port >= CLIENT_PORTS => Self::Client(usize::from(port - CLIENT_PORTS)),
            port => Self::Node(usize::from(port - DATA_PORTS)),
        }
    }
}

/// A datagram that its sender has given to the network.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) to: Endpoint,
    pub(crate) bytes: Rc<[u8]>,
}

/// One socket: its received datagrams, and those sent since the last `World::transmit`.
#[derive(Debug, Default)]
pub(crate) struct Port {
    inbox: VecDeque<(SocketAddr, Rc<[u8]>)>,
    inbox_bytes: usize,
    pub(crate) outbox: Vec<Sent>,
    pub(crate) overflowed: u64,
    /// Audits the datagrams that the owner accepts.
    pub(crate) witness: Witness,
    pub(crate) hellos: Hellos,
    /// The owner's key file, once a rotation has changed it. It outlives a crash.
    pub(crate) key_file: Option<Rc<Keyring>>,
}

/// A socket that its owner shares with the simulator.
pub(crate) type SharedPort = Rc<RefCell<Port>>;

impl Port {
    /// A datagram arrives; a full buffer drops it.
    pub(crate) fn arrive(&mut self, from: Endpoint, bytes: Rc<[u8]>, plan: &Plan) {
        if self.inbox_bytes + bytes.len() > plan.load.socket_bytes {
            self.overflowed += 1;
            return;
        }
        self.inbox_bytes += bytes.len();
        self.inbox.push_back((from.address(), bytes));
    }

    /// Resets the socket after its owner has crashed.
    pub(crate) fn clear(&mut self) {
        let key_file = self.key_file.take();
        *self = Self { overflowed: self.overflowed, key_file, ..Self::default() };
    }

    pub(crate) fn keys(&self) -> Rc<Keyring> {
        self.key_file.clone().unwrap_or_else(first_keys)
    }
}

/// Implements `Network` on a simulated socket.
#[derive(Debug)]
pub(crate) struct SimNetwork {
    own: Endpoint,
    offers_aegis: bool,
    members: Vec<Endpoint>,
    port: SharedPort,
    guard: Authenticator,
    /// The changed key file that `guard` uses.
    loaded: Option<Rc<Keyring>>,
    options: Option<PathOptions>,
    /// The last polled datagrams: the sender, and the bytes in `received`, without the MAC.
    batch: Vec<(SocketAddr, core::ops::Range<usize>)>,
    received: Vec<u8>,
    /// Scratch buffer for assembling a datagram.
    joined: Vec<u8>,
}

impl SimNetwork {
    /// The network of the endpoint `own`.
    pub(crate) fn new(own: Endpoint, plan: &Plan, port: SharedPort, guard: Authenticator) -> Self {
        let members = (0..plan.nodes).map(Endpoint::Node).collect();
        let is_node = matches!(own, Endpoint::Node(_));
        let is_odd = plan.odd_network.is_some();
        let options = PathOptions::new(DATAGRAM_BYTES, is_node && is_odd);
        // With these options, a leader spares a narrow link the data that its member would drop.
        let options = (is_odd || is_node && plan.uses(Feature::NarrowLink)).then_some(options);
        Self {
            own,
            offers_aegis: super::keyed::offers_aegis(plan, own),
            members,
            port,
            guard,
            loaded: None,
            options,
            batch: Vec::new(),
            received: Vec::new(),
            joined: Vec::new(),
        }
    }

    fn reload_keys(&mut self) {
        if let Some(file) = &self.port.borrow().key_file
            && self.loaded.as_ref().is_none_or(|loaded| !Rc::ptr_eq(loaded, file))
        {
            self.guard.set_keys((**file).clone());
            self.loaded = Some(Rc::clone(file));
        }
    }
}

impl Network for SimNetwork {
    fn poll(&mut self) -> usize {
        self.received.clear();
        self.poll_keeping().expect("the buffer is empty")
    }

    fn lent(&self) -> Lent<'_> {
        Lent::one(&self.received)
    }

    fn poll_keeping(&mut self) -> Option<usize> {
        // The buffer is small, so that a leader often has to copy waiting commands out of it.
        if self.received.len() > 2 * DATAGRAM_BYTES {
            return None;
        }
        self.reload_keys();
        let mut port = self.port.borrow_mut();
        self.batch.clear();
        while self.batch.len() < BATCH_MAX
            && let Some((from, bytes)) = port.inbox.pop_front()
        {
            port.inbox_bytes -= bytes.len();
            if let Some(length) = self.guard.admit(&bytes, |_| false) {
                port.witness.datagram(&bytes, self.guard.keys());
                port.hellos.receives(&bytes);
                if !self.offers_aegis
                    && self.guard.is_keyed()
                    && let Ok((header, ..)) = parse(&bytes, GROUP)
                {
                    port.witness.at_slow_host(header, false);
                }
                let start = self.received.len();
                self.received.extend_from_slice(&bytes[..length]);
                self.batch.push((from, start..start + length));
            }
        }
        Some(self.batch.len())
    }

    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        let (from, place) = &self.batch[index];
        (*from, &self.received[place.clone()])
    }

    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
        self.send_on_path((Recipients::Destination(to), DATAGRAM_BYTES), header, prefix, bytes);
    }

    fn offers_aegis(&self) -> bool {
        self.offers_aegis
    }

    fn path_options(&self) -> Option<PathOptions> {
        self.options
    }

    fn send_on_path(
        &mut self,
        (to, datagram_bytes): (Recipients<'_>, usize),
        header: &DatagramHeader,
        prefix: &[u8],
        bytes: &[u8],
    ) {
        self.reload_keys();
        if !self.offers_aegis && self.guard.is_keyed() {
            self.port.borrow_mut().witness.at_slow_host(header, true);
        }
        let spared = self.options.map_or(0, |_| DATAGRAM_BYTES.saturating_sub(datagram_bytes));
        let room = self.body_bytes(prefix.len()) - spared;
        let count = bytes.len().div_ceil(room).max(1);
        for piece in 0..count {
            let part = &bytes[piece * room..bytes.len().min((piece + 1) * room)];
            let mut header = *header;
            header.position = (header.position.get() + (piece * room) as u64).into();
            if piece + 1 < count {
                header.flags &= !FLAG_PADS;
            }
            self.guard.number(&mut header);
            let tag = self.guard.tag(&header, [prefix, part]);
            let tag = &tag.as_bytes()[..self.guard.tag_bytes()];
            self.joined.clear();
            for bytes in [header.as_bytes(), prefix, part, tag] {
                self.joined.extend_from_slice(bytes);
            }
            let datagram: Rc<[u8]> = self.joined[..].into();
            let mut mailbox = self.port.borrow_mut();
            if let Endpoint::Node(node) = self.own {
                mailbox.hellos.sends(node, &datagram);
            }
            let mut send = |to| mailbox.outbox.push(Sent { to, bytes: Rc::clone(&datagram) });
            let members = self.members.iter().copied();
            let among = |nodes: &[NodeId], member: &Endpoint| {
                nodes.iter().any(|node| *member == Endpoint::Node(node.0.into()))
            };
            match to {
                Recipients::Group | Recipients::Destination(Destination::Members) => {
                    members.filter(|node| *node != self.own).for_each(send);
                }
                Recipients::Destination(Destination::Node(node)) => {
                    members.filter(|member| among(&[node], member)).for_each(send);
                }
                Recipients::Nodes(nodes) => {
                    members.filter(|member| among(nodes, member)).for_each(send);
                }
                Recipients::Destination(Destination::Address(to)) => send(Endpoint::at(to)),
            }
        }
    }

    fn set_members(&mut self, members: &mut dyn Iterator<Item = (NodeId, SocketAddr)>) {
        self.members = members.map(|(node, _)| Endpoint::Node(usize::from(node.0))).collect();
    }

    fn body_bytes(&self, prefix: usize) -> usize {
        DATAGRAM_BYTES - size_of::<DatagramHeader>() - prefix - self.guard.tag_bytes()
    }
}
