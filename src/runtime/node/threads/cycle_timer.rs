//! Measures a thread's duty cycles, in wall-clock time or in CPU time.

use core::sync::atomic::Ordering;

use quorate_base::link::{SharedWords, ThreadOf};
use quorate_base::types::Nanos;
use quorate_io::process::cpu::{RunQueue, this_thread};

/// The thresholds for counting long duty cycles, in nanoseconds.
const LONG_NS: [u64; 4] = [
    Nanos::MILLISECOND / 10,
    Nanos::MILLISECOND,
    10 * Nanos::MILLISECOND,
    100 * Nanos::MILLISECOND,
];

/// Measures how long the calling thread was runnable but had to wait for a CPU.
#[derive(Debug, Default)]
pub(crate) struct CpuWaits(Option<(RunQueue, u64)>);

impl CpuWaits {
    /// Starts measuring the calling thread. If the kernel keeps no such statistics, all waits are
    /// 0.
    pub(crate) fn of_this_thread() -> Self {
        Self(RunQueue::open(this_thread()).ok().map(|queue| (queue, 0)))
    }

    /// The nanoseconds spent waiting since the last call, or 0 if they are not measured.
    pub(crate) fn take_ns(&mut self) -> u64 {
        let Some((queue, before)) = &mut self.0 else { return 0 };
        let waited_ns = queue.read().map_or(*before, |times| times.waited_ns);
        waited_ns.saturating_sub(core::mem::replace(before, waited_ns))
    }
}

/// Duty cycles of one thread, since its start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cycles {
    of: ThreadOf,
    all: u64,
    busy: u64,
    /// The number of cycles that exceeded each threshold in `LONG_NS`.
    long: [u64; LONG_NS.len()],
    longest_ns: u64,
}

impl Cycles {
    pub(crate) const fn new(of: ThreadOf) -> Self {
        Self { of, all: 0, busy: 0, long: [0; LONG_NS.len()], longest_ns: 0 }
    }

    /// Records a duty cycle: whether it did any work, and how long it took.
    pub(crate) fn took(&mut self, busy: bool, ns: u64) {
        self.all += 1;
        self.busy += u64::from(busy);
        if ns <= LONG_NS[0] {
            return;
        }
        for (count, least) in self.long.iter_mut().zip(LONG_NS) {
            *count += u64::from(ns > least);
        }
        self.longest_ns = self.longest_ns.max(ns);
    }

    /// Publishes the counts in the shared counters.
    pub(crate) fn share(&self, words: &SharedWords) {
        let row = words.thread(self.of);
        row.cycles.store(self.all, Ordering::Relaxed);
        row.busy.store(self.busy, Ordering::Relaxed);
        row.longest_ns.store(self.longest_ns, Ordering::Relaxed);
        let counts = [&row.over_100us, &row.over_1ms, &row.over_10ms, &row.over_100ms];
        for (word, count) in counts.into_iter().zip(self.long) {
            word.store(count, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_cycle_counts_for_every_length_that_it_passed() {
        let (words, mut cycles) = (SharedWords::default(), Cycles::new(ThreadOf::Sync));
        for (busy, ns) in [(false, 90_000), (true, 100_001), (true, 11_000_000)] {
            cycles.took(busy, ns);
        }
        cycles.share(&words);
        let row = &words.threads[ThreadOf::Sync as usize];
        let told = [
            &row.cycles,
            &row.busy,
            &row.longest_ns,
            &row.over_100us,
            &row.over_1ms,
            &row.over_10ms,
            &row.over_100ms,
        ];
        assert_eq!(told.map(|word| word.load(Ordering::Relaxed)), [3, 2, 11_000_000, 2, 1, 1, 0]);
    }
}
