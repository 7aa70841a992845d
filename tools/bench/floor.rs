//! The round-trip baselines (*floors*): processes that only forward datagrams, with no Quorate code.
//!
//! * **Raw UDP**: two processes with connected sockets echo one datagram.
//! * **Skeleton**, the forwarding-only quorum: client -> leader -> every follower -> leader -> client.
//!   The leader replies once it and the responding followers are a majority. There is no log,
//!   checksum or retransmission, so any commit latency above this is Quorate's overhead.
//!
//! Both use plain `recvfrom` and `sendto`.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use quorate::cli::failure::Failure;

use crate::children::{ChildArgs, Running, introduce};
use crate::subject::{Sent, Subject};
use crate::waiting::{Waiter, Waiting};

/// Hidden subcommand: echoes every datagram. It connects its socket if it is given exactly one address.
pub(crate) const ECHO: &str = "bench-echo";
/// Hidden subcommand: the skeleton's leader.
pub(crate) const FORWARD: &str = "bench-forward";

/// Bytes at the start of a datagram that hold the send number.
pub(crate) const NUMBER_BYTES: usize = 8;
/// The receive buffer size to request. The kernel may grant less.
const RECEIVE_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// Largest datagram of UDP over IPv4.
const DATAGRAM_BYTES: usize = 65_507;
/// Size of the table of acknowledgement counts; far more than the sends in flight.
const NUMBERS: usize = 8192;

/// The CPUs for a subject's processes, assigned round robin. Empty means no pinning.
pub(crate) type Cpus = Vec<usize>;

/// Settings of both baselines.
#[derive(Clone, Debug)]
pub(crate) struct FloorSettings {
    /// Bytes of a datagram.
    pub(crate) datagram_bytes: usize,
    /// The wait strategy of all processes, including the client.
    pub(crate) wait: Waiting,
    /// CPUs of the processes: the client's first.
    pub(crate) cpus: Cpus,
    /// Seconds after which the child processes exit by themselves.
    pub(crate) lifetime_s: u64,
}

impl FloorSettings {
    fn child(&self, index: usize) -> ChildArgs {
        let cpu = (!self.cpus.is_empty()).then(|| self.cpus[index % self.cpus.len()]);
        ChildArgs { parent: std::process::id(), lifetime_s: self.lifetime_s, wait: self.wait, cpu }
    }
}

/// The client side of either baseline.
pub(crate) struct Floor {
    name: &'static str,
    settings: FloorSettings,
    /// Nodes of the skeleton; `None` for raw UDP.
    nodes: Option<usize>,
    round: Option<Round>,
}

struct Round {
    socket: UdpSocket,
    /// The destination; `None` if the socket is connected.
    to: Option<SocketAddr>,
    bytes: Vec<u8>,
    /// Held for their `Drop`, which kills them.
    _children: Vec<Running>,
}

impl Floor {
    /// Two processes.
    pub(crate) fn raw_udp(settings: FloorSettings) -> Self {
        Self { name: "raw_udp", settings, nodes: None, round: None }
    }
    /// `nodes` processes (at least one) and the client.
    pub(crate) fn skeleton(settings: FloorSettings, nodes: usize) -> Self {
        assert!(nodes > 0, "a cluster has a leader");
        Self { name: "skeleton", settings, nodes: Some(nodes), round: None }
    }
}

impl Subject for Floor {
    fn name(&self) -> &'static str {
        self.name
    }

    fn begin(&mut self) -> Result<(), Failure> {
        let socket = bind()?;
        let client = local_address(&socket)?;
        let mut children = Vec::new();
        if let Some(nodes) = self.nodes {
            let mut leader = Running::start(FORWARD, &self.settings.child(1))?;
            let mut addresses = vec![client];
            for index in 1..nodes {
                let mut follower = Running::start(ECHO, &self.settings.child(1 + index))?;
                follower.send_peers(&[])?;
                addresses.push(follower.address);
                children.push(follower);
            }
            leader.send_peers(&addresses)?;
            children.insert(0, leader);
        } else {
            let mut echo = Running::start(ECHO, &self.settings.child(1))?;
            echo.send_peers(&[client])?;
            children.push(echo);
        }
        let to = self.nodes.map(|_| children[0].address);
        if to.is_none() {
            socket.connect(children[0].address).map_err(Failure::host("connecting a socket"))?;
        }
        let bytes = vec![0; self.settings.datagram_bytes.max(NUMBER_BYTES)];
        self.round = Some(Round { socket, to, bytes, _children: children });
        Ok(())
    }

    fn try_send(&mut self, number: u64) -> Result<Sent, Failure> {
        let round = self.round.as_mut().expect("between begin and end");
        round.bytes[..NUMBER_BYTES].copy_from_slice(&number.to_le_bytes());
        let result = match round.to {
            Some(leader) => round.socket.send_to(&round.bytes, leader),
            None => round.socket.send(&round.bytes),
        };
        match result {
            Ok(_) => Ok(Sent::Yes),
            Err(error) if is_passing(&error) => Ok(Sent::Refused),
            Err(error) => Err(Failure::during("sending a datagram", error)),
        }
    }

    fn poll(&mut self, answered: &mut dyn FnMut(u64)) -> Result<usize, Failure> {
        let round = self.round.as_mut().expect("between begin and end");
        match round.socket.recv_from(&mut round.bytes) {
            Ok((length, _)) => {
                if let Some(number) = number_of(&round.bytes[..length]) {
                    answered(number);
                }
                Ok(1)
            }
            Err(error) if is_passing(&error) => Ok(0),
            Err(error) => Err(Failure::during("receiving a datagram", error)),
        }
    }

    fn idle(&mut self) {
        // The client never blocks: timer slack would make it miss the next send time.
        match self.settings.wait {
            Waiting::Spin => std::hint::spin_loop(),
            Waiting::Yield | Waiting::YieldPoll => std::thread::yield_now(),
        }
    }

    fn end(&mut self) {
        self.round = None;
    }
}

/// The process of [`ECHO`].
pub(crate) fn run_echo(args: &ChildArgs) -> Result<(), Failure> {
    let socket = bind()?;
    let addresses = introduce(args, local_address(&socket)?)?;
    if let [peer] = addresses[..] {
        socket.connect(peer).map_err(Failure::host("connecting a socket"))?;
        return serve(args, &socket, |bytes, _| {
            let _ = socket.send(bytes); // the client counts a failed send as a lost reply
        });
    }
    serve(args, &socket, |bytes, from| {
        let _ = socket.send_to(bytes, from); // likewise
    })
}

/// The process of [`FORWARD`]. It is given the client's address, then the followers'.
pub(crate) fn run_forward(args: &ChildArgs) -> Result<(), Failure> {
    let socket = bind()?;
    let addresses = introduce(args, local_address(&socket)?)?;
    let Some((&client, followers)) = addresses.split_first() else {
        let what = "received no client address".to_owned();
        return Err(Failure::during(FORWARD, what));
    };
    let mut answers = Answers::new(followers.len());
    serve(args, &socket, |bytes, from| {
        let Some(number) = number_of(bytes) else { return };
        // The client counts a failed send as a lost reply.
        if from == client {
            for follower in followers {
                let _ = socket.send_to(bytes, follower);
            }
            if answers.asked(number) {
                let _ = socket.send_to(bytes, client);
            }
        } else if answers.answered(number) {
            let _ = socket.send_to(bytes, client);
        }
    })
}

/// Counts followers' answers until they and the leader are a majority.
struct Answers {
    needed: usize,
    counts: Vec<(u64, usize)>,
}

impl Answers {
    fn new(followers: usize) -> Self {
        Self { needed: followers.div_ceil(2), counts: vec![(u64::MAX, 0); NUMBERS] }
    }
    /// Starts counting for a send. Returns whether the leader alone is a majority.
    fn asked(&mut self, number: u64) -> bool {
        self.counts[number as usize % NUMBERS] = (number, 0);
        self.needed == 0
    }
    /// Counts a follower's answer. Returns whether it completes the majority.
    fn answered(&mut self, number: u64) -> bool {
        let (of, count) = &mut self.counts[number as usize % NUMBERS];
        if *of != number {
            return false;
        }
        *count += 1;
        *count == self.needed
    }
}

/// Receives until an error occurs or the process is killed.
fn serve(
    args: &ChildArgs,
    socket: &UdpSocket,
    mut handle: impl FnMut(&[u8], SocketAddr),
) -> Result<(), Failure> {
    let mut waiter = Waiter::new(args.wait, socket).map_err(Failure::host("polling"))?;
    let mut bytes = vec![0; DATAGRAM_BYTES];
    loop {
        match socket.recv_from(&mut bytes) {
            Ok((length, from)) => {
                waiter.busy();
                handle(&bytes[..length], from);
            }
            Err(error) if is_passing(&error) => {
                waiter.idle().map_err(Failure::host("polling"))?;
            }
            Err(error) => return Err(Failure::during("receiving a datagram", error)),
        }
    }
}

/// Binds a non-blocking socket to a free loopback port.
fn bind() -> Result<UdpSocket, Failure> {
    let socket =
        UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).map_err(Failure::host("binding a socket"))?;
    socket.set_nonblocking(true).map_err(Failure::host("setting up a socket"))?;
    socket2::SockRef::from(&socket)
        .set_recv_buffer_size(RECEIVE_BUFFER_BYTES)
        .map_err(Failure::host("setting up a socket"))?;
    Ok(socket)
}

fn local_address(socket: &UdpSocket) -> Result<SocketAddr, Failure> {
    socket.local_addr().map_err(Failure::host("reading a socket's address"))
}

/// Whether an error is transient: would-block, a signal, or a peer that has not started or has just exited.
fn is_passing(error: &std::io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::Interrupted | ErrorKind::ConnectionRefused
    )
}

fn number_of(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_that_makes_a_majority_is_passed_on_and_no_other() {
        for (followers, wanted) in [(1, 1), (2, 1), (3, 2), (4, 2)] {
            let mut answers = Answers::new(followers);
            assert!(!answers.asked(9));
            let passed: Vec<usize> = (1..=followers).filter(|_| answers.answered(9)).collect();
            assert_eq!(passed, [wanted], "{followers} followers");
        }
        assert!(Answers::new(0).asked(9), "alone is a majority of one");
    }

    #[test]
    fn unknown_and_stale_answers_are_dropped() {
        let mut answers = Answers::new(2);
        assert!(!answers.answered(5));
        answers.asked(5);
        answers.asked(5 + NUMBERS as u64);
        assert!(!answers.answered(5));
        assert!(answers.answered(5 + NUMBERS as u64));
    }
}
