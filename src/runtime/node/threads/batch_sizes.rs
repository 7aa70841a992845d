//! Tells the segment allocator whether the recent syncs were large.

use std::sync::atomic::Ordering;

use quorate_base::link::SharedWords;

/// The bytes of log over which the syncs are averaged.
const SAMPLE_BYTES: u64 = 4 * 1024 * 1024;
/// A sync of this many bytes waits mostly for the disk's bandwidth, of which zeros would take half.
const LARGE_BYTES: u64 = 128 * 1024;

#[derive(Default)]
pub(super) struct BatchSizes {
    /// The counters at the start of the current sample.
    bytes: u64,
    syncs: u64,
    are_large: bool,
}

impl BatchSizes {
    /// Whether the syncs of the last complete sample were large on average.
    pub(super) fn are_large(&mut self, words: &SharedWords) -> bool {
        let bytes = words.synced_bytes.load(Ordering::Relaxed).saturating_sub(self.bytes);
        if bytes >= SAMPLE_BYTES {
            let syncs = words.syncs.load(Ordering::Relaxed).saturating_sub(self.syncs);
            self.are_large = bytes / syncs.max(1) >= LARGE_BYTES;
            self.bytes += bytes;
            self.syncs += syncs;
        }
        self.are_large
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_follows_the_load_but_not_a_single_batch() {
        let words = SharedWords::default();
        let mut sizes = BatchSizes::default();
        let mut after = |syncs: u64, bytes: u64| {
            words.syncs.fetch_add(syncs, Ordering::Relaxed);
            words.synced_bytes.fetch_add(syncs * bytes, Ordering::Relaxed);
            sizes.are_large(&words)
        };
        assert!(!after(1, SAMPLE_BYTES / 2));
        assert!(!after(10_000, 512));
        assert!(after(32, LARGE_BYTES));
        assert!(after(1, 512));
        assert!(!after(10_000, 512));
    }
}
