//! `clock`: the cost and resolution of the clock, and the skew between CPUs.

use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use quorate::cli::failure::Failure;
use quorate::io::clock::SystemClock;
use quorate::io::process::cpu::pin_thread;
use serde_json::{Map, Value, json};

use crate::distribution::{Distribution, Unit};
use crate::environment::Environment;
use crate::report::{Validity, heading, row};
use crate::settings::{cpu_list, seconds};
use crate::shared_memory::exchange;

/// Clock reads per timed batch, and the number of batches.
const BATCH: u32 = 100;
const BATCHES: usize = 20_000;
const UNIT: Unit = Unit::NanosecondsOfBatch(BATCH);

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench clock
  quorate-bench clock --seconds 10 --json | tail -n 1")]
pub(crate) struct ClockArgs {
    /// CPUs to compare with the first one listed, such as 0,1 [default: all]
    #[arg(long)]
    cpus: Option<String>,
    /// Seconds between the two skew measurements that give the drift
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Also print the result as one JSON object on the last line
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand. Returns whether the run is valid, which requires a clock that is monotonic across CPUs.
pub(crate) fn run(args: &ClockArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    let (cpus, time) = (cpu_list(args.cpus.as_deref())?, seconds(args.seconds)?);
    let environment = Environment::read();
    let (first, others) = cpus.split_first().expect("a process that runs has a CPU");
    pin_thread(*first).map_err(Failure::failed)?;
    let costs = [
        ("monotonic", cost(|| _ = black_box(SystemClock.now()))),
        ("wall", cost(|| _ = black_box(SystemTime::now()))),
    ];
    let step_ns = smallest_step_ns(|| SystemClock.now().0);
    let compare = || others.iter().map(|cpu| Agreement::with(*cpu)).collect::<Vec<_>>();
    let before = compare();
    let begin = Instant::now();
    let_pass(time, stop);
    let passed = begin.elapsed();
    let drifts: Vec<Drift> = before.into_iter().zip(compare()).map(Drift::from).collect();

    let mut validity = Validity::of_time(stop);
    for (cpu, drift) in others.iter().zip(&drifts) {
        let back_ns = drift.back_ns();
        if back_ns > 0 {
            validity
                .add(format!("the clock goes back by {back_ns} ns from CPU {first} to CPU {cpu}"));
        }
        if drift.known().is_none() {
            validity.add(format!("CPU {cpu} was too busy to be compared"));
        }
    }
    println!("quorate-bench clock: {}", environment.to_text());
    println!("{}", heading("clock read, ns (batch mean)"));
    for (name, cost) in &costs {
        println!("{}", row(name, cost, UNIT));
    }
    println!("smallest observed step: {step_ns} ns");
    for (cpu, drift) in others.iter().zip(&drifts) {
        println!("CPU {cpu} relative to CPU {first}: {}", drift.to_text(passed));
    }
    print!("{}", validity.to_text());
    if args.json {
        let each: Vec<_> = others.iter().zip(&drifts).map(|(cpu, it)| it.to_json(*cpu)).collect();
        let mut report = Map::new();
        report.insert("verb".to_owned(), json!("clock"));
        validity.insert(&mut report);
        for (name, cost) in &costs {
            report.insert(format!("{name}_ns"), cost.to_json(UNIT));
        }
        report.insert("smallest_step_ns".to_owned(), json!(step_ns));
        report.insert("cpus".to_owned(), json!(each));
        report.insert("environment".to_owned(), environment.to_json());
        println!("{}", Value::Object(report));
    }
    Ok(validity.is_valid())
}

fn cost(read: impl Fn()) -> Distribution {
    let mut distribution = Distribution::new();
    for _ in 0..BATCHES {
        let begin = Instant::now();
        (0..BATCH).for_each(|_| read());
        distribution.record_ns(u64::try_from(begin.elapsed().as_nanos()).unwrap_or(u64::MAX));
    }
    distribution
}

/// The smallest non-zero difference between two reads. For a fine clock, this is the cost of one read.
fn smallest_step_ns(now_ns: impl Fn() -> u64) -> u64 {
    let mut last_ns = now_ns();
    let steps = (0..BATCHES).filter_map(|_| {
        let now_ns = now_ns();
        let step_ns = now_ns.saturating_sub(std::mem::replace(&mut last_ns, now_ns));
        (step_ns > 0).then_some(step_ns)
    });
    steps.min().unwrap_or(0)
}

fn let_pass(time: Duration, stop: &AtomicBool) {
    let end = Instant::now() + time;
    while !stop.load(Ordering::Relaxed)
        && let Some(left) = end.checked_duration_since(Instant::now())
    {
        std::thread::sleep(left.min(Duration::from_millis(50)));
    }
}

/// The clock offset of another CPU from this one, estimated from shared-memory round trips.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_field_names)] // the suffix is the unit
struct Agreement {
    /// The shortest round trip. The other CPU read its clock within it.
    quickest_ns: u64,
    /// How far the other clock is ahead, assuming that it was read in the middle of that round trip.
    ahead_ns: i64,
    /// The largest backward step seen from one CPU's clock to the other's.
    back_ns: u64,
}

impl Agreement {
    const NONE: Self = Self { quickest_ns: u64::MAX, ahead_ns: 0, back_ns: 0 };

    /// Measures the offset of `cpu`.
    fn with(cpu: usize) -> Self {
        let mut agreement = Self::NONE;
        exchange(
            Some(cpu),
            || SystemClock.now().0,
            |sent_ns, there_ns, back_ns| {
                agreement.saw(sent_ns, there_ns, back_ns);
            },
        );
        agreement
    }

    fn saw(&mut self, sent_ns: u64, there_ns: u64, back_ns: u64) {
        let early_ns = sent_ns.saturating_sub(there_ns).max(there_ns.saturating_sub(back_ns));
        self.back_ns = self.back_ns.max(early_ns);
        let took_ns = back_ns.saturating_sub(sent_ns);
        if took_ns < self.quickest_ns {
            self.quickest_ns = took_ns;
            self.ahead_ns = there_ns.cast_signed() - (sent_ns + took_ns / 2).cast_signed();
        }
    }
}

/// The offset of one CPU at the start and at the end of the run.
struct Drift([Agreement; 2]);

impl From<(Agreement, Agreement)> for Drift {
    fn from((before, after): (Agreement, Agreement)) -> Self {
        Self([before, after])
    }
}

impl Drift {
    fn back_ns(&self) -> u64 {
        self.0.iter().map(|agreement| agreement.back_ns).max().unwrap_or(0)
    }

    /// The offset, its error bound and its drift, in nanoseconds. `None` if a measurement got no
    /// sample, because the two threads rarely ran at the same time.
    fn known(&self) -> Option<(i64, u64, i64)> {
        let [before, after] = &self.0;
        let known = before.quickest_ns.max(after.quickest_ns) < u64::MAX;
        known.then(|| (after.ahead_ns, after.quickest_ns / 2, after.ahead_ns - before.ahead_ns))
    }

    fn to_text(&self, passed: Duration) -> String {
        self.known().map_or_else(
            || "unknown: too few samples".to_owned(),
            |(ahead_ns, error_ns, more_ns)| {
                format!(
                    "{ahead_ns} ± {error_ns} ns ahead; drifted {more_ns} ns in {:.1} s",
                    passed.as_secs_f64()
                )
            },
        )
    }

    fn to_json(&self, cpu: usize) -> Value {
        let known = self.known();
        json!({
            "cpu": cpu,
            "ahead_ns": known.map(|(ahead_ns, ..)| ahead_ns),
            "error_ns": known.map(|(_, error_ns, _)| error_ns),
            "drift_ns": known.map(|(.., more_ns)| more_ns),
            "back_ns": self.back_ns(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_comes_from_the_shortest_round_trip() {
        let mut agreement = Agreement::NONE;
        agreement.saw(1_000, 1_900, 2_000);
        agreement.saw(3_000, 3_070, 3_100);
        agreement.saw(4_000, 4_001, 4_400);
        assert_eq!((agreement.quickest_ns, agreement.ahead_ns, agreement.back_ns), (100, 20, 0));
    }

    #[test]
    fn time_that_goes_back_is_seen_in_both_directions() {
        let mut agreement = Agreement::NONE;
        agreement.saw(1_000, 970, 1_100);
        assert_eq!((agreement.ahead_ns, agreement.back_ns), (-80, 30));
        agreement.saw(1_000, 1_150, 1_100);
        assert_eq!(agreement.back_ns, 50);
    }

    #[test]
    fn the_smallest_step_is_that_of_the_clock() {
        let readings = std::cell::Cell::new(0_u64);
        let coarse = || {
            readings.set(readings.get() + 1);
            readings.get() / 10 * 4_000_000
        };
        assert_eq!(smallest_step_ns(coarse), 4_000_000);
        assert_eq!(smallest_step_ns(|| 7), 0, "it stands still");
    }
}
