//! Decides which call is made next.
//!
//! The calls with one ordering key form a *lane*.
//!
//! # Invariants
//!
//! * A lane has at most one call under way, even across rounds of delivery.
//! * A call starts only after the earlier calls of its lane have finished.
//! * A call that waits for its next attempt occupies no worker.
//! * A held call does not start, and so neither do the later calls of its lane.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_base::limits::CALLS_MAX;
use quorate_base::link::outlet::{Delivery, EventKey, ServiceEvent};
use quorate_base::types::Nanos;

/// An unfinished call.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) lane: u64,
    pub(super) delivery: Delivery,
    pub(super) event: ServiceEvent,
    pub(super) attempts: u32,
    pub(super) is_held: bool,
    /// The command that the call has produced, if the log has not taken it yet.
    pub(super) result: Option<Vec<u8>>,
    /// The error of the last attempt, once no further one may be made.
    pub(super) failure: Option<String>,
}

impl Job {
    /// A service may give one key to several events, and a recovery may reuse a number.
    fn identity(&self) -> (u64, EventKey) {
        (self.event.number(), self.event.key())
    }

    pub(super) const fn new(lane: u64, delivery: Delivery, event: &ServiceEvent) -> Self {
        Self {
            lane,
            delivery,
            event: *event,
            attempts: 0,
            is_held: false,
            result: None,
            failure: None,
        }
    }
}

/// How a worker's turn with a job ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// The job is finished, or a later round will bring it again.
    Done,
    /// It is finished, but a later round may already have brought it again.
    DoneLate,
    RetryAt(Nanos),
}

#[derive(Debug, Default)]
struct Lane {
    waiting: VecDeque<Job>,
    is_busy: bool,
}

/// It holds the events of one round, so the service's event queue bounds its size.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    round: u64,
    lanes: BTreeMap<u64, Lane>,
    /// The lanes whose first job may start, by its event number.
    ready: BTreeMap<u64, u64>,
    /// The lanes whose first job waits for a time.
    delayed: BTreeSet<(Nanos, u64)>,
    /// The newest jobs that ended with [`End::DoneLate`].
    done_late: VecDeque<(u64, EventKey)>,
}

impl Schedule {
    pub(super) fn add(&mut self, job: Job) {
        if job.delivery.round() != self.round {
            self.round = job.delivery.round();
            self.ready.clear();
            self.delayed.clear();
            self.lanes.retain(|_, lane| {
                lane.waiting.clear();
                lane.is_busy
            });
        }
        if self.done_late.contains(&job.identity()) {
            return;
        }
        let lane = self.lanes.entry(job.lane).or_default();
        if lane.waiting.is_empty() && !lane.is_busy && !job.is_held {
            self.ready.insert(job.event.number(), job.lane);
        }
        lane.waiting.push_back(job);
    }

    /// Returns the oldest job that may start. The caller passes it back to [`Schedule::end`].
    pub(super) fn start(&mut self, now: Nanos) -> Option<Job> {
        while let Some(&(at, id)) = self.delayed.first()
            && at <= now
        {
            self.delayed.pop_first();
            self.release(id);
        }
        let lane = self.lanes.get_mut(&self.ready.pop_first()?.1)?;
        lane.is_busy = true;
        lane.waiting.pop_front()
    }

    pub(super) fn end(&mut self, job: Job, end: End) {
        let id = job.lane;
        let key = job.identity();
        let lane = self.lanes.entry(id).or_default();
        lane.is_busy = false;
        match end {
            End::RetryAt(at) if job.delivery.round() == self.round => {
                lane.waiting.push_front(job);
                self.delayed.insert((at, id));
                return;
            }
            End::DoneLate => {
                lane.waiting.retain(|again| again.identity() != key);
                self.done_late.truncate(CALLS_MAX - 1);
                self.done_late.push_front(key);
            }
            End::Done | End::RetryAt(_) => {}
        }
        self.release(id);
    }

    /// Lets the first job of a lane start.
    fn release(&mut self, id: u64) {
        match self.lanes.get(&id).and_then(|lane| lane.waiting.front()) {
            Some(job) if job.is_held => {}
            Some(job) => _ = self.ready.insert(job.event.number(), id),
            None => _ = self.lanes.remove(&id),
        }
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// When the next delayed job may start.
    pub(super) fn deadline(&self) -> Option<Nanos> {
        self.delayed.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use quorate_base::link::outlet;

    fn add(schedule: &mut Schedule, round: u64, jobs: &[(u64, u64)]) {
        let (sender, receiver) = outlet();
        for &(number, lane) in jobs {
            sender.hand_out(round, EventKey::new(1, number), b"", false);
            let (delivery, event) = receiver.receive(Duration::ZERO).unwrap();
            schedule.add(Job::new(lane, delivery, &event));
        }
    }

    fn start<const N: usize>(schedule: &mut Schedule, now: u64, numbers: [u64; N]) -> [Job; N] {
        let jobs: Vec<_> = std::iter::from_fn(|| schedule.start(Nanos(now))).collect();
        assert_eq!(jobs.iter().map(|job| job.event.number()).collect::<Vec<_>>(), numbers);
        jobs.try_into().unwrap()
    }

    #[test]
    fn failing_call_holds_back_only_its_own_lane() {
        let schedule = &mut Schedule::default();
        add(schedule, 0, &[(1, 7), (2, 7), (3, 8), (4, 8)]);
        let [first, third] = start(schedule, 0, [1, 3]);
        schedule.end(first, End::RetryAt(Nanos(10)));
        schedule.end(third, End::Done);
        add(schedule, 0, &[(5, 7)]);
        start(schedule, 9, [4]);
        let [first] = start(schedule, 10, [1]);
        schedule.end(first, End::Done);
        start(schedule, 10, [2]);
    }

    #[test]
    fn call_that_outlasts_its_round_is_neither_overtaken_nor_repeated() {
        let schedule = &mut Schedule::default();
        add(schedule, 0, &[(1, 7), (2, 8), (3, 9), (4, 7)]);
        let [first, second, third] = start(schedule, 0, [1, 2, 3]);
        schedule.end(second, End::DoneLate);
        add(schedule, 1, &[(1, 7), (2, 8), (3, 9), (4, 7)]);
        start(schedule, 0, []);
        schedule.end(first, End::DoneLate);
        schedule.end(third, End::RetryAt(Nanos(10)));
        for job in start(schedule, 0, [3, 4]) {
            schedule.end(job, End::Done);
        }
        assert!(schedule.lanes.is_empty());
    }
}
