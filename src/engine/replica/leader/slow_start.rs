//! Limits how many commands of one session may be in the log, as TCP's slow start does for a connection.
//!
//! A command's cost is known only once it is applied, and nothing overtakes it until then. A session's
//! cheap past says little about its next burst, so the limit grows with the commands that the session
//! has lately had in the log *together*, as they are timed.

use super::admission::Mean;
use quorate_base::types::Nanos;

/// The least limit.
pub(super) const FIRST_COMMANDS_MIN: u64 = 4;
/// At the service's mean cost, a session's first commands may fill one part in this many of the window.
const FIRST_PART: u64 = 8;
/// Each timed command of a pipeline, except for the first, makes room for this many.
const HEADROOM: u64 = 2;
/// It makes room for this many while the limit may grow, so that a burst takes few commits.
const GROWTH: u64 = 12;
/// A session starts again once it has used less than half of its depth for this long.
const MEMORY_NS: u64 = Nanos::SECOND;

/// The limit of a session that starts. It is higher where a further commit would cost much time.
pub(super) fn first_commands(window_ns: u64, mean: Mean) -> u64 {
    (window_ns / FIRST_PART / mean.entry_ns.max(1)).max(FIRST_COMMANDS_MIN)
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SlowStart {
    /// The most commands that the session has had in the log at once.
    depth: u64,
    /// The commands that were timed, up to `depth`.
    timed: u64,
    /// The limit that those have earned.
    earned: u64,
    used_at: Nanos,
}

impl SlowStart {
    /// The most commands that may be in the log. `first` comes from [`first_commands`].
    pub(super) fn limit(&self, now: Nanos, first: u64) -> u64 {
        if self.is_stale(now) { first } else { first.max(self.earned) }
    }

    fn is_stale(&self, now: Nanos) -> bool {
        now.since(self.used_at) > MEMORY_NS
    }

    /// Notes that the session has `booked` commands in the log after an append.
    pub(super) fn note_booked(&mut self, now: Nanos, booked: u64) {
        if self.is_stale(now) {
            *self = Self::default();
        }
        // Earlier commands do not vouch for a deeper pipeline, because `timed` has stopped at `depth`.
        self.depth = self.depth.max(booked);
        self.note_use(now, booked);
    }

    /// Notes that `entries` of the session's `booked` commands are timed. The limit `may_grow` if
    /// they cost what was expected, and further commands wait.
    pub(super) fn note_timed(&mut self, now: Nanos, entries: u64, booked: u64, may_grow: bool) {
        self.timed = (self.timed + entries).min(self.depth);
        self.earned = self.timed.saturating_sub(1) * if may_grow { GROWTH } else { HEADROOM };
        self.note_use(now, booked);
    }

    fn note_use(&mut self, now: Nanos, booked: u64) {
        if 2 * booked >= self.depth {
            self.used_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = Nanos::MILLISECOND;

    /// Passes `count` commands through the log together, while more wait. Returns the limit after them.
    fn pass(start: &mut SlowStart, at_ms: u64, count: u64) -> u64 {
        let now = Nanos(at_ms * MS);
        start.note_booked(now, count);
        start.note_timed(now, count, count, true);
        start.limit(now, FIRST_COMMANDS_MIN)
    }

    #[test]
    fn limit_grows_with_a_timed_pipeline_and_not_with_single_commands() {
        let mut start = SlowStart::default();
        assert!((0..500).all(|ms| pass(&mut start, ms, 1) == 4));
        start.note_booked(Nanos(500 * MS), 4);
        assert_eq!(start.limit(Nanos(500 * MS), 4), 4);
        assert_eq!([4, 36].map(|count| pass(&mut start, 500, count)), [36, 420]);
        start.note_timed(Nanos(500 * MS), 1, 1, false);
        assert_eq!(start.limit(Nanos(500 * MS), 4), 70);
    }

    #[test]
    fn limit_lasts_only_while_the_session_uses_its_depth() {
        let mut start = SlowStart::default();
        pass(&mut start, 0, 36);
        assert!((1..10).all(|step| pass(&mut start, 900 * step, 18) == 420));
        assert_eq!([9000, 9200].map(|ms| pass(&mut start, ms, 1)), [420, 4]);
    }
}
