//! The source of randomness for workloads.

use core::ops::{Bound, RangeBounds};

use quorate_base::prng::Prng;

/// Random numbers that depend only on a seed. A workload that uses no others repeats exactly.
#[derive(Clone, Debug)]
pub struct Rng(Prng);

impl Rng {
    /// Creates a generator, for using a workload outside a simulation.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Prng::new(seed))
    }

    /// Returns 64 random bits, which can also seed another library's generator.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `range`. Panics if the range is empty.
    #[track_caller]
    pub fn range(&mut self, range: impl RangeBounds<u64>) -> u64 {
        let first = match range.start_bound() {
            Bound::Included(first) => *first,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        assert!(range.contains(&first), "the range is empty");
        let last = match range.end_bound() {
            Bound::Included(last) => *last,
            Bound::Excluded(end) => end - 1,
            Bound::Unbounded => u64::MAX,
        };
        match (last - first).checked_add(1) {
            Some(count) => first + self.0.below(count),
            None => self.next_u64(),
        }
    }

    /// Returns true once in `times` calls, on average. Panics if `times` is 0.
    #[track_caller]
    pub fn one_in(&mut self, times: u64) -> bool {
        self.range(..times) == 0
    }

    /// Returns one of `items`. Panics if there are none.
    #[track_caller]
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.range(..items.len() as u64) as usize]
    }
}
