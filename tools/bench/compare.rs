//! `compare`: tests whether two runs differ by more than the noise between rounds.
//!
//! Rounds are paired in the order in which they ran, and each pair is judged by the logarithm of
//! its ratio, which cancels slowdowns common to both. Baselines are judged separately: if they
//! differ, the machine changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use quorate::cli::failure::Failure;
use quorate::stream::prng::Prng;
use serde_json::{Map, Value, json};

use crate::bootstrap::Interval;
use crate::distribution::median;
use crate::report::Validity;
use crate::run_file::{LONGEST, RUN_FILE, Rounds, Run};

/// Fewest pairs of rounds for a verdict.
const PAIRS_MIN: usize = 10;
/// The false-positive rate: one in this many comparisons of identical runs may report a difference.
const ONE_OF: usize = 20;
/// The smallest difference to report, as the logarithm of a ratio: about 1 %.
const MATTERS: f64 = 0.01;
/// The environment keys that identify the machine.
const MACHINE: [&str; 6] = ["build", "clock_source", "cores", "cpu", "governor", "kernel"];
/// An arbitrary fixed seed, so that the same files give the same result.
const SEED: u64 = 1;

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate-bench compare before after
  quorate-bench compare before after --json | tail -n 1")]
pub(crate) struct CompareArgs {
    /// Directory of a run (see --out), or a directory of such directories
    before: PathBuf,
    /// The run or runs to compare with BEFORE
    after: PathBuf,
    /// Also print the result as one JSON object on the last line
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand. Returns whether all runs are valid and nothing is significantly slower.
pub(crate) fn run(args: &CompareArgs) -> Result<bool, Failure> {
    let mut validity = Validity::default();
    let [before, after] = [&args.before, &args.after].map(|dir| Side::read(dir, &mut validity));
    let (before, after) = (before?, after?);
    let rows = compare(&before, &after);
    if rows.is_empty() {
        let text =
            format!("the runs share no measurement with at least {PAIRS_MIN} rounds on each side");
        return Err(Failure::usage(text));
    }
    let in_turn = before.overlaps(&after);
    println!("quorate-bench compare: {} and {}", args.before.display(), args.after.display());
    println!(
        "{:<24}{:>10}{:>10}{:>12}   {:<24}",
        "median over rounds", "before", "after", "difference", "interval"
    );
    for row in &rows {
        println!("{}", row.to_text());
    }
    let differing = before.differing(&after);
    for (name, values) in &differing {
        println!("{name} differs: {values}");
    }
    if !in_turn {
        println!(
            "the runs were not interleaved, so a change in the machine can look like a \
             difference"
        );
    }
    if rows.iter().any(|row| row.is_control && row.verdict() != SAME) {
        println!("the baselines differ, so the machine or its load changed between the runs");
    }
    print!("{}", validity.to_text());
    let slower = rows.iter().any(|row| !row.is_control && row.verdict() == SLOWER);
    if args.json {
        let mut report = Map::new();
        report.insert("verb".to_owned(), json!("compare"));
        validity.insert(&mut report);
        report.insert("slower".to_owned(), json!(slower));
        report.insert("in_turn".to_owned(), json!(in_turn));
        report.insert("differing".to_owned(), json!(differing));
        report.insert("rows".to_owned(), rows.iter().map(Row::to_json).collect());
        println!("{}", Value::Object(report));
    }
    Ok(!slower && validity.is_valid())
}

/// One side of the comparison.
#[derive(Default)]
struct Side {
    /// All rounds, by series name, in the order in which they ran.
    rounds: BTreeMap<String, Rounds>,
    /// For each setting and machine property, the values that occur in this side's runs.
    settings: BTreeMap<String, BTreeSet<String>>,
}

impl Side {
    fn read(dir: &Path, validity: &mut Validity) -> Result<Self, Failure> {
        let (mut side, mut runs) = (Self::default(), Vec::new());
        for file in run_files(dir)? {
            let run = Run::read(&file)?;
            run.why.iter().for_each(|why| validity.add(format!("{}: {why}", file.display())));
            let places = run.environment.into_iter().filter(|(key, _)| MACHINE.contains(&&**key));
            for (key, value) in run.settings.into_iter().chain(places) {
                side.settings.entry(key).or_default().insert(value.to_string());
            }
            runs.push(run.rounds);
        }
        let begin = |run: &BTreeMap<String, Rounds>| {
            run.values()
                .filter_map(|rounds| rounds.begin_s.first().copied())
                .fold(f64::MAX, f64::min)
        };
        runs.sort_by(|one, other| begin(one).total_cmp(&begin(other)));
        runs.into_iter().flatten().for_each(|(name, rounds)| side.add(name, rounds));
        Ok(side)
    }

    fn add(&mut self, name: String, mut rounds: Rounds) {
        let Some(all) = self.rounds.get_mut(&name) else {
            self.rounds.insert(name, rounds);
            return;
        };
        let count = rounds.begin_s.len();
        all.begin_s.append(&mut rounds.begin_s);
        for (key, values) in &mut all.ns {
            // If this run lacks a percentile, pad it with `None` for each of its rounds.
            let more = rounds.ns.remove(key).unwrap_or_else(|| vec![None; count]);
            values.extend(more);
        }
    }

    /// The settings that are not the same in all runs of both sides, with each side's values.
    fn differing<'a>(&'a self, other: &'a Self) -> BTreeMap<&'a str, String> {
        let keys = self.settings.keys().chain(other.settings.keys());
        let differing = keys.filter_map(|key| {
            let [one, other] = [self, other].map(|side| side.settings.get(key));
            let text = |values: Option<&BTreeSet<String>>| {
                let values: Vec<_> = values.into_iter().flatten().map(String::as_str).collect();
                if values.is_empty() { "unset".to_owned() } else { values.join(" or ") }
            };
            let same = one == other && one.is_some_and(|values| values.len() == 1);
            (!same).then(|| (key.as_str(), format!("{} before, {} after", text(one), text(other))))
        });
        differing.collect()
    }

    /// Start times of the first and the last round.
    fn span(&self) -> (f64, f64) {
        let begins = self.rounds.values().flat_map(|rounds| &rounds.begin_s);
        begins.fold((f64::MAX, f64::MIN), |(first, last), begin| {
            (first.min(*begin), last.max(*begin))
        })
    }

    fn overlaps(&self, other: &Self) -> bool {
        let ((first, last), (other_first, other_last)) = (self.span(), other.span());
        first < other_last && other_first < last
    }
}

/// The run file in `dir`, or else those in its subdirectories.
fn run_files(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let own = dir.join(RUN_FILE);
    if own.exists() {
        return Ok(vec![own]);
    }
    let entries = fs::read_dir(dir).into_iter().flatten();
    let files = entries.filter_map(|entry| Some(entry.ok()?.path().join(RUN_FILE)));
    let files: Vec<_> = files.filter(|file| file.exists()).collect();
    if files.is_empty() {
        let text =
            format!("{}: no {RUN_FILE} in this directory or its subdirectories", dir.display());
        return Err(Failure::usage(text));
    }
    Ok(files)
}

const SAME: &str = "no difference";
const SLOWER: &str = "slower";
const FASTER: &str = "faster";

/// One percentile of one series that both sides measured.
struct Pairs {
    name: String,
    /// A baseline, which shows whether the machine changed.
    is_control: bool,
    /// Nanoseconds per display unit.
    unit_ns: f64,
    /// Before and after, in nanoseconds.
    ns: Vec<(f64, f64)>,
}

/// The comparison result for one `Pairs`.
struct Row {
    name: String,
    is_control: bool,
    /// Medians over the rounds, in the display unit.
    before: f64,
    after: f64,
    /// Confidence interval of the mean log ratio.
    difference: Interval,
}

/// Compares the sides deterministically. The Bonferroni correction is applied separately to the
/// measured series and to the baselines.
fn compare(before: &Side, after: &Side) -> Vec<Row> {
    let all = in_common(before, after);
    let mut random = Prng::new(SEED);
    let judge = |pairs: &Pairs| {
        let alike = all.iter().filter(|other| other.is_control == pairs.is_control).count();
        let ratios: Vec<_> = pairs.ns.iter().map(|(before, after)| (after / before).ln()).collect();
        let middle = |of: fn(&(f64, f64)) -> f64| {
            median(pairs.ns.iter().map(of).collect()).unwrap_or_default() / pairs.unit_ns
        };
        Row {
            name: pairs.name.clone(),
            is_control: pairs.is_control,
            before: middle(|pair| pair.0),
            after: middle(|pair| pair.1),
            difference: Interval::of(&ratios, ONE_OF * alike, &mut random),
        }
    };
    all.iter().map(judge).collect()
}

/// All percentiles that both sides have in enough rounds.
fn in_common(before: &Side, after: &Side) -> Vec<Pairs> {
    let only_floors = before.rounds.values().all(|rounds| rounds.is_floor);
    let mut all = Vec::new();
    for (name, one) in &before.rounds {
        let Some(other) = after.rounds.get(name) else { continue };
        let is_control = one.is_floor && !only_floors;
        let known = one.ns.iter().filter_map(|(key, values)| {
            let ns = paired(values, other.ns.get(key)?);
            (ns.len() >= PAIRS_MIN).then_some((key, ns))
        });
        let mut known: Vec<_> = known.collect();
        // The maximum is too noisy to compare, unless it is the only figure, as for outages.
        if known.len() > 1 {
            known.retain(|(key, _)| *key != LONGEST);
        }
        let (unit, unit_ns) = &one.unit;
        let pairs = |(key, ns)| {
            let name = format!("{name} {key}, {unit}");
            Pairs { name, is_control, unit_ns: *unit_ns, ns }
        };
        all.extend(known.into_iter().map(pairs));
    }
    all
}

/// The values of rounds in which both sides have one.
fn paired(before: &[Option<u64>], after: &[Option<u64>]) -> Vec<(f64, f64)> {
    let pairs = before.iter().zip(after);
    let known = pairs.filter_map(|(before, after)| Some(((*before)?, (*after)?)));
    known.map(|(before, after)| (before.max(1) as f64, after.max(1) as f64)).collect()
}

impl Row {
    fn verdict(&self) -> &'static str {
        match self.difference {
            Interval { low, mean, .. } if low > 0.0 && mean > MATTERS => SLOWER,
            Interval { high, mean, .. } if high < 0.0 && mean < -MATTERS => FASTER,
            _ => SAME,
        }
    }

    /// The difference and its interval, in percent.
    fn percent(&self) -> [f64; 3] {
        let Interval { mean, low, high } = self.difference;
        [mean, low, high].map(|ratio| (ratio.exp_m1() * 1_000.0).round() / 10.0)
    }

    fn to_text(&self) -> String {
        let Self { name, before, after, .. } = self;
        let [mean, low, high] = self.percent();
        let interval = format!("{low:+.1} % to {high:+.1} %");
        let floor = if self.is_control { " (baseline)" } else { "" };
        let verdict = self.verdict();
        format!(
            "{name:<24}{before:>10.1}{after:>10.1}{mean:>+10.1} %   {interval:<24}{verdict}{floor}"
        )
    }

    fn to_json(&self) -> Value {
        let [mean, low, high] = self.percent();
        json!({
            "name": self.name,
            "floor": self.is_control,
            "before": self.before,
            "after": self.after,
            "difference_percent": mean,
            "low_percent": low,
            "high_percent": high,
            "verdict": self.verdict(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Simulates ten interleaved rounds on a shared machine. Some rounds are slow for both sides, and
    /// each has a few percent of noise, more in the tail. The second side takes `slower` times as long.
    fn sides(seed: u64, slower: f64) -> [Side; 2] {
        let random = &mut Prng::new(seed);
        let mut sides = [Side::default(), Side::default()];
        for round in 0..10 {
            let mood = if random.below(5) == 0 { 1.6 } else { 1.0 };
            for (side, factor) in sides.iter_mut().zip([1.0, slower]) {
                let values =
                    [("p50", 26_000.0, 0.04), ("p90", 33_000.0, 0.06), ("p99", 80_000.0, 0.15)];
                let ns = values.map(|(key, ns, noise)| {
                    let ns = ns * mood * factor * (noise * normal(random)).exp();
                    let ns = Duration::from_secs_f64(ns / 1e9).as_nanos() as u64;
                    (key.to_owned(), vec![Some(ns)])
                });
                let begin_s = vec![f64::from(round)];
                let rounds = Rounds {
                    is_floor: false,
                    unit: us(),
                    begin_s,
                    ns: ns.into(),
                    ..Rounds::default()
                };
                side.add("commit".to_owned(), rounds);
            }
        }
        sides
    }

    fn us() -> (String, f64) {
        ("us".to_owned(), 1e3)
    }

    /// Nearly normal, around 0, with a deviation of 1.
    fn normal(random: &mut Prng) -> f64 {
        (0..12).map(|_| random.below(1 << 20) as f64 / f64::from(1 << 20)).sum::<f64>() - 6.0
    }

    /// How many of the comparisons report something slower, and how many something faster.
    fn found(slower: f64, comparisons: u64) -> [usize; 2] {
        let mut found = [0; 2];
        for seed in 0..comparisons {
            let [before, after] = sides(seed, slower);
            let rows = compare(&before, &after);
            for (count, verdict) in found.iter_mut().zip([SLOWER, FASTER]) {
                *count += usize::from(rows.iter().any(|row| row.verdict() == verdict));
            }
        }
        found
    }

    #[test]
    fn false_positive_rate_is_at_most_one_in_twenty() {
        let [slower, faster] = found(1.0, 200);
        assert!(slower + faster <= 10, "{slower} and {faster} of 200");
    }

    #[test]
    fn clear_slowdowns_and_speedups_are_detected() {
        let [slower, faster] = found(1.25, 60);
        assert!(slower >= 57 && faster == 0, "{slower} and {faster} of 60");
        let [slower, faster] = found(0.8, 60);
        assert!(slower == 0 && faster >= 57, "{slower} and {faster} of 60");
    }

    #[test]
    fn floors_are_controls_unless_there_is_nothing_else() {
        let [mut before, mut after] = sides(1, 1.0);
        for side in [&mut before, &mut after] {
            let Rounds { begin_s, ns, .. } = &side.rounds["commit"];
            let floor = Rounds {
                is_floor: true,
                unit: us(),
                begin_s: begin_s.clone(),
                ns: ns.clone(),
                ..Rounds::default()
            };
            side.rounds.insert("raw_udp".to_owned(), floor);
        }
        let controls = |before: &Side, after: &Side| {
            let rows = compare(before, after);
            (rows.len(), rows.iter().filter(|row| row.is_control).count())
        };
        assert_eq!(controls(&before, &after), (6, 3));
        before.rounds.remove("commit");
        assert_eq!(controls(&before, &after), (3, 0));
        before.rounds.remove("raw_udp");
        assert_eq!(controls(&before, &after), (0, 0));
    }

    #[test]
    fn outages_are_compared_by_their_maximum() {
        let ns = || {
            BTreeMap::from([
                ("p50".to_owned(), vec![None; 10]),
                (LONGEST.to_owned(), vec![Some(7); 10]),
            ])
        };
        let side = || {
            let rounds = Rounds {
                is_floor: false,
                unit: us(),
                begin_s: vec![0.0; 10],
                ns: ns(),
                ..Rounds::default()
            };
            Side { rounds: BTreeMap::from([("kill".to_owned(), rounds)]), ..Side::default() }
        };
        let rows = compare(&side(), &side());
        let [row] = &rows[..] else { panic!("{} rows", rows.len()) };
        assert_eq!((row.name.as_str(), row.verdict()), ("kill max, us", SAME));
    }

    #[test]
    fn differing_settings_are_reported() {
        let side = |all: &[(&str, &str)]| {
            let mut side = Side::default();
            for (key, value) in all {
                let values = side.settings.entry((*key).to_owned()).or_default();
                values.insert((*value).to_owned());
            }
            side
        };
        let before = side(&[("payload_bytes", "32"), ("nodes", "3"), ("rate", "5"), ("rate", "6")]);
        let after = side(&[("payload_bytes", "288"), ("nodes", "3"), ("rate", "5"), ("rate", "6")]);
        let differing = before.differing(&after);
        let differing: Vec<_> = differing.iter().map(|(key, text)| (*key, text.as_str())).collect();
        assert_eq!(
            differing,
            [("payload_bytes", "32 before, 288 after"), ("rate", "5 or 6 before, 5 or 6 after")]
        );
        assert_eq!(before.differing(&Side::default())["nodes"], "3 before, unset after");
    }

    #[test]
    fn runs_that_were_not_interleaved_are_detected() {
        let [before, mut after] = sides(1, 1.0);
        assert!(before.overlaps(&after) && after.overlaps(&before));
        for rounds in after.rounds.values_mut() {
            rounds.begin_s.iter_mut().for_each(|begin| *begin += 10.0);
        }
        assert!(!before.overlaps(&after) && !after.overlaps(&before));
    }
}
