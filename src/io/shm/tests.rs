//! A node's and a client's network on loopback, polled by the test.

use core::net::SocketAddr;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::{Duration, Instant};

use socket2::Socket;
use zerocopy::{FromBytes, IntoBytes};

use super::broker::CLIENTS_MAX;
use super::handshake::{self, Offer};
use super::node::IDLE_POLLS;
use super::rings::{RING_BYTES, Rings};
use crate::net::faults::FaultSettings;
use crate::net::udp::{UdpNetwork, UdpSettings};
use crate::wake::{Woke, parking};
use quorate_base::limits::DATAGRAM_BYTES_MAX;
use quorate_base::link::NoWake;
use quorate_base::types::{GroupId, Leadership, Nanos, NodeId};
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::auth::keys::{Key, KeyKind, Keyring, SECRET_BYTES};
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind, FLAG_LANE};
use quorate_transport::stream::network::{Destination, Network};

const GROUP: GroupId = GroupId(7);
const LANE: [u8; 16] = [1; 16];
const KEY: u8 = 1;

fn guard(secret: u8) -> Authenticator {
    let mut keys = Keyring::default();
    keys.add(Key::new(KeyKind::Client, 1, [secret; SECRET_BYTES])).unwrap();
    Authenticator::new(GROUP, Some(keys), 0, None)
}

fn header(kind: DatagramKind, flags: u8) -> DatagramHeader {
    DatagramHeader { flags, ..DatagramHeader::new(kind, GROUP, None, Leadership::default()) }
}

fn node_with(faults: Option<FaultSettings>) -> UdpNetwork {
    let bind: SocketAddr = "127.0.0.1:0".parse().unwrap();
    let members = vec![(NodeId(0), "127.0.0.1:1".parse().unwrap())];
    let settings = UdpSettings { bind, faults, ..UdpSettings::node(NodeId(0), members).unwrap() };
    let mut node = UdpNetwork::open(&settings).unwrap();
    node.set_guard(guard(KEY));
    node.serve_shared_memory(GROUP, Arc::new(NoWake)).unwrap();
    node
}

fn client(secret: u8) -> UdpNetwork {
    let settings = UdpSettings::client(Vec::new(), "127.0.0.1:0".parse().unwrap());
    let mut client = UdpNetwork::open(&settings).unwrap();
    client.set_guard(guard(secret));
    client.set_shared_memory(true);
    client
}

fn send(from: &mut UdpNetwork, to: &UdpNetwork, bytes: &[u8]) {
    let to = Destination::Address(to.local_address().unwrap());
    from.send(to, &header(DatagramKind::Data, FLAG_LANE), &LANE, bytes);
}

/// The position and payload of each data datagram of one poll.
fn receive(network: &mut UdpNetwork) -> Vec<(u64, Vec<u8>)> {
    let count = network.poll();
    let data = |index| {
        let (header, body) = DatagramHeader::ref_from_prefix(network.datagram(index).1).unwrap();
        let is_data = header.kind == DatagramKind::Data as u8;
        is_data.then(|| (header.position.get(), body[LANE.len()..].to_vec()))
    };
    (0..count).filter_map(data).collect()
}

fn until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !done() {
        assert!(Instant::now() < deadline, "waiting until {what}");
        std::thread::sleep(Duration::from_micros(500));
    }
}

fn attach(node: &mut UdpNetwork, client: &mut UdpNetwork) {
    until("the client is attached", || {
        send(client, node, b"first");
        let _ = (node.poll(), client.poll());
        client.shared_memory().peers == 1
    });
    while node.poll() > 0 {}
}

fn attached() -> (UdpNetwork, UdpNetwork) {
    let (mut node, mut client) = (node_with(None), client(KEY));
    attach(&mut node, &mut client);
    (node, client)
}

fn assert_stays_on_udp(node: &mut UdpNetwork, client: &mut UdpNetwork) {
    for _ in 0..100 {
        send(client, node, b"first");
        let _ = (node.poll(), client.poll());
        assert_eq!((node.shared_memory().peers, client.shared_memory().peers), (0, 0));
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn signed(secret: u8, mut header: DatagramHeader, body: &[u8]) -> Vec<u8> {
    let mut guard = guard(secret);
    guard.number(&mut header);
    [header.as_bytes(), &LANE, body, guard.tag(&header, [&LANE, body]).as_bytes()].concat()
}

/// A client that follows the handshake by hand, so that it can misbehave afterwards.
struct Manual {
    udp: UdpSocket,
    offer: Offer,
    listener: Socket,
}

impl Manual {
    fn new() -> Self {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let offer = Offer::new(udp.local_addr().unwrap().port(), false);
        Self { udp, offer, listener: offer.listen().unwrap() }
    }

    fn offer(&self, node: &UdpNetwork) {
        let offer = signed(KEY, header(DatagramKind::Heartbeat, FLAG_LANE), self.offer.as_bytes());
        self.udp.send_to(&offer, node.local_address().unwrap()).unwrap();
    }

    fn attach(&self, node: &mut UdpNetwork) -> (Rings, Socket) {
        self.offer(node);
        let mut connection = None;
        until("the node connects", || {
            node.poll();
            connection = self.listener.accept().ok();
            connection.is_some()
        });
        let ((connection, _), (rings, file)) = (connection.unwrap(), Rings::create().unwrap());
        assert_eq!(self.offer.is_answered_by(&connection), Some(true));
        handshake::send_file(&connection, &self.offer, &file).unwrap();
        until("the node has the rings", || node.poll() == 0 && rings.has_peer());
        (rings, connection)
    }
}

#[test]
fn polling_peers_exchange_datagrams_without_send_calls() {
    let (mut node, mut client) = attached();
    let calls = |node: &UdpNetwork, client: &UdpNetwork| {
        (node.counters().send_calls, client.counters().send_calls)
    };
    let (before, receives) = (calls(&node, &client), client.counters().receive_calls);
    let started = Instant::now();
    for round in 0..1_000_u32 {
        let bytes = round.to_le_bytes().to_vec();
        send(&mut client, &node, &bytes);
        assert_eq!(receive(&mut node), [(0, bytes.clone())]);
        assert_eq!(node.datagram(0).0, client.local_address().unwrap());
        send(&mut node, &client, &bytes);
        assert_eq!(receive(&mut client), [(0, bytes)]);
    }
    assert_eq!(calls(&node, &client), before);
    let checks = started.elapsed().as_micros() as u64 / 500 + 3;
    assert!(client.counters().receive_calls - receives <= checks);
}

#[test]
fn a_doorbell_wakes_either_side() {
    let (mut one, mut two) = attached();
    let (parker, _waker) = parking().unwrap();
    for _ in 0..4 {
        assert!(!one.waits());
        send(&mut two, &one, b"wake up");
        assert_eq!(parker.sleep(one.descriptors(), Some(30 * Nanos::SECOND)), Woke::Descriptor);
        assert_eq!(receive(&mut one), [(0, b"wake up".to_vec())]);
        send(&mut two, &one, b"before the sleep");
        assert!(one.waits());
        assert_eq!(receive(&mut one).len(), 1);
        core::mem::swap(&mut one, &mut two);
    }
    assert_eq!((one.shared_memory().peers, two.shared_memory().peers), (1, 1));
}

#[test]
fn an_idle_client_is_not_scanned_until_it_sends() {
    let (mut node, mut client) = attached();
    assert_eq!(node.scanned_rings(), 1);
    (0..=IDLE_POLLS).for_each(|_| assert_eq!(node.poll(), 0));
    assert_eq!(node.scanned_rings(), 0);
    send(&mut client, &node, b"again");
    until("it arrives", || receive(&mut node) == [(0, b"again".to_vec())]);
    assert_eq!(node.scanned_rings(), 1);
}

#[test]
fn what_does_not_fit_in_the_ring_goes_by_udp() {
    let (mut node, mut client) = attached();
    let bytes: Vec<u8> = (0..RING_BYTES + 20_000).map(|n| (n % 251) as u8).collect();
    send(&mut node, &client, &bytes);
    let mut parts = Vec::new();
    until("all has arrived", || {
        parts.extend(receive(&mut client));
        parts.iter().map(|part| part.1.len()).sum::<usize>() >= bytes.len()
    });
    parts.sort();
    assert!(parts.iter().all(|(at, part)| bytes[*at as usize..].starts_with(part)));
    assert_eq!(parts.into_iter().flat_map(|part| part.1).collect::<Vec<_>>(), bytes);
    assert!(client.shared_memory().datagrams_received > 0);
}

#[test]
fn the_largest_udp_datagram_stays_whole_in_the_rings() {
    let (mut node, mut client) = attached();
    client.set_datagram_bytes(DATAGRAM_BYTES_MAX);
    let bytes = vec![7; client.body_bytes(LANE.len())];
    let before = node.shared_memory().datagrams_received;
    send(&mut client, &node, &bytes);
    assert_eq!(receive(&mut node), [(0, bytes)]);
    assert_eq!(node.shared_memory().datagrams_received, before + 1);
}

#[test]
fn the_last_datagram_of_a_peer_that_left_is_delivered() {
    let (mut node, mut client) = attached();
    send(&mut client, &node, b"last");
    drop(client);
    let mut received = Vec::new();
    until("the rings are released", || {
        received.extend(receive(&mut node));
        node.shared_memory().peers == 0
    });
    assert_eq!(received, [(0, b"last".to_vec())]);

    let (mut node, mut client) = attached();
    send(&mut node, &client, b"last");
    drop(node);
    std::thread::sleep(Duration::from_millis(1));
    assert_eq!(receive(&mut client), [(0, b"last".to_vec())]);
    assert_eq!(client.shared_memory().peers, 0);
}

#[test]
fn an_attached_client_still_talks_to_other_nodes_by_udp() {
    let ((_node, mut client), mut other) = (attached(), node_with(None));
    send(&mut client, &other, b"probe");
    until("it arrives", || receive(&mut other) == [(0, b"probe".to_vec())]);
    send(&mut other, &client, b"answer");
    until("it is answered", || receive(&mut client) == [(0, b"answer".to_vec())]);
    assert_eq!((client.shared_memory().peers, other.shared_memory().peers), (1, 0));
}

#[test]
fn a_hello_ends_the_rings_of_its_address() {
    let (mut node, manual) = (node_with(None), Manual::new());
    let (rings, _connection) = manual.attach(&mut node);
    let hello = signed(KEY, header(DatagramKind::Hello, 0), &[]);
    manual.udp.send_to(&hello, node.local_address().unwrap()).unwrap();
    until("the rings are released", || node.poll() == 0 && !rings.has_peer());
}

#[test]
fn a_wrong_key_or_injected_faults_mean_no_rings() {
    let mut node = node_with(None);
    assert_stays_on_udp(&mut node, &mut client(KEY + 1));
    assert!(node.counters().refused.iter().sum::<u64>() > 100);
    assert_stays_on_udp(&mut node_with(Some(FaultSettings::default())), &mut client(KEY));
}

#[test]
fn offers_of_another_group_or_through_a_proxy_are_ignored() {
    let (mut node, ignored) = (node_with(None), Manual::new());
    let (to, offer) = (node.local_address().unwrap(), ignored.offer.as_bytes());
    let own = header(DatagramKind::Heartbeat, FLAG_LANE);
    let foreign = DatagramHeader { group: 8.into(), ..own };
    ignored.udp.send_to(&[foreign.as_bytes(), &LANE, offer].concat(), to).unwrap();
    UdpSocket::bind("127.0.0.1:0").unwrap().send_to(&signed(KEY, own, offer), to).unwrap();
    // Offers are served in order.
    Manual::new().attach(&mut node);
    assert!(ignored.listener.accept().is_err());
}

#[test]
fn anything_but_an_authentic_channel_datagram_closes_the_rings() {
    let (mut node, mut bystander) = attached();
    let wrong_key = signed(KEY + 1, header(DatagramKind::Data, FLAG_LANE), b"x");
    let no_channel = signed(KEY, header(DatagramKind::Hello, 0), b"x");
    for garbage in [wrong_key, no_channel, vec![0xff; 3], vec![0xff; DATAGRAM_BYTES_MAX + 1]] {
        let (mut rings, connection) = Manual::new().attach(&mut node);
        assert!(rings.write(&garbage));
        assert_eq!((node.poll(), node.shared_memory().peers), (0, 1));
        until("the client is told", || handshake::has_ended(&connection));
    }
    assert_eq!(node.counters().receive_failures, 4);
    send(&mut bystander, &node, b"unharmed");
    until("it arrives", || receive(&mut node) == [(0, b"unharmed".to_vec())]);
}

#[test]
fn a_flooding_client_does_not_starve_another() {
    let mut node = node_with(None);
    let (mut flooder, _connection) = Manual::new().attach(&mut node);
    let mut quiet = client(KEY);
    attach(&mut node, &mut quiet);
    let flood = signed(KEY, header(DatagramKind::Data, FLAG_LANE), b"flood");
    send(&mut quiet, &node, b"quiet");
    let mut received = Vec::new();
    for _ in 0..2 {
        while flooder.write(&flood) {}
        received.extend(receive(&mut node));
    }
    assert!(received.len() > 256 && received.contains(&(0, b"quiet".to_vec())));
}

#[test]
fn clients_beyond_the_limit_use_udp_until_a_slot_is_free() {
    let mut node = node_with(None);
    // The UDP sockets stay open: a client that reused a port would replace its earlier owner.
    let clients: Vec<_> = (0..CLIENTS_MAX).map(|_| Manual::new()).collect();
    let mut held: Vec<_> = clients.iter().map(|client| client.attach(&mut node)).collect();
    let mut late = client(KEY);
    for _ in 0..50 {
        send(&mut late, &node, b"by UDP");
        until("it arrives", || receive(&mut node).len() == 1);
        assert_eq!((late.poll(), late.shared_memory().peers), (0, 0));
    }
    assert_eq!(node.shared_memory().peers, CLIENTS_MAX as u64);
    held.pop();
    attach(&mut node, &mut late);
}

#[test]
fn callers_without_the_secret_get_no_file_and_do_not_keep_the_node_out() {
    let (node, mut client) = (UdpSocket::bind("127.0.0.1:0").unwrap(), client(KEY));
    let to = Destination::Address(node.local_addr().unwrap());
    client.send(to, &header(DatagramKind::Data, FLAG_LANE), &LANE, b"first");
    let mut datagram = [0; 256];
    let length = node.recv(&mut datagram).unwrap();
    let offer = Offer::parse(&datagram[..length - 8]).unwrap();
    assert!(offer.listen().is_err(), "the client took the name before it sent it");
    let impostors = [(); 3].map(|()| offer.with_wrong_secret().connect().unwrap());
    let real = offer.connect().unwrap();
    until("the file arrives", || {
        client.poll() == 0 && handshake::receive_file(&real, &offer).is_ok()
    });
    assert!(impostors.iter().all(|impostor| handshake::receive_file(impostor, &offer).is_err()));
}

#[test]
fn a_program_that_sleeps_on_the_descriptors_by_itself_gets_udp() {
    let (mut node, mut client) = attached();
    let (parker, _waker) = parking().unwrap();
    let socket = client.descriptors().next().unwrap().try_clone_to_owned().unwrap();
    for _ in 0..3 {
        send(&mut node, &client, b"reply");
        let socket = core::iter::once(std::os::fd::AsFd::as_fd(&socket));
        assert_eq!(parker.sleep(socket, Some(30 * Nanos::SECOND)), Woke::Descriptor);
        assert_eq!(receive(&mut client).len(), 1);
    }
    send(&mut client, &node, b"by UDP");
    until("the rings are released", || node.poll() == 0 && node.shared_memory().peers == 0);
    assert_stays_on_udp(&mut node, &mut client);
}

#[test]
fn mutual_handshake_refuses_the_file_of_whoever_has_taken_the_name() {
    let offer = Offer::new(1, true);
    let listener = offer.listen().unwrap();
    for (sender, is_taken) in [(offer.with_wrong_secret(), false), (offer, true)] {
        let node = offer.connect().unwrap();
        let (connection, _) = listener.accept().unwrap();
        assert_eq!(offer.is_answered_by(&connection), Some(true));
        handshake::send_file(&connection, &sender, &Rings::create().unwrap().1).unwrap();
        assert_eq!(handshake::receive_file(&node, &offer).is_ok(), is_taken);
    }
    assert!(!offer.is_from("127.0.0.1:1".parse().unwrap()), "it came under the shared key");
}
