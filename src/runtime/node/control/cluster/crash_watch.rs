//! Turns the end of the leader's process into a crash hint for the election.
//!
//! A voter keeps an idle TCP connection to the leader's catch-up port. When the process ends, the
//! leader's kernel closes that connection and refuses the next one. The connection carries no data,
//! so it works with every transport setting, with TLS, and with leaders of version 0.1.0.
//!
//! Only the refusal is a hint. A live leader closes connections too, for example each time it
//! reloads its certificate.

use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use socket2::SockRef;

use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::members::MemberList;
use quorate_base::types::{Leadership, Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_control::election::Election;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::catch_up::dial;

/// Lifetime of one connection. The leader closes a connection that is silent for three seconds.
const RENEW_NS: u64 = 2 * Nanos::SECOND;
/// Closed connections in a row that are replaced at once. A dying process may accept one more
/// before its listener closes.
const REDIALS_MAX: u32 = 4;
/// Hints for a port that has stopped accepting. One is not enough: a delayed core thread may read
/// the leader's last datagram after the hint, which refutes it.
const HINTS_MAX: u32 = 7;
/// The wait before the second of those hints. It doubles each time.
const REPEAT_NS: u64 = 20 * Nanos::MILLISECOND;

/// The watch over the current leader.
#[derive(Debug)]
pub(crate) struct CrashWatch {
    /// The leader accepts connections only from members' addresses.
    own_ip: IpAddr,
    watched: Option<(Leadership, SocketAddr)>,
    stream: Option<TcpStream>,
    renew_at: Nanos,
    /// Both are reset by a connection that lasts until `renew_at`.
    redials: u32,
    hints: u32,
    reported: Option<Leadership>,
}

impl CrashWatch {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self::from_ip(settings.bound(settings.own().catch_up).ip())
    }

    fn from_ip(own_ip: IpAddr) -> Self {
        Self {
            own_ip,
            watched: None,
            stream: None,
            renew_at: Nanos(0),
            redials: 0,
            hints: 0,
            reported: None,
        }
    }

    /// Passes a hint to the controller if the leader's process seems to be gone. `register` makes a new
    /// connection wake the control thread.
    pub(crate) fn poll(
        &mut self,
        now: Nanos,
        controller: &mut Controller,
        members: &MemberList,
        register: impl Fn(&TcpStream) -> io::Result<()>,
    ) {
        let leader = controller.watched_leader();
        let locate = |(node, leadership): (NodeId, Leadership)| {
            Some((leadership, SocketAddr::from(members.find(node)?.catch_up)))
        };
        if self.is_gone(now, leader.and_then(locate), register)
            && let Some((node, _)) = leader
        {
            controller.crash_hint(now, node);
        }
    }

    /// Reports a confirmed hint, once for each leadership.
    pub(crate) fn report(&mut self, election: &Election, events: &mut EventSink) {
        if let Some(node) = election.suspected_leader()
            && let Some((_, leadership)) = election.watched_leader()
            && self.reported.replace(leadership) != Some(leadership)
        {
            events.leader_process_gone(node);
        }
    }

    /// True for the first refusals of a series. A port that was never open gives one hint.
    fn is_gone(
        &mut self,
        now: Nanos,
        leader: Option<(Leadership, SocketAddr)>,
        register: impl Fn(&TcpStream) -> io::Result<()>,
    ) -> bool {
        if self.watched != leader {
            *self = Self { watched: leader, reported: self.reported, ..Self::from_ip(self.own_ip) };
        }
        let Some((_, address)) = leader else { return false };
        loop {
            let error = if let Some(stream) = &mut self.stream {
                match stream.read(&mut [0]) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        if now < self.renew_at {
                            return false;
                        }
                        (self.stream, self.redials, self.hints) = (None, 0, 0);
                        continue;
                    }
                    Err(error) => error.kind(),
                    // A node never writes first, so data counts as a closed connection.
                    Ok(_) => ErrorKind::ConnectionReset,
                }
            } else if now >= self.renew_at {
                self.renew_at = now.plus(RENEW_NS);
                match self.connect(address, &register) {
                    Ok(()) => continue,
                    Err(error) => error.kind(),
                }
            } else {
                return false;
            };
            self.stream = None;
            let hints_max = if self.redials > 0 { HINTS_MAX } else { 1 };
            match error {
                ErrorKind::ConnectionRefused if self.hints < hints_max => {
                    self.renew_at = now.plus(REPEAT_NS << self.hints);
                    self.hints += 1;
                    return true;
                }
                ErrorKind::ConnectionReset if self.redials < REDIALS_MAX => {
                    (self.redials, self.renew_at) = (self.redials + 1, now);
                }
                // An unreachable host or a local error says nothing about the process.
                _ => return false,
            }
        }
    }

    fn connect(
        &mut self,
        address: SocketAddr,
        register: impl Fn(&TcpStream) -> io::Result<()>,
    ) -> io::Result<()> {
        let stream = dial(address, Some(self.own_ip))?;
        // Closing with a reset leaves no socket in TIME_WAIT.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        register(&stream)?;
        self.stream = Some(stream);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Polls at one virtual time until there is a hint, at most `polls` times.
    fn hints(watch: &mut CrashWatch, now: Nanos, address: SocketAddr, polls: u32) -> bool {
        (0..polls).any(|_| {
            std::thread::sleep(Duration::from_millis(1));
            watch.is_gone(now, Some((Leadership::default(), address)), |_| Ok(()))
        })
    }

    fn listen() -> (TcpListener, SocketAddr, CrashWatch) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address, CrashWatch::from_ip(address.ip()))
    }

    #[test]
    fn closed_port_gives_one_hint_if_it_was_never_open_and_a_few_otherwise() {
        for (was_open, expected) in [(false, 1), (true, HINTS_MAX)] {
            let (listener, address, mut watch) = listen();
            assert!(!was_open || !hints(&mut watch, Nanos(0), address, 5));
            drop(listener);
            for _ in 0..expected {
                let now = if watch.hints == 0 { Nanos(0) } else { watch.renew_at };
                assert!(hints(&mut watch, now, address, 10_000));
                assert!(!hints(&mut watch, now, address, 5));
            }
            assert!(!hints(&mut watch, Nanos(3 * RENEW_NS), address, 20));
        }
    }

    #[test]
    fn leader_that_closes_connections_gives_no_hint_and_is_redialled_a_few_times() {
        let (listener, address, mut watch) = listen();
        for _ in 0..=REDIALS_MAX {
            assert!(!hints(&mut watch, Nanos(0), address, 20));
            assert!(watch.stream.is_some());
            drop(listener.accept().unwrap());
        }
        assert!(!hints(&mut watch, Nanos(0), address, 20));
        assert!(watch.stream.is_none());
        assert!(!hints(&mut watch, Nanos(RENEW_NS), address, 5));
        assert!(!hints(&mut watch, Nanos(2 * RENEW_NS), address, 5));
        drop(listener);
        assert!(hints(&mut watch, Nanos(2 * RENEW_NS), address, 10_000));
    }
}
