//! Many subscriptions, each with its own credential, for a program that has an event loop.
//!
//! The subscriptions at one node share a [trunk](super::trunk). If the node declines that, each has a
//! connection of its own.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use mio::{Registry, Token};
use rustls::ClientConnection;

use super::connection::{ids, invalid, learn};
use super::trunk::{News, Trunk};
use crate::client::background::nanoseconds;
use crate::client::dialer::{Dialed, Dialer, overtaken};
use crate::client::file::ClientConfig;
use crate::client::output_port::login;
use crate::environment::socket::{self, Socket};
use crate::names::{KnownMembers, MemberAddresses};
use crate::security::certificates::Trust;
use crate::security::credential::Credential;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Nanos, NodeId};
use quorate_subscription::client::{Follower, SILENCE_NS, SubscribeError};
use quorate_subscription::history::Start;
use quorate_subscription::notice::Refusal;

/// The token of the hub's own sockets. The dialer uses it too.
pub const HUB: Token = Token(0);
/// How long a node that has declined a trunk is not asked again.
const DECLINED_NS: u64 = 10 * Nanos::SECOND;
/// The shortest time between two reads of the client file.
const RELOAD_NS: u64 = Nanos::SECOND;

struct Line {
    address: SocketAddr,
    trunk: Trunk,
    heard_at: Nanos,
}

/// What the subscriptions share: the nodes' addresses, and the trunks.
pub struct Hub {
    config: ClientConfig,
    known: KnownMembers,
    addresses: MemberAddresses,
    trust: Option<Trust>,
    reload_at: Nanos,
    dialer: Dialer,
    registry: Registry,
    lines: Vec<Line>,
    declined: Vec<(SocketAddr, Nanos)>,
    news: Vec<News>,
}

impl Hub {
    /// `config` must have an output address.
    #[must_use]
    pub fn new(config: &ClientConfig, registry: Registry, now: Nanos) -> Self {
        let mut addresses = MemberAddresses::of(config.outputs.clone());
        addresses.refresh(now);
        Self {
            config: config.clone(),
            known: KnownMembers::new(config.outputs.clone()),
            addresses,
            trust: None,
            reload_at: now,
            dialer: Dialer::default(),
            registry,
            lines: Vec::new(),
            declined: Vec::new(),
            news: Vec::new(),
        }
    }

    /// Takes other settings for the connections that it opens later.
    pub fn configure(&mut self, config: &ClientConfig) {
        self.known.configure(config.outputs.clone());
        (self.config, self.reload_at) = (config.clone(), Nanos(0));
    }

    /// Notes an event with the token [`HUB`].
    pub fn wake(&mut self) {
        self.lines.iter_mut().for_each(|line| line.trunk.wake());
    }

    /// Whether [`Hub::receive`] should be called without a new event.
    #[must_use]
    pub fn can_receive(&self) -> bool {
        self.lines.iter().any(|line| line.trunk.can_receive())
    }

    /// Reads from the trunks, and passes the token of each tap that should advance to `ready`.
    pub fn receive(&mut self, now: Nanos, ready: impl FnMut(Token)) {
        self.each_line(now, ready, |line, news| {
            if line.trunk.receive(news)? {
                line.heard_at = now;
            }
            Ok(true)
        });
    }

    /// Writes what the taps have queued, and closes the trunks that none of them uses.
    pub fn send(&mut self, now: Nanos, ready: impl FnMut(Token)) {
        self.dialer.expire(now);
        self.each_line(now, ready, |line, news| {
            line.trunk.send(news).map(|()| line.trunk.branch_count() > 0)
        });
    }

    /// `serve` returns whether to keep the line.
    fn each_line(
        &mut self,
        now: Nanos,
        mut ready: impl FnMut(Token),
        mut serve: impl FnMut(&mut Line, &mut Vec<News>) -> io::Result<bool>,
    ) {
        let Self { lines, declined, news, .. } = self;
        declined.retain(|&(_, at)| now.since(at) < DECLINED_NS);
        lines.retain_mut(|line| {
            serve(line, news).unwrap_or_else(|_| {
                if !line.trunk.is_accepted() {
                    declined.push((line.address, now));
                }
                line.trunk.announce_end(news);
                false
            })
        });
        for it in news.drain(..) {
            if let News::Ready(token) = it {
                ready(token);
            }
        }
    }

    /// Returns the nodes to try. It reads the files again, unless all is well.
    fn nodes(&mut self, is_retry: bool, now: Nanos) -> Result<Vec<NodeId>, SubscribeError> {
        if now >= self.reload_at && (is_retry || self.lines.is_empty() || self.reload_at.0 == 0) {
            match self.config.trust() {
                Ok(trust) => self.trust = trust,
                // The file may be half written, so its last content stays.
                Err(_) if self.trust.is_some() => {}
                Err(error) => return Err(invalid(error)),
            }
            if is_retry && let Some(file) = self.config.reread() {
                self.known.configure(file.outputs);
            }
            self.reload_at = now.plus(RELOAD_NS);
        }
        let outputs = self.known.current();
        let nodes = ids(&outputs);
        self.addresses.replace(outputs);
        Ok(nodes)
    }

    fn has_declined(&self, address: SocketAddr) -> bool {
        self.declined.iter().any(|&(at, _)| at == address)
    }

    /// Fails with `WouldBlock` until the node's host has accepted the connection.
    fn connect(&mut self, node: NodeId, token: Token, now: Nanos) -> io::Result<Path> {
        self.addresses.refresh(now);
        let nodes = self.addresses.located();
        let Some(&(_, address)) = nodes.iter().find(|&&(id, _)| id == node) else {
            let why = self.addresses.failures();
            let why = why.unwrap_or_else(|| "its DNS name is not resolved yet".to_owned());
            return Err(io::Error::other(why));
        };
        // A silent trunk is left to its branches, which give it up one by one.
        let is_usable =
            |it: &&mut Line| it.address == address && now.since(it.heard_at) < SILENCE_NS;
        if let Some(line) = self.lines.iter_mut().find(is_usable) {
            return Ok(Path::Branch(Box::new(line.trunk.open(token)), address));
        }
        let tcp = match self.dialer.poll(address, &nodes, &self.registry, now)? {
            Dialed::Open(tcp) => tcp.into(),
            Dialed::Pending => return Err(ErrorKind::WouldBlock.into()),
            Dialed::Overtaken => return Err(overtaken()),
        };
        let tls = |trust: &Trust| ClientConnection::new(trust.client.clone(), trust.name(node));
        let tls =
            self.trust.as_ref().map(tls).transpose().map_err(io::Error::other)?.map(Into::into);
        if self.has_declined(address) {
            return socket::register(tcp, tls, &self.registry, token).map(Path::Own);
        }
        let mut trunk = Trunk::request(socket::register(tcp, tls, &self.registry, HUB)?);
        let branch = trunk.open(token);
        self.lines.push(Line { address, trunk, heard_at: now });
        Ok(Path::Branch(Box::new(branch), address))
    }
}

enum Path {
    None,
    /// The node's host has yet to accept the connection.
    Dialing(NodeId),
    Branch(Box<dyn Socket>, SocketAddr),
    Own(Box<dyn Socket>),
}

/// One subscription of a [`Hub`]. Call [`Tap::advance`] or [`Tap::keep_alive`] several times a second.
pub struct Tap {
    pub follower: Follower,
    /// The user and the password. Without them, the hub's own key logs in.
    login: Option<(Vec<u8>, Vec<u8>)>,
    token: Token,
    path: Path,
    is_readable: bool,
    has_tried: bool,
}

impl Tap {
    /// Follows `stream`, anonymously if there is no `credential`. Its events have `token`.
    #[must_use]
    pub fn new(
        hub: &Hub,
        credential: Option<&Credential>,
        stream: StreamName,
        start: Start,
        timeout: Duration,
        token: Token,
    ) -> Self {
        let nodes = ids(&hub.known.current());
        let mut follower = Follower::new(stream, start, &nodes, nanoseconds(timeout));
        follower.ask_for_members();
        let login = credential.map(|it| (it.soup_user().into(), it.soup_password().into()));
        Self { follower, login, token, path: Path::None, is_readable: true, has_tried: false }
    }

    /// Notes an event of the loop with this tap's token.
    pub fn wake(&mut self) {
        self.is_readable = true;
    }

    /// Whether it waits for a connection, of which no event with its token tells.
    #[must_use]
    pub fn is_dialing(&self) -> bool {
        matches!(self.path, Path::Dialing(_))
    }

    /// Moves the follower to the next message, and returns whether one has arrived. Never blocks.
    pub fn advance(&mut self, hub: &mut Hub, now: Nanos) -> Result<bool, SubscribeError> {
        loop {
            let found = self.follower.advance();
            self.close_if_abandoned();
            if found? {
                return Ok(true);
            }
            if let Some(list) = self.follower.take_members() {
                learn(&hub.config, &mut hub.known, &list);
            }
            if !self.follower.is_connected() {
                if now < self.follower.deadline() {
                    return Ok(false);
                }
                let is_retry = core::mem::replace(&mut self.has_tried, true);
                self.follower.set_nodes(&hub.nodes(is_retry, now)?);
                let (user, password) = &match &self.login {
                    Some(login) => login.clone(),
                    None => login(&hub.config, self.follower.position().stream).map_err(invalid)?,
                };
                self.path =
                    self.follower.connect(user, password, now).map_or(Path::None, Path::Dialing);
            }
            let outcome = match self.exchange(hub, now) {
                Ok(()) => continue,
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.follower.idle(now),
                Err(_) if matches!(self.path, Path::Branch(_, at) if hub.has_declined(at)) => {
                    self.follower.disconnect(now);
                    Ok(())
                }
                Err(error) => self.follower.failed(Refusal::unavailable(error.to_string()), now),
            };
            self.close_if_abandoned();
            outcome?;
            if self.follower.is_connected() {
                return Ok(false);
            }
        }
    }

    fn close_if_abandoned(&mut self) {
        if !self.follower.is_connected() {
            self.path = Path::None;
        }
    }

    /// Connects if necessary, writes, and reads once.
    fn exchange(&mut self, hub: &mut Hub, now: Nanos) -> io::Result<()> {
        if let Path::Dialing(node) = self.path {
            (self.path, self.is_readable) = (hub.connect(node, self.token, now)?, true);
        }
        self.keep_alive(now);
        let read = match &mut self.path {
            Path::Branch(socket, _) => socket.read(self.follower.space()),
            Path::Own(socket) if self.is_readable => socket.read(self.follower.space()),
            Path::Own(_) | Path::None | Path::Dialing(_) => Err(ErrorKind::WouldBlock.into()),
        };
        self.is_readable = read.is_ok();
        match read? {
            0 => return Err(io::Error::other("the node closed the connection")),
            count => self.follower.received(count, now),
        }
        Ok(())
    }

    /// Writes the login or a heartbeat, if one is due.
    pub fn keep_alive(&mut self, now: Nanos) {
        let pending = self.follower.pending(now);
        // A socket that cannot be written fails the next read too.
        if let Path::Branch(socket, _) | Path::Own(socket) = &mut self.path
            && !pending.is_empty()
            && let Ok(count) = socket.write(pending)
        {
            self.follower.wrote(count);
        }
    }
}
