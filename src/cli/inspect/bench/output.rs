//! Outputs a run's results: as JSON on the last line, and as files in the `--out` directory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{
    IntervalLogWriterBuilder, IntervalLogWriterError, Tag,
};
use serde_json::{Map, Value, json};

use quorate_admin::terminal::complain;
use quorate_base::text::escape;

use crate::failure::Failure;

use crate::bench::distribution::{Distribution, PERCENTILES, Unit};
use crate::bench::page::SHOWN;
use crate::bench::percentiles;
use crate::bench::run_file::{LONGEST, RUN_FILE, Rounds};

/// An interval log with one histogram per round, for Java's `HistogramLogProcessor` and similar tools.
const ROUNDS_FILE: &str = "rounds.hlog";
/// The prefix of each round's line in that file.
const TAG: &[u8] = b"Tag=";
const WRITING: &str = "writing to the --out directory";

/// The options that select where results are written.
#[derive(Clone, Debug, clap::Args)]
pub struct Output {
    /// Also print the result as one JSON object on the last line
    #[arg(long)]
    json: bool,
    /// Save the run in this directory: run.json, rounds.hlog and one .hgrm file per series
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// All rounds of one measured series.
pub struct Recorded<'a> {
    /// Must not contain spaces or commas.
    pub name: String,
    /// Whether this is a baseline, which shows what the machine can do.
    pub is_floor: bool,
    /// The unit of its percentiles in the report.
    pub unit: Unit,
    pub rounds: Vec<Round<'a>>,
}

/// One round's time span and latencies.
#[derive(Clone, Copy)]
pub struct Round<'a> {
    pub when: When,
    pub distribution: &'a Distribution,
}

/// A span of wall-clock time.
#[derive(Clone, Copy, Debug)]
pub struct When {
    pub begin: SystemTime,
    pub lasted: Duration,
}

/// The summary of a series for the run's files. It keeps no histogram per round, so it stays small.
pub struct Kept {
    name: String,
    unit: Unit,
    rounds: Rounds,
    /// All rounds together.
    pub all: Distribution,
    /// Start of the first round.
    start: Option<SystemTime>,
}

impl Output {
    /// The directory of `--out`.
    pub fn dir(&self) -> Option<&Path> {
        self.out.as_deref()
    }

    /// Creates the output directory up front, so that a run does not fail at its end. Fails if the
    /// directory already contains a run.
    pub fn prepare(&self) -> Result<(), Failure> {
        let Some(dir) = &self.out else { return Ok(()) };
        fs::create_dir_all(dir).map_err(Failure::host("creating the --out directory"))?;
        if dir.join(RUN_FILE).exists() {
            let text = format!(
                "--out {}: already contains a run; choose another directory",
                dir.display()
            );
            return Err(Failure::usage(text));
        }
        Ok(())
    }

    /// Outputs a complete run, as `--json` and `--out` request.
    pub fn give(&self, report: Map<String, Value>, all: &[Recorded<'_>]) -> Result<(), Failure> {
        if let Some(dir) = &self.out {
            let write = || {
                let mut rounds: Vec<_> = all.iter().flat_map(Recorded::named).collect();
                rounds.sort_by_key(|(_, round)| round.when.begin);
                let start = rounds.first().map_or(UNIX_EPOCH, |(_, round)| round.when.begin);
                fs::write(dir.join(ROUNDS_FILE), rounds_text(start, &rounds)?)
            };
            write().map_err(Failure::host(WRITING))?;
        }
        self.finish(report, &all.iter().map(Recorded::keep).collect::<Vec<_>>())
    }

    /// Adds a round of a long run, and appends it to the interval log at once.
    pub fn add(&self, kept: &mut Kept, round: Round<'_>) -> Result<(), Failure> {
        let is_first = kept.start.is_none();
        kept.add(round);
        let Some(dir) = &self.out else { return Ok(()) };
        let write = || {
            let text = rounds_text(kept.start.unwrap_or(UNIX_EPOCH), &[(&kept.name, round)])?;
            // The log's header is written only with the first round.
            let begin = text.windows(TAG.len()).position(|bytes| bytes == TAG).unwrap_or(0);
            let text = if is_first { &text[..] } else { &text[begin..] };
            let mut options = File::options();
            options.create(true).append(true).open(dir.join(ROUNDS_FILE))?.write_all(text)
        };
        write().map_err(Failure::host(WRITING))
    }

    /// Writes the report and percentile files so far. The interval log must already be written.
    pub fn keep(&self, mut report: Map<String, Value>, all: &[Kept]) -> Result<(), Failure> {
        let Some(dir) = &self.out else { return Ok(()) };
        report.insert("command".to_owned(), std::env::args().skip(1).collect());
        let named = all.iter().map(|one| (one.name.clone(), json!(one.rounds)));
        report.insert("rounds".to_owned(), Value::Object(named.collect()));
        write(dir, &Value::Object(report), all).map_err(Failure::host(WRITING))
    }

    /// Like `keep`, at the end of the run. Also prints the JSON line if requested.
    pub fn finish(&self, report: Map<String, Value>, all: &[Kept]) -> Result<(), Failure> {
        if self.json {
            super::show(&format!("{}\n", escape::json(&Value::Object(report.clone()).to_string())));
        }
        self.keep(report, all)?;
        if let Some(dir) = &self.out {
            complain(&format_args!("written to {}", escape::path(dir)));
        }
        Ok(())
    }
}

impl Recorded<'_> {
    fn named(&self) -> impl Iterator<Item = (&str, Round<'_>)> {
        self.rounds.iter().map(|round| (self.name.as_str(), *round))
    }
    fn keep(&self) -> Kept {
        let mut kept = Kept::new(&self.name, self.is_floor, self.unit);
        self.rounds.iter().for_each(|round| kept.add(*round));
        kept
    }
}

impl Kept {
    /// Creates an empty summary. The arguments are as in [`Recorded`].
    pub fn new(name: &str, is_floor: bool, unit: Unit) -> Self {
        let keys = PERCENTILES.iter().map(|percentile| percentile.key).chain([LONGEST]);
        let rounds = Rounds {
            is_floor,
            unit: (unit.name().to_owned(), unit.recorded()),
            begin_s: Vec::new(),
            ns: keys.map(|key| (key.to_owned(), Vec::new())).collect(),
            lasted_s: Vec::new(),
            ..Rounds::default()
        };
        Self { name: name.to_owned(), unit, rounds, all: Distribution::new(), start: None }
    }

    fn add(&mut self, Round { when, distribution }: Round<'_>) {
        self.start.get_or_insert(when.begin);
        self.all.merge(distribution);
        let rounds = &mut self.rounds;
        rounds.begin_s.push(since_epoch(when.begin).as_secs_f64());
        rounds.lasted_s.push(when.lasted.as_secs_f64());
        let overall = |(name, quantile): (&str, _)| {
            (name.to_owned(), self.all.histogram().value_at_quantile(quantile))
        };
        rounds.overall_ns = SHOWN.into_iter().map(overall).collect();
        rounds.spread.push(distribution.spread());
        for percentile in &PERCENTILES {
            let values = rounds.ns.entry(percentile.key.to_owned()).or_default();
            values.push(distribution.at_ns(percentile));
        }
        rounds.ns.entry(LONGEST.to_owned()).or_default().push(distribution.max_ns());
    }
}

/// Time since the Unix epoch.
pub fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Writes the report last and atomically, so that its presence implies that the other files exist.
fn write(dir: &Path, report: &Value, all: &[Kept]) -> io::Result<()> {
    for one in all {
        let text = percentiles::text(one.all.histogram(), one.unit.recorded());
        fs::write(dir.join(format!("{}.hgrm", one.name)), text)?;
    }
    let unfinished = dir.join(format!("{RUN_FILE}.new"));
    fs::write(&unfinished, format!("{report:#}\n"))?;
    fs::rename(unfinished, dir.join(RUN_FILE))
}

/// An interval log of these rounds, whose times count from `start`.
fn rounds_text(start: SystemTime, rounds: &[(&str, Round<'_>)]) -> io::Result<Vec<u8>> {
    let (mut text, mut serializer) = (Vec::new(), V2DeflateSerializer::new());
    let mut log = IntervalLogWriterBuilder::new()
        .add_comment(concat!("[Logged with quorate-bench ", env!("CARGO_PKG_VERSION"), "]"))
        .with_start_time(start)
        .with_base_time(start)
        .with_max_value_divisor(1e6)
        .begin_log_with(&mut text, &mut serializer)?;
    for (name, round) in rounds {
        let after = round.when.begin.duration_since(start).unwrap_or_default();
        let histogram = round.distribution.histogram();
        let written = log.write_histogram(histogram, after, round.when.lasted, Tag::new(name));
        written.map_err(|error| match error {
            IntervalLogWriterError::IoError(error) => error,
            IntervalLogWriterError::SerializeError(error) => io::Error::other(error.to_string()),
        })?;
    }
    Ok(text)
}
