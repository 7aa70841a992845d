//! After construction the network, its fault layer and the idle strategy allocate nothing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate::io::clock::SystemClock;
use quorate::io::net::faults::FaultSettings;
use quorate::io::net::multicast::MulticastSettings;
use quorate::io::net::udp::{Gso, Transport, UdpNetwork, UdpSettings};
use quorate::io::wake::{PacedWaker, parking};
use quorate::runtime::idle::{Deadlines, IdleKind, Idler};
use quorate::stream::auth::authenticator::Authenticator;
use quorate::stream::auth::keys::{Encryption, Key, KeyKind, Keyring, SECRET_BYTES};
use quorate::stream::transport::datagram::{DatagramHeader, DatagramKind};
use quorate::stream::transport::network::{Destination, Network};
use quorate::types::{GroupId, Leadership, NodeId};

use crate::allocations;
use crate::ports::Ports;

fn pair(ports: &Ports, change: impl Fn(&mut UdpSettings)) -> [UdpNetwork; 2] {
    let members: Vec<_> = (0..2).map(|node| (NodeId(node), ports.address())).collect();
    [0, 1].map(|node| {
        let mut settings = UdpSettings::node(NodeId(node), members.clone()).unwrap();
        change(&mut settings);
        UdpNetwork::open(&settings).unwrap()
    })
}

/// Sends runs and single ones in all directions, and receives them.
fn exercise(one: &mut UdpNetwork, two: &mut UdpNetwork, bytes: &[u8]) -> usize {
    let header =
        DatagramHeader::new(DatagramKind::Data, GroupId(1), Some(NodeId(0)), Leadership::default());
    let to = two.local_address().unwrap();
    let mut received = 0;
    for _ in 0..20 {
        one.send(Destination::Members, &header, b"prefix", bytes);
        one.send(Destination::Node(NodeId(1)), &header, &[], &bytes[..10]);
        one.send(Destination::Node(NodeId(5)), &header, &[], &[]);
        one.send(Destination::Address(to), &header, &[], &[]);
        let mut polls = 0;
        while polls < 10 || two.next_release().is_some() {
            for index in 0..two.poll() {
                received += two.datagram(index).1.len();
            }
            polls += 1;
        }
        let _ = (one.counters(), two.host_drops(), two.next_release());
    }
    received
}

type Change<'a> = &'a dyn Fn(&mut UdpSettings);

#[test]
fn sending_and_receiving_allocate_nothing() {
    let ports = Ports::reserve();
    let group = SocketAddr::new("239.255.76.1".parse().unwrap(), ports.take(1));
    let faults = FaultSettings {
        loss: 0.05,
        duplicate: 0.05,
        corrupt: 0.05,
        reorder_ms: 1,
        ..FaultSettings::default()
    };
    let bytes = vec![7; 30_000];
    let cases: [(&str, Change<'_>); 4] = [
        ("unicast", &|_| {}),
        ("plain calls", &|settings| settings.gso = Gso::Off),
        ("multicast", &|settings| {
            settings.transport = Transport::Multicast(MulticastSettings::new(group));
        }),
        ("faults", &|settings| settings.faults = Some(faults)),
    ];
    for (name, change) in cases {
        for mode in [None, Some(Encryption::Off), Some(Encryption::Required)] {
            let [mut one, mut two] = pair(&ports, change);
            let (to_two, renewed) = crossbeam_channel::bounded(1);
            let of = |keys: &Keyring| mode.map(|_| keys.clone());
            let mut keys = Keyring::default();
            for kind in KeyKind::ALL {
                keys.add(Key::new(kind, 1, [1; SECRET_BYTES])).unwrap();
            }
            keys.set_encryption(mode.unwrap_or_default());
            one.set_guard(Authenticator::new(GroupId(1), of(&keys), 0, None));
            two.set_guard(Authenticator::new(GroupId(1), of(&keys), 0, Some(renewed)));
            to_two.send(keys).unwrap();
            let before = allocations();
            let received = exercise(&mut one, &mut two, &bytes);
            assert_eq!(allocations() - before, 0, "{name}, encryption: {mode:?}");
            assert!(received > 20 * 20_000, "{name}, encryption: {mode:?}: {received} bytes");
            let refused: u64 = two.counters().refused.iter().sum();
            assert!(refused == 0 || name == "faults", "{name}: {:?}", two.counters().refused);
        }
    }
}

#[test]
fn idling_and_waking_allocate_nothing() {
    let ports = Ports::reserve();
    let [one, _two] = pair(&ports, |_| {});
    let (parker, waker) = parking().unwrap();
    let mut paced = PacedWaker::new(waker.clone(), 1_000);
    let mut idler = Idler::new(IdleKind::Backoff, parker, Arc::new(AtomicBool::new(true)));
    let before = allocations();
    for _ in 0..220 {
        let now = SystemClock.now();
        let deadlines = Deadlines { sharp: None, soft: Some(now.plus(100_000)) };
        idler.idle(0, deadlines, now, one.descriptors(), || false);
        waker.wake();
        paced.wake(now);
    }
    assert_eq!(allocations() - before, 0);
    assert!(idler.counters().parks > 0);
}
