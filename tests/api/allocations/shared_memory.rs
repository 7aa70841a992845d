//! A node's network allocates nothing while shared-memory clients come, send and go.

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate::io::net::udp::{UdpNetwork, UdpSettings};
use quorate::link::NoWake;
use quorate::runtime::environment::LiveNetwork;
use quorate::stream::auth::authenticator::Authenticator;
use quorate::stream::transport::datagram::{DatagramHeader, DatagramKind, FLAG_LANE};
use quorate::stream::transport::network::{Destination, Network};
use quorate::types::{GroupId, Leadership, NodeId};

use crate::allocations_of;

const GROUP: GroupId = GroupId(1);

fn open(settings: &UdpSettings) -> UdpNetwork {
    let mut network = UdpNetwork::open(settings).unwrap();
    network.set_guard(Authenticator::new(GROUP, None, 0, None));
    network
}

#[test]
fn serving_shared_memory_clients_allocates_nothing() {
    let address = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let members = vec![(NodeId(0), address)];
    let mut node = open(&UdpSettings::node(NodeId(0), members.clone()).unwrap());
    LiveNetwork::serve_shared_memory(&mut node, GROUP, Arc::new(NoWake)).unwrap();
    let mut header = DatagramHeader::new(DatagramKind::Data, GROUP, None, Leadership::default());
    header.flags = FLAG_LANE;
    let deadline = Instant::now() + Duration::from_secs(30);
    let mut serve = || {
        let allocations = allocations_of(|| {
            for index in 0..node.poll() {
                let from = Destination::Address(node.datagram(index).0);
                node.send(from, &header, &[0; 16], b"reply");
            }
            LiveNetwork::waits(&node);
        });
        assert_eq!(allocations, 0);
        assert!(Instant::now() < deadline);
        LiveNetwork::shared_memory(&node).peers
    };
    for _ in 0..3 {
        let mut client =
            open(&UdpSettings::client(members.clone(), "127.0.0.1:0".parse().unwrap()));
        LiveNetwork::set_shared_memory(&mut client, true);
        while LiveNetwork::shared_memory(&client).datagrams_received < 100 {
            let attached = LiveNetwork::shared_memory(&client).peers == 1;
            let allocations = allocations_of(|| {
                client.send(Destination::Address(address), &header, &[0; 16], b"command");
                client.poll();
            });
            assert!(!attached || allocations == 0, "an attached client allocates nothing either");
            serve();
        }
        drop(client);
        while serve() > 0 {}
    }
}
