//! The rounds of one load, for the service and its baseline, as a table and as JSON.

use std::sync::atomic::AtomicBool;

use quorate::cli::failure::Failure;
use serde_json::{Map, Value, json};

use super::longest_cycle::LongestCycle;
use super::turn::{Candidate, Offer, Turn};
use crate::distribution::{PERCENTILES, Unit, median};
use crate::output::{Recorded, Round};
use crate::rounds::Plan;

/// The reported figures: JSON key, column heading and decimal places.
const COLUMNS: [(&str, &str, usize); 9] = [
    ("per_second", "commands/s", 0),
    ("p50_us", "p50 us", 0),
    ("p99_us", "p99 us", 0),
    ("p99_9_us", "p99.9 us", 0),
    ("max_us", "max us", 0),
    ("messages_per_second", "messages/s", 0),
    ("subscriber_lag_ms", "lag ms", 1),
    ("snapshots", "snapshots", 0),
    ("rejected", "rejected", 0),
];
/// The first columns, up to the messages, are compared with the baseline.
const COMPARED: usize = 6;

type Figures = [Option<f64>; COLUMNS.len()];

pub(super) struct Comparison<'a> {
    offer: Offer,
    /// The service, and then its baseline if it has one.
    series: Vec<(&'a Candidate<'a>, Vec<Turn>)>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(offer: Offer, candidates: &'a [Candidate<'a>]) -> Self {
        Self { offer, series: candidates.iter().map(|one| (one, Vec::new())).collect() }
    }

    /// Measures each candidate once. They take turns at going first.
    pub(super) fn add_round(
        &mut self,
        round: usize,
        plan: &Plan,
        stop: &AtomicBool,
    ) -> Result<(), Failure> {
        let (load, count) = (self.load(), self.series.len());
        for index in round..round + count {
            let (candidate, turns) = &mut self.series[index % count];
            let turn = candidate.turn(self.offer, plan, stop)?;
            let (name, rate) = (candidate.name, turn.answered.per_second);
            eprintln!("round {:>3}  {load:<12}{name:<10}{rate:>10.0}/s", round + 1);
            turns.push(turn);
        }
        Ok(())
    }

    const fn rate(&self) -> Option<u64> {
        match self.offer {
            Offer::Full(_) => None,
            Offer::Fixed { rate, .. } => Some(rate),
        }
    }

    fn load(&self) -> String {
        self.rate().map_or_else(|| "full rate".to_owned(), |rate| format!("{rate}/s"))
    }

    /// The reasons why these results are invalid.
    pub(super) fn faults(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (candidate, turns) in &self.series {
            for (round, Turn { answered, observed, .. }) in (1..).zip(turns) {
                let is_silent = observed.received.is_some_and(|one| one.per_second <= 0.0);
                let silent = is_silent.then_some("the subscriber received no message");
                let faults = answered.faults.iter().map(String::as_str).chain(silent);
                let place = format!("{}, {}, round {round}", candidate.name, self.load());
                all.extend(faults.map(|why| format!("{place}: {why}")));
            }
        }
        all
    }

    /// The medians of each candidate. With a baseline, the medians of the ratios within each round follow.
    fn rows(&self) -> Vec<(&'static str, Figures)> {
        let of_series = |(candidate, turns): &(&Candidate<'_>, Vec<Turn>)| {
            (candidate.name, medians(&turns.iter().map(figures).collect::<Vec<_>>()))
        };
        let mut rows: Vec<_> = self.series.iter().map(of_series).collect();
        if let [(_, own), (_, base)] = &self.series[..] {
            let rounds =
                own.iter().zip(base).map(|(own, base)| ratios(&figures(own), &figures(base)));
            rows.push(("ratio", medians(&rounds.collect::<Vec<_>>())));
        }
        rows
    }

    pub(super) fn to_text(&self) -> String {
        let row = |(name, figures): (&str, Figures)| {
            line(&self.load(), name, |at| {
                let digits = if name == "ratio" { 2 } else { COLUMNS[at].2 };
                figures[at].map_or_else(|| "-".to_owned(), |value| format!("{value:.digits$}"))
            }) + "\n"
        };
        self.rows().into_iter().map(row).collect()
    }

    /// Each candidate's longest duty cycle in any round.
    fn longest_cycles(&self) -> impl Iterator<Item = (&'static str, &LongestCycle)> {
        self.series.iter().filter_map(|(candidate, turns)| {
            let cycles = turns.iter().filter_map(|turn| turn.observed.longest_cycle.as_ref());
            Some((candidate.name, cycles.max_by_key(|cycle| cycle.ns)?))
        })
    }

    pub(super) fn cycles_to_text(&self) -> String {
        let line = |(name, cycle): (&str, &LongestCycle)| {
            format!("longest duty cycle ({name}, {}): {}\n", self.load(), cycle.to_text())
        };
        self.longest_cycles().map(line).collect()
    }

    pub(super) fn to_json(&self) -> Value {
        let mut object = json!({"offered_per_second": self.rate()});
        for (name, figures) in self.rows() {
            let entries = COLUMNS.iter().zip(figures);
            let entries = entries.map(|((key, ..), value)| ((*key).to_owned(), json!(value)));
            object[name] = entries.collect::<Map<_, _>>().into();
        }
        for (name, cycle) in self.longest_cycles() {
            object[name]["longest_cycle"] = cycle.to_json();
        }
        object
    }

    pub(super) fn recorded(&self) -> Vec<Recorded<'_>> {
        let load = self.rate().map_or_else(|| "full".to_owned(), |rate| rate.to_string());
        let mut all = Vec::new();
        for (index, (candidate, turns)) in self.series.iter().enumerate() {
            let rounds =
                turns.iter().map(|one| Round { when: one.when, distribution: &one.answered.times });
            all.push(Recorded {
                name: format!("{}_{load}", candidate.name),
                is_floor: index > 0,
                unit: Unit::Microseconds,
                rounds: rounds.collect(),
            });
        }
        all
    }
}

pub(super) fn heading() -> String {
    line("load", "", |at| COLUMNS[at].1.to_owned())
}

fn line(load: &str, name: &str, cell: impl Fn(usize) -> String) -> String {
    let cell = |at: usize| format!("{:>1$}", cell(at), COLUMNS[at].1.len().max(7) + 2);
    format!("{load:<12}{name:<8}{}", (0..COLUMNS.len()).map(cell).collect::<String>())
}

fn figures(Turn { answered, observed, .. }: &Turn) -> Figures {
    let us = |ns: Option<u64>| ns.map(|ns| ns as f64 / 1e3);
    let at = |index: usize| us(answered.times.at_ns(&PERCENTILES[index]));
    [
        Some(answered.per_second),
        at(0),
        at(2),
        at(3),
        us(answered.times.max_ns()),
        observed.received.map(|received| received.per_second),
        observed.received.map(|received| received.lag.as_secs_f64() * 1e3),
        Some(observed.snapshots as f64),
        Some(answered.rejected as f64),
    ]
}

fn ratios(own: &Figures, base: &Figures) -> Figures {
    std::array::from_fn(|at| Some(own[at]? / base[at].filter(|base| *base > 0.0 && at < COMPARED)?))
}

fn medians(rounds: &[Figures]) -> Figures {
    std::array::from_fn(|at| median(rounds.iter().filter_map(|round| round[at]).collect()))
}
