//! Runs several subjects interleaved (A B C A B C ...), so that changes in the machine's speed affect
//! all alike, and compares them round by round.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use quorate::cli::failure::Failure;
use quorate::io::clock::SystemClock;

use crate::distribution::{Distribution, PERCENTILES, Unit, ratio};
use crate::hiccups::Hiccups;
use crate::load::{Load, Outcome};
use crate::output::{Recorded, Round, When};
use crate::schedule::Schedule;
use crate::stages::Stages;
use crate::subject::{Clock, Subject, drive};

/// The load of each round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// Rounds of each subject.
    pub(crate) rounds: usize,
    /// Sends per second; `None` for a closed loop.
    pub(crate) rate: Option<NonZeroU64>,
    /// Unmeasured load at the start of a round, in nanoseconds.
    pub(crate) warm_up_ns: u64,
    /// The measured part of a round, in nanoseconds.
    pub(crate) measure_ns: u64,
}

/// All rounds of one subject.
pub(crate) struct Series {
    /// The subject's name.
    pub(crate) name: &'static str,
    /// In the order they ran.
    pub(crate) rounds: Vec<Outcome>,
    /// Additional data for each round.
    pub(crate) beside: Vec<Beside>,
}

/// Data about a round beyond its `Outcome`.
pub(crate) struct Beside {
    /// When it was measured.
    when: When,
    /// Host stalls on the same CPUs during the round.
    hiccups: Distribution,
    /// Per-stage latencies, if the subject provides them.
    stages: Option<Stages>,
}

/// Runs all rounds of all subjects, and monitors `cpus` for stalls. If stopped, returns the results so far.
pub(crate) fn run(
    subjects: &mut [Box<dyn Subject + '_>],
    plan: &Plan,
    cpus: &[usize],
    stop: &AtomicBool,
    mut on_outcome: impl FnMut(usize, &'static str, &Outcome),
) -> Result<Vec<Series>, Failure> {
    let new = |name| Series { name, rounds: Vec::new(), beside: Vec::new() };
    let mut all: Vec<Series> = subjects.iter().map(|subject| new(subject.name())).collect();
    'rounds: for round in 0..plan.rounds {
        for (subject, series) in subjects.iter_mut().zip(&mut all) {
            let result = turn(&mut **subject, plan, cpus, stop);
            // A node's exit explains more than the client's timeout.
            let result = result.map_err(|failure| subject.explain().err().unwrap_or(failure));
            subject.end();
            let stopped = stop.load(Ordering::Relaxed);
            match result {
                // Ctrl-C also reaches the subject's processes, so this error is only a consequence.
                Err(_) if stopped => {}
                Err(failure) => return Err(failure),
                Ok((outcome, beside)) => {
                    on_outcome(round, series.name, &outcome);
                    series.rounds.push(outcome);
                    series.beside.push(beside);
                }
            }
            if stopped {
                break 'rounds;
            }
        }
    }
    if all.iter().all(|series| series.response().count() == 0) && stop.load(Ordering::Relaxed) {
        return Err(Failure::interrupted());
    }
    Ok(all)
}

fn turn(
    subject: &mut dyn Subject,
    plan: &Plan,
    cpus: &[usize],
    stop: &AtomicBool,
) -> Result<(Outcome, Beside), Failure> {
    subject.begin()?;
    let hiccups = Hiccups::watch(cpus);
    let (begin, clock) = (SystemTime::now(), Clock::start());
    let warm = SystemClock.now().plus(plan.warm_up_ns);
    let outcome = drive(subject, plan.load(clock.now_ns()), clock, stop)?;
    let when = When {
        begin: begin + Duration::from_nanos(plan.warm_up_ns),
        lasted: Duration::from_nanos(clock.now_ns().saturating_sub(plan.warm_up_ns)),
    };
    let hiccups = hiccups.end();
    subject.verify()?;
    Ok((outcome, Beside { when, hiccups, stages: subject.stages(warm) }))
}

impl Plan {
    fn load(&self, start_ns: u64) -> Load {
        let duration_ns = self.warm_up_ns.saturating_add(self.measure_ns);
        let schedule = match self.rate {
            Some(rate) => Schedule::open(start_ns, rate, duration_ns),
            None => Schedule::closed(start_ns, duration_ns),
        };
        Load::new(schedule, start_ns.saturating_add(self.warm_up_ns))
    }
}

impl Series {
    /// Response times of all rounds.
    pub(crate) fn response(&self) -> Distribution {
        Distribution::merged(&self.by_round())
    }
    /// Service times of all rounds.
    pub(crate) fn service(&self) -> Distribution {
        let by_round: Vec<_> = self.rounds.iter().map(|outcome| &outcome.service).collect();
        Distribution::merged(&by_round)
    }
    /// The machine's hiccups in all rounds.
    pub(crate) fn hiccups(&self) -> Distribution {
        Distribution::merged(&self.beside.iter().map(|beside| &beside.hiccups).collect::<Vec<_>>())
    }
    /// Per-stage latencies of the rounds that have them.
    pub(crate) fn stages(&self) -> impl Iterator<Item = &Stages> {
        self.beside.iter().filter_map(|beside| beside.stages.as_ref())
    }
    /// The series for the run's files.
    pub(crate) fn recorded(&self, is_floor: bool) -> Recorded<'_> {
        let rounds = self.rounds.iter().zip(&self.beside);
        let rounds = rounds
            .map(|(outcome, beside)| Round { when: beside.when, distribution: &outcome.response });
        let (name, unit) = (self.name.to_owned(), Unit::Microseconds);
        Recorded { name, is_floor, unit, rounds: rounds.collect() }
    }
    /// Sums a counter over all rounds.
    pub(crate) fn sum(&self, count: impl Fn(&Outcome) -> u64) -> u64 {
        self.rounds.iter().map(count).sum()
    }
    /// Replies per second of sending time, over all rounds.
    pub(crate) fn per_second(&self) -> f64 {
        let seconds = self.sum(|outcome| outcome.sending_ns) as f64 / 1e9;
        if seconds > 0.0 { self.sum(|outcome| outcome.answered) as f64 / seconds } else { 0.0 }
    }
    fn by_round(&self) -> Vec<&Distribution> {
        self.rounds.iter().map(|outcome| &outcome.response).collect()
    }
}

/// [`ratio`] of every percentile of the response times.
pub(crate) fn ratios(subject: &Series, base: &Series) -> Vec<(&'static str, Option<f64>)> {
    let (subject, base) = (subject.by_round(), base.by_round());
    PERCENTILES.iter().map(|of| (of.key, ratio(&subject, &base, of))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subject::Sent;

    /// Answers everything at once, and logs when each subject begins and ends.
    struct Immediate<'a> {
        name: &'static str,
        waiting: Vec<u64>,
        log: &'a std::cell::RefCell<Vec<String>>,
    }

    impl Subject for Immediate<'_> {
        fn name(&self) -> &'static str {
            self.name
        }
        fn begin(&mut self) -> Result<(), Failure> {
            self.log.borrow_mut().push(format!("{}+", self.name));
            Ok(())
        }
        fn try_send(&mut self, number: u64) -> Result<Sent, Failure> {
            self.waiting.push(number);
            Ok(Sent::Yes)
        }
        fn poll(&mut self, answered: &mut dyn FnMut(u64)) -> Result<usize, Failure> {
            Ok(self.waiting.drain(..).map(answered).count())
        }
        fn idle(&mut self) {}
        fn end(&mut self) {
            self.log.borrow_mut().push(format!("{}-", self.name));
        }
    }

    #[test]
    fn subjects_take_turns_and_only_one_is_up_at_a_time() {
        let log = std::cell::RefCell::default();
        let new = |name| Immediate { name, waiting: Vec::new(), log: &log };
        let mut both: [Box<dyn Subject + '_>; 2] = [Box::new(new("a")), Box::new(new("b"))];
        let rate = NonZeroU64::new(10_000);
        let plan = Plan { rounds: 2, rate, warm_up_ns: 1_000_000, measure_ns: 4_000_000 };
        let stop = AtomicBool::new(false);
        let all = run(&mut both, &plan, &[], &stop, |_, _, _| ()).expect("nothing fails");
        assert_eq!(*log.borrow(), ["a+", "a-", "b+", "b-", "a+", "a-", "b+", "b-"]);
        for series in &all {
            assert_eq!(series.sum(|outcome| outcome.sent), 80);
            assert_eq!(series.response().count(), 80);
            assert_eq!(series.sum(|outcome| outcome.lost), 0);
            assert_eq!(series.recorded(false).rounds.len(), 2);
            assert!(series.hiccups().count() >= 2, "the machine was watched in each round");
        }
    }

    #[test]
    fn stopped_run_returns_partial_results() {
        let log = std::cell::RefCell::default();
        let new = |name| Immediate { name, waiting: Vec::new(), log: &log };
        let mut both: [Box<dyn Subject + '_>; 2] = [Box::new(new("a")), Box::new(new("b"))];
        let plan = Plan { rounds: 9, rate: None, warm_up_ns: 0, measure_ns: 1_000_000 };
        let stop = AtomicBool::new(false);
        let on_outcome = |round: usize, name: &'static str, _: &Outcome| {
            stop.store(round == 1 && name == "a", Ordering::Relaxed);
        };
        let all = run(&mut both, &plan, &[], &stop, on_outcome).expect("there is something");
        // The stop comes while the second round of "b" runs.
        assert_eq!(all.iter().map(|series| series.rounds.len()).collect::<Vec<_>>(), [2, 2]);
        assert_eq!(log.borrow().last().map(String::as_str), Some("b-"));

        let warming = Plan { warm_up_ns: 1_000_000_000, ..plan };
        let nothing = run(&mut both, &warming, &[], &AtomicBool::new(true), |_, _, _| ());
        assert!(nothing.is_err_and(|failure| failure.is_interruption()));
    }
}
