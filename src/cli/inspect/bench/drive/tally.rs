//! The schedule of one rate, and what became of each command. Times are nanoseconds since the start of the warm-up.
//!
//! Command `n` is due at `n / rate` and belongs to session `n % sessions`. A session answers in order, so two counters
//! per session identify every command, however large the backlog grows. A replay has a `Timetable` instead.

use std::collections::BTreeMap;

use quorate_base::types::Nanos;
use quorate_client::Outcome;

use super::link::Reply;
use crate::bench::distribution::Distribution;

/// Most histograms of one rate. Each covers at least a second.
const INTERVALS_MAX: u64 = 60;
/// Most samples by which a session's abandoned commands are recorded.
const ABANDONED_SAMPLES_MAX: u64 = 10_000;

/// The measured time has this many slices, of each of which the slowest command is kept.
const SLICES: u64 = 500;

/// When each command of a replay is due, and in which session.
#[derive(Default)]
pub(super) struct Timetable {
    due_ns: Vec<u64>,
    /// For each command, the next one of its session, or `u64::MAX`.
    next: Vec<u64>,
    /// The first and the last command of each session.
    sessions: Vec<[u64; 2]>,
}

impl Timetable {
    /// Adds a command. Sessions are numbered in the order of their first commands.
    pub(super) fn push(&mut self, due_ns: u64, session: usize) {
        let number = self.next.len() as u64;
        self.due_ns.push(due_ns.max(self.last_ns()));
        self.next.push(u64::MAX);
        match self.sessions.get_mut(session) {
            Some([_, last]) => self.next[std::mem::replace(last, number) as usize] = number,
            None => self.sessions.push([number; 2]),
        }
    }

    pub(super) fn last_ns(&self) -> u64 {
        self.due_ns.last().copied().unwrap_or(0)
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Slowest {
    /// The place of its session in the run.
    pub(super) session: usize,
    pub(super) due_ns: u64,
    pub(super) latency_ns: u64,
    /// 0 if it is unknown.
    pub(super) entry: u64,
}

/// A fixed rate and its duration. The limits of the flags keep their product within `u64`.
#[derive(Clone, Copy)]
pub struct Pace {
    /// Commands per second.
    pub rate: u64,
    pub warm_up_ns: u64,
    pub measure_ns: u64,
}

impl Pace {
    pub(super) const fn end_ns(self) -> u64 {
        self.warm_up_ns + self.measure_ns
    }

    pub(super) fn interval_ns(self) -> u64 {
        self.measure_ns.div_ceil(INTERVALS_MAX).max(Nanos::SECOND)
    }

    const fn due_ns(self, number: u64) -> u64 {
        number * Nanos::SECOND / self.rate
    }

    /// The number of commands that are due before `now_ns`.
    pub(super) fn due_before(self, now_ns: u64) -> u64 {
        (now_ns.min(self.end_ns()) * self.rate).div_ceil(Nanos::SECOND)
    }
}

/// What became of the commands that were due after the warm-up. Each is counted once.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Counts {
    pub(super) applied: u64,
    /// By rejection code.
    pub(super) rejected: BTreeMap<u16, u64>,
    /// Sent, but the result is unknown.
    pub(super) unanswered: u64,
    pub(super) unsent: u64,
}

/// The numbers of a session's first unanswered and first unsent command.
#[derive(Clone, Copy)]
struct Progress {
    unanswered: u64,
    unsent: u64,
}

pub(super) struct Tally {
    pub(super) pace: Pace,
    timetable: Option<Timetable>,
    sessions: Vec<Progress>,
    pub(super) slowest: Vec<Slowest>,
    pub(super) counts: Counts,
    /// Latencies, by the interval in which the command was due.
    pub(super) intervals: Vec<Distribution>,
    /// Replies that arrived during the measured time, whenever their commands were due.
    pub(super) replies: u64,
}

impl Tally {
    pub(super) fn new(pace: Pace, sessions: usize) -> Self {
        let progress = |first| Progress { unanswered: first, unsent: first };
        let intervals = pace.measure_ns.div_ceil(pace.interval_ns()) as usize;
        Self {
            pace,
            timetable: None,
            slowest: vec![Slowest::default(); SLICES as usize],
            sessions: (0..sessions as u64).map(progress).collect(),
            counts: Counts::default(),
            intervals: vec![Distribution::new(); intervals],
            replies: 0,
        }
    }

    /// Its rate is the average, which only names the result.
    pub(super) fn of_replay(timetable: Timetable, warm_up_ns: u64) -> Self {
        let end_ns = timetable.last_ns() + Nanos::MILLISECOND;
        let rate = (timetable.next.len() as u64 * Nanos::SECOND / end_ns).max(1);
        let pace = Pace { rate, warm_up_ns, measure_ns: end_ns.saturating_sub(warm_up_ns).max(1) };
        let progress = |&[first, _]: &[u64; 2]| Progress { unanswered: first, unsent: first };
        let sessions = timetable.sessions.iter().map(progress).collect();
        Self { sessions, timetable: Some(timetable), ..Self::new(pace, 0) }
    }

    fn due_ns(&self, number: u64) -> u64 {
        match &self.timetable {
            Some(timetable) => timetable.due_ns.get(number as usize).copied().unwrap_or(u64::MAX),
            None => self.pace.due_ns(number),
        }
    }

    fn due_before(&self, now_ns: u64) -> u64 {
        match &self.timetable {
            Some(timetable) => timetable.due_ns.partition_point(|due_ns| *due_ns < now_ns) as u64,
            None => self.pace.due_before(now_ns),
        }
    }

    /// The next command of the same session.
    fn after(&self, number: u64) -> u64 {
        match &self.timetable {
            Some(timetable) => timetable.next[number as usize],
            None => number + self.sessions.len() as u64,
        }
    }

    /// Offers the numbers and times of a session's due commands to `send`, until it refuses one. Returns whether it took any.
    pub(super) fn send_due(
        &mut self,
        session: usize,
        now_ns: u64,
        mut send: impl FnMut(u64, u64) -> bool,
    ) -> bool {
        let due = self.due_before(now_ns);
        let mut next = self.sessions[session].unsent;
        while next < due && send(next, self.due_ns(next)) {
            next = self.after(next);
        }
        std::mem::replace(&mut self.sessions[session].unsent, next) < next
    }

    /// Records the outcome of a session's oldest command.
    pub(super) fn answer(&mut self, session: usize, reply: Reply, now_ns: u64) {
        let Reply { outcome, entry, .. } = reply;
        let number = self.sessions[session].unanswered;
        self.sessions[session].unanswered = self.after(number);
        // A recording may end in a burst, whose replies cannot arrive before that end.
        let grace_ns = if self.timetable.is_some() { Nanos::SECOND } else { 0 };
        let is_timely = (self.pace.warm_up_ns..self.pace.end_ns() + grace_ns).contains(&now_ns);
        self.replies += u64::from(is_timely && outcome != Outcome::Unknown);
        if self.record(session, number, 1, entry, now_ns) {
            *match outcome {
                Outcome::Applied => &mut self.counts.applied,
                Outcome::Rejected { code } => self.counts.rejected.entry(code).or_default(),
                Outcome::Forgotten | Outcome::TooLong | Outcome::Unknown => {
                    &mut self.counts.unanswered
                }
            } += 1;
        }
    }

    /// When the oldest command without an answer is due; `None` once all are answered.
    pub(super) fn oldest_ns(&self) -> Option<u64> {
        let oldest = self.sessions.iter().map(|session| session.unanswered).min()?;
        Some(self.due_ns(oldest)).filter(|due_ns| *due_ns < self.pace.end_ns())
    }

    /// Ends the run. Commands that are still waiting enter the latencies with their wait so far, because leaving them
    /// out would make a stalled cluster look fast.
    pub(super) fn finish(&mut self, now_ns: u64) {
        if self.timetable.is_some() {
            return self.finish_replay(now_ns);
        }
        let [first, due] = [self.pace.warm_up_ns, now_ns].map(|ns| self.pace.due_before(ns));
        let stride = self.sessions.len() as u64;
        let between = |from: u64, to: u64| to.saturating_sub(from).div_ceil(stride);
        for (session, progress) in std::mem::take(&mut self.sessions).into_iter().enumerate() {
            let Progress { unanswered, unsent } = progress;
            let oldest = unanswered + between(unanswered, first) * stride;
            let (waiting, sent) = (between(oldest, due), between(oldest, unsent));
            self.counts.unanswered += sent;
            self.counts.unsent += waiting - sent;
            let step = waiting.div_ceil(ABANDONED_SAMPLES_MAX).max(1);
            for index in (0..waiting).step_by(step as usize) {
                self.record(session, oldest + index * stride, step.min(waiting - index), 0, now_ns);
            }
        }
    }

    fn finish_replay(&mut self, now_ns: u64) {
        for (session, progress) in std::mem::take(&mut self.sessions).into_iter().enumerate() {
            let Progress { unanswered: mut number, unsent } = progress;
            while self.due_ns(number) < now_ns {
                let is_measured = self.record(session, number, 1, 0, now_ns);
                self.counts.unanswered += u64::from(is_measured && number < unsent);
                self.counts.unsent += u64::from(is_measured && number >= unsent);
                number = self.after(number);
            }
        }
    }

    /// Records a command's wait `count` times. Returns `false` instead if it is part of the warm-up.
    fn record(&mut self, session: usize, number: u64, count: u64, entry: u64, now_ns: u64) -> bool {
        let due_ns = self.due_ns(number);
        let Some(offset_ns) = due_ns.checked_sub(self.pace.warm_up_ns) else { return false };
        let interval = &mut self.intervals[(offset_ns / self.pace.interval_ns()) as usize];
        let latency_ns = now_ns - due_ns;
        interval.record_many_ns(latency_ns, count);
        let slowest = &mut self.slowest[(offset_ns * SLICES / self.pace.measure_ns) as usize];
        if latency_ns > slowest.latency_ns {
            *slowest = Slowest { session, due_ns, latency_ns, entry };
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::distribution::PERCENTILES;
    use crate::bench::limits::RATE_MAX;

    const MS: u64 = Nanos::MILLISECOND;
    const PACE: Pace = Pace { rate: 1_000, warm_up_ns: 100 * MS, measure_ns: 1_000 * MS };

    fn median_ms(tally: &Tally) -> u64 {
        tally.intervals[0].at_ns(&PERCENTILES[0]).unwrap() / MS
    }

    #[test]
    fn refused_commands_keep_their_scheduled_time() {
        let mut tally = Tally::new(PACE, 1);
        assert!(!tally.send_due(0, 500 * MS, |_, _| false));
        assert!(tally.send_due(0, 1_200 * MS, |_, _| true));
        while tally.oldest_ns().is_some() {
            tally.answer(0, Outcome::Applied.into(), 1_200 * MS);
        }
        tally.finish(1_200 * MS);
        assert_eq!(tally.counts, Counts { applied: 1_000, ..Counts::default() });
        assert_eq!((median_ms(&tally), tally.replies), (600, 0));
    }

    #[test]
    fn abandoned_commands_count_with_their_wait_so_far() {
        let mut tally = Tally::new(PACE, 3);
        for session in 0..3 {
            tally.send_due(session, 300 * MS, |number, _| number < 150);
        }
        tally.finish(500 * MS);
        assert_eq!(tally.counts, Counts { unanswered: 50, unsent: 350, ..Counts::default() });
        assert_eq!((tally.intervals[0].count(), median_ms(&tally)), (400, 200));
    }

    #[test]
    fn largest_schedule_is_counted_without_overflow() {
        let pace = Pace { rate: RATE_MAX, warm_up_ns: 60_000 * MS, measure_ns: 600_000 * MS };
        let mut tally = Tally::new(pace, 2);
        tally.finish(u64::MAX);
        assert_eq!(tally.intervals.iter().map(Distribution::count).sum::<u64>(), 600 * RATE_MAX);
    }

    #[test]
    fn replay_keeps_the_time_and_the_session_of_each_command() {
        let mut timetable = Timetable::default();
        for (ms, session) in [(0, 0), (1, 1), (2, 0), (500, 0), (900, 1)] {
            timetable.push(ms * MS, session);
        }
        let mut tally = Tally::of_replay(timetable, 0);
        let mut sent = Vec::new();
        tally.send_due(0, 400 * MS, |number, due_ns| {
            sent.push((number, due_ns));
            true
        });
        assert_eq!(sent, [(0, 0), (2, 2 * MS)]);
        tally.answer(0, Reply { entry: 7, ..Outcome::Applied.into() }, 450 * MS);
        assert_eq!((tally.slowest[0].latency_ns, tally.slowest[0].entry), (450 * MS, 7));
        tally.finish(600 * MS);
        assert_eq!(
            tally.counts,
            Counts { applied: 1, unanswered: 1, unsent: 2, ..Counts::default() }
        );
    }
}
