//! Times how long the leader holds each sender back. Only senders that wait cost anything.
//!
//! A hold is reported while it lasts, each time with its whole length, so that neither a crash nor a
//! handler that never returns can hide it.

use core::mem::take;
use std::collections::VecDeque;

use super::{Cause, RESOLUTION_NS, SLOW_BATCH_NS};
use quorate_base::frame::output::IdentityName;
use quorate_base::types::{Nanos, SessionId};

/// A hold is reported again when it has grown by a quarter, within these bounds.
const REPORT_NS_MIN: u64 = 100 * Nanos::MILLISECOND;
const REPORT_NS_MAX: u64 = Nanos::SECOND;
/// The time that a client has to send its dropped commands again, if they are to continue its hold.
const RESEND_NS: u64 = Nanos::SECOND;
const REPORTS_MAX: usize = 256;

/// A time in which the leader left the commands of one session unread, or fired no due timer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Hold {
    /// 0 stands for the timers.
    pub session: SessionId,
    pub identity: Option<IdentityName>,
    pub cause: Cause,
    pub term: u64,
    /// The number of the log's next entry when it began.
    pub entry: u64,
    pub since: Nanos,
    /// When it was last seen to last.
    pub until: Nanos,
}

#[derive(Clone, Copy, Debug)]
struct Open {
    /// The part that has been reported.
    hold: Hold,
    /// What the sender waits for now, and when that was last seen.
    cause: Cause,
    seen: Nanos,
    /// A majority vote on the cause of the unreported part: the leading cause, and its lead in ns.
    vote: (Cause, u64),
    resend_by: Nanos,
}

impl Open {
    fn new(hold: Hold) -> Self {
        let cause = hold.cause;
        Self { hold, cause, seen: hold.until, vote: (cause, 0), resend_by: Nanos(0) }
    }

    fn extend(&mut self, now: Nanos) {
        let ns = now.since(self.seen);
        self.seen = self.seen.max(now);
        self.vote = match self.vote {
            (cause, lead_ns) if cause == self.cause => (cause, lead_ns + ns),
            (cause, lead_ns) if lead_ns >= ns => (cause, lead_ns - ns),
            (_, lead_ns) => (self.cause, ns - lead_ns),
        };
    }

    fn is_report_due(&self) -> bool {
        let reported_ns = self.hold.until.since(self.hold.since);
        self.seen.since(self.hold.until) >= (reported_ns / 4).clamp(REPORT_NS_MIN, REPORT_NS_MAX)
    }

    fn report(&mut self, reports: &mut Reports) {
        if self.seen == self.hold.until {
            return;
        }
        let (cause, _) = take(&mut self.vote);
        let since = if cause == self.hold.cause { self.hold.since } else { self.hold.until };
        self.hold = Hold { cause, since, until: self.seen, ..self.hold };
        if self.seen.since(since) < SLOW_BATCH_NS {
            return;
        }
        if reports.queue.len() < REPORTS_MAX {
            reports.queue.push_back(self.hold);
        } else {
            reports.missed += 1;
        }
    }
}

#[derive(Debug)]
struct Reports {
    queue: VecDeque<Hold>,
    missed: u64,
}

/// The open holds. Each sender has a fixed place.
#[derive(Debug)]
pub(crate) struct Holds {
    /// It grows within its capacity, so that a node without holds touches no memory.
    places: Vec<Option<Open>>,
    /// The occupied places, in the order of their next reviews.
    order: VecDeque<usize>,
    reports: Reports,
}

impl Holds {
    pub(crate) fn new(places: usize) -> Self {
        Self {
            places: Vec::with_capacity(places),
            order: VecDeque::with_capacity(places),
            reports: Reports { queue: VecDeque::with_capacity(REPORTS_MAX), missed: 0 },
        }
    }

    pub(crate) fn open_count(&self) -> usize {
        self.order.len()
    }

    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.order.is_empty() && self.reports.queue.is_empty()
    }

    /// Notes that a sender waits at the instant `hold`. If it `was_held`, it has waited since the last note.
    pub(crate) fn note(&mut self, place: usize, hold: Hold, was_held: bool) {
        if self.places.len() <= place {
            self.places.resize(place + 1, None);
        }
        let Some(open) = &mut self.places[place] else {
            self.places[place] = Some(Open::new(hold));
            self.order.push_back(place);
            return;
        };
        let is_same = open.hold.session == hold.session && open.hold.term == hold.term;
        let continues_until = take(&mut open.resend_by).max(open.seen.plus(RESOLUTION_NS));
        if is_same && (was_held || hold.until <= continues_until) {
            open.extend(hold.until);
            open.cause = hold.cause;
        } else {
            open.report(&mut self.reports);
            *open = Open::new(hold);
        }
    }

    /// Notes that a sender was asked for its dropped commands.
    pub(crate) fn expect_resend(&mut self, place: usize, now: Nanos) {
        if let Some(Some(open)) = self.places.get_mut(place) {
            open.extend(now);
            open.resend_by = now.plus(RESEND_NS);
        }
    }

    /// The place and the hold that [`Self::review`] judges next.
    pub(crate) fn next_to_review(&self) -> Option<(usize, Hold)> {
        let place = *self.order.front()?;
        Some((place, self.places[place]?.hold))
    }

    pub(crate) fn review(&mut self, now: Nanos, is_held: bool) {
        let Some(place) = self.order.pop_front() else { return };
        let Some(open) = &mut self.places[place] else { return };
        if is_held {
            open.extend(now);
        }
        if !is_held || open.is_report_due() {
            open.report(&mut self.reports);
        }
        if is_held || now < open.resend_by {
            self.order.push_back(place);
        } else {
            self.places[place] = None;
        }
    }

    /// Offers each report, with the number of those that were lost, until `accept` refuses one.
    pub(crate) fn drain(&mut self, accept: &mut dyn FnMut(Hold, u64) -> bool) {
        let Reports { queue, missed } = &mut self.reports;
        while queue.front().is_some_and(|hold| accept(*hold, *missed)) {
            queue.pop_front();
            *missed = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Cause::{Events, Overload};

    const MS: u64 = Nanos::MILLISECOND;

    fn at(ms: u64, session: u64, cause: Cause) -> Hold {
        let now = Nanos(ms * MS);
        Hold { session: SessionId(session), cause, since: now, until: now, ..Hold::default() }
    }

    fn reported(holds: &mut Holds) -> Vec<(Cause, u64, u64)> {
        let mut all = Vec::new();
        holds.drain(&mut |hold, _| {
            all.push((hold.cause, hold.since.0 / MS, hold.until.0 / MS));
            true
        });
        all
    }

    #[test]
    fn hold_is_reported_while_it_lasts_and_ends_when_it_was_last_seen() {
        let mut holds = Holds::new(1);
        holds.note(0, at(0, 1, Events), false);
        (1..=250).for_each(|ms| holds.review(Nanos(ms * MS), true));
        assert_eq!(reported(&mut holds), [(Events, 0, 100), (Events, 0, 200)]);
        holds.review(Nanos(900 * MS), false);
        assert_eq!(reported(&mut holds), [(Events, 0, 250)]);
        assert!(holds.is_idle());
    }

    #[test]
    fn only_a_lasting_change_of_the_cause_starts_another_hold() {
        let mut holds = Holds::new(1);
        for ms in 0..=200 {
            let cause = if ms % 10 == 0 || ms > 100 { Overload } else { Events };
            holds.note(0, at(ms, 1, cause), true);
            holds.review(Nanos(ms * MS), true);
        }
        assert_eq!(reported(&mut holds), [(Events, 0, 100), (Overload, 100, 200)]);
    }

    #[test]
    fn hold_spans_a_resend_but_neither_a_pause_nor_two_sessions() {
        let mut holds = Holds::new(1);
        holds.note(0, at(0, 1, Events), false);
        holds.expect_resend(0, Nanos(10 * MS));
        holds.review(Nanos(11 * MS), false);
        holds.note(0, at(30, 1, Events), false);
        holds.note(0, at(50, 1, Events), false);
        holds.note(0, at(60, 1, Events), true);
        holds.note(0, at(70, 2, Events), true);
        assert_eq!(reported(&mut holds), [(Events, 0, 10), (Events, 0, 30), (Events, 50, 60)]);
    }
}
