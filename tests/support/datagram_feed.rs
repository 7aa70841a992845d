//! Feeds datagrams made of arbitrary bytes to everything that reads them: the parser, the lanes of a node, a client, a
//! reader. Used by the fuzz target `datagram` and by a property test; nothing may panic, and no memory may be lost.
//!
//! The input is a row of records: one byte of length, one byte of mode, then that many bytes of a datagram. By its mode a
//! datagram is taken as it is (0), or given a header that is let in (bit 0) and the right lane, or question (bit 1), from
//! the right address (bit 2).

use std::net::SocketAddr;

use quorate::client::{Client, ClientSettings, ReadConsistency, Reader};
use quorate::stream::channel::loans::Lent;
use quorate::stream::channel::message::{AnswerHeader, AnswerKind};
use quorate::stream::transport::datagram::{
    ChannelHeader, DATAGRAM_MAGIC, DATAGRAM_VERSION, DatagramHeader, DatagramKind, FLAG_DEADLINES,
    FLAG_LANE, WelcomeBody, parse,
};
use quorate::stream::{ChannelTable, ChannelTableSettings};
use quorate::types::{ClientSequence, GroupId, Leadership, Nanos, Sequence, SessionId};
use zerocopy::{FromBytes, IntoBytes};

use crate::memory_network::{MemoryNetwork, Port, endpoint};

const GROUP: GroupId = GroupId(7);
const SESSION: u64 = 3;
const NODE_EPOCH: u64 = 5;
const NONCE: u64 = 11;

fn peer() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9))
}

/// Feeds all records of `input`.
pub(crate) fn feed(input: &[u8]) {
    let settings =
        ChannelTableSettings { lanes: 2, pool_bytes: 8 << 20, ..ChannelTableSettings::default() };
    let mut lanes = ChannelTable::new(&settings);
    lanes.open(Nanos(1), SessionId(SESSION), NODE_EPOCH, peer()).expect("room");
    let (network, client_port) = endpoint();
    let mut client =
        Client::new(ClientSettings::new(GROUP, vec![peer()], 1), network).expect("good");
    let mut now = Nanos(1_000_000);
    let (network, reader_port) = endpoint();
    let mut reader = Reader::new(GROUP, NONCE, network);
    let client_epoch = welcome(&mut client, now, &client_port);
    let mut rest = input;
    while let [length, mode, behind @ ..] = rest {
        let (bytes, behind) = behind.split_at(behind.len().min(usize::from(*length)));
        rest = behind;
        now = now.plus(30_000 + u64::from(*mode) * 1_000);
        let from = if mode & 4 == 0 { peer() } else { SocketAddr::from(([9, 9, 9, 9], 9)) };
        feed_node(&mut lanes, now, from, &dress(bytes, *mode, NODE_EPOCH));
        let _ = client.send(&bytes[..bytes.len() / 2]);
        client_port.deliver(from, &dress(bytes, *mode, client_epoch));
        client.poll(now, |answer| assert!(answer.reply.len() <= 1 << 20));
        assert!(client.unanswered() <= 256);
        let number = reader.ask(now, peer(), bytes, ReadConsistency::default()).unwrap_or(1);
        reader_port.deliver(from, &dress_answer(bytes, *mode, number));
        reader.poll(now, |reading| assert!(reading.reply.len() <= 1 << 16));
    }
    lanes.close_all();
    for pool in lanes.pools() {
        assert_eq!(pool.free_count(), pool.chunk_count(), "memory was lost");
    }
}

/// Brings the client to an open lane; returns its epoch.
fn welcome(client: &mut Client<MemoryNetwork>, now: Nanos, port: &Port) -> u64 {
    client.poll(now, |_| {});
    let mut hello = Vec::new();
    port.take_sent(|_, datagram| {
        if let Ok((_, DatagramKind::Hello, body)) = parse(datagram, GROUP) {
            hello = body.to_vec();
        }
    });
    let word = |at: usize| u64::from_le_bytes(hello[at..at + 8].try_into().expect("8 bytes"));
    let (nonce, epoch) = (word(0), word(16));
    let body = WelcomeBody {
        nonce: nonce.into(),
        session: SESSION.into(),
        epoch: epoch.into(),
        last_client_sequence: 0.into(),
        command_bytes_max: 1_000.into(),
        in_flight_max: 16.into(),
    };
    let mut header = DatagramHeader::new(DatagramKind::Welcome, GROUP, None, Leadership::default());
    header.flags = FLAG_DEADLINES;
    port.deliver(peer(), &[header.as_bytes(), body.as_bytes()].concat());
    client.poll(now, |_| {});
    assert!(client.session().is_some());
    epoch
}

/// Gives a datagram what its mode says.
fn dress(bytes: &[u8], mode: u8, epoch: u64) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    if mode & 1 != 0 && bytes.len() >= size_of::<DatagramHeader>() {
        bytes[..2].copy_from_slice(&DATAGRAM_MAGIC.to_le_bytes());
        bytes[2] = DATAGRAM_VERSION;
        bytes[3] = 1 + bytes[3] % 11;
        bytes[8..16].copy_from_slice(&GROUP.0.to_le_bytes());
        if mode & 2 != 0 {
            bytes[4] |= FLAG_LANE;
            let lane = ChannelHeader { session: SESSION.into(), epoch: epoch.into() };
            let end = bytes.len().min(64 + size_of::<ChannelHeader>());
            let room = end - 64;
            bytes[64..end].copy_from_slice(&lane.as_bytes()[..room]);
        }
    }
    bytes
}

/// The same for an answer to a reader's question `number`.
fn dress_answer(bytes: &[u8], mode: u8, number: u64) -> Vec<u8> {
    let mut bytes = dress(bytes, mode & !2, 0);
    if mode & 1 != 0 && bytes.len() >= size_of::<DatagramHeader>() {
        bytes[3] = DatagramKind::LocalAnswer as u8;
        if let (Some(body), true) = (bytes.get_mut(64..80), mode & 2 != 0) {
            body[..8].copy_from_slice(&NONCE.to_le_bytes());
            body[8..].copy_from_slice(&number.to_le_bytes());
        }
    }
    bytes
}

fn feed_node(lanes: &mut ChannelTable, now: Nanos, from: SocketAddr, bytes: &[u8]) {
    if let Ok((header, kind, body)) = parse(bytes, GROUP) {
        // What a lane is not told, its lanes must refuse by themselves.
        let _ = lanes.receive(now, from, header, kind, body, &Lent::NONE);
        let _ = WelcomeBody::ref_from_prefix(body);
    }
    for _ in 0..lanes.ready_count() {
        let Some(lane) = lanes.next_ready() else { break };
        let Ok(Some(message)) = lanes.end(lane).message(lanes.pools()[0]) else {
            // No message: the lane ends, and another one begins.
            lanes.close(lane);
            lanes.open(now, SessionId(SESSION), NODE_EPOCH, peer()).expect("room");
            continue;
        };
        let number = message.request().client_sequence();
        let bytes: usize = message.payload.map(<[u8]>::len).sum();
        lanes.consume_front(now, lane, &Lent::NONE);
        let answer = AnswerHeader::new(AnswerKind::Applied, ClientSequence(number.0), Sequence(1));
        let _ = lanes.answer(lane, answer, &[&vec![1; bytes]]);
    }
    let template = DatagramHeader::new(DatagramKind::Data, GROUP, None, Leadership::default());
    lanes.transmit_due(now, &mut endpoint().0, &template, &Lent::NONE, 4, |_| ());
}
