//! One subscriber's socket, and the source of its messages.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use super::access::{Access, User};
use super::log_source::LogSource;
use super::socket::Socket;
use crate::frame::output::StreamName;
use crate::journal::output::{Cursor, OutputReader, ReadError};
use crate::subscription::currency::{Currency, Stale};
use crate::subscription::history::History;
use crate::subscription::notice::Refusal;
use crate::subscription::server::{Connection, Phase};
use crate::types::{Generation, Nanos};

/// A subscriber's buffer holds at most this much and one more message. It is refilled only when
/// the socket has taken all of it.
const BATCH_BYTES: usize = 64 * 1024;

pub(super) enum Source {
    Stream(Cursor),
    Log(Box<LogSource>),
}

pub(super) struct Subscription {
    pub(super) user: User,
    pub(super) stream: StreamName,
    /// The generation in the session's name.
    pub(super) generation: Generation,
    pub(super) source: Source,
    /// Set if the node was not current at the login, which then covers only the stored messages.
    pub(super) stale: Option<Stale>,
}

impl Subscription {
    fn has_more(&self, output: &OutputReader, applied: u64) -> bool {
        match &self.source {
            Source::Stream(cursor) => cursor.next_number() < output.next(self.stream),
            Source::Log(log) => log.has_more(applied),
        }
    }
}

pub(super) struct Peer {
    pub(super) address: SocketAddr,
    pub(super) connection: Connection,
    pub(super) subscription: Option<Subscription>,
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
        Self { address, connection, subscription: None, socket, readable: true, writable: true }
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
            Ok(0) => self.connection.close(),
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
        self.readable || self.can_fill(output, applied)
    }

    /// Sends the subscriber to another node if this one may not serve it any further.
    pub(super) fn check_currency(
        &mut self,
        (output, applied): (&OutputReader, u64),
        currency: &Currency,
        now: Nanos,
    ) {
        let doubtful = |it: &&Subscription| it.stale.or(currency.stale()).is_some();
        let Some(subscription) = self.subscription.as_ref().filter(doubtful) else { return };
        // A refusal has a short deadline, so it must not queue behind messages.
        let at_end =
            self.connection.pending().is_empty() && !subscription.has_more(output, applied);
        let stale = currency.dismissal(at_end, now).or(subscription.stale.filter(|_| at_end));
        if let Some(stale) = stale {
            self.connection.refuse(Refusal::unavailable(stale.to_string()), now);
        }
    }

    /// Whether messages are held back until a change of the identities has been checked.
    pub(super) fn awaits_rights(&self, access: &Access) -> bool {
        self.subscription.as_ref().is_some_and(|subscription| !access.is_settled(subscription.user))
    }

    fn can_fill(&self, output: &OutputReader, applied: u64) -> bool {
        self.writable
            && self.connection.phase() == Phase::Streaming
            && self.connection.pending().is_empty()
            && self.subscription.as_ref().is_some_and(|it| it.has_more(output, applied))
    }

    /// Queues the next batch of messages, and returns their number.
    pub(super) fn fill(
        &mut self,
        (output, applied): (&mut OutputReader, u64),
        access: &Access,
        now: Nanos,
    ) -> usize {
        let ready = self.can_fill(output, applied) && !self.awaits_rights(access);
        let Some(subscription) = self.subscription.as_mut().filter(|_| ready) else { return 0 };
        let connection = &mut self.connection;
        let read = match &mut subscription.source {
            Source::Stream(cursor) => {
                let before = cursor.clone();
                let read = output.read(cursor, BATCH_BYTES, |_, message| connection.push(message));
                // Unlike the log, a stream has no bound that was fixed before the first check.
                if !access.is_settled(subscription.user) {
                    *cursor = before;
                    connection.discard();
                    return 0;
                }
                read.map_err(refusal)
            }
            Source::Log(log) => log.read(applied, BATCH_BYTES, |message| connection.push(message)),
        };
        // Checked after reading, because the generation changes before its first message appears.
        if output.generation() != subscription.generation {
            connection.discard();
            connection
                .refuse(Refusal::unavailable("a new generation has begun; log in again"), now);
            return 0;
        }
        read.unwrap_or_else(|refusal| {
            connection.refuse(refusal, now);
            0
        })
    }
}

/// What the node has of a stream other than the log.
pub(super) fn stream_history(output: &mut OutputReader, stream: StreamName) -> io::Result<History> {
    // The bounds come first, so that the cuts include every generation within them.
    let (oldest, next) = output.bounds(stream)?;
    let (generation, cuts) = output.history(stream);
    Ok(History { stream, generation, oldest, next, cuts })
}

pub(super) fn refusal(error: ReadError) -> Refusal {
    match error {
        ReadError::TooOld { oldest } => Refusal::too_old(oldest),
        ReadError::Io(error) => {
            Refusal::unavailable(format!("the node cannot read its output: {error}"))
        }
    }
}
