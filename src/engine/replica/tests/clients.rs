//! Clients on the simulated network: opening, resuming and closing sessions, and command ordering.

use std::rc::Rc;

use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, IntoBytes};

use super::{Faults, GROUP, TestNetwork, World, address};
use crate::core::Now;
use crate::leader::unapplied::FRAMES_MAX;
use quorate_base::frame::Kind;
use quorate_base::frame::payload::CommandPrefix;
use quorate_base::types::{ClientSequence, Leadership, Nanos, NodeId, SessionId, Timestamp};
use quorate_client::{Client, ClientSettings, ClientState, CloseCause, Refusal};
use quorate_machine::service::CloseReason;
use quorate_transport::channel::claimant::ID_BIT;
use quorate_transport::channel::message::{AnswerHeader, AnswerKind, RequestHeader, RequestKind};
use quorate_transport::stream::datagram::{
    ChannelHeader, DatagramHeader, DatagramKind, FLAG_LANE, HelloBody, WelcomeBody, parse,
};
use quorate_transport::stream::network::{Destination, Network};

/// A client on the simulated network, with its own address.
struct User {
    client: Client<TestNetwork>,
    answers: usize,
}

impl User {
    fn new(world: &World) -> Self {
        let network = network(world);
        let addresses = network.members.iter().map(|(_, address)| *address).collect();
        Self::with(network, ClientSettings::new(GROUP, addresses, 7))
    }
    fn with(network: TestNetwork, settings: ClientSettings) -> Self {
        Self { client: Client::new(settings, network).unwrap(), answers: 0 }
    }
    fn poll(&mut self, now: Nanos) -> ClientState {
        self.client.poll(now, |_| self.answers += 1);
        self.client.state()
    }
}

#[test]
fn session_close_completes_without_waiting_for_a_timeout() {
    for seed in 0..5 {
        let mut world = World::new(3, Faults { reorder_ns: 40_000, ..Faults::default() }, seed);
        world.lead(1);
        let mut user = User::new(&world);
        assert!(world.run(20_000, |world| user.poll(world.now) == ClientState::Open));
        user.client.send(b"a command").expect("open");
        assert!(world.run(5000, |world| {
            user.poll(world.now);
            user.answers == 1
        }));
        user.client.close(world.now);
        let (before, asked) = (world.now, ClientState::Closed(CloseCause::Asked));
        assert!(world.run(50_000, |world| user.poll(world.now) == asked));
        // Four hops of 10 to 50 us each: client, leader, followers, leader, client. One step is 20 us.
        let took = world.now.since(before);
        assert!(took < Nanos::MILLISECOND, "seed {seed}: {took} ns");
        assert_eq!(user.client.counters().lanes, 1, "nothing made it look for a leader");
        assert_eq!(world.nodes[0].core.state.sessions().count(), 0);
        // The channel is closed too, and nothing more is sent.
        let sent = world.wire.borrow().sent;
        world.run(200, |_| false);
        assert!(world.wire.borrow().sent - sent < 20, "heartbeats only");
        assert_eq!(world.nodes[0].core.open_channels(), 0);
    }
}

#[test]
fn a_hello_that_comes_before_the_term_is_open_is_answered_when_it_is() {
    let mut world = World::new(3, Faults::default(), 3);
    world.lead(1);
    // Alone, the new leader cannot commit the entry that opens its term.
    world.wire.borrow_mut().cut_off = vec![address(1), address(2)];
    world.run(50, |_| false);
    let mut user = User::new(&world);
    world.run(50, |world| user.poll(world.now) == ClientState::Open);
    assert_eq!(user.client.state(), ClientState::Connecting);
    let hellos = user.client.counters().hellos;
    world.wire.borrow_mut().cut_off.clear();
    assert!(world.run(5000, |world| user.poll(world.now) == ClientState::Open));
    assert_eq!(user.client.counters().hellos, hellos, "it need not ask again");
}

#[test]
fn session_with_only_keep_alives_survives_a_leader_change() {
    let mut world = World::new(3, Faults::default(), 4);
    world.lead(1);
    let network = network(&world);
    let addresses = network.members.iter().map(|(_, address)| *address).collect();
    let mut settings = ClientSettings::new(GROUP, addresses, 7);
    settings.session_timeout_ns = Nanos::SECOND;
    settings.end.keep_alive_ns = 200 * Nanos::MILLISECOND;
    let mut user = User::with(network, settings);
    assert!(world.run(20_000, |world| user.poll(world.now) == ClientState::Open));
    let session = user.client.session();
    // Followers do not see the keep-alives. The term lasts longer than the session timeout and the
    // leader's grace period.
    let long_ago = world.now.plus(4 * Nanos::SECOND);
    assert!(world.run(400_000, |world| {
        user.poll(world.now);
        world.now > long_ago
    }));
    world.led_by(1, 2);
    assert!(world.run(50_000, |world| {
        user.poll(world.now) == ClientState::Open && user.client.node() == Some(address(1))
    }));
    world.run(10_000, |world| user.poll(world.now) == ClientState::Closing);
    assert_eq!(user.client.session(), session);
    assert_eq!(world.nodes[1].core.state.sessions().count(), 1);
}

#[test]
fn commands_share_the_sync_of_the_entry_that_opens_the_term() {
    let mut world = World::new(3, Faults::default(), 5);
    world.lead(1);
    let mut user = User::new(&world);
    assert!(world.run(20_000, |world| user.poll(world.now) == ClientState::Open));
    user.client.send(b"one").expect("open");
    assert!(world.run(5000, |world| {
        user.poll(world.now);
        user.answers == 1 && world.all_applied()
    }));
    // The next leader cannot commit yet: its followers receive its entries but do not acknowledge them.
    world.led_by(1, 2);
    world.nodes.iter_mut().for_each(|node| node.stalled = true);
    let opened = world.nodes[1].core.log.tail().sequence.0;
    assert!(world.run(5000, |world| {
        user.poll(world.now);
        let _ = user.client.send(b"two");
        world.nodes[1].core.log.tail().sequence.0 > opened + 2
    }));
    assert_eq!(user.answers, 1);
    assert!(world.nodes[1].core.commit.0.0 < world.nodes[1].core.log.tail().position.0);
    world.nodes.iter_mut().for_each(|node| node.stalled = false);
    assert!(world.run(5000, |world| {
        user.poll(world.now);
        user.client.unanswered() == 0 && world.all_at(1)
    }));
    world.assert_equal_logs();
}

#[test]
fn a_client_whose_last_acknowledgement_is_lost_closes_all_the_same() {
    let mut world = World::new(3, Faults::default(), 12);
    world.lead(1);
    let mut user = User::new(&world);
    assert!(world.run(20_000, |world| user.poll(world.now) == ClientState::Open));
    user.client.close(world.now);
    assert!(world.run(5000, |world| {
        user.poll(world.now);
        world.nodes[0].core.open_channels() == 0
    }));
    world.wire.borrow_mut().flying.retain(|(_, _, _, to, _)| *to != address(1000));
    let (before, asked) = (world.now, ClientState::Closed(CloseCause::Asked));
    assert!(world.run(50_000, |world| user.poll(world.now) == asked));
    let took = world.now.since(before);
    assert!(took < 20 * Nanos::MILLISECOND, "{took} ns");
}

/// A client's endpoint on the simulated network.
pub(super) fn network(world: &World) -> TestNetwork {
    let members = (0..world.nodes.len() as u16).map(|n| (NodeId(n), address(n))).collect();
    TestNetwork {
        own: address(1000),
        members,
        wire: Rc::clone(&world.wire),
        batch: crate::rig::Batch::default(),
    }
}

/// A client with a hand-built channel, which can number its commands arbitrarily. It assumes no loss.
struct Raw {
    network: TestNetwork,
    /// The node that it is connected to.
    node: u16,
    channel: ChannelHeader,
    welcomed: bool,
    sent_bytes: u64,
    /// The answers received: command number and kind.
    answers: Vec<(u64, AnswerKind)>,
}

impl Raw {
    fn open(world: &mut World) -> Self {
        let channel = ChannelHeader { session: 0.into(), epoch: 0.into() };
        let mut raw = Self {
            network: network(world),
            node: 0,
            channel,
            welcomed: false,
            sent_bytes: 0,
            answers: vec![],
        };
        raw.begin(world, 0);
        raw
    }
    /// Opens a new channel for its session to `node`.
    fn begin(&mut self, world: &mut World, node: u16) {
        let epoch = self.channel.epoch.get() + 1;
        let session = self.channel.session;
        (self.node, self.sent_bytes, self.welcomed) = (node, 0, false);
        self.channel.epoch = epoch.into();
        let hello = HelloBody {
            nonce: 5.into(),
            session,
            epoch: epoch.into(),
            timeout: Nanos::SECOND.into(),
        };
        self.send(DatagramKind::Hello, 0, &[], hello.as_bytes());
        assert!(world.run(1000, |_| self.poll() && self.welcomed), "welcomed");
        self.answers.clear();
    }
    fn send(&mut self, kind: DatagramKind, flags: u8, prefix: &[u8], body: &[u8]) {
        let mut header = DatagramHeader::new(kind, GROUP, None, Leadership::default());
        header.flags = flags;
        // A hello has its client's id there.
        header.position = if kind == DatagramKind::Hello { ID_BIT } else { self.sent_bytes }.into();
        self.network.send(Destination::Address(address(self.node)), &header, prefix, body);
    }
    fn command(&mut self, number: u64, payload: &[u8]) {
        let number = ClientSequence(number);
        let mut header = RequestHeader::new(RequestKind::Command, number, ClientSequence(0));
        header.length = U32::new((size_of::<RequestHeader>() + payload.len()) as u32);
        let mut bytes = [header.as_bytes(), payload].concat();
        bytes.resize(bytes.len().next_multiple_of(8), 0);
        let channel = self.channel;
        self.send(DatagramKind::Data, FLAG_LANE, channel.as_bytes(), &bytes);
        self.sent_bytes += bytes.len() as u64;
    }
    /// Receives pending answers, which have no payload. Always returns true, for use in a condition.
    fn poll(&mut self) -> bool {
        for index in 0..self.network.poll() {
            let (_, bytes) = self.network.datagram(index);
            let (header, kind, body) = parse(bytes, GROUP).expect("a node's");
            if kind == DatagramKind::Welcome {
                let (welcome, _) = WelcomeBody::read_from_prefix(body).expect("whole");
                self.channel.session = welcome.session;
                self.welcomed = welcome.epoch == self.channel.epoch;
            } else if kind == DatagramKind::Data && header.flags & FLAG_LANE != 0 {
                let mut rest = &body[size_of::<ChannelHeader>()..];
                while let Ok((answer, _)) = AnswerHeader::read_from_prefix(rest) {
                    let kind = answer.outcome().expect("a known one");
                    let said = (answer.client_sequence().0, kind);
                    if !self.answers.contains(&said) {
                        self.answers.push(said);
                    }
                    let length = (answer.length.get() as usize).next_multiple_of(8);
                    rest = rest.get(length..).unwrap_or(&[]);
                }
            }
        }
        true
    }
}

#[test]
fn leader_appends_no_command_before_its_predecessor() {
    let mut world = World::new(3, Faults::default(), 15);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    let mut raw = Raw::open(&mut world);
    let mut say = |world: &mut World, number: u64, kind: AnswerKind| {
        raw.command(number, b"");
        let answered =
            world.run(500, |_| raw.poll() && raw.answers.last() == Some(&(number, kind)));
        assert!(answered, "{number} {kind:?}: {:?}", raw.answers);
    };
    for number in 1..=3 {
        say(&mut world, number, AnswerKind::Applied);
    }
    let before = world.nodes[0].core.log.tail();
    say(&mut world, 5, AnswerKind::Gap);
    assert_eq!(world.nodes[0].core.log.tail(), before, "nothing was logged");
    assert_eq!(world.nodes[0].core.counters.gaps_refused, 1);
    say(&mut world, 4, AnswerKind::Applied);
    say(&mut world, 5, AnswerKind::Applied);
    assert!(world.run(1000, |world| world.all_applied()));
    world.assert_equal_logs();
    let tail = world.nodes[0].core.log.tail();
    assert_eq!(tail.sequence.0, before.sequence.0 + 2, "each once");
}

/// A group whose client has had command 1 applied everywhere.
fn after_one_command(seed: u64) -> (World, Raw) {
    let mut world = World::new(3, Faults::default(), seed);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    let mut raw = Raw::open(&mut world);
    raw.command(1, b"");
    assert!(world.run(500, |_| raw.poll() && raw.answers == [(1, AnswerKind::Applied)]));
    assert!(world.run(1000, |world| world.all_applied()));
    (world, raw)
}

/// Stops or resumes all disks. Nothing commits while they are stopped.
fn stall(world: &mut World, stalled: bool) {
    world.nodes.iter_mut().for_each(|node| node.stalled = stalled);
}

/// The client sequences of the commands in the log of node 1, in log order.
fn logged(world: &World) -> Vec<u64> {
    let log = &world.nodes[1].core.log;
    let frames = log.frames(log.hot_base(), log.tail().position);
    let commands = frames.filter(|(_, header, _)| header.kind() == Some(Kind::Command));
    let prefixes = commands.map(|(_, _, payload)| CommandPrefix::read_from_prefix(payload));
    prefixes.map(|prefix| prefix.expect("whole").0.client_sequence.get()).collect()
}

#[test]
fn a_new_leader_logs_no_command_out_of_order_before_its_term_opens() {
    let (mut world, mut raw) = after_one_command(16);
    world.led_by(1, 2);
    stall(&mut world, true);
    raw.begin(&mut world, 1);
    for number in [3, 4, 6] {
        raw.command(number, b"");
    }
    let gaps = [(3, AnswerKind::Gap), (4, AnswerKind::Gap), (6, AnswerKind::Gap)];
    assert!(world.run(500, |_| raw.poll() && raw.answers == gaps), "{:?}", raw.answers);
    stall(&mut world, false);
    raw.begin(&mut world, 1);
    for number in 2..=4 {
        raw.command(number, b"");
        let answer = (number, AnswerKind::Applied);
        let answered = world.run(500, |_| raw.poll() && raw.answers.contains(&answer));
        assert!(answered, "{number}: {:?}", raw.answers);
    }
    assert!(world.run(1000, |world| world.all_applied()));
    assert_eq!(logged(&world), [1, 2, 3, 4]);
    world.assert_equal_logs();
}

#[test]
fn a_command_resent_after_a_failover_is_not_appended_again() {
    let (mut world, mut raw) = after_one_command(18);
    stall(&mut world, true);
    raw.command(2, b"");
    raw.command(3, b"");
    assert!(world.run(500, |world| logged(world) == [1, 2, 3]));
    world.led_by(1, 2);
    raw.begin(&mut world, 1);
    for number in 2..=4 {
        raw.command(number, b"");
    }
    // The new command is appended before the term opens.
    assert!(world.run(500, |world| logged(world).last() == Some(&4)));
    stall(&mut world, false);
    let answers = [2, 3, 4].map(|number| (number, AnswerKind::Applied));
    assert!(world.run(5000, |_| raw.poll() && raw.answers == answers), "{:?}", raw.answers);
    assert_eq!(logged(&world), [1, 2, 3, 4]);
}

#[test]
fn a_session_resumes_when_the_term_opens_if_too_many_entries_are_unapplied() {
    let mut world = World::new(3, Faults::default(), 19);
    world.lead(1);
    let mut user = User::new(&world);
    assert!(world.run(20_000, |world| user.poll(world.now) == ClientState::Open));
    assert!(world.run(1000, |world| world.all_applied()));
    stall(&mut world, true);
    world.append(FRAMES_MAX as u64, 0);
    user.client.send(b"behind the backlog").expect("open");
    assert!(world.run(5000, |world| {
        user.poll(world.now);
        logged(world) == [1]
    }));
    world.led_by(1, 2);
    let hellos = user.client.counters().hellos;
    assert!(world.run(100_000, |world| {
        user.poll(world.now);
        user.client.counters().hellos > hellos + 6
    }));
    assert_eq!(user.client.state(), ClientState::Connecting);
    stall(&mut world, false);
    assert!(world.run(5000, |world| {
        user.poll(world.now);
        user.answers == 1
    }));
    assert_eq!(logged(&world), [1]);
}

#[test]
fn resent_command_is_answered_before_later_commands() {
    let mut world = World::new(3, Faults::default(), 17);
    world.lead(1);
    assert!(world.run(1000, |world| world.all_applied() && world.nodes[0].core.commit.0.0 > 0));
    let mut raw = Raw::open(&mut world);
    raw.command(1, b"");
    assert!(world.run(500, |_| raw.poll() && raw.answers == [(1, AnswerKind::Applied)]));
    // Suppose that the reply was lost. The client opens a new channel while command 2 is uncommitted.
    world.nodes[1..].iter_mut().for_each(|node| node.stalled = true);
    let before = world.nodes[0].core.log.tail();
    raw.command(2, b"");
    assert!(world.run(500, |world| world.nodes[0].core.log.tail() != before));
    raw.begin(&mut world, 0);
    world.nodes[1..].iter_mut().for_each(|node| node.stalled = false);
    assert!(world.run(500, |world| world.all_applied() && raw.poll()));
    assert_eq!(raw.answers, [], "it has not asked yet where it stands");
    raw.command(1, b"");
    raw.command(2, b"");
    let both = [(1, AnswerKind::Applied), (2, AnswerKind::Applied)];
    assert!(world.run(500, |_| raw.poll() && raw.answers.len() == 2));
    assert_eq!(raw.answers, both);
}

/// A client whose command the leader has acknowledged and cannot commit.
fn awaiting_a_reply(seed: u64) -> (World, User) {
    let mut world = World::new(3, Faults::default(), seed);
    world.lead(1);
    let mut user = User::new(&world);
    assert!(world.run(20_000, |world| user.poll(world.now) == ClientState::Open));
    world.nodes[0].stalled = true;
    user.client.send(b"a command").expect("open");
    world.run(250, |world| user.poll(world.now) != ClientState::Open);
    assert_eq!(user.answers, 0);
    (world, user)
}

#[test]
fn a_client_leaves_a_leader_that_dies_holding_its_command() {
    let (mut world, mut user) = awaiting_a_reply(20);
    world.wire.borrow_mut().cut_off = vec![address(0)];
    let died = world.now;
    world.led_by(1, 2);
    assert!(world.run(100_000, |world| {
        user.poll(world.now);
        user.answers == 1
    }));
    let took = world.now.since(died);
    assert!(took < 200 * Nanos::MILLISECOND, "{took} ns");
}

#[test]
fn a_client_stays_with_a_live_leader_that_commits_slowly() {
    for poll_every_ns in [0, 200 * Nanos::MILLISECOND] {
        let (mut world, mut user) = awaiting_a_reply(21);
        let (until, mut polled) = (world.now.plus(700 * Nanos::MILLISECOND), world.now);
        assert!(world.run(100_000, |world| {
            if world.now.since(polled) >= poll_every_ns {
                polled = world.now;
                assert_eq!(user.poll(world.now), ClientState::Open);
            }
            world.now >= until
        }));
        world.nodes[0].stalled = false;
        assert!(world.run(5000, |world| {
            user.poll(world.now);
            user.answers == 1
        }));
        assert_eq!(user.client.counters().lanes, 1);
    }
}

#[test]
fn follower_with_a_silent_leader_refuses_instead_of_redirecting() {
    let mut world = World::new(3, Faults::default(), 3);
    world.lead(1);
    assert!(world.run(20_000, |world| world.all_applied()));
    world.wire.borrow_mut().cut_off = vec![address(0), address(1)];
    let mut user = User::new(&world);
    assert!(world.run(50_000, |world| user.poll(world.now) == ClientState::NoQuorum));
    let since = user.client.no_quorum_since().expect("it was told");
    assert!(since <= world.now);
    assert_eq!(user.client.send(b"a command"), Err(Refusal::NoQuorum));
    world.run(5_000, |world| user.poll(world.now) == ClientState::Open);
    assert_eq!(
        user.client.no_quorum_since(),
        Some(since),
        "since then, and not since the last word"
    );
    world.wire.borrow_mut().cut_off.clear();
    world.lead(2);
    assert!(world.run(100_000, |world| user.poll(world.now) == ClientState::Open));
    assert_eq!(user.client.no_quorum_since(), None);
}

/// Captures the datagrams of a client that opens a session, sends a command and closes the session.
fn captured(world: &mut World, user: &mut User) -> Vec<Vec<u8>> {
    let (own, mut captured) = (address(1000), Vec::new());
    let mut listen = |world: &mut World, user: &mut User| {
        let before = world.wire.borrow().sent;
        let state = user.poll(world.now);
        let wire = world.wire.borrow();
        let own = wire.flying.iter().filter(|(_, sent, from, ..)| *sent > before && *from == own);
        captured.extend(own.map(|(.., bytes)| bytes.clone()));
        state
    };
    assert!(world.run(20_000, |world| listen(world, user) == ClientState::Open));
    user.client.send(b"a command").expect("open");
    assert!(world.run(5_000, |world| {
        listen(world, user);
        user.answers == 1
    }));
    user.client.close(world.now);
    let closed = ClientState::Closed(CloseCause::Asked);
    assert!(world.run(50_000, |world| listen(world, user) == closed));
    captured
}

#[test]
fn replayed_client_datagrams_have_no_effect() {
    for keyed in [true, false] {
        let mut world = World::new(3, Faults::default(), 6);
        world.wire.borrow_mut().keyed = keyed;
        world.lead(1);
        let mut user = User::new(&world);
        let captured = captured(&mut world, &mut user);
        assert_eq!(world.nodes[0].core.counters.replayed, 0);
        assert!(world.run(5_000, |world| world.all_applied()));
        let tail = world.nodes[0].core.log.tail();
        for bytes in &captured {
            let mut wire = world.wire.borrow_mut();
            wire.sent += 1;
            let (at, number) = (world.now, wire.sent);
            wire.flying.push((at, number, address(1000), address(0), bytes.clone()));
            drop(wire);
            world.run(20, |_| false);
        }
        // Without MACs, anyone could have sent a hello anyway.
        let core = &world.nodes[0].core;
        assert_eq!(core.log.tail() == tail, keyed);
        assert_eq!(core.state.sessions().count(), usize::from(!keyed));
        assert_eq!(core.counters.replayed > 0, keyed);
    }
}

/// Replaying a channel datagram must not keep a dead client's session alive.
#[test]
fn a_captured_datagram_keeps_no_session_alive() {
    let mut world = World::new(1, Faults::default(), 7);
    world.wire.borrow_mut().keyed = true;
    world.lead(1);
    let mut settings = ClientSettings::new(GROUP, vec![address(0)], 7);
    settings.session_timeout_ns = Nanos::SECOND;
    settings.end.keep_alive_ns = 200 * Nanos::MILLISECOND;
    let mut user = User::with(network(&world), settings);
    assert!(world.run(20_000, |world| user.poll(world.now) == ClientState::Open));
    user.client.send(b"a command").expect("open");
    user.poll(world.now);
    let last = world.wire.borrow().flying.last().expect("it was sent").clone();
    let mut steps = 0;
    let gone = world.run(200_000, |world| {
        steps += 1;
        if steps % 100 == 0 {
            let again = (world.now, 0, last.2, last.3, last.4.clone());
            world.wire.borrow_mut().flying.push(again);
        }
        world.nodes[0].core.state.sessions().count() == 0
    });
    assert!(gone, "it has a time-out");
    assert_eq!(world.nodes[0].core.state.service().seen().count, 1);
    assert!(world.nodes[0].core.counters.replayed > 100);
}

#[test]
fn session_expiry_does_not_depend_on_cluster_time() {
    const YEAR_NS: u64 = 365 * 86_400 * Nanos::SECOND;
    let mut world = World::new(1, Faults::default(), 22);
    world.lead(1);
    let mut raw = Raw::open(&mut world);
    let sessions = |world: &World| world.nodes[0].core.state.sessions().count();
    world.nodes[0].wall_ahead_ns = YEAR_NS;
    assert!(!world.run(500, |world| sessions(world) == 0), "a step closes no session");
    raw.command(1, b"");
    assert!(world.run(500, |_| raw.poll() && raw.answers == [(1, AnswerKind::Applied)]));
    // The clock is corrected, so cluster time stands still for a year. The client is dead.
    world.nodes[0].wall_ahead_ns = 0;
    assert!(world.run(150_000, |world| sessions(world) == 0));
    assert!(world.nodes[0].core.state.time().0 > YEAR_NS);
}

#[test]
fn no_command_is_appended_after_its_sessions_close() {
    let (mut world, mut raw) = after_one_command(9);
    stall(&mut world, true);
    let now = Now { at: world.now, time: Timestamp(0) };
    let reason = CloseReason::Operator;
    assert!(world.nodes[0].core.append_close(now, SessionId(raw.channel.session.get()), reason));
    raw.command(2, b"too late");
    world.run(100, |_| false);
    stall(&mut world, false);
    assert!(world.run(5000, |world| world.nodes[0].core.state.sessions().count() == 0));
    assert_eq!(logged(&world), [1]);
}

#[test]
fn hello_without_a_client_id_opens_no_session() {
    let mut world =
        super::runs::world(quorate_base::frame::levels::NEWEST_LEVEL, Faults::default());
    let mut client = network(&world);
    let hello = HelloBody {
        nonce: 5.into(),
        session: 0.into(),
        epoch: 1.into(),
        timeout: Nanos::SECOND.into(),
    };
    for (id, sessions) in [(0, 0), (ID_BIT, 1)] {
        let mut header =
            DatagramHeader::new(DatagramKind::Hello, GROUP, None, Leadership::default());
        header.position = id.into();
        client.send(Destination::Address(address(0)), &header, &[], hello.as_bytes());
        world.run(1000, |_| false);
        assert_eq!(world.nodes[0].core.state.sessions().count(), sessions);
    }
}

#[test]
fn leader_that_loses_its_quorum_tells_an_idle_client_once() {
    let (mut world, _idle) = after_one_command(9);
    world.wire.borrow_mut().cut_off = vec![address(1), address(2)];
    assert_eq!(world.nodes[0].core.counters.no_quorum_refusals, 0);
    world.run(20_000, |_| false);
    assert_eq!(world.nodes[0].core.counters.no_quorum_refusals, 1);
}

#[test]
fn idle_client_reports_no_work_so_that_its_program_can_sleep() {
    let mut world = World::new(3, Faults::default(), 9);
    world.lead(1);
    let mut client = super::runs::connect(&mut world, super::runs::client_settings());
    let mut busy_polls = 0;
    world.run(10_000, |world| {
        busy_polls += usize::from(client.poll(world.now, |_| {}) > 0);
        false
    });
    assert!(busy_polls < 100, "{busy_polls} of 10,000 polls");
}
