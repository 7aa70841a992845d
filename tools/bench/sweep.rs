//! `sweep`: latency at increasing rates until the cluster saturates, and the knee of that curve.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate::cli::failure::Failure;
use quorate::io::process::cpu::pin_thread;
use quorate::limits::COMMAND_BYTES_MAX;
use serde_json::{Map, Value, json};

use crate::commit::Commit;
use crate::distribution::{Distribution, PERCENTILES, Percentile, Unit};
use crate::environment::Environment;
use crate::floor::Cpus;
use crate::group::GroupSettings;
use crate::output::Recorded;
use crate::report::missed_rate;
use crate::rounds::{Plan, Series, run as measure};
use crate::settings::{GroupArgs, RATE_MAX, TurnArgs, distinct, within};
use crate::subject::Subject;

const UNIT: Unit = Unit::Microseconds;
const P99: &Percentile = &PERCENTILES[2];

#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("rounds", |arg| arg.default_value("3")), mut_arg("seconds", |arg| arg.default_value("1")))]
#[command(after_help = "\
Examples:
  quorate-bench sweep
  quorate-bench sweep --payloads 32,288,1344 --out ladder")]
pub(crate) struct SweepArgs {
    /// Commands per second to try, from the lowest, until the cluster cannot keep up
    #[arg(long, value_delimiter = ',', default_values_t = [
        1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000])]
    rates: Vec<u64>,
    /// Command sizes in bytes; each is measured at every rate
    #[arg(long, value_delimiter = ',', default_values_t = [32])]
    payloads: Vec<usize>,
    #[command(flatten)]
    turns: TurnArgs,
    #[command(flatten)]
    group: GroupArgs,
}

/// Runs the subcommand. Returns whether the run is valid.
pub(crate) fn run(args: &SweepArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    args.check()?;
    args.turns.output.prepare()?;
    let cpus = args.turns.cpus()?;
    let group = args.group.settings(args.turns.nodes, &cpus)?;
    let environment = Environment::read();
    if let Some(first) = cpus.first() {
        pin_thread(*first).map_err(Failure::failed)?;
    }
    println!("quorate-bench sweep: {}", args.turns.to_text("open loop", &cpus));
    println!("{}\n{}", args.group.to_text(), environment.to_text());
    let mut ladders = Vec::new();
    for payload in &args.payloads {
        let ladder = climb(args, *payload, &group, &cpus, stop)?;
        if ladder.is_empty() {
            break;
        }
        ladders.push(ladder);
    }
    if ladders.is_empty() {
        return Err(Failure::interrupted());
    }
    let validity = group.fleet.validity(&environment, stop);
    let reaches: Vec<_> = ladders.iter().flat_map(|ladder| Reach::of_all(ladder)).collect();
    for reach in &reaches {
        println!("{}", reach.to_text());
    }
    print!("{}", validity.to_text());

    let rungs: Vec<_> = ladders.iter().flatten().collect();
    let mut report = Map::new();
    report.insert("verb".to_owned(), json!("sweep"));
    validity.insert(&mut report);
    report.insert("reach".to_owned(), reaches.iter().map(Reach::to_json).collect());
    report.insert("ladder".to_owned(), rungs.iter().flat_map(|rung| rung.to_json()).collect());
    let mut settings = args.turns.to_json(&cpus);
    args.group.insert(&mut settings);
    report.insert("settings".to_owned(), Value::Object(settings));
    report.insert("environment".to_owned(), environment.to_json());
    let recorded: Vec<_> = rungs.iter().flat_map(|rung| rung.recorded()).collect();
    args.turns.output.give(report, &recorded)?;
    Ok(validity.is_valid())
}

impl SweepArgs {
    fn check(&self) -> Result<(), Failure> {
        distinct("--payloads", &self.payloads)?;
        distinct("--rates", &self.rates)?;
        for payload in &self.payloads {
            within("--payloads", *payload as u64, 0, COMMAND_BYTES_MAX as u64)?;
        }
        for rate in &self.rates {
            within("--rates", *rate, 1, RATE_MAX)?;
            let plan = self.turns.plan(*rate)?;
            let samples = plan.measure_ns as f64 / 1e9 * plan.rounds as f64 * *rate as f64;
            if samples < P99.samples_min as f64 {
                return Err(Failure::usage(format!(
                    "--rates {rate}: only {samples:.0} samples, but p99 needs {}; increase \
                     --rounds or --seconds",
                    P99.samples_min
                )));
            }
        }
        Ok(())
    }
}

/// Measures increasing rates, up to the first that the cluster cannot sustain. If stopped, returns the
/// rates that were completed.
fn climb(
    args: &SweepArgs,
    payload: usize,
    group: &GroupSettings,
    cpus: &Cpus,
    stop: &AtomicBool,
) -> Result<Vec<Rung>, Failure> {
    let skeleton = args.turns.skeleton(payload, cpus);
    let commit = Commit::new(group.clone(), payload);
    let mut subjects: [Box<dyn Subject>; 2] = [Box::new(commit), Box::new(skeleton)];
    let mut rates = args.rates.clone();
    rates.sort_unstable();
    println!("{}", heading(&format!("{payload}-byte commands, us"), &subjects));
    let mut ladder = Vec::new();
    for rate in rates {
        let plan = args.turns.plan(rate)?;
        let all = match measure(&mut subjects, &plan, cpus, stop, |_, _, _| ()) {
            Err(failure) if failure.is_interruption() => break,
            all => all?,
        };
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let rung =
            Rung { payload, rate, all: all.into_iter().map(|one| Load::of(one, &plan)).collect() };
        println!("{}", rung.to_text());
        let keeps_up =
            rung.all.iter().any(|load| load.series.name == Commit::NAME && load.keeps_up);
        ladder.push(rung);
        if !keeps_up {
            break;
        }
    }
    Ok(ladder)
}

fn heading(what: &str, subjects: &[Box<dyn Subject>]) -> String {
    let columns = subjects.iter().map(|subject| {
        let first = format!("{} /s", subject.name());
        format!("{first:>14}{:>9}{:>9}{:>9}", "p50", "p99", "p99.9")
    });
    format!("{what:<24}{}", columns.collect::<String>())
}

/// One step of the sweep: the results for one rate and command size.
struct Rung {
    payload: usize,
    rate: u64,
    all: Vec<Load>,
}

/// One subject at that rate.
struct Load {
    series: Series,
    response: Distribution,
    /// In most rounds, the rate was reached and no reply lost. Otherwise latencies only reflect the
    /// round's length.
    keeps_up: bool,
}

impl Load {
    fn of(series: Series, plan: &Plan) -> Self {
        let failed = series.rounds.iter().filter(|outcome| {
            outcome.lost > 0 || outcome.answered == 0 || missed_rate(outcome, plan).is_some()
        });
        let keeps_up = 2 * failed.count() < series.rounds.len();
        Self { response: series.response(), series, keeps_up }
    }

    fn at_ns(&self, percentile: &Percentile) -> Option<u64> {
        self.response.at_ns(percentile).filter(|_| self.keeps_up)
    }
}

impl Rung {
    fn to_text(&self) -> String {
        let columns = self.all.iter().map(|load| {
            let shown = [0, 2, 3].map(|place| UNIT.to_text(load.at_ns(&PERCENTILES[place])));
            let [p50, p99, p99_9] = shown;
            format!("{:>14.0} {p50:>8} {p99:>8} {p99_9:>8}", load.series.per_second())
        });
        format!("{:<24}{}", format!("  {} /s", self.rate), columns.collect::<String>())
    }

    fn to_json(&self) -> Vec<Value> {
        let load = |load: &Load| {
            json!({
                "name": self.name(load),
                "subject": load.series.name,
                "payload_bytes": self.payload,
                "rate_per_second": self.rate,
                "answered_per_second": load.series.per_second().round(),
                "keeps_up": load.keeps_up,
                "us": load.response.to_json(UNIT),
            })
        };
        self.all.iter().map(load).collect()
    }

    fn name(&self, load: &Load) -> String {
        format!("{}_{}_{}", load.series.name, self.payload, self.rate)
    }

    /// The series for the run's files. Only sustained rates are comparable, so the others are omitted.
    fn recorded(&self) -> Vec<Recorded<'_>> {
        let loads = self.all.iter().filter(|load| load.keeps_up);
        let recorded = loads.map(|load| {
            let one = load.series.recorded(load.series.name != Commit::NAME);
            Recorded { name: self.name(load), ..one }
        });
        recorded.collect()
    }
}

/// The summary of a sweep for one subject and command size.
#[derive(Clone, PartialEq, Debug)]
struct Reach {
    subject: &'static str,
    payload: usize,
    knee: Option<u64>,
    /// The highest rate that it sustained.
    highest: Option<u64>,
    /// Its highest reply rate under overload; `None` if it never saturated.
    most: Option<f64>,
}

impl Reach {
    fn of_all(ladder: &[Rung]) -> Vec<Self> {
        let subjects = ladder.first().map_or(0, |rung| rung.all.len());
        (0..subjects).map(|place| Self::of(ladder, place)).collect()
    }

    /// Summarises the subject at index `place`. Knee and highest rate consider only the rates below
    /// the first that it failed to sustain.
    fn of(ladder: &[Rung], place: usize) -> Self {
        let loads = || ladder.iter().map(|rung| (rung.rate, &rung.all[place]));
        let kept: Vec<_> = loads().take_while(|(_, load)| load.keeps_up).collect();
        let p99 = kept.iter().filter_map(|(rate, load)| Some((*rate, load.at_ns(P99)?)));
        let failed = loads().filter(|(_, load)| !load.keeps_up);
        let most = failed.map(|(_, load)| load.series.per_second().round()).reduce(f64::max);
        let highest = kept.last().map(|(rate, _)| *rate);
        Self {
            subject: ladder[0].all[place].series.name,
            payload: ladder[0].payload,
            // If the best rate is the last one and nothing saturated, the knee may lie beyond the sweep.
            knee: knee(p99).filter(|rate| most.is_some() || Some(*rate) != highest),
            highest,
            most,
        }
    }

    fn to_text(&self) -> String {
        let Self { subject, payload, knee, highest, most } = self;
        let knee =
            knee.map_or_else(|| "no knee found".to_owned(), |rate| format!("knee at {rate} /s"));
        let highest = highest.map_or_else(
            || "sustains none of the rates".to_owned(),
            |rate| format!("sustains {rate} /s"),
        );
        let most = most
            .map_or_else(|| "not saturated".to_owned(), |rate| format!("saturates at {rate} /s"));
        format!("{subject}, {payload} bytes: {knee}; {highest}; {most}")
    }

    fn to_json(&self) -> Value {
        json!({
            "subject": self.subject,
            "payload_bytes": self.payload,
            "knee_per_second": self.knee,
            "highest_per_second": self.highest,
            "most_per_second": self.most,
        })
    }
}

/// The rate that maximises rate divided by p99. Below it latency grows more slowly than the rate, and
/// above it faster.
fn knee(p99_ns: impl Iterator<Item = (u64, u64)>) -> Option<u64> {
    let power = |(rate, ns): (u64, u64)| (rate, rate as f64 / ns.max(1) as f64);
    let best = p99_ns.map(power).max_by(|one, other| one.1.total_cmp(&other.1));
    best.map(|(rate, _)| rate)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;
    use crate::load;
    use crate::schedule::Schedule;

    #[test]
    fn the_knee_of_a_queue_is_where_it_is_busy_half_of_the_time() {
        // An M/M/1 queue with a service time of 1 us: latency is 1 / (1 - load) us.
        let queue = (1..10).map(|tenth| (tenth * 100_000, 10_000 / (10 - tenth)));
        assert_eq!(knee(queue), Some(500_000));
        assert_eq!(knee([(1_000, 80_000), (2_000, 90_000)].into_iter()), Some(2_000));
        assert_eq!(knee(std::iter::empty()), None);
    }

    /// Three one-second rounds at `rate`, with the given reply counts and a latency of `ns`.
    fn loaded(rate: u64, answered: [u64; 3], ns: u64) -> Rung {
        let plan = Plan {
            rounds: 3,
            rate: NonZeroU64::new(rate),
            warm_up_ns: 0,
            measure_ns: 1_000_000_000,
        };
        let outcome = |answered: u64| {
            let mut outcome = load::Load::new(Schedule::closed(0, 0), 0).finish();
            (outcome.sent, outcome.answered) = (answered, answered);
            outcome.sending_ns = plan.measure_ns;
            (0..answered).for_each(|_| outcome.response.record_ns(ns));
            outcome
        };
        let rounds = answered.map(outcome).into();
        let series = Series { name: Commit::NAME, rounds, beside: Vec::new() };
        Rung { payload: 32, rate, all: vec![Load::of(series, &plan)] }
    }

    #[test]
    fn a_subject_reaches_as_far_as_it_keeps_up_in_most_rounds() {
        let ladder = [
            loaded(1_000, [1_000; 3], 50_000),
            loaded(5_000, [5_000, 4_000, 5_000], 60_000),
            loaded(10_000, [10_000; 3], 900_000),
            loaded(20_000, [20_000, 15_000, 13_000], 9_000_000),
        ];
        let reach = Reach::of_all(&ladder);
        let wanted = Reach {
            subject: Commit::NAME,
            payload: 32,
            knee: Some(5_000),
            highest: Some(10_000),
            most: Some(16_000.0),
        };
        assert_eq!(reach, std::slice::from_ref(&wanted));
        assert_eq!(Reach::of_all(&ladder[..2])[0].knee, None, "it may lie beyond");
        assert_eq!(
            wanted.to_text(),
            "commit, 32 bytes: knee at 5000 /s; sustains 10000 /s; saturates at 16000 /s"
        );
        let [.., last] = &ladder;
        assert!(last.to_text().ends_with("16000        -        -        -"), "{}", last.to_text());
        assert!(last.recorded().is_empty(), "its latencies say how long the rounds were");
        assert_eq!(ladder[1].recorded()[0].name, "commit_32_5000");
    }
}
