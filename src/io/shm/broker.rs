//! The node's thread that makes every system call for shared-memory clients: it connects, maps, notices deaths and unmaps.

use core::net::SocketAddr;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token, Waker};
use socket2::Socket;

use super::handshake::{self, Offer};
use super::rings::Rings;
use crate::net::labelled::real;
use quorate_base::link::Wake;

/// Clients that use shared memory with one node. It is the width of the core's bitmaps.
pub(super) const CLIENTS_MAX: usize = u64::BITS as usize;
/// How long a client may take to send its file.
const HANDSHAKE_MAX: Duration = Duration::from_secs(2);
/// How long a stopping node waits for the thread. Closing a descriptor that a client sent can block.
const STOP_MAX: Duration = Duration::from_secs(1);

/// A message to the core thread about a slot.
#[derive(Debug)]
pub(super) enum Notice {
    Attached(usize, SocketAddr, Rings),
    Ended(usize),
}

/// A message from the core thread. It has its own queue, so that a flood of offers cannot displace it.
#[derive(Debug)]
enum Order {
    Release(usize, Rings),
    Stop,
}

/// The core thread's handle. No method blocks or allocates.
#[derive(Debug)]
pub(super) struct Broker {
    pub(super) notices: Receiver<Notice>,
    offers: Sender<(SocketAddr, Offer)>,
    orders: Sender<Order>,
    waker: Waker,
    /// Disconnects when the thread ends.
    running: Receiver<()>,
    thread: Option<JoinHandle<()>>,
}

impl Broker {
    pub(super) fn start(core: Arc<dyn Wake>) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), Token(CLIENTS_MAX))?;
        // A slot is reused only after its release, so it has at most a late `Ended`, an `Attached` and an `Ended` queued.
        let (to_core, notices) = bounded(3 * CLIENTS_MAX);
        let (offers, offered) = bounded(CLIENTS_MAX);
        let (orders, ordered) = bounded(CLIENTS_MAX + 1);
        let (alive, running) = bounded(0);
        let slots = (0..CLIENTS_MAX).map(|_| Slot::Free).collect();
        let worker = Worker { poll, slots, offered, ordered, to_core, core };
        let thread = thread::Builder::new().name("quorate-shm".to_owned()).spawn(move || {
            worker.run();
            drop(alive);
        })?;
        Ok(Self { notices, offers, orders, waker, running, thread: Some(thread) })
    }

    /// Passes an offer on. If the queue is full, the client offers again later.
    pub(super) fn offer(&self, from: SocketAddr, offer: Offer) {
        if self.offers.try_send((from, offer)).is_ok() {
            let _ = self.waker.wake();
        }
    }

    /// Hands rings back to be unmapped, which frees their slot.
    pub(super) fn release(&self, slot: usize, rings: Rings) {
        self.order(Order::Release(slot, rings));
    }

    fn order(&self, order: Order) {
        // The queue has room for every slot and one stop.
        let _ = self.orders.try_send(order);
        let _ = self.waker.wake();
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.order(Order::Stop);
        let ended = self.running.recv_timeout(STOP_MAX).is_err_and(|e| e.is_disconnected());
        if let Some(thread) = self.thread.take().filter(|_| ended) {
            let _ = thread.join();
        }
    }
}

enum Slot {
    Free,
    /// Waiting for the client's file.
    Connected {
        connection: Socket,
        client: SocketAddr,
        offer: Offer,
        deadline: Instant,
    },
    /// The core has the rings.
    Attached(Socket),
    /// The client is gone, and the core has not yet released the rings.
    Ended,
}

struct Worker {
    poll: Poll,
    slots: Vec<Slot>,
    offered: Receiver<(SocketAddr, Offer)>,
    ordered: Receiver<Order>,
    to_core: Sender<Notice>,
    core: Arc<dyn Wake>,
}

impl Worker {
    fn run(mut self) {
        let mut events = Events::with_capacity(CLIENTS_MAX + 1);
        loop {
            let timeout =
                if self.offered.is_empty() { self.expire() } else { Some(Duration::ZERO) };
            // Only a signal makes it fail, and `events` is then empty.
            let _ = self.poll.poll(&mut events, timeout);
            for event in &events {
                self.on_readable(event.token().0);
            }
            while let Ok(order) = self.ordered.try_recv() {
                let Order::Release(slot, rings) = order else { return };
                drop(rings);
                self.slots[slot] = Slot::Free;
            }
            if let Ok((client, offer)) = self.offered.try_recv() {
                self.expire();
                // A client that cannot be served stays on UDP.
                let _ = self.connect(client, &offer);
            }
        }
    }

    /// Ends overdue handshakes. Returns the time until the next one is due.
    fn expire(&mut self) -> Option<Duration> {
        let now = Instant::now();
        let remaining = |slot: &mut Slot| match *slot {
            Slot::Connected { deadline, .. } if now < deadline => Some(deadline - now),
            Slot::Connected { .. } => {
                *slot = Slot::Free;
                None
            }
            _ => None,
        };
        self.slots.iter_mut().filter_map(remaining).min()
    }

    fn connect(&mut self, client: SocketAddr, offer: &Offer) -> io::Result<()> {
        let free = self.slots.iter().position(|slot| matches!(slot, Slot::Free));
        let Some(slot) = free.filter(|_| handshake::is_local(real(client).ip())) else {
            return Ok(());
        };
        let connection = offer.connect()?;
        let source = &mut SourceFd(&connection.as_raw_fd());
        self.poll.registry().register(source, Token(slot), Interest::READABLE)?;
        let deadline = Instant::now() + HANDSHAKE_MAX;
        self.slots[slot] = Slot::Connected { connection, client, offer: *offer, deadline };
        Ok(())
    }

    fn on_readable(&mut self, slot: usize) {
        let Some(state) = self.slots.get_mut(slot) else { return };
        let state = core::mem::replace(state, Slot::Free);
        self.slots[slot] = self.advance(slot, state);
    }

    fn advance(&self, slot: usize, state: Slot) -> Slot {
        match state {
            Slot::Connected { connection, client, offer, deadline } => {
                match handshake::receive_file(&connection, &offer)
                    .and_then(|file| Rings::adopt(&file))
                {
                    Ok(rings) => {
                        self.notify(Notice::Attached(slot, client, rings));
                        // The same event may also stand for the end of the connection.
                        self.advance(slot, Slot::Attached(connection))
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        Slot::Connected { connection, client, offer, deadline }
                    }
                    Err(_) => Slot::Free,
                }
            }
            Slot::Attached(connection) if handshake::has_ended(&connection) => {
                self.notify(Notice::Ended(slot));
                Slot::Ended
            }
            unchanged => unchanged,
        }
    }

    fn notify(&self, notice: Notice) {
        let _ = self.to_core.try_send(notice);
        self.core.wake();
    }
}
