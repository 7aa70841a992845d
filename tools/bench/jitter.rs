//! `jitter`: how long the host stalls a thread that only reads the clock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::cli::failure::Failure;
use quorate::io::clock::SystemClock;
use quorate::io::process::cpu::pin_thread;
use serde_json::{Map, Value, json};

use crate::distribution::{Distribution, Unit};
use crate::environment::Environment;
use crate::report::{Validity, heading, row};
use crate::settings::{cpu_list, seconds};

const UNIT: Unit = Unit::Microseconds;
/// Shortest gap that counts as a stall. Shorter ones are the clock read itself or a cache miss.
const SHORTEST_NS: u64 = 1_000;
/// The reported thresholds, with their labels.
const CLASSES: [(&str, u64); 5] = [
    ("1 us", 1_000),
    ("10 us", 10_000),
    ("100 us", 100_000),
    ("1 ms", 1_000_000),
    ("10 ms", 10_000_000),
];
/// How many of the longest stalls are listed individually.
const TOLD: usize = 5;
/// Clock reads between checks for the end of the run.
const READINGS: u32 = 10_000;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench jitter --seconds 10
  quorate-bench jitter --core 0 --json | tail -n 1")]
pub(crate) struct JitterArgs {
    /// CPUs to measure in parallel, such as 0,1 [default: all]
    #[arg(long, visible_alias = "core")]
    cpus: Option<String>,
    /// Duration in seconds
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Also print the result as one JSON object on the last line
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand. Returns whether it ran to the end.
pub(crate) fn run(args: &JitterArgs, stop: &AtomicBool) -> Result<bool, Failure> {
    let (cpus, time) = (cpu_list(args.cpus.as_deref())?, seconds(args.seconds)?);
    let environment = Environment::read();
    let all = std::thread::scope(|scope| {
        let start = |cpu| scope.spawn(move || watch(cpu, time, stop));
        let threads: Vec<_> = cpus.iter().copied().map(start).collect();
        let join = |thread: std::thread::ScopedJoinHandle<'_, _>| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        threads.into_iter().map(join).collect::<Result<Vec<_>, _>>()
    })?;
    let validity = Validity::of_time(stop);

    println!("quorate-bench jitter: stalls of 1 us or more, on each CPU for {} s", args.seconds);
    println!("{}", environment.to_text());
    println!("{}", heading("stalls, us"));
    for (cpu, gaps) in cpus.iter().zip(&all) {
        println!("{}", row(&format!("CPU {cpu}"), &gaps.lengths, UNIT));
    }
    for (cpu, gaps) in cpus.iter().zip(&all) {
        println!("{}", gaps.to_text(*cpu));
    }
    print!("{}", validity.to_text());
    if args.json {
        let each: Vec<_> = cpus.iter().zip(&all).map(|(cpu, gaps)| gaps.to_json(*cpu)).collect();
        let merged =
            Distribution::merged(&all.iter().map(|gaps| &gaps.lengths).collect::<Vec<_>>());
        let mut report = Map::new();
        report.insert("verb".to_owned(), json!("jitter"));
        validity.insert(&mut report);
        report.insert("gaps_us".to_owned(), merged.to_json(UNIT));
        report.insert("cpus".to_owned(), json!(each));
        report.insert("environment".to_owned(), environment.to_json());
        println!("{}", Value::Object(report));
    }
    Ok(validity.is_valid())
}

/// Reads the clock in a loop on `cpu` for `time`.
fn watch(cpu: usize, time: Duration, stop: &AtomicBool) -> Result<Gaps, Failure> {
    pin_thread(cpu).map_err(Failure::failed)?;
    let mut gaps = Gaps::new(SystemClock.now().0);
    while gaps.watched_ns() < time.as_nanos() as u64 && !stop.load(Ordering::Relaxed) {
        (0..READINGS).for_each(|_| gaps.saw(SystemClock.now().0));
    }
    Ok(gaps)
}

/// The gaps between consecutive clock reads of one thread.
struct Gaps {
    start_ns: u64,
    last_ns: u64,
    lengths: Distribution,
    /// Total time stalled.
    sum_ns: u64,
    /// The longest gaps in descending order: length, and start time relative to `start_ns`.
    longest: Vec<(u64, u64)>,
}

impl Gaps {
    fn new(now_ns: u64) -> Self {
        let lengths = Distribution::new();
        Self { start_ns: now_ns, last_ns: now_ns, lengths, sum_ns: 0, longest: Vec::new() }
    }

    /// Records a clock read.
    fn saw(&mut self, now_ns: u64) {
        let gap_ns = now_ns.saturating_sub(self.last_ns);
        if gap_ns >= SHORTEST_NS {
            self.lengths.record_ns(gap_ns);
            self.sum_ns += gap_ns;
            let place = self.longest.partition_point(|(longer_ns, _)| *longer_ns >= gap_ns);
            if place < TOLD {
                self.longest.insert(place, (gap_ns, self.last_ns - self.start_ns));
                self.longest.truncate(TOLD);
            }
        }
        self.last_ns = self.last_ns.max(now_ns);
    }

    fn watched_ns(&self) -> u64 {
        self.last_ns - self.start_ns
    }

    /// Share of the time that the thread did not have its CPU, in percent.
    fn away_percent(&self) -> f64 {
        let percent = 100.0 * self.sum_ns as f64 / self.watched_ns().max(1) as f64;
        (percent * 1_000.0).round() / 1_000.0
    }

    fn to_text(&self, cpu: usize) -> String {
        let classes =
            CLASSES.map(|(name, ns)| format!("{} >= {name}", self.lengths.count_from(ns)));
        let longest = self.longest.iter().map(|(gap_ns, at_ns)| {
            format!("{} us at {:.3} s", UNIT.to_text(Some(*gap_ns)), *at_ns as f64 / 1e9)
        });
        let longest: Vec<_> = longest.collect();
        format!(
            "CPU {cpu}: stalled {} % of the time; stalls: {}\n  longest: {}",
            self.away_percent(),
            classes.join(", "),
            longest.join(", "),
        )
    }

    fn to_json(&self, cpu: usize) -> Value {
        let classes = CLASSES.map(|(_, ns)| json!([ns / 1_000, self.lengths.count_from(ns)]));
        let longest = self.longest.iter().map(|(gap_ns, at_ns)| {
            json!({ "us": UNIT.to_json(Some(*gap_ns)), "at_us": UNIT.to_json(Some(*at_ns)) })
        });
        json!({
            "cpu": cpu,
            "gaps_us": self.lengths.to_json(UNIT),
            "at_least_us": classes,
            "away_percent": self.away_percent(),
            "longest": longest.collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_what_lies_between_two_readings() {
        let mut gaps = Gaps::new(1_000_000);
        let mut now_ns = 1_000_000;
        for step_ns in [20, 999, 1_000, 20, 50_000, 20, 2_000_000, 7_000, 6_000, 5_000, 4_000] {
            now_ns += step_ns;
            gaps.saw(now_ns);
        }
        assert_eq!(gaps.lengths.count(), 7, "shorter ones are none");
        assert_eq!(CLASSES.map(|(_, ns)| gaps.lengths.count_from(ns)), [7, 2, 1, 1, 0]);
        let longest: Vec<_> = gaps.longest.iter().map(|(gap_ns, _)| *gap_ns).collect();
        assert_eq!(longest, [2_000_000, 50_000, 7_000, 6_000, 5_000]);
        assert_eq!(gaps.longest[1], (50_000, 2_039), "with the time when it began");
        assert_eq!(gaps.sum_ns, 2_073_000);
        assert!((gaps.away_percent() - 99.949).abs() < 0.001, "{}", gaps.away_percent());
    }

    #[test]
    fn a_clock_that_goes_back_is_no_gap() {
        let mut gaps = Gaps::new(10_000);
        gaps.saw(9_000);
        gaps.saw(9_500);
        assert_eq!(gaps.lengths.count(), 0);
    }
}
