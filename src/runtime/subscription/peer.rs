//! One subscriber's socket.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use mio::Token;

use super::access::{Access, User};
use quorate_base::types::Nanos;
use quorate_journal::output::OutputReader;
use quorate_sdk::environment::socket::Socket;
use quorate_subscription::delivery::Subscription;
use quorate_subscription::notice::Refusal;
use quorate_subscription::server::Connection;

pub(super) struct Peer {
    pub(super) address: SocketAddr,
    pub(super) connection: Connection,
    pub(super) subscription: Option<Subscription<User>>,
    /// The trunk of which the socket is a branch.
    pub(super) trunk: Option<Token>,
    socket: Box<dyn Socket>,
    readable: bool,
    writable: bool,
}

impl Peer {
    pub(super) fn new(
        address: SocketAddr,
        socket: Box<dyn Socket>,
        connection: Connection,
    ) -> Self {
        Self {
            address,
            connection,
            subscription: None,
            trunk: None,
            socket,
            readable: true,
            writable: true,
        }
    }

    pub(super) fn into_socket(self) -> Box<dyn Socket> {
        self.socket
    }

    /// Notes an event of the socket. A TLS handshake may need to read when it can write again.
    pub(super) fn wake(&mut self) {
        (self.readable, self.writable) = (true, true);
    }

    pub(super) fn is_stalled(&self) -> bool {
        !self.writable
    }

    /// Reads once from the socket.
    pub(super) fn receive(&mut self, now: Nanos) {
        if !self.readable {
            return;
        }
        let mut bytes = [0; 1024];
        match self.socket.read(&mut bytes) {
            Ok(0) => self.connection.leave(),
            Ok(count) => self.connection.receive(&bytes[..count], now),
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.readable = false,
            Err(error) => {
                if error.kind() == ErrorKind::InvalidData {
                    let text = format!("the subscriber {error}");
                    self.connection.refuse(Refusal::unavailable(text), now);
                }
                self.connection.close();
            }
        }
    }

    /// Writes pending bytes until the socket is full.
    pub(super) fn send(&mut self, now: Nanos) {
        if !self.writable {
            return;
        }
        match self.write_all(now) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.writable = false,
            Err(_) => self.connection.close(),
        }
    }

    fn write_all(&mut self, now: Nanos) -> io::Result<()> {
        loop {
            // TLS must not buffer more than one batch.
            self.socket.flush()?;
            if self.connection.pending().is_empty() {
                return Ok(());
            }
            let count = self.socket.write(self.connection.pending())?;
            self.connection.wrote(count, now);
        }
    }

    /// Whether another turn would make progress without a new event.
    pub(super) fn has_work(&self, output: &OutputReader, applied: u64) -> bool {
        let can_fill = |it: &Subscription<User>| it.can_fill(&self.connection, (output, applied));
        self.readable || self.writable && self.subscription.as_ref().is_some_and(can_fill)
    }

    pub(super) fn awaits_rights(&self, access: &Access) -> bool {
        self.subscription.as_ref().is_some_and(|subscription| subscription.awaits_rights(access))
    }

    /// Queues the next batch of messages if the socket has room, and returns their number.
    pub(super) fn fill(
        &mut self,
        node: (&mut OutputReader, u64),
        access: &Access,
        now: Nanos,
    ) -> usize {
        let subscription = self.subscription.as_mut().filter(|_| self.writable);
        subscription.map_or(0, |it| it.fill(&mut self.connection, node, access, now))
    }
}
