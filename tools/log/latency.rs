//! `quorate-log latency`: distributions of the intervals between entry timestamps.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};

use clap::ValueEnum;
use hdrhistogram::Histogram;
use serde_json::json;
use zerocopy::FromBytes;

use quorate::cli::failure::Outcome;
use quorate::frame::Kind;
use quorate::frame::payload::{CommandPrefix, SessionClose};
use quorate::io::log_reader::LogReader;
use quorate::journal::segment::reader::Found;
use quorate::types::Timestamp;

use crate::args::Source;
use crate::pass::pass;
use crate::render::table;
use crate::select::Selection;

/// The most commands per session whose replies await acknowledgement. Older ones are not measured.
const WAITING_MAX: usize = 1 << 16;
/// The largest value in the histograms: one hour. Longer times are clamped to it.
const LONGEST_NS: u64 = 3_600_000_000_000;
/// The number of lines in a `.hgrm` file for each halving of the distance to the 100th percentile.
const TICKS_PER_HALF: u32 = 5;

/// Show percentiles of entry intervals and client round trips
///
/// Both come from the timestamps in the log. A round trip includes the time that the client took to send its next command.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log latency cluster/node-0
  quorate-log latency cluster/node-0 --session 2 --hgrm replied")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    selection: Selection,
    /// Print one distribution as an HDR histogram (.hgrm), in microseconds
    #[arg(long, value_name = "DISTRIBUTION", conflicts_with = "json")]
    hgrm: Option<Which>,
}

/// Which distribution.
#[derive(Clone, Copy, ValueEnum)]
enum Which {
    /// From one entry to the next
    Between,
    /// From a command to the client's next command that acknowledges its reply
    Replied,
}

struct Times {
    last: Option<Timestamp>,
    between: Histogram<u64>,
    replied: Histogram<u64>,
    /// For each session, the client sequence and time of the commands whose replies it has not
    /// acknowledged yet.
    waiting: BTreeMap<u64, VecDeque<(u64, Timestamp)>>,
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| latency(out, args, reader))
}

fn latency(out: &mut dyn Write, args: &Args, reader: &mut LogReader) -> io::Result<u8> {
    let empty = || Histogram::new_with_bounds(1, LONGEST_NS, 3).expect("in bounds");
    let mut times =
        Times { last: None, between: empty(), replied: empty(), waiting: BTreeMap::new() };
    let mut passed = pass(reader, &args.selection, |_, found| times.count(found))?;
    match args.hgrm {
        Some(Which::Between) => hgrm(out, &times.between)?,
        Some(Which::Replied) => hgrm(out, &times.replied)?,
        None => summary(out, args.source.json, &times)?,
    }
    if args.hgrm.is_some() {
        // The `.hgrm` format has no place for problem reports.
        passed.problems.clear();
    }
    passed.say(out, args.source.json, reader)
}

impl Times {
    fn count(&mut self, found: &Found<'_>) {
        let time = found.header.timestamp();
        if let Some(last) = self.last.replace(time) {
            self.between.saturating_record(time.0.saturating_sub(last.0));
        }
        match found.header.kind() {
            Some(Kind::Command | Kind::CommandBatch) => {}
            Some(Kind::SessionClose) => {
                if let Ok((close, _)) = SessionClose::read_from_prefix(found.payload) {
                    self.waiting.remove(&close.session.get());
                }
                return;
            }
            _ => return,
        }
        let Ok((prefix, _)) = CommandPrefix::read_from_prefix(found.payload) else { return };
        let waiting = self.waiting.entry(prefix.session.get()).or_default();
        while let Some(&(number, sent)) = waiting.front()
            && number <= prefix.received_through.get()
        {
            self.replied.saturating_record(time.0.saturating_sub(sent.0));
            waiting.pop_front();
        }
        waiting.push_back((prefix.client_sequence.get(), time));
        if waiting.len() > WAITING_MAX {
            waiting.pop_front();
        }
    }
}

fn summary(out: &mut dyn Write, json: bool, times: &Times) -> io::Result<()> {
    let titles = ["TIMES_US", "COUNT", "P50", "P90", "P99", "P99.9", "MAX"];
    let mut rows = vec![titles.map(str::to_owned).to_vec()];
    for (name, times) in [("between", &times.between), ("replied", &times.replied)] {
        let at = |quantile| times.value_at_quantile(quantile);
        if json {
            let line = json!({
                "times": name, "count": times.len(), "p50_ns": at(0.5), "p90_ns": at(0.9),
                "p99_ns": at(0.99), "p99_9_ns": at(0.999), "max_ns": times.max(),
            });
            writeln!(out, "{line}")?;
            continue;
        }
        let values = [at(0.5), at(0.9), at(0.99), at(0.999), times.max()];
        let values = values.map(|value| format!("{:.3}", value as f64 / 1e3));
        rows.push([name.to_owned(), times.len().to_string()].into_iter().chain(values).collect());
    }
    if json { Ok(()) } else { table(out, &rows, &["TIMES_US"]) }
}

/// The text format that plotters of HDR histograms read.
fn hgrm(out: &mut dyn Write, times: &Histogram<u64>) -> io::Result<()> {
    writeln!(
        out,
        "{:>12} {:>14} {:>10} {:>14}\n",
        "Value", "Percentile", "TotalCount", "1/(1-Percentile)"
    )?;
    let mut total = 0;
    for step in times.iter_quantiles(TICKS_PER_HALF) {
        total += step.count_since_last_iteration();
        let quantile = step.quantile_iterated_to();
        write!(out, "{:12.3} {quantile:14.12} {total:10}", step.value_iterated_to() as f64 / 1e3)?;
        if quantile < 1.0 {
            writeln!(out, " {:14.2}", 1.0 / (1.0 - quantile))?;
        } else {
            writeln!(out)?;
        }
    }
    let (mean, deviation) = (times.mean() / 1e3, times.stdev() / 1e3);
    writeln!(out, "#[Mean    = {mean:12.3}, StdDeviation   = {deviation:12.3}]")?;
    let max = times.max() as f64 / 1e3;
    writeln!(out, "#[Max     = {max:12.3}, Total count    = {:12}]", times.len())
}
