//! A busy client channel over real sockets.

use zerocopy::IntoBytes;

use super::*;
use quorate_base::types::{ClientSequence, Position, SessionId};
use quorate_transport::auth::channel_mac::Side;
use quorate_transport::channel::endpoint::{ChannelEnd, EndSettings, Outgoing};
use quorate_transport::channel::message::{RequestHeader, RequestKind};
use quorate_transport::channel::pool::Pool;
use quorate_transport::stream::datagram::{ChannelHeader, FLAG_PROBES, parse};

const GROUP: GroupId = GroupId(7);
const MESSAGE_BYTES: usize = 4096;
const MESSAGES: usize = 1024;

struct Stream(Vec<u8>);

impl Outgoing for Stream {
    fn bytes(&mut self, from: Position, to: Position) -> &[u8] {
        &self.0[from.0 as usize..to.0 as usize]
    }
}

/// Sends 4 MiB from the first end to the second, whose datagrams have `flags`. Both have the channel's own MAC.
fn transfer(flags: u8, socket_buffer_bytes: usize) -> ([ChannelEnd; 2], [UdpNetwork; 2]) {
    let settings = UdpSettings::client(Vec::new(), ([127, 0, 0, 1], 0).into());
    let settings = UdpSettings { socket_buffer_bytes, ..settings };
    let mut networks = [(); 2].map(|()| UdpNetwork::open(&settings).unwrap());
    let mut ends = [(Side::Client, 1), (Side::Leader, 0)].map(|(side, peer)| {
        let mut end = ChannelEnd::new(&EndSettings::default(), 0, 1);
        end.begin(Nanos(1), SessionId(1), 1, networks[peer].local_address().unwrap());
        end.protect(ChannelMac::new([7; 32], side, 1));
        end
    });
    let header = RequestHeader::new(RequestKind::Command, ClientSequence(1), ClientSequence(0));
    let mut message =
        RequestHeader { length: (MESSAGE_BYTES as u32).into(), ..header }.as_bytes().to_vec();
    message.resize(MESSAGE_BYTES, 9);
    let mut stream = Stream(message.repeat(MESSAGES));
    ends[0].set_tail(Position(stream.0.len() as u64));
    let template = DatagramHeader::new(DatagramKind::Data, GROUP, None, Leadership::default());
    let mut pool = Pool::new(4 << 20, 2048);
    let mut now = Nanos(1);
    let mut consumed = 0;
    while consumed < MESSAGES {
        now = now.plus(Nanos::MICROSECOND);
        assert!(now < Nanos(Nanos::SECOND), "only {consumed} messages have arrived");
        for ((end, network), flags) in ends.iter_mut().zip(&mut networks).zip([0, flags]) {
            for index in 0..network.poll() {
                let (header, kind, body) = parse(network.datagram(index).1, GROUP).unwrap();
                end.receive(
                    now,
                    header,
                    kind,
                    &body[size_of::<ChannelHeader>()..],
                    &mut pool,
                    &Lent::NONE,
                )
                .unwrap();
            }
            while end.has_message() {
                end.consume_burst(now, &mut pool, &Lent::NONE, MESSAGE_BYTES as u64);
                consumed += 1;
            }
            end.transmit(now, network, &DatagramHeader { flags, ..template }, &mut stream);
        }
    }
    (ends, networks)
}

fn window_bytes(end: &ChannelEnd) -> u64 {
    end.receiver().window_end().since(end.receiver().received().position())
}

#[test]
fn sealed_datagrams_share_system_calls_and_a_small_buffer_keeps_the_window_small() {
    let (ends, networks) = transfer(0, 200 * 1024);
    assert_eq!(ends[0].datagram_bytes(), usize::MAX, "an older leader gets no probes");
    assert_eq!(window_bytes(&ends[1]), LANE_WINDOW_BYTES_DEFAULT);
    let sent = networks[0].counters();
    assert!(!networks[0].offloads() || sent.datagrams_sent > 10 * sent.send_calls, "{sent:?}");
}

#[test]
fn busy_channel_finds_the_size_of_its_path_and_widens_its_window() {
    let (ends, networks) = transfer(FLAG_PROBES, 1 << 20);
    if !networks[0].offloads() || !networks[1].refused().is_empty() {
        return eprintln!(
            "SKIPPED: the host grants no segmentation offload, or no buffer of 1 MiB"
        );
    }
    assert_eq!(ends[0].datagram_bytes(), 65_472);
    assert_eq!(window_bytes(&ends[1]), 256 * 1024);
}
