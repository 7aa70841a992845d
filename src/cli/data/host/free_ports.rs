//! Chooses the ports of a cluster on loopback. They stay reserved for a minute, so that another
//! cluster does not get them before this one has started.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;

use quorate_io::net::reservation::reserve;
use quorate_io::random::random_u64;
use quorate_sdk::config::BootstrapMember;

use crate::failure::Failure;

/// Port pairs to try before giving up.
const TRIES: usize = 2000;
/// Ports for loopback clusters. They lie below Linux's ephemeral range (32,768 and up), so that no
/// outgoing connection holds one when a node starts.
const PORTS: Range<u16> = 20_000..32_000;
/// Ports for edge listeners, apart from [`PORTS`], which a cluster that is not running yet may use.
const EDGE_PORTS: Range<u16> = 16_000..20_000;

/// Finds free loopback addresses for TCP listeners, such as those for edges.
pub fn free_doors(count: u16) -> io::Result<Vec<SocketAddr>> {
    let mut search = Search::new(EDGE_PORTS);
    (0..count).map(|_| search.find(reserve).map(loopback)).collect()
}

/// Finds the members' addresses, and a port for multicast.
pub fn free_ports(nodes: u16) -> Result<(Vec<BootstrapMember>, u16), Failure> {
    let mut search = Search::new(PORTS);
    let mut pair = || {
        let found = search.find(reserve_pair);
        found.map_err(|why| Failure::failed(format!("cannot find free ports on loopback: {why}")))
    };
    let member = |port| BootstrapMember { data: loopback(port), control: loopback(port + 1) };
    let members = (0..nodes).map(|_| pair().map(member)).collect::<Result<_, _>>()?;
    Ok((members, pair()?))
}

/// A member uses both ports for UDP, and the second for TCP too. That one reserves the pair.
fn reserve_pair(first: u16) -> io::Result<()> {
    reserve(first + 1)?;
    (first..=first + 1)
        .try_for_each(|port| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).map(drop))
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Walks through the even ports of a range, from a random one.
struct Search {
    ports: Range<u16>,
    next: u16,
}

impl Search {
    fn new(ports: Range<u16>) -> Self {
        let next = ports.start + (random_u64() % u64::from(ports.end - ports.start)) as u16 / 2 * 2;
        Self { ports, next }
    }

    fn find(&mut self, take: impl Fn(u16) -> io::Result<()>) -> io::Result<u16> {
        let mut last = io::Error::from(io::ErrorKind::AddrInUse);
        for _ in 0..TRIES {
            let port = self.next;
            self.next = if port + 2 < self.ports.end { port + 2 } else { self.ports.start };
            match take(port) {
                Ok(()) => return Ok(port),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// By chance alone, about six pairs of these clusters would overlap.
    #[test]
    fn clusters_that_have_not_started_share_no_port() {
        let mut taken = BTreeSet::new();
        for _ in 0..100 {
            let Ok((members, multicast)) = free_ports(3) else { panic!("no free ports") };
            let ports = members.iter().flat_map(|it| [it.data.port(), it.control.port()]);
            ports.chain([multicast]).for_each(|port| assert!(taken.insert(port), "{port}"));
        }
    }
}
