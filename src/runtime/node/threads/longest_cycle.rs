//! Finds the core's longest duty cycle in CPU time, and what took that time.
//!
//! Reading a thread's CPU time is a system call, so it is read only once in [`READ_NS`]. A cycle
//! counts with its own duration, or with the CPU time since the last reading if that is less. It is
//! thus overstated by at most [`READ_NS`], and only if the thread was interrupted.

use core::sync::atomic::Ordering::Relaxed;

use super::query_shield::QueryTimes;
use quorate_base::link::SharedWords;
use quorate_base::types::Nanos;
use quorate_io::process::cpu::thread_time_ns;
use quorate_replica::apply::batch::Step;

const READ_NS: u64 = 100 * Nanos::MICROSECOND;

/// The values of `longest_cycle_cause`.
const MIXED: u64 = 0;
const ENTRIES: u64 = 1;
const QUERY: u64 = 2;

/// One duty cycle.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cycle {
    pub(super) began: Nanos,
    pub(super) ended: Nanos,
    /// The sequence of the last entry that was applied before it.
    pub(super) applied_before: u64,
    pub(super) slowest: Step,
    pub(super) queries: QueryTimes,
}

#[derive(Debug)]
pub(super) struct LongestCycle {
    cpu_clock: fn() -> u64,
    /// The time of the last reading, and the reading.
    read: (Nanos, u64),
    longest_ns: u64,
}

impl LongestCycle {
    /// Starts to measure the calling thread.
    pub(super) fn new(now: Nanos) -> Self {
        Self { cpu_clock: thread_time_ns, read: (now, thread_time_ns()), longest_ns: 0 }
    }

    /// Returns the cycle's CPU time.
    #[inline]
    pub(super) fn note(&mut self, cycle: &Cycle, words: &SharedWords) -> u64 {
        if cycle.ended.since(self.read.0) >= READ_NS {
            self.measure(cycle, words)
        } else {
            cycle.ended.since(cycle.began)
        }
    }

    fn measure(&mut self, cycle: &Cycle, words: &SharedWords) -> u64 {
        let Cycle { began, ended, applied_before, slowest, queries } = *cycle;
        let (_, before_ns) = core::mem::replace(&mut self.read, (ended, (self.cpu_clock)()));
        let used_ns = self.read.1.saturating_sub(before_ns) + queries.worker_ns;
        let ns = used_ns.min(ended.since(began));
        if ns <= self.longest_ns {
            return ns;
        }
        self.longest_ns = ns;
        let all = (applied_before + 1, words.applied_sequence.load(Relaxed));
        let (cause, (first, last)) = match queries.slowest_ns.max(slowest.ns) {
            part_ns if part_ns < ns / 2 => (MIXED, if all.0 <= all.1 { all } else { (0, 0) }),
            part_ns if part_ns == slowest.ns => (ENTRIES, (slowest.first.0, slowest.last.0)),
            _ => (QUERY, (0, 0)),
        };
        words.longest_cycle_cause.store(cause, Relaxed);
        words.longest_cycle_first.store(first, Relaxed);
        words.longest_cycle_last.store(last, Relaxed);
        words.longest_cycle_cpu_ns.store(ns, Relaxed);
        ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::types::Sequence;

    const MS: u64 = Nanos::MILLISECOND;

    /// The counters after a cycle of 50 ms, of which the thread ran for 4, that applied entries 11 to 20.
    fn after(step_ns: u64, queries: QueryTimes) -> [u64; 4] {
        let words = SharedWords::default();
        words.applied_sequence.store(20, Relaxed);
        let mut longest = LongestCycle { cpu_clock: || 4 * MS, read: (Nanos(0), 0), longest_ns: 0 };
        let slowest = Step { first: Sequence(12), last: Sequence(13), ns: step_ns };
        let (began, ended) = (Nanos(0), Nanos(50 * MS));
        let cycle = Cycle { began, ended, applied_before: 10, slowest, queries };
        longest.note(&cycle, &words);
        // This one is longer, but the thread did not run.
        longest.note(&Cycle { began: ended, ended: Nanos(900 * MS), ..cycle }, &words);
        let SharedWords { longest_cycle_first: first, longest_cycle_last: last, .. } = &words;
        [&words.longest_cycle_cpu_ns, &words.longest_cycle_cause, first, last]
            .map(|word| word.load(Relaxed))
    }

    #[test]
    fn longest_cycle_leaves_out_pauses_and_names_what_took_half_of_it() {
        assert_eq!(after(3 * MS, QueryTimes::default()), [4 * MS, ENTRIES, 12, 13]);
        assert_eq!(after(MS, QueryTimes::default()), [4 * MS, MIXED, 11, 20]);
        let queries = QueryTimes { slowest_ns: 40 * MS, worker_ns: 30 * MS };
        assert_eq!(after(3 * MS, queries), [34 * MS, QUERY, 0, 0]);
    }
}
