//! Latency heat maps and fault timelines, as charts and as text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use crate::bench::distribution::step_ns;
use crate::bench::run_file::{FaultRecord, Rounds};
use crate::bench::svg::{Area, Axis, Chart, Line};

/// Most columns of a heat map, in HTML and in a terminal. Beyond that, rounds share a column.
const COLUMNS: usize = 200;
const CHARACTERS: usize = 72;
/// Characters for a cell's share of its column's samples, from almost none to all.
const SHADES: &str = ".:-=+*#%@";
/// The faintest shade stands for a share of 10 to the power of minus this.
const FAINTEST: f64 = 5.0;
/// Fewest samples per round, on average, for a heat map.
const SAMPLES_MIN: u64 = 20;
/// Fewest rows of a timeline chart, so that a single fault does not fill it.
const ROWS_MIN: f64 = 6.0;
/// Width of a text timeline, in characters.
const LINE: u32 = 60;

/// A time span, with the sample count in each duration step.
struct Column {
    begin_s: f64,
    end_s: f64,
    steps: BTreeMap<u32, u64>,
}

/// Groups a series' rounds into columns. Empty if there are too few rounds or samples.
fn columns(rounds: &Rounds, start_s: f64, columns_max: usize) -> Vec<Column> {
    let count = |spread: &[(u32, u64)]| spread.iter().map(|(_, count)| count).sum::<u64>();
    let all: u64 = rounds.spread.iter().map(|spread| count(spread)).sum();
    if rounds.spread.len() < 2 || all < SAMPLES_MIN * rounds.spread.len() as u64 {
        return Vec::new();
    }
    let together = rounds.spread.len().div_ceil(columns_max);
    let column = |first: usize| {
        let last = (first + together).min(rounds.spread.len()) - 1;
        let mut steps = BTreeMap::new();
        for (step, count) in rounds.spread[first..=last].iter().flatten() {
            *steps.entry(*step).or_default() += *count;
        }
        let end_s = rounds.begin_s[last] + rounds.lasted_s[last];
        Column { begin_s: rounds.begin_s[first] - start_s, end_s: end_s - start_s, steps }
    };
    (0..rounds.spread.len()).step_by(together).map(column).collect()
}

/// A cell's intensity from 0 to 1, logarithmic in its share of the column's samples.
fn strength(count: u64, all: u64) -> f64 {
    (1.0 + (count as f64 / all as f64).log10() / FAINTEST).clamp(0.0, 1.0)
}

/// A heat map of latency over time.
pub fn heat_map(
    name: &str,
    rounds: &Rounds,
    start_s: f64,
    faults: &[FaultRecord],
) -> Option<Chart> {
    let columns = columns(rounds, start_s, COLUMNS);
    let areas = columns.iter().flat_map(|column| {
        let all = column.steps.values().sum();
        column.steps.iter().map(move |(step, count)| Area {
            x: [column.begin_s, column.end_s],
            y: [*step, step + 1].map(|step| step_ns(step) / rounds.unit.1),
            strength: strength(*count, all).max(0.05),
        })
    });
    let areas: Vec<_> = areas.collect();
    (!areas.is_empty()).then(|| Chart {
        title: format!("{name} over time; darker means more samples"),
        x: Axis::linear(SINCE_FIRST),
        y: Axis::logarithmic(&rounds.unit.0),
        areas,
        marks: marks(faults, start_s),
        ..Chart::default()
    })
}

/// The label of a time axis.
pub const SINCE_FIRST: &str = "seconds since the first round";

/// The time and kind of each injected fault.
pub fn marks(faults: &[FaultRecord], start_s: f64) -> Vec<(f64, String)> {
    let mark = |fault: &FaultRecord| ((fault.begin_s - start_s).max(0.0), fault.kind.clone());
    faults.iter().map(mark).collect()
}

/// A heat map of latency over time, as text.
pub fn heat_text(name: &str, rounds: &Rounds) -> String {
    let start_s = rounds.begin_s.first().copied().unwrap_or_default();
    let columns = columns(rounds, start_s, CHARACTERS);
    let steps: BTreeSet<u32> =
        columns.iter().flat_map(|column| column.steps.keys().copied()).collect();
    let (Some(first), Some(last)) = (steps.first(), steps.last()) else { return String::new() };
    let mut text = format!("{name} over time, {}\n", rounds.unit.0);
    for step in (*first..=*last).rev() {
        let shade = |column: &Column| {
            let all = column.steps.values().sum();
            let strength = strength(*column.steps.get(&step)?, all) * (SHADES.len() - 1) as f64;
            let reached = (0_u32..).zip(SHADES.chars());
            reached.take_while(|(place, _)| f64::from(*place) <= strength).last()
        };
        let line: String =
            columns.iter().map(|column| shade(column).map_or(' ', |(_, shade)| shade)).collect();
        let _ = writeln!(text, "{:>12.1} |{}", step_ns(step) / rounds.unit.1, line.trim_end()); // cannot fail
    }
    let seconds = columns.last().map_or(0.0, |column| column.end_s);
    let _ = writeln!(text, "{:>12} +{} {seconds:.0} s", "", "-".repeat(columns.len()));
    text
}

/// Groups faults by kind, in order of first occurrence.
fn by_kind(faults: &[FaultRecord]) -> Vec<(&str, Vec<&FaultRecord>)> {
    let mut kinds: Vec<(&str, Vec<&FaultRecord>)> = Vec::new();
    for fault in faults {
        match kinds.iter_mut().find(|(kind, _)| *kind == fault.kind) {
            Some((_, all)) => all.push(fault),
            None => kinds.push((&fault.kind, vec![fault])),
        }
    }
    kinds
}

/// One chart per kind of fault, with a timeline row for each fault.
pub fn timelines(faults: &[FaultRecord]) -> Vec<Chart> {
    let chart = |(kind, all): (&str, Vec<&FaultRecord>)| {
        let numbered =
            || all.iter().zip(1_u32..).map(|(fault, number)| (*fault, f64::from(number)));
        let areas = numbered().map(|(fault, number)| Area {
            x: fault.silence_ms.map(|ms| ms.max(1.0)),
            y: [number - 0.3, number + 0.3],
            strength: 0.5,
        });
        let names: BTreeSet<&str> =
            all.iter().flat_map(|fault| &fault.marks_ms).map(|(name, _)| name.as_str()).collect();
        let line = |name: &str| {
            let marks = numbered().flat_map(|(fault, number)| {
                let marks = fault.marks_ms.iter().filter(|(mark, _)| mark == name);
                marks.map(move |(_, ms)| (ms.max(1.0), number))
            });
            Line { name: name.to_owned(), points: Vec::new(), dots: marks.collect() }
        };
        Chart {
            title: format!("{kind}: client outage (red) and observed events"),
            x: Axis { holds: vec![1.0], ..Axis::logarithmic("milliseconds since the fault") },
            y: Axis {
                holds: vec![0.0, (all.len() as f64 + 1.0).max(ROWS_MIN)],
                ..Axis::linear("round")
            },
            lines: names.into_iter().map(line).collect(),
            areas: areas.collect(),
            marks: Vec::new(),
        }
    };
    by_kind(faults).into_iter().map(chart).collect()
}

/// For each kind of fault, the timeline with the median outage, as text.
pub fn timelines_text(faults: &[FaultRecord]) -> String {
    let mut text = String::new();
    for (kind, mut all) in by_kind(faults) {
        let outage = |fault: &FaultRecord| fault.silence_ms[1] - fault.silence_ms[0];
        all.sort_by(|one, other| outage(one).total_cmp(&outage(other)));
        let fault = all[all.len() / 2];
        let [from, to] = fault.silence_ms;
        let end = fault.marks_ms.iter().map(|(_, ms)| *ms).fold(to, f64::max).max(0.1);
        let place = |ms: f64| {
            (0..LINE).take_while(|at| f64::from(*at) * end < ms * f64::from(LINE)).count()
        };
        let mut line = vec!['.'; place(end) + 1];
        line[place(from)..=place(to)].fill('=');
        let mut seen = format!("outage from {from:.1} to {to:.1} ms");
        for (name, ms) in &fault.marks_ms {
            let letter = name.chars().next().unwrap_or('?').to_ascii_uppercase();
            line[place(*ms)] = letter;
            let _ = write!(seen, ", {letter}: {name} {ms:.1}"); // cannot fail
        }
        let line: String = line.into_iter().collect();
        let _ = writeln!(text, "{kind}, median of {}\n  {line}\n  {seen}", all.len());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(count: usize, samples: u64) -> Rounds {
        let steps =
            |round: usize| vec![(32, samples), (if round == 3 { 48 } else { 34 }, samples / 10)];
        Rounds {
            is_floor: false,
            unit: ("us".to_owned(), 1e3),
            begin_s: (0..count).map(|round| 100.0 + 2.0 * round as f64).collect(),
            ns: BTreeMap::new(),
            overall_ns: BTreeMap::new(),
            lasted_s: vec![2.0; count],
            spread: (0..count).map(steps).collect(),
        }
    }

    fn fault_record(kind: &str, outage: f64) -> FaultRecord {
        let marks_ms = vec![("another leads".to_owned(), outage), ("whole".to_owned(), 400.0)];
        FaultRecord {
            kind: kind.to_owned(),
            begin_s: 104.0,
            silence_ms: [1.0, 1.0 + outage],
            marks_ms,
        }
    }

    #[test]
    fn heat_map_has_every_round_and_shows_an_outlier() {
        let chart = heat_map("commit", &rounds(10, 1000), 100.0, &[fault_record("kill", 160.0)]);
        let chart = chart.expect("samples enough");
        assert_eq!(chart.areas.len(), 20);
        assert_eq!(chart.marks, [(4.0, "kill".to_owned())]);
        let slow: Vec<_> = chart.areas.iter().filter(|area| area.y[0] > 900.0).collect();
        assert_eq!(slow.len(), 1, "only one round had any of 1 ms");
        assert_eq!(format!("{:?}", slow[0].x), "[6.0, 8.0]");
        assert!(slow[0].strength < 0.9 && slow[0].strength > 0.5);
        let text = heat_text("commit", &rounds(10, 1000));
        let line = text.lines().find(|line| line.contains("1000.0 |")).expect("1 ms has a line");
        assert_eq!(line.split_once('|').map(|(_, marks)| marks.len()), Some(4), "{text}");
        assert!(heat_map("kill", &rounds(10, 1), 100.0, &[]).is_none(), "single samples make none");
    }

    #[test]
    fn long_runs_share_columns_and_lose_nothing() {
        let all = rounds(1_001, 1000);
        let columns = columns(&all, 100.0, COLUMNS);
        assert!(columns.len() <= COLUMNS);
        let count: u64 = columns.iter().flat_map(|column| column.steps.values()).sum();
        assert_eq!(count, 1_001 * 1_100);
        assert!((columns.last().expect("some").end_s - 2_002.0).abs() < 1e-9);
    }

    #[test]
    fn timeline_has_all_events_and_text_shows_the_median() {
        let faults = [170.0, 150.0, 160.0].map(|outage| fault_record("kill", outage));
        let [chart] = &timelines(&faults)[..] else { panic!("one kind") };
        assert_eq!(chart.areas.len(), 3);
        let names: Vec<_> = chart.lines.iter().map(|line| (&*line.name, line.dots.len())).collect();
        assert_eq!(names, [("another leads", 3), ("whole", 3)]);
        let text = timelines_text(&faults);
        assert!(text.contains("outage from 1.0 to 161.0 ms, A: another leads 160.0"), "{text}");
        assert!(text.contains("==A") && text.contains(".W\n"), "{text}");
    }
}
