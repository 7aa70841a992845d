//! `quorate-log find`: locates an entry by time, sequence number or position.

use std::io::{self, Write};

use serde_json::json;

use crate::failure::{Failure, Outcome, with_output};
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::Kind;
use quorate_base::types::{Position, Sequence, Timestamp};
use quorate_io::log_reader::{LogReader, Target};
use quorate_journal::segment::reader::ReadFailure;

use crate::log::args::Source;
use crate::log::get::{gone, wanted};
use crate::log::parse::time;
use crate::log::render::{head, print_record};

/// Locate an entry by time, sequence number or position
///
/// Reads only a few pages, whatever the size of the log. Exits with 1 if there is no such entry.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log find cluster/node-0 --time 2026-11-22T09:00:00.004Z
  quorate-log find cluster/node-0 --sequence 5 --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    what: What,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct What {
    /// Find the first entry at or after this time: 2026-11-22T09:30:00Z, 09:30 (today, UTC), 5m, "2 hours ago", or
    /// nanoseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = time)]
    time: Option<Timestamp>,
    /// Find the entry with this sequence number
    #[arg(long, value_name = "NUMBER", value_parser = wanted)]
    sequence: Option<u64>,
    /// Find the entry that contains this byte position
    #[arg(long, value_name = "POSITION", value_parser = wanted)]
    position: Option<u64>,
}

pub fn run(args: &Args) -> Outcome {
    let target = match (args.what.time, args.what.sequence, args.what.position) {
        (Some(time), ..) => Target::Time(time),
        (_, Some(sequence), _) => Target::Sequence(Sequence(sequence)),
        (.., position) => Target::Position(Position(position.unwrap_or(0))),
    };
    let mut reader = args.source.open_for(target)?;
    with_output(|out| find(out, args, target, &mut reader))
}

/// Moves to the entry at `target`. Unless the target is a position, it skips the padding before
/// that entry, which can match the same search.
pub fn arrive(reader: &mut LogReader, target: Target) -> Result<bool, ReadFailure> {
    if !reader.go_to(target)? {
        return Ok(false);
    }
    let here = reader.before();
    let is_padding = reader.next_frame()?.is_some_and(|found| {
        found.header.kind() == Some(Kind::Padding) && !matches!(target, Target::Position(_))
    });
    if !is_padding {
        reader.restart(here);
    }
    Ok(true)
}

fn find(
    out: &mut dyn Write,
    args: &Args,
    target: Target,
    reader: &mut LogReader,
) -> io::Result<u8> {
    let arrived = arrive(reader, target);
    let place = reader.place_of(reader.before().position);
    let place = place.map(|(path, offset)| (path.display().to_string(), offset));
    let found = match arrived {
        Ok(true) => reader.next_frame(),
        Ok(false) => Ok(None),
        Err(trouble) => Err(trouble),
    };
    match found {
        Ok(Some(found)) => {
            let (file, offset) = place.unzip();
            let mut fields = head(&found).to_vec();
            fields.extend([("file", json!(file)), ("offset", json!(offset))]);
            print_record(out, args.source.json, fields)?;
            Ok(EXIT_DONE)
        }
        Ok(None) => Err(Failure::finding(format_args!(
            "no such entry; the log ends at position {}",
            reader.before().position
        ))
        .into()),
        Err(trouble) => Err(gone(reader, &trouble).into()),
    }
}
