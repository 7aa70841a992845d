//! Monitors a node's disk for free space and stalled writes.
//!
//! Each change is reported once as an event. The election uses the [`DiskState`]: a leader transfers to a node
//! with a healthier disk, and such a node campaigns first if it can win.

use core::sync::atomic::Ordering::{Acquire, Relaxed};
use std::collections::VecDeque;

use crate::event::Event;
pub use quorate_base::disk::DiskSettings;
use quorate_base::link::SharedWords;
use quorate_base::types::{Nanos, Position};

/// Hysteresis: free space must exceed a threshold by the threshold divided by this to count as recovered.
const BACK_PARTS: u64 = 8;

/// The health of a disk, ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum DiskState {
    /// The disk has space and completes writes.
    #[default]
    Good,
    /// Space is low. The node works normally, but prefers not to lead.
    Low,
    /// No further segment can be allocated.
    Full,
    /// Writes have not become durable for too long.
    Stalled,
}

impl DiskState {
    /// All states, indexed by their wire encoding.
    pub const ALL: [Self; 4] = [Self::Good, Self::Low, Self::Full, Self::Stalled];

    /// The state's name in lower case.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Low => "low",
            Self::Full => "full",
            Self::Stalled => "stalled",
        }
    }
}

/// A sample of the disk's counters.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct DiskSample {
    /// Free bytes, if the storage reports them.
    pub free_bytes: Option<u64>,
    /// Segment allocation fails for lack of disk space or memory.
    pub blocked: bool,
    /// End of the log.
    pub verified: Position,
    /// End of the synced log.
    pub durable: Position,
    /// Completed syncs. A sync shows progress even if `durable` does not advance.
    pub syncs: u64,
    /// The commit position, on a leader that must keep up with its followers' disks. Otherwise zero.
    pub committed: Position,
}

impl DiskSample {
    /// Samples the shared counters.
    #[must_use]
    pub fn of(words: &SharedWords) -> Self {
        // Read `durable` after `verified`, so that the order of the reads cannot make it seem to lag.
        let syncs = words.syncs.load(Relaxed);
        let verified = Position(words.verified.load(Acquire));
        let durable = Position(words.durable.load(Acquire));
        let free_bytes = words.free_bytes.load(Relaxed).checked_sub(1);
        let blocked = words.segments_blocked.load(Relaxed) != 0;
        Self { free_bytes, blocked, verified, durable, syncs, committed: Position(0) }
    }
}

/// The disk monitor of one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct DiskWatch {
    settings: DiskSettings,
    /// The state by free space alone.
    room: DiskState,
    /// Since when pending writes have made no progress. `seen` is the previous `durable` and `syncs`.
    waits_since: Option<Nanos>,
    seen: (Position, u64),
    /// A position that the disk has yet to reach, and since when it was committed. A disk with too
    /// little bandwidth completes every sync in time, but falls ever further behind.
    backlog: Option<(Position, Nanos)>,
    stalled_since: Option<Nanos>,
    events: VecDeque<Event>,
}

impl DiskWatch {
    /// Creates a monitor that starts in the good state.
    #[must_use]
    pub fn new(settings: DiskSettings) -> Self {
        Self {
            settings,
            room: DiskState::Good,
            waits_since: None,
            seen: (Position(0), 0),
            backlog: None,
            stalled_since: None,
            events: VecDeque::new(),
        }
    }

    /// Handles a sample. Drain [`DiskWatch::poll`] afterwards.
    pub fn look(&mut self, now: Nanos, facts: DiskSample) {
        self.check_free_space(facts);
        self.check_progress(now, facts);
    }

    /// The current state.
    #[must_use]
    pub fn state(&self) -> DiskState {
        if self.stalled_since.is_some() { DiskState::Stalled } else { self.room }
    }

    /// The next event, if there is one.
    pub fn poll(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    fn check_free_space(&mut self, facts: DiskSample) {
        let below = |bytes: u64, already: bool| {
            let bytes = if already { bytes.saturating_add(bytes / BACK_PARTS) } else { bytes };
            facts.free_bytes.is_some_and(|free| free < bytes)
        };
        let before = self.room;
        self.room = if facts.blocked || below(self.settings.full_bytes, before >= DiskState::Full) {
            DiskState::Full
        } else if below(self.settings.low_bytes, before >= DiskState::Low) {
            DiskState::Low
        } else {
            DiskState::Good
        };
        let free_bytes = facts.free_bytes;
        match self.room {
            room if room == before => {}
            DiskState::Good => self.events.push_back(Event::DiskRoom { free_bytes }),
            DiskState::Low => self.events.push_back(Event::DiskLow { free_bytes }),
            _ => self.events.push_back(Event::DiskFull { free_bytes }),
        }
    }

    fn check_progress(&mut self, now: Nanos, facts: DiskSample) {
        let seen = (facts.durable, facts.syncs);
        let moved = core::mem::replace(&mut self.seen, seen) != seen;
        let waits = facts.durable < facts.verified;
        self.waits_since = waits.then(|| self.waits_since.filter(|_| !moved).unwrap_or(now));
        self.backlog.take_if(|(end, _)| !waits || facts.durable >= *end);
        if self.backlog.is_none() && facts.durable < facts.committed {
            self.backlog = Some((facts.committed, now));
        }
        let starts = self.waits_since.into_iter().chain(self.backlog.map(|(_, since)| since));
        let overdue_since = starts.min().filter(|at| now.since(*at) >= self.settings.stall_ns);
        let passed_ms = |since| now.since(since) / Nanos::MILLISECOND;
        match (self.stalled_since, overdue_since) {
            (None, Some(since)) => {
                self.stalled_since = Some(since);
                // Otherwise the next sync would end the stall, before the leader has stepped down.
                self.backlog = self.backlog.map(|(_, since)| (facts.verified, since));
                self.events.push_back(Event::DiskStalled { passed_ms: passed_ms(since) });
            }
            (Some(since), None) => {
                self.stalled_since = None;
                self.events.push_back(Event::DiskMoves { passed_ms: passed_ms(since) });
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = Nanos::MILLISECOND;
    const SETTINGS: DiskSettings =
        DiskSettings { low_bytes: 800, full_bytes: 80, stall_ns: 500 * MS };

    fn free(bytes: u64) -> DiskSample {
        DiskSample { free_bytes: Some(bytes), ..DiskSample::default() }
    }

    fn codes(watch: &mut DiskWatch) -> Vec<u16> {
        core::iter::from_fn(|| watch.poll()).map(|event| event.code()).collect()
    }

    #[test]
    fn disk_is_full_while_the_allocator_is_blocked() {
        let words = SharedWords::default();
        let mut watch = DiskWatch::new(SETTINGS);
        for (blocked, state) in [(0, DiskState::Good), (1, DiskState::Full), (0, DiskState::Good)] {
            words.segments_blocked.store(blocked, Relaxed);
            watch.look(Nanos(1), DiskSample::of(&words));
            assert_eq!(watch.state(), state);
        }
    }

    #[test]
    fn each_change_of_free_space_state_is_reported_once() {
        let mut watch = DiskWatch::new(SETTINGS);
        for (facts, state, told) in [
            (DiskSample::default(), DiskState::Good, &[][..]),
            (free(800), DiskState::Good, &[]),
            (free(799), DiskState::Low, &[1160]),
            (free(801), DiskState::Low, &[]),
            (free(79), DiskState::Full, &[1161]),
            (free(85), DiskState::Full, &[]),
            (free(90), DiskState::Low, &[1160]),
            (DiskSample { blocked: true, ..free(5000) }, DiskState::Full, &[1161]),
            (free(899), DiskState::Low, &[1160]),
            (free(900), DiskState::Good, &[1162]),
        ] {
            watch.look(Nanos(1), facts);
            assert_eq!((watch.state(), &codes(&mut watch)[..]), (state, told), "{facts:?}");
        }
    }

    #[test]
    fn disk_without_progress_is_stalled_until_it_resumes() {
        let mut watch = DiskWatch::new(SETTINGS);
        let at = |verified, durable, syncs| DiskSample {
            verified: Position(verified),
            durable: Position(durable),
            syncs,
            ..DiskSample::default()
        };
        for (ms, facts, state, told) in [
            (0, at(0, 0, 0), DiskState::Good, &[][..]),
            // A disk without pending writes is not stalled.
            (9_000, at(0, 0, 0), DiskState::Good, &[]),
            (9_100, at(64, 0, 0), DiskState::Good, &[]),
            (9_599, at(96, 0, 0), DiskState::Good, &[]),
            (9_600, at(128, 0, 0), DiskState::Stalled, &[1163]),
            (11_600, at(128, 0, 0), DiskState::Stalled, &[]),
            (11_700, at(192, 32, 1), DiskState::Good, &[1164]),
            // Neither is a slow disk that makes progress.
            (12_100, at(192, 64, 2), DiskState::Good, &[]),
            (12_599, at(192, 64, 2), DiskState::Good, &[]),
            (12_600, at(192, 64, 2), DiskState::Stalled, &[1163]),
            (12_700, at(192, 192, 3), DiskState::Good, &[1164]),
        ] {
            watch.look(Nanos(ms * MS), facts);
            assert_eq!((watch.state(), &codes(&mut watch)[..]), (state, told), "at {ms} ms");
        }
    }

    /// Each millisecond commits one byte, and every 200 ms a sync writes up to `bytes_per_sync`. The
    /// node leads until its disk is stalled. Returns the times at which the state changes.
    fn changes_of_a_leader(bytes_per_sync: u64) -> Vec<u64> {
        let mut watch = DiskWatch::new(SETTINGS);
        let mut facts = DiskSample::default();
        let mut changes = Vec::new();
        for ms in 1..10_000 {
            facts.verified = Position(ms);
            facts.committed = Position(if changes.is_empty() { ms } else { 0 });
            if ms % 200 == 0 {
                facts.syncs += 1;
                facts.durable = facts.durable.plus(bytes_per_sync).min(Position(ms - 1));
            }
            watch.look(Nanos(ms * MS), facts);
            changes.extend(watch.poll().map(|_| ms));
        }
        changes
    }

    #[test]
    fn leader_that_falls_behind_the_commits_is_stalled_until_it_has_synced_that_backlog() {
        // Position 800 is committed at 800 ms, and synced at 1,600. Position 1,300 is synced at 2,600.
        assert_eq!(changes_of_a_leader(100), [1300, 2600]);
    }

    #[test]
    fn leader_with_long_syncs_that_keep_up_is_not_stalled() {
        assert_eq!(changes_of_a_leader(200), [0; 0]);
    }
}
