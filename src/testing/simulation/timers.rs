//! The pending timers, as an invariant sees them.

use core::fmt;

use crate::service::timers;
use crate::types::Timestamp;

/// The most timers that a report lists.
const SHOWN_MAX: usize = 8;

/// The timers that are pending after an entry. See
/// [`Simulation::timer_invariant`](super::Simulation::timer_invariant).
#[derive(Clone, Copy, Debug)]
pub struct Timers<'a> {
    pub(super) pending: &'a timers::Timers,
    pub(super) now: Timestamp,
}

impl Timers<'_> {
    /// Returns when the timer `id` is due, if it is pending. A timer that has just fired is not.
    #[must_use]
    pub fn scheduled(&self, id: u64) -> Option<Timestamp> {
        self.pending.pending(id).map(|timer| timer.due)
    }

    /// Returns the number of pending timers.
    #[must_use]
    pub fn count(&self) -> usize {
        self.pending.count()
    }

    /// Returns the id and the due time of each pending timer, in the order in which they fire.
    #[must_use]
    pub fn all(&self) -> Vec<(u64, Timestamp)> {
        let mut all = self.pending.unordered().to_vec();
        all.sort_unstable_by_key(|timer| (timer.due, timer.schedule));
        all.into_iter().map(|timer| (timer.id, timer.due)).collect()
    }

    /// Returns the cluster time of the entry. A timer that is due may not have fired yet.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.now
    }
}

impl fmt::Display for Timers<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.all();
        let first = all.iter().take(SHOWN_MAX);
        let first: Vec<_> =
            first.map(|(id, due)| format!("{id} in {:?}", *due - self.now)).collect();
        match all.len() {
            0 => f.write_str("no timer is pending"),
            1..=SHOWN_MAX => write!(f, "the pending timers are {}", first.join(", ")),
            count => write!(f, "{count} timers are pending, first {}", first.join(", ")),
        }
    }
}
