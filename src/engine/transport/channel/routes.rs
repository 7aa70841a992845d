//! The fixed-size table with which a follower forwards datagrams between the leader and clients that
//! cannot reach it. Routes are soft state: a client whose route is gone sends a new hello.
//!
//! ```text
//!          hello, channel                 hello, channel
//!  client ------------> node with routes ------------> leader
//!         <------------                  <------------
//!          by nonce, or by session and channel
//! ```

use core::net::SocketAddr;

use super::index::SessionIndex;
use crate::auth::replay::ChannelWindow;
use crate::stream::datagram::{ChannelHeader, DatagramHeader, NODE_NONE};
use quorate_base::types::Nanos;

/// Idle time after which a route may be evicted from a full table or replaced by any hello, in nanoseconds.
const ROUTE_IDLE_NS: u64 = 5 * Nanos::SECOND;

/// One forwarded client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Route {
    /// The nonce of its hellos; 0 marks a free slot.
    nonce: u64,
    /// The channel epoch in its newest hello.
    epoch: u64,
    /// 0 until the leader has welcomed it.
    session: u64,
    client: SocketAddr,
    /// When the client last sent a datagram.
    last_received: Nanos,
    /// Replay windows for datagrams from the leader and from the client, in that order.
    came: [ChannelWindow; 2],
}

impl Route {
    fn new(nonce: u64, epoch: u64, client: SocketAddr, last_received: Nanos) -> Self {
        Self {
            nonce,
            epoch,
            session: 0,
            client,
            last_received,
            came: [ChannelWindow::default(); 2],
        }
    }
}

/// The table. Never allocates after construction.
#[derive(Clone, Debug)]
pub struct Routes {
    table: Box<[Route]>,
    by_nonce: SessionIndex,
    by_session: SessionIndex,
    free: Vec<u32>,
}

impl Routes {
    /// Creates a table for up to `routes` clients.
    #[must_use]
    pub fn new(routes: usize) -> Self {
        let client = SocketAddr::from(([0, 0, 0, 0], 0));
        let none = Route::new(0, 0, client, Nanos(0));
        Self {
            table: vec![none; routes].into_boxed_slice(),
            by_nonce: SessionIndex::new(routes),
            by_session: SessionIndex::new(routes),
            free: (0..routes as u32).rev().collect(),
        }
    }

    /// Number of routes in use.
    #[must_use]
    pub fn count(&self) -> usize {
        self.table.len() - self.free.len()
    }

    /// Creates or updates the route for a client's hello. Returns whether to forward the hello.
    pub fn on_hello(&mut self, now: Nanos, client: SocketAddr, nonce: u64, epoch: u64) -> bool {
        if nonce == 0 {
            return false;
        }
        if let Some(number) = self.by_nonce.find(nonce) {
            let route = &mut self.table[number as usize];
            // A claimant that has died leaves a higher epoch behind than the session's holder has.
            if epoch < route.epoch && now.since(route.last_received) < ROUTE_IDLE_NS {
                return false; // a delayed hello
            }
            if epoch != route.epoch {
                route.came = [ChannelWindow::default(); 2];
            }
            (route.client, route.epoch, route.last_received) = (client, epoch, now);
            return true;
        }
        let Some(number) = self.take_free(now) else { return false };
        self.table[number as usize] = Route::new(nonce, epoch, client, now);
        self.by_nonce.insert(nonce, number);
        true
    }

    /// The epoch of the newest hello with this nonce.
    #[must_use]
    pub fn epoch(&self, nonce: u64) -> Option<u64> {
        self.by_nonce.find(nonce).map(|number| self.table[number as usize].epoch)
    }

    /// The address of the client whose hello had this nonce.
    #[must_use]
    pub fn asker(&self, nonce: u64) -> Option<SocketAddr> {
        self.by_nonce.find(nonce).map(|number| self.table[number as usize].client)
    }

    /// Binds a route to the session in the leader's welcome. Returns the address to forward it to.
    pub fn on_welcome(&mut self, nonce: u64, session: u64, epoch: u64) -> Option<SocketAddr> {
        let number = self.by_nonce.find(nonce)?;
        let Route { epoch: asked, session: known, client, .. } = self.table[number as usize];
        if asked != epoch || session == 0 {
            return None;
        }
        if known != session {
            self.by_session.remove(known);
            if let Some(other) = self.by_session.find(session) {
                self.table[other as usize].session = 0;
            }
            self.by_session.insert(session, number);
            self.table[number as usize].session = session;
        }
        Some(client)
    }

    /// Whether to forward a channel datagram from `client` to the leader. If so, refreshes the route.
    pub fn on_client(&mut self, now: Nanos, client: SocketAddr, channel: &ChannelHeader) -> bool {
        let Some(number) = self.by_session.find(channel.session.get()) else { return false };
        let route = &mut self.table[number as usize];
        let known = route.client == client && route.epoch == channel.epoch.get();
        if known {
            route.last_received = now;
        }
        known
    }

    /// The address to which to forward a channel datagram from the leader.
    #[must_use]
    pub fn client(&self, channel: &ChannelHeader) -> Option<SocketAddr> {
        let number = self.by_session.find(channel.session.get())?;
        let route = &self.table[number as usize];
        (route.epoch == channel.epoch.get()).then_some(route.client)
    }

    /// Checks a datagram against the route's replay window. The final receiver cannot do so, because
    /// forwarding gives the datagram a new counter.
    pub fn is_new(&mut self, channel: &ChannelHeader, header: &DatagramHeader) -> bool {
        let Some(number) = self.by_session.find(channel.session.get()) else { return false };
        let from_client = header.node.get() == NODE_NONE;
        self.table[number as usize].came[usize::from(from_client)].take_datagram(header)
    }

    /// Removes all routes, because the leader has changed.
    pub fn clear(&mut self) {
        for number in 0..self.table.len() as u32 {
            if self.table[number as usize].nonce != 0 {
                self.remove(number);
            }
        }
    }

    fn take_free(&mut self, now: Nanos) -> Option<u32> {
        if self.free.is_empty() {
            let idle = |route: &Route| now.since(route.last_received) >= ROUTE_IDLE_NS;
            let number = self.table.iter().position(idle)?;
            self.remove(number as u32);
        }
        self.free.pop()
    }

    fn remove(&mut self, number: u32) {
        let route = &mut self.table[number as usize];
        self.by_nonce.remove(route.nonce);
        self.by_session.remove(route.session);
        (route.nonce, route.session) = (0, 0);
        self.free.push(number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }
    fn channel(session: u64, epoch: u64) -> ChannelHeader {
        ChannelHeader { session: session.into(), epoch: epoch.into() }
    }

    #[test]
    fn client_is_forwarded_only_on_its_welcomed_channel() {
        let mut routes = Routes::new(2);
        assert!(routes.on_hello(Nanos(1), address(1), 11, 5));
        assert_eq!(routes.asker(11), Some(address(1)));
        assert!(!routes.on_client(Nanos(1), address(1), &channel(7, 5)), "not welcomed yet");
        assert_eq!(routes.on_welcome(11, 7, 4), None, "of an older lane");
        assert_eq!(routes.on_welcome(12, 7, 5), None, "nobody asked");
        assert_eq!(routes.on_welcome(11, 7, 5), Some(address(1)));
        assert!(routes.on_client(Nanos(1), address(1), &channel(7, 5)));
        assert!(!routes.on_client(Nanos(1), address(2), &channel(7, 5)), "from elsewhere");
        assert!(!routes.on_client(Nanos(1), address(1), &channel(7, 4)), "an older lane");
        assert_eq!(routes.client(&channel(7, 5)), Some(address(1)));
        assert_eq!(routes.client(&channel(7, 6)), None);
        assert!(!routes.on_hello(Nanos(1), address(3), 11, 4), "older than what it asked last");
        assert!(routes.on_hello(Nanos(1), address(3), 11, 6));
        assert_eq!(routes.client(&channel(7, 5)), None, "the older lane has ended");
        assert_eq!(routes.on_welcome(11, 7, 6), Some(address(3)));
        assert_eq!(routes.client(&channel(7, 6)), Some(address(3)));
        assert!(!routes.on_hello(Nanos(1), address(1), 0, 1), "a hello has a nonce");
        routes.clear();
        assert_eq!(
            (routes.count(), routes.client(&channel(7, 6)), routes.asker(11)),
            (0, None, None)
        );
    }

    #[test]
    fn idle_route_gives_way_to_a_lower_epoch() {
        let mut routes = Routes::new(2);
        assert!(routes.on_hello(Nanos(1), address(1), 11, 900));
        assert!(!routes.on_hello(Nanos(ROUTE_IDLE_NS), address(2), 11, 5));
        assert!(routes.on_hello(Nanos(ROUTE_IDLE_NS + 1), address(2), 11, 5));
        assert_eq!(routes.on_welcome(11, 7, 5), Some(address(2)));
    }

    #[test]
    fn full_table_evicts_only_idle_routes() {
        let mut routes = Routes::new(2);
        assert!(routes.on_hello(Nanos(1), address(1), 11, 1));
        assert!(routes.on_hello(Nanos(1), address(2), 12, 1));
        assert_eq!(routes.on_welcome(12, 8, 1), Some(address(2)));
        let later = Nanos(ROUTE_IDLE_NS);
        assert!(!routes.on_hello(later, address(3), 13, 1), "nobody has been silent for as long");
        assert!(routes.on_client(later, address(2), &channel(8, 1)));
        let later = later.plus(1);
        assert!(routes.on_hello(later, address(3), 13, 1));
        assert_eq!((routes.asker(11), routes.count()), (None, 2));
        assert!(routes.on_client(later, address(2), &channel(8, 1)), "who spoke stays");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn indexes_stay_consistent_under_any_operations(
            acts in prop::collection::vec((0..5_u8, 0..12_u64, 0..8_u64, 0..3_u64, 0..4_u64), 1..400),
        ) {
            let (mut routes, mut now) = (Routes::new(4), Nanos(0));
            for (act, nonce, session, epoch, wait) in acts {
                now = now.plus(wait * Nanos::SECOND);
                match act {
                    0 => drop(routes.on_hello(now, address(nonce as u16), nonce, epoch)),
                    1 => drop(routes.on_welcome(nonce, session, epoch)),
                    2 => drop(routes.on_client(now, address(nonce as u16), &channel(session, epoch))),
                    3 => drop(routes.client(&channel(session, epoch))),
                    _ if nonce == 0 => routes.clear(),
                    _ => {}
                }
                let taken = |route: &&Route| route.nonce != 0;
                prop_assert_eq!(routes.table.iter().filter(taken).count(), routes.count());
                for (number, route) in (0..).zip(&routes.table).filter(|(_, route)| taken(route)) {
                    prop_assert_eq!(routes.by_nonce.find(route.nonce), Some(number));
                    let known = routes.by_session.find(route.session);
                    prop_assert_eq!(known, (route.session != 0).then_some(number));
                }
                for session in 1..8 {
                    let number = routes.by_session.find(session);
                    prop_assert!(number.is_none_or(|n| routes.table[n as usize].session == session));
                }
            }
        }
    }
}
