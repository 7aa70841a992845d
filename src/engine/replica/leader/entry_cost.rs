//! Estimates how long the service will take for a session's next command, from its recent ones.

use super::admission::QUEUE_NS;
use quorate_base::types::Nanos;

/// No entry counts as less, so that even a cheap session uses up its share.
pub(super) const ENTRY_NS_MIN: u64 = Nanos::MICROSECOND;
/// No entry counts as more. It keeps sums of times far from an overflow.
const ENTRY_NS_MAX: u64 = 60 * Nanos::SECOND;
/// A sample ends once its entries have taken this long.
const SAMPLE_NS: u64 = Nanos::MILLISECOND;
/// An entry counts as at most this, plus twice the session's previous slow entry. A longer time is
/// believed only when it recurs, because the thread may not have been running.
const SURPRISE_NS: u64 = 10 * Nanos::MILLISECOND;

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    entries: u64,
    ns: u64,
}

/// The mean over the last complete sample and the entries since then. A sample includes the cheap
/// entries between two slow ones, so a session that mixes both is not taken for a cheap one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EntryCost {
    last: Sample,
    open: Sample,
    previous_slow_ns: u64,
}

impl EntryCost {
    /// The estimate for a session whose entries were never timed. It is the service's mean, unless the
    /// session has sent more `untimed` commands than fit in the `slow_ns` that made the service slow.
    pub(super) fn assumed(mean_ns: u64, slow_ns: u64, untimed: u64) -> Self {
        let entries = (untimed.saturating_mul(mean_ns) / slow_ns.max(1)).max(1);
        Self { last: Sample { entries, ns: mean_ns }, ..Self::default() }
    }

    pub(super) fn entry_ns(&self) -> u64 {
        let entries = self.last.entries.saturating_add(self.open.entries);
        // Otherwise a session would have to send thousands of cheap commands to make up for a very
        // slow one, and could send them only one by one.
        let is_outdated = self.open.entries >= self.last.entries;
        let last_ns = if is_outdated { self.last.ns.min(QUEUE_NS) } else { self.last.ns };
        ((last_ns + self.open.ns) / entries.max(1)).max(ENTRY_NS_MIN)
    }

    /// Counts `entries` that took `measured_ns` each. Returns the time to charge for all of them.
    pub(super) fn note(&mut self, entries: u64, measured_ns: u64) -> u64 {
        let measured_ns = measured_ns.clamp(ENTRY_NS_MIN, ENTRY_NS_MAX);
        let ns = entries * measured_ns.min(SURPRISE_NS + 2 * self.previous_slow_ns);
        if measured_ns >= SAMPLE_NS {
            self.previous_slow_ns = measured_ns;
        }
        self.open.entries += entries;
        self.open.ns += ns;
        if self.open.ns >= SAMPLE_NS {
            self.last = core::mem::take(&mut self.open);
        }
        ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = Nanos::MILLISECOND;

    #[test]
    fn new_session_is_trusted_as_far_as_its_commands_were_cheap() {
        let assumed = |untimed| EntryCost::assumed(2 * MS, 14 * MS, untimed).entry_ns();
        assert_eq!([assumed(0), assumed(7), assumed(1400)], [2 * MS, 2 * MS, MS / 100]);
        let mut cost = EntryCost::assumed(2 * MS, 14 * MS, 0);
        cost.note(1, 0);
        assert!(cost.entry_ns() >= MS, "one cheap command may be a login before a bulk job");
        cost.note(1000, 0);
        assert_eq!(cost.entry_ns(), ENTRY_NS_MIN);
        cost.note(1, 2 * MS);
        assert_eq!(cost.entry_ns(), 2 * MS);
    }

    #[test]
    fn session_that_mixes_slow_and_cheap_commands_stays_near_its_mean() {
        let mut cost = EntryCost::default();
        for entry in 0..1000 {
            cost.note(1, if entry % 10 == 0 { 2 * MS } else { 0 });
            assert!(entry < 10 || (MS / 10..=MS / 4).contains(&cost.entry_ns()), "{cost:?}");
        }
    }

    #[test]
    fn estimate_falls_soon_after_a_very_slow_entry() {
        let mut cost = EntryCost::default();
        (0..2).for_each(|_| _ = cost.note(1, 900 * MS));
        assert_eq!(cost.entry_ns(), 900 * MS);
        cost.note(20, 0);
        assert!(cost.entry_ns() < MS, "{cost:?}");
    }

    #[test]
    fn very_long_entry_is_charged_in_full_only_when_it_recurs() {
        let mut cost = EntryCost::default();
        assert_eq!([(); 2].map(|()| cost.note(1, 900 * MS)), [10 * MS, 900 * MS]);
    }
}
