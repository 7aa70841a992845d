//! Decides whether a run is valid, and formats its latencies.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Map, Value, json};

use super::distribution::{Distribution, PERCENTILES, Unit};
use super::environment::{Environment, is_debug_build};

/// CPU time stolen by the hypervisor, in percent, above which a run is invalid.
const STOLEN_PERCENT_MAX: f64 = 5.0;
/// CPU time of unrelated processes, in percent, above which a run is invalid.
const OTHERS_PERCENT_MAX: f64 = 10.0;
/// Fraction of the requested rate that must be reached.
pub const RATE_REACHED_MIN: f64 = 0.99;

/// The reasons why a run is invalid. Empty if it is valid.
#[derive(Default)]
pub struct Validity(pub Vec<String>);

impl Validity {
    /// Checks only that the run was not interrupted.
    pub fn of_time(stop: &AtomicBool) -> Self {
        let text = || "interrupted: the results are partial".to_owned();
        Self(stop.load(Ordering::Relaxed).then(text).into_iter().collect())
    }

    /// Checks for interruption and a debug build.
    pub fn of_build(stop: &AtomicBool) -> Self {
        let Self(mut why) = Self::of_time(stop);
        if is_debug_build() {
            why.push("debug build: measure with --release".to_owned());
        }
        Self(why)
    }

    /// Checks for interruption, a debug build, and CPU contention.
    pub fn of_host(environment: &Environment, stop: &AtomicBool) -> Self {
        let Self(mut why) = Self::of_build(stop);
        why.extend(Self::of_cpus(environment).0);
        Self(why)
    }

    /// Checks only for CPU contention.
    pub fn of_cpus(environment: &Environment) -> Self {
        let mut why = Vec::new();
        if let Some(found) = environment.disturbance() {
            let stolen = found.stolen;
            let others = found.others;
            if stolen > STOLEN_PERCENT_MAX {
                why.push(format!("the hypervisor stole {stolen:.1} % of the CPU time"));
            }
            if others > OTHERS_PERCENT_MAX {
                why.push(format!("other processes used {others:.1} % of the CPU time"));
            }
        }
        Self(why)
    }

    /// Marks the run as invalid for this reason.
    pub fn add(&mut self, why: String) {
        self.0.push(why);
    }

    pub fn is_valid(&self) -> bool {
        self.0.is_empty()
    }

    /// `valid`, or one prominent line per reason.
    pub fn to_text(&self) -> String {
        if self.is_valid() {
            return "valid\n".to_owned();
        }
        self.0.iter().fold(String::new(), |mut text, why| {
            let _ = writeln!(text, "*** INVALID: {why}"); // cannot fail
            text
        })
    }

    /// Puts `valid` and `why` into a report.
    pub fn insert(&self, report: &mut Map<String, Value>) {
        report.insert("valid".to_owned(), json!(self.is_valid()));
        report.insert("why".to_owned(), json!(self.0));
    }
}

/// Heading of [`row`].
pub fn heading(what: &str) -> String {
    let columns = ["count", "p50", "p90", "p99", "p99.9", "max"];
    columns.iter().fold(format!("{what:<30}"), |mut line, column| {
        let _ = write!(line, " {column:>10}");
        line
    })
}

/// One distribution as a line of a table.
pub fn row(name: &str, distribution: &Distribution, unit: Unit) -> String {
    let mut line = format!("{name:<30} {:>10}", distribution.count());
    for percentile in &PERCENTILES {
        let _ = write!(line, " {:>10}", unit.to_text(distribution.at_ns(percentile)));
    }
    let _ = write!(line, " {:>10}", unit.to_text(distribution.max_ns()));
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_run_is_loud_in_both_forms() {
        assert!(Validity(Vec::new()).is_valid());
        let validity = Validity(vec!["the reason".to_owned()]);
        assert_eq!(validity.to_text(), "*** INVALID: the reason\n");
        let mut report = Map::new();
        validity.insert(&mut report);
        assert_eq!(report["valid"], false);
        assert_eq!(report["why"][0], "the reason");
    }

    #[test]
    fn columns_stay_apart_and_aligned_for_long_waits() {
        let mut waits = Distribution::new();
        waits.record_many_ns(50_000_000_000, 100_000);
        let line = row("1000/s", &waits, Unit::Microseconds);
        assert_eq!(line.split_whitespace().count(), 7, "{line}");
        assert_eq!(line.len(), heading("").len());
    }
}
