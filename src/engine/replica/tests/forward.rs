//! Forwarding for clients that can reach a follower but not the leader, on the simulated network.

use std::net::SocketAddr;
use std::rc::Rc;

use zerocopy::IntoBytes;

use super::{Faults, GROUP, TestNetwork, World, address, leadership};
use crate::clients::forward::ROUTES_MAX;
use quorate_base::limits::LANE_WINDOW_BYTES_DEFAULT;
use quorate_base::types::{Leadership, Nanos, NodeId};
use quorate_client::{Client, ClientSettings, ClientState, Outcome, Request};
use quorate_transport::channel::claimant::ID_BIT;
use quorate_transport::stream::datagram::{
    ChannelHeader, DatagramHeader, DatagramKind, FLAG_FORWARD, FLAG_LANE, HelloBody, parse,
};
use quorate_transport::stream::network::{Destination, Network, PathOptions, Recipients};

/// The first address number for clients.
const CLIENTS: u16 = 1000;

/// A client that sends numbered commands in order, and records the answers.
struct User {
    client: Client<TestNetwork>,
    sent: u64,
    answers: Vec<(Request, Outcome, Vec<u8>)>,
}

impl User {
    fn new(world: &World, number: u16) -> Self {
        Self::with(world, number, |_| {})
    }
    fn with(world: &World, number: u16, change: impl FnOnce(&mut ClientSettings)) -> Self {
        let network = network(world, number);
        let addresses = network.members.iter().map(|(_, address)| *address).collect();
        let mut settings = ClientSettings::new(GROUP, addresses, u64::from(number) + 7);
        change(&mut settings);
        Self { client: Client::new(settings, network).unwrap(), sent: 0, answers: vec![] }
    }
    fn poll(&mut self, now: Nanos) -> ClientState {
        let answers = &mut self.answers;
        self.client.poll(now, |answer| {
            answers.push((answer.request, answer.outcome, answer.reply.to_vec()));
        });
        self.client.state()
    }
    fn send(&mut self, bytes: usize) {
        let mut command = vec![self.sent as u8; bytes];
        command[..8].copy_from_slice(&self.sent.to_le_bytes());
        if self.client.send(&command).is_ok() {
            self.sent += 1;
        }
    }
    /// Asserts that every command was applied in order, and echoed.
    fn assert_told(&self) {
        assert_eq!(self.answers.len() as u64, self.sent);
        for (number, (_, outcome, reply)) in (0_u64..).zip(&self.answers) {
            assert_eq!(*outcome, Outcome::Applied);
            assert_eq!(reply[..8], number.to_le_bytes());
        }
    }
}

fn network(world: &World, number: u16) -> TestNetwork {
    let members = (0..world.nodes.len() as u16).map(|n| (NodeId(n), address(n))).collect();
    let own = address(CLIENTS + number);
    TestNetwork { own, members, wire: Rc::clone(&world.wire), batch: crate::rig::Batch::default() }
}

/// Partitions a client from these nodes.
fn part(world: &World, client: u16, nodes: &[u16]) {
    let mut wire = world.wire.borrow_mut();
    wire.parted.extend(nodes.iter().map(|node| [address(CLIENTS + client), address(*node)]));
}

fn forwarded(world: &World, node: usize) -> u64 {
    world.nodes[node].core.counters.forwarded
}

/// How much each node's service has applied.
fn applied(world: &World) -> Vec<u64> {
    world.nodes.iter().map(|node| node.core.state.service().seen().count).collect()
}

/// Has each client send `commands` more commands. Returns whether all were answered within `steps`.
fn turn(world: &mut World, users: &mut [User], steps: usize, commands: u64) -> bool {
    let mut left: Vec<_> = users.iter().map(|_| commands).collect();
    world.run(steps, |world| {
        for (user, left) in users.iter_mut().zip(&mut left) {
            if *left > 0 && user.client.unanswered() < 8 {
                let before = user.sent;
                user.send(600);
                *left -= user.sent - before;
            }
            user.poll(world.now);
        }
        left.iter().all(|left| *left == 0) && users.iter().all(|user| user.client.unanswered() == 0)
    })
}

#[test]
fn a_client_that_reaches_one_follower_alone_is_served_through_it() {
    let mut world = World::new(3, Faults::default(), 1);
    world.lead(1);
    part(&world, 0, &[0, 1]);
    let mut user = User::new(&world, 0);
    assert!(world.run(50_000, |world| user.poll(world.now) == ClientState::Open));
    assert_eq!((user.client.node(), user.client.counters().forwarded), (Some(address(2)), 1));
    // Send more than one window, so that flow control updates must pass through the follower too.
    let bytes = 8000;
    while user.sent * bytes < 3 * LANE_WINDOW_BYTES_DEFAULT {
        user.send(bytes as usize);
        world.run(1, |world| user.poll(world.now) == ClientState::Closing);
    }
    assert!(world.run(50_000, |world| {
        user.poll(world.now);
        user.client.unanswered() == 0
    }));
    user.assert_told();
    assert!(world.run(5_000, |world| world.all_applied()));
    assert_eq!(applied(&world), [user.sent; 3]);
    assert_eq!(user.client.counters().lanes, 1, "nothing made it look elsewhere");
    assert!(forwarded(&world, 2) > 0 && forwarded(&world, 0) == 0 && forwarded(&world, 1) == 0);
}

#[test]
fn forwarded_client_returns_to_the_leader_unnoticed_once_it_can_reach_it() {
    for is_keyed in [false, true] {
        let mut world = World::new(3, Faults::default(), 1);
        world.wire.borrow_mut().keyed = is_keyed;
        world.lead(1);
        part(&world, 0, &[0]);
        let mut user = User::new(&world, 0);
        assert!(world.run(50_000, |world| user.poll(world.now) == ClientState::Open));
        let connection = user.client.channel();
        let mut stays_open_until = |world: &mut World, seconds: u64, is_busy: bool| {
            world.run(usize::MAX, |world| {
                if is_busy && world.now.0 % Nanos::SECOND < 2 * Nanos::MILLISECOND {
                    user.send(600);
                }
                assert_eq!(user.poll(world.now), ClientState::Open);
                world.now.0 >= seconds * Nanos::SECOND + 500 * Nanos::MILLISECOND
            });
            (user.client.node() == Some(address(0)), user.client.counters().lanes)
        };
        assert_eq!(stays_open_until(&mut world, 1, true), (false, 1), "asking costs no channel");
        world.wire.borrow_mut().parted.clear();
        assert_eq!(stays_open_until(&mut world, 3, is_keyed), (true, 2));
        assert_eq!(user.client.channel(), connection);
        user.assert_told();
        assert_eq!(applied(&world), [user.sent; 3]);
    }
}

/// A network that states the size of its datagrams, as a socket does.
struct WithPathSize(TestNetwork);

impl Network for WithPathSize {
    fn poll(&mut self) -> usize {
        self.0.poll()
    }
    fn datagram(&self, index: usize) -> (SocketAddr, &[u8]) {
        self.0.datagram(index)
    }
    fn send(&mut self, to: Destination, header: &DatagramHeader, prefix: &[u8], bytes: &[u8]) {
        self.0.send(to, header, prefix, bytes);
    }
    fn body_bytes(&self, prefix: usize) -> usize {
        self.0.body_bytes(prefix)
    }
    fn path_options(&self) -> Option<PathOptions> {
        Some(PathOptions::new(self.body_bytes(0) + size_of::<DatagramHeader>(), false))
    }
    fn send_on_path(
        &mut self,
        path: (Recipients<'_>, usize),
        header: &DatagramHeader,
        prefix: &[u8],
        bytes: &[u8],
    ) {
        self.0.send_on_path(path, header, prefix, bytes);
    }
}

#[test]
fn forwarded_client_returns_only_by_a_path_that_carries_the_datagrams_of_its_channel() {
    for (narrow, returns) in [(address(0), false), (address(CLIENTS), true)] {
        let mut world = World::new(3, Faults::default(), 1);
        world.lead(1);
        world.wire.borrow_mut().narrow.push(narrow);
        part(&world, 0, &[0]);
        let settings = ClientSettings::new(GROUP, (0..3).map(address).collect(), 7);
        let mut client = Client::new(settings, WithPathSize(network(&world, 0))).unwrap();
        assert!(world.run(50_000, |world| {
            client.poll(world.now, |_| {});
            client.state() == ClientState::Open
        }));
        world.wire.borrow_mut().parted.clear();
        if returns {
            // The loss of this command's datagrams makes the channel lower its size.
            client.send(&[0; 4000]).unwrap();
        }
        world.run(usize::MAX, |world| {
            client.poll(world.now, |_| {});
            client.node() == Some(address(0)) || world.now.0 > 1500 * Nanos::MILLISECOND
        });
        assert_eq!((client.node() == Some(address(0)), client.unanswered()), (returns, 0));
    }
}

#[test]
fn commands_in_flight_during_the_return_to_the_leader_are_applied_once() {
    let mut moved_commands = 0;
    for seed in 0..3 {
        let faults = Faults { loss: 3, duplicate: 3, reorder_ns: 100_000 };
        let mut world = World::new(3, faults, seed);
        world.lead(1);
        part(&world, 0, &[0]);
        let mut users = [User::new(&world, 0)];
        assert!(turn(&mut world, &mut users, 50_000, 10));
        world.wire.borrow_mut().parted.clear();
        let [user] = &mut users;
        let has_returned = |user: &User| user.client.node() == Some(address(0));
        let mut refusals = 0;
        world.run(usize::MAX, |world| {
            // The client sends while the leader's answers to its question are on their way.
            let before = refusals;
            refusals = world.nodes[0].core.counters.unknown_session_refusals;
            if refusals > before {
                user.send(600);
            }
            user.poll(world.now);
            has_returned(user) || world.now.0 > 4 * Nanos::SECOND
        });
        assert!(has_returned(user), "seed {seed}");
        moved_commands += user.client.unanswered();
        assert!(turn(&mut world, &mut users, 50_000, 10));
        users[0].assert_told();
        assert!(world.run(50_000, |world| world.all_applied()));
        assert_eq!(applied(&world), [users[0].sent; 3], "seed {seed}");
    }
    assert!(moved_commands > 0);
}

#[test]
fn client_is_redirected_unless_it_needs_and_wants_forwarding() {
    let mut world = World::new(3, Faults::default(), 2);
    world.lead(1);
    let mut direct = User::new(&world, 0);
    assert!(world.run(50_000, |world| direct.poll(world.now) == ClientState::Open));
    assert_eq!(direct.client.node(), Some(address(0)));
    let mut wary = User::with(&world, 1, |settings| settings.forward_after_ns = u64::MAX);
    part(&world, 1, &[0]);
    assert!(!world.run(50_000, |world| wary.poll(world.now) == ClientState::Open));
    assert_eq!((forwarded(&world, 1), forwarded(&world, 2)), (0, 0));
}

#[test]
fn forwarded_client_survives_failures_of_leaders_and_forwarders() {
    for seed in 0..4 {
        let faults = Faults { loss: 3, duplicate: 3, reorder_ns: 100_000 };
        let mut world = World::new(3, faults, seed);
        world.wire.borrow_mut().keyed = seed % 2 == 1;
        world.lead(1);
        // Two clients use the same follower, so the leader sees them at one address.
        let mut users = [User::new(&world, 0), User::new(&world, 1)];
        for number in [0, 1] {
            part(&world, number, &[0]);
        }
        assert!(turn(&mut world, &mut users, 50_000, 50));
        // The clients can reach some of the following leaders, and not others.
        for (leader, term) in [(1, 2), (0, 3), (2, 4), (0, 5)] {
            // Commands in flight during the leader change are applied once.
            turn(&mut world, &mut users, 40, 50);
            // As after a real election, the next leader must have every committed entry.
            assert!(world.run(50_000, |world| {
                let committed = world.nodes.iter().map(|node| node.core.commit.0).max();
                Some(world.nodes[usize::from(leader)].core.log.tail().position) >= committed
            }));
            world.led_by(leader, term);
            assert!(turn(&mut world, &mut users, 100_000, 50), "seed {seed}, term {term}");
            assert!(world.run(50_000, |world| world.all_at(leader)), "seed {seed}, term {term}");
        }
        // The forwarding node goes silent twice, and misses less than the leader's hot log holds.
        for _ in 0..2 {
            let forwarder = users[0].client.node().expect("it has a lane");
            assert_ne!(forwarder, address(0));
            world.wire.borrow_mut().cut_off = vec![forwarder];
            assert!(turn(&mut world, &mut users, 100_000, 10), "seed {seed}");
            let next = users[0].client.node().expect("through the other one");
            assert!(next != forwarder && next != address(0), "seed {seed}: {next}");
            world.wire.borrow_mut().cut_off.clear();
            assert!(world.run(50_000, |world| world.all_at(0)), "seed {seed}");
        }
        let total: u64 = users.iter().map(|user| user.sent).sum();
        assert!(total >= 2 * 270, "seed {seed}: {total}");
        for user in &users {
            user.assert_told();
            let counters = user.client.counters();
            assert!(counters.forwarded >= 3, "seed {seed}: {counters:?}");
        }
        assert!(world.run(50_000, |world| world.all_applied()), "seed {seed}");
        assert_eq!(applied(&world), [total; 3], "seed {seed}: each once, on every node");
        world.assert_equal_logs();
    }
}

#[test]
fn datagrams_of_a_deposed_leader_are_not_forwarded() {
    let mut world = World::new(3, Faults::default(), 5);
    world.lead(1);
    part(&world, 0, &[0, 1]);
    let mut user = User::new(&world, 0);
    assert!(world.run(50_000, |world| user.poll(world.now) == ClientState::Open));
    let session = user.client.session().expect("it is open").0;
    let channel = world.nodes[0].core.channel_of(user.client.session().expect("open"));
    let channel =
        ChannelHeader { session: session.into(), epoch: channel.expect("it has one").into() };
    world.run(5_000, |_| false);
    let say = |world: &mut World, term: u32, from: u16| {
        let before = forwarded(world, 2);
        let members = (0..3).map(|n| (NodeId(n), address(n))).collect();
        let (own, wire) = (address(from), Rc::clone(&world.wire));
        let mut network = TestNetwork { own, members, wire, batch: crate::rig::Batch::default() };
        let node = Some(NodeId(from));
        let mut header = DatagramHeader::new(DatagramKind::Data, GROUP, node, leadership(term));
        header.flags = FLAG_LANE;
        header.position = (1_u64 << 40).into();
        network.send(Destination::Address(address(2)), &header, channel.as_bytes(), &[7; 32]);
        // The client is not polled, so its channel carries only heartbeats.
        let stale = world.nodes[2].core.counters.dropped_stale;
        world.run(2, |_| false);
        (forwarded(world, 2) > before, world.nodes[2].core.counters.dropped_stale > stale)
    };
    assert_eq!(say(&mut world, 1, 0), (true, false), "of its leader, in its term");
    assert_eq!(say(&mut world, 1, 1), (false, true), "of another node");
    world.nodes[2].order(quorate_base::link::ControlToCore::Fence(leadership(2)));
    world.nodes[2].order(quorate_base::link::ControlToCore::Follow {
        leadership: leadership(2),
        leader: NodeId(0),
    });
    world.run(1, |_| false);
    assert!(!say(&mut world, 1, 0).0, "the term is over");
    assert!(!say(&mut world, 2, 0).0, "and so are the routes of it");
}

/// Sends a new client's hello to a node, and returns the answer that arrives within three steps.
fn hello(
    world: &mut World,
    client: &mut TestNetwork,
    nonce: u64,
    flags: u8,
    to: u16,
) -> Option<DatagramKind> {
    let mut header = DatagramHeader::new(DatagramKind::Hello, GROUP, None, Leadership::default());
    header.flags = flags;
    header.position = ID_BIT.into();
    let hello = HelloBody {
        nonce: nonce.into(),
        session: 0.into(),
        epoch: 1.into(),
        timeout: Nanos::SECOND.into(),
    };
    client.send(Destination::Address(address(to)), &header, &[], hello.as_bytes());
    let mut answer = None;
    world.run(3, |_| {
        for index in 0..client.poll() {
            let (from, bytes) = client.datagram(index);
            let (_, kind, _) = parse(bytes, GROUP).expect("a node's");
            // Answers to other clients' forwarded hellos may arrive at the same time.
            if from == address(to) && answer != Some(DatagramKind::Redirect) {
                answer = Some(kind);
            }
        }
        false
    });
    answer
}

#[test]
fn clients_beyond_the_route_limit_are_redirected() {
    let mut world = World::new(3, Faults::default(), 6);
    world.lead(1);
    world.run(1000, |world| world.all_applied());
    let mut outsider = network(&world, 0);
    let mut shown = |world: &mut World, nonce, flags, to| {
        hello(world, &mut outsider, nonce, flags, to) == Some(DatagramKind::Redirect)
    };
    assert!(shown(&mut world, 1, 0, 2), "who does not ask for it is shown to the leader");
    assert_eq!(forwarded(&world, 2), 0);
    for nonce in 1..=ROUTES_MAX as u64 {
        assert!(!shown(&mut world, nonce, FLAG_FORWARD, 2), "{nonce}");
    }
    assert!(forwarded(&world, 2) >= ROUTES_MAX as u64);
    assert!(shown(&mut world, 1 << 32, FLAG_FORWARD, 2), "one too many");
    assert!(!shown(&mut world, 1 << 32, FLAG_FORWARD, 1), "and another node has room");
}

#[test]
fn follower_answers_a_hello_at_once_while_the_leader_is_silent() {
    let mut world = World::new(3, Faults::default(), 6);
    world.lead(1);
    world.run(1000, |world| world.all_applied());
    let mut client = network(&world, 0);
    world.wire.borrow_mut().cut_off.push(address(0));
    let redirect = Some(DatagramKind::Redirect);
    assert_eq!(hello(&mut world, &mut client, 1, 0, 2), redirect, "it still follows");
    let timeout = world.nodes[2].core.settings.leader_timeout_ns;
    let given_up = world.now.plus(2 * timeout);
    assert!(world.run(usize::MAX, |world| world.now > given_up));
    for nonce in 2..20 {
        let answer = hello(&mut world, &mut client, nonce, 0, 2);
        assert_eq!(answer, Some(DatagramKind::Refuse), "it knows no leader, and says so");
    }
    assert_eq!(world.nodes[2].core.counters.no_quorum_refusals, 18);
}
