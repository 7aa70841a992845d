//! A [`Network`] in memory. The test carries each datagram from one [`Port`] to another, so it can
//! also delay, drop, repeat or damage it.
#![allow(dead_code)] // each test program uses a part of it

use std::cell::RefCell;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;

use quorate::stream::transport::datagram::{DatagramHeader, FLAG_PADS};
use quorate::stream::transport::network::{Destination, Network};
use zerocopy::IntoBytes;

const DATAGRAM_BYTES: usize = 1_408;

/// Datagrams in one buffer, each with its source or its destination.
#[derive(Debug)]
struct Queue {
    datagrams: Vec<(SocketAddr, Range<usize>)>,
    bytes: Vec<u8>,
}

impl Queue {
    fn with_capacity(datagrams: usize) -> Self {
        let bytes = Vec::with_capacity(datagrams * DATAGRAM_BYTES);
        Self { datagrams: Vec::with_capacity(datagrams), bytes }
    }

    fn push(&mut self, address: SocketAddr, parts: &[&[u8]]) {
        let start = self.bytes.len();
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
        self.datagrams.push((address, start..self.bytes.len()));
    }

    fn clear(&mut self) {
        self.datagrams.clear();
        self.bytes.clear();
    }
}

/// The test's side of one endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Port {
    inbox: Rc<RefCell<Queue>>,
    outbox: Rc<RefCell<Queue>>,
}

impl Port {
    /// Queues a datagram for the endpoint's next poll.
    pub(crate) fn deliver(&self, from: SocketAddr, datagram: &[u8]) {
        self.inbox.borrow_mut().push(from, &[datagram]);
    }

    pub(crate) fn has_input(&self) -> bool {
        !self.inbox.borrow().datagrams.is_empty()
    }

    /// Passes each datagram that was sent since the last call to `carry`, with its destination.
    pub(crate) fn take_sent(&self, mut carry: impl FnMut(SocketAddr, &mut [u8])) {
        let outbox = &mut *self.outbox.borrow_mut();
        for (to, range) in &outbox.datagrams {
            carry(*to, &mut outbox.bytes[range.clone()]);
        }
        outbox.clear();
    }
}

/// The endpoint of a client or of a single node. It drops what is sent to other members.
#[derive(Debug)]
pub(crate) struct MemoryNetwork {
    port: Port,
    batch: Queue,
}

/// Creates an endpoint.
pub(crate) fn endpoint() -> (MemoryNetwork, Port) {
    endpoint_with_capacity(0)
}

/// Creates an endpoint that allocates nothing while at most `datagrams` wait in each direction.
pub(crate) fn endpoint_with_capacity(datagrams: usize) -> (MemoryNetwork, Port) {
    let queue = || Rc::new(RefCell::new(Queue::with_capacity(datagrams)));
    let port = Port { inbox: queue(), outbox: queue() };
    (MemoryNetwork { port: port.clone(), batch: Queue::with_capacity(datagrams) }, port)
}

impl Network for MemoryNetwork {
    fn poll(&mut self) -> usize {
        self.batch.clear();
        std::mem::swap(&mut self.batch, &mut self.port.inbox.borrow_mut());
        self.batch.datagrams.len()
    }

    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        let (from, range) = &self.batch.datagrams[index];
        (*from, &self.batch.bytes[range.clone()])
    }

    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
        let Destination::Address(to) = to else { return };
        let room = self.body_bytes(prefix.len());
        for start in (0..bytes.len().max(1)).step_by(room) {
            let end = bytes.len().min(start + room);
            let mut header = *header;
            header.position = (header.position.get() + start as u64).into();
            if end < bytes.len() {
                header.flags &= !FLAG_PADS;
            }
            self.port
                .outbox
                .borrow_mut()
                .push(to, &[header.as_bytes(), prefix, &bytes[start..end]]);
        }
    }

    fn body_bytes(&self, prefix: usize) -> usize {
        DATAGRAM_BYTES - size_of::<DatagramHeader>() - prefix
    }
}
