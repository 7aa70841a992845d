//! A pcap file of what the demo's traders and feed handler send and receive.
//!
//! Capturing from an interface needs privileges. So the payloads and addresses are recorded at the
//! sockets, and the IP, TCP and UDP headers are made up here.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

const TCP: u8 = 6;
const UDP: u8 = 17;
/// The magic number for nanoseconds, version 2.4, no time zone, the largest packet, and raw IP.
const FILE_HEADER: [u32; 6] = [0xa1b2_3c4d, 0x0002_0004, 0, 0, 65_535, 101];

#[derive(Default)]
pub(crate) struct Capture(Mutex<Recorded>);

#[derive(Default)]
struct Recorded {
    packets: Vec<u8>,
    /// The bytes sent so far in each direction of each connection.
    sent: HashMap<(SocketAddr, SocketAddr), u32>,
}

impl Capture {
    pub(crate) fn tcp(&self, from: SocketAddr, to: SocketAddr, payload: &[u8]) {
        let mut recorded = self.lock();
        let acknowledged = recorded.sent.get(&(to, from)).copied().unwrap_or(0);
        let sent = recorded.sent.entry((from, to)).or_default();
        let sequence = std::mem::replace(sent, sent.wrapping_add(payload.len() as u32));
        // A header of five words, PSH and ACK, the largest window, and no checksum.
        recorded.push(TCP, from, to, &[sequence, acknowledged, 0x5018_ffff, 0], payload);
    }

    pub(crate) fn udp(&self, from: SocketAddr, to: SocketAddr, payload: &[u8]) {
        self.lock().push(UDP, from, to, &[(8 + payload.len() as u32) << 16], payload);
    }

    pub(crate) fn to_pcap(&self) -> Vec<u8> {
        [FILE_HEADER.map(u32::to_be_bytes).as_flattened(), &self.lock().packets].concat()
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Recorded {
    /// `header` is the transport header after the ports.
    fn push(&mut self, kind: u8, from: SocketAddr, to: SocketAddr, header: &[u32], data: &[u8]) {
        let (IpAddr::V4(source), IpAddr::V4(target)) = (from.ip(), to.ip()) else {
            unreachable!("the demo uses 127.0.0.1")
        };
        let length = (24 + 4 * header.len() + data.len()) as u32;
        let protocol = 64 << 24 | u32::from(kind) << 16;
        let mut ip = [0x4500_0000 | length, 0x4000, protocol, source.into(), target.into()];
        let sum: u32 = ip.iter().map(|word| (word >> 16) + (word & 0xffff)).sum();
        ip[2] |= 0xffff - sum % 0xffff;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let record = [now.as_secs() as u32, now.subsec_nanos(), length, length];
        let ports = [u32::from(from.port()) << 16 | u32::from(to.port())];
        let words = record.iter().chain(&ip).chain(&ports).chain(header);
        self.packets.extend(words.flat_map(|word| word.to_be_bytes()));
        self.packets.extend_from_slice(data);
    }
}
