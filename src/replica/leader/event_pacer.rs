//! Slows the leader's intake so that service events never overflow their queue while a consumer is
//! acknowledging them.
//!
//! Whether `emit` fails at an entry is decided by the cursor entries before it in the log. So the
//! leader must know before it appends a command that the queue will have room, and estimates this
//! from the most events that a recent entry has emitted. It aims at a half-full queue, which leaves
//! room for an entry that emits more. Without a recent estimate it assumes a moderate one, so that
//! the first events after a pause are paced too. A service that has never emitted may use the whole
//! queue of feature level 5 for its very first events, so it is held back only under extreme load.

use quorate_base::limits::RAISED_EVENTS_MAX;
use quorate_base::types::Nanos;

/// A consumer that acknowledges nothing for this long no longer holds commands back, ns.
const STALL_NS: u64 = Nanos::SECOND;
/// The estimate covers between one and two times this many entries.
const EPOCH_ENTRIES: u64 = 4096;
/// Before a service's first event, the entries in flight start at this number and double with each
/// round trip, for [`SLOW_START_ENTRIES`] entries.
const FIRST_WINDOW: u64 = 8;
const SLOW_START_ENTRIES: u64 = 1024;
/// The events per entry that are assumed when no recent entry emitted: the most ever seen, within these bounds.
const ASSUMED_BURST: (u64, u64) = (4, 16);

/// The leader's view of the event queue.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EventLoad {
    pub(super) capacity: u64,
    /// The number of the last event emitted.
    pub(crate) last: u64,
    /// The newest cursor in the log, applied or not.
    pub(super) cursor: u64,
    /// The consumer's acknowledgement.
    pub(crate) taken: u64,
    /// Whether a consumer has ever asked for an event.
    pub(super) has_consumer: bool,
    /// The most events of one entry since the previous call.
    pub(super) burst: u64,
    /// The sequence numbers of the last entry applied and the last one appended.
    pub(crate) applied: u64,
    pub(crate) appended: u64,
}

#[derive(Debug, Default)]
pub(crate) struct EventPacer {
    /// The most events of one entry, in the current and the previous epoch.
    bursts: [u64; 2],
    epoch_start: u64,
    /// The most events of any entry so far.
    largest_burst: u64,
    /// The last applied entry at the first call.
    first: Option<u64>,
    /// Since when intake has been held, and the consumer's acknowledgement at that time.
    held: Option<(Nanos, u64)>,
}

impl EventPacer {
    /// Returns how many more entries the leader may append now.
    pub(super) fn budget(&mut self, now: Nanos, load: &EventLoad) -> u64 {
        let budget = self.window(load).saturating_sub(load.appended - load.applied);
        if budget > 0 {
            self.held = None;
            return budget;
        }
        // The consumer has not stalled if it has acknowledged more, or everything.
        let is_served = load.last > 0 && load.taken >= load.last;
        self.held.take_if(|(_, taken)| *taken != load.taken || is_served);
        let (since, _) = *self.held.get_or_insert((now, load.taken));
        if now.since(since) < STALL_NS { 0 } else { u64::MAX }
    }

    /// How many entries may be unapplied.
    fn window(&mut self, load: &EventLoad) -> u64 {
        if load.applied - self.epoch_start >= EPOCH_ENTRIES {
            (self.epoch_start, self.bursts) = (load.applied, [0, self.bursts[0]]);
        }
        self.bursts[0] = self.bursts[0].max(load.burst);
        let burst = self.bursts[0].max(self.bursts[1]);
        let seen = load.applied - *self.first.get_or_insert(load.applied);
        let may_emit = load.last > 0 || load.applied < SLOW_START_ENTRIES;
        let room = burst.max(load.capacity / 2).saturating_sub(load.last - load.cursor);
        self.largest_burst = self.largest_burst.max(burst);
        let is_raised = load.capacity >= RAISED_EVENTS_MAX as u64;
        match room.checked_div(burst) {
            Some(window) => window,
            None if may_emit && seen < SLOW_START_ENTRIES => FIRST_WINDOW + seen,
            None if load.has_consumer && load.last == 0 && is_raised => {
                load.capacity / ASSUMED_BURST.0
            }
            None if load.has_consumer => {
                room / self.largest_burst.clamp(ASSUMED_BURST.0, ASSUMED_BURST.1)
            }
            None => u64::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOAD: EventLoad = EventLoad {
        capacity: 4096,
        last: 1048,
        cursor: 0,
        taken: 0,
        has_consumer: false,
        burst: 10,
        applied: 5000,
        appended: 5030,
    };

    #[test]
    fn unapplied_entries_reserve_room_until_the_estimate_expires() {
        let mut pacer = EventPacer::default();
        assert_eq!(pacer.budget(Nanos(0), &LOAD), 70);
        let after = |epochs: u64| {
            let applied = LOAD.applied + epochs * EPOCH_ENTRIES;
            EventLoad { burst: 0, applied, appended: applied, ..LOAD }
        };
        assert_eq!(pacer.budget(Nanos(0), &after(1)), 100);
        assert_eq!(pacer.budget(Nanos(0), &after(2)), u64::MAX);
    }

    #[test]
    fn first_events_after_a_pause_are_paced_if_there_is_a_consumer() {
        let idle = |applied| EventLoad {
            last: 0,
            burst: 0,
            has_consumer: true,
            applied,
            appended: applied,
            ..LOAD
        };
        let mut pacer = EventPacer::default();
        assert_eq!(pacer.budget(Nanos(0), &idle(5000)), 512);
        assert_eq!(pacer.budget(Nanos(0), &EventLoad { burst: 32, ..idle(6000) }), 64);
        for (epochs, budget) in [(1, 64), (2, 128), (3, 128)] {
            assert_eq!(pacer.budget(Nanos(0), &idle(6000 + epochs * EPOCH_ENTRIES)), budget);
        }
    }

    #[test]
    fn the_raised_queue_holds_the_first_events_of_all_commands_in_flight() {
        let capacity = RAISED_EVENTS_MAX as u64;
        let quiet = |last, applied| EventLoad {
            capacity,
            last,
            cursor: last,
            taken: last,
            has_consumer: true,
            burst: 0,
            applied,
            appended: applied,
        };
        let mut pacer = EventPacer::default();
        assert_eq!(pacer.budget(Nanos(0), &quiet(0, 5000)) * ASSUMED_BURST.0, capacity);
        assert_eq!(pacer.budget(Nanos(0), &quiet(1, 9000)), capacity / 8);
    }

    #[test]
    fn an_entry_that_needs_the_whole_queue_waits_until_it_is_empty() {
        let (mut pacer, load) = (EventPacer::default(), EventLoad { appended: 5000, ..LOAD });
        assert_eq!(pacer.budget(Nanos(0), &EventLoad { burst: 4096, cursor: 1047, ..load }), 0);
        assert_eq!(pacer.budget(Nanos(0), &EventLoad { cursor: 1048, ..load }), 1);
    }

    #[test]
    fn a_stalled_consumer_holds_intake_for_a_second_and_again_when_it_resumes() {
        let (mut pacer, full) = (EventPacer::default(), EventLoad { last: 3000, ..LOAD });
        assert_eq!(pacer.budget(Nanos(1), &full), 0);
        assert_eq!(pacer.budget(Nanos(STALL_NS), &full), 0);
        assert_eq!(pacer.budget(Nanos(STALL_NS + 1), &full), u64::MAX);
        assert_eq!(pacer.budget(Nanos(9 * STALL_NS), &EventLoad { taken: 1, ..full }), 0);
    }

    #[test]
    fn only_a_young_log_or_an_emitting_service_starts_slowly() {
        let idle = EventLoad { last: 0, burst: 0, appended: 5000, ..LOAD };
        let first = |load| EventPacer::default().budget(Nanos(0), &load);
        assert_eq!(first(idle), u64::MAX);
        assert_eq!(first(EventLoad { last: 1, ..idle }), FIRST_WINDOW);
        assert_eq!(first(EventLoad { applied: 2, appended: 2, ..idle }), FIRST_WINDOW);
    }
}
