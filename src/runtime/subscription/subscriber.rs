//! The polled and blocking subscriber.

use core::fmt;
use std::io::{self, ErrorKind};
use std::time::Duration;

use mio::{Events, Poll, Token};
use rustls::ClientConnection;

use super::access::{key_password, key_user};
use super::async_subscriber::AsyncSubscriber;
use super::log_source;
use super::socket::{self, Socket};
use crate::frame::output::StreamName;
use crate::io::clock::HostClock;
use crate::journal::reader::Found;
use crate::runtime::client::file::ClientConfig;
use crate::runtime::names::{Family, MemberAddresses};
use crate::runtime::security::certificates::Trust;
use crate::runtime::security::key_file::read_keys;
use crate::stream::keys::KeyKind;
use crate::subscription::client::{Follower, SubscribeError};
use crate::subscription::history::{Claim, Start};
use crate::subscription::notice::Refusal;
use crate::types::{Generation, Nanos, NodeId};

/// How long a new subscriber waits for the nodes' DNS names.
const RESOLVE_MAX: Duration = Duration::from_secs(5);
/// While it delivers buffered messages, a subscriber reads the clock once per this many.
const MESSAGES_PER_CLOCK: u64 = 16;

/// One message of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Message<'a> {
    /// The position in the stream, from 1 without gaps.
    pub number: u64,
    /// The generation to pass to [`Subscriber::in_generation`] when resuming after this message.
    pub generation: Generation,
    /// What the service published.
    pub bytes: &'a [u8],
}

impl<'a> Message<'a> {
    /// Decodes a message of [`StreamName::LOG`]. Returns `None` if it is too short to be one.
    #[must_use]
    pub fn log_entry(&self) -> Option<Found<'a>> {
        log_source::entry(self.bytes)
    }
}

/// Reads one output stream in order, without gaps or repeats.
///
/// When its node fails, lacks the requested history or is not current, the subscriber continues at
/// another node. It has no thread: [`poll`](Self::poll) and [`recv`](Self::recv) do all the work.
/// If a program calls neither for longer than `output.silence_timeout_ms`, the node disconnects
/// it, and the next call reconnects.
///
/// ```no_run
/// use quorate::client::ClientConfig;
/// use quorate::subscribe::{Start, StreamName, Subscriber};
/// use std::time::Duration;
///
/// let config = ClientConfig::load("client.toml")?;
/// let mut trades = Subscriber::new(&config, StreamName::public("trades"), Start::At(1))?;
/// while let Some(message) = trades.recv(Duration::from_secs(60))? {
///     println!("{}: {} bytes", message.number, message.bytes.len());
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Subscriber {
    follower: Follower,
    addresses: MemberAddresses,
    trust: Option<Trust>,
    user: Vec<u8>,
    password: Vec<u8>,
    socket: Option<Box<dyn Socket>>,
    poll: Poll,
    events: Events,
}

enum Turn {
    Message,
    Progress,
    /// Nothing happens until the socket has an event or the follower's deadline passes.
    Blocked,
}

impl Subscriber {
    /// Creates a subscriber, which connects when it is first polled. It logs in with the
    /// credential of `config`, or else with its key.
    ///
    /// # Errors
    /// [`SubscribeError::Invalid`] if `config` has no output address, or one of its files is unusable.
    pub fn new(
        config: &ClientConfig,
        stream: StreamName,
        start: Start,
    ) -> Result<Self, SubscribeError> {
        if config.outputs.is_empty() {
            return Err(invalid(
                "no node has an output address; set output.listen or members.*.output in the \
                 node's configuration, or `outputs` in the client file",
            ));
        }
        let (user, password) = login(config, stream)?;
        let literal = config.outputs.iter().find(|(_, at)| at.host().is_none());
        let family = literal.map_or(Family::Any, |(_, at)| Family::of(at.address().ip()));
        let mut addresses = MemberAddresses::new(config.outputs.clone(), family);
        addresses.wait_at_most(RESOLVE_MAX);
        let nodes: Vec<_> = config.outputs.iter().map(|&(node, _)| node).collect();
        Ok(Self {
            follower: Follower::new(stream, start, &nodes, nanoseconds(config.timeout)),
            addresses,
            trust: config.trust().map_err(invalid)?,
            user,
            password,
            socket: None,
            poll: Poll::new().map_err(invalid)?,
            events: Events::with_capacity(1),
        })
    }

    /// States in which generation the messages before the start were read: see
    /// [`Message::generation`]. Without this, starting after any point where a forced recovery cut
    /// the stream fails with [`SubscribeError::Cut`].
    #[must_use]
    pub fn in_generation(mut self, generation: Generation) -> Self {
        self.follower.set_claim(Claim::Generation(generation));
        self
    }

    /// Takes the start as a number of the current history, for a program that has read nothing before.
    #[must_use]
    pub fn in_current_generation(mut self) -> Self {
        self.follower.set_claim(Claim::Current);
        self
    }

    /// Tries this node first, if it has an output address. The default is the first in the configuration.
    #[must_use]
    pub fn prefer(mut self, node: NodeId) -> Self {
        self.follower.prefer(node);
        self
    }

    /// Moves the subscriber to a thread of its own, for use with any async runtime.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn into_async(self) -> io::Result<AsyncSubscriber> {
        AsyncSubscriber::start(self)
    }

    /// The node that currently serves the subscription.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        self.follower.node()
    }

    /// The number of the next message and the current generation, while a node serves the
    /// subscription. They are known before the first message arrives, also for [`Start::New`].
    #[must_use]
    pub fn position(&self) -> Option<(u64, Generation)> {
        let generation = self.follower.node().and(self.follower.generation())?;
        Some((self.follower.next_number(), generation))
    }

    /// Whether every message that existed at the first login to a current node has been returned.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        self.follower.is_caught_up()
    }

    /// Returns the next message if it has arrived. Never blocks.
    ///
    /// # Errors
    /// See [`SubscribeError`]. No message is skipped, and the next call tries again.
    #[inline]
    pub fn poll(&mut self) -> Result<Option<Message<'_>>, SubscribeError> {
        let arrived = self.buffered()? || matches!(self.turn()?, Turn::Message);
        Ok(arrived.then(|| self.message()))
    }

    /// Waits for the next message. Returns `None` after `timeout`.
    ///
    /// # Errors
    /// As for [`poll`](Self::poll).
    #[inline]
    pub fn recv(&mut self, timeout: Duration) -> Result<Option<Message<'_>>, SubscribeError> {
        let arrived = self.buffered()? || self.wait(timeout)?;
        Ok(arrived.then(|| self.message()))
    }

    #[inline]
    fn message(&self) -> Message<'_> {
        let (number, bytes) = self.follower.message();
        Message { number, generation: self.follower.generation().unwrap_or_default(), bytes }
    }

    /// Moves to the next message that was already read from the socket.
    #[inline]
    fn buffered(&mut self) -> Result<bool, SubscribeError> {
        if self.follower.next_number().is_multiple_of(MESSAGES_PER_CLOCK) {
            // The next read reports a broken connection, after the buffered messages.
            let _ = self.send(HostClock.now());
        }
        let found = self.follower.advance();
        if !self.follower.is_connected() {
            self.socket = None;
        }
        found
    }

    fn wait(&mut self, timeout: Duration) -> Result<bool, SubscribeError> {
        let end = Nanos(HostClock.now().0.saturating_add(nanoseconds(timeout)));
        loop {
            let turn = self.turn()?;
            let now = HostClock.now();
            match turn {
                Turn::Message => return Ok(true),
                _ if now >= end => return Ok(false),
                Turn::Progress => {}
                Turn::Blocked => {
                    let left = Duration::from_nanos(self.follower.deadline().min(end).since(now));
                    // Only a signal can make it fail.
                    let _ = self.poll.poll(&mut self.events, Some(left));
                }
            }
        }
    }

    /// Connects if necessary, writes, and reads once. No complete packet may be buffered.
    fn turn(&mut self) -> Result<Turn, SubscribeError> {
        let now = HostClock.now();
        let outcome = match self.exchange(now) {
            Ok(true) => {
                return Ok(if self.buffered()? { Turn::Message } else { Turn::Progress });
            }
            Ok(false) => return Ok(Turn::Blocked),
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.follower.idle(now),
            Err(error) => self.follower.failed(Refusal::unavailable(error.to_string()), now),
        };
        if !self.follower.is_connected() {
            self.socket = None;
        }
        outcome.map(|()| Turn::Blocked)
    }

    /// Returns whether bytes were read; false between two attempts to connect.
    fn exchange(&mut self, now: Nanos) -> io::Result<bool> {
        if let Some(node) = self.follower.connect(&self.user, &self.password, now) {
            self.socket = Some(self.connect(node, now)?);
        }
        self.send(now)?;
        let Some(socket) = &mut self.socket else { return Ok(false) };
        match socket.read(self.follower.space())? {
            0 => return Err(io::Error::other("the node closed the connection")),
            count => self.follower.received(count, now),
        }
        Ok(true)
    }

    fn send(&mut self, now: Nanos) -> io::Result<()> {
        let pending = self.follower.pending(now);
        let Some(socket) = self.socket.as_mut().filter(|_| !pending.is_empty()) else {
            return Ok(());
        };
        match socket.write(pending) {
            Ok(count) => self.follower.wrote(count),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn connect(&mut self, node: NodeId, now: Nanos) -> io::Result<Box<dyn Socket>> {
        self.addresses.refresh(now);
        let found = self.addresses.located().into_iter().find(|&(id, _)| id == node);
        let (_, address) = found.ok_or_else(|| {
            let why = self.addresses.failures();
            io::Error::other(why.unwrap_or_else(|| "its DNS name is not resolved yet".to_owned()))
        })?;
        let tls = |trust: &Trust| ClientConnection::new(trust.client.clone(), trust.name(node));
        let tls = self.trust.as_ref().map(tls).transpose().map_err(io::Error::other)?;
        let tcp = mio::net::TcpStream::connect(address)?;
        socket::register(tcp.into(), tls.map(Into::into), self.poll.registry(), Token(0))
    }
}

impl fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Subscriber");
        fields.field("node", &self.node()).field("next", &self.follower.next_number());
        fields.finish_non_exhaustive()
    }
}

/// The user and password for `stream`.
fn login(config: &ClientConfig, stream: StreamName) -> Result<(Vec<u8>, Vec<u8>), SubscribeError> {
    if let Some(credential) = config.credential().map_err(invalid)? {
        return Ok((credential.soup_user().into(), credential.soup_password().into()));
    }
    let wanted = if stream == StreamName::LOG { KeyKind::Group } else { KeyKind::Client };
    let Some(path) = &config.key_file else { return Ok((key_user(wanted).into(), Vec::new())) };
    let keys = read_keys(path, &[KeyKind::Client]).map_err(invalid)?;
    // Without the group key, the node explains what the log needs.
    let key = keys.signer(wanted).or_else(|| keys.signer(KeyKind::Client));
    let key = key.ok_or_else(|| invalid("the key file has no client key"))?;
    Ok((key_user(key.kind).into(), key_password(key).into()))
}

fn invalid(error: impl fmt::Display) -> SubscribeError {
    SubscribeError::Invalid(error.to_string())
}

fn nanoseconds(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}
