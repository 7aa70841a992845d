//! Generates foreign traffic for the benchmark's own cluster: datagrams with a wrong key
//! or another cluster id, sent to its data and control ports.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate::cli::failure::Failure;
use quorate::control::admission::GroupConstants;
use quorate::control::message::{Envelope, Message};
use quorate::runtime::config::Settings;
use quorate::stream::auth::authenticator::Authenticator;
use quorate::stream::auth::keys::{Key, KeyKind, Keyring, SECRET_BYTES};
use quorate::stream::transport::datagram::{DatagramHeader, DatagramKind};
use quorate::types::{GroupId, Leadership, NodeId};
use zerocopy::IntoBytes;

/// Body size of a fake data datagram.
const BODY_BYTES: usize = 192;
/// Pause between bursts.
const PAUSE: Duration = Duration::from_millis(1);

/// The sending thread. It stops when this is dropped.
pub(crate) struct ForeignTraffic {
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl ForeignTraffic {
    /// Starts sending `per_second` datagrams per second, spread over all nodes.
    pub(crate) fn start(settings: &Settings, per_second: u64) -> Result<Self, Failure> {
        let what = |error: std::io::Error| Failure::during("strangers", error);
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).map_err(what)?;
        let sent = datagrams(settings);
        let over = Arc::<AtomicBool>::default();
        let ends = Arc::clone(&over);
        let thread = std::thread::Builder::new().name("strangers".to_owned());
        let thread = thread.spawn(move || send(&socket, &sent, per_second, &ends)).map_err(what)?;
        Ok(Self { over, thread: Some(thread) })
    }
}

impl Drop for ForeignTraffic {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join(); // the thread has no result
        }
    }
}

fn send(socket: &UdpSocket, what: &[(SocketAddr, Vec<u8>)], per_second: u64, over: &AtomicBool) {
    let (begin, mut sent) = (Instant::now(), 0);
    let mut datagrams = what.iter().cycle();
    while !over.load(Ordering::Acquire) {
        let due = begin.elapsed().as_millis() as u64 * per_second / 1000;
        for (to, bytes) in datagrams.by_ref().take(due.saturating_sub(sent) as usize) {
            let _ = socket.send_to(bytes, to); // the node may have exited
        }
        sent = due;
        std::thread::sleep(PAUSE);
    }
}

/// For each port, one datagram with a wrong key and one of another cluster.
fn datagrams(settings: &Settings) -> Vec<(SocketAddr, Vec<u8>)> {
    let mut all = Vec::new();
    let own = settings.group.id;
    for group in [own, GroupId(own.0.wrapping_add(1))] {
        for member in &settings.members {
            all.push((member.data, data(group, member.id)));
            all.push((member.control, control(group, member.id)));
        }
    }
    all
}

/// An authenticator whose key has the right id but a wrong secret.
fn guard(group: GroupId) -> Authenticator {
    let mut keys = Keyring::default();
    let added = keys.add(Key::new(KeyKind::Group, 1, [7; SECRET_BYTES]));
    assert!(added.is_ok(), "it is the first");
    Authenticator::new(group, Some(keys), 0, None)
}

fn data(group: GroupId, from: NodeId) -> Vec<u8> {
    let mut guard = guard(group);
    let mut header =
        DatagramHeader::new(DatagramKind::Data, group, Some(from), Leadership::default());
    guard.number(&mut header);
    let body = [3; BODY_BYTES];
    let tag = guard.tag(&header, [&[], &body]);
    [header.as_bytes(), &body, tag.as_bytes()].concat()
}

fn control(group: GroupId, from: NodeId) -> Vec<u8> {
    let said = Envelope { from, leadership: Leadership::default(), message: Message::Stand };
    let mut bytes = said.encode(group, &GroupConstants::from_fn(|_| 0)).as_bytes().to_vec();
    guard(group).append(from, &mut bytes);
    bytes
}
