//! Shares the queue of service events between its senders: each session, and the timers.
//!
//! The first half of the queue is open to all. Beyond it, a sender waits while its own unfinished
//! events exceed its *share* of the free places. So the senders that fill the queue slow down to the
//! handler's pace, and a sender without events does not wait for the handler.
//!
//! What an entry emits is known only once it is applied. Until then it counts with the most events
//! that a recent entry has emitted. That limits the entries in flight, which wait only for their commit.

use quorate_base::types::Nanos;

/// A sender's share is the free places divided by this. Thousands of senders can then arrive one
/// after the other, and each still finds room.
const SHARES: u64 = 512;
/// The same for the free places before the last quarter, so that a gateway has room beside a backlog.
const LARGE_SHARES: u64 = 4;

/// A handler that finishes nothing for this long no longer keeps a full queue from rejecting, ns.
const STALL_NS: u64 = Nanos::SECOND;
/// The estimate covers between one and two times this many entries.
const EPOCH_ENTRIES: u64 = 4096;
/// Before there can be an estimate, the entries in flight start at this number, and double with
/// each round trip.
const FIRST_WINDOW: u64 = 8;
/// The bounds on the estimate while no recent entry has emitted.
const ASSUMED_BURST: (u64, u64) = (2, 16);

/// The event queue after the last applied entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Queue {
    pub(super) capacity: u64,
    pub(super) waiting: u64,
    pub(super) emitted: u64,
    /// The most events of one entry since the previous look.
    pub(super) burst: u64,
    pub(super) applied: u64,
    pub(super) has_handler: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sender {
    /// Its unfinished events.
    pub(super) events: u64,
    /// Its entries that are not applied yet.
    pub(super) unapplied: u64,
    /// It has applied commands, and was never seen to emit.
    pub(super) is_quiet: bool,
}

#[derive(Debug, Default)]
pub(super) struct Shares {
    queue: Queue,
    /// The most events of one entry: in the current and the previous epoch, and ever.
    bursts: [u64; 2],
    largest_burst: u64,
    epoch_entries: u64,
    /// The last applied entry at the first look.
    first: Option<u64>,
    /// When the handler last finished an event, or had none.
    progress_at: Nanos,
    is_stalled: bool,
}

impl Shares {
    pub(super) fn look(&mut self, now: Nanos, queue: Queue) {
        let finished = |queue: Queue| queue.emitted - queue.waiting;
        // Results do not count, or those of one large command would erase the memory of it.
        let results = finished(queue).saturating_sub(finished(self.queue));
        self.epoch_entries += queue.applied.saturating_sub(self.queue.applied + results);
        if self.epoch_entries >= EPOCH_ENTRIES {
            self.epoch_entries = 0;

            self.bursts = [0, self.bursts[0]];
        }
        self.bursts[0] = self.bursts[0].max(queue.burst);
        self.largest_burst = self.largest_burst.max(queue.burst);
        // A long log without events is evidence enough.
        self.first.get_or_insert(if queue.emitted > 0 { queue.applied } else { 0 });
        if self.queue.waiting == 0 || results > 0 {
            self.progress_at = now;
        }
        self.is_stalled = now.since(self.progress_at) >= STALL_NS;
        self.queue = queue;
    }

    /// How many unapplied entries fit in so many places.
    fn entries_in(&self, places: u64) -> u64 {
        match self.bursts[0].max(self.bursts[1]) {
            0 => {
                let seen = self.queue.applied - self.first.unwrap_or(0);
                let assumed = self.largest_burst.clamp(ASSUMED_BURST.0, ASSUMED_BURST.1);
                (places / assumed).min(FIRST_WINDOW + seen)
            }
            burst => places / burst,
        }
    }

    /// How many entries may be unapplied, whoever sends them.
    pub(super) fn open_entries(&self) -> u64 {
        let Queue { capacity, waiting, emitted, applied, has_handler, .. } = self.queue;
        // Nobody waits for a handler that the program does not have.
        if !has_handler && (self.is_stalled || emitted == 0 && applied >= EPOCH_ENTRIES) {
            return u64::MAX;
        }
        self.entries_in((capacity / 2).saturating_sub(waiting))
    }

    /// The same for the timers, which have so many unfinished `events`. They get half of the
    /// queue, also behind a session's backlog, but not the last quarter.
    pub(super) fn open_entries_for_timers(&self, events: u64) -> u64 {
        if self.open_entries() == u64::MAX {
            return u64::MAX;
        }
        let Queue { capacity, waiting, .. } = self.queue;
        let own = (capacity / 2).saturating_sub(events);
        let places = own.min((capacity - waiting).saturating_sub(capacity / 4));
        // One large entry must not stop the timers, most of which may emit nothing.
        self.entries_in(places).max(places.min(1))
    }

    /// How many entries `sender` may append beyond the open part, while `in_flight` entries of all
    /// senders are unapplied.
    pub(super) fn shared_entries(&self, sender: Sender, in_flight: u64) -> u64 {
        let Queue { capacity, waiting, .. } = self.queue;
        let free = capacity - waiting;
        // Very many senders can use up all shares. One that may emit then waits for the next places.
        // A burst near half of the queue does not count: one sender would then make all others wait.
        let is_short = free < capacity / 8 || self.entries_in(capacity / 8 * 3) > 0;
        let is_full = self.entries_in(free) == 0 && is_short && !self.is_stalled;

        let share = if is_full && !sender.is_quiet { 0 } else { self.share().max(1) };
        if sender.events >= share {
            return 0;
        }
        let own = self.entries_in(share - sender.events).max(1).saturating_sub(sender.unapplied);
        own.min(self.entries_in(free / 2).max(1).saturating_sub(in_flight))
    }

    pub(super) fn finished(&self) -> u64 {
        self.queue.emitted - self.queue.waiting
    }

    /// How many entries a sender may append to make up for so many `missed` places. They go beyond the open
    /// part, so the senders that have taken those places wait in turn.
    pub(super) fn entries_to_make_up(&self, sender: Sender, missed: u64, in_flight: u64) -> u64 {
        let Queue { capacity, waiting, .. } = self.queue;
        let own = self.entries_in(missed).max(1).saturating_sub(sender.unapplied);
        own.min(
            self.entries_in((capacity / 8 * 5).saturating_sub(waiting)).saturating_sub(in_flight),
        )
    }

    fn share(&self) -> u64 {
        let Queue { capacity, waiting, .. } = self.queue;
        let free = capacity - waiting;
        (free.saturating_sub(capacity / 4) / LARGE_SHARES).max(free / SHARES)
    }

    /// Whether a waiting sender lacks room mainly because of its unfinished `events`, or of a full queue.
    pub(super) fn awaits_handler(&self, events: u64) -> bool {
        self.is_crowded() && 2 * events >= self.share()
    }

    /// Whether a sender that waits now does so for the handler, and not only for a commit.
    pub(super) fn is_crowded(&self) -> bool {
        self.queue.waiting >= self.queue.capacity / 8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: u64 = 65_536;
    const NEW: Sender = Sender { events: 0, unapplied: 0, is_quiet: false };
    const QUIET: Sender = Sender { is_quiet: true, ..NEW };

    fn shares(waiting: u64, burst: u64) -> Shares {
        let mut shares = Shares::default();
        let queue = Queue {
            capacity: CAPACITY,
            waiting,
            emitted: waiting,
            burst,
            applied: 5,
            has_handler: true,
        };
        shares.look(Nanos(0), queue);
        shares
    }

    #[test]
    fn only_the_sender_of_a_backlog_waits() {
        for burst in [1, 34_000] {
            let mut shares = shares(34_000, burst);
            shares.look(Nanos(9 * STALL_NS), shares.queue);
            assert_eq!(shares.open_entries(), 0);
            assert_eq!(shares.shared_entries(Sender { events: 34_000, ..NEW }, 0), 0);
            assert!(shares.shared_entries(Sender { events: 3000, ..NEW }, 0) > 0);
            assert!(shares.shared_entries(NEW, 0) > 0);
        }
    }

    #[test]
    fn senders_that_arrive_one_by_one_never_overflow_the_queue() {
        for burst in [1, 7, 1024, 12_000, 24_000] {
            let mut waiting = CAPACITY / 2;
            for _ in 0..10_000 {
                waiting += burst * shares(waiting, burst).shared_entries(NEW, 0);
                assert!(waiting <= CAPACITY);
            }
            assert!(waiting + burst > CAPACITY);
            assert_eq!(shares(waiting, burst).shared_entries(QUIET, 0), 1);
        }
    }

    #[test]
    fn full_queue_with_a_stalled_handler_admits_new_senders() {
        let mut shares = shares(CAPACITY, 1);
        assert_eq!(shares.shared_entries(NEW, 0), 0);
        shares.look(Nanos(STALL_NS), shares.queue);
        assert_eq!(shares.shared_entries(NEW, 0), 1);
    }

    #[test]
    fn timers_and_clients_leave_room_for_each_other() {
        assert_eq!(shares(CAPACITY / 2, 1).open_entries_for_timers(500), CAPACITY / 4);
        assert_eq!(shares(CAPACITY / 4 * 3, 1).open_entries_for_timers(500), 0);
        assert_eq!(shares(20_000, 1).open_entries_for_timers(20_000), CAPACITY / 2 - 20_000);

        let shares = shares(CAPACITY / 2, 1);
        assert_eq!(shares.open_entries_for_timers(CAPACITY / 2), 0);
        assert_eq!(shares.shared_entries(NEW, 0), CAPACITY / 16);
    }

    #[test]
    fn large_entry_does_not_stop_timers_within_their_half() {
        assert_eq!(shares(30_000, 30_000).open_entries_for_timers(30_000), 1);
    }

    #[test]
    fn results_do_not_age_the_estimate() {
        let mut shares = shares(30_000, 10_000);
        for _ in 0..15 {
            let Queue { waiting, applied, .. } = shares.queue;
            let queue = Queue {
                waiting: waiting - 1000,
                applied: applied + 1000,
                burst: 0,
                ..shares.queue
            };
            shares.look(Nanos(0), queue);
        }
        assert_eq!(shares.open_entries(), 1);
    }

    #[test]
    fn young_log_starts_with_few_entries_in_flight() {
        assert_eq!(shares(0, 0).open_entries(), FIRST_WINDOW + 5);
    }
}
