//! The demo's loopback ports. They stay reserved while a node starts or is dead, so that another
//! demo cannot take them.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use quorate_io::random::random_u64;

/// Above the ports that `init` and `drill` choose, and below Linux's ephemeral range.
const ALL: Range<u16> = 32_000..32_768;
/// A block has the lock, 15 ports for seven nodes and multicast, and then two listeners for each node.
const BLOCK: u16 = 32;
const FIRST_LISTENER: u16 = 16;

/// A block of ports. Listening on its first port is the lock on the block.
pub(super) struct Ports {
    _lock: TcpListener,
    first: u16,
}

impl Ports {
    pub(super) fn reserve() -> io::Result<Self> {
        let blocks = (ALL.end - ALL.start) / BLOCK;
        let start = (random_u64() % u64::from(blocks)) as u16;
        let attempt = |block| Self::lock(ALL.start + (start + block) % blocks * BLOCK);
        let found = (1..blocks).fold(attempt(0), |last, block| last.or_else(|_| attempt(block)));
        found.map_err(|error| {
            let (first, last) = (ALL.start, ALL.end - 1);
            io::Error::other(format!("no block of {BLOCK} from {first} to {last} is free: {error}"))
        })
    }

    fn lock(first: u16) -> io::Result<Self> {
        let lock = TcpListener::bind((Ipv4Addr::LOCALHOST, first))?;
        for port in first + 1..first + BLOCK {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
            UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?;
        }
        Ok(Self { _lock: lock, first })
    }

    /// The value of `init --base-port`.
    pub(super) fn base(&self) -> u16 {
        self.first + 1
    }

    /// Addresses for TCP listeners, at most two for each node.
    pub(super) fn listeners(&self, numbers: Range<u16>) -> Vec<SocketAddr> {
        let address = |number| (Ipv4Addr::LOCALHOST, self.first + FIRST_LISTENER + number).into();
        numbers.map(address).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_is_not_reserved_twice_although_no_node_uses_it() {
        let held = Ports::reserve().unwrap();
        assert!((0..200).all(|_| Ports::reserve().unwrap().base() != held.base()));
    }

    #[test]
    fn block_with_a_port_of_another_program_is_passed_over() {
        let held = Ports::reserve().unwrap();
        let (base, _socket) = (held.base(), UdpSocket::bind(held.listeners(3..4)[0]).unwrap());
        drop(held);
        assert!((0..200).all(|_| Ports::reserve().unwrap().base() != base));
    }
}
