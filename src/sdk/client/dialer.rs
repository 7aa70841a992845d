//! Opens TCP connections to a list of nodes, without waiting for each unreachable host in turn.
//!
//! The caller asks for one node at a time. If that node's host is slow to accept, the dialer connects
//! to the other nodes too, and reports when one of them has accepted. The slow attempt continues, so
//! a host that is only far away is ready when the caller returns to it.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};

use quorate_base::types::{Nanos, NodeId};
use quorate_subscription::client::SILENCE_NS;

/// How long a node's host may take to answer before other nodes are tried as well.
pub const HEAD_START_NS: u64 = 250 * Nanos::MILLISECOND;
/// How often to call [`Dialer::poll`] while it is pending and the registry has no event.
pub(crate) const DIAL_POLL_NS: u64 = 20 * Nanos::MILLISECOND;

pub(crate) enum Dialed {
    /// The connection is open, and is no longer registered.
    Open(TcpStream),
    Pending,
    /// The node has had its head start, and another node has accepted a connection.
    Overtaken,
}

/// Holds at most one attempt for each address.
#[derive(Default)]
pub(crate) struct Dialer {
    attempts: Vec<Attempt>,
}

struct Attempt {
    address: SocketAddr,
    began: Nanos,
    tcp: io::Result<TcpStream>,
}

impl Attempt {
    fn is_open(&mut self) -> bool {
        if let Ok(tcp) = &self.tcp
            && let Ok(Some(error)) | Err(error) = tcp.take_error()
        {
            self.tcp = Err(error);
        }
        self.tcp.as_ref().is_ok_and(|tcp| tcp.peer_addr().is_ok())
    }
}

impl Dialer {
    /// Starts or continues to connect to `address`. `nodes` are those that the caller could use instead.
    pub(crate) fn poll(
        &mut self,
        address: SocketAddr,
        nodes: &[(NodeId, SocketAddr)],
        registry: &Registry,
        now: Nanos,
    ) -> io::Result<Dialed> {
        self.expire(now);
        let own = self.attempt(address, registry, now);
        // The others come first, so that a stall of this thread between the checks cannot favour them.
        let mut is_overtaken = false;
        if now.since(self.attempts[own].began) >= HEAD_START_NS && !self.attempts[own].is_open() {
            for &(_, other) in nodes {
                let index = self.attempt(other, registry, now);
                is_overtaken |= self.attempts[index].is_open();
            }
        }
        if self.attempts[own].is_open() || self.attempts[own].tcp.is_err() {
            let mut tcp = self.attempts.swap_remove(own).tcp?;
            registry.deregister(&mut tcp)?;
            return Ok(Dialed::Open(tcp));
        }
        Ok(if is_overtaken { Dialed::Overtaken } else { Dialed::Pending })
    }

    /// Closes the connections that nobody has taken in time.
    #[inline]
    pub(crate) fn expire(&mut self, now: Nanos) {
        self.attempts.retain(|attempt| now.since(attempt.began) < SILENCE_NS);
    }

    /// The index of the attempt at `address`, which begins now if there is none.
    fn attempt(&mut self, address: SocketAddr, registry: &Registry, now: Nanos) -> usize {
        if let Some(index) = self.attempts.iter().position(|attempt| attempt.address == address) {
            return index;
        }
        let tcp = TcpStream::connect(address).and_then(|mut tcp| {
            registry.register(&mut tcp, Token(0), Interest::WRITABLE).map(|()| tcp)
        });
        self.attempts.push(Attempt { address, began: now, tcp });
        self.attempts.len() - 1
    }
}

/// Why a node was passed over.
#[must_use]
pub fn overtaken() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "its host has not accepted the connection yet")
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::TcpListener;
    use std::time::{Duration, Instant};

    use mio::Poll;
    use socket2::{SockFilter, SockRef};

    use super::*;

    pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

    pub(crate) fn live_host() -> TcpListener {
        TcpListener::bind("127.0.0.1:0").unwrap()
    }

    /// A port that drops every packet.
    pub(crate) fn lost_host() -> TcpListener {
        const RETURN: u16 = 6;
        let listener = live_host();
        SockRef::from(&listener).attach_filter(&[SockFilter::new(RETURN, 0, 0, 0)]).unwrap();
        listener
    }

    #[test]
    fn slow_host_is_overtaken_after_its_head_start_and_used_once_it_accepts() {
        let hosts = [lost_host(), live_host()];
        let nodes = [0, 1].map(|id| (NodeId(id), hosts[usize::from(id)].local_addr().unwrap()));
        let (poll, mut dialer, began) = (Poll::new().unwrap(), Dialer::default(), Instant::now());
        let mut wait_for = |now_ns, is_expected: fn(&Dialed) -> bool| {
            while !is_expected(
                &dialer.poll(nodes[0].1, &nodes, poll.registry(), Nanos(now_ns)).unwrap(),
            ) {
                assert!(began.elapsed() < PATIENCE, "at {now_ns}");
                std::thread::sleep(Duration::from_millis(1));
            }
        };
        wait_for(0, |dialed| matches!(dialed, Dialed::Pending));
        wait_for(HEAD_START_NS - 1, |dialed| matches!(dialed, Dialed::Pending));
        wait_for(HEAD_START_NS, |dialed| matches!(dialed, Dialed::Overtaken));
        SockRef::from(&hosts[0]).detach_filter().unwrap();
        wait_for(HEAD_START_NS, |dialed| matches!(dialed, Dialed::Open(_)));
    }
}
