//! Damages the messages between a leader, a client that sends runs, and a gateway. Used by the fuzz
//! target `channel` and by a property test. Nothing may panic, and the log must stay valid.
//!
//! The input is a list of changes: an offset (2 bytes) among all channel bytes sent, and a mask.

#[path = "../../benches/instructions/memory.rs"]
#[allow(dead_code)] // it also has a log without a core
mod memory;

use std::net::SocketAddr;

use quorate::client::{Client, ClientSettings, Gateway, SessionEvent, SessionOptions};
use quorate::frame::expiry::Expiry;
use quorate::frame::{Predecessor, check_frame};
use quorate::node::{CoreParts, test_settings};
use quorate::replica::{CoreSettings, Now};
use quorate::service::Echo;
use quorate::session::{SessionLimits, StateLimits};
use quorate::stream::transport::datagram::{ChannelHeader, DatagramHeader, DatagramKind, parse};
use quorate::types::{GroupId, Nanos, NodeId, Position, Timestamp};
use zerocopy::IntoBytes;

use crate::memory_network::{Port, endpoint};

const GROUP: GroupId = GroupId(3);
/// The offsets of changes are taken modulo this.
const OFFSETS: usize = 4096;
/// Clearing a segment of the default size would take longer than the rest of an input.
const SEGMENT_BYTES: u64 = 256 * 1024;

fn address(end: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], end + 1))
}

/// Delivers what all ports have sent, and applies the next `masks` to the channel bytes.
fn carry(ports: &[Port], masks: &mut impl Iterator<Item = u8>) {
    for (from, port) in (0..).zip(ports) {
        port.take_sent(|to, datagram| {
            if matches!(parse(datagram, GROUP), Ok((_, DatagramKind::Data, _))) {
                let headers = size_of::<DatagramHeader>() + size_of::<ChannelHeader>();
                for (byte, mask) in datagram.iter_mut().skip(headers).zip(&mut *masks) {
                    *byte ^= mask;
                }
            }
            ports[usize::from(to.port() - 1)].deliver(address(from), datagram);
        });
    }
}

fn settings() -> CoreSettings {
    let sessions = SessionLimits {
        sessions_max: 6,
        in_flight_max: 8,
        reply_bytes_total: 4096,
        session_reply_bytes: 1024,
    };
    CoreSettings {
        segment_bytes: SEGMENT_BYTES,
        window_bytes: SEGMENT_BYTES / 2,
        command_bytes_max: 64,
        hash_interval: 4,
        in_flight_max: 8,
        session_timeout_ns: (Nanos::SECOND, Nanos::SECOND),
        limits: StateLimits { sessions, reply_bytes_max: 256, timers_max: 4, events_max: 4 },
        lanes_max: 6,
        ..test_settings(GROUP, NodeId(0), [address(0)].into_iter())
    }
}

/// Returns how many answers the client and the gateway got, and how many commands expired.
pub(crate) fn feed(input: &[u8]) -> [usize; 3] {
    let mut masks = vec![0; OFFSETS];
    for &[low, high, mask] in input.as_chunks().0 {
        masks[usize::from(u16::from_le_bytes([low, high])) % OFFSETS] = mask;
    }
    let mut masks = masks.into_iter();
    let mut ports = Vec::new();
    let mut end = || {
        let (network, port) = endpoint();
        ports.push(port);
        network
    };
    let segment = Some(memory::Memory::of_size(SEGMENT_BYTES));
    let mut node: CoreParts<_, _, _> = CoreParts::empty(settings(), Echo::new(), end(), segment);
    node.bootstrap(NodeId(0), NodeId(0));
    let client_settings = |seed| ClientSettings::new(GROUP, vec![address(0)], seed);
    let mut client = Client::new(client_settings(1), end()).expect("the defaults");
    let mut gateway = Gateway::new(client_settings(2), end()).expect("the defaults");
    let mut keys = [(); 2].map(|()| gateway.open(SessionOptions::default()).expect("the defaults"));
    let mut answers = [0; 2];
    for turn in 1..30 {
        let at = Nanos(turn * Nanos::MILLISECOND);
        node.core.step(Now { at, time: Timestamp(at.0) });
        node.control.from_core.try_iter().for_each(drop);
        carry(&ports, &mut masks);
        let deadline = [None, Some(Timestamp(1)), Some(Timestamp(u64::MAX))][turn as usize % 3];
        for command in [&b"one"[..], b"", b"three"] {
            let _ = client.send_before(command, deadline);
            let _ = gateway.send_before(keys[0], command, deadline);
        }
        let _ = gateway.query(keys[1], b"");
        if turn == 22 {
            // One session is taken over, and the other resumed.
            let [mut taken, mut resumed] = [(); 2].map(|()| SessionOptions::default());
            (taken.take_over, resumed.resume) = (client.ticket(), gateway.ticket(keys[0]));
            keys = [resumed, taken].map(|options| gateway.open(options).expect("the defaults"));
        }
        client.poll(at, |_| answers[0] += 1);
        gateway.poll(at, |_, event| {
            answers[1] += usize::from(matches!(event, SessionEvent::Answer(_)));
        });
        carry(&ports, &mut masks);
    }
    let mut expired = 0;
    let mut before = Predecessor::genesis(GROUP);
    for (_, header, payload) in node.core.log().frames(Position(0), Position(u64::MAX)) {
        let frame = [header.as_bytes(), payload, &[0; 32]].concat();
        check_frame(before, SEGMENT_BYTES, header.length(), &frame).expect("a valid frame");
        before = before.after(&header);
        expired += Expiry::in_frame(&header, payload).map_or(0, |it| it.commands().count());
    }
    [answers[0], answers[1], expired]
}
