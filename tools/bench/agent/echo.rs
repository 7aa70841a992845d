//! Tests a path of the network without a node: one agent answers on a port, and another one calls it.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use super::protocol::Protocol;

/// The size of the suite's commands.
const PAYLOAD_BYTES: usize = 288;
/// A port that has not answered for this long is closed. It lets TCP repeat a lost SYN.
const TIMEOUT: Duration = Duration::from_millis(2500);
const RESEND: Duration = Duration::from_millis(100);
/// A path is timed for this long, or this often.
const SAMPLE_TIME: Duration = Duration::from_millis(200);
const SAMPLES_MAX: usize = 1000;
/// An echo polls for this long after a datagram, as a node does, so that no wake-up is timed.
const POLL_TIME: Duration = Duration::from_millis(20);
const REST: Duration = Duration::from_millis(1);

/// Answers on one port until it is dropped.
pub(super) struct Echo {
    pub(super) address: SocketAddr,
    /// The kernel completes the handshakes, so nothing accepts them.
    _listener: Option<TcpListener>,
    thread: Option<JoinHandle<()>>,
    stop: Arc<AtomicBool>,
}

impl Echo {
    pub(super) fn start(protocol: Protocol, address: SocketAddr) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        if protocol == Protocol::Tcp {
            let listener = TcpListener::bind(address)?;
            let address = listener.local_addr()?;
            return Ok(Self { address, _listener: Some(listener), thread: None, stop });
        }
        let socket = UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        let address = socket.local_addr()?;
        let is_stopped = Arc::clone(&stop);
        let thread = thread::Builder::new().spawn(move || answer(&socket, &is_stopped))?;
        Ok(Self { address, _listener: None, thread: Some(thread), stop })
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // A node is about to bind the port.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn answer(socket: &UdpSocket, stop: &AtomicBool) {
    let mut buffer = [0; PAYLOAD_BYTES];
    let mut polls_until = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        if let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(&buffer[..length], from); // the caller repeats its datagram
            polls_until = Instant::now() + POLL_TIME;
        } else if Instant::now() < polls_until {
            thread::yield_now();
        } else {
            thread::sleep(REST);
        }
    }
}

/// Fails unless the echo at `to` answers.
pub(super) fn reach(protocol: Protocol, from: IpAddr, to: SocketAddr) -> io::Result<()> {
    if protocol == Protocol::Udp {
        return ping(&connected(from, to)?, 0).map(drop);
    }
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    socket.bind(&SocketAddr::new(from, 0).into())?;
    socket.connect_timeout(&to.into(), TIMEOUT)
}

/// The median round trip to the UDP echo at `to`, in microseconds.
pub(super) fn round_trip_us(from: IpAddr, to: SocketAddr) -> io::Result<f64> {
    let socket = connected(from, to)?;
    let mut samples = vec![ping(&socket, 0)?];
    let end = Instant::now() + SAMPLE_TIME;
    while samples.len() < SAMPLES_MAX && Instant::now() < end {
        samples.push(ping(&socket, samples.len() as u64)?);
    }
    samples.sort_unstable();
    Ok(samples[(samples.len() - 1) / 2].as_secs_f64() * 1e6)
}

fn connected(from: IpAddr, to: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((from, 0))?;
    socket.connect(to)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// The time until `number` comes back. It counts from the first send, because a path may be longer
/// than [`RESEND`].
fn ping(socket: &UdpSocket, number: u64) -> io::Result<Duration> {
    let mut payload = [0; PAYLOAD_BYTES];
    payload[..size_of::<u64>()].copy_from_slice(&number.to_le_bytes());
    let mut buffer = [0; PAYLOAD_BYTES];
    let begin = Instant::now();
    let mut send_at = Duration::ZERO;
    loop {
        let waited = begin.elapsed();
        if waited >= send_at {
            socket.send(&payload)?;
            send_at = waited + RESEND;
        }
        match socket.recv(&mut buffer) {
            Ok(length) if buffer[..length] == payload => return Ok(begin.elapsed()),
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            _ if waited >= TIMEOUT => return Err(ErrorKind::TimedOut.into()),
            _ => thread::yield_now(),
        }
    }
}
