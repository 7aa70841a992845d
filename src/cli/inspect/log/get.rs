//! `quorate-log get`: prints one entry in full.

use std::io::{self, Write};

use serde_json::json;

use crate::failure::{Failure, Outcome, with_output};
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::FrameError;
use quorate_base::types::{Position, Sequence};
use quorate_io::log_reader::{IgnoredCommands, LogReader, Target};
use quorate_journal::segment::reader::{Cause, Found, ReadFailure};

use crate::log::args::Source;
use crate::log::decode::{Commands, fields};
use crate::log::dump::Look;
use crate::log::find::arrive;
use crate::log::ignored::marked;
use crate::log::parse::number;
use crate::log::problem::What;
use crate::log::render::{self, head, hex, print_record};
use crate::log::walk::damage;

/// Show one entry in full: fields, payload, file and offset
///
/// Reads only a few pages, whatever the size of the log. Exits with 1 if there is no such entry.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log get cluster/node-0 5
  quorate-log get cluster/node-0 --position 0 --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
    /// Sequence number of the entry
    #[arg(value_parser = wanted, required_unless_present = "position", conflicts_with = "position")]
    sequence: Option<u64>,
    /// Show the entry that contains this byte position
    #[arg(long, value_name = "POSITION", value_parser = wanted)]
    position: Option<u64>,
    #[command(flatten)]
    look: Look,
}

/// Parses a numeric argument.
pub fn wanted(text: &str) -> Result<u64, String> {
    number(text)
        .ok_or_else(|| "expected a decimal number, or a hexadecimal number with 0x".to_owned())
}

pub fn run(args: &Args) -> Outcome {
    let target = match (args.sequence, args.position) {
        (Some(sequence), _) => Target::Sequence(Sequence(sequence)),
        (None, position) => Target::Position(Position(position.unwrap_or(0))),
    };
    let mut reader = args.source.open_for(target)?;
    args.look.decode(&args.source, args.source.json, |show| {
        with_output(|out| get(out, Commands { whole: true, ..show }, target, &mut reader))
    })
}

fn get(
    out: &mut dyn Write,
    show: Commands<'_>,
    target: Target,
    reader: &mut LogReader,
) -> io::Result<u8> {
    let arrived = arrive(reader, target);
    let (limit, stops_at_commit) = (reader.limit(), reader.stops_at_commit());
    let place = reader.place_of(reader.before().position);
    let mut ignored = reader.ignored_commands();
    let found = match arrived {
        Ok(true) => reader.next_frame(),
        Ok(false) => Ok(None),
        Err(trouble) => Err(trouble),
    };
    match found {
        Ok(Some(found)) if is_it(target, &found) => {
            let place = place.map(|(path, offset)| (path.display().to_string(), offset));
            whole(out, show, &found, place, &mut ignored)?;
            Ok(EXIT_DONE)
        }
        Ok(_) if stops_at_commit => Err(Failure::finding(format_args!(
            "the entry is not in this log up to the commit position {limit}"
        ))
        .into()),
        Ok(_) => Err(Failure::finding("the entry is not in this log").into()),
        Err(trouble) => Err(gone(reader, &trouble).into()),
    }
}

/// Explains why a lookup stopped before its target: corruption, retention, the end of the log, or
/// a position that no entry has.
pub fn gone(reader: &mut LogReader, trouble: &ReadFailure) -> Failure {
    if matches!(trouble.cause, Cause::Frame(FrameError::NoEntry)) {
        let run = reader.before();
        return Failure::finding(format_args!(
            "no entry has position {}; it lies in the run of commands that starts with entry {} at position {}, so name the command by its sequence number",
            trouble.position,
            run.sequence.next(),
            run.position
        ));
    }
    match damage(reader, trouble) {
        Some(problem) if problem.what == What::Left => Failure::finding(problem),
        Some(problem) => Failure::failed(problem),
        None => Failure::finding(format_args!(
            "the entry is not in this log, which ends at position {}",
            trouble.position
        )),
    }
}

fn is_it(target: Target, found: &Found<'_>) -> bool {
    match target {
        Target::Sequence(sequence) => found.header.sequence() == sequence,
        Target::Position(position) => found.position <= position,
        Target::Time(_) | Target::Term(_) => true,
    }
}

/// Prints an entry in full: its header, file and offset, decoded fields and payload.
pub fn whole(
    out: &mut dyn Write,
    show: Commands<'_>,
    found: &Found<'_>,
    place: Option<(String, u64)>,
    ignored: &mut IgnoredCommands,
) -> io::Result<()> {
    let (file, offset) = place.unzip();
    let place = [("file", json!(file)), ("offset", json!(offset))];
    let all =
        head(found).into_iter().chain(place).chain(marked(ignored, found, fields(found, show)));
    let mut all: Vec<_> = all.collect();
    if show.json {
        all.push(("payload", json!(hex(found.payload))));
        return print_record(out, true, all);
    }
    print_record(out, false, all)?;
    render::hexdump(out, found.payload)
}
