//! Estimates how long a reply takes, so that replies and later commands can carry the
//! acknowledgements, and nothing is repeated while one is merely delayed.

use quorate_base::types::Nanos;

/// It bounds how much later a client of an overloaded group notices a loss or a failover.
const LONGEST_NS: u64 = 200 * Nanos::MILLISECOND;

/// Follows the shortest of the last three samples, because losses and stalls lengthen single ones.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplyTime {
    typical_ns: u64,
    recent_ns: [u64; 2],
}

impl ReplyTime {
    #[inline(always)]
    pub fn sample(&mut self, took_ns: u64) {
        let [last, earlier] = self.recent_ns;
        self.typical_ns = took_ns.min(last).min(earlier).max(self.typical_ns / 2);
        self.recent_ns = [took_ns.min(LONGEST_NS), last];
    }

    #[inline(always)]
    #[must_use]
    pub fn typical_ns(self) -> u64 {
        self.typical_ns
    }

    /// Most replies take less than this.
    #[inline(always)]
    #[must_use]
    pub fn long_ns(self) -> u64 {
        self.typical_ns.wrapping_mul(2)
    }
}
