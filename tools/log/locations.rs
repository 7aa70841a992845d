//! `quorate-log locations`: shows the edge locations, systems and modules at a point in the log.

use core::ops::ControlFlow;
use std::io::{self, Write};

use serde_json::json;

use quorate::cli::failure::{Failure, Outcome};
use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate::frame::locations::Record;
use quorate::frame::{Kind, Predecessor};
use quorate::io::disk::read_only::BesideDisk;
use quorate::io::log_reader::LogReader;
use quorate::journal::segment::reader::Found;
use quorate::journal::snapshot::{SnapshotReader, Stamp, snapshots};
use quorate::runtime::terminal::complain;
use quorate::runtime::{locations_json, write_locations};
use quorate::session::{Locations, read_locations};
use quorate::types::{Position, Timestamp};

use crate::args::Source;
use crate::dump::say_end;
use crate::get::wanted;
use crate::parse::time;
use crate::render::{self, json_line};
use crate::replay::require_whole_log;
use crate::walk::{Step, walk};

/// Show edge locations, their modules and their active side
///
/// Starts from the newest snapshot before the chosen point and reads the log from there. Exits with 1 if there are no
/// locations.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log locations cluster/node-0
  quorate-log locations cluster/node-0 --time '5 minutes ago' --json")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    place: Place,
}

/// Up to where the log is told; to its end unless one is given.
#[derive(clap::Args)]
#[group(multiple = false)]
struct Place {
    /// Show the state at this time: 2026-11-22T09:30:00Z, 09:30 (today, UTC), 5m, "2 hours ago", or nanoseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = time)]
    time: Option<Timestamp>,
    /// Show the state after this entry
    #[arg(long, value_name = "NUMBER", value_parser = wanted)]
    sequence: Option<u64>,
    /// Show the state at this byte position
    #[arg(long, value_name = "POSITION", value_parser = wanted)]
    position: Option<u64>,
}

impl Place {
    /// Whether an entry or snapshot with this end, sequence number and time is at or before the
    /// chosen point.
    fn holds(&self, end: Position, sequence: u64, time: Timestamp) -> bool {
        self.position.is_none_or(|position| end.0 <= position)
            && self.sequence.is_none_or(|wanted| sequence <= wanted)
            && self.time.is_none_or(|wanted| time <= wanted)
    }

    fn holds_entry(&self, found: &Found<'_>, end: Position) -> bool {
        let header = &found.header;

        self.holds(end, header.sequence().0, header.timestamp())
    }
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| locations(out, args, reader))
}

fn locations(out: &mut dyn Write, args: &Args, reader: &mut LogReader) -> io::Result<u8> {
    let mut table = begin(args, reader)?;
    let (mut code, mut at) = (EXIT_DONE, reader.before());
    let end = walk(reader, |step| match step {
        Step::Frame(_, found, after) if args.place.holds_entry(&found, after.position) => {
            at = after;
            if found.header.kind() == Some(Kind::Location)
                && let Ok(record) = Record::read(found.payload)
            {
                table.apply(&record, found.header.sequence(), found.header.timestamp());
            }
            Ok(ControlFlow::Continue(()))
        }
        Step::Frame(..) => Ok(ControlFlow::Break(())),
        Step::Problem(problem) => {
            // A damaged entry's effect is unknown, so show the state as of the last good entry.
            render::problem(out, args.source.json, problem)?;
            code = code.max(problem.what.code(false));
            Ok(ControlFlow::Break(()))
        }
    })?;
    say(out, args, &table, at)?;
    out.flush()?;
    say_end(reader, end);
    let is_empty = table.all().next().is_none();
    Ok(if is_empty { code.max(EXIT_FINDINGS) } else { code })
}

/// Loads the table from the newest usable snapshot, and moves the reader to the entry after it.
/// Without a snapshot, the table is empty.
fn begin(args: &Args, reader: &mut LogReader) -> Result<Locations, Failure> {
    let (path, group, limit) = (args.source.path(), reader.group(), reader.limit());
    let disk = BesideDisk::new(path);
    let there = if path.is_dir() { snapshots(&disk).unwrap_or_default() } else { Vec::new() };
    for position in there.into_iter().rev().filter(|&position| position <= limit) {
        let opened = SnapshotReader::open(&disk, group, position);
        let read = opened.map_err(|error| error.to_string()).and_then(|mut snapshot| {
            let Stamp { before, time, .. } = *snapshot.stamp();
            if !args.place.holds(before.position, before.sequence.0, time) {
                return Ok(None);
            }
            let table = read_locations(&mut snapshot).map_err(|error| error.to_string())?;
            Ok(Some((before, table)))
        });
        match read {
            Ok(Some((before, table))) => {
                reader.restart(before);
                return Ok(table);
            }
            Ok(None) => {}
            Err(error) => {
                complain(&format_args!("cannot use the snapshot at position {position}: {error}"));
            }
        }
    }
    require_whole_log(reader).map(|()| Locations::default())
}

fn say(out: &mut dyn Write, args: &Args, table: &Locations, at: Predecessor) -> io::Result<()> {
    let mut all = locations_json(table);
    if args.source.json {
        all["position"] = json!(at.position.0);
        all["sequence"] = json!(at.sequence.0);
        return json_line(out, &all);
    }
    write_locations(out, &all)?;
    if table.all().next().is_none() {
        complain(&format_args!("there are no locations as of entry {}", at.sequence));
    }
    Ok(())
}
