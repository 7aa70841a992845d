use std::net::UdpSocket;
use std::time::{Duration, Instant};

use super::*;
use crate::net::faults::FaultSettings;
use crate::net::udp::{UdpNetwork, UdpSettings};
use quorate_base::limits::DATAGRAM_BYTES_DEFAULT;
use quorate_transport::auth::keys::{Key, SECRET_BYTES};
use quorate_transport::stream::network::Network;

const GROUP: GroupId = GroupId(7);
const PATIENCE: Duration = Duration::from_secs(20);
const BODY: &[u8] = &[b'x'; 40];

fn keys(mode: Encryption) -> Keyring {
    let mut keys = Keyring::default();
    for kind in KeyKind::ALL {
        keys.add(Key::new(kind, 1, [1 + kind as u8; SECRET_BYTES])).unwrap();
    }
    keys.set_encryption(mode);
    keys
}

fn socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

fn open(settings: &UdpSettings, mode: Encryption) -> UdpNetwork {
    let mut network = UdpNetwork::open(settings).unwrap();
    network.set_guard(Authenticator::new(GROUP, Some(keys(mode)), 0, None));
    network
}

/// The settings of node 0, whose other members are these sockets.
fn node_settings(peers: &[&UdpSocket]) -> UdpSettings {
    let own = socket().local_addr().unwrap();
    let addresses = [own].into_iter().chain(peers.iter().map(|peer| peer.local_addr().unwrap()));
    UdpSettings::node(NodeId(0), (0..).map(NodeId).zip(addresses).collect()).unwrap()
}

fn client(node: &UdpNetwork, mode: Encryption) -> (UdpNetwork, Destination) {
    let address = node.local_address().unwrap();
    let settings = UdpSettings::client(vec![(NodeId(0), address)], "127.0.0.1:0".parse().unwrap());
    (open(&settings, mode), Destination::Address(address))
}

fn header(kind: DatagramKind, node: Option<u16>) -> DatagramHeader {
    let header = DatagramHeader::new(kind, GROUP, node.map(NodeId), Leadership::default());
    DatagramHeader { key_id: 1, counter: 1.into(), ..header }
}

/// Polls until `count` datagrams have arrived in total. Returns the bodies of the admitted ones.
fn receive(network: &mut UdpNetwork, count: u64) -> Vec<Vec<u8>> {
    let (deadline, mut bodies) = (Instant::now() + PATIENCE, Vec::new());
    while network.counters().datagrams_received < count {
        assert!(Instant::now() < deadline, "{:?}", network.counters());
        for index in 0..network.poll() {
            bodies.push(network.datagram(index).1[DATAGRAM_HEADER_BYTES..].to_vec());
        }
    }
    bodies
}

#[test]
fn members_get_one_ciphertext_that_fits_the_path() {
    let (one, two) = (socket(), socket());
    let mut node = open(&node_settings(&[&one, &two]), Encryption::Required);
    let mut cipher = Cipher::new(GROUP, Port::Client, &keys(Encryption::Off));
    let log: Vec<u8> = (0..5000_u32).map(|n| (n % 251) as u8).collect();
    for size in [DATAGRAM_BYTES_DEFAULT, 512] {
        let path = (Recipients::Destination(Destination::Members), size);
        node.send_on_path(path, &header(DatagramKind::Data, Some(0)), &[], &log);
        let mut received = Vec::new();
        while received.len() < log.len() {
            let [mut first, second] = [&one, &two].map(|socket| {
                let mut buffer = [0; 2048];
                let length = socket.recv(&mut buffer).unwrap();
                buffer[..length].to_vec()
            });
            assert_eq!(first, second);
            let text = cipher.decrypt(&mut first, || Nanos(0)).unwrap().plaintext;
            received.extend_from_slice(&first[text][DATAGRAM_HEADER_BYTES..]);
            assert!(first.len() == size || (first.len() < size && received.len() == log.len()));
        }
        assert_eq!(received, log);
    }
}

#[test]
fn node_refuses_replays_plain_datagrams_and_clients_that_pose_as_nodes() {
    let peer = socket();
    let mut node = open(&node_settings(&[&peer]), Encryption::Required);
    let mut cipher = Cipher::new(GROUP, Port::Data(NodeId(1)), &keys(Encryption::Off));
    let text = |counter: u64| {
        let header = header(DatagramKind::Data, Some(1));
        [DatagramHeader { counter: counter.into(), ..header }.as_bytes(), BODY].concat()
    };
    let good = cipher.encrypted(KeyKind::Group, &text(1));
    let posing = cipher.encrypted(KeyKind::Client, &text(2));
    let mac = keys(Encryption::Off).signer(KeyKind::Group).unwrap().highway_hash(&[&text(3)]);
    let plain = [text(3), mac.to_le_bytes().to_vec()].concat();
    for datagram in [&good, &good, &posing, &plain] {
        peer.send_to(datagram, node.local_address().unwrap()).unwrap();
    }
    assert_eq!(receive(&mut node, 4), [BODY]);
    assert_eq!(node.counters().refused, [1, 0, 1, 1]);
}

#[test]
fn client_starts_encrypting_after_a_notice_and_never_goes_back() {
    let mut node = open(&node_settings(&[]), Encryption::Required);
    let ((mut client, to), hello) =
        (client(&node, Encryption::Off), header(DatagramKind::Hello, None));
    client.send(to, &hello, &[], BODY);
    assert!(receive(&mut node, 1).is_empty());
    assert!(receive(&mut client, 1).is_empty() && client.encrypts());
    assert!(node.counters().bytes_sent < client.counters().bytes_sent, "no amplification");
    client.send(to, &hello, &[], BODY);
    assert_eq!(receive(&mut node, 2), [BODY]);

    node.set_guard(Authenticator::new(GROUP, Some(keys(Encryption::Off)), 0, None));
    let back = Destination::Address(client.local_address().unwrap());
    node.send(back, &header(DatagramKind::Welcome, Some(0)), &[], BODY);
    assert!(receive(&mut client, 2).is_empty() && client.encrypts());
}

#[test]
fn client_ignores_a_notice_from_an_address_that_it_has_not_asked() {
    let (mut client, _) = client(&open(&node_settings(&[]), Encryption::Off), Encryption::Off);
    let mut cipher = Cipher::new(GROUP, Port::Data(NodeId(0)), &keys(Encryption::Off));
    let notice = cipher.encrypted(KeyKind::Client, &[]);
    socket().send_to(&notice, client.local_address().unwrap()).unwrap();
    assert!(receive(&mut client, 1).is_empty() && !client.encrypts());
}

#[test]
fn node_that_would_answer_in_clear_text_refuses_an_encrypting_client() {
    for mode in [Encryption::Off, Encryption::BetweenNodes] {
        let mut node = open(&node_settings(&[]), mode);
        let (mut client, to) = client(&node, Encryption::Required);
        client.send(to, &header(DatagramKind::LocalQuery, None), &[], BODY);
        assert!(receive(&mut node, 1).is_empty());
        assert!(receive(&mut client, 1).is_empty());
        assert_eq!(client.counters().refused, [1, 0, 0, 0]);
    }
}

#[test]
fn duplicated_datagram_is_decrypted_once() {
    let peer = socket();
    let faults = Some(FaultSettings { duplicate: 1.0, ..FaultSettings::default() });
    let mut node = open(&UdpSettings { faults, ..node_settings(&[&peer]) }, Encryption::Off);
    let mut cipher = Cipher::new(GROUP, Port::Data(NodeId(1)), &keys(Encryption::Off));
    let text = [header(DatagramKind::Data, Some(1)).as_bytes(), BODY].concat();
    peer.send_to(&cipher.encrypted(KeyKind::Group, &text), node.local_address().unwrap()).unwrap();
    assert_eq!(receive(&mut node, 1), [BODY]);
    assert_eq!(node.counters().refused, [0, 0, 0, 1]);
}
