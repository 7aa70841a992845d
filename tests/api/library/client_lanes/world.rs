//! Clients and a stub leader on a lossy network, in virtual time. The leader records each command, and replies with its bytes
//! reversed. Unlike a real core, it can be made to refuse commands, or to forget a channel or a session.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate::client::{Client, ClientSettings, Outcome, Request};
use quorate::limits::{COMMAND_BYTES_MAX, SESSION_IN_FLIGHT_MAX};
use quorate::stream::channel::loans::Lent;
use quorate::stream::channel::message::{
    self, ANSWER_TO_QUERY, AnswerHeader, AnswerKind, RequestKind,
};
use quorate::stream::channel::packed::Commands;
use quorate::stream::prng::split_mix;
use quorate::stream::transport::datagram::{
    ChannelHeader, DatagramHeader, DatagramKind, FLAG_DEADLINES, FLAG_LANE, HelloBody, RefuseBody,
    RefuseReason, WelcomeBody, parse,
};
use quorate::stream::transport::network::{Destination, Network};
use quorate::stream::{ChannelError, ChannelIndex, ChannelTable, ChannelTableSettings};
use quorate::types::{ClientSequence, GroupId, Leadership, Nanos, NodeId, Sequence, SessionId};
use zerocopy::{FromBytes, IntoBytes};

use crate::memory_network::{MemoryNetwork, Port, endpoint};

const GROUP: GroupId = GroupId(77);
const LEADER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 9_000);

/// The leader's sessions, by which it applies each command once.
#[derive(Default)]
pub(crate) struct Table {
    pub(crate) sessions: BTreeMap<u64, Entry>,
    next_id: u64,
    log: u64,
}

#[derive(Default)]
pub(crate) struct Entry {
    nonce: u64,
    pub(crate) last: u64,
    pub(crate) applied: Vec<Vec<u8>>,
    replies: BTreeMap<u64, (u64, Vec<u8>)>,
    pub(crate) kept_max: usize,
}

impl Table {
    fn open(&mut self, nonce: u64) -> u64 {
        if let Some((&id, _)) = self.sessions.iter().find(|(_, entry)| entry.nonce == nonce) {
            return id;
        }
        self.next_id += 1;
        self.log += 1;
        self.sessions.insert(self.next_id, Entry { nonce, ..Entry::default() });
        self.next_id
    }
    fn command(
        &mut self,
        id: u64,
        number: u64,
        through: u64,
        bytes: &[u8],
    ) -> (AnswerHeader, Vec<u8>) {
        let answer = |kind, log| AnswerHeader::new(kind, ClientSequence(number), Sequence(log));
        let Some(entry) = self.sessions.get_mut(&id) else {
            return (answer(AnswerKind::UnknownSession, 0), vec![]);
        };
        if number > entry.last + 1 {
            return (answer(AnswerKind::Gap, 0), vec![]);
        }
        if number == entry.last + 1 {
            self.log += 1;
            entry.last = number;
            entry.applied.push(bytes.to_vec());
            entry.replies.retain(|&number, _| number > through);
            let mut reply = bytes.to_vec();
            reply.reverse();
            entry.replies.insert(number, (self.log, reply));
            entry.kept_max = entry.kept_max.max(entry.replies.len());
        }
        match entry.replies.get(&number) {
            Some((log, reply)) => (answer(AnswerKind::Applied, *log), reply.clone()),
            None => (answer(AnswerKind::Forgotten, 0), vec![]),
        }
    }
}

pub(crate) struct Host {
    pub(crate) lanes: ChannelTable,
    network: MemoryNetwork,
    port: Port,
    pub(crate) errors: Vec<ChannelError>,
    /// Commands to be turned away with back-pressure before one is taken.
    pub(crate) turn_away: u32,
}

pub(crate) struct User {
    pub(crate) client: Client<MemoryNetwork>,
    address: SocketAddr,
    port: Port,
    pub(crate) answers: Vec<(Request, Outcome, Sequence, Vec<u8>)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) delay_ns: u64,
    pub(crate) jitter_ns: u64,
    pub(crate) loss_per_mille: u64,
    pub(crate) duplicate_per_mille: u64,
}

impl Link {
    pub(crate) fn clean() -> Self {
        Self { delay_ns: 50_000, jitter_ns: 0, loss_per_mille: 0, duplicate_per_mille: 0 }
    }
}

type InFlight = Reverse<(u64, u64, SocketAddr, SocketAddr, Vec<u8>)>;

pub(crate) struct World {
    pub(crate) now: u64,
    pub(crate) host: Host,
    pub(crate) users: Vec<User>,
    pub(crate) quorum: bool,
    pub(crate) table: Table,
    pub(crate) link: Link,
    /// Time goes in steps of at least this, in nanoseconds.
    pub(crate) grain_ns: u64,
    /// During these times nothing arrives.
    pub(crate) blackout: std::ops::Range<u64>,
    pub(crate) datagrams: u64,
    /// Everything that was ever sent, if wanted.
    pub(crate) recording: Option<Vec<(SocketAddr, SocketAddr, Vec<u8>)>>,
    queue: BinaryHeap<InFlight>,
    ticket: u64,
    random: u64,
}

fn user_address(index: usize) -> SocketAddr {
    SocketAddr::from(([10, 1, (index >> 8) as u8, index as u8], 4_000))
}

impl World {
    pub(crate) fn new(lanes: &ChannelTableSettings, link: Link, seed: u64) -> Self {
        let (network, port) = endpoint();
        let lanes = ChannelTable::new(lanes);
        Self {
            now: 1_000_000,
            host: Host { lanes, network, port, errors: Vec::new(), turn_away: 0 },
            users: Vec::new(),
            quorum: true,
            table: Table::default(),
            link,
            grain_ns: 0,
            blackout: 0..0,
            datagrams: 0,
            recording: None,
            queue: BinaryHeap::new(),
            ticket: 0,
            random: seed,
        }
    }

    /// Adds a client with the default settings, changed by `change`.
    pub(crate) fn add_user(&mut self, change: impl Fn(&mut ClientSettings)) -> usize {
        let index = self.users.len();
        let mut settings = ClientSettings::new(GROUP, vec![LEADER], split_mix(&mut self.random));
        change(&mut settings);
        let (network, port) = endpoint();
        let client = Client::new(settings, network).expect("good settings");
        self.users.push(User { client, address: user_address(index), port, answers: Vec::new() });
        index
    }

    /// Runs until `done` or until virtual time `until`; true if done.
    pub(crate) fn run(&mut self, until: u64, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        loop {
            self.settle();
            if done(self) {
                return true;
            }
            // What `done` has sent goes out.
            self.settle();
            let users = self.users.iter().map(|user| user.client.deadline().0);
            let host = self.host.lanes.deadline().map(|due| due.0);
            let arrival = self.queue.peek().map(|Reverse((due, ..))| *due);
            let due = users.chain(host).chain(arrival).min().unwrap_or(u64::MAX);
            if due > until {
                self.now = until;
                return done(self);
            }
            self.now = (self.now + self.grain_ns).max(due);
            while let Some(Reverse((due, ..))) = self.queue.peek() {
                if *due > self.now {
                    break;
                }
                let Reverse((_, _, from, to, bytes)) = self.queue.pop().expect("peeked");
                self.arrive(from, to, &bytes);
            }
        }
    }

    /// A datagram comes in from nowhere.
    pub(crate) fn inject(&mut self, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>) {
        self.queue.push(Reverse((self.now, self.ticket, from, to, bytes)));
        self.ticket += 1;
    }

    fn settle(&mut self) {
        let now = Nanos(self.now);
        for index in 0..self.users.len() {
            let user = &mut self.users[index];
            if !user.port.has_input() && user.client.deadline() > now {
                continue;
            }
            let answers = &mut user.answers;
            user.client.poll(now, |answer| {
                answers.push((
                    answer.request,
                    answer.outcome,
                    answer.sequence,
                    answer.reply.to_vec(),
                ));
            });
            let (address, port) = (user.address, user.port.clone());
            port.take_sent(|to, bytes| self.put(address, to, bytes));
        }
        self.step_host();
        self.host.port.clone().take_sent(|to, bytes| self.put(LEADER, to, bytes));
    }

    fn put(&mut self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        self.datagrams += 1;
        if let Some(recording) = &mut self.recording {
            recording.push((from, to, bytes.to_vec()));
        }
        if split_mix(&mut self.random) % 1_000 < self.link.loss_per_mille {
            return;
        }
        let twice = split_mix(&mut self.random) % 1_000 < self.link.duplicate_per_mille;
        for _ in 0..=usize::from(twice) {
            let jitter = split_mix(&mut self.random) % (self.link.jitter_ns + 1);
            let due = self.now + self.link.delay_ns + jitter;
            self.queue.push(Reverse((due, self.ticket, from, to, bytes.to_vec())));
            self.ticket += 1;
        }
    }

    fn arrive(&self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        if !self.blackout.contains(&self.now) {
            let user = self.users.iter().find(|user| user.address == to);
            user.map_or(&self.host.port, |user| &user.port).deliver(from, bytes);
        }
    }

    fn step_host(&mut self) {
        let (now, host) = (Nanos(self.now), &mut self.host);
        let count = host.network.poll();
        let node = Some(NodeId(0));
        let header = |kind| DatagramHeader::new(kind, GROUP, node, Leadership::default());
        for at in 0..count {
            let (from, bytes) = host.network.datagram(at);
            let bytes = bytes.to_vec();
            let Ok((received, kind, body)) = parse(&bytes, GROUP) else { continue };
            let to = Destination::Address(from);
            if received.flags & FLAG_LANE != 0 {
                let lane = &body[..size_of::<ChannelHeader>().min(body.len())];
                if let Err(error) = host.lanes.receive(now, from, received, kind, body, &Lent::NONE)
                {
                    host.errors.push(error);
                    if matches!(error, ChannelError::UnknownSession { .. }) {
                        let mut header = header(DatagramKind::Refuse);
                        header.flags = FLAG_LANE;
                        let refuse = refuse(0, RefuseReason::UnknownSession);
                        host.network.send(to, &header, lane, refuse.as_bytes());
                    }
                }
                continue;
            }
            if kind != DatagramKind::Hello {
                continue;
            }
            let Ok((hello, _)) = HelloBody::ref_from_prefix(body) else { continue };
            let (nonce, session) = (hello.nonce.get(), hello.session.get());
            if !self.quorum || session > 0 && !self.table.sessions.contains_key(&session) {
                let reason =
                    if self.quorum { RefuseReason::UnknownSession } else { RefuseReason::NoQuorum };
                let refuse = refuse(nonce, reason);
                host.network.send(to, &header(DatagramKind::Refuse), &[], refuse.as_bytes());
            } else {
                let session = if session > 0 { session } else { self.table.open(nonce) };
                let id = SessionId(session);
                if host.lanes.open(now, id, hello.epoch.get(), from).is_ok() {
                    let welcome = WelcomeBody {
                        nonce: nonce.into(),
                        session: session.into(),
                        epoch: hello.epoch,
                        last_client_sequence: self.table.sessions[&session].last.into(),
                        command_bytes_max: (COMMAND_BYTES_MAX as u32).into(),
                        in_flight_max: (SESSION_IN_FLIGHT_MAX as u32).into(),
                    };
                    let mut header = header(DatagramKind::Welcome);
                    header.flags = FLAG_DEADLINES;
                    host.network.send(to, &header, &[], welcome.as_bytes());
                }
            }
        }
        if self.quorum {
            // Until every message is taken, or one finds no room for its answer.
            while let Some(lane) = host.lanes.next_ready() {
                if !take(host, &mut self.table, now, lane) {
                    host.lanes.put_back(lane);
                    break;
                }
            }
        }
        let header = header(DatagramKind::Data);
        while host.lanes.transmit_due(now, &mut host.network, &header, &Lent::NONE, 64, |_| ()) > 0
        {
        }
    }
}

/// Takes the message at the front of a lane; false if there is no room for its answer.
fn take(host: &mut Host, table: &mut Table, now: Nanos, lane: ChannelIndex) -> bool {
    let id = host.lanes.end(lane).session().0;
    let message =
        host.lanes.end(lane).message(host.lanes.pools()[0]).expect("clients keep the protocol");
    let message = message.expect("a ready lane has a message");
    let header = message.request();
    let number = header.client_sequence().0;
    if header.decode() == message::Request::Packed {
        let commands = Commands::new(&header, message.payload).map(|command| {
            let mut bytes = vec![0; command.len()];
            command.copy_to(&mut bytes);
            bytes
        });
        let commands: Vec<_> = commands.collect();
        let through = header.received_through().0;
        for (number, command) in (number..).zip(&commands) {
            let (answer, reply) = if host.turn_away > 0 {
                host.turn_away -= 1;
                let number = ClientSequence(number);
                (AnswerHeader::new(AnswerKind::BackPressure, number, Sequence(0)), vec![])
            } else {
                table.command(id, number, through, command)
            };
            // The run is then taken again, and the client ignores the repeated answers.
            if host.lanes.answer(lane, answer, &[&reply]).is_err() {
                return false;
            }
        }
        host.lanes.consume_front(now, lane, &Lent::NONE);
        return true;
    }
    let known = header.kind() != Some(RequestKind::Query)
        && table.sessions.get(&id).is_some_and(|entry| number <= entry.last);
    let mut payload = vec![0; if known { 0 } else { message.payload.len() }];
    if !known {
        message.payload.copy_to(&mut payload);
    }
    let (answer, reply) = match header.kind().expect("known kinds") {
        RequestKind::Command | RequestKind::Batch if host.turn_away > 0 => {
            host.turn_away -= 1;
            let number = ClientSequence(number);
            (AnswerHeader::new(AnswerKind::BackPressure, number, Sequence(0)), vec![])
        }
        RequestKind::Command | RequestKind::Batch => {
            table.command(id, number, header.received_through().0, &payload)
        }
        RequestKind::Query => {
            let number = ClientSequence(number);
            let mut answer = AnswerHeader::new(AnswerKind::Applied, number, Sequence(0));
            answer.flags = ANSWER_TO_QUERY;
            (answer, payload)
        }
        RequestKind::Close => {
            table.sessions.remove(&id);
            host.lanes.consume_front(now, lane, &Lent::NONE);
            return true;
        }
        RequestKind::KeepAlive => {
            host.lanes.consume_front(now, lane, &Lent::NONE);
            return true;
        }
    };
    if host.lanes.answer(lane, answer, &[&reply]).is_err() {
        return false;
    }
    host.lanes.consume_front(now, lane, &Lent::NONE);
    true
}

fn refuse(nonce: u64, reason: RefuseReason) -> RefuseBody {
    RefuseBody { nonce: nonce.into(), reason: (reason as u32).into(), reserved: 0.into() }
}
