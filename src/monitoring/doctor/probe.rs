//! UDP probes of the data port, the control port, the path MTU and multicast.
//!
//! The data port is probed with a local query that every version refuses at once: it needs no
//! session, does not reach the service, and uses no replay counter.

use core::cell::RefCell;
use core::net::{IpAddr, SocketAddr};
use std::io::{self, ErrorKind};
use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use zerocopy::{FromBytes, IntoBytes};

use super::wall_clock_ns;
use super::wire::{Answer, NodeInfo, Reply, Request};
use quorate_base::limits::DATAGRAM_BYTES_MIN;
use quorate_base::types::{GroupId, Leadership, Nanos, NodeId};
use quorate_io::net::cipher::{Cipher, Envelope, OVERHEAD_BYTES, Port, is_encrypted};
use quorate_io::net::multicast::MulticastSettings;
use quorate_io::net::probe_socket;
use quorate_transport::auth::authenticator::Authenticator;
use quorate_transport::auth::keys::{KeyKind, Keyring};
use quorate_transport::channel::local_read::{ANY_AGE_NS, LocalAnswerBody, LocalQueryBody};
use quorate_transport::stream::datagram::{DatagramHeader, DatagramKind, parse};

/// Interval at which an unanswered probe is repeated.
const RESEND: Duration = Duration::from_millis(200);
/// A size counts as too large once this many datagrams of it are lost while small ones arrive.
const SIZE_TRIES: usize = 5;
/// The same for the configured size. It alone decides the verdict, so random loss must not reach this.
const VERDICT_TRIES: usize = 20;
/// How much later a large probe may arrive than the small one that was sent after it.
const REORDER: Duration = Duration::from_millis(5);
/// Round trips from which the clock offset is estimated.
const CLOCK_SAMPLES: usize = 4;
/// Room for any reply to a probe.
const REPLY_BYTES_MAX: usize = 512;

/// Why a port did not answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// The host said that nothing listens there.
    Closed,
    Silent,
    /// Any other error, such as a missing route.
    Error(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::ConnectionRefused => Self::Closed,
            ErrorKind::TimedOut | ErrorKind::WouldBlock => Self::Silent,
            _ => Self::Error(error.to_string()),
        }
    }
}

/// An answer from a data port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct DataReply {
    pub(super) node: NodeId,
    /// This host's client keys verify the answer.
    pub(super) verified: bool,
}

/// An answer from a control port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ControlReply {
    pub(super) reply: Reply,
    pub(super) round_trip: Duration,
    /// This host's wall clock halfway through the round trip, in nanoseconds.
    pub(super) local_time_ns: u64,
}

impl ControlReply {
    pub(super) const fn info(&self) -> Option<&NodeInfo> {
        match &self.reply {
            Reply::Info { info, .. } => Some(info),
            _ => None,
        }
    }
}

/// Sends probes as a member's host.
#[derive(Debug)]
pub(super) struct Prober {
    pub(super) group: GroupId,
    pub(super) keys: Option<Keyring>,
    pub(super) timeout: Duration,
    /// The next nonce. It starts at a random number.
    pub(super) nonces: AtomicU64,
    /// A node of an earlier release has refused an encrypted probe, so the cluster does not encrypt by default yet.
    pub(super) is_plain: AtomicBool,
}

impl Prober {
    fn nonce(&self) -> u64 {
        self.nonces.fetch_add(1, Ordering::Relaxed)
    }

    fn guard(&self) -> Authenticator {
        Authenticator::new(self.group, self.keys.clone(), 0, None)
    }

    /// A cipher with a new salt, unless the nodes take plain datagrams.
    fn cipher(&self) -> Option<Cipher> {
        let by_default = !self.is_plain.load(Ordering::Relaxed);
        let keys =
            self.keys.as_ref().filter(|keys| keys.chosen_encryption().unwrap_or(by_default))?;
        Some(Cipher::new(self.group, Port::Client, keys))
    }

    /// A local query of `size` bytes that is refused at once: it demands an entry that no log has,
    /// and allows no wait.
    fn query(&self, nonce: u64, size: usize) -> Vec<u8> {
        let mut header =
            DatagramHeader::new(DatagramKind::LocalQuery, self.group, None, Leadership::default());
        let query = LocalQueryBody {
            nonce: nonce.into(),
            number: self.nonce().into(),
            within: ANY_AGE_NS.into(),
            at_least: u64::MAX.into(),
            wait: 0.into(),
        };
        let mut guard = self.guard();
        guard.number(&mut header);
        let mut body = query.as_bytes().to_vec();
        if let Some(mut cipher) = self.cipher() {
            body.resize(size - size_of::<DatagramHeader>() - OVERHEAD_BYTES, 0);
            return cipher.encrypted(KeyKind::Client, &[header.as_bytes(), &body].concat());
        }
        body.resize(size - size_of::<DatagramHeader>() - guard.tag_bytes(), 0);
        let tag = guard.tag(&header, [&body, &[]]);
        [header.as_bytes(), &body, &tag.as_bytes()[..guard.tag_bytes()]].concat()
    }

    /// The nonce and the sender of an answer to a query.
    fn data_reply(&self, bytes: &[u8]) -> Option<(u64, DataReply)> {
        let (encrypted, mut buffer) = (is_encrypted(bytes), bytes.to_vec());
        let bytes = if encrypted {
            let decrypted = self.cipher()?.decrypt(&mut buffer, || Nanos(0)).ok()?;
            &buffer[decrypted.plaintext]
        } else {
            bytes
        };
        let (header, kind, body) = parse(bytes, self.group).ok()?;
        if kind != DatagramKind::LocalAnswer {
            self.is_plain.fetch_or(kind == DatagramKind::Refuse && !encrypted, Ordering::Relaxed);
            return None;
        }
        let (answer, _) = LocalAnswerBody::ref_from_prefix(body).ok()?;
        let reply = DataReply {
            node: header.node()?,
            verified: encrypted || self.guard().admit(bytes, |_| true).is_some(),
        };
        Some((answer.nonce.get(), reply))
    }

    /// Calls `send` at intervals until `take` accepts a datagram or the timeout passes.
    fn exchange<T>(
        &self,
        socket: &UdpSocket,
        mut send: impl FnMut() -> io::Result<usize>,
        mut take: impl FnMut(&[u8]) -> Option<T>,
    ) -> io::Result<T> {
        let deadline = Instant::now() + self.timeout;
        while Instant::now() < deadline {
            send()?;
            if let Some(taken) = receive(socket, deadline.min(Instant::now() + RESEND), &mut take)?
            {
                return Ok(taken);
            }
        }
        Err(ErrorKind::TimedOut.into())
    }

    pub(super) fn data_port(&self, from: IpAddr, to: SocketAddr) -> Result<DataReply, Failure> {
        let (socket, nonce) = (probe_socket::connected(from, to)?, self.nonce());
        let send = || socket.send(&self.query(nonce, DATAGRAM_BYTES_MIN));
        let take = |bytes: &[u8]| self.data_reply(bytes).filter(|(echo, _)| *echo == nonce);
        Ok(self.exchange(&socket, send, take)?.1)
    }

    /// The largest UDP payload, up to `wanted`, that reaches a data port unfragmented. The port
    /// must answer small probes. Needs no ICMP.
    pub(super) fn largest_datagram(
        &self,
        from: IpAddr,
        to: SocketAddr,
        wanted: usize,
    ) -> Result<usize, Failure> {
        let (mut fits, mut too_large, mut size) = (DATAGRAM_BYTES_MIN, wanted + 1, wanted);
        while fits + 1 < too_large {
            let tries = if size == wanted { VERDICT_TRIES } else { SIZE_TRIES };
            match self.arrives(&probe_socket::connected(from, to)?, size, tries) {
                Ok(true) => fits = size,
                Err(error) if !probe_socket::is_too_large(&error) => return Err(error.into()),
                _ => too_large = size,
            }
            size = fits.midpoint(too_large);
        }
        Ok(fits)
    }

    /// Sends a small probe after each large one. If only the small one is answered, the large one
    /// was lost and the peer is still up. No timeout is needed.
    fn arrives(&self, socket: &UdpSocket, size: usize, tries: usize) -> io::Result<bool> {
        let large = self.nonce();
        let echo = |bytes: &[u8]| self.data_reply(bytes).map(|(nonce, _)| nonce);
        for _ in 0..tries {
            let small = self.nonce();
            socket.send(&self.query(large, size))?;
            let send = || socket.send(&self.query(small, DATAGRAM_BYTES_MIN));
            let take = |bytes: &[u8]| echo(bytes).filter(|nonce| [large, small].contains(nonce));
            if self.exchange(socket, send, take)? == large {
                return Ok(true);
            }
        }
        let late = |bytes: &[u8]| echo(bytes).filter(|nonce| *nonce == large);
        Ok(receive(socket, Instant::now() + REORDER, late)?.is_some())
    }

    /// The fastest of several exchanges with a control port. First waits until the node hears all
    /// of `expected`, or the timeout passes: a node that has just started needs a moment.
    pub(super) fn control_port(
        &self,
        from: IpAddr,
        to: SocketAddr,
        expected: &[NodeId],
    ) -> Result<ControlReply, Failure> {
        let socket = probe_socket::connected(from, to)?;
        let deadline = Instant::now() + self.timeout;
        let mut best = self.ask(&socket)?;
        let lacks_one = |info: &NodeInfo| {
            expected.iter().any(|node| !info.hears.contains(node) && !info.apart.contains(node))
        };
        while best.info().is_some_and(lacks_one) && Instant::now() < deadline {
            thread::sleep(RESEND);
            best = self.ask(&socket)?;
        }
        if best.info().is_some() {
            for sample in (1..CLOCK_SAMPLES).map_while(|_| self.ask(&socket).ok()) {
                if sample.round_trip < best.round_trip {
                    best = sample;
                }
            }
        }
        Ok(best)
    }

    fn ask(&self, socket: &UdpSocket) -> io::Result<ControlReply> {
        let pending = RefCell::new(Vec::new());
        let send = || {
            let nonce = self.nonce();
            let request = Request::new(self.group, self.keys.as_ref(), nonce);
            pending.borrow_mut().push((nonce, Instant::now(), wall_clock_ns()));
            socket.send(request.as_bytes())
        };
        self.exchange(socket, send, |bytes| {
            let (echo, reply) = Answer::decode(bytes, self.keys.as_ref())?;
            let (_, at, wall_ns) = *pending.borrow().iter().find(|(nonce, ..)| *nonce == echo)?;
            let round_trip = at.elapsed();
            let local_time_ns = wall_ns + round_trip.as_nanos() as u64 / 2;
            Some(ControlReply { reply, round_trip, local_time_ns })
        })
    }

    /// The IP address from which a data port answers, if it is not that of `to`.
    pub(super) fn other_data_source(&self, from: IpAddr, to: SocketAddr) -> Option<IpAddr> {
        let nonce = self.nonce();
        let echo = |bytes: &[u8]| Some(self.data_reply(bytes)?.0);
        let query = || self.query(nonce, DATAGRAM_BYTES_MIN);
        self.other_source(from, to, query, |bytes| echo(bytes) == Some(nonce))
    }

    /// The IP address from which a control port answers, if it is not that of `to`.
    pub(super) fn other_control_source(&self, from: IpAddr, to: SocketAddr) -> Option<IpAddr> {
        let nonce = self.nonce();
        let echo = |bytes: &[u8]| Some(Answer::decode(bytes, self.keys.as_ref())?.0);
        let request = || Request::new(self.group, self.keys.as_ref(), nonce).as_bytes().to_vec();
        self.other_source(from, to, request, |bytes| echo(bytes) == Some(nonce))
    }

    /// The other probes use connected sockets, which drop an answer from any other address.
    fn other_source(
        &self,
        from: IpAddr,
        to: SocketAddr,
        request: impl Fn() -> Vec<u8>,
        is_answer: impl Fn(&[u8]) -> bool,
    ) -> Option<IpAddr> {
        let socket = UdpSocket::bind((from, 0)).ok()?;
        socket.set_read_timeout(Some(RESEND)).ok()?;
        let deadline = Instant::now() + self.timeout;
        let mut buffer = [0; REPLY_BYTES_MAX];
        while Instant::now() < deadline {
            socket.send_to(&request(), to).ok()?;
            if let Ok((length, source)) = socket.recv_from(&mut buffer)
                && is_answer(&buffer[..length])
            {
                return Some(source.ip()).filter(|source| *source != to.ip());
            }
        }
        None
    }

    /// The nodes that answer a query sent to the multicast group. Stops once all of `expected` have.
    pub(super) fn multicast_receivers(
        &self,
        settings: &MulticastSettings,
        from: IpAddr,
        expected: &[NodeId],
    ) -> io::Result<Vec<NodeId>> {
        let (socket, group) = probe_socket::multicast_sender(settings, from)?;
        let (nonce, mut answered) = (self.nonce(), Vec::new());
        let send = || socket.send_to(&self.query(nonce, DATAGRAM_BYTES_MIN), group);
        let take = |bytes: &[u8]| {
            let (_, reply) = self.data_reply(bytes).filter(|(echo, _)| *echo == nonce)?;
            if expected.contains(&reply.node) && !answered.contains(&reply.node) {
                answered.push(reply.node);
            }
            (answered.len() == expected.len()).then_some(())
        };
        match self.exchange(&socket, send, take) {
            Err(error) if error.kind() != ErrorKind::TimedOut => Err(error),
            _ => Ok(answered),
        }
    }

    /// Whether a multicast datagram of the leader, which sends heartbeats, arrives at this host.
    pub(super) fn receives_multicast(
        &self,
        settings: &MulticastSettings,
        node: NodeId,
        own: IpAddr,
        leader: NodeId,
        source: IpAddr,
    ) -> io::Result<bool> {
        let socket = probe_socket::multicast_receiver(settings, node, own, source)?;
        let take = |bytes: &[u8]| {
            if is_encrypted(bytes) {
                let (envelope, _) = Envelope::ref_from_prefix(bytes).ok()?;
                return (envelope.node.get() == leader.0).then_some(());
            }
            let (header, ..) = parse(bytes, self.group).ok()?;
            (header.node() == Some(leader)).then_some(())
        };
        Ok(receive(&socket, Instant::now() + self.timeout, take)?.is_some())
    }
}

/// Receives until `take` accepts a datagram. `None` if the deadline passes first.
fn receive<T>(
    socket: &UdpSocket,
    deadline: Instant,
    mut take: impl FnMut(&[u8]) -> Option<T>,
) -> io::Result<Option<T>> {
    let mut buffer = [0; REPLY_BYTES_MAX];
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        // The last read takes what arrived while this thread was not running.
        socket.set_read_timeout(Some(left.max(Duration::from_micros(1))))?;
        let taken = match socket.recv(&mut buffer) {
            Ok(length) => take(&buffer[..length]),
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) =>
            {
                None
            }
            Err(error) => return Err(error),
        };
        if taken.is_some() || left.is_zero() {
            return Ok(taken);
        }
    }
}

#[cfg(test)]
mod tests {
    use core::net::Ipv4Addr;

    use zerocopy::FromZeros;

    use super::*;

    const GROUP: GroupId = GroupId(7);
    const FULL_BYTES: usize = 1408;

    /// Answers queries until it gets another datagram. The first `losses` of full size get no answer.
    fn serve(socket: &UdpSocket, mut losses: usize) -> Option<()> {
        let mut buffer = [0; FULL_BYTES];
        loop {
            let (length, from) = socket.recv_from(&mut buffer).ok()?;
            let (_, _, body) = parse(&buffer[..length], GROUP).ok()?;
            let (query, _) = LocalQueryBody::ref_from_prefix(body).ok()?;
            if length == FULL_BYTES && losses > 0 {
                losses -= 1;
                continue;
            }
            let kind = DatagramKind::LocalAnswer;
            let header = DatagramHeader::new(kind, GROUP, Some(NodeId(1)), Leadership::default());
            let answer = LocalAnswerBody { nonce: query.nonce, ..LocalAnswerBody::new_zeroed() };
            socket.send_to(&[header.as_bytes(), answer.as_bytes()].concat(), from).ok()?;
        }
    }

    #[test]
    fn run_of_lost_probes_is_not_taken_for_a_small_mtu() {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = socket.local_addr().unwrap();
        let timeout = Duration::from_secs(60);
        let prober = Prober {
            group: GROUP,
            keys: None,
            timeout,
            nonces: AtomicU64::new(1),
            is_plain: false.into(),
        };
        let largest = thread::scope(|scope| {
            scope.spawn(|| serve(&socket, 2 * SIZE_TRIES));
            let largest = prober.largest_datagram(address.ip(), address, FULL_BYTES);
            socket.send_to(&[0], address).unwrap();
            largest
        });
        assert_eq!(largest, Ok(FULL_BYTES));
    }
}
