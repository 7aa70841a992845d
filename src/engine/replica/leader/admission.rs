//! Decides how much work of a slow service may be in the leader's log without being applied.
//!
//! A command in the log can no longer be overtaken. The log therefore holds only the work that keeps
//! the service busy while further entries commit, and a little more. A slow disk or a distant follower
//! widens this window, so neither costs throughput. A cheap service has no window.

use quorate_base::types::{Nanos, Position, Sequence};

/// The work that may wait in the log if a commit takes no time.
pub(super) const QUEUE_NS: u64 = 10 * Nanos::MILLISECOND;
/// A node neither sends nor acknowledges during an entry. Without these entries, the leader and its
/// followers would apply very slow commands alternately, and not at the same time.
const SPARE_ENTRIES: u64 = 3;
/// A service is cheap below this time for each entry. A full pipeline then takes 40 ms at most.
pub(super) const CHEAP_NS: u64 = 5 * Nanos::MICROSECOND;
/// A sample ends once its batches have taken this long.
const SAMPLE_NS: u64 = Nanos::MILLISECOND;
const SAMPLES: usize = 8;

/// Consecutive entries, and the time of the slow batches among them.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    after: Sequence,
    ns: u64,
}

/// What a leader knows of its log at the start of a duty cycle.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogView {
    pub(super) applied: Sequence,
    pub(super) commit: Position,
    pub(super) tail: Position,
}

/// The recent cost of all entries, whoever has sent them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Mean {
    pub(super) entry_ns: u64,
    /// The time over which it was taken.
    pub(super) sampled_ns: u64,
}

impl Mean {
    pub(super) fn is_slow(self) -> bool {
        self.entry_ns >= CHEAP_NS
    }
}

#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The oldest is first.
    samples: [Sample; SAMPLES],
    /// Their time without the longest one, which may be a preemption or a single slow command.
    sampled_ns: u64,
    open: Sample,
    /// The position whose commit is being timed, and since when.
    probe: Option<(Position, Nanos)>,
    commits_ns: [u64; 3],
    looked_at: Nanos,
    /// The part of the last window that allows for a commit.
    commit_ns: u64,
}

impl Admission {
    /// Counts a batch that ended with `applied`. Quick batches need not be reported. Returns whether
    /// a new sample shows that the service is slow.
    pub(super) fn note_batch(&mut self, applied: Sequence, ns: u64) -> bool {
        // The bound lets the estimate fall soon after very slow commands.
        self.open.ns = self.open.ns.saturating_add(ns).min(QUEUE_NS);
        if self.open.ns < SAMPLE_NS {
            return false;
        }
        self.samples.copy_within(1.., 0);
        self.samples[SAMPLES - 1] = self.open;
        self.open = Sample { after: applied, ns: 0 };
        let times = self.samples.map(|sample| sample.ns);
        if times[0] > 0 {
            self.sampled_ns = times.iter().sum::<u64>() - times.into_iter().fold(0, u64::max);
        }
        self.mean(applied).is_slow()
    }

    pub(super) fn mean(&self, applied: Sequence) -> Mean {
        let entries = applied.0.saturating_sub(self.samples[0].after.0);
        let sampled_ns = self.sampled_ns + self.open.ns.min(self.sampled_ns);
        Mean { entry_ns: sampled_ns / entries.max(1), sampled_ns }
    }

    /// Forgets the commit that is being timed.
    pub(super) fn stop_timing(&mut self) {
        self.probe = None;
    }

    /// Call it in each duty cycle, until [`Self::stop_timing`].
    pub(super) fn window_ns(&mut self, now: Nanos, log: LogView) -> u64 {
        self.commit_ns = self.time_commit(now, log);
        QUEUE_NS + self.commit_ns + SPARE_ENTRIES * self.mean(log.applied).entry_ns
    }

    pub(super) fn commit_ns(&self) -> u64 {
        self.commit_ns
    }

    /// Returns the time to allow for a commit.
    fn time_commit(&mut self, now: Nanos, log: LogView) -> u64 {
        // The commit position dates from the previous cycle.
        let known_at = core::mem::replace(&mut self.looked_at, now);
        if let Some((_, since)) = self.probe.take_if(|(end, _)| log.commit >= *end) {
            self.commits_ns = [self.commits_ns[1], self.commits_ns[2], known_at.since(since)];
        }
        if log.tail > log.commit {
            self.probe.get_or_insert((log.tail, now));
        }
        // The median ignores one stall. While a commit is overdue, the log grows at the service's speed.
        let [first, second, third] = self.commits_ns;
        let median_ns = third.clamp(first.min(second), first.max(second));
        let pending_ns = self.probe.map_or(0, |(_, since)| known_at.since(since));
        pending_ns.max(median_ns + median_ns / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    const MS: u64 = Nanos::MILLISECOND;

    fn slow() -> Admission {
        let mut admission = Admission::default();
        (1..=8).for_each(|entry| assert_eq!(admission.note_batch(Sequence(entry), MS), entry == 8));
        admission
    }

    /// Saturates a service of 1 ms. `commit_at` maps the millisecond of an append to that of its commit.
    /// Returns the entries applied in the last 2,000 ms, and the most that were unapplied then.
    fn saturate(commit_at: impl Fn(u64) -> u64) -> (u64, u64) {
        let mut admission = slow();
        let [mut applied, mut commit, mut tail] = [8; 3];
        let mut flying = VecDeque::new();
        let mut result = (0, 0);
        for ms in 0..3000 {
            let log = LogView {
                applied: Sequence(applied),
                commit: Position(commit),
                tail: Position(tail),
            };
            tail = tail.max(applied + admission.window_ns(Nanos(ms * MS), log) / MS);
            flying.push_back((commit_at(ms), tail));
            while flying.front().is_some_and(|(at, _)| *at <= ms) {
                commit = flying.pop_front().unwrap().1;
            }
            if applied < commit {
                applied += 1;
                admission.note_batch(Sequence(applied), MS);
                if ms >= 1000 {
                    result = (result.0 + 1, result.1.max(tail - applied));
                }
            }
        }
        result
    }

    #[test]
    fn service_stays_busy_with_distant_followers_and_slow_syncs() {
        for delay in [1, 30, 100] {
            let (applied, unapplied) = saturate(|ms| ms + delay);
            assert!(
                applied == 2000 && unapplied <= 15 + 2 * delay,
                "{delay}: {applied} {unapplied}"
            );
            let (applied, unapplied) = saturate(|ms| (ms / delay + 2) * delay);
            assert!(
                applied == 2000 && unapplied <= 15 + 4 * delay,
                "{delay}: {applied} {unapplied}"
            );
        }
    }

    #[test]
    fn window_shrinks_again_after_a_stalled_commit() {
        assert_eq!(saturate(|ms| 400.max(ms + 2)), saturate(|ms| ms + 2));
    }

    #[test]
    fn preempted_cheap_service_is_not_slow() {
        let mut admission = Admission::default();
        for batch in 1..1000 {
            let ns = if batch % 10 == 0 { 250 * MS } else { MS / 5 };
            assert!(!admission.note_batch(Sequence(batch * 500), ns));
            assert!(!admission.mean(Sequence(batch * 500)).is_slow());
        }
    }

    #[test]
    fn mean_follows_the_cost_in_both_directions() {
        let mut admission = slow();
        let entry_ns = |admission: &Admission, applied| admission.mean(Sequence(applied)).entry_ns;
        assert_eq!([8, 700].map(|applied| entry_ns(&admission, applied)), [7 * MS / 8, MS / 100]);
        assert!(!admission.mean(Sequence(1500)).is_slow());
        (1..=9).for_each(|entry| _ = admission.note_batch(Sequence(1_000_000 + entry), u64::MAX));
        assert_eq!(entry_ns(&admission, 1_000_009), 70 * MS / 8);
    }
}
