//! The TLS listener for edges and location clients.
//!
//! It runs on its own thread, so that a handshake never delays an election. It admits peers that
//! prove possession of the location's secret, or of a client credential signed with it, and then
//! relays their frames to the control thread or the edge agent.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use mio::net::TcpListener as Listener;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token, Waker};
use rustls::{ServerConfig, ServerConnection};

use super::connection::{EdgeConnection, protocols};
use super::distrust::Distrust;
use super::panels::{PanelRequest, PanelView, Panels};
use super::secret::{SignaturePurpose, is_valid_client};
use crate::api::fields::ledger_in;
use crate::api::views::Rejections;
use quorate_base::frame::locations::{LedgerRecord, Record, RecordId};
use quorate_base::link::Wake;
use quorate_base::types::{Nanos, Position};
use quorate_handoff::CallId;
use quorate_handoff::{
    Ask, Change, ClientHello, EdgeFrame, EdgeFrameError, EdgeHello, EdgeReport, HandoffMessage,
    Instance, LinkId, LogPiece, ModuleCall, ModuleCounts, Pointed, Pointer, Rejected, Request,
    Response, SILENCE_NS, SnapshotMessage, Task, TaskReport,
};
use quorate_io::clock::SystemClock;
use quorate_io::net::eviction::{self, Candidate};
use quorate_sdk::environment::tls::{TlsFault, TlsStream};
use quorate_sdk::security::certificates::Credentials;

const LISTENER: Token = Token(0);
const WAKER: Token = Token(1);
/// The first poll token for connections.
const FIRST_LINK: u64 = 2;
/// The longest sleep, and so the longest delay in noticing a shutdown, in nanoseconds.
const SLEEP_NS: u64 = 100 * Nanos::MILLISECOND;
/// The most connections that have not authenticated yet.
const UNAUTHENTICATED_MAX: usize = 64;
/// The most clients that are connected at once. Further ones are turned away.
const CLIENTS_MAX: usize = 256;
/// A client that is silent for this many nanoseconds is disconnected. A client that waits for a
/// response sends a heartbeat every second.
const CLIENT_SILENCE_NS: u64 = 10 * Nanos::SECOND;
/// The shortest time between two progress reports of an edge's log copy, in nanoseconds.
const COPIED_NS: u64 = Nanos::SECOND;
/// The capacity of the command queue and of the event queue.
const QUEUE: usize = 4096;

/// Why a peer was rejected, for the log.
pub(crate) const REJECTION_REASON: &str =
    "invalid proof, unknown location, or expired or revoked client";

/// An event for the control thread or the edge agent.
#[derive(Clone, Debug)]
pub enum ListenerEvent {
    /// A peer claims to be the edge of this location or, with a name, one of its clients.
    Knocks(LinkId, RecordId, Option<RecordId>),
    /// The edge is authenticated. The numbers are its process instance, and the
    /// fingerprint of this node's newest authority if the edge trusts that.
    Connected(LinkId, RecordId, u64, Option<u64>),
    /// A peer has failed to authenticate. The text says what it claimed to be.
    Refused(IpAddr, RecordId, &'static str),
    /// An edge has sent a message of the ownership protocol.
    Word(LinkId, HandoffMessage),
    /// An edge has sent the result of a task.
    Answer(LinkId, Response<TaskReport>),
    /// A module or a client at an edge calls a module that runs elsewhere.
    Call(LinkId, Box<Request<ModuleCall>>),
    /// An edge serves clients at this address.
    Served(LinkId, String),
    /// A panel claims to be this location's client of this name. Answer with `Admit`.
    Panel(LinkId, RecordId, RecordId),
    /// A client has sent a request.
    Ask(LinkId, Box<ClientRequest>),
    /// A module change from a client of this location or, with `None`, from an edge's queue.
    Change(LinkId, Option<RecordId>, Box<Change>),
    /// The end of an edge's log copy, and the end of the leader's log at that time.
    Copied(LinkId, [Position; 2]),
    /// An edge reports the periods in which it acted alone.
    Ledger(LinkId, Box<LedgerRecord>),
    /// An edge reports its code and its copy.
    Report(LinkId, Box<EdgeReport>),
    /// An edge reports the state of its modules.
    Counts(LinkId, ModuleCounts),
    /// The connection has closed.
    Broken(LinkId),
}

/// A request from an authenticated client.
#[derive(Clone, Debug)]
pub struct ClientRequest {
    /// The client's location.
    pub(crate) location: RecordId,
    /// The client's name.
    pub(crate) name: RecordId,
    pub(crate) ask: Ask,
}

/// A command from the control thread or the edge agent.
#[derive(Debug)]
pub enum ListenerCommand {
    /// A request from the HTTP thread.
    Panel(Box<PanelRequest>),
    /// Serves a panel if its credential is signed with one of these keys.
    Admit(LinkId, Vec<[u8; 32]>, PanelView),
    /// Accepts the peer into this term if its proof matches one of these public keys. The list is
    /// empty for an unknown location or a revoked client.
    Judge(LinkId, Vec<[u8; 32]>, Instance),
    /// Sets a location's public keys, and disconnects the peers that authenticated with another.
    Keys(RecordId, Vec<[u8; 32]>),
    /// Tells the peer to try elsewhere, because this node is not the leader, and disconnects it.
    Turn(LinkId),
    Say(LinkId, HandoffMessage),
    /// Sends an edge all records of its location.
    Tell(LinkId, Vec<Record>),
    /// Sends an edge a task from the leader of this term.
    Task(LinkId, u64, Box<Request<Task>>),
    /// Sends the result of an edge's call or of a client's request.
    Answer(LinkId, Response<TaskReport>),
    /// Redirects a client to the other side.
    Point(LinkId, Pointer),
    /// Sends an edge the log chunk that it requested.
    Log(LinkId, Box<LogPiece>),
    Snapshot(LinkId, SnapshotMessage),
    /// Invites an edge to send its reports and the counts of its modules, and to ask for snapshots.
    Invite(LinkId),
    Close(LinkId),
    /// Uses this TLS configuration for new connections.
    Renew(Arc<ServerConfig>),
}

/// The connections that the listener has rejected since it started, by reason.
#[derive(Debug, Default)]
pub struct Refusals {
    /// An unknown location, a wrong or replayed proof, or a revoked or expired client.
    unproven: AtomicU64,
    /// Invalid TLS, a malformed frame, or a frame that the peer may not send.
    garbage: AtomicU64,
    /// The peer did not authenticate in time.
    silent: AtomicU64,
    /// Too many other connections had not authenticated yet.
    crowded: AtomicU64,
    pub(crate) distrust: Distrust,
}

impl Refusals {
    pub(crate) fn counts(&self) -> Rejections {
        let [unproven, garbage, silent, crowded] =
            [&self.unproven, &self.garbage, &self.silent, &self.crowded]
                .map(|count| count.load(Ordering::Relaxed));
        Rejections { unproven, garbage, silent, crowded }
    }
}

fn rejects_certificate(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|it| it.downcast_ref::<TlsFault>()),
        Some(TlsFault::Refuses(_))
    )
}

fn count(refusals: &AtomicU64) {
    refusals.fetch_add(1, Ordering::Relaxed);
}

/// The listener's channels, for the control thread or the edge agent.
#[derive(Debug)]
pub struct ListenerHandle {
    pub news: Receiver<ListenerEvent>,
    pub orders: ListenerSender,
    pub refusals: Arc<Refusals>,
}

impl ListenerHandle {
    /// As [`ListenerSender::order`].
    pub fn order(&self, order: ListenerCommand) -> bool {
        self.orders.order(order)
    }
}

/// Sends commands to the listener from any thread.
#[derive(Clone, Debug)]
pub struct ListenerSender {
    orders: Sender<ListenerCommand>,
    waker: Arc<Waker>,
}

impl ListenerSender {
    /// Queues a command. Returns false if it was dropped, for example because the queue is full.
    pub fn order(&self, order: ListenerCommand) -> bool {
        let taken = self.orders.try_send(order).is_ok();
        // This fails only if the eventfd counter is full, and then the listener is already awake.
        let _ = self.waker.wake();
        taken
    }
}

enum State {
    /// The peer connected at this time, and has not sent its hello yet.
    Unidentified(Nanos),
    /// The peer has sent its hello, whose signature of this challenge has yet to be checked.
    Identified(Nanos, PeerHello, [u8; 32]),
    /// An authenticated edge, with the time at which the progress of its log copy was last
    /// reported.
    Edge(Nanos),
    /// An authenticated client, with the time of its last frame.
    Client(Nanos, Box<ClientHello>),
}

/// The identity that a peer claims.
#[derive(Clone, Debug)]
enum PeerHello {
    Edge(EdgeHello),
    Client(Box<ClientHello>),
}

impl PeerHello {
    const fn location(&self) -> RecordId {
        match self {
            Self::Edge(edge_hello) => edge_hello.location,
            Self::Client(hello) => hello.location,
        }
    }

    /// The client's name. `None` for an edge.
    fn client(&self) -> Option<RecordId> {
        match self {
            Self::Edge(_) => None,
            Self::Client(hello) => Some(hello.name),
        }
    }

    /// Verifies the peer's proof against the location's public key.
    fn is_proven(&self, key: &[u8; 32], challenge: &[u8; 32]) -> bool {
        match self {
            Self::Edge(edge_hello) => {
                SignaturePurpose::Edge.is_by(key, challenge, &edge_hello.proof)
            }
            Self::Client(hello) => is_valid_client(hello, key, SignaturePurpose::Client, challenge),
        }
    }
}

struct Peer {
    line: EdgeConnection,
    from: IpAddr,
    state: State,
    /// The location and the public key with which the peer authenticated.
    proven: Option<(RecordId, [u8; 32])>,
}

impl Peer {
    /// Handles a frame from the peer. Fails if the peer may not send it in its state.
    fn hear(
        &mut self,
        now: Nanos,
        link: LinkId,
        frame: EdgeFrame,
        log: Option<&LogWants>,
    ) -> Result<Option<ListenerEvent>, EdgeFrameError> {
        let news = match (frame, &mut self.state) {
            (EdgeFrame::Word(word), State::Edge(_)) => ListenerEvent::Word(link, word),
            (EdgeFrame::Answer(answer), State::Edge(_)) => ListenerEvent::Answer(link, answer),
            (EdgeFrame::Report(report), State::Edge(_)) => ListenerEvent::Report(link, report),
            (EdgeFrame::Counts(counts), State::Edge(_)) => ListenerEvent::Counts(link, counts),
            (EdgeFrame::Call(call), State::Edge(_)) => ListenerEvent::Call(link, call),
            (EdgeFrame::Pointer(Pointer { why: Pointed::Served, place, .. }), State::Edge(_)) => {
                ListenerEvent::Served(link, place)
            }
            (EdgeFrame::Change(change), State::Edge(_)) => {
                ListenerEvent::Change(link, None, change)
            }
            (EdgeFrame::Record(record), State::Edge(_)) => ListenerEvent::Ledger(
                link,
                Box::new(*ledger_in(&record).ok_or(EdgeFrameError("kind"))?),
            ),
            (
                want @ (EdgeFrame::Want(_) | EdgeFrame::Snapshot(SnapshotMessage::Want { .. })),
                State::Edge(_),
            ) => {
                if let Some(log) = log {
                    let _ = log.try_send((link, want)); // a dropped request is repeated
                }
                return Ok(None);
            }
            (EdgeFrame::Word(HandoffMessage::Beat(_)), State::Client(heard, _)) => {
                *heard = now;
                return Ok(None);
            }
            (EdgeFrame::Ask(ask), State::Client(heard, hello)) => {
                *heard = now;
                let ClientHello { location, name, .. } = **hello;
                ListenerEvent::Ask(link, Box::new(ClientRequest { location, name, ask: *ask }))
            }
            (EdgeFrame::Change(change), State::Client(heard, hello)) => {
                *heard = now;
                if !hello.changes {
                    let reported = TaskReport::untaken("this client may not change modules");
                    let answer = Response { id: change.order, result: Some(reported) };
                    // This fails only if the connection is broken.
                    let _ = self.line.say(&EdgeFrame::Answer(answer));
                    return Ok(None);
                }
                let change = Change { by: hello.name, ..*change };
                ListenerEvent::Change(link, Some(hello.location), Box::new(change))
            }
            (frame, State::Unidentified(since)) => {
                let since = *since;
                let (visitor, life) = match frame {
                    EdgeFrame::Knock(edge_hello) => (PeerHello::Edge(edge_hello), edge_hello.life),
                    EdgeFrame::Hail(hello) => (PeerHello::Client(hello.clone()), hello.until_s),
                    _ => return Err(EdgeFrameError("kind")),
                };
                let (location, client) = (visitor.location(), visitor.client());
                let challenge = self.line.challenge(&location, life);
                let challenge = challenge.ok_or(EdgeFrameError("kind"))?;
                self.state = State::Identified(since, visitor, challenge);
                ListenerEvent::Knocks(link, location, client)
            }
            _ => return Err(EdgeFrameError("kind")),
        };
        Ok(Some(news))
    }
}

pub struct EdgeListener {
    poll: Poll,
    listener: Listener,
    server: Arc<ServerConfig>,
    callers: BTreeMap<LinkId, Peer>,
    panels: Panels,
    next: u64,
    orders: Receiver<ListenerCommand>,
    news: Sender<ListenerEvent>,
    control: Arc<dyn Wake>,
    ended: Arc<AtomicBool>,
    refusals: Arc<Refusals>,
    /// The channel to the thread that reads the log for edges.
    pub log: Option<LogWants>,
}

/// Carries the edges' requests for chunks of the log and of snapshots.
pub type LogWants = Sender<(LinkId, EdgeFrame)>;

impl EdgeListener {
    /// Binds `address`. `server` is the TLS configuration for incoming connections.
    pub fn open(
        address: SocketAddr,
        server: Arc<ServerConfig>,
        control: Arc<dyn Wake>,
        ended: Arc<AtomicBool>,
    ) -> io::Result<(Self, ListenerHandle)> {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let mut listener = Listener::from_std(listener);
        let poll = Poll::new()?;
        poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
        let waker = Waker::new(poll.registry(), WAKER)?;
        let (to_listener, orders) = bounded(QUEUE);
        let (news, from_listener) = bounded(QUEUE);
        let (callers, next) = (BTreeMap::new(), FIRST_LINK);
        let (log, refusals) = (None, Arc::default());
        let edge_listener = Self {
            poll,
            listener,
            server,
            callers,
            panels: Panels::default(),
            next,
            orders,
            news,
            control,
            ended,
            refusals,
            log,
        };
        let refusals = Arc::clone(&edge_listener.refusals);
        let orders = ListenerSender { orders: to_listener, waker: Arc::new(waker) };
        Ok((edge_listener, ListenerHandle { news: from_listener, orders, refusals }))
    }

    /// Runs until the node ends.
    pub fn run(mut self) {
        let mut polled = Events::with_capacity(64);
        while !self.ended.load(Ordering::Acquire) {
            // After a failed poll, the loop does its work anyway.
            let _ = self.poll.poll(&mut polled, Some(Duration::from_nanos(SLEEP_NS)));
            let now = SystemClock.now();
            while let Ok(order) = self.orders.try_recv() {
                self.obey(now, order);
            }
            for event in &polled {
                match event.token() {
                    LISTENER => self.accept(now),
                    WAKER => {}
                    Token(number) => self.turn(now, LinkId(number as u64)),
                }
            }
            let late = |caller: &Peer| match caller.state {
                State::Unidentified(since) | State::Identified(since, ..) => {
                    let is_late = now.since(since) >= SILENCE_NS;
                    if is_late {
                        count(&self.refusals.silent);
                    }
                    is_late
                }
                State::Edge(_) => false,
                State::Client(heard, _) => now.since(heard) >= CLIENT_SILENCE_NS,
            };
            self.callers.retain(|_, caller| !late(caller));
            for event in self.panels.tick(now) {
                self.tell(event);
            }
        }
    }

    fn accept(&mut self, now: Nanos) {
        loop {
            // No connection is waiting, it was aborted, or the process is out of descriptors.
            let Ok((stream, from)) = self.listener.accept() else { return };
            if !self.make_room(now, from.ip()) {
                continue;
            }
            let tls = ServerConnection::new(Arc::clone(&self.server));
            let (Ok(()), Ok(tls)) = (stream.set_nodelay(true), tls) else { continue };
            let wire = EdgeConnection::new(TlsStream::new(stream.into(), tls.into(), None));
            let link = LinkId(self.next);
            self.next += 1;
            let interest = Interest::READABLE | Interest::WRITABLE;
            let descriptor = wire.descriptor();
            let registry = self.poll.registry();
            let token = Token(link.0 as usize);
            if registry.register(&mut SourceFd(&descriptor), token, interest).is_ok() {
                let state = State::Unidentified(now);
                self.callers
                    .insert(link, Peer { line: wire, from: from.ip(), state, proven: None });
                self.turn(now, link);
            }
        }
    }

    /// Returns whether a connection from `from` has a place, which may be that of another.
    fn make_room(&mut self, now: Nanos, from: IpAddr) -> bool {
        let strangers = self.callers.iter().filter_map(|(&key, caller)| match caller.state {
            State::Unidentified(since) | State::Identified(since, ..) => {
                let age = Duration::from_nanos(now.since(since));
                let is_idle = caller.line.is_silent() && age >= eviction::SILENT;
                Some(Candidate { key, source: caller.from, is_idle })
            }
            State::Edge(_) | State::Client(..) => None,
        });
        if strangers.clone().count() < UNAUTHENTICATED_MAX {
            return true;
        }
        count(&self.refusals.crowded);
        let Some(link) = eviction::displaced_by(from, strangers) else { return false };
        self.drop_caller(link);
        true
    }

    /// Sends a connection's queued bytes, and handles the frames that it has received.
    fn turn(&mut self, now: Nanos, link: LinkId) {
        let Some(caller) = self.callers.get_mut(&link) else { return };
        let mut news = Vec::new();
        let ended = loop {
            let heard = caller.line.flush().and_then(|()| caller.line.hear());
            let log = self.log.as_ref();
            match heard.map(|frame| frame.map(|frame| caller.hear(now, link, frame, log))) {
                Ok(Some(Ok(reported))) => news.extend(reported),
                Ok(None) => break false,
                Err(error) if error.kind() != io::ErrorKind::InvalidData => break true,
                failed => {
                    // A browser or a scanner offers none of our protocols.
                    if failed.is_err_and(|error| rejects_certificate(&error))
                        && caller.line.has_protocol()
                    {
                        self.refusals.distrust.record(now, caller.from);
                    }
                    count(&self.refusals.garbage);
                    break true;
                }
            }
        };
        if ended {
            self.drop_caller(link);
        }
        for word in news {
            self.tell(word);
        }
        if ended {
            self.tell(ListenerEvent::Broken(link));
        }
    }

    fn drop_caller(&mut self, link: LinkId) {
        if let Some(caller) = self.callers.remove(&link) {
            let descriptor = caller.line.descriptor();
            // Closing the socket deregisters it anyway.
            let _ = self.poll.registry().deregister(&mut SourceFd(&descriptor));
        }
    }

    fn obey(&mut self, now: Nanos, order: ListenerCommand) {
        let (link, frames, stays) = match order {
            ListenerCommand::Panel(request) => {
                let event = self.panels.begin(LinkId(self.next), *request);
                self.next += 1;
                return self.tell(event);
            }
            ListenerCommand::Admit(link, keys, view) => {
                let event = self.panels.admit(now, link, &keys, &view);
                return event.into_iter().for_each(|event| self.tell(event));
            }
            ListenerCommand::Judge(link, keys, life) => return self.judge(now, link, &keys, life),
            ListenerCommand::Keys(location, keys) => return self.keep_only(location, &keys),
            ListenerCommand::Turn(link) => {
                (link, vec![EdgeFrame::Turned(Rejected::Elsewhere)], false)
            }
            ListenerCommand::Say(link, word) => (link, vec![EdgeFrame::Word(word)], true),
            ListenerCommand::Tell(link, records) => {
                let count = EdgeFrame::List(records.len());
                let records = records.into_iter().map(Box::new).map(EdgeFrame::Record);
                (link, [count].into_iter().chain(records).collect(), true)
            }
            ListenerCommand::Task(link, asker, task) => {
                (link, vec![EdgeFrame::Task(asker, task)], true)
            }
            ListenerCommand::Answer(link, answer) => (link, vec![EdgeFrame::Answer(answer)], true),
            ListenerCommand::Point(link, pointer) => {
                (link, vec![EdgeFrame::Pointer(pointer)], true)
            }
            ListenerCommand::Log(link, piece) => {
                self.tell_copied(now, link, &piece);
                (link, vec![EdgeFrame::Log(piece)], true)
            }
            ListenerCommand::Snapshot(link, message) => {
                (link, vec![EdgeFrame::Snapshot(message)], true)
            }
            ListenerCommand::Invite(link) => {
                let snapshots = EdgeFrame::Snapshot(SnapshotMessage::Available);
                (link, vec![EdgeFrame::Invite, EdgeFrame::InviteCounts, snapshots], true)
            }
            ListenerCommand::Close(link) => (link, vec![], false),
            ListenerCommand::Renew(server) => {
                self.server = server;
                return;
            }
        };
        let Some(caller) = self.callers.get_mut(&link) else {
            return self.panels.answer(link, frames.into_iter().next());
        };
        let said = frames.iter().all(|frame| caller.line.say(frame).is_ok());
        if !said || !stays {
            self.drop_caller(link);
            if !said {
                self.tell(ListenerEvent::Broken(link));
            }
        }
    }

    /// Reports the progress of an edge's log copy, at most once a second.
    fn tell_copied(&mut self, now: Nanos, link: LinkId, piece: &LogPiece) {
        let Some(Peer { state: State::Edge(reported), .. }) = self.callers.get_mut(&link) else {
            return;
        };
        if !piece.begins && now.since(*reported) >= COPIED_NS {
            *reported = now;
            self.tell(ListenerEvent::Copied(link, [piece.from, piece.end]));
        }
    }

    fn keep_only(&mut self, location: RecordId, keys: &[[u8; 32]]) {
        let is_void = |(of, key)| of == location && !keys.contains(&key);
        let void = self.callers.iter().filter(|(_, caller)| caller.proven.is_some_and(is_void));
        for link in void.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.drop_caller(link);
            self.tell(ListenerEvent::Broken(link));
        }
    }

    /// Accepts or rejects a peer that has sent its hello.
    fn judge(&mut self, now: Nanos, link: LinkId, keys: &[[u8; 32]], leadership: Instance) {
        let clients =
            self.callers.values().filter(|caller| matches!(caller.state, State::Client(..)));
        let is_full = clients.count() >= CLIENTS_MAX;
        let Some(caller) = self.callers.get_mut(&link) else { return };
        let State::Identified(_, visitor, challenge) = &caller.state else { return };
        let (location, from) = (visitor.location(), caller.from);
        let key = keys.iter().find(|key| visitor.is_proven(key, challenge));
        caller.proven = key.map(|key| (location, *key));
        let proven = key.is_some();
        let (state, news) = match visitor {
            // The handshake itself fails only for a peer that offers other protocols.
            PeerHello::Edge(_) if !caller.line.has_protocol() => {
                count(&self.refusals.garbage);
                let _ = caller.line.say(&EdgeFrame::Turned(Rejected::Refused));
                return self.drop_caller(link);
            }
            PeerHello::Edge(edge_hello) if proven => {
                let trusted = caller.line.trusted_authority();
                let connected = ListenerEvent::Connected(link, location, edge_hello.life, trusted);
                (State::Edge(Nanos(0)), Some(connected))
            }
            PeerHello::Client(hello) if proven && !is_full => {
                (State::Client(now, hello.clone()), None)
            }
            PeerHello::Client(_) if proven => {
                // There are too many clients. This one retries, or asks the other side.
                let _ = caller.line.say(&EdgeFrame::Turned(Rejected::Elsewhere));
                return self.drop_caller(link);
            }
            PeerHello::Edge(_) | PeerHello::Client(_) => {
                let is_edge = matches!(visitor, PeerHello::Edge(_));
                let as_what = if is_edge { "the edge" } else { "a client" };
                count(&self.refusals.unproven);
                // The peer is rejected even if this frame cannot be sent.
                let _ = caller.line.say(&EdgeFrame::Turned(Rejected::Refused));
                self.tell(ListenerEvent::Refused(from, location, as_what));
                return self.drop_caller(link);
            }
        };
        caller.state = state;
        if caller.line.say(&EdgeFrame::Welcome(leadership)).is_err() {
            return self.drop_caller(link);
        }
        if let Some(news) = news {
            self.tell(news);
        }
        self.turn(now, link);
    }

    /// Blocks while the event queue is full, which applies backpressure to all peers.
    fn tell(&self, news: ListenerEvent) {
        if self.news.send(news).is_ok() {
            self.control.wake();
        }
    }
}

/// The TLS configuration with which a node accepts edges.
pub fn node_server(credentials: &Credentials) -> Arc<ServerConfig> {
    let (mut server, newest) =
        (Arc::clone(&credentials.edges), credentials.holdings().authorities.pop());
    Arc::make_mut(&mut server).alpn_protocols = protocols(newest.as_slice());
    server
}

/// The commands that refuse a request of a revoked client, and disconnect it.
pub(crate) fn reject_revoked(link: LinkId, id: CallId) -> [ListenerCommand; 2] {
    let result = Some(TaskReport::untaken("this client was revoked"));
    [ListenerCommand::Answer(link, Response { id, result }), ListenerCommand::Close(link)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::secret::LocationSecret;

    #[test]
    fn a_client_is_let_in_whom_the_location_vouches_for_until_its_time_is_over() {
        let [location, other, own] = [1, 2, 3].map(|seed| LocationSecret::new([seed; 32]).unwrap());
        let id = |text| RecordId::new(text).unwrap();
        let hello = |until_s, by: &LocationSecret, challenge: &[u8; 32]| {
            let (location, name, changes) = (id("london"), id("panel"), false);
            let (key, voucher, proof) =
                (own.public(), [0; 64], own.sign(SignaturePurpose::Client, challenge));
            let hello = ClientHello { location, name, until_s, changes, key, voucher, proof };
            ClientHello { voucher: by.sign(SignaturePurpose::Voucher, &hello.vouched()), ..hello }
        };
        let key = location.public();
        let is_let_in =
            |hello: ClientHello| PeerHello::Client(Box::new(hello)).is_proven(&key, &[7; 32]);
        let good = hello(u64::MAX, &location, &[7; 32]);
        assert!(is_let_in(good));
        assert!(!is_let_in(hello(1_700_000_000, &location, &[7; 32])), "its time is over");
        assert!(!is_let_in(hello(u64::MAX, &other, &[7; 32])), "somebody else vouches for it");
        assert!(!is_let_in(hello(u64::MAX, &location, &[8; 32])), "of another connection");
        assert!(!is_let_in(ClientHello { changes: true, ..good }), "it may not change anything");
        assert!(
            !is_let_in(ClientHello { key: other.public(), ..good }),
            "it is another one's voucher"
        );
    }
}
