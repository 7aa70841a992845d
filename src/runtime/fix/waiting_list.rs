//! Decides how many connections may wait for their Logon, and for how long.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use mio::Token;

/// The places beyond one for each counterparty.
const SPARE_PLACES: usize = 256;
/// For the TLS handshake and the whole Logon together. Only the listener's idle time counts, because
/// a connection is not to blame for the handshakes that are ahead of it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit under a flood that leaves the listener no idle time.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(60);

struct Place<T> {
    connection: T,
    address: IpAddr,
    /// The list's two clocks at the arrival.
    idle: Duration,
    total: Duration,
}

pub(super) struct WaitingList<T> {
    /// Tokens rise, so the first is the oldest.
    places: BTreeMap<Token, Place<T>>,
    idle: Duration,
    total: Duration,
}

impl<T> WaitingList<T> {
    pub(super) fn new() -> Self {
        Self { places: BTreeMap::new(), idle: Duration::ZERO, total: Duration::ZERO }
    }

    /// At the limit, the address with the most connections loses its oldest.
    pub(super) fn make_room(&mut self, counterparties: usize) -> Option<T> {
        if self.places.len() < SPARE_PLACES + counterparties {
            return None;
        }
        let mut counts = BTreeMap::<_, usize>::new();
        for place in self.places.values() {
            *counts.entry(place.address).or_default() += 1;
        }
        let (&token, _) = self.places.iter().rev().max_by_key(|(_, it)| counts[&it.address])?;
        self.remove(token)
    }

    pub(super) fn add(&mut self, token: Token, address: IpAddr, connection: T) {
        self.places
            .insert(token, Place { connection, address, idle: self.idle, total: self.total });
    }

    pub(super) fn get_mut(&mut self, token: Token) -> Option<&mut T> {
        self.places.get_mut(&token).map(|place| &mut place.connection)
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<T> {
        self.places.remove(&token).map(|place| place.connection)
    }

    pub(super) fn connections(&self) -> impl Iterator<Item = &T> {
        self.places.values().map(|place| &place.connection)
    }

    /// `total` has passed, of which the listener had nothing to do for `idle`.
    pub(super) fn advance(&mut self, total: Duration, idle: Duration) {
        self.total += total;
        self.idle += idle;
    }

    /// Removes a connection whose time is up, and returns it with the limit that it has passed.
    pub(super) fn take_expired(&mut self) -> Option<(T, Duration)> {
        let oldest = self.places.first_entry()?;
        let limit = if self.idle > oldest.get().idle + IDLE_TIMEOUT {
            IDLE_TIMEOUT
        } else if self.total > oldest.get().total + TOTAL_TIMEOUT {
            TOTAL_TIMEOUT
        } else {
            return None;
        };
        Some((oldest.remove().connection, limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_counterparties_fit_and_a_flood_evicts_only_itself() {
        let mut list = WaitingList::new();
        for number in 0..400 + SPARE_PLACES {
            assert_eq!(list.make_room(400), None);
            let address = IpAddr::from((number.min(400) as u32).to_be_bytes());
            list.add(Token(number), address, number);
        }
        assert_eq!(list.make_room(400), Some(400));
    }

    #[test]
    fn handshakes_of_others_do_not_use_up_the_time_for_a_logon() {
        let seconds = Duration::from_secs;
        for (total, idle, limit) in [(2, 2, IDLE_TIMEOUT), (31, 0, TOTAL_TIMEOUT)] {
            let mut list = WaitingList::new();
            list.advance(seconds(100), seconds(100));
            list.add(Token(1), IpAddr::from([127, 0, 0, 1]), "alice");
            list.advance(seconds(30), seconds(4));
            assert_eq!(list.take_expired(), None);
            list.advance(seconds(total), seconds(idle));
            assert_eq!(list.take_expired(), Some(("alice", limit)));
        }
    }
}
