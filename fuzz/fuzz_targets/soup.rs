//! Any bytes as SoupBinTCP: as packets, as input to a server's connection, and as input to a subscriber.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate::subscribe::{Start, StreamName};
use quorate::subscription::client::Follower;
use quorate::subscription::entry;
use quorate::subscription::history::History;
use quorate::subscription::server::{Connection, Phase, Timeouts};
use quorate::subscription::soup::{PAYLOAD_BYTES_MAX, Packet};
use quorate::types::{Generation, Nanos, NodeId};

const STREAM: StreamName = StreamName::public("trades");

fuzz_target!(|bytes: &[u8]| {
    let mut rest = bytes;
    while let Ok(Some((packet, length))) = Packet::read(rest, PAYLOAD_BYTES_MAX) {
        let mut again = Vec::new();
        packet.append(&mut again);
        assert_eq!(Packet::read(&again, PAYLOAD_BYTES_MAX), Ok(Some((packet, again.len()))));
        rest = &rest[length..];
    }
    serve(bytes);
    follow(bytes);
    follow_all(bytes);
});

fn serve(bytes: &[u8]) {
    let (generation, cuts) = (Generation::from_u64(1 << 32), vec![(Generation::default(), 40)]);
    let history = History { stream: STREAM, generation, oldest: 5, next: 100, cuts };
    let mut connection = Connection::new(Timeouts { login_ns: 50, silence_ns: 50 }, Nanos(0));
    for (now, piece) in (0..).map(Nanos).zip(bytes.chunks(7)) {
        connection.receive(piece, now);
        connection.tick(now, false);
        if let Some(request) = connection.request()
            && connection.phase() == Phase::Requested
            && let Ok(next) = history.resolve(request.start, request.claim)
        {
            assert!((5..=100).contains(&next));
            connection.accept(&history, next, now);
        }
        assert!(connection.pending().len() < 1024);
    }
}

fn follow(bytes: &[u8]) {
    let mut follower = Follower::new(STREAM, Start::At(7), &[NodeId(0), NodeId(1)], 0);
    let mut expected = 7;
    for (second, piece) in (0..).zip(bytes.chunks(64)) {
        let now = Nanos(second * Nanos::SECOND);
        follower.connect(b"-", b"", now);
        follower.space()[..piece.len()].copy_from_slice(piece);
        follower.received(piece.len(), now);
        while follower.advance() == Ok(true) {
            assert_eq!(follower.message().0, expected);
            expected += 1;
        }
    }
}

/// Starts after an accepted login, so that the input needs only to be entries.
fn follow_all(bytes: &[u8]) {
    let mut follower = Follower::new(StreamName::ALL, Start::At(7), &[NodeId(0)], 0);
    let mut input = Vec::new();
    Packet::Debug(format!("fingerprint value={:048}", 0).as_bytes()).append(&mut input);
    Packet::Debug(b"accepted generation=1.00000000 last=9").append(&mut input);
    Packet::Accepted { session: b"*", next: 7 }.append(&mut input);
    input.extend_from_slice(bytes);
    follower.connect(b"-", b"", Nanos(0));
    let mut last = 6;
    for piece in input.chunks(64) {
        follower.space()[..piece.len()].copy_from_slice(piece);
        follower.received(piece.len(), Nanos(0));
        while follower.advance() == Ok(true) {
            let (end, packet) = follower.message();
            assert!(end > last);
            for message in entry::messages(packet) {
                assert!(message.overall > last && message.ends_entry == (message.overall == end));
                last = message.overall;
            }
            assert!(last == end || entry::messages(packet).next().is_none());
            last = end;
        }
    }
}
