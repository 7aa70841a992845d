//! A latency histogram that one thread fills and another reads.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The inclusive upper bounds of the buckets, from 5 µs to 10 s. One more bucket takes the rest.
pub const BOUNDS_NS: [u64; 20] = [
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
];

#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; BOUNDS_NS.len() + 1],
    sum_ns: AtomicU64,
}

impl Histogram {
    #[inline] // so that it is optimised with the sync thread
    pub fn record(&self, ns: u64) {
        self.counts[BOUNDS_NS.partition_point(|&bound| bound < ns)].fetch_add(1, Relaxed);
        self.sum_ns.fetch_add(ns, Relaxed);
    }

    /// The count of each bucket, not cumulative.
    pub fn counts(&self) -> Vec<u64> {
        self.counts.iter().map(|count| count.load(Relaxed)).collect()
    }

    pub fn sum_ns(&self) -> u64 {
        self.sum_ns.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upper_bounds_are_inclusive() {
        let histogram = Histogram::default();
        for ns in [0, 5_000, 5_001, 10_000_000_001] {
            histogram.record(ns);
        }
        let counts = histogram.counts();
        assert_eq!((counts[0], counts[1], counts[BOUNDS_NS.len()]), (2, 1, 1));
        assert_eq!(histogram.sum_ns(), 10_000_010_002);
    }
}
