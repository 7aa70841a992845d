//! A client's side of shared memory. It offers rings to the node with which it has a channel, and drops them when it looks for
//! a leader again.

use core::mem::take;
use core::net::SocketAddr;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use socket2::Socket;

use super::handshake::{self, CALLERS_MAX, Offer};
use super::inbox::Inbox;
use super::rings::{RING_BYTES, Rings};
use crate::clock::SystemClock;
use quorate_base::types::Nanos;
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::stream::datagram::{DatagramHeader, FLAG_LANE};

/// How often a polling client looks at its sockets while it has rings or awaits an answer to its offer.
const CHECK_NS: u64 = 500 * Nanos::MICROSECOND;
/// How long an offer stands.
const OFFER_NS: u64 = Nanos::SECOND;
/// The least time between two offers. It doubles with each offer that does not lead to working rings.
const RETRY_NS: u64 = 100 * Nanos::MILLISECOND;
const RETRY_DOUBLINGS_MAX: u32 = 9;

/// How to send a datagram.
pub(crate) enum Route<'a> {
    Udp,
    /// By UDP, after this offer.
    Offer(Offer),
    Rings(&'a mut Rings),
}

#[derive(Debug)]
enum State {
    Udp,
    Offered { offer: Offer, listener: Socket, callers: Vec<Socket> },
    Attached { rings: Rings, connection: Socket },
}

#[derive(Debug)]
pub(crate) struct ClientSide {
    pub(crate) inbox: Inbox,
    /// The client's UDP port.
    port: u16,
    state: State,
    /// The first node that got a channel datagram since the last hello, and whether it is on this host.
    node: Option<(SocketAddr, bool)>,
    offered_at: Option<Nanos>,
    failed_offers: u32,
    check_at: Nanos,
    /// More datagrams may be waiting in the UDP socket.
    socket_busy: bool,
    /// `waits` was called, and the descriptors were not taken since.
    may_sleep: AtomicBool,
    /// The program sleeps on the descriptors without calling `waits`, so it would miss datagrams in a ring.
    udp_only: AtomicBool,
}

impl ClientSide {
    pub(crate) fn new(port: u16) -> Self {
        Self {
            inbox: Inbox::new(1),
            port,
            state: State::Udp,
            node: None,
            offered_at: None,
            failed_offers: 0,
            check_at: Nanos(0),
            socket_busy: false,
            may_sleep: AtomicBool::new(false),
            udp_only: AtomicBool::new(false),
        }
    }

    pub(crate) fn is_attached(&self) -> bool {
        matches!(&self.state, State::Attached { rings, .. } if rings.has_peer())
    }

    pub(crate) fn is_udp_only(&self) -> bool {
        self.udp_only.load(Relaxed)
    }

    /// `has_own_key`: the client has only its credential's key.
    pub(crate) fn route(
        &mut self,
        to: SocketAddr,
        header: &DatagramHeader,
        has_own_key: bool,
    ) -> Route<'_> {
        if header.flags & FLAG_LANE == 0 || self.is_udp_only() {
            // A hello: the channel is over, perhaps because the rings failed.
            (self.state, self.node) = (State::Udp, None);
            return Route::Udp;
        }
        if self.node.is_none() {
            self.node = Some((to, handshake::is_local(to.ip())));
            self.failed_offers = 0;
        }
        if self.node != Some((to, true)) {
            return Route::Udp;
        }
        if matches!(self.state, State::Udp) {
            return self.offer(has_own_key).map_or(Route::Udp, Route::Offer);
        }
        match &mut self.state {
            State::Attached { rings, .. } if rings.has_peer() => Route::Rings(rings),
            _ => Route::Udp,
        }
    }

    fn offer(&mut self, is_mutual: bool) -> Option<Offer> {
        let now = SystemClock.now();
        let wait_ns = RETRY_NS << self.failed_offers.min(RETRY_DOUBLINGS_MAX);
        if self.offered_at.is_some_and(|at| now.since(at) < wait_ns) {
            return None;
        }
        self.offered_at = Some(now);
        self.failed_offers = self.failed_offers.saturating_add(1);
        let offer = Offer::new(self.port, is_mutual);
        let listener = offer.listen().ok()?;
        self.state = State::Offered { offer, listener, callers: Vec::new() };
        Some(offer)
    }

    /// Starts a poll. Returns whether it can do without the system call that reads the UDP socket.
    pub(crate) fn skips_socket(&mut self) -> bool {
        *self.may_sleep.get_mut() = false;
        if matches!(self.state, State::Udp) {
            return false;
        }
        let now = SystemClock.now();
        let due = now >= self.check_at;
        if due {
            self.check_at = now.plus(CHECK_NS);
            self.check(now);
        }
        let State::Attached { rings, .. } = &self.state else { return false };
        // A client that may have slept has doorbells to discard.
        let slept = rings.is_asleep();
        if !self.is_udp_only() {
            rings.wake();
        }
        !(take(&mut self.socket_busy) || due || slept) && rings.has_peer()
    }

    /// Refills the inbox. `socket_busy` says whether this poll has received anything by UDP.
    pub(crate) fn poll(&mut self, guard: &mut Authenticator, socket_busy: bool) {
        self.inbox.begin(false);
        let (State::Attached { rings, .. }, Some((node, _))) = (&mut self.state, self.node) else {
            return;
        };
        let filled = self.inbox.fill(rings, node, guard);
        // The node sends by UDP until it has the rings, and whenever its ring is full.
        let overflow = self.inbox.is_full() || self.inbox.bytes() > RING_BYTES / 4;
        self.socket_busy = socket_busy || overflow || !rings.has_peer();
        if filled.is_err() {
            self.state = State::Udp;
        } else if self.inbox.len() > 0 {
            self.failed_offers = 0;
        }
    }

    /// Advances the handshake, or notices that the node is gone.
    #[cold]
    fn check(&mut self, now: Nanos) {
        match &mut self.state {
            State::Offered { offer, listener, callers } => {
                if let Some(connection) = accept_node(offer, listener, callers) {
                    self.state = attach(connection, offer).unwrap_or(State::Udp);
                } else if self.offered_at.is_none_or(|at| now.since(at) > OFFER_NS) {
                    self.state = State::Udp;
                }
            }
            // A node that stops in order leaves its last datagrams in the ring.
            State::Attached { rings, connection } => {
                if handshake::has_ended(connection) && !rings.has_input() {
                    self.state = State::Udp;
                }
            }
            State::Udp => {}
        }
    }

    /// Asks the node for doorbells, before the thread sleeps. Returns whether a datagram is waiting instead.
    pub(crate) fn waits(&self) -> bool {
        let waits = matches!(&self.state, State::Attached { rings, .. } if !rings.sleep());
        self.may_sleep.store(!waits, Relaxed);
        waits
    }

    /// The descriptor to sleep on besides the UDP socket. A caller that has not called [`ClientSide::waits`] gets none, and
    /// the client uses UDP from then on.
    pub(crate) fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        if !self.may_sleep.swap(false, Relaxed) {
            self.udp_only.store(true, Relaxed);
            if let State::Attached { rings, .. } = &self.state {
                rings.sleep();
            }
            return None;
        }
        match &self.state {
            State::Udp => None,
            State::Offered { listener, callers, .. } => {
                Some(callers.last().unwrap_or(listener).as_fd())
            }
            State::Attached { connection, .. } => Some(connection.as_fd()),
        }
    }
}

/// Returns the caller that knows the secret. Any local process can see the socket's name and connect.
fn accept_node(offer: &Offer, listener: &Socket, callers: &mut Vec<Socket>) -> Option<Socket> {
    let accept = || listener.accept4(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK).ok();
    callers.extend(core::iter::from_fn(accept).map(|(caller, _)| caller).take(CALLERS_MAX));
    for caller in take(callers) {
        match offer.is_answered_by(&caller) {
            Some(true) => return Some(caller),
            Some(false) => {}
            None => callers.push(caller),
        }
    }
    callers.drain(..callers.len().saturating_sub(CALLERS_MAX));
    None
}

fn attach(connection: Socket, offer: &Offer) -> io::Result<State> {
    let (rings, file) = Rings::create()?;
    handshake::send_file(&connection, offer, &file)?;
    Ok(State::Attached { rings, connection })
}
