//! Holds back the warnings that need no operator if their cause passes by itself.

use quorate_base::types::Nanos;
use quorate_control::event::{CatchUpFailure, Event};

use quorate_admin::telemetry::event_sink::EventCode;

/// A source that cannot serve this node is reported once catch-up has made no progress for this long.
const CATCH_UP_NS: u64 = 5 * Nanos::SECOND;
/// A first stall of the disk is reported once it has lasted this much longer.
const STALL_NS: u64 = 2 * Nanos::SECOND;
/// A stall that follows another within this time is reported at once.
const RECURRENCE_NS: u64 = 600 * Nanos::SECOND;

#[derive(Debug, Default)]
pub(crate) struct HeldEvents {
    /// At most one for each source and reason.
    failures: Vec<Event>,
    /// How far catch-up has come, and since when.
    progress: (u64, Nanos),
    /// A stall that has not been reported, and when it is due.
    stall: Option<(Event, Nanos)>,
    /// Until when a further stall is a recurrence.
    watches_until: Nanos,
}

impl HeldEvents {
    /// Whether `event` is not to be published now.
    pub(crate) fn holds(&mut self, now: Nanos, event: &Event) -> bool {
        use CatchUpFailure::{Gone, NothingMore, Refused};
        if matches!(event, Event::CatchUpFailed { why: Gone | NothingMore | Refused, .. }) {
            if self.failures.is_empty() {
                self.progress.1 = now;
            }
            if !self.failures.contains(event) {
                self.failures.push(event.clone());
            }
            return true;
        }
        let code = event.event_code();
        if code == EventCode::DISK_STALLED || code == EventCode::LEADER_DISK_STALLED {
            let until = core::mem::replace(&mut self.watches_until, now.plus(RECURRENCE_NS));
            if code == EventCode::DISK_STALLED && now >= until {
                self.stall = Some((event.clone(), now.plus(STALL_NS)));
                return true;
            }
            // The stall has cost this node its leadership.
            self.stall = self.stall.take().map(|(stall, _)| (stall, now));
        }
        code == EventCode::DISK_RESUMED && self.stall.take_if(|(_, due)| now < *due).is_some()
    }

    /// Bytes arrive. On a slow link, a piece of them can take longer than a warning is held.
    pub(crate) const fn note_progress(&mut self, now: Nanos) {
        self.progress.1 = now;
    }

    /// The next event whose cause has lasted. `catching_up` changes while catch-up makes progress, and is
    /// `None` once this node follows a leader or leads.
    pub(crate) fn due(&mut self, now: Nanos, catching_up: Option<u64>) -> Option<Event> {
        match catching_up {
            None => self.failures.clear(),
            Some(reached) if reached > self.progress.0 => self.progress = (reached, now),
            Some(reached) => self.progress.0 = reached,
        }
        let is_stuck = !self.failures.is_empty() && now.since(self.progress.1) >= CATCH_UP_NS;
        self.overdue_stall(now).or_else(|| is_stuck.then(|| self.failures.remove(0)))
    }

    /// A stall that must be published before any later event.
    pub(crate) fn overdue_stall(&mut self, now: Nanos) -> Option<Event> {
        self.stall.take_if(|(_, due)| now >= *due).map(|(stall, _)| stall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::types::NodeId;

    fn at(seconds: u64) -> Nanos {
        Nanos(seconds * Nanos::SECOND)
    }

    #[test]
    fn unusable_source_is_reported_only_if_catch_up_is_stuck() {
        let failed = |why| Event::CatchUpFailed { from: NodeId(1), why };
        let (mut held, refused) = (HeldEvents::default(), failed(CatchUpFailure::Refused));
        assert!(!held.holds(at(1), &failed(CatchUpFailure::Silent)));
        assert!(held.holds(at(1), &refused));
        assert_eq!((held.due(at(2), None), held.due(at(60), Some(0))), (None, None));
        assert!(held.holds(at(60), &refused));
        assert_eq!((held.due(at(64), Some(1)), held.due(at(68), Some(1))), (None, None));
        assert_eq!((held.due(at(69), Some(1)), held.due(at(70), Some(1))), (Some(refused), None));
    }

    #[test]
    fn stall_is_reported_if_it_lasts_or_recurs() {
        let (stalled, resumed) =
            (Event::DiskStalled { passed_ms: 1000 }, Event::DiskMoves { passed_ms: 1100 });
        let mut held = HeldEvents::default();
        assert!(held.holds(at(1), &stalled) && held.holds(at(2), &resumed));
        assert_eq!(held.due(at(9), None), None);
        assert!(!held.holds(at(10), &stalled) && !held.holds(at(11), &resumed));
        assert!(held.holds(at(1000), &stalled));
        assert_eq!((held.due(at(1001), None), held.due(at(1002), None)), (None, Some(stalled)));
        assert!(!held.holds(at(1003), &resumed));
    }
}
