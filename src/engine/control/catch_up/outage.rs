//! Notices that the cluster commits nothing. The catch-up's rate limit then has no client to spare, and
//! would only prolong the outage.

use core::sync::atomic::Ordering::Acquire;

use super::Source;
use quorate_base::link::{Purpose, SharedWords};
use quorate_base::types::{Commit, Nanos};

/// Entries that wait this long while nothing commits show that the quorum lacks a member.
const STALLED_NS: u64 = 500 * Nanos::MILLISECOND;

/// What a node that serves its log knows about the cluster's health.
#[derive(Clone, Debug, Default)]
pub struct Outage {
    /// The commit position, and since when it has stood still with entries waiting behind it.
    stalled: Option<(Commit, Nanos)>,
    lacks_quorum: bool,
}

impl Outage {
    /// Samples the shared counters.
    pub fn observe(&mut self, now: Nanos, words: &SharedWords) {
        let source = Source::of(words);
        let has_quorum = if source.leads.is_some() { &words.quorum } else { &words.leader };
        self.note(now, source, has_quorum.load(Acquire) != 0);
    }

    fn note(&mut self, now: Nanos, source: Source, has_quorum: bool) {
        self.lacks_quorum = !has_quorum;
        let still = self.stalled.filter(|(commit, _)| *commit == source.committed);
        let are_waiting = source.durable > source.committed.0;
        self.stalled = are_waiting.then(|| still.unwrap_or((source.committed, now)));
    }

    /// Whether the rate limit applies to a range of the log with this purpose, or without one to a
    /// snapshot. A leader sync is never limited, because the cluster has no leader until it ends.
    #[must_use]
    pub fn limits(&self, now: Nanos, purpose: Option<Purpose>) -> bool {
        let is_stalled = self.stalled.is_some_and(|(_, since)| now.since(since) >= STALLED_NS);
        !(self.lacks_quorum || is_stalled || purpose == Some(Purpose::LeaderSync))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::types::Position;

    /// Whether a snapshot is limited after each of these samples, which are a second apart.
    fn limited(samples: &[(u64, u64, bool)]) -> Vec<bool> {
        let mut outage = Outage::default();
        let seconds = (0..).map(|second| Nanos(second * Nanos::SECOND));
        let after = |(now, &(commit, durable, has_quorum))| {
            let committed = Commit(Position(commit));
            let source = Source { leads: None, committed, durable: Position(durable) };
            outage.note(now, source, has_quorum);
            outage.limits(now, None)
        };
        seconds.zip(samples).map(after).collect()
    }

    #[test]
    fn busy_and_idle_clusters_keep_the_limit() {
        assert_eq!(limited(&[(0, 64, true), (64, 128, true), (128, 192, true)]), [true; 3]);
        assert_eq!(limited(&[(64, 64, true), (64, 64, true), (64, 128, true)]), [true; 3]);
    }

    #[test]
    fn limit_is_lifted_until_the_cluster_commits_again() {
        let stalled = [(0, 64, true), (0, 128, true), (64, 128, true)];
        assert_eq!(limited(&stalled), [true, false, true]);
        assert_eq!(limited(&[(64, 64, false), (64, 64, true)]), [false, true]);
    }
}
