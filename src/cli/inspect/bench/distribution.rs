//! Latency histograms with three significant digits. A percentile is reported only with enough samples.

use hdrhistogram::Histogram;
use serde_json::{Map, Value, json};

/// Longest duration that is tracked, in nanoseconds. Longer ones are clamped to it.
const LONGEST_NS: u64 = 60_000_000_000;

/// The reported percentiles. Each needs ten samples beyond it: with fewer, it would show the luck of
/// one run and not the behaviour of the system.
pub const PERCENTILES: [Percentile; 4] = [
    Percentile { key: "p50", quantile: 0.5, samples_min: 20 },
    Percentile { key: "p90", quantile: 0.9, samples_min: 100 },
    Percentile { key: "p99", quantile: 0.99, samples_min: 1_000 },
    Percentile { key: "p99_9", quantile: 0.999, samples_min: 10_000 },
];

/// Logarithmic buckets (*steps*) per decade, for charts. Step 0 starts at 1 ns.
pub const STEPS: u32 = 8;

/// The lower bound of a step, in nanoseconds.
pub fn step_ns(step: u32) -> f64 {
    10_f64.powf(f64::from(step) / f64::from(STEPS))
}

/// One column of a report.
pub struct Percentile {
    /// Its key in JSON.
    pub key: &'static str,
    /// The share of samples at or below it.
    pub quantile: f64,
    /// Samples needed before it is reported.
    pub samples_min: u64,
}

/// The median over rounds of `subject`'s percentile divided by `base`'s. If no single round has enough
/// samples, uses the merged rounds; `None` if those are too few as well.
pub fn ratio(
    subject: &[&Distribution],
    base: &[&Distribution],
    percentile: &Percentile,
) -> Option<f64> {
    let of = |subject: &Distribution, base: &Distribution| {
        let base = base.at_ns(percentile).filter(|ns| *ns > 0)?;
        Some(subject.at_ns(percentile)? as f64 / base as f64)
    };
    let by_round = subject.iter().zip(base).filter_map(|(subject, base)| of(subject, base));
    median(by_round.collect())
        .or_else(|| of(&Distribution::merged(subject), &Distribution::merged(base)))
}

/// The median; `None` if there are no values.
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    let lower = values[(values.len() - 1) / 2];
    Some(f64::midpoint(lower, upper))
}

/// The display unit. Durations are always recorded in nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    /// Whole nanoseconds.
    Nanoseconds,
    /// Nanoseconds per item, where each sample timed a batch of this many. Two decimal places in JSON.
    NanosecondsOfBatch(u32),
    /// Three decimal places in JSON.
    Microseconds,
    /// One decimal place.
    Milliseconds,
}

/// A histogram of durations.
#[derive(Clone)]
pub struct Distribution {
    histogram: Histogram<u64>,
}

impl Default for Distribution {
    fn default() -> Self {
        Self::new()
    }
}

impl Distribution {
    pub fn new() -> Self {
        let histogram = Histogram::new_with_bounds(1, LONGEST_NS, 3)
            .expect("constant bounds that the histogram accepts");
        Self { histogram }
    }

    pub fn record_ns(&mut self, duration_ns: u64) {
        self.histogram.saturating_record(duration_ns);
    }

    /// Records the same duration `count` times.
    pub fn record_many_ns(&mut self, duration_ns: u64, count: u64) {
        self.histogram.saturating_record_n(duration_ns, count);
    }

    /// Adds all samples of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.histogram.add(&other.histogram).expect("all distributions have the same bounds");
    }

    pub fn merged(all: &[&Self]) -> Self {
        let mut merged = Self::new();
        for one in all {
            merged.merge(one);
        }
        merged
    }

    /// The underlying histogram, in nanoseconds, for export.
    pub const fn histogram(&self) -> &Histogram<u64> {
        &self.histogram
    }

    pub fn count(&self) -> u64 {
        self.histogram.len()
    }

    /// The sample count of each non-empty step (see [`STEPS`]), for charts.
    pub fn spread(&self) -> Vec<(u32, u64)> {
        let (mut steps, mut step): (Vec<(u32, u64)>, _) = (Vec::new(), 0);
        for bucket in self.histogram.iter_recorded() {
            while step_ns(step + 1) <= bucket.value_iterated_to() as f64 {
                step += 1;
            }
            match steps.last_mut().filter(|(last, _)| *last == step) {
                Some((_, count)) => *count += bucket.count_at_value(),
                None => steps.push((step, bucket.count_at_value())),
            }
        }
        steps
    }

    /// Number of samples of at least this duration, at the histogram's precision.
    pub fn count_from(&self, duration_ns: u64) -> u64 {
        self.histogram.count_between(duration_ns, LONGEST_NS)
    }

    /// The duration at a percentile; `None` if there are too few samples.
    pub fn at_ns(&self, percentile: &Percentile) -> Option<u64> {
        (self.count() >= percentile.samples_min)
            .then(|| self.histogram.value_at_quantile(percentile.quantile))
    }

    /// The maximum; `None` if there are no samples.
    pub fn max_ns(&self) -> Option<u64> {
        (self.count() > 0).then(|| self.histogram.max())
    }

    /// `{count, p50, p90, p99, p99_9, max}`; null for what the samples do not support.
    pub fn to_json(&self, unit: Unit) -> Value {
        let mut object = Map::new();
        object.insert("count".to_owned(), json!(self.count()));
        for percentile in &PERCENTILES {
            object.insert(percentile.key.to_owned(), unit.to_json(self.at_ns(percentile)));
        }
        object.insert("max".to_owned(), unit.to_json(self.max_ns()));
        Value::Object(object)
    }
}

impl Unit {
    /// Its short name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Nanoseconds | Self::NanosecondsOfBatch(_) => "ns",
            Self::Microseconds => "us",
            Self::Milliseconds => "ms",
        }
    }

    /// Recorded nanoseconds per unit.
    pub fn recorded(self) -> f64 {
        match self {
            Self::Nanoseconds => 1.0,
            Self::NanosecondsOfBatch(batch) => f64::from(batch),
            Self::Microseconds => 1e3,
            Self::Milliseconds => 1e6,
        }
    }

    /// A duration as a number of this unit, or null.
    pub fn to_json(self, duration_ns: Option<u64>) -> Value {
        match (duration_ns, self) {
            (None, _) => Value::Null,
            (Some(ns), Self::Nanoseconds) => json!(ns),
            (Some(ns), Self::NanosecondsOfBatch(batch)) => {
                json!((ns as f64 * 100.0 / f64::from(batch)).round() / 100.0)
            }
            (Some(ns), Self::Microseconds) => json!(ns as f64 / 1_000.0),
            (Some(ns), Self::Milliseconds) => json!((ns as f64 / 100_000.0).round() / 10.0),
        }
    }

    /// A duration for a table: `-` where there is none.
    pub fn to_text(self, duration_ns: Option<u64>) -> String {
        match (duration_ns, self) {
            (None, _) => "-".to_owned(),
            (Some(ns), Self::Nanoseconds) => ns.to_string(),
            (Some(ns), Self::NanosecondsOfBatch(batch)) => {
                format!("{:.1}", ns as f64 / f64::from(batch))
            }
            (Some(ns), Self::Microseconds) => format!("{:.1}", ns as f64 / 1_000.0),
            (Some(ns), Self::Milliseconds) => format!("{:.1}", ns as f64 / 1_000_000.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(count: u64) -> Distribution {
        let mut distribution = Distribution::new();
        (1..=count).for_each(|ns| distribution.record_ns(ns));
        distribution
    }

    #[test]
    fn a_percentile_appears_with_the_sample_that_supports_it_and_not_before() {
        for percentile in &PERCENTILES {
            assert_eq!(of(percentile.samples_min - 1).at_ns(percentile), None);
            assert!(of(percentile.samples_min).at_ns(percentile).is_some());
            let beyond = percentile.samples_min as f64 * (1.0 - percentile.quantile);
            assert!(beyond > 9.99, "{}: only {beyond} samples beyond it", percentile.key);
        }
    }

    #[test]
    fn json_has_every_key_and_null_for_what_is_not_known() {
        let empty = of(0).to_json(Unit::Nanoseconds);
        assert_eq!(
            empty.to_string(),
            r#"{"count":0,"p50":null,"p90":null,"p99":null,"p99_9":null,"max":null}"#
        );
        let some = of(1_000).to_json(Unit::Microseconds);
        assert_eq!(some["count"], 1_000);
        assert_eq!(some["p50"], 0.5);
        assert_eq!(some["p99"], 0.99);
        assert!(some["p99_9"].is_null());
        assert_eq!(some["max"], 1.0);
        assert_eq!(of(1_000).to_json(Unit::NanosecondsOfBatch(32))["max"], 31.25);
    }

    #[test]
    fn three_digits_are_kept_and_too_long_is_the_longest() {
        let mut distribution = Distribution::new();
        distribution.record_ns(123_456_789);
        let max = distribution.max_ns().expect("one sample");
        assert!(max.abs_diff(123_456_789) < 123_456);
        distribution.record_ns(u64::MAX);
        assert!(distribution.max_ns().expect("two samples") >= LONGEST_NS);
    }

    #[test]
    fn merging_is_recording_both() {
        let merged = Distribution::merged(&[&of(10_000), &of(10_000)]);
        assert_eq!(merged.count(), 20_000);
        assert_eq!(merged.at_ns(&PERCENTILES[0]), of(10_000).at_ns(&PERCENTILES[0]));
    }

    #[test]
    fn a_spread_has_every_sample_in_its_step() {
        let mut distribution = Distribution::new();
        for ns in [0, 1, 9, 1_000, 1_000, 1_400] {
            distribution.record_ns(ns);
        }
        assert_eq!(distribution.spread(), [(0, 2), (7, 1), (24, 2), (25, 1)]);
    }

    #[test]
    fn medians() {
        assert_eq!(median(vec![]), None);
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), Some(2.5));
    }

    #[test]
    fn a_ratio_is_taken_round_by_round() {
        let rounds = |medians: &[u64]| -> Vec<Distribution> {
            let one = |ns: &u64| {
                let mut distribution = Distribution::new();
                (0..400).for_each(|_| distribution.record_ns(*ns));
                distribution
            };
            medians.iter().map(one).collect()
        };
        // The machine is three times slower in the last round, which does not affect the ratio.
        let (base, subject) = (rounds(&[1_000, 1_000, 3_000]), rounds(&[2_000, 1_500, 6_000]));
        let (base, subject): (Vec<_>, Vec<_>) = (base.iter().collect(), subject.iter().collect());
        let p50 = ratio(&subject, &base, &PERCENTILES[0]).expect("enough samples");
        assert!((p50 - 2.0).abs() < 0.01, "{p50}");
        let p99 = ratio(&subject, &base, &PERCENTILES[2]).expect("enough in all rounds together");
        assert!((p99 - 2.0).abs() < 0.01, "{p99}");
        assert_eq!(ratio(&subject, &base, &PERCENTILES[3]), None, "1,200 samples have no p99.9");
    }
}
