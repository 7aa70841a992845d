//! Bookkeeping for one round: sends, replies and latencies. The caller passes in the time.

use std::collections::VecDeque;

use crate::distribution::Distribution;
use crate::schedule::Schedule;

/// A send without a reply counts as lost after this time.
pub(crate) const REPLY_TIMEOUT_NS: u64 = 1_000_000_000;
/// Most sends in flight. A session allows this many, and the baselines' receive buffers hold them all.
pub(crate) const UNANSWERED_MAX: usize = 256;

/// The results of a round.
#[derive(Clone)]
pub(crate) struct Outcome {
    /// Response time: from the intended send time to the reply, as a caller would see it.
    pub(crate) response: Distribution,
    /// Service time: from the actual send to the reply.
    pub(crate) service: Distribution,
    /// Sends after the warm-up.
    pub(crate) sent: u64,
    /// Replies to those sends.
    pub(crate) answered: u64,
    /// Sends, including the warm-up, that were not accepted or not answered in time.
    pub(crate) lost: u64,
    /// Duplicate, late or unknown replies.
    pub(crate) unexpected: u64,
    /// Send attempts that were refused by back pressure and retried.
    pub(crate) refused: u64,
    /// From the end of the warm-up to the last send, in nanoseconds.
    pub(crate) sending_ns: u64,
}

/// A round in progress. Sends are numbered from 0.
pub(crate) struct Load {
    schedule: Schedule,
    /// Samples intended before this are not counted.
    warm_until_ns: u64,
    /// Sends from `first` on; the front one is always unanswered.
    flights: VecDeque<Flight>,
    first: u64,
    unanswered: usize,
    /// Taken from the schedule, not yet accepted by the system.
    waiting: Option<u64>,
    outcome: Outcome,
}

struct Flight {
    intended_ns: u64,
    sent_ns: u64,
    answered: bool,
}

impl Load {
    /// A round that follows `schedule`, and measures the sends intended at or after `warm_until_ns`.
    pub(crate) fn new(schedule: Schedule, warm_until_ns: u64) -> Self {
        let outcome = Outcome {
            response: Distribution::new(),
            service: Distribution::new(),
            sent: 0,
            answered: 0,
            lost: 0,
            unexpected: 0,
            refused: 0,
            sending_ns: 0,
        };
        Self {
            schedule,
            warm_until_ns,
            flights: VecDeque::with_capacity(4 * UNANSWERED_MAX),
            first: 0,
            unanswered: 0,
            waiting: None,
            outcome,
        }
    }

    /// The number to send now, if one is due. Follow with [`Load::sent`] or [`Load::refused`].
    pub(crate) fn next(&mut self, now_ns: u64) -> Option<u64> {
        if self.unanswered >= UNANSWERED_MAX {
            return None;
        }
        if self.waiting.is_none() {
            self.waiting = self.schedule.due(now_ns, self.unanswered);
        }
        self.waiting.map(|_| self.first + self.flights.len() as u64)
    }

    /// Records that the number from [`Load::next`] was sent at `sent_ns`.
    pub(crate) fn sent(&mut self, sent_ns: u64) {
        let intended_ns = self.waiting.take().expect("`next` gave a number");
        self.unanswered += 1;
        self.flights.push_back(Flight { intended_ns, sent_ns, answered: false });
        if intended_ns >= self.warm_until_ns {
            self.outcome.sent += 1;
            self.outcome.sending_ns = sent_ns.saturating_sub(self.warm_until_ns);
        }
    }

    /// Records a refused send. It stays due, and keeps its intended time.
    pub(crate) fn refused(&mut self) {
        self.outcome.refused += 1;
    }

    /// Records the reply to send `number`.
    pub(crate) fn answered(&mut self, number: u64, now_ns: u64) {
        let flight = number
            .checked_sub(self.first)
            .and_then(|index| self.flights.get_mut(usize::try_from(index).ok()?))
            .filter(|flight| !flight.answered);
        let Some(flight) = flight else {
            self.outcome.unexpected += 1;
            return;
        };
        flight.answered = true;
        self.unanswered -= 1;
        if flight.intended_ns >= self.warm_until_ns {
            self.outcome.answered += 1;
            self.outcome.response.record_ns(now_ns.saturating_sub(flight.intended_ns));
            self.outcome.service.record_ns(now_ns.saturating_sub(flight.sent_ns));
        }
        self.forget_answered();
    }

    /// Counts sends as lost that have waited too long for a reply or for acceptance. It is cheap.
    pub(crate) fn expire(&mut self, now_ns: u64) {
        if self.waiting.is_some() && self.schedule.is_past(now_ns) {
            self.waiting = None;
            self.outcome.lost += 1;
        }
        while let Some(flight) = self.flights.front()
            && now_ns.saturating_sub(flight.sent_ns) >= REPLY_TIMEOUT_NS
        {
            self.flights.pop_front();
            self.first += 1;
            self.unanswered -= 1;
            self.outcome.lost += 1;
            self.forget_answered();
        }
    }

    /// Whether the schedule has ended and every send is answered or lost.
    pub(crate) fn is_over(&self, now_ns: u64) -> bool {
        self.unanswered == 0 && self.waiting.is_none() && self.schedule.is_over(now_ns)
    }

    pub(crate) fn finish(self) -> Outcome {
        self.outcome
    }

    fn forget_answered(&mut self) {
        while self.flights.front().is_some_and(|flight| flight.answered) {
            self.flights.pop_front();
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;

    const MS: u64 = 1_000_000;

    fn open(per_second: u64, duration_ns: u64, warm_until_ns: u64) -> Load {
        let rate = NonZeroU64::new(per_second).expect("not zero");
        Load::new(Schedule::open(0, rate, duration_ns), warm_until_ns)
    }

    fn only(distribution: &Distribution) -> u64 {
        assert_eq!(distribution.count(), 1);
        distribution.max_ns().expect("one sample")
    }

    #[test]
    fn response_counts_from_the_intended_time_and_service_from_the_send() {
        let mut load = open(1_000, MS, 0);
        assert_eq!(load.next(3 * MS), Some(0));
        load.sent(3 * MS);
        load.answered(0, 5 * MS);
        assert!(load.is_over(5 * MS));
        let outcome = load.finish();
        assert!(only(&outcome.response).abs_diff(5 * MS) < MS / 100);
        assert!(only(&outcome.service).abs_diff(2 * MS) < MS / 100);
    }

    #[test]
    fn a_system_that_stalls_is_charged_for_every_send_it_held_up() {
        // 100 sends, 1 ms apart. The system accepts nothing for 100 ms, then answers all at once.
        let mut load = open(1_000, 100 * MS, 0);
        assert_eq!(load.next(0), Some(0));
        load.refused();
        let mut number = 0;
        while let Some(next) = load.next(100 * MS) {
            assert_eq!(next, number);
            load.sent(100 * MS);
            load.answered(next, 100 * MS);
            number += 1;
        }
        let outcome = load.finish();
        assert_eq!((outcome.sent, outcome.answered, outcome.refused), (100, 100, 1));
        let median = outcome.response.at_ns(&crate::distribution::PERCENTILES[0]);
        assert!(median.expect("enough samples").abs_diff(51 * MS) < MS);
        assert!(outcome.service.max_ns().expect("samples") <= 1);
    }

    #[test]
    fn warm_up_is_not_counted() {
        let mut load = open(1_000, 10 * MS, 4 * MS);
        for now in (0..10).map(|n| n * MS) {
            let number = load.next(now).expect("due");
            load.sent(now);
            load.answered(number, now + 1_000);
        }
        let outcome = load.finish();
        assert_eq!((outcome.sent, outcome.answered), (6, 6));
        assert_eq!(outcome.response.count(), 6);
        assert_eq!(outcome.sending_ns, 5 * MS);
    }

    #[test]
    fn lost_replies_are_counted_apart_from_unexpected_ones() {
        let mut load = open(1_000, 3 * MS, 0);
        for now in (0..3).map(|n| n * MS) {
            load.next(now).expect("due");
            load.sent(now);
        }
        load.answered(1, 3 * MS);
        load.answered(1, 3 * MS);
        load.answered(77, 3 * MS);
        load.expire(REPLY_TIMEOUT_NS - 1);
        assert!(!load.is_over(REPLY_TIMEOUT_NS));
        load.expire(REPLY_TIMEOUT_NS + 2 * MS);
        assert!(load.is_over(REPLY_TIMEOUT_NS + 2 * MS));
        let outcome = load.finish();
        assert_eq!((outcome.sent, outcome.answered), (3, 1));
        assert_eq!((outcome.lost, outcome.unexpected), (2, 2));
    }

    #[test]
    fn round_ends_even_if_every_send_is_refused() {
        let mut load = open(1_000, 10 * MS, 0);
        let end_ns = 10 * MS + REPLY_TIMEOUT_NS;
        for now_ns in [0, 5 * MS, end_ns - 1] {
            assert_eq!(load.next(now_ns), Some(0));
            load.refused();
            load.expire(now_ns);
        }
        assert!(!load.is_over(end_ns - 1));
        load.expire(end_ns);
        assert!(load.is_over(end_ns));
        let outcome = load.finish();
        assert_eq!((outcome.sent, outcome.lost, outcome.refused), (0, 1, 3));
    }

    #[test]
    fn the_window_holds_sends_back_but_not_their_intended_times() {
        let mut load = open(1_000_000, MS, 0);
        while load.next(MS).is_some() {
            load.sent(MS);
        }
        assert_eq!(load.unanswered, UNANSWERED_MAX);
        load.answered(0, 2 * MS);
        assert_eq!(load.next(2 * MS), Some(UNANSWERED_MAX as u64));
        load.sent(2 * MS);
        load.answered(UNANSWERED_MAX as u64, 2 * MS);
        let longest = load.finish().response.max_ns().expect("two samples");
        assert!(longest.abs_diff(2 * MS) < MS / 100, "number 0 was intended at 0");
    }

    #[test]
    fn replies_long_after_a_lost_one_are_matched() {
        let mut load = open(1_000, 600 * MS, 0);
        for n in 0..600 {
            let number = load.next(n * MS).expect("due");
            load.sent(n * MS);
            if number != 0 {
                load.answered(number, n * MS + 1);
            }
        }
        load.expire(2 * REPLY_TIMEOUT_NS);
        let outcome = load.finish();
        assert_eq!((outcome.answered, outcome.lost, outcome.unexpected), (599, 1, 0));
    }
}
