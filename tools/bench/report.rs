//! Formats results as text tables and JSON, and judges a series.

use std::fmt::Write as _;

pub(crate) use quorate_inspect::bench::report::{RATE_REACHED_MIN, Validity, heading, row};
use serde_json::{Value, json};

use crate::distribution::{PERCENTILES, Unit};
use crate::load::Outcome;
use crate::rounds::{Plan, Series};

/// Checks a series for lost replies, no replies and a missed rate.
pub(crate) fn judge(validity: &mut Validity, series: &Series, plan: &Plan) {
    let lost = series.sum(|outcome| outcome.lost);
    if lost > 0 {
        validity.add(format!("{}: {lost} replies were lost", series.name));
    }
    if series.sum(|outcome| outcome.answered) == 0 {
        validity.add(format!("{}: no replies", series.name));
    }
    let missed = series.rounds.iter().filter_map(|outcome| missed_rate(outcome, plan));
    let missed: Vec<_> = missed.collect();
    let slowest =
        missed.iter().copied().reduce(|one, other| if one.0 < other.0 { one } else { other });
    if let Some((sent, rate)) = slowest {
        let (name, some, all) = (series.name, missed.len(), series.rounds.len());
        validity.add(format!(
            "{name}: missed the rate of {rate}/s in {some} of {all} rounds; the slowest \
                 reached {sent:.0}/s"
        ));
    }
}

/// The achieved and the requested rate per second, if the requested rate was missed.
pub(crate) fn missed_rate(outcome: &Outcome, plan: &Plan) -> Option<(f64, u64)> {
    let rate = plan.rate?.get();
    let seconds = outcome.sending_ns.max(plan.measure_ns) as f64 / 1e9;
    // The last send is intended one interval before the end, so allow for one more.
    let missed = (outcome.sent + 1) as f64 / seconds < rate as f64 * RATE_REACHED_MIN;
    missed.then(|| (outcome.sent as f64 / seconds, rate))
}

/// Ratios as a line of the same table.
pub(crate) fn ratio_row(name: &str, ratios: &[(&'static str, Option<f64>)]) -> String {
    ratios.iter().fold(format!("{name:<30} {:>10}", ""), |mut line, (_, ratio)| {
        let text = ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2} x"));
        let _ = write!(line, " {text:>10}");
        line
    })
}

/// One line for each figure, named by its JSON key.
pub(crate) fn figures_text(figures: &[(&str, Option<f64>)]) -> String {
    figures.iter().fold(String::new(), |mut text, (key, value)| {
        let digits = if *value < Some(100.0) { 2 } else { 0 };
        let value = value.map_or("-".to_owned(), |value| format!("{value:.digits$}"));
        let _ = writeln!(text, "{key:<30}{value:>12}");
        text
    })
}

/// Ratios for a report.
pub(crate) fn ratios_json(ratios: &[(&'static str, Option<f64>)]) -> Value {
    let entries = ratios.iter();
    Value::Object(
        entries.map(|(key, ratio)| ((*key).to_owned(), json!(ratio.map(thousandths)))).collect(),
    )
}

/// Rounds to three decimal places. More would suggest a precision that the figures lack.
fn thousandths(ratio: f64) -> f64 {
    (ratio * 1_000.0).round() / 1_000.0
}

/// A series' counters, summed over all rounds, and its median in each round.
pub(crate) fn series_json(series: &Series) -> Value {
    let median = &PERCENTILES[0];
    let medians: Vec<Value> = series
        .rounds
        .iter()
        .map(|outcome| Unit::Microseconds.to_json(outcome.response.at_ns(median)))
        .collect();
    json!({
        "sent": series.sum(|outcome| outcome.sent),
        "answered": series.sum(|outcome| outcome.answered),
        "lost": series.sum(|outcome| outcome.lost),
        "unexpected": series.sum(|outcome| outcome.unexpected),
        "refused": series.sum(|outcome| outcome.refused),
        "per_second": series.per_second().round(),
        "round_p50_us": medians,
    })
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;
    use crate::distribution::Distribution;
    use crate::load::Load;
    use crate::schedule::Schedule;

    fn outcome(sent: u64, sending_ns: u64) -> Outcome {
        let mut outcome = Load::new(Schedule::closed(0, 0), 0).finish();
        (outcome.sent, outcome.answered, outcome.sending_ns) = (sent, sent, sending_ns);
        outcome
    }

    fn plan(rate: u64) -> Plan {
        let rate = NonZeroU64::new(rate);
        Plan { rounds: 1, rate, warm_up_ns: 0, measure_ns: 1_000_000_000 }
    }

    fn judged(outcome: Outcome, plan: &Plan) -> Vec<String> {
        let mut validity = Validity::default();
        judge(
            &mut validity,
            &Series { name: "it", rounds: vec![outcome], beside: Vec::new() },
            plan,
        );
        validity.0
    }

    #[test]
    fn a_missed_rate_and_lost_replies_make_a_run_invalid() {
        assert_eq!(judged(outcome(1_000, 999_000_000), &plan(1_000)), [""; 0]);
        assert_eq!(judged(outcome(1_000, 1_005_000_000), &plan(1_000)), [""; 0]);
        let late = judged(outcome(1_000, 1_100_000_000), &plan(1_000));
        assert_eq!(
            late,
            ["it: missed the rate of 1000/s in 1 of 1 rounds; the slowest reached 909/s"]
        );
        let mut lossy = outcome(1_000, 999_000_000);
        lossy.lost = 3;
        assert_eq!(judged(lossy, &plan(1_000)), ["it: 3 replies were lost"]);
        assert_eq!(judged(outcome(0, 0), &plan(0)), ["it: no replies"]);
    }

    #[test]
    fn the_columns_of_heading_row_and_ratios_line_up() {
        let mut distribution = Distribution::new();
        (0..20_000).for_each(|ns| distribution.record_ns(ns));
        let width = heading("x").len();
        assert_eq!(row("x", &distribution, Unit::Microseconds).len(), width);
        let ratios = [("p50", Some(1.0)), ("p90", None), ("p99", None), ("p99_9", None)];
        assert_eq!(ratio_row("x", &ratios).len() + 11, width);
    }
}
