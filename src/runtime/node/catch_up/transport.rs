//! The catch-up transport: a thread that owns the TCP connections between nodes and serves their requests.
//!
//! It makes no decisions. Requests come from the control thread, whose state machine ([`quorate_control::catch_up`]) gets the
//! answers. Other nodes' requests are served from the durable files, under a rate limit. It is a separate thread so that a slow
//! disk or a full socket cannot delay an election or the core. It does not yield its CPU: the rate limit makes it sleep
//! between pieces under a light load, and under a heavy one it must outrun the log.
//!
//! The node that connects sends the requests. When a connection breaks, its requests are lost and the control thread is told. An
//! invalid frame closes its connection. Every buffer is bounded and every wait has a deadline.

mod output;
mod parallel;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token, Waker};

use self::output::OutputTransfer;
use super::connection::{Connection, Ending, Wanted};
use super::stats::Refused;
pub(crate) use super::stats::TransferCounts;
use quorate_admin::log_ranges::read_range;
use quorate_base::limits::{CATCH_UP_CONNECTIONS_MAX, LANE_PIECE_BYTES, NODES_MAX};
use quorate_base::link::{Shared, Wake};
use quorate_base::types::{Generation, GroupId, Nanos, NodeId, Position};
use quorate_control::catch_up::outage::Outage;
use quorate_control::catch_up::pace::Pace;
use quorate_control::catch_up::parallel::{PIECES_MAX, ParallelFetch};
use quorate_control::catch_up::wire::{CatchUpMessage, CatchUpNodes, ReadingEnd};
use quorate_control::catch_up::{
    CatchUpAnswer, CatchUpInput, CatchUpRequest, Fetched, MatchAnswer, SnapshotRequest, Source,
};
use quorate_io::clock::SystemClock;
use quorate_io::net::eviction::{self, Candidate};
use quorate_journal::Disk;
use quorate_journal::segment::files::LogFiles;
use quorate_journal::snapshot::incoming::{Incoming, IncomingSettings};
use quorate_journal::snapshot::outgoing::Outgoing;
use quorate_journal::space::LogReserve;
use quorate_sdk::environment::catch_up::CatchUpNet;
pub(crate) use quorate_sdk::environment::tls::TlsFault;
use quorate_sdk::security::certificates::Credentials;

const LISTENER: Token = Token(0);
const WAKER: Token = Token(1);
const FIRST_CONNECTION: usize = 16;

/// The capacity of each queue to or from the control thread. A dropped request is repeated.
pub(crate) const CARRIER_MAILBOX_DEPTH: usize = 64 + PIECES_MAX;
/// The most TLS failures that wait to be reported.
const UNPROVEN_DEPTH: usize = 8;
/// The most accepted connections that have not named their node yet.
const UNNAMED_MAX: usize = 2 * NODES_MAX;
/// The most accepted connections of one member: those of a transfer, and one that is dead but not yet closed.
const NAMED_MAX: usize = CATCH_UP_CONNECTIONS_MAX + 1;
/// The longest sleep, in nanoseconds. A command, a socket event or a shutdown ends it early.
const SLEEP_NS: u64 = 500 * Nanos::MILLISECOND;
/// The first and the longest delay before reconnecting after a failure, in nanoseconds.
const REDIAL_NS: (u64, u64) = (10 * Nanos::MILLISECOND, Nanos::SECOND);

/// A command from the control thread.
#[derive(Clone, Debug)]
pub(crate) enum TransferCommand {
    /// Sends a request to a node.
    Ask(NodeId, CatchUpRequest),
    /// Sends a request of a transfer to a node that accepts several connections.
    AskInParallel(NodeId, CatchUpRequest),
    /// Requests a part of a snapshot for the repair state machine, which gets the response.
    AskForRepair(NodeId, SnapshotRequest),
    /// Answers a node that is searching for the divergence point of the two logs.
    Answer(NodeId, MatchAnswer),
    /// Reports how much of a snapshot has been received, under this request number.
    Resume(u64),
    /// Discards the received snapshot.
    Discard,
    /// Sets the members' addresses. Nodes that are not listed are neither dialled nor accepted.
    Addresses(Vec<(NodeId, SocketAddr)>),
    /// Forwards an admin command to a node, under this number.
    PassOn(NodeId, u64, String),
    /// Sends a node the answer to an admin command that it forwarded.
    Say(NodeId, u64, String),
    /// Replaces the certificates, and closes all connections so that peers authenticate again.
    Renew(Arc<Credentials>),
    /// The DNS names that identify members in certificates from now on.
    Hosts(Vec<(NodeId, String)>),
}

/// A forwarded admin command, or the answer to one.
#[derive(Clone, Debug)]
pub(crate) enum Passed {
    /// A command that another node has forwarded.
    Order {
        from: NodeId,
        /// The sender's number for the command.
        number: u64,
        /// The operator's name on the first line, and then the command.
        text: String,
    },
    /// The answer to a command that this node forwarded.
    Said {
        /// The node that answers.
        from: NodeId,
        /// The number of the command.
        number: u64,
        /// The answer, as the admin socket would send it.
        text: String,
    },
}

/// A connection that has failed TLS authentication.
#[derive(Debug)]
pub(crate) struct TlsFailure {
    /// `None` for a peer that has connected to this node, and has not named itself.
    pub(crate) node: Option<NodeId>,
    /// The peer, for messages.
    pub(crate) who: String,
    pub(crate) fault: TlsFault,
}

/// The control thread's ends of the channels to the transport.
#[derive(Debug)]
pub(crate) struct TransferLink {
    pub(crate) orders: Sender<TransferCommand>,
    pub(crate) news: Receiver<CatchUpInput>,
    pub(crate) waker: Arc<Waker>,
    pub(crate) counts: Arc<TransferCounts>,
    /// The commit position of the peer that last sent log data.
    pub(crate) coming: Arc<AtomicU64>,
    /// The peers that failed TLS authentication, each with the cause.
    pub(crate) unproven: Receiver<TlsFailure>,
    /// Forwarded admin commands, and answers to them.
    pub(crate) passed: Receiver<Passed>,
    /// Why a received snapshot could not be stored.
    pub(crate) not_stored: Receiver<io::Error>,
}

/// The transport's settings at start.
#[derive(Clone, Debug)]
pub(crate) struct TransferSettings {
    pub(crate) group: GroupId,
    pub(crate) own: NodeId,
    /// The catch-up address of each member.
    pub(crate) addresses: Vec<(NodeId, SocketAddr)>,
    pub(crate) segment_bytes: u64,
    /// The rate limit for serving other nodes.
    pub(crate) bytes_per_second: u64,
    pub(crate) reserve: LogReserve,
}

pub(crate) struct CatchUpTransport<D: Disk> {
    settings: TransferSettings,
    disk: D,
    shared: Shared,
    clock: SystemClock,
    ended: Arc<AtomicBool>,
    control: Arc<dyn Wake>,
    orders: Receiver<TransferCommand>,
    news: Sender<CatchUpInput>,
    counts: Arc<TransferCounts>,
    coming: Arc<AtomicU64>,
    unproven: Sender<TlsFailure>,
    passed: Sender<Passed>,
    not_stored: Sender<io::Error>,
    poll: Poll,
    net: Box<dyn CatchUpNet>,
    connections: BTreeMap<usize, Connection>,
    next_token: usize,
    /// For each node whose connection failed: the consecutive failures, and when to dial again.
    redial: BTreeMap<NodeId, (u32, Nanos)>,
    parallel: ParallelFetch,
    pace: Pace<NodeId>,
    outage: Outage,
    /// The read buffer for log ranges, which is reused.
    buffer: Arc<[u8]>,
    /// The snapshot that is being received.
    incoming: Incoming<D::File>,
    outgoing: Outgoing<D::File>,
    /// The numbers of the first and the last snapshot request that was made for a repair.
    of_repair: Option<(u64, u64)>,
    output: Option<OutputTransfer>,
}

impl<D: Disk> CatchUpTransport<D> {
    /// Creates a transport over `net`, and the control thread's ends of its channels.
    pub(crate) fn new(
        settings: TransferSettings,
        disk: D,
        net: Box<dyn CatchUpNet>,
        shared: Shared,
        ended: Arc<AtomicBool>,
        control: Arc<dyn Wake>,
    ) -> io::Result<(Self, TransferLink)> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let listener = net.listener().as_raw_fd();
        poll.registry().register(&mut SourceFd(&listener), LISTENER, Interest::READABLE)?;
        let (to_carrier, orders) = crossbeam_channel::bounded(CARRIER_MAILBOX_DEPTH);
        let (news, to_control) = crossbeam_channel::bounded(CARRIER_MAILBOX_DEPTH);
        let (refusals, unproven) = crossbeam_channel::bounded(UNPROVEN_DEPTH);
        let (orders_of_others, passed) = crossbeam_channel::bounded(CARRIER_MAILBOX_DEPTH);
        let (store_failures, not_stored) = crossbeam_channel::bounded(1);
        let counts = Arc::<TransferCounts>::default();
        let link = TransferLink {
            orders: to_carrier,
            news: to_control,
            waker,
            counts: Arc::clone(&counts),
            coming: Arc::default(),
            unproven,
            passed,
            not_stored,
        };
        let pace = Pace::for_members(settings.bytes_per_second);
        let carrier = Self {
            incoming: Incoming::new(settings.incoming()).reserving(settings.reserve),
            outgoing: Outgoing::new(settings.incoming()),
            settings,
            disk,
            shared,
            clock: SystemClock,
            ended,
            control,
            orders,
            news,
            counts,
            coming: Arc::clone(&link.coming),
            unproven: refusals,
            passed: orders_of_others,
            not_stored: store_failures,
            poll,
            net,
            connections: BTreeMap::new(),
            next_token: FIRST_CONNECTION,
            redial: BTreeMap::new(),
            parallel: ParallelFetch::default(),
            pace,
            outage: Outage::default(),
            buffer: Arc::default(),
            of_repair: None,
            output: None,
        };
        Ok((carrier, link))
    }

    /// Runs until the node ends.
    pub(crate) fn run(mut self) {
        let mut polled = Events::with_capacity(64);
        while !self.ended.load(Ordering::Acquire) {
            let sleep = self.sleep_ns();
            // After a failed poll, the loop does its work anyway.
            let _ = self.poll.poll(&mut polled, Some(Duration::from_nanos(sleep)));
            let now = self.clock.now();
            self.pace.log_ends_at(now, Source::of(self.shared.words()).committed.0);
            self.outage.observe(now, self.shared.words());
            for event in &polled {
                if event.token() == LISTENER {
                    self.accept(now);
                }
            }
            while let Ok(order) = self.orders.try_recv() {
                self.obey(now, &order);
            }
            // Under the rate limit, the connection that has waited longest is served first.
            let mut tokens: Vec<_> =
                self.connections.iter().map(|(token, it)| (it.moved(), *token)).collect();
            tokens.sort_unstable();
            for (_, token) in tokens {
                self.turn(now, token);
            }
            self.fetch_output(now);
            self.outgoing.close_unused(now);
            let log_end = Position(self.shared.words().verified.load(Ordering::Acquire));
            let _ = self.incoming.review(&self.disk, now, log_end); // the next review tries again
        }
        self.send_last_answers();
    }

    /// Sends the queued answers to forwarded commands, one of which may have stopped this node.
    fn send_last_answers(&mut self) {
        let now = self.clock.now();
        while let Ok(order) = self.orders.try_recv() {
            if matches!(order, TransferCommand::Say(..)) {
                self.obey(now, &order);
            }
        }
        for connection in self.connections.values_mut() {
            let _ = connection.flush(now); // the connection closes either way
        }
    }

    /// The time until the next deadline. The poll rounds it up to whole milliseconds.
    fn sleep_ns(&self) -> u64 {
        let now = self.clock.now();
        let next = self.connections.values().map(|connection| connection.deadline(now, &self.pace));
        let next = next.min().unwrap_or(Nanos(u64::MAX));
        next.since(now).min(SLEEP_NS)
    }

    fn nodes(&self) -> CatchUpNodes {
        let generation = self.shared.words().generation.load(Ordering::Acquire);
        let generation = Generation::from_u64(generation);
        CatchUpNodes { group: self.settings.group, own: self.settings.own, generation }
    }

    /// Whether this request was made for a repair, even one that no longer needs the response.
    fn is_of_repair(&self, number: u64) -> bool {
        let asked = self.of_repair;
        asked.is_some_and(|(first, last)| number.wrapping_sub(first) <= last.wrapping_sub(first))
    }

    fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.settings.addresses.iter().find(|(known, _)| *known == node).map(|(_, at)| *at)
    }

    fn accept(&mut self, now: Nanos) {
        loop {
            match self.net.accept() {
                Ok((stream, from)) => {
                    if !self.is_member(from) {
                        self.counts.refuse(Refused::Stranger);
                        continue;
                    }
                    self.make_room();
                    self.add(Connection::accepted(now, stream, from));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                // The connection was aborted, or the process is out of file descriptors.
                Err(_) => return,
            }
        }
    }

    /// At the limit, closes a connection that has not named its node.
    fn make_room(&mut self) {
        let strangers = self.connections.iter().filter(|(_, it)| it.node().is_none());
        if strangers.clone().count() < UNNAMED_MAX {
            return;
        }
        let candidates =
            strangers.map(|(&key, it)| Candidate { key, source: it.source(), is_idle: false });
        if let Some(victim) = eviction::victim(candidates) {
            self.connections.remove(&victim.key);
            self.counts.refuse(Refused::TooMany);
        }
    }

    fn is_member(&self, from: Option<IpAddr>) -> bool {
        let canonical = |ip: IpAddr| ip.to_canonical();
        let Some(from) = from.map(canonical) else { return true };
        self.settings.addresses.iter().any(|(_, address)| canonical(address.ip()) == from)
    }

    fn add(&mut self, connection: Connection) -> Option<usize> {
        let token = self.next_token;
        self.next_token += 1;
        let descriptor = connection.descriptor();
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered =
            self.poll.registry().register(&mut SourceFd(&descriptor), Token(token), interest);
        registered.ok()?;
        self.connections.insert(token, connection);
        Some(token)
    }

    fn obey(&mut self, now: Nanos, order: &TransferCommand) {
        let nodes = self.nodes();
        match *order {
            TransferCommand::AskForRepair(to, request) => {
                let first = self.of_repair.map_or(request.number, |(first, _)| first);
                self.of_repair = Some((first, request.number));
                self.obey(now, &TransferCommand::Ask(to, CatchUpRequest::Snapshot(request)));
            }
            TransferCommand::Ask(to, request) => self.ask(now, to, 0, request),
            TransferCommand::AskInParallel(to, request) => {
                self.parallel.ask(self.clock.now(), to, request);
                self.drive_parallel(now);
            }
            TransferCommand::PassOn(to, number, ref text) => {
                let message = CatchUpMessage::Order { number, text: text.clone() };
                // An operator's command is sent only once, so it must not be dropped during the redial delay.
                self.redial.remove(&to);
                let token = self.dialled(now, to, 0);
                let connection = token.and_then(|token| self.connections.get_mut(&token));
                if let Some(connection) = connection {
                    connection.ask(now, &message, to, &nodes);
                }
            }
            TransferCommand::Say(to, number, ref text) => {
                self.say(now, to, &CatchUpMessage::Said { number, text: text.clone() }, &nodes);
            }
            TransferCommand::Answer(to, answer) => {
                let files = LogFiles::new(&self.disk, self.settings.segment_bytes);
                let reply = files.filed(self.settings.group, answer.reply);
                let answer = MatchAnswer { reply, ..answer };
                self.say(now, to, &CatchUpMessage::Answer(CatchUpAnswer::Match(answer)), &nodes);
            }
            TransferCommand::Resume(number) => {
                let taken = self.incoming.resume(&self.disk);
                let what = taken.map_or(Fetched::Failed, Fetched::from);
                self.tell(CatchUpInput::Fetched { number, what });
            }
            TransferCommand::Addresses(ref addresses) => {
                self.settings.addresses.clone_from(addresses);
            }
            TransferCommand::Hosts(ref hosts) => self.net.set_hosts(hosts),
            TransferCommand::Renew(ref credentials) => {
                self.net.renew(credentials);
                for mut connection in std::mem::take(&mut self.connections).into_values() {
                    // It may hold the answer to the command that changed the certificates.
                    let _ = connection.flush(now);
                    self.lost(now, &connection);
                }
                self.drive_parallel(now);
            }
            TransferCommand::Discard => {
                let _ = self.incoming.discard(&self.disk); // a leftover is discarded later
            }
        }
    }

    /// Queues a response on the connection that `to` has opened, if it still exists.
    fn say(&mut self, now: Nanos, to: NodeId, message: &CatchUpMessage, nodes: &CatchUpNodes) {
        let asked = |c: &&mut Connection| c.serves(to) && c.is_main();
        if let Some(connection) = self.connections.values_mut().find(asked) {
            connection.answer(now, message, to, nodes);
        }
    }

    /// Returns the token of this node's connection to `to` with this index, and dials if there is none.
    fn dialled(&mut self, now: Nanos, to: NodeId, index: usize) -> Option<usize> {
        let known = |c: &Connection| {
            c.end() == ReadingEnd::Asker && c.node() == Some(to) && c.index() == index
        };
        if let Some((token, _)) = self.connections.iter().find(|(_, c)| known(c)) {
            return Some(*token);
        }
        if self.redial.get(&to).is_some_and(|(_, until)| now < *until) {
            return None;
        }
        let address = self.address(to)?;
        let Ok(stream) = self.net.connect(to, address) else {
            self.left_alone(now, to);
            return None;
        };
        self.add(Connection::dialled(now, stream, to).at_index(index))
    }

    fn left_alone(&mut self, now: Nanos, node: NodeId) {
        let (times, until) = self.redial.entry(node).or_default();
        let (first, longest) = REDIAL_NS;
        *until = now.plus((first << (*times).min(10)).min(longest));
        *times = times.saturating_add(1);
    }

    /// Receives and sends on one connection, and closes it after an error.
    fn turn(&mut self, now: Nanos, token: usize) {
        let ended = self.listen(now, token).and_then(|()| self.serve(now, token));
        let Err(ending) = ended else { return };
        let Some(connection) = self.connections.remove(&token) else { return };
        match ending {
            Ending::Gone => {}
            Ending::Refused(why) => self.counts.refuse(why),
            Ending::Unproven(fault) => {
                self.counts.refuse((&fault).into());
                // If the channel is full, enough failures are being reported already.
                let _ = self.unproven.try_send(TlsFailure {
                    node: connection.node(),
                    who: connection.who(),
                    fault,
                });
            }
        }
        if let Some(node) = self.lost(now, &connection) {
            self.left_alone(now, node);
        }
        self.drive_parallel(now);
    }

    /// Fails the outstanding requests of a closed connection. Returns the peer, if it was this
    /// node's first connection to it.
    fn lost(&mut self, now: Nanos, connection: &Connection) -> Option<NodeId> {
        let node = connection.node().filter(|_| connection.end() == ReadingEnd::Asker)?;
        self.broken(now, node, connection.index());
        if connection.index() > 0 {
            return None;
        }
        self.output_unavailable(node);
        Some(node)
    }

    /// Handles the frames that have arrived on a connection.
    fn listen(&mut self, now: Nanos, token: usize) -> Result<(), Ending> {
        let nodes = self.nodes();
        let Some(connection) = self.connections.get_mut(&token) else { return Ok(()) };
        let messages = connection.take(now, &nodes)?;
        // The answers need the room in the queue more, and prove the same.
        if let Some(node) = connection.take_arriving().filter(|_| self.news.is_empty()) {
            self.tell(CatchUpInput::Arriving(node));
            self.output_arriving(now, node);
        }
        for (from, message) in messages {
            self.identify(token, from)?;
            self.taken(token, from, message)?;
            self.drive_parallel(now);
        }
        Ok(())
    }

    /// Checks that a frame's sender is a member, and is the same throughout the connection.
    fn identify(&mut self, token: usize, from: NodeId) -> Result<(), Ending> {
        let is_other = from != self.settings.own && self.address(from).is_some();
        let Some(connection) = self.connections.get_mut(&token) else { return Ok(()) };
        if !is_other || connection.node().is_some_and(|node| node != from) {
            return Err(Ending::Refused(Refused::Stranger));
        }
        if !connection.vouches_for(from) {
            let why =
                format!("it claims to be node {from}, but the certificate does not name that node");
            return Err(Ending::Unproven(TlsFault::Certificate(why)));
        }
        match connection.end() {
            ReadingEnd::Asker => drop(self.redial.remove(&from)),
            ReadingEnd::Source if connection.node().is_none() => {
                connection.is_of(from);
                self.limit_connections(from, token);
            }
            ReadingEnd::Source => {}
        }
        Ok(())
    }

    fn taken(&mut self, token: usize, from: NodeId, message: CatchUpMessage) -> Result<(), Ending> {
        match message {
            CatchUpMessage::Order { .. } | CatchUpMessage::Said { .. }
                if !self.connections.get(&token).is_some_and(Connection::is_proven) =>
            {
                return Err(Ending::Refused(Refused::Stranger));
            }
            CatchUpMessage::Order { number, text } => {
                self.make_main(from, token);
                self.pass(Passed::Order { from, number, text });
            }
            CatchUpMessage::Said { number, text } => self.pass(Passed::Said { from, number, text }),
            CatchUpMessage::OutputRequest { number, body } => {
                if let Some(connection) = self.connections.get_mut(&token) {
                    connection.queue(Wanted::Output { number, request: body })?;
                }
            }
            CatchUpMessage::OutputAnswer { number, body } => {
                self.output_answered(from, number, &body);
            }
            CatchUpMessage::Request(CatchUpRequest::Match(question)) => {
                self.make_main(from, token);
                self.tell(CatchUpInput::Asked { asker: from, question });
            }
            CatchUpMessage::Request(CatchUpRequest::Range(range)) => {
                if let Some(connection) = self.connections.get_mut(&token) {
                    connection.queue(Wanted::Range(range))?;
                }
            }
            CatchUpMessage::Request(CatchUpRequest::Snapshot(snapshot)) => {
                if let Some(connection) = self.connections.get_mut(&token) {
                    connection.queue(Wanted::Snapshot(snapshot))?;
                }
            }
            CatchUpMessage::Answer(answer) => {
                self.counts.took(answer.payload_bytes());
                let index = self.connections.get(&token).map_or(0, Connection::index);
                self.parallel.answered(self.clock.now(), from, index, answer);
            }
        }
        Ok(())
    }

    /// Stores a piece of a snapshot, or passes another answer to the control thread.
    fn take_answer(&mut self, from: NodeId, mut answer: CatchUpAnswer) {
        match &mut answer {
            CatchUpAnswer::Part { number, piece } if !self.is_of_repair(*number) => {
                let what = if piece.position == Position(0) {
                    Fetched::Nothing
                } else {
                    let come = self.incoming.take(&self.disk, piece);
                    // If the channel is full, an earlier failure is being reported.
                    let come = come.map_err(|error| self.not_stored.try_send(error));
                    come.map_or(Fetched::Failed, Fetched::from)
                };
                return self.tell(CatchUpInput::Fetched { number: *number, what });
            }
            CatchUpAnswer::Bytes { committed, .. } => {
                self.coming.store(committed.0.0, Ordering::Relaxed);
            }
            CatchUpAnswer::Match(answer) => {
                let words = self.shared.words();
                let word = |word: &AtomicU64| Position(word.load(Ordering::Acquire));
                let known = (word(&words.hot_base), word(&words.durable));
                let files = LogFiles::new(&self.disk, self.settings.segment_bytes);
                answer.reply = files.own(self.settings.group, known, answer.reply);
            }
            CatchUpAnswer::Part { .. } | CatchUpAnswer::Gone { .. } => {}
        }
        self.tell(CatchUpInput::Answered { from, answer });
    }

    /// Sends queued bytes and serves queued requests, as far as the socket and the rate limit
    /// allow.
    fn serve(&mut self, now: Nanos, token: usize) -> Result<(), Ending> {
        let nodes = self.nodes();
        let Some(connection) = self.connections.get_mut(&token) else { return Ok(()) };
        connection.flush(now)?;
        while let Some((to, wanted)) = connection.next_range() {
            let limited = match wanted {
                Wanted::Range(range) => self.outage.limits(now, Some(range.purpose)),
                Wanted::Snapshot(_) => self.outage.limits(now, None),
                // No commit waits for old output, which would take the link from the log.
                Wanted::Output { .. } => true,
            };
            if limited && self.pace.next_at(now) > now {
                connection.put_off(wanted);
                break;
            }
            let source = Source::of(self.shared.words());
            let answer = match wanted {
                Wanted::Range(range) => {
                    let segment_bytes = self.settings.segment_bytes;
                    read_range(&self.disk, segment_bytes, source, &range, &mut self.buffer)
                }
                Wanted::Snapshot(SnapshotRequest { number, at_most, from }) => {
                    let piece =
                        self.outgoing.read(&self.disk, now, at_most, from, LANE_PIECE_BYTES);
                    // After a read error, the part is empty.
                    CatchUpAnswer::Part { number, piece: piece.unwrap_or_default() }
                }
                Wanted::Output { number, ref request } => {
                    let output = self.output.as_mut().ok_or(Ending::Refused(Refused::Garbage))?;
                    let log = LogFiles::new(&self.disk, self.settings.segment_bytes);
                    let body = output.answer(&log, self.shared.words(), request);
                    self.pace.charge(now, body.len() as u64);
                    self.counts.served(body.len());
                    connection.answer(
                        now,
                        &CatchUpMessage::OutputAnswer { number, body },
                        to,
                        &nodes,
                    );
                    connection.flush(now)?;
                    continue;
                }
            };
            let bytes = answer.payload_bytes();
            if limited {
                self.pace.spend(now, to, bytes as u64);
            }
            self.counts.served(bytes);
            if let (Wanted::Range(range), CatchUpAnswer::Bytes { .. }) = (&wanted, &answer) {
                let read_to = range.from.plus(bytes as u64);
                if read_to < source.serves(range).0 {
                    self.counts.could_not_read(read_to);
                }
            }
            connection.answer(now, &CatchUpMessage::Answer(answer), to, &nodes);
            connection.flush(now)?;
        }
        Ok(())
    }

    fn pass(&self, passed: Passed) {
        // If the queue is full, the operator's command times out.
        if self.passed.try_send(passed).is_err() {
            self.counts.refuse(Refused::NoRoom);
        }
        self.control.wake();
    }

    fn tell(&self, news: CatchUpInput) {
        // If the queue is full, the control thread repeats the request whose response it missed.
        if self.news.try_send(news).is_err() {
            self.counts.refuse(Refused::NoRoom);
        }
        self.control.wake();
    }
}

impl TransferSettings {
    fn incoming(&self) -> IncomingSettings {
        IncomingSettings::new(self.group, self.segment_bytes)
    }
}

#[cfg(test)]
mod tests;
