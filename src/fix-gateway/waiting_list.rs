//! Decides how many connections may wait for their Logon, and for how long.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use mio::Token;

use quorate_io::net::eviction::{self, Candidate};

/// The places beyond one for each counterparty.
const SPARE_PLACES: usize = 256;
/// For the TLS handshake and the whole Logon together.
const TIMEOUT: Duration = Duration::from_secs(5);
/// All counterparties may connect at once, and their handshakes then take turns at both ends.
const TIMEOUT_PER_COUNTERPARTY: Duration = Duration::from_millis(100);

struct Place<T> {
    connection: T,
    address: IpAddr,
    since: Instant,
}

pub(super) struct WaitingList<T> {
    /// Tokens rise, so the first is the oldest.
    places: BTreeMap<Token, Place<T>>,
}

impl<T> WaitingList<T> {
    pub(super) fn new() -> Self {
        Self { places: BTreeMap::new() }
    }

    /// At the limit, the address with the most connections loses its oldest.
    pub(super) fn make_room(&mut self, counterparties: usize) -> Option<T> {
        if self.places.len() < SPARE_PLACES + counterparties {
            return None;
        }
        // Silence shows nothing here, because many engines send their Logon from a timer.
        let places = self.places.iter();
        let all = places.map(|(&key, it)| Candidate { key, source: it.address, is_idle: false });
        self.remove(eviction::victim(all)?.key)
    }

    pub(super) fn add(&mut self, token: Token, address: IpAddr, connection: T, since: Instant) {
        self.places.insert(token, Place { connection, address, since });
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

    /// Removes a connection whose time is up, and returns it with the limit that it has passed.
    pub(super) fn take_expired(
        &mut self,
        counterparties: usize,
        now: Instant,
    ) -> Option<(T, Duration)> {
        let oldest = self.places.first_entry()?;
        let limit = TIMEOUT + TIMEOUT_PER_COUNTERPARTY * counterparties as u32;
        (now > oldest.get().since + limit).then(|| (oldest.remove().connection, limit))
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
            list.add(Token(number), address, number, Instant::now());
        }
        assert_eq!(list.make_room(400), Some(400));
    }

    #[test]
    fn time_for_a_logon_covers_the_handshakes_of_all_counterparties() {
        let since = Instant::now();
        let now = since + Duration::from_secs(30);
        let mut list = WaitingList::new();
        list.add(Token(1), IpAddr::from([127, 0, 0, 1]), "alice", since);
        assert_eq!(list.take_expired(400, now), None);
        assert_eq!(list.take_expired(10, now), Some(("alice", Duration::from_secs(6))));
    }
}
