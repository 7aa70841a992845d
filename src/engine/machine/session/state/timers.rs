//! Applies the entries that fire timers.
//!
//! From feature level 7, a timer that finds the event queue full keeps its due time. The entries of
//! later timers may be in the log by then, so every node must know that those have no effect.

use std::io::{self, Read, Write};

use zerocopy::FromBytes;

use super::{Outcome, State};
use crate::service::hash::Fingerprint;
use crate::service::image::{read_words, write_words};
use crate::service::timers::{TIMER_RETRY_NS, Timer, Timers};
use crate::service::{Rejection, Service};
use quorate_base::frame::levels::Capability;
use quorate_base::frame::payload::TimerFired;
use quorate_base::mutants::Mutant;
use quorate_base::types::{ClientSequence, SessionId, Timestamp};

/// The last timer that found the event queue full. It waits for as long as it is pending.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Waiting {
    id: u64,
    schedule: u64,
    /// The free places in the queue that were too few.
    free: u64,
}

impl Waiting {
    /// No timer has the schedule 0.
    pub(super) const NONE: Self = Self { id: 0, schedule: 0, free: 0 };

    fn precedes(self, other: Timer, timers: &Timers) -> bool {
        self != Self::NONE
            && timers
                .pending(self.id)
                .is_some_and(|own| own.schedule == self.schedule && own.rank() < other.rank())
    }

    pub(super) fn add_to_hash(self, hash: Fingerprint) -> Fingerprint {
        if self == Self::NONE { hash } else { hash.pair(self.id, self.schedule).word(self.free) }
    }

    pub(super) fn snapshot(self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.id, self.schedule, self.free])
    }

    pub(super) fn read(reader: &mut dyn Read) -> io::Result<Self> {
        read_words(reader).map(|[id, schedule, free]| Self { id, schedule, free })
    }
}

impl<S: Service> State<S> {
    /// Whether `timer` has found the event queue full, and should not be tried again yet. Nobody knows
    /// how much room it needs, so each attempt waits for twice as much as the last one had.
    #[doc(hidden)]
    pub fn timer_awaits_room(&self, timer: Timer) -> bool {
        let outbox = &self.effects.borrow().outbox;
        let free = outbox.capacity() - outbox.waiting();
        timer.schedule == self.waiting_timer.schedule
            && outbox.waiting() > 0
            && free <= self.waiting_timer.free.saturating_mul(2)
    }

    /// A timer fires, if it is the one that is pending, and due.
    pub(super) fn fire(&mut self, payload: &[u8], skip: bool) -> Outcome {
        let Ok((fired, _)) = TimerFired::ref_from_prefix(payload) else {
            return Outcome::Malformed;
        };
        let id = fired.id.get();
        let schedule = fired.schedule.get();
        let effects = self.effects.get_mut();
        let holds = effects.timers.pending(id).is_some_and(|timer| {
            let early = self.mutants.has(Mutant::FireEarly);
            timer.schedule == schedule
                && (timer.due <= self.time || early)
                && !self.waiting_timer.precedes(timer, &effects.timers)
        });
        if !holds && !self.mutants.has(Mutant::FireCancelled) {
            return Outcome::None;
        }
        effects.begin();
        if !self.mutants.has(Mutant::FireTwice) {
            effects.timers.cancel(id).expect("the first change of a unit has room");
        }
        if skip {
            effects.keep();
            return Outcome::None;
        }
        let context = self.context(SessionId(0), ClientSequence(0));
        self.service.begin();
        let fired = self.service.timer(&context.with(&self.effects).publishing(&self.output), id);
        let effects = self.effects.get_mut();
        if fired.is_ok() {
            self.service.keep();
            effects.keep();
            return Outcome::TimerFired;
        }
        self.service.roll_back();
        effects.roll_back();
        if !self.mutants.has(Mutant::PublishFailedTimer) {
            self.output.get_mut().roll_back();
        }
        self.timer_failures.total += 1;
        self.timer_failures.last = fired.err().map(|why| (id, why));
        // Waiting cannot help a timer for which even the empty queue is too small.
        let can_wait = fired == Err(Rejection::EVENTS_FULL) && effects.outbox.waiting() > 0;
        if can_wait && Capability::OrderedTimers.is_enabled_at(self.feature_level) {
            let free = effects.outbox.capacity() - effects.outbox.waiting();
            self.waiting_timer = Waiting { id, schedule, free };
        } else {
            let again = Timestamp(self.time.0.saturating_add(TIMER_RETRY_NS));
            effects.timers.schedule(id, again).expect("it is pending, so it only moves");
        }
        self.stop_if_undecided();
        Outcome::None
    }
}
