//! Once built, neither the stream machine nor lanes nor a client take memory: counted by the allocator itself.

use std::net::SocketAddr;

use quorate::client::{Client, ClientSettings, ClientState};
use quorate::stream::channel::loans::Lent;
use quorate::stream::channel::message::{AnswerHeader, AnswerKind};
use quorate::stream::transport::datagram::{
    DatagramHeader, DatagramKind, FLAG_DEADLINES, FLAG_LANE, HelloBody, WelcomeBody, parse,
};
use quorate::stream::transport::network::{Destination, Network};
use quorate::stream::{
    ChannelTable, ChannelTableSettings, Receiver, ReceiverOutput, ReceiverSettings, Report, Sender,
    SenderSettings, Transmit,
};
use quorate::types::{GroupId, Leadership, Nanos, Position, Sequence, SessionId};
use zerocopy::{FromBytes, IntoBytes};

use crate::allocations_of;
use crate::memory_network::{MemoryNetwork, endpoint_with_capacity};

#[test]
fn sender_and_receiver_take_no_memory_after_construction() {
    let mut sender = Sender::new(SenderSettings::default(), Position(0));
    let mut receiver = Receiver::new(ReceiverSettings::default(), Position(0));
    let count = allocations_of(|| {
        let (mut now, mut tail, mut random) = (Nanos(1_000), Position(0), 1_u64);
        for _ in 0..20_000 {
            now = now.plus(10_000);
            tail = tail.plus(3_000);
            sender.set_tail(tail);
            while let Some(transmit) = sender.poll(now) {
                let (mut from, to, repair) = match transmit {
                    Transmit::Fresh { from, to } => (from, to, false),
                    Transmit::Repair { from, to, .. } => (from, to, true),
                    Transmit::Heartbeat { tail } => {
                        receiver.on_tail(now, tail);
                        continue;
                    }
                };
                while from < to {
                    let end = to.min(from.plus(500));
                    random = random.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(11);
                    if random >> 61 > 2 {
                        receiver.on_data(now, from, end, repair, |_, _| {});
                    }
                    from = end;
                }
            }
            while let Some(ReceiverOutput::Nak(ranges)) = receiver.poll(now) {
                sender.on_nak(now, 0, ranges);
            }
            let window_end = receiver.window_end();
            let report = Report { window_end, ..Report::received(receiver.received()) };
            assert!(sender.on_status(now, 0, &report));
        }
        assert!(receiver.counters().retries > 1_000, "the machine was made to work");
    });
    assert_eq!(count, 0);
}

/// Everything the node does in one step: welcomes, takes commands, answers with their bytes.
fn step_node(now: Nanos, lanes: &mut ChannelTable, network: &mut MemoryNetwork, reply: &mut [u8]) {
    let group = GroupId(1);
    let header = |kind| DatagramHeader::new(kind, group, None, Leadership::default());
    let count = network.poll();
    for index in 0..count {
        let mut welcome = None;
        let (from, bytes) = network.datagram(index);
        let (received, kind, body) = parse(bytes, group).expect("ours");
        if received.flags & FLAG_LANE != 0 {
            lanes.receive(now, from, received, kind, body, &Lent::NONE).expect("in order");
        } else if let Ok((hello, _)) = HelloBody::ref_from_prefix(body) {
            lanes.open(now, SessionId(1), hello.epoch.get(), from).expect("room");
            welcome = Some(WelcomeBody {
                nonce: hello.nonce,
                session: 1.into(),
                epoch: hello.epoch,
                last_client_sequence: 0.into(),
                command_bytes_max: 100_000.into(),
                in_flight_max: 64.into(),
            });
        }
        if let Some(welcome) = welcome {
            let mut header = header(DatagramKind::Welcome);
            header.flags = FLAG_DEADLINES;
            network.send(Destination::Address(from), &header, &[], welcome.as_bytes());
        }
    }
    while let Some(lane) = lanes.next_ready() {
        let message = lanes.end(lane).message(lanes.pools()[0]).expect("good").expect("whole");
        let number = message.request().client_sequence();
        let bytes = message.payload.len();
        message.payload.copy_to(reply);
        let answer = AnswerHeader::new(AnswerKind::Applied, number, Sequence(number.0));
        if lanes.answer(lane, answer, &[&reply[..bytes]]).is_err() {
            lanes.put_back(lane);
            break;
        }
        lanes.consume_front(now, lane, &Lent::NONE);
    }
    lanes.transmit_due(now, network, &header(DatagramKind::Data), &Lent::NONE, 64, |_| ());
}

#[test]
fn lanes_and_client_take_no_memory_after_construction() {
    let node_address = SocketAddr::from(([127, 0, 0, 1], 1));
    let client_address = SocketAddr::from(([127, 0, 0, 1], 2));
    let (mut node_network, node_port) = endpoint_with_capacity(512);
    let (client_network, client_port) = endpoint_with_capacity(512);
    let settings =
        ChannelTableSettings { lanes: 4, pool_bytes: 8 << 20, ..ChannelTableSettings::default() };
    let mut lanes = ChannelTable::new(&settings);
    let settings = ClientSettings::new(GroupId(1), vec![node_address], 1);
    let mut client = Client::new(settings, client_network).expect("good settings");
    let (mut reply, command) = (vec![0; 100_000], vec![7; 60_000]);
    let (mut answers, mut sent) = (0_u64, 0_u64);
    let count = allocations_of(|| {
        let mut now = Nanos(1_000_000);
        for step in 0..20_000_usize {
            now = now.plus(20_000);
            if client.state() == ClientState::Open {
                // Mostly small, now and then one that takes many datagrams.
                let bytes = if step % 100 == 0 { 60_000 } else { step % 200 };
                sent += u64::from(client.send(&command[..bytes]).is_ok());
            }
            client.poll(now, |answer| {
                assert!(answer.reply.iter().all(|&byte| byte == 7));
                answers += 1;
            });
            client_port.take_sent(|_, datagram| node_port.deliver(client_address, datagram));
            step_node(now, &mut lanes, &mut node_network, &mut reply);
            node_port.take_sent(|_, datagram| client_port.deliver(node_address, datagram));
        }
    });
    assert_eq!(count, 0);
    assert!(answers > 15_000 && sent - answers < 64, "{answers} of {sent}");
}

#[cfg(feature = "io")]
#[test]
fn datagrams_in_the_process_take_no_memory() {
    use quorate::link::NoWake;
    use quorate::runtime::config::{Bootstrap, BootstrapMember, TransportKind};
    use quorate::runtime::environment::{InProcess, ProcessNetwork, Transport as _};
    use std::path::Path;
    use std::sync::Arc;

    let place = InProcess::new();
    let address = || BootstrapMember { data: place.address(), control: place.address() };
    let founding = Bootstrap {
        group: GroupId(7),
        transport: TransportKind::Unicast,
        multicast_port: 0,
        members: vec![address(), address(), address()],
        settings: Vec::new(),
    };
    let open = |node| {
        let settings = founding.settings(Path::new("/nowhere"), node).unwrap();
        place.network(&settings, Arc::new(NoWake)).unwrap()
    };
    let mut ends = [0, 1, 2].map(open);
    let header = DatagramHeader::new(DatagramKind::Data, GroupId(7), None, Leadership::default());
    let mut arrived = 0;
    let mut exchange = |ends: &mut [ProcessNetwork; 3]| {
        for sender in 0..3 {
            ends[sender].send(Destination::Members, &header, &[], &[1; 5000]);
            for end in ends.iter_mut() {
                let count = end.poll();
                arrived += (0..count).map(|index| end.datagram(index).1.len()).sum::<usize>();
            }
        }
    };
    // The first time, ends find each other.
    exchange(&mut ends);
    // More than there are buffers, so that each of them was used.
    assert_eq!(allocations_of(|| (0..1000).for_each(|_| exchange(&mut ends))), 0);
    assert!(arrived > 1000 * 6 * 5000, "{arrived} bytes arrived");
}
