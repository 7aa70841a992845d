//! Decides how much work of a slow service may be in the leader's log without being applied.
//!
//! The window is the work that keeps the service busy while further entries commit, and a little more.
//! A slow disk or a distant follower widens it, so neither costs throughput.

use quorate_base::types::{Nanos, Position, Sequence};

/// The work that may wait in the log if a commit takes no time.
pub(super) const QUEUE_NS: u64 = 10 * Nanos::MILLISECOND;
/// A node neither sends nor acknowledges during an entry. Without these entries, the leader and its
/// followers would apply very slow commands alternately, and not at the same time.
const SPARE_ENTRIES: u64 = 3;
/// A service is cheap below this time for each entry. A full pipeline then takes 40 ms at most.
pub(super) const CHEAP_NS: u64 = 5 * Nanos::MICROSECOND;
/// A sample ends once its entries have taken this long.
pub(super) const SAMPLE_NS: u64 = Nanos::MILLISECOND;
const SAMPLES: usize = 8;

/// Consecutive entries, and the time of the slow batches among them.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    after: u64,
    ns: u64,
}

/// What a leader knows of its log at the start of a duty cycle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogView {
    pub(crate) applied: Sequence,
    pub(crate) last: Sequence,
    pub(crate) commit: Position,
    pub(crate) tail: Position,
    /// A client's command is among the unapplied entries.
    pub(crate) has_commands: bool,
}

#[derive(Debug, Default)]
pub(super) struct Window {
    /// The oldest is first.
    samples: [Sample; SAMPLES],
    /// Their time without the longest one, which may be a preemption or a single slow command.
    sampled_ns: u64,
    open: Sample,
    /// The applied entries that cost the service nothing, and would lower its mean.
    left_out: u64,
    /// The position whose commit is being timed, and since when.
    probe: Option<(Position, Nanos)>,
    commits_ns: [u64; 3],
    looked_at: Nanos,
    /// The part of the last window that allows for a commit.
    commit_ns: u64,
}

impl Window {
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
        self.open = Sample { after: self.counted(applied), ns: 0 };
        let times = self.samples.map(|sample| sample.ns);
        if times[0] > 0 {
            self.sampled_ns = times.iter().sum::<u64>() - times.into_iter().fold(0, u64::max);
        }
        self.mean_ns(applied) >= CHEAP_NS
    }

    pub(super) fn leave_out_entry(&mut self) {
        self.left_out += 1;
    }

    fn counted(&self, applied: Sequence) -> u64 {
        applied.0.saturating_sub(self.left_out)
    }

    /// The service's *mean*: the recent cost of all entries, whoever has sent them.
    pub(super) fn mean_ns(&self, applied: Sequence) -> u64 {
        let entries = self.counted(applied).saturating_sub(self.samples[0].after);
        (self.sampled_ns + self.open.ns.min(self.sampled_ns)) / entries.max(1)
    }

    /// Forgets the commit that is being timed.
    pub(super) fn stop_timing(&mut self) {
        self.probe = None;
    }

    /// Call it in each duty cycle, until [`Self::stop_timing`].
    pub(super) fn size_ns(&mut self, now: Nanos, log: LogView) -> u64 {
        self.commit_ns = self.time_commit(now, log);
        QUEUE_NS + self.commit_ns + SPARE_ENTRIES * self.mean_ns(log.applied)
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

    fn slow() -> Window {
        let mut window = Window::default();
        (1..=8).for_each(|entry| assert_eq!(window.note_batch(Sequence(entry), MS), entry == 8));
        window
    }

    /// Saturates a service of 1 ms. `commit_at` maps the millisecond of an append to that of its commit.
    /// Returns the entries applied in the last 2,000 ms, and the most that were unapplied then.
    fn saturate(commit_at: impl Fn(u64) -> u64) -> (u64, u64) {
        let mut window = slow();
        let [mut applied, mut commit, mut tail] = [8; 3];
        let mut flying = VecDeque::new();
        let mut result = (0, 0);
        for ms in 0..3000 {
            let log = LogView {
                applied: Sequence(applied),
                last: Sequence(tail),
                has_commands: true,
                commit: Position(commit),
                tail: Position(tail),
            };
            tail = tail.max(applied + window.size_ns(Nanos(ms * MS), log) / MS);
            flying.push_back((commit_at(ms), tail));
            while flying.front().is_some_and(|(at, _)| *at <= ms) {
                commit = flying.pop_front().unwrap().1;
            }
            if applied < commit {
                applied += 1;
                window.note_batch(Sequence(applied), MS);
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
        let mut window = Window::default();
        for batch in 1..1000 {
            let ns = if batch % 10 == 0 { 250 * MS } else { MS / 5 };
            assert!(!window.note_batch(Sequence(batch * 500), ns));
            assert!(window.mean_ns(Sequence(batch * 500)) < CHEAP_NS);
        }
    }

    #[test]
    fn mean_follows_the_cost_in_both_directions() {
        let mut window = slow();
        let entry_ns = |window: &Window, applied| window.mean_ns(Sequence(applied));
        assert_eq!([8, 700].map(|applied| entry_ns(&window, applied)), [7 * MS / 8, MS / 100]);
        assert!(window.mean_ns(Sequence(1500)) < CHEAP_NS);
        (1..=9).for_each(|entry| _ = window.note_batch(Sequence(1_000_000 + entry), u64::MAX));
        assert_eq!(entry_ns(&window, 1_000_009), 70 * MS / 8);
    }
}
