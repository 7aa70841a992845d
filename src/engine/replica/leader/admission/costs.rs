//! The table of what commands cost. It has a row for each session, and one for all sessions together.
//!
//! A row has the mean of its recent commands, and the time of its last commands of each kind.

use super::kinds::{COLUMNS, Column};
use super::window::{CHEAP_NS, QUEUE_NS, SAMPLE_NS};
use quorate_base::types::Nanos;

/// No entry counts as less, so that even a cheap session uses up its share.
const ENTRY_NS_MIN: u64 = Nanos::MICROSECOND;
/// No entry counts as more. It keeps sums of times far from an overflow.
const ENTRY_NS_MAX: u64 = 60 * Nanos::SECOND;
/// An entry counts as at most this, plus twice the session's previous slow entry. A longer time is
/// believed only when it recurs, because the thread may not have been running.
const SURPRISE_NS: u64 = 10 * Nanos::MILLISECOND;
/// One command changes its kind's cost by at most this factor, for the same reason, and because a
/// command of a slow kind may be refused quickly.
const CHANGE: u16 = 4;
/// A blend remembers about this many samples.
const BLENDED: u64 = 8;
/// The first sample of a blend counts at most these entries, because it may include an earlier burst.
const FIRST_ENTRIES_MAX: u64 = 16;

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    entries: u64,
    ns: u64,
}

impl Sample {
    fn blend(&mut self, newest: Self) {
        let entries_max = if self.entries == 0 { FIRST_ENTRIES_MAX } else { u64::MAX };
        self.entries = self.entries - self.entries / BLENDED + newest.entries.min(entries_max);
        self.ns = self.ns - self.ns / BLENDED + newest.ns.min(QUEUE_NS);
    }
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Costs {
    /// The mean covers the last complete sample and the entries since then. A sample includes the cheap
    /// entries between two slow ones, so a session that mixes both is not taken for a cheap one.
    last: Sample,
    open: Sample,
    /// The recent samples in which a slow entry has followed cheap ones. The mean is at least theirs,
    /// so that one long gap between slow commands does not open the window.
    mixed: Sample,
    previous_slow_ns: u64,
    entry_ns: u64,
    /// A kind has 0 until one of its commands is timed.
    kinds_us: [u16; COLUMNS],
}

impl Default for Costs {
    fn default() -> Self {
        let none = Sample::default();
        let kinds_us = [0; COLUMNS];
        Self {
            last: none,
            open: none,
            mixed: none,
            previous_slow_ns: 0,
            entry_ns: ENTRY_NS_MIN,
            kinds_us,
        }
    }
}

impl Costs {
    /// The time that the next command is expected to take.
    pub(super) fn entry_ns(&self) -> u64 {
        self.entry_ns
    }

    /// What one entry takes of the window. Cheap entries take nothing, and very slow ones leave room
    /// for a few more.
    pub(super) fn weight_ns(&self) -> u64 {
        if self.entry_ns < CHEAP_NS { 0 } else { self.entry_ns.min(QUEUE_NS) }
    }

    /// The time of one entry that its weight leaves out.
    pub(super) fn excess_ns(&self) -> u64 {
        self.entry_ns.saturating_sub(QUEUE_NS)
    }

    pub(super) fn kind_ns(&self, column: Column) -> Option<u64> {
        let us = self.kinds_us[usize::from(column.0)];
        (us > 0).then(|| u64::from(us) * Nanos::MICROSECOND)
    }

    /// Starts from the service's mean, unless an entry has been timed.
    pub(super) fn assume(&mut self, mean_ns: u64) {
        if self.open.entries == 0 && self.last.entries == 0 {
            self.entry_ns = mean_ns.max(ENTRY_NS_MIN);
        }
    }

    pub(super) fn forget_mean(&mut self) {
        *self = Self { kinds_us: self.kinds_us, ..Self::default() };
    }

    pub(super) fn forget_kind(&mut self, column: Column) {
        self.kinds_us[usize::from(column.0)] = 0;
    }

    /// Counts `entries` that took `measured_ns` each. Returns the time to charge for all of them.
    pub(super) fn note(&mut self, entries: u64, measured_ns: u64) -> u64 {
        if self.last.entries == 0 {
            // One cheap command may be a login before a bulk job, so the assumption counts as an entry.
            self.last = Sample { entries: 1, ns: self.entry_ns };
        }
        let measured_ns = measured_ns.clamp(ENTRY_NS_MIN, ENTRY_NS_MAX);
        let ns = entries * measured_ns.min(SURPRISE_NS + 2 * self.previous_slow_ns);
        if measured_ns >= SAMPLE_NS {
            self.previous_slow_ns = measured_ns;
        }
        self.open.entries += entries;
        self.open.ns += ns;
        if self.open.ns >= SAMPLE_NS {
            self.last = core::mem::take(&mut self.open);
            if measured_ns < SAMPLE_NS {
                self.mixed = Sample::default();
            } else if self.last.entries > entries {
                self.mixed.blend(self.last);
            }
        }
        // Otherwise a session would have to send thousands of cheap commands to make up for a very
        // slow one, and could send them only one by one.
        let is_outdated = self.open.entries >= self.last.entries;
        let last_ns = if is_outdated { self.last.ns.min(QUEUE_NS) } else { self.last.ns };
        let mean_ns = (last_ns + self.open.ns) / (self.last.entries + self.open.entries);
        let mixed_ns = self.mixed.ns / (self.mixed.entries + self.open.entries).max(1);
        self.entry_ns = mean_ns.max(mixed_ns).max(ENTRY_NS_MIN);
        ns
    }

    /// Takes the time of one command. Returns whether it is the first of its kind.
    pub(super) fn note_kind(&mut self, column: Column, ns: u64) -> bool {
        let us = &mut self.kinds_us[usize::from(column.0)];
        let is_first = *us == 0;
        let most_us = if is_first { u16::MAX } else { us.saturating_mul(CHANGE) };
        let least_us = (*us / CHANGE).max(1);
        *us = (ns / Nanos::MICROSECOND).clamp(least_us.into(), most_us.into()) as u16;
        is_first
    }
}
