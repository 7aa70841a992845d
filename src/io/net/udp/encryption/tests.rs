use std::net::UdpSocket;
use std::num::NonZeroU8;
use std::time::{Duration, Instant};

use super::*;
use crate::net::cipher::short::is_short;
use crate::net::cipher::suite::{Suite, credential_secret};
use crate::net::cipher::{Cipher, Port};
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
fn node_encrypts_to_an_encrypting_client_in_every_mode() {
    for mode in [Encryption::Off, Encryption::BetweenNodes] {
        let mut node = open(&node_settings(&[]), mode);
        let (mut client, to) = client(&node, Encryption::Required);
        let back = Destination::Address(client.local_address().unwrap());
        client.send(to, &header(DatagramKind::LocalQuery, None), &[], BODY);
        assert_eq!(receive(&mut node, 1), [BODY]);
        node.send(back, &header(DatagramKind::LocalAnswer, Some(0)), &[], BODY);
        assert_eq!(receive(&mut client, 1), [BODY]);

        // The address gets a new owner, who does not encrypt.
        client.set_guard(Authenticator::new(GROUP, Some(keys(Encryption::Off)), 0, None));
        client.send(to, &header(DatagramKind::LocalQuery, None), &[], BODY);
        assert_eq!(receive(&mut node, 2), [BODY]);
        node.send(back, &header(DatagramKind::LocalAnswer, Some(0)), &[], BODY);
        assert!(receive(&mut client, 2) == [BODY] && !client.encrypts());
    }
}

fn finalized(settings: &UdpSettings) -> UdpNetwork {
    let mut keys = keys(Encryption::Required);
    keys.identity_mut().add(1, [9; SECRET_BYTES]).unwrap();
    keys.set_short_envelope(true);
    let mut network = UdpNetwork::open(settings).unwrap();
    network.set_guard(Authenticator::new(GROUP, Some(keys), 0, None));
    network
}

fn next(socket: &UdpSocket) -> Vec<u8> {
    let mut buffer = [0; 2048];
    let length = socket.recv(&mut buffer).unwrap();
    buffer[..length].to_vec()
}

#[test]
fn peer_gets_aegis_only_while_it_offers_that() {
    for (port, kind, datagram_kind) in [
        (Port::Data(NodeId(1)), KeyKind::Group, DatagramKind::Data),
        (Port::Client, KeyKind::Client, DatagramKind::LocalQuery),
    ] {
        for is_finalized in [false, true] {
            let peer = socket();
            let is_member = kind == KeyKind::Group;
            let members = [&peer];
            let settings = node_settings(&members[..usize::from(is_member)]);
            let mut node = if is_finalized {
                finalized(&settings)
            } else {
                open(&settings, Encryption::Required)
            };
            let mut cipher = Cipher::new(GROUP, port, &keys(Encryption::Off));
            for (count, offer) in (1..).zip([Suite::Aes256Gcm, Suite::Aegis128L, Suite::Aes256Gcm])
            {
                let sent = DatagramHeader {
                    counter: count.into(),
                    ..header(datagram_kind, is_member.then_some(1))
                };
                cipher.set_offer(offer);
                peer.send_to(
                    &cipher.encrypted(kind, sent.as_bytes()),
                    node.local_address().unwrap(),
                )
                .unwrap();
                assert_eq!(receive(&mut node, count).len(), 1);
                node.send(
                    Destination::Address(peer.local_addr().unwrap()),
                    &header(datagram_kind, Some(0)),
                    &[],
                    BODY,
                );
                let expected = is_finalized && offer.min(Suite::of_host()) != Suite::Aes256Gcm;
                assert_eq!(is_short(&next(&peer)), expected, "{port:?} {offer:?}");
            }
        }
    }
}

#[test]
fn forwarded_datagram_is_hidden_from_holders_of_the_client_key() {
    let peer = socket();
    let mut node = finalized(&node_settings(&[&peer]));
    node.send(
        Destination::Address(peer.local_addr().unwrap()),
        &header(DatagramKind::Hello, None),
        &[],
        BODY,
    );
    assert_eq!(next(&peer)[3], KeyKind::Group as u8);
}

#[test]
fn two_credentials_at_one_address_are_two_peers() {
    let mut node = finalized(&node_settings(&[]));
    let (mut client, to) = client(&node, Encryption::Off);
    let own_key = |id| {
        let keys = Keyring::of_credential(
            id,
            NonZeroU8::MIN,
            credential_secret(&[9; SECRET_BYTES], GROUP, id),
        );
        Authenticator::new(GROUP, Some(keys), 0, None)
    };
    let senders = [1, 2].map(|id| {
        client.set_guard(own_key(id));
        client.send(to, &header(DatagramKind::LocalQuery, None), &[], BODY);
        assert_eq!(receive(&mut node, id), [BODY]);
        node.datagram(0).0
    });
    assert_eq!(senders.map(|sender| node.credential_of(sender)), [Some(1), Some(2)]);
    assert_eq!(node.credential_of(client.local_address().unwrap()), None);
    for (count, sender) in (1..).zip(senders) {
        node.send(
            Destination::Address(sender),
            &header(DatagramKind::LocalAnswer, Some(0)),
            &[],
            BODY,
        );
        assert_eq!(receive(&mut client, count).len(), usize::from(count == 2));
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
