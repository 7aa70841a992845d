//! Chooses the connection that a full listener closes, so that a client that leaks connections
//! loses its own. Every listener of a node, an edge, a guard and a gateway follows this rule.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// A client that has sent nothing for this long is idle. Its first bytes follow the TCP handshake
/// without a round trip, so its distance does not matter.
pub const SILENT: Duration = Duration::from_millis(250);
/// A client that has not finished its first exchange after this long is idle. That leaves a distant
/// one several round trips.
pub const STALLED: Duration = Duration::from_secs(1);

/// A connection that the listener may close.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Candidate<K, S> {
    /// The listener's name for the connection.
    pub key: K,
    /// The client's address, or its user on a Unix socket.
    pub source: S,
    pub is_idle: bool,
}

struct Census<K, S> {
    oldest_first: Vec<Candidate<K, S>>,
    counts: BTreeMap<S, usize>,
}

impl<K: Copy, S: Copy + Ord> Census<K, S> {
    fn of(oldest_first: impl Iterator<Item = Candidate<K, S>>) -> Self {
        let oldest_first: Vec<_> = oldest_first.collect();
        let mut counts = BTreeMap::new();
        for candidate in &oldest_first {
            *counts.entry(candidate.source).or_default() += 1;
        }
        Self { oldest_first, counts }
    }

    fn count(&self, source: S) -> usize {
        self.counts.get(&source).copied().unwrap_or(0)
    }

    fn victim(&self) -> Option<Candidate<K, S>> {
        let candidates = self.oldest_first.iter().copied();
        candidates.min_by_key(|it| Reverse((it.is_idle, self.count(it.source))))
    }
}

/// The oldest connection of the source that has the most. Idle connections go before all others.
pub fn victim<K: Copy, S: Copy + Ord>(
    oldest_first: impl Iterator<Item = Candidate<K, S>>,
) -> Option<Candidate<K, S>> {
    Census::of(oldest_first).victim()
}

/// The [`victim`] for a new connection from `newcomer`, or `None` if that should be refused instead.
///
/// A working connection yields only to a source that then still has no more than its own. Otherwise
/// a crowd that retries could evict each of its members before any has finished its handshake.
pub fn displaced_by<K: Copy, S: Copy + Ord>(
    newcomer: S,
    oldest_first: impl Iterator<Item = Candidate<K, S>>,
) -> Option<K> {
    let census = Census::of(oldest_first);
    let victim = census.victim()?;
    let yields = victim.is_idle || census.count(victim.source) > census.count(newcomer) + 1;
    yields.then_some(victim.key)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter is a connection of that source. It is idle if it is in lower case.
    fn held(text: &str) -> impl Iterator<Item = Candidate<usize, char>> {
        text.char_indices().map(|(key, letter)| Candidate {
            key,
            source: letter.to_ascii_uppercase(),
            is_idle: letter.is_lowercase(),
        })
    }

    #[test]
    fn busiest_source_loses_its_oldest_connection() {
        let of = |text| victim(held(text)).map(|it| it.key);
        assert_eq!(of("ABCB"), Some(1));
        assert_eq!(of("abcb"), Some(1));
        assert_eq!(of("ABC"), Some(0));
        assert_eq!(of(""), None);
    }

    #[test]
    fn idle_connection_goes_before_the_working_ones_of_a_proxy() {
        assert_eq!(victim(held("PPPa")).unwrap().key, 3);
        assert_eq!(victim(held("PPpP")).unwrap().key, 2);
    }

    #[test]
    fn crowd_does_not_evict_its_own_working_connections() {
        assert_eq!(displaced_by('P', held("PPPP")), None);
        assert_eq!(displaced_by('E', held("ABCD")), None);
        assert_eq!(displaced_by('A', held("PPA")), None);
        assert_eq!(displaced_by('A', held("BPPP")), Some(1));
        assert_eq!(displaced_by('P', held("PpPP")), Some(1));
    }
}
