//! `quorate-log retention`: previews which segments a retention policy would delete.

use std::io::{self, Write};
use std::time::SystemTime;

use jiff::SignedDuration;
use serde_json::json;

use quorate::cli::failure::Outcome;
use quorate::error::EXIT_DONE;
use quorate::io::disk::read_only::BesideDisk;
use quorate::io::log_reader::{LogReader, Tier};
use quorate::journal::segment::retention::{Pin, Retention, RetentionLimits, SegmentHeld};
use quorate::journal::snapshot::SnapshotReader;
use quorate::runtime::config::{self, KEYS};
use quorate::text::counted;
use quorate::types::{Commit, NodeId, Position, Timestamp};

use crate::args::Source;
use crate::list::starts;
use crate::parse::{duration, size, time};
use crate::render::table;
use crate::snapshots::positions;

/// Preview which segments a retention policy would delete
///
/// Deletes nothing. A node applies the same rules, and also keeps segments that other members still need: give their
/// positions with --member. Only snapshots with a valid header count. A limit that you leave out has a node's default.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log retention cluster/node-0 --size 64KiB
  quorate-log retention cluster/node-0 --age 7d --member 1=1048576 --json")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Maximum size of the log, such as 64MiB or 10GiB; 0 disables [default: as `retention.size_bytes`]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    size: Option<u64>,
    /// Maximum age of a segment, such as 12h or 7d [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    age: Option<SignedDuration>,
    /// Maximum size of the log kept for a lagging member [default: as `retention.member_bytes`]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    member_size: Option<u64>,
    /// A member's id and the end of its log on disk; can be repeated
    #[arg(long, value_name = "NODE=POSITION", value_parser = member)]
    member: Vec<(NodeId, Option<Position>)>,
    /// Compute ages at this time instead of now
    #[arg(long, value_name = "TIME", value_parser = time)]
    at: Option<Timestamp>,
}

fn member(text: &str) -> Result<(NodeId, Option<Position>), String> {
    let wrong = || "expected NODE=POSITION, such as 1=4096".to_owned();
    let (node, position) = text.split_once('=').ok_or_else(wrong)?;
    let node = node.parse().map_err(|_| wrong())?;
    let position = position.parse().map_err(|_| wrong())?;
    Ok((NodeId(node), Some(Position(position))))
}

impl Args {
    fn limits(&self) -> RetentionLimits {
        let age_ns = |age: SignedDuration| u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
        RetentionLimits {
            size_bytes: self.size.unwrap_or_else(|| node_default("retention.size_bytes")),
            age_ns: self.age.map_or(0, age_ns),
            member_bytes: self
                .member_size
                .unwrap_or_else(|| node_default("retention.member_bytes")),
        }
    }
}

/// The value that a node uses for a numeric key that is not set.
fn node_default(name: &str) -> u64 {
    match KEYS.iter().find(|key| key.name == name).map(|key| &key.default) {
        Some(config::Default::Number(number)) => *number,
        _ => unreachable!("{name} has a numeric default"),
    }
}

pub(crate) fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| retention(out, args, reader))
}

fn retention(out: &mut dyn Write, args: &Args, reader: &LogReader) -> io::Result<u8> {
    let end = reader.commit().map_or(Position(0), Commit::position);
    let disk = BesideDisk::new(args.source.path());
    let kept = positions(args.source.path())?;
    let good = |&at: &Position| SnapshotReader::open(&disk, reader.group(), at).is_ok();
    let kept: Vec<_> = kept.into_iter().filter(good).collect();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let now = Timestamp(now.map_or(0, |now| now.as_nanos() as u64));
    let retention = Retention {
        limits: args.limits(),
        segment_bytes: reader.segment_bytes(),
        now: args.at.unwrap_or(now),
        end,
        snapshots: &kept,
        members: &args.member,
    };
    let mut rows = vec![["BASE", "BYTES", "DELETE", "REASON"].map(str::to_owned).to_vec()];
    let (mut leaving, mut bytes, mut stayed) = (0_u64, 0_u64, false);
    for segment in segments(reader) {
        let (base, length, held) = segment;
        // Segments are deleted oldest first, so keeping one keeps all later ones. The newest is
        // still being written.
        let pin = held.map_or(Some(Pin::Limits), |held| retention.pin(&held));
        let leaves = !stayed && pin.is_none();
        // Scripts match on the first text, which is the value in JSON.
        let same = |text: &str| (text.to_owned(), text.to_owned());
        let (why, reason) = match pin {
            None if stayed => ("an older one stays".into(), "an older segment is kept".into()),
            None => same("not needed any more"),
            Some(Pin::Limits) => same("within the limits"),
            Some(Pin::Snapshots) => (
                "too few good snapshots lie above it".into(),
                "too few valid snapshots cover it".into(),
            ),
            Some(Pin::Member(node)) => (
                format!("node {} lacks some of it", node.0),
                format!("node {} still needs it", node.0),
            ),
        };
        stayed |= !leaves;
        leaving += u64::from(leaves);
        bytes += if leaves { length } else { 0 };
        if args.source.json {
            let line = json!({ "base": base.0, "bytes": length, "leaves": leaves, "why": why });
            writeln!(out, "{line}")?;
        } else {
            let word = if leaves { "yes" } else { "no" };
            rows.push(vec![base.to_string(), length.to_string(), word.to_owned(), reason]);
        }
    }
    if !args.source.json {
        table(out, &rows, &["DELETE", "REASON"])?;
        writeln!(out, "{} ({bytes} bytes) would be deleted", counted(leaving, "segment"))?;
    }
    Ok(EXIT_DONE)
}

/// The segments on disk, oldest first: the base position, the file size, and when the next segment
/// began. The last is `None` for the newest segment.
fn segments(reader: &LogReader) -> Vec<(Position, u64, Option<SegmentHeld>)> {
    let starts = starts(reader);
    let durable = reader.segments().iter();
    let durable = durable.filter(|segment| segment.tier == Tier::Durable && segment.header.is_ok());
    let all = durable.map(|segment| {
        let next = starts.iter().find(|start| start.position > segment.base);
        let closed = next.and_then(|next| reader.time_at(next.position));
        let held = closed.map(|closed| SegmentHeld { base: segment.base, closed });
        (segment.base, segment.bytes, held)
    });
    all.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_that_are_left_out_have_the_defaults_of_a_node() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            args: Args,
        }
        let Line { args } = clap::Parser::parse_from(["retention", "log", "--age", "1s"]);
        let RetentionLimits { size_bytes, age_ns, member_bytes } = args.limits();
        assert_eq!((size_bytes, age_ns, member_bytes), (4 << 30, 1_000_000_000, 16 << 30));
    }
}
