//! `quorate-log diff`: finds where two logs diverge.
//!
//! Each segment header holds the running checksum of everything before it. A binary search over the headers finds the last
//! segment that both logs share, and only that segment is read.

use core::ops::ControlFlow;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;

use serde_json::{Value, json};

use quorate::cli::failure::Outcome;
use quorate::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate::frame::{FrameHeader, Predecessor};
use quorate::io::log_reader::LogReader;
use quorate::journal::segment::reader::Found;
use quorate::runtime::terminal::complain;
use quorate::text::escape;
use quorate::types::Position;

use crate::args::Source;
use crate::decode::Commands;
use crate::dump::Look;
use crate::list::starts;
use crate::peer::Peer;
use crate::problem::{Problem, What};
use crate::render::{self, json_line};
use crate::walk::{damage, newer, start_at, walk};

/// Find where two logs diverge
///
/// Exits with 1 if they diverge. A log that is only shorter does not count as different.
///
/// Reads the segment headers and the one segment in which the logs diverge or end. Use --deep or `verify` to detect
/// corruption in earlier segments.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log diff cluster/node-0 cluster/node-1
  quorate-log diff cluster/node-0 cluster/node-1 --uncommitted --json
  quorate-log diff cluster/node-0 --node 1")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// The log to compare with
    #[arg(required_unless_present = "node")]
    other: Option<PathBuf>,
    /// Compare with this member's log over the network; the node at PATH must be running
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["other", "deep"])]
    node: Option<u16>,
    /// Read both logs completely
    #[arg(long)]
    deep: bool,
    #[command(flatten)]
    look: Look,
}

/// The result of comparing two logs.
enum Verdict {
    /// The logs belong to different clusters, or have different segment sizes.
    Groups,
    /// The logs have no segment in common, so they cannot be compared.
    Apart,
    /// The logs diverge before their first common segment.
    Below(Predecessor, Predecessor),
    /// The logs diverge after this entry.
    Part(Predecessor),
    /// The logs are identical up to this entry, where at least one of them ends.
    Same(Predecessor),
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.look.read(&args.source, |out, show, first| {
        let path = args.source.path();
        let Some(other) = &args.other else {
            return Peer::new(path, args.node.unwrap_or(0)).diff(out, show, first, path);
        };
        let mut second = args.source.beside(other).open()?;
        let names = [path, other].map(|path| path.display().to_string());
        diff(out, args.deep, show, &names, first, &mut second)
    })
}

fn diff(
    out: &mut dyn Write,
    deep: bool,
    show: Commands<'_>,
    names: &[String; 2],
    first: &mut LogReader,
    second: &mut LogReader,
) -> io::Result<u8> {
    let verdict = loop {
        let problem = match compare(deep, first, second) {
            Ok(verdict) => break verdict,
            Err(problem) => problem,
        };
        complain(&problem);
        // If retention deleted a segment meanwhile, compare again. The checksums in later segment
        // headers cover the deleted entries.
        if problem.what != What::Left {
            return Ok(EXIT_FAILURE);
        }
    };
    if show.json {
        json_line(out, &object(&verdict, names, first, second)?)?;
    } else {
        say(out, &verdict, names, first, second)?;
    }
    if let Verdict::Part(before) = verdict {
        for (sign, reader) in [("-", first), ("+", second)] {
            reader.restart(before);
            if let Ok(Some(found)) = reader.next_frame() {
                if !show.json {
                    write!(out, "{sign} ")?;
                }
                render::entry(out, show, &found)?;
            }
        }
    }
    Ok(if let Verdict::Same(_) = verdict { EXIT_DONE } else { EXIT_FINDINGS })
}

fn compare(deep: bool, first: &mut LogReader, second: &mut LogReader) -> Result<Verdict, Problem> {
    if first.group() != second.group() || first.segment_bytes() != second.segment_bytes() {
        return Ok(Verdict::Groups);
    }
    let by_position = |reader: &LogReader| -> BTreeMap<Position, Predecessor> {
        starts(reader).into_iter().map(|start| (start.position, start)).collect()
    };
    let (in_first, in_second) = (by_position(first), by_position(second));
    let common: Vec<_> = in_first
        .iter()
        .filter_map(|(position, start)| Some((*start, *in_second.get(position)?)))
        .collect();
    let Some(&lowest) = common.first() else { return Ok(Verdict::Apart) };
    if lowest.0 != lowest.1 {
        return Ok(Verdict::Below(lowest.0, lowest.1));
    }
    let same = if deep { 1 } else { common.partition_point(|(first, second)| first == second) };
    let (start, _) = common[same - 1];
    first.restart(start);
    second.restart(start);
    step_by_step(first, second)
}

fn step_by_step(first: &mut LogReader, second: &mut LogReader) -> Result<Verdict, Problem> {
    loop {
        let before = first.before();
        let (one, other) = (next(first)?, next(second)?);
        match (one, other) {
            (Some(one), Some(other)) if one == other => {}
            (Some(_), Some(_)) => return Ok(Verdict::Part(before)),
            _ => return Ok(Verdict::Same(before)),
        }
    }
}

/// The header of the next frame, or `None` at the end of the log.
fn next(reader: &mut LogReader) -> Result<Option<FrameHeader>, Problem> {
    let before = reader.before();
    let trouble = match reader.next_frame() {
        Ok(found) => return Ok(found.map(|Found { header, .. }| header)),
        Err(trouble) => trouble,
    };
    if let Some(header) = newer(reader, before, &trouble) {
        reader.restart(before.after(&header));
        return Ok(Some(header));
    }
    damage(reader, &trouble).map_or(Ok(None), Err)
}

/// Where a log ends.
fn end_of(reader: &mut LogReader) -> io::Result<Predecessor> {
    start_at(reader, |_| true);
    Ok(walk(reader, |_| Ok(ControlFlow::Continue(())))?.at)
}

fn say(
    out: &mut dyn Write,
    verdict: &Verdict,
    names: &[String; 2],
    first: &mut LogReader,
    second: &mut LogReader,
) -> io::Result<()> {
    match verdict {
        Verdict::Groups => {
            writeln!(out, "the logs belong to different clusters or have different segment sizes")
        }
        Verdict::Apart => {
            writeln!(out, "the logs have no segment in common, so they cannot be compared")
        }
        Verdict::Below(one, other) => writeln!(
            out,
            "the logs diverge before position {}, the start of their first common segment: checksums {:08x} and {:08x}",
            one.position, one.chain.0, other.chain.0
        ),
        Verdict::Part(before) => {
            writeln!(out, "identical up to position {}, entry {}", before.position, before.sequence)
        }
        Verdict::Same(at) => {
            let ends = [end_of(first)?, end_of(second)?];
            writeln!(out, "identical up to position {}, entry {}", at.position, at.sequence)?;
            for (name, end) in names.iter().map(escape::text).zip(ends) {
                match end.sequence.0.saturating_sub(at.sequence.0) {
                    0 => writeln!(out, "{name} ends there")?,
                    more => writeln!(out, "{name} has {more} more entries")?,
                }
            }
            Ok(())
        }
    }
}

fn object(
    verdict: &Verdict,
    names: &[String; 2],
    first: &mut LogReader,
    second: &mut LogReader,
) -> io::Result<Value> {
    let place = |word: &str, at: &Predecessor| {
        let (position, sequence) = (at.position.0, at.sequence.0);
        json!({ "verdict": word, "logs": names, "position": position, "sequence": sequence })
    };
    Ok(match verdict {
        Verdict::Groups => json!({ "verdict": "two groups", "logs": names }),
        Verdict::Apart => json!({ "verdict": "apart", "logs": names }),
        Verdict::Below(one, _) => place("different below", one),
        Verdict::Part(before) => place("different", before),
        Verdict::Same(at) => {
            let ends = [end_of(first)?, end_of(second)?].map(|end| end.sequence.0);
            let mut object = place("same", at);
            object["last_sequences"] = json!(ends);
            object
        }
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a test that cannot go on has failed
mod tests {
    use super::*;
    use crate::log_files::{Folder, Log};
    use quorate::io::log_reader::ReadOptions;
    use quorate::journal::segment_name;

    #[test]
    fn logs_are_compared_above_what_leaves_meanwhile() {
        let (folders, made) = ([Folder::new(), Folder::new()], Log::with_commands(4000));
        let [mut first, mut second] = folders.each_ref().map(|folder| {
            made.write(&folder.0, made.tail.position);
            LogReader::open(&folder.0, ReadOptions::default()).unwrap()
        });
        for (folder, segment) in [(0, 0), (1, 0), (1, 1)] {
            let name = segment_name(made.starts[segment].position);
            std::fs::remove_file(folders[folder].0.join(name)).unwrap();
        }
        let (mut out, names) = (Vec::new(), ["one", "other"].map(String::from));
        let code = diff(&mut out, true, Commands::PLAIN, &names, &mut first, &mut second).unwrap();
        let same = format!("identical up to position {}, entry 4002\n", made.tail.position);
        assert!(code == EXIT_DONE && out.starts_with(same.as_bytes()), "{code}");
    }
}
