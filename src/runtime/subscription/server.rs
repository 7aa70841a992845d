//! The thread that serves a node's subscribers.
//!
//! Each subscriber reads the stored output at its own pace, so none can delay another or the core.

mod trunks;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::Receiver;
use mio::net::TcpListener;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustls::{ServerConfig, ServerConnection};
use socket2::SockRef;

use self::trunks::Trunks;
use super::access::{Access, User};
use super::margins::Margins;
use super::mold::Publisher;
use super::peer::Peer;
use super::state::{Counters, SharedState};
use quorate_base::frame::output::{IdentityName, StreamName};
use quorate_base::link::Shared;
use quorate_base::types::Nanos;
use quorate_control::election::Mutants;
use quorate_io::clock::SystemClock;
use quorate_io::net::eviction::{self, Candidate};
use quorate_io::process::open_files;
use quorate_io::wake::{Parker, parking};
use quorate_journal::output::OutputReader;
use quorate_sdk::config::Settings;
use quorate_sdk::config::subscription::SubscriptionSettings;
use quorate_sdk::environment::error::NodeError;
use quorate_sdk::environment::socket;
use quorate_sdk::idle::poll_for;
use quorate_sdk::security::directory::Directory;
use quorate_sdk::subscription::capacity::Capacity;
use quorate_sdk::subscription::log_source::LogSource;
use quorate_subscription::currency::Currency;
use quorate_subscription::delivery::{self, LogFeed};
use quorate_subscription::history::Claim;
use quorate_subscription::login::{Host, Logins};
use quorate_subscription::notice::Refusal;
use quorate_subscription::server::{Connection, Phase, Request};

const ACCEPTS_PER_TURN: usize = 32;
/// An eviction looks at this many of the oldest connections that have not logged in, which bounds its cost.
const CANDIDATES_MAX: usize = 512;
/// The shortest queue of connections that wait to be accepted.
const BACKLOG_MIN: usize = 1024;
/// Each subscriber of the log has a read buffer of up to one entry, and open files.
const LOG_SUBSCRIBERS_MAX: usize = 8;
/// Each subscriber of all streams holds a block of the output, and sorts every message.
const ALL_SUBSCRIBERS_MAX: usize = 64;
/// Bounds the kernel's memory for a subscriber that does not read.
const SEND_BUFFER_BYTES: usize = 512 * 1024;
/// How often deadlines, keys and the end of the node are checked.
const TICK_NS: u64 = 50 * Nanos::MILLISECOND;
/// How often the log and the identities are checked while a subscriber waits for them.
const POLL_NS: u64 = Nanos::MILLISECOND;

const LISTENER: Token = Token(0);
const MOLD: Token = Token(1);
const WAKER: Token = Token(2);

/// The parts of a node that the server uses.
pub(crate) struct Links {
    pub(crate) output: OutputReader,
    pub(crate) identities: Directory,
    pub(crate) state: SharedState,
    pub(crate) shared: Shared,
    pub(crate) ended: Arc<AtomicBool>,
    /// The JSON of each schema that the log records. It is empty for a service without one.
    pub(crate) schemas: Receiver<Cow<'static, [u8]>>,
}

pub(crate) struct Server {
    settings: SubscriptionSettings,
    capacity: Capacity,
    data_dir: PathBuf,
    schema: Cow<'static, [u8]>,
    schemas: Receiver<Cow<'static, [u8]>>,
    output: OutputReader,
    access: Access,
    /// The revision of the identities against which all subscribers were checked.
    revision: u64,
    tls: Option<Arc<ServerConfig>>,
    state: SharedState,
    currency: Currency,
    counters: Counters,
    margins: Margins,
    shared: Shared,
    /// The last entry applied before this turn's look at the output.
    applied: u64,
    ended: Arc<AtomicBool>,
    poll: Poll,
    parker: Parker,
    listener: Option<TcpListener>,
    can_accept: bool,
    mold: Option<Publisher>,
    /// Tokens rise, so the first is the oldest.
    peers: BTreeMap<Token, Peer>,
    last_token: Token,
    trunks: Trunks,
    /// The connections that have not logged in, and when each was accepted.
    anonymous: BTreeMap<Token, Nanos>,
    subscribers: BTreeSet<(StreamName, Token)>,
    /// The peers to serve in this turn.
    runnable: BTreeSet<Token>,
    /// The peers to serve once their rights have been checked again.
    held: BTreeSet<Token>,
}

impl Server {
    /// Opens the sockets.
    pub(crate) fn open(
        node: &Settings,
        settings: SubscriptionSettings,
        links: Links,
    ) -> Result<Self, NodeError> {
        let host = |action| move |error| NodeError::Host { action, error };
        let Links { output, identities, state, shared, ended, schemas } = links;
        let (poll, parker) = event_loop(&output).map_err(host("starting the output server"))?;
        let capacity = Capacity::of(node, open_files::raise_limit());
        let backlog = capacity.connections.max(BACKLOG_MIN).try_into().unwrap_or(i32::MAX);
        let listen = |address| {
            let mut listener = TcpListener::bind(address)?;
            SockRef::from(&listener).listen(backlog)?;
            poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
            Ok(listener)
        };
        let listener: io::Result<_> = settings.listen.map(listen).transpose();
        let listener = listener.map_err(host("listening on output.listen"))?;
        let publish = |mold| Publisher::open(mold, &node.transport, &output, poll.registry(), MOLD);
        let mold = settings.mold.as_ref().map(publish).transpose();
        let mold = mold.map_err(host("opening the socket of output.mold"))?;
        let (keys, checked) = (state.lock().keys.clone(), identities.read().registry.changed());
        state.lock().host_problem = capacity.shortage().filter(|_| listener.is_some());
        let counters = Counters { limit: capacity.subscribers as u64, ..Counters::default() };
        // The status must show the limit before this thread's first tick.
        state.lock().counters.clone_from(&counters);
        Ok(Self {
            settings,
            capacity,
            data_dir: node.node.data_dir.clone(),
            schema: Cow::default(),
            schemas,
            output,
            revision: identities.revision(),
            access: Access { keys, identities, checked },
            tls: None,
            state,
            currency: Currency::default(),
            counters,
            margins: Margins::open(&node.node.data_dir),
            shared,
            applied: 0,
            ended,
            poll,
            parker,
            listener,
            can_accept: false,
            mold,
            peers: BTreeMap::new(),
            last_token: WAKER,
            trunks: Trunks::default(),
            anonymous: BTreeMap::new(),
            subscribers: BTreeSet::new(),
            runnable: BTreeSet::new(),
            held: BTreeSet::new(),
        })
    }

    /// Runs until the node ends. If the node `polls`, it does not sleep while a stream has a subscriber.
    pub(crate) fn run(mut self, polls: bool) {
        let (mut events, mut changed) = (Events::with_capacity(256), Vec::new());
        let mut tick_at = Nanos(0);
        while !self.ended.load(Ordering::Acquire) {
            let now = SystemClock.now();
            let applied = self.shared.words().applied_sequence.load(Ordering::Acquire);
            self.output.poll();
            if let Some(schema) = self.schemas.try_iter().last() {
                self.schema = schema;
            }
            // Otherwise the lineage may lack the terms of the newest entries.
            if self.output.has_drained() {
                self.applied = applied;
            }
            if now >= tick_at {
                tick_at = now.plus(TICK_NS);
                self.tick(now);
            }
            if self.revision != self.access.identities.revision() {
                self.check_access(now);
            }
            self.output.take_changed(&mut changed);
            for stream in changed.drain(..).chain([StreamName::LOG, StreamName::ALL]) {
                self.runnable.extend(subscribers_of(&self.subscribers, stream));
            }
            let mold_busy = (self.mold.as_mut()).is_some_and(|mold| {
                mold.turn(&mut self.output, &mut self.counters, &self.currency, now)
            });
            self.read_trunks(now);
            for token in core::mem::take(&mut self.runnable) {
                self.serve(token, now);
            }
            self.write_trunks(now);
            self.accept(now);
            let busy = mold_busy
                || self.can_accept
                || !self.runnable.is_empty()
                || self.trunks.can_receive();
            let due = self
                .mold
                .as_ref()
                .filter(|_| !self.currency.has_diverged())
                .and_then(Publisher::deadline)
                .unwrap_or(tick_at);
            self.wait(&mut events, if busy { 0 } else { due.min(tick_at).since(now) }, polls);
        }
        self.margins.close(self.peers.values(), SystemClock.now());
    }

    fn wait(&mut self, events: &mut Events, mut timeout_ns: u64, polls: bool) {
        let log_subscribers = subscribers_of(&self.subscribers, StreamName::LOG).count();
        if log_subscribers > 0 || !self.held.is_empty() {
            timeout_ns = timeout_ns.min(POLL_NS);
        }
        let is_live = self.mold.is_some() || self.subscribers.len() > log_subscribers;
        self.output.set_live(is_live);
        // Only a signal can make a poll fail, and that leaves `events` empty.
        if timeout_ns == 0 || polls && is_live {
            poll_for(timeout_ns, || {
                let _ = self.poll.poll(events, Some(Duration::ZERO));
                !events.is_empty() || self.output.has_news()
            });
        } else {
            self.parker.prepare();
            let timeout = Duration::from_nanos(if self.output.has_news() { 0 } else { timeout_ns });
            let _ = self.poll.poll(events, Some(timeout));
            self.parker.finish();
        }
        for token in events.iter().map(mio::event::Event::token) {
            self.can_accept |= token == LISTENER;
            self.trunks.wake(token);
            if let Some(mold) = self.mold.as_mut().filter(|_| token == MOLD) {
                mold.wake();
            }
            if let Some(peer) = self.peers.get_mut(&token) {
                peer.wake();
                self.runnable.insert(token);
            }
        }
    }

    /// Exchanges state with the control thread, and checks every connection's deadlines.
    fn tick(&mut self, now: Nanos) {
        super::roster::publish(&self.state, self.peers.values(), &self.output, now);
        let heard = core::mem::take(&mut self.state.lock().positions_in);
        for line in heard {
            self.margins.learn(&line, now);
        }
        let node = (&mut self.output, self.currency.stale().is_none().then_some(&self.access));
        if let Some(margins) = self.margins.tick(self.peers.values(), node, now) {
            let shared = self.margins.shared();
            let late = self.margins.take_late();
            let mut state = self.state.lock();
            state.margins = margins;
            state.positions_out = shared;
            state.late_readers.extend(late);
        }
        self.counters.subscribers = self.places() as u64;
        self.counters.stalled = self.peers.values().filter(|peer| peer.is_stalled()).count() as u64;
        let (keys, outputs) = {
            let mut state = self.state.lock();
            state.counters.clone_from(&self.counters);
            state.host_problem = state.host_problem.take().or_else(|| self.margins.take_problem());
            self.tls = state.tls.clone().filter(|_| self.settings.tls);
            self.currency.update(state.verdict, now);
            (state.keys.clone(), state.outputs.clone())
        };
        if keys != self.access.keys {
            self.access.keys = keys;
            self.check_access(now);
        }
        for (&token, peer) in &mut self.peers {
            let (subscription, node) = (peer.subscription.as_ref(), (&self.output, self.applied));
            delivery::tick(&mut peer.connection, subscription, node, &self.currency, now);
            // A node that is not current may have an old list.
            if self.currency.stale().is_none() {
                peer.connection.announce_members(&outputs);
            }
            if peer.connection.phase() != Phase::Streaming || !peer.connection.pending().is_empty()
            {
                self.runnable.insert(token);
            }
        }
        // Retries after an error such as a lack of file descriptors.
        self.can_accept = true;
    }

    /// Disconnects the subscribers that have lost their right to read.
    fn check_access(&mut self, now: Nanos) {
        self.revision = self.access.identities.revision();
        self.access.checked = self.access.identities.read().registry.changed();
        self.runnable.append(&mut self.held);
        for (&token, peer) in &mut self.peers {
            if let Some((subscription, request)) =
                peer.subscription.as_ref().zip(peer.connection.request())
                && let Err(refusal) =
                    self.access.check(subscription.user, request, subscription.stream)
            {
                peer.connection.refuse(refusal, now);
                self.runnable.insert(token);
            }
        }
    }

    fn accept(&mut self, now: Nanos) {
        for _ in 0..ACCEPTS_PER_TURN {
            let Some(listener) = self.listener.as_ref().filter(|_| self.can_accept) else {
                self.can_accept = false;
                return;
            };
            match listener.accept() {
                // A connection that cannot be set up is closed, and the subscriber tries again.
                Ok((tcp, address)) => drop(self.add(tcp.into(), address, now)),
                Err(error) => self.can_accept = error.kind() == ErrorKind::ConnectionAborted,
            }
        }
    }

    fn add(&mut self, tcp: TcpStream, address: SocketAddr, now: Nanos) -> io::Result<()> {
        let candidates = self.anonymous.iter().take(CANDIDATES_MAX).filter_map(|(token, since)| {
            Some(candidate(*token, self.peers.get(token)?.address, now.since(*since)))
        });
        if self.connections() >= self.capacity.connections
            && let Some(victim) = eviction::victim(candidates)
            && let Some(peer) = self.peers.remove(&victim.key)
        {
            let text = "too many connections are waiting to log in";
            self.turn_away(victim.key, peer, text, now);
        }
        let has_room = self.capacity.allows_descriptor(tcp.as_raw_fd().unsigned_abs() as usize);
        SockRef::from(&tcp).set_send_buffer_size(SEND_BUFFER_BYTES)?;
        let tls = self.tls.clone().map(ServerConnection::new).transpose();
        let tls = tls.map_err(io::Error::other)?.map(Into::into);
        let token = Token(self.last_token.0 + 1);
        let socket = socket::register(tcp, tls, self.poll.registry(), token)?;
        let connection = Connection::new(self.settings.timeouts, now);
        let peer = Peer::new(address, socket, connection);
        self.last_token = token;
        if has_room {
            self.peers.insert(token, peer);
            self.anonymous.insert(token, now);
            self.runnable.insert(token);
        } else {
            self.turn_away(token, peer, "the node is near its limit of open files", now);
        }
        Ok(())
    }

    /// Closes a connection at once, with a reason if the socket takes it.
    fn turn_away(&mut self, token: Token, mut peer: Peer, reason: &str, now: Nanos) {
        peer.connection.refuse(Refusal::unavailable(reason), now);
        peer.send(now);
        self.forget(token, &peer);
    }

    /// Gives one peer a turn: at most one read and one batch of messages.
    fn serve(&mut self, token: Token, now: Nanos) {
        let Some(peer) = self.peers.get_mut(&token) else { return };
        peer.receive(now);
        if peer.connection.phase() == Phase::Requested {
            self.answer_login(token, now);
        }
        let Some(peer) = self.peers.get_mut(&token) else { return };
        peer.send(now);
        self.counters.messages +=
            peer.fill((&mut self.output, self.applied), &self.access, now) as u64;
        peer.send(now);
        if peer.connection.phase() != Phase::Closed {
            if peer.awaits_rights(&self.access) {
                self.held.insert(token);
            } else if peer.has_work(&self.output, self.applied) {
                self.runnable.insert(token);
            }
        } else if let Some(peer) = self.peers.remove(&token) {
            self.margins.note(&peer, now);
            self.forget(token, &peer);
            self.adopt(token, peer, now);
        }
    }

    fn answer_login(&mut self, token: Token, now: Nanos) {
        self.currency.update(self.state.lock().verdict, now);
        let has_place = self.peers.get(&token).is_some_and(|peer| self.trunks.has_place(peer));
        let places = if has_place { 0 } else { self.places() };
        let Self { access, capacity, subscribers, data_dir, output, currency, .. } = self;
        let Some(peer) = self.peers.get_mut(&token) else { return };
        if let Some(request) = peer.connection.schema_request() {
            return match access.authenticate(request) {
                Ok(_) => peer.connection.send_schema(&self.schema, now),
                Err(refusal) => peer.connection.refuse(refusal, now),
            };
        }
        let (applied, mutants) = (self.applied, Mutants::NONE);
        let generation = self.shared.words().generation.load(Ordering::Relaxed);
        let mut logins = Logins { output, currency, applied, generation, mutants };
        let host = Admission { access, capacity, places, subscribers, data_dir };
        peer.subscription = logins.answer(&mut peer.connection, &host, now);
        if let Some(subscription) = &peer.subscription {
            self.anonymous.remove(&token);
            self.subscribers.insert((subscription.stream, token));
            self.counters.logins += 1;
            self.trunks.subscribed(peer);
        }
    }

    fn forget(&mut self, token: Token, peer: &Peer) {
        self.anonymous.remove(&token);
        self.held.remove(&token);
        self.trunks.forget(peer);
        if let Some(subscription) = &peer.subscription {
            self.subscribers.remove(&(subscription.stream, token));
        }
        if let Some(refusal) = peer.connection.refusal() {
            self.counters.refusals += 1;
            self.counters.last_refusal = format!("{}: {}", peer.address, refusal.text);
        }
    }
}

/// A connection on which nobody has logged in for `waited_ns`.
fn candidate(key: Token, address: SocketAddr, waited_ns: u64) -> Candidate<Token, IpAddr> {
    let is_idle = Duration::from_nanos(waited_ns) >= eviction::STALLED;
    Candidate { key, source: address.ip(), is_idle }
}

/// The server's keys, limits and files, as a login needs them.
struct Admission<'a> {
    access: &'a Access,
    capacity: &'a Capacity,
    /// The places that are taken, or 0 if the login needs none.
    places: usize,
    subscribers: &'a BTreeSet<(StreamName, Token)>,
    data_dir: &'a Path,
}

impl Host for Admission<'_> {
    type User = User;

    fn admit(
        &self,
        login: (&Connection, &Request),
        output: &OutputReader,
    ) -> Result<(User, StreamName, Claim), Refusal> {
        self.access.admit(login, output)
    }

    fn identity(user: User) -> Option<IdentityName> {
        user.identity()
    }

    fn check_room(&self, stream: StreamName) -> Result<(), Refusal> {
        if stream == StreamName::ALL
            && subscribers_of(self.subscribers, stream).count() >= ALL_SUBSCRIBERS_MAX
        {
            let text = format!("the node has {ALL_SUBSCRIBERS_MAX} subscribers of all streams");
            return Err(Refusal::unavailable(text));
        }
        let limit = self.capacity.subscribers;
        if self.places >= limit {
            let cause = self.capacity.shortage();
            let cause = cause.as_deref().unwrap_or("output.subscribers_max");
            let text = format!("the node has {limit} subscribers ({cause})");
            return Err(Refusal::unavailable(text));
        }
        Ok(())
    }

    fn open_log(&self) -> Result<Box<dyn LogFeed>, Refusal> {
        if subscribers_of(self.subscribers, StreamName::LOG).count() >= LOG_SUBSCRIBERS_MAX {
            let text = format!("the node's log has {LOG_SUBSCRIBERS_MAX} subscribers already");
            return Err(Refusal::unavailable(text));
        }
        Ok(Box::new(LogSource::open(self.data_dir)?))
    }
}

/// Creates an event loop that new output wakes.
fn event_loop(output: &OutputReader) -> io::Result<(Poll, Parker)> {
    let (poll, (parker, waker)) = (Poll::new()?, parking()?);
    let descriptor = parker.as_fd().as_raw_fd();
    poll.registry().register(&mut SourceFd(&descriptor), WAKER, Interest::READABLE)?;
    output.watch(Arc::new(waker));
    Ok((poll, parker))
}

fn subscribers_of(
    all: &BTreeSet<(StreamName, Token)>,
    stream: StreamName,
) -> impl Iterator<Item = Token> {
    all.range((stream, Token(0))..=(stream, Token(usize::MAX))).map(|&(_, token)| token)
}
