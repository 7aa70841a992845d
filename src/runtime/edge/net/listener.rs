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
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crossbeam_channel::{Receiver, Sender, bounded};
use mio::net::TcpListener as Listener;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token, Waker};
use rustls::{ServerConfig, ServerConnection};

use super::connection::{EdgeConnection, protocols};
use super::secret::SignaturePurpose;
use crate::edge::CallId;
use crate::edge::{
    Ask, Change, ClientHello, EdgeFrame, EdgeFrameError, EdgeHello, HandoffMessage, Instance,
    LinkId, LogPiece, LogWant, ModuleCall, Pointed, Pointer, Rejected, Request, Response,
    SILENCE_NS, Task, TaskReport,
};
use crate::frame::locations::{LedgerRecord, Record, RecordId};
use crate::io::clock::SystemClock;
use crate::link::Wake;
use crate::runtime::edge::api::fields::ledger_in;
use crate::runtime::edge::api::views::Rejections;
use crate::runtime::environment::tls::TlsStream;
use crate::types::{Nanos, Position};

const LISTENER: Token = Token(0);
const WAKER: Token = Token(1);
/// Connections have the numbers from here on.
const FIRST_LINK: u64 = 2;
/// Longest sleep: the end of the node is looked for as often, ns.
const SLEEP_NS: u64 = 100 * Nanos::MILLISECOND;
/// Who has not proven yet that it is an edge, at most: whoever comes then is turned away.
const UNAUTHENTICATED_MAX: usize = 64;
/// Clients at once: whoever comes then is turned away.
const CLIENTS_MAX: usize = 256;
/// A client that waits for something says each second that it lives. One that says nothing for so long is forgotten, ns.
const CLIENT_SILENCE_NS: u64 = 10 * Nanos::SECOND;
/// How often it is told how far an edge's copy of the log is, at most, ns.
const COPIED_NS: u64 = Nanos::SECOND;
/// Orders and news that wait, at most.
const QUEUE: usize = 4096;

/// Why a peer was rejected, for the log.
pub(crate) const REJECTION_REASON: &str =
    "invalid proof, unknown location, or expired or revoked client";

/// To the control thread.
#[derive(Clone, Debug)]
pub(crate) enum ListenerEvent {
    /// Somebody says to be the edge of this location, or its client of that name.
    Knocks(LinkId, RecordId, Option<RecordId>),
    /// The edge is authenticated. The numbers are its process instance and its feature level.
    Connected(LinkId, RecordId, u64, u64),
    /// Somebody says to be the edge of a location, or a client, and proves nothing.
    Refused(IpAddr, RecordId, &'static str),
    /// It says something.
    Word(LinkId, HandoffMessage),
    /// It says what came of a task.
    Answer(LinkId, Response<TaskReport>),
    /// A module there, or a client, calls one that runs elsewhere.
    Call(LinkId, Box<Request<ModuleCall>>),
    /// It serves clients there.
    Served(LinkId, String),
    /// A client wants something.
    Ask(LinkId, Box<ClientRequest>),
    /// A client of this location wants a module to be otherwise; none: the edge on this link says so.
    Change(LinkId, Option<RecordId>, Box<Change>),
    /// Its copy of the group's log ends there, and that log then ended there.
    Copied(LinkId, [Position; 2]),
    /// When it was in charge by itself.
    Ledger(LinkId, Box<LedgerRecord>),
    /// It is gone.
    Broken(LinkId),
}

/// What a client wants.
#[derive(Clone, Debug)]
pub(crate) struct ClientRequest {
    /// It is one of this location.
    pub(crate) location: RecordId,
    /// It is called so.
    pub(crate) name: RecordId,
    pub(crate) ask: Ask,
}

/// From the control thread.
#[derive(Clone, Debug)]
pub(crate) enum ListenerCommand {
    /// Who knocks is let in, in this leadership, if it has signed with the secret behind one of these keys; there are none where
    /// there is no such location.
    Judge(LinkId, Vec<[u8; 32]>, Instance),
    /// This location has these keys now: who was let in by another one leaves.
    Keys(RecordId, Vec<[u8; 32]>),
    /// This node does not lead.
    Turn(LinkId),
    Say(LinkId, HandoffMessage),
    /// All that the group knows of its location.
    Tell(LinkId, Vec<Record>),
    /// It is to do this, wanted in that leadership.
    Task(LinkId, u64, Box<Request<Task>>),
    /// What came of a call of a module there, or of what a client wants.
    Answer(LinkId, Response<TaskReport>),
    /// A client is to ask elsewhere.
    Point(LinkId, Pointer),
    /// A piece of the log that it wants.
    Log(LinkId, Box<LogPiece>),
    Close(LinkId),
    /// New connections are made so from now on.
    Renew(Arc<ServerConfig>),
}

/// Connections that were ended since the start, by why.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// No such location, a wrong or replayed proof, a client that is revoked or over.
    unproven: AtomicU64,
    /// No TLS, no frame, or none that it may send.
    garbage: AtomicU64,
    /// It did not say in time who it is.
    silent: AtomicU64,
    /// Too many others have not said it yet.
    crowded: AtomicU64,
}

impl Refusals {
    pub(crate) fn counts(&self) -> Rejections {
        let [unproven, garbage, silent, crowded] =
            [&self.unproven, &self.garbage, &self.silent, &self.crowded]
                .map(|count| count.load(Ordering::Relaxed));
        Rejections { unproven, garbage, silent, crowded }
    }
}

fn count(refusals: &AtomicU64) {
    refusals.fetch_add(1, Ordering::Relaxed);
}

/// The control thread's side.
#[derive(Debug)]
pub(crate) struct ListenerHandle {
    pub(crate) news: Receiver<ListenerEvent>,
    pub(crate) orders: ListenerSender,
    pub(crate) refusals: Arc<Refusals>,
}

impl ListenerHandle {
    /// As [`ListenerSender::order`].
    pub(crate) fn order(&self, order: ListenerCommand) -> bool {
        self.orders.order(order)
    }
}

/// Takes orders from any thread.
#[derive(Clone, Debug)]
pub(crate) struct ListenerSender {
    orders: Sender<ListenerCommand>,
    waker: Arc<Waker>,
}

impl ListenerSender {
    /// False: it has no room, and whom it was for is lost.
    pub(crate) fn order(&self, order: ListenerCommand) -> bool {
        let taken = self.orders.try_send(order).is_ok();
        // The only error is a full eventfd counter: then it is awake already.
        let _ = self.waker.wake();
        taken
    }
}

enum State {
    /// Since then nobody knows who it is.
    Unidentified(Nanos),
    /// It has said who it is, and signed that.
    Identified(Nanos, PeerHello, [u8; 32]),
    /// It is the edge of a location; when it was told last how far its copy of the log is.
    Edge(Nanos),
    /// It is this client, and was heard last then.
    Client(Nanos, Box<ClientHello>),
}

/// Who somebody says to be.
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

    /// What it is called, if it is a client.
    fn client(&self) -> Option<RecordId> {
        match self {
            Self::Edge(_) => None,
            Self::Client(hello) => Some(hello.name),
        }
    }

    /// Whether it has proven that, to who knows the key of the location.
    fn is_proven(&self, key: &[u8; 32], challenge: &[u8; 32]) -> bool {
        match self {
            Self::Edge(edge_hello) => {
                SignaturePurpose::Edge.is_by(key, challenge, &edge_hello.proof)
            }
            Self::Client(hello) => {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                hello.until_s > now.as_secs()
                    && SignaturePurpose::Voucher.is_by(key, &hello.vouched(), &hello.voucher)
                    && SignaturePurpose::Client.is_by(&hello.key, challenge, &hello.proof)
            }
        }
    }
}

struct Peer {
    line: EdgeConnection,
    from: IpAddr,
    state: State,
    /// To which location it was let in, by which key.
    proven: Option<(RecordId, [u8; 32])>,
}

impl Peer {
    /// Takes what it says. An error: it may not say that.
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
            (EdgeFrame::Want(want), State::Edge(_)) => {
                if let Some(log) = log {
                    let _ = log.try_send((link, want)); // what finds no room is asked again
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
                    // If it does not hear that its connection is broken.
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

pub(crate) struct EdgeListener {
    poll: Poll,
    listener: Listener,
    server: Arc<ServerConfig>,
    callers: BTreeMap<LinkId, Peer>,
    next: u64,
    orders: Receiver<ListenerCommand>,
    news: Sender<ListenerEvent>,
    control: Arc<dyn Wake>,
    ended: Arc<AtomicBool>,
    refusals: Arc<Refusals>,
    /// Who reads the group's log for edges.
    pub(crate) log: Option<LogWants>,
}

/// Where an edge's wish for a piece of the log goes.
pub(crate) type LogWants = Sender<(LinkId, LogWant)>;

impl EdgeListener {
    /// Listens at `address`, and is dialled so.
    pub(crate) fn open(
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
            server: with_protocols(server),
            callers,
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
    pub(crate) fn run(mut self) {
        let mut polled = Events::with_capacity(64);
        while !self.ended.load(Ordering::Acquire) {
            // What the poll could not do it is asked again after a while.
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
        }
    }

    fn accept(&mut self, now: Nanos) {
        loop {
            // An error: it is gone again, or there are no descriptors; others may come later.
            let Ok((stream, from)) = self.listener.accept() else { return };
            let is_strange =
                |state: &State| matches!(state, State::Unidentified(_) | State::Identified(..));
            let strangers = self.callers.values().filter(|caller| is_strange(&caller.state));
            if strangers.count() >= UNAUTHENTICATED_MAX {
                count(&self.refusals.crowded);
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

    /// Takes what has come from one of them, and sends what waits for it.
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
                Ok(Some(Err(_))) | Err(_) => {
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
            // It is closed in a moment, which takes it off the list as well.
            let _ = self.poll.registry().deregister(&mut SourceFd(&descriptor));
        }
    }

    fn obey(&mut self, now: Nanos, order: ListenerCommand) {
        let (link, frames, stays) = match order {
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
            ListenerCommand::Close(link) => (link, vec![], false),
            ListenerCommand::Renew(server) => {
                self.server = with_protocols(server);
                return;
            }
        };
        let Some(caller) = self.callers.get_mut(&link) else { return };
        let said = frames.iter().all(|frame| caller.line.say(frame).is_ok());
        if !said || !stays {
            self.drop_caller(link);
            if !said {
                self.tell(ListenerEvent::Broken(link));
            }
        }
    }

    /// Says how far the copy of the log is that an edge has, now and then.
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

    /// Lets in who knocked, or not.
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
            PeerHello::Edge(edge_hello) if proven => {
                let settings = caller.line.feature_level();
                let connected = ListenerEvent::Connected(link, location, edge_hello.life, settings);
                (State::Edge(Nanos(0)), Some(connected))
            }
            PeerHello::Client(hello) if proven && !is_full => {
                (State::Client(now, hello.clone()), None)
            }
            PeerHello::Client(_) if proven => {
                // It comes again, or asks the other side.
                let _ = caller.line.say(&EdgeFrame::Turned(Rejected::Elsewhere));
                return self.drop_caller(link);
            }
            PeerHello::Edge(_) | PeerHello::Client(_) => {
                let is_edge = matches!(visitor, PeerHello::Edge(_));
                let as_what = if is_edge { "the edge" } else { "a client" };
                count(&self.refusals.unproven);
                // It may not hear why, and is refused all the same.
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

    /// Waits where control is behind: an edge that is not heard meanwhile is not listened to either.
    fn tell(&self, news: ListenerEvent) {
        if self.news.send(news).is_ok() {
            self.control.wake();
        }
    }
}

fn with_protocols(mut server: Arc<ServerConfig>) -> Arc<ServerConfig> {
    Arc::make_mut(&mut server).alpn_protocols = protocols();
    server
}

/// To a client that was let in before it was revoked: nothing was done, and its connection ends.
pub(crate) fn reject_revoked(link: LinkId, id: CallId) -> [ListenerCommand; 2] {
    let result = Some(TaskReport::untaken("this client was revoked"));
    [ListenerCommand::Answer(link, Response { id, result }), ListenerCommand::Close(link)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::edge::net::secret::LocationSecret;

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
