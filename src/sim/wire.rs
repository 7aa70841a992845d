//! The network as its users see it: ports with bounded buffers. What becomes of a datagram on its way, the world decides.

use core::net::{Ipv4Addr, SocketAddr};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use zerocopy::IntoBytes;

use super::keyed::Witness;
use crate::stream::datagram::{DatagramHeader, FLAG_PADS};
use crate::stream::guard::Guard;
use crate::stream::network::{Destination, Network};
use crate::types::NodeId;

/// Bytes that wait at a port, at most: a socket's buffer.
const INBOX_BYTES_MAX: usize = 1024 * 1024;
/// Datagrams of one batch, at most.
const BATCH_MAX: usize = 32;
/// Bytes of a datagram behind its header, prefix included.
const BODY_BYTES: usize = 1344;

const DATA_PORTS: u16 = 1000;
const CLIENT_PORTS: u16 = 3000;

/// Who is at an address.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Endpoint {
    /// A node's core.
    Node(usize),
    /// A client.
    Client(usize),
}

impl Endpoint {
    /// Its address.
    pub(super) fn address(self) -> SocketAddr {
        let port = match self {
            Self::Node(node) => DATA_PORTS + node as u16,
            Self::Client(client) => CLIENT_PORTS + client as u16,
        };
        SocketAddr::from((Ipv4Addr::LOCALHOST, port))
    }

    /// Who is at `address`.
    pub(super) fn at(address: SocketAddr) -> Self {
        match address.port() {
            port if port >= CLIENT_PORTS => Self::Client(usize::from(port - CLIENT_PORTS)),
            port => Self::Node(usize::from(port - DATA_PORTS)),
        }
    }
}

/// A datagram that its sender has given to the network.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) to: Endpoint,
    pub(super) bytes: Rc<[u8]>,
}

/// One socket: what has arrived, and what was sent since the world looked.
#[derive(Debug, Default)]
pub(super) struct Port {
    inbox: VecDeque<(SocketAddr, Rc<[u8]>)>,
    inbox_bytes: usize,
    pub(super) outbox: Vec<Sent>,
    pub(super) overflowed: u64,
    /// Of what its owner has let in.
    pub(super) witness: Witness,
}

/// A port that its owner and the world share.
pub(super) type SharedPort = Rc<RefCell<Port>>;

impl Port {
    /// A datagram arrives; a full buffer drops it.
    pub(super) fn arrive(&mut self, from: Endpoint, bytes: Rc<[u8]>) {
        if self.inbox_bytes + bytes.len() > INBOX_BYTES_MAX {
            self.overflowed += 1;
            return;
        }
        self.inbox_bytes += bytes.len();
        self.inbox.push_back((from.address(), bytes));
    }

    /// Its owner has died.
    pub(super) fn clear(&mut self) {
        *self = Self { overflowed: self.overflowed, ..Self::default() };
    }
}

/// A port as the stream machines use it.
#[derive(Debug)]
pub(super) struct SimNetwork {
    own: Endpoint,
    members: Vec<Endpoint>,
    port: SharedPort,
    guard: Guard,
    /// From whom, what, and its length without the tag.
    batch: Vec<(SocketAddr, Rc<[u8]>, usize)>,
    /// Where a datagram is put together.
    joined: Vec<u8>,
}

impl SimNetwork {
    /// The network of `own` in a group of `nodes`.
    pub(super) fn new(own: Endpoint, nodes: usize, port: SharedPort, guard: Guard) -> Self {
        let members = (0..nodes).map(Endpoint::Node).collect();
        Self { own, members, port, guard, batch: Vec::new(), joined: Vec::new() }
    }
}

impl Network for SimNetwork {
    fn poll(&mut self) -> usize {
        let mut port = self.port.borrow_mut();
        self.batch.clear();
        while self.batch.len() < BATCH_MAX
            && let Some((from, bytes)) = port.inbox.pop_front()
        {
            port.inbox_bytes -= bytes.len();
            if let Some(length) = self.guard.admit(&bytes, |_| false) {
                port.witness.datagram(&bytes);
                self.batch.push((from, bytes, length));
            }
        }
        self.batch.len()
    }

    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        let (from, bytes, length) = &self.batch[index];
        (*from, &bytes[..*length])
    }

    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
        let room = self.body_bytes(prefix.len());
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
            let mut shared = self.port.borrow_mut();
            let mut send = |to| shared.outbox.push(Sent { to, bytes: Rc::clone(&datagram) });
            let members = self.members.iter().copied();
            match to {
                Destination::Members => members.filter(|node| *node != self.own).for_each(send),
                Destination::Node(NodeId(node)) => {
                    members.filter(|member| *member == Endpoint::Node(node.into())).for_each(send);
                }
                Destination::Address(address) => send(Endpoint::at(address)),
            }
        }
    }

    fn set_members(&mut self, members: &mut dyn Iterator<Item = (NodeId, SocketAddr)>) {
        self.members = members.map(|(node, _)| Endpoint::Node(usize::from(node.0))).collect();
    }

    fn body_bytes(&self, prefix: usize) -> usize {
        BODY_BYTES - prefix - self.guard.tag_bytes()
    }
}
