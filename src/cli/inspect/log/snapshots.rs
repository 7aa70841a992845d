//! `quorate-log snapshots`: lists and checks snapshots.

use std::io::{self, Write};
use std::path::Path;

use serde_json::json;

use crate::failure::{Failure, Outcome};
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE};
use quorate_base::text::counted;
use quorate_base::text::escape;
use quorate_base::types::Position;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::log_reader::LogReader;
use quorate_journal::snapshot::{
    SnapshotError, SnapshotReader, Stamp, snapshot_name, snapshots, verify,
};

use crate::log::args::Source;
use crate::log::render::{json_line, table, time_text};

/// List the snapshots of a data directory or backup
///
/// Exits with 3 if a snapshot is corrupt.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log snapshots cluster/node-0
  quorate-log snapshots cluster/node-0 --deep --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
    /// Verify every block of each snapshot
    #[arg(long)]
    deep: bool,
}

pub fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| list(out, args, reader))
}

fn list(out: &mut dyn Write, args: &Args, reader: &LogReader) -> io::Result<u8> {
    let mut code = EXIT_DONE;
    let titles =
        ["FILE", "SEQUENCE", "TERM", "GENERATION", "SERVICE", "BYTES", "STATE_HASH", "TIME"];
    let mut rows = vec![titles.map(str::to_owned).to_vec()];
    let mut wrong = Vec::new();
    for (name, stamp) in read_all(args.source.path(), reader, args.deep)? {
        match stamp {
            Ok(stamp) if args.source.json => json_line(out, &object(&name, &stamp))?,
            Ok(stamp) => rows.push(row(&name, &stamp)),
            Err(error) => {
                code = EXIT_FAILURE;
                if args.source.json {
                    json_line(out, &json!({ "file": name, "problem": error.to_string() }))?;
                } else {
                    wrong.push(format!("! {name}: {error}"));
                }
            }
        }
    }
    if !args.source.json {
        table(out, &rows, &["FILE", "GENERATION", "SERVICE", "STATE_HASH", "TIME"])?;
    }
    for line in wrong {
        writeln!(out, "{}", escape::text(&line))?;
    }
    Ok(code)
}

/// The positions of the snapshots in a directory. A single file has none.
pub fn positions(path: &Path) -> Result<Vec<Position>, Failure> {
    let found = if path.is_dir() { snapshots(&BesideDisk::new(path)) } else { Ok(Vec::new()) };
    found.map_err(|error| {
        Failure::failed(format_args!("cannot list the snapshots: {error}")).at(path)
    })
}

/// The name and stamp of each snapshot in a directory, or its error. With `deep`, every block is
/// verified too.
fn read_all(
    path: &Path,
    reader: &LogReader,
    deep: bool,
) -> io::Result<Vec<(String, Result<Stamp, SnapshotError>)>> {
    let disk = BesideDisk::new(path);
    let read = |position| {
        let stamp = if deep {
            verify(&disk, reader.group(), position, &mut |_| Ok(()))
        } else {
            SnapshotReader::open(&disk, reader.group(), position).map(|found| found.stamp().clone())
        };
        (snapshot_name(position), stamp)
    };
    Ok(positions(path)?.into_iter().map(read).collect())
}

/// Whether a node can start from one of the snapshots if its log begins at `first`. Every block of
/// that snapshot is read.
pub fn cover(path: &Path, reader: &LogReader, first: Position) -> bool {
    let disk = BesideDisk::new(path);
    let is_usable =
        |at: Position| at >= first && verify(&disk, reader.group(), at, &mut |_| Ok(())).is_ok();
    snapshots(&disk).is_ok_and(|all| all.into_iter().rev().any(is_usable))
}

/// Verifies every block of the snapshots and prints the result, for `verify --deep`.
pub fn verify_all(out: &mut dyn Write, source: &Source, reader: &LogReader) -> io::Result<u8> {
    let all = read_all(source.path(), reader, true)?;
    let (number, mut problems) = (all.len(), 0_u64);
    for (name, stamp) in all {
        let Err(error) = stamp else { continue };
        problems += 1;
        if source.json {
            json_line(out, &json!({ "file": name, "problem": error.to_string() }))?;
        } else {
            writeln!(out, "! {name}: {}", escape::text(&error.to_string()))?;
        }
    }
    let verdict = if problems == 0 { "good" } else { "damage" };
    if source.json {
        let summary = json!({
            "verified": "snapshots",
            "verdict": verdict,
            "snapshots": number,
            "problems": problems,
        });
        writeln!(out, "{summary}")?;
    } else {
        writeln!(out, "snapshots: {verdict}: {number} read, {}", counted(problems, "problem"))?;
    }
    Ok(if problems == 0 { EXIT_DONE } else { EXIT_FAILURE })
}

fn object(name: &str, stamp: &Stamp) -> serde_json::Value {
    json!({
        "file": name,
        "position": stamp.before.position.0,
        "sequence": stamp.before.sequence.0,
        "term": stamp.before.term.0,
        "generation": stamp.generation.to_string(),
        "chain": format!("{:08x}", stamp.before.chain.0),
        "time": time_text(stamp.time),
        "service": stamp.service,
        "service_version": stamp.service_version,
        "state_bytes": stamp.state_bytes,
        "state_hash": format!("{:016x}", stamp.state_hash),
    })
}

fn row(name: &str, stamp: &Stamp) -> Vec<String> {
    vec![
        name.to_owned(),
        stamp.before.sequence.to_string(),
        stamp.before.term.to_string(),
        stamp.generation.to_string(),
        format!("{} {}", stamp.service, stamp.service_version),
        stamp.state_bytes.to_string(),
        format!("{:016x}", stamp.state_hash),
        time_text(stamp.time),
    ]
}
