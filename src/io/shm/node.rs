//! The core thread's side of a node's shared-memory clients. It makes no system call except to wake the broker.

use core::net::SocketAddr;
use std::io;
use std::sync::Arc;

use super::broker::{Broker, CLIENTS_MAX, Notice};
use super::handshake::Offer;
use super::inbox::Inbox;
use super::rings::Rings;
use crate::net::labelled::{label_of, real};
use quorate_base::link::Wake;
use quorate_base::types::GroupId;
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::stream::datagram::{DatagramKind, parse};

/// Empty polls after which a ring is no longer scanned, until its client rings the doorbell or is sent something.
pub(super) const IDLE_POLLS: u32 = 4096;

#[derive(Debug)]
struct Client {
    address: SocketAddr,
    rings: Rings,
    idle_polls: u32,
    /// The client is gone. Its last datagrams are still read.
    ended: bool,
}

#[derive(Debug)]
pub(crate) struct NodeSide {
    pub(crate) inbox: Inbox,
    group: GroupId,
    broker: Broker,
    clients: [Option<Client>; CLIENTS_MAX],
    /// One bit for each slot that has a client.
    attached: u64,
    /// One bit for each slot that is scanned.
    active: u64,
    /// The slot with which the next scan starts, so that a busy client cannot starve the others.
    first: u32,
}

/// The positions of the set bits, from `first` upwards and then from 0.
fn slots(bits: u64, first: u32) -> impl Iterator<Item = usize> {
    let mut rest = bits.rotate_right(first);
    core::iter::from_fn(move || {
        let bit = (rest != 0).then(|| rest.trailing_zeros())?;
        rest &= rest - 1;
        Some((bit + first) as usize % CLIENTS_MAX)
    })
}

impl NodeSide {
    /// Starts the broker thread, which wakes the core with `wake`.
    pub(crate) fn start(group: GroupId, wake: Arc<dyn Wake>) -> io::Result<Self> {
        Ok(Self {
            // Commands stay there until the leader has appended them.
            inbox: Inbox::new(4),
            group,
            broker: Broker::start(wake)?,
            clients: [const { None }; CLIENTS_MAX],
            attached: 0,
            active: 0,
            first: 0,
        })
    }

    pub(crate) fn clients(&self) -> u64 {
        self.attached.count_ones().into()
    }

    #[cfg(test)]
    pub(crate) fn scanned(&self) -> u32 {
        self.active.count_ones()
    }

    /// Looks at a client's UDP datagram that passed the guard, and at the offer in it.
    pub(crate) fn inspect(&mut self, from: SocketAddr, datagram: &[u8], offer: Option<Offer>) {
        // The authenticator does not check datagrams of other clusters.
        let Ok((_, kind, _)) = parse(datagram, self.group) else { return };
        if kind == DatagramKind::Hello {
            // The client has given up its rings, or its address has a new owner.
            self.release_address(from);
        } else if let Some(offer) = offer.filter(|offer| offer.is_from(from)) {
            self.broker.offer(from, offer);
        }
    }

    pub(crate) fn on_doorbell(&mut self, from: SocketAddr) {
        for slot in slots(self.attached, 0) {
            if self.clients[slot].as_ref().is_some_and(|client| real(client.address) == from) {
                self.activate(slot);
            }
        }
    }

    /// Returns the rings of the client at an address, and scans them from now on: a client that gets a reply sends again soon.
    #[inline]
    pub(crate) fn rings_to(&mut self, address: SocketAddr) -> Option<&mut Rings> {
        let slot = self.find(address)?;
        self.activate(slot).filter(|client| client.rings.has_peer()).map(|client| &mut client.rings)
    }

    /// Refills the inbox.
    #[inline]
    pub(crate) fn poll(&mut self, guard: &mut Authenticator, keeps: bool) {
        self.inbox.begin(keeps);
        if !self.broker.notices.is_empty() {
            self.take_notices();
        }
        if self.active != 0 {
            self.scan(guard);
        }
    }

    /// Asks the scanned clients for doorbells, before the thread sleeps. Returns whether there is work instead.
    pub(crate) fn waits(&self) -> bool {
        let mut clients = slots(self.active, 0).filter_map(|slot| self.clients[slot].as_ref());
        !self.broker.notices.is_empty() || clients.any(|client| !client.rings.sleep())
    }

    #[cold]
    fn take_notices(&mut self) {
        for _ in 0..CLIENTS_MAX {
            match self.broker.notices.try_recv() {
                Ok(Notice::Attached(slot, address, rings)) => {
                    self.release_address(address);
                    self.clients[slot] =
                        Some(Client { address, rings, idle_polls: 0, ended: false });
                    self.attached |= 1 << slot;
                    self.activate(slot);
                }
                Ok(Notice::Ended(slot)) => {
                    if let Some(client) = self.activate(slot) {
                        client.ended = true;
                    }
                }
                Err(_) => return,
            }
        }
    }

    fn scan(&mut self, guard: &mut Authenticator) {
        for slot in slots(self.active, self.first) {
            if self.inbox.is_full() {
                self.first = slot as u32;
                return;
            }
            let Some(client) = &mut self.clients[slot] else { continue };
            if client.rings.has_input() {
                client.idle_polls = 0;
                client.rings.wake();
                // A client with only its credential's key has proved that in the handshake, and adds no MAC.
                let filled = if label_of(client.address).is_some() {
                    self.inbox.fill(
                        &mut client.rings,
                        client.address,
                        &mut Authenticator::default(),
                    )
                } else {
                    self.inbox.fill(&mut client.rings, client.address, guard)
                };
                if filled.is_err() || (client.ended && !client.rings.has_input()) {
                    self.release(slot);
                }
            } else if client.ended {
                self.release(slot);
            } else if client.idle_polls < IDLE_POLLS && !client.rings.is_asleep() {
                client.idle_polls += 1;
            } else if client.rings.sleep() {
                self.active &= !(1 << slot);
            }
        }
    }

    #[inline]
    fn find(&self, address: SocketAddr) -> Option<usize> {
        let is_at = |client: &Client| client.address == address;
        slots(self.attached, 0).find(|slot| self.clients[*slot].as_ref().is_some_and(is_at))
    }

    fn activate(&mut self, slot: usize) -> Option<&mut Client> {
        let client = self.clients[slot].as_mut()?;
        self.active |= 1 << slot;
        client.idle_polls = 0;
        client.rings.wake();
        Some(client)
    }

    fn release_address(&mut self, address: SocketAddr) {
        if let Some(slot) = self.find(address) {
            self.release(slot);
        }
    }

    fn release(&mut self, slot: usize) {
        self.attached &= !(1 << slot);
        self.active &= !(1 << slot);
        if let Some(client) = self.clients[slot].take() {
            self.broker.release(slot, client.rings);
        }
    }
}
