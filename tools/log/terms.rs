//! `quorate-log terms`: lists leadership terms.

use std::io::{self, Write};

use serde_json::json;
use zerocopy::FromBytes;

use quorate::cli::failure::Outcome;
use quorate::frame::Kind;
use quorate::frame::payload::TermStart;
use quorate::io::log_reader::LogReader;
use quorate::journal::segment::reader::Found;
use quorate::types::{Generation, Timestamp};

use crate::args::Source;
use crate::pass::pass;
use crate::render::{table, time_text};
use crate::select::Selection;

/// List leadership terms with their leader, entries and duration
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log terms cluster/node-0
  quorate-log terms cluster/node-0 --term 1.. --json")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    selection: Selection,
}

/// A leadership, as far as its entries are in the log.
struct Leadership {
    term: u32,
    /// `None` if the term's first entry is not in the log, or was not selected.
    start: Option<TermStart>,
    position: u64,
    sequences: (u64, u64),
    entries: u64,
    times: (Timestamp, Timestamp),
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| list(out, args, reader))
}

fn list(out: &mut dyn Write, args: &Args, reader: &mut LogReader) -> io::Result<u8> {
    let mut terms: Vec<Leadership> = Vec::new();
    let passed = pass(reader, &args.selection, |_, found| count(&mut terms, found))?;
    print(out, args.source.json, &terms)?;
    passed.say(out, args.source.json, reader)
}

fn count(terms: &mut Vec<Leadership>, found: &Found<'_>) {
    let header = &found.header;
    let (term, sequence, time) = (header.term().0, header.sequence().0, header.timestamp());
    match terms.last_mut().filter(|last| last.term == term) {
        Some(last) => {
            last.entries += 1;
            last.sequences.1 = sequence;
            last.times.1 = last.times.1.max(time);
        }
        None => terms.push(Leadership {
            term,
            start: None,
            position: found.position.0,
            sequences: (sequence, sequence),
            entries: 1,
            times: (time, time),
        }),
    }
    if header.kind() == Some(Kind::TermStart)
        && let Some(last) = terms.last_mut()
    {
        last.start = TermStart::read_from_prefix(found.payload).ok().map(|(start, _)| start);
    }
}

fn print(out: &mut dyn Write, json: bool, terms: &[Leadership]) -> io::Result<()> {
    let titles = [
        "TERM",
        "GENERATION",
        "LEADER",
        "POSITION",
        "FIRST",
        "LAST",
        "ENTRIES",
        "STARTED",
        "SECONDS",
    ];
    let mut rows = vec![titles.map(str::to_owned).to_vec()];
    for Leadership { term, start, position, sequences, entries, times } in terms {
        let generation =
            start.map(|start| Generation::from_u64(start.generation.get()).to_string());
        let leader = start.map(|start| start.leader.get());
        let seconds = times.1.0.saturating_sub(times.0.0) as f64 / 1e9;
        if json {
            let line = json!({
                "term": term,
                "generation": generation,
                "leader": leader,
                "position": position,
                "first_sequence": sequences.0,
                "last_sequence": sequences.1,
                "entries": entries,
                "first_time": time_text(times.0),
                "last_time": time_text(times.1),
                "seconds": seconds,
            });
            writeln!(out, "{line}")?;
            continue;
        }
        rows.push(vec![
            term.to_string(),
            generation.unwrap_or_else(|| "-".to_owned()),
            leader.map_or("-".to_owned(), |leader| leader.to_string()),
            position.to_string(),
            sequences.0.to_string(),
            sequences.1.to_string(),
            entries.to_string(),
            time_text(times.0),
            format!("{seconds:.3}"),
        ]);
    }
    if json { Ok(()) } else { table(out, &rows, &["GENERATION", "STARTED"]) }
}
