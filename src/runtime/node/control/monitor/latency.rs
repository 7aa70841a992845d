//! The latency histograms of commits and disk syncs.
//!
//! Commit latencies come from the entries that the core samples anyway, so they cost the core nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

use crate::node::answer::answer;
use quorate_admin::status;
use quorate_admin::telemetry::histogram::{BOUNDS_NS, Histogram};
use quorate_base::link::{SharedWords, StageWords};
use quorate_base::types::Nanos;

/// Bounds the control thread's work, and its reads of the core's cache lines.
const SCAN_INTERVAL_NS: u64 = 50 * Nanos::MILLISECOND;
/// The core stores a time a moment after it read the clock, so the newest times wait for the next scan.
const SETTLE_NS: u64 = 5 * Nanos::MILLISECOND;

pub(crate) struct LatencyHandler {
    commit: Histogram,
    sync: Arc<Histogram>,
    /// Commits up to this time are counted.
    scanned_to: u64,
    /// Entries that arrived earlier came from another leader.
    leads_since: Option<u64>,
}

impl LatencyHandler {
    /// The sync thread fills `sync`.
    pub(crate) fn new(sync: Arc<Histogram>) -> Self {
        Self { commit: Histogram::default(), sync, scanned_to: 0, leads_since: None }
    }

    /// While the node leads, counts the sampled entries that have committed since the last scan.
    pub(crate) fn record_commits(&mut self, now: Nanos, leads: bool, words: &SharedWords) {
        if !leads {
            self.leads_since = None;
            return;
        }
        let since = *self.leads_since.get_or_insert(now.0);
        let (from, to) = (self.scanned_to, now.0.saturating_sub(SETTLE_NS));
        if to < from + SCAN_INTERVAL_NS {
            return;
        }
        self.scanned_to = to;
        for (received, committed) in words.stages.iter().filter_map(times) {
            if received >= since && committed > from && committed <= to {
                self.commit.record(committed.saturating_sub(received));
            }
        }
    }

    pub(crate) fn status(&self) -> status::Latency {
        answer!(status::Latency { commit: describe(&self.commit), sync: describe(&self.sync) })
    }
}

/// When a row's entry was received and committed, unless the core is reusing the row.
fn times(row: &StageWords) -> Option<(u64, u64)> {
    let entry = row.entry.load(Acquire);
    let times = (row.received.load(Acquire), row.quorum.load(Acquire));
    (row.again.load(Relaxed) == entry).then_some(times)
}

fn describe(histogram: &Histogram) -> status::Histogram {
    let (counts, sum_ns) = (histogram.counts(), histogram.sum_ns());
    answer!(status::Histogram {
        count: counts.iter().sum(),
        sum_ns,
        bounds_ns: BOUNDS_NS.to_vec(),
        counts
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = Nanos::MILLISECOND;

    #[test]
    fn each_commit_of_this_leader_is_counted_once() {
        let (words, mut handler) = (SharedWords::default(), LatencyHandler::new(Arc::default()));
        handler.record_commits(Nanos(100 * MS), true, &words);
        // From the previous leader; committed; committed just before the scan; not committed.
        for (row, (received, quorum)) in
            [(90, 110), (120, 121), (190, 199), (195, 0)].iter().enumerate()
        {
            words.stages[row].received.store(received * MS, Relaxed);
            words.stages[row].quorum.store(quorum * MS, Relaxed);
        }
        for (now, count, sum) in [(200, 1, 1), (300, 2, 10), (400, 2, 10)] {
            handler.record_commits(Nanos(now * MS), true, &words);
            let commit = handler.status().commit;
            assert_eq!((commit.count, commit.sum_ns), (count, sum * MS), "at {now} ms");
        }
    }
}
