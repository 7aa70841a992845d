//! Ports that no other test takes, and that the host gives to no client socket.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};

/// A range of ports below the ephemeral ones, reserved for one cluster even while its nodes are down.
/// Listening on the first port is the lock on the range.
pub(crate) struct Ports {
    lock: TcpListener,
    given: AtomicU16,
}

/// Ports of one group: sixteen nodes, multicast, and some for nodes that come later.
const PORTS: u16 = 64;
/// Where they begin.
const PORTS_FROM: u16 = 10_000;
/// `quorate init`, `demo` and `drill` take theirs from there on.
const PORTS_TO: u16 = 16_000;
/// The ranges that this process has reserved so far.
static RESERVED: AtomicU32 = AtomicU32::new(0);

impl Ports {
    pub(crate) fn reserve() -> Self {
        let places = u32::from((PORTS_TO - PORTS_FROM) / PORTS);
        // Tests of several checkouts begin at places of their own, so that they seldom ask for the same one.
        // They take the ranges in turn, because the nodes of the last test may still be exiting.
        let start = std::process::id().wrapping_mul(17) + RESERVED.fetch_add(1, Ordering::Relaxed);
        let tried = (0..places).map(|place| (start + place) % places);
        let firsts = tried.map(|place| PORTS_FROM + place as u16 * PORTS);
        let mut locks = firsts.filter_map(|first| TcpListener::bind(("127.0.0.1", first)).ok());
        let lock = locks.next().expect("fewer groups run at once");
        Self { lock, given: AtomicU16::new(0) }
    }
    /// Takes `count` ports, and returns the first.
    pub(crate) fn take(&self, count: u16) -> u16 {
        let given = self.given.fetch_add(count, Ordering::Relaxed);
        assert!(given + count < PORTS, "there are ports left");
        self.lock.local_addr().unwrap().port() + 1 + given
    }
    /// Takes one port on loopback.
    pub(crate) fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.take(1)).into()
    }
}

impl Drop for Ports {
    /// A test that fails may leave nodes running in this process. Their ports must then stay
    /// reserved, or every later test that got them would fail too.
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::mem::forget(self.lock.try_clone());
        }
    }
}
