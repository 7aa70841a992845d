//! What everybody took, round by round, and how that compares.

use std::fmt;
use std::time::Duration;

use quorate_peers::median;
use serde_json::Value;

/// Percentiles of a turn, in microseconds; none, where it had too few samples.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times([Option<f64>; SHARES.len()]);

const SHARES: [(&str, f64); 3] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99)];
/// Samples beyond a percentile, at least.
const BEYOND_MIN: f64 = 10.0;

impl Times {
    /// Of single durations.
    pub(crate) fn of(mut all: Vec<Duration>) -> Self {
        all.sort_unstable();
        let at = |(_, share): (&str, f64)| {
            let supported = all.len() as f64 * (1.0 - share) >= BEYOND_MIN - 1e-6;
            supported.then(|| all[(all.len() as f64 * share) as usize].as_secs_f64() * 1e6)
        };
        Self(SHARES.map(at))
    }
    /// As `quorate-bench` tells them.
    #[cfg(feature = "aeron")]
    pub(crate) fn to_json(self) -> Value {
        SHARES.iter().map(|(key, _)| *key).zip(self.0).collect()
    }
    /// As `quorate-bench` tells them, in a unit of so many microseconds.
    pub(crate) fn told(told: &Value, unit_us: f64) -> Self {
        Self(SHARES.map(|(key, _)| told[key].as_f64().map(|value| value * unit_us)))
    }
}

/// One kind of thing that several do.
pub(crate) struct Table {
    title: &'static str,
    /// Whom the others are compared with.
    base: &'static str,
    rows: Vec<(&'static str, Vec<Times>)>,
}

impl Table {
    /// An empty one.
    pub(crate) fn new(title: &'static str, base: &'static str) -> Self {
        Self { title, base, rows: Vec::new() }
    }
    /// What somebody took in one more round.
    pub(crate) fn add(&mut self, name: &'static str, times: Times) {
        match self.rows.iter_mut().find(|(known, _)| *known == name) {
            Some((_, all)) => all.push(times),
            None => self.rows.push((name, vec![times])),
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<50}", format!("{}, us", self.title))?;
        SHARES.iter().try_for_each(|(key, _)| write!(f, "{key:>10}"))?;
        writeln!(f, "{:>12}{:>10}", "to quorate", "at p99")?;
        let base = self.rows.iter().find(|(name, _)| *name == self.base);
        for (name, all) in &self.rows {
            write!(f, "{name:<50}")?;
            for place in 0..SHARES.len() {
                let value = median(all.iter().map(|times| times.0[place]));
                write!(f, "{:>10}", value.map_or("-".to_owned(), |value| format!("{value:.2}")))?;
            }
            // Round by round: what spoils a round spoils it for both.
            let ratio = |place: usize| {
                let (_, base) = base?;
                let pairs = all.iter().zip(base);
                median(pairs.map(|(own, base)| Some(own.0[place]? / base.0[place]?)))
            };
            for (place, width) in [(0, 12), (SHARES.len() - 1, 10)] {
                let text = ratio(place).map_or("-".to_owned(), |ratio| format!("{ratio:.2} x"));
                write!(f, "{text:>width$}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(us: u64) -> Times {
        Times::of(vec![Duration::from_micros(us); 2000])
    }

    #[test]
    fn ratios_are_of_the_same_round() {
        let mut table = Table::new("it", "own");
        // The machine is four times slower in the last round.
        for (own, other) in [(10, 20), (10, 30), (40, 80)] {
            table.add("own", times(own));
            table.add("other", times(other));
        }
        let text = table.to_string();
        let row = text.lines().find(|line| line.starts_with("other")).expect("a row");
        let cells: Vec<_> = row.split_whitespace().collect();
        assert_eq!(cells, ["other", "30.00", "30.00", "30.00", "2.00", "x", "2.00", "x"], "{text}");
    }

    #[test]
    fn too_few_samples_say_nothing() {
        let few = Times::of(vec![Duration::from_micros(5); 100]);
        assert_eq!(few.0, [Some(5.0), Some(5.0), None]);
    }
}
