//! `quorate-log ls`: lists the files of a log.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use serde_json::{Value, json};

use crate::failure::Outcome;
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE};
use quorate_base::text::escape;
use quorate_base::types::Position;
use quorate_io::log_reader::{LogReader, SegmentFile, Tier};
use quorate_journal::segment::header::{Content, HeaderError};

use crate::log::args::Source;
use crate::log::render::{json_line, table};

/// The folder of a data directory that holds truncated log bytes.
pub const QUARANTINE: &str = "quarantine";

/// List the segment files and quarantined files of a log
///
/// BASE and SEQUENCE are the file's first position and sequence number. CERTAIN is the position known to be synced to disk.
/// CLAIMED is the position up to which a sync was started.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log ls cluster/node-0
  quorate-log ls cluster/node-0 --durable --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
}

pub fn run(args: &Args) -> Outcome {
    args.source.read(|out, reader| list(out, args, reader))
}

fn list(out: &mut dyn Write, args: &Args, reader: &LogReader) -> io::Result<u8> {
    let mut files = reader.segments().to_vec();
    let written = reader.shared().map(|shared| shared.durable().position());
    for file in files.iter_mut().filter(|file| is_being_made(file, written)) {
        file.header = Err(HeaderError::Blank);
    }
    files.extend(saved(args.source.path()));
    let mut code = EXIT_DONE;
    let titles =
        ["FILE", "TIER", "BASE", "BYTES", "SEQUENCE", "TERM", "GENERATION", "CERTAIN", "CLAIMED"];
    let mut rows = vec![titles.map(str::to_owned).to_vec()];
    for file in &files {
        if !matches!(file.header, Ok(_) | Err(HeaderError::Blank)) {
            code = EXIT_FAILURE;
        }
        if args.source.json {
            json_line(out, &object(file))?;
        } else {
            rows.push(row(file));
        }
    }
    if !args.source.json {
        table(out, &rows, &["FILE", "TIER", "GENERATION"])?;
        for file in &files {
            match file.header {
                Ok(_) | Err(HeaderError::Blank) => {}
                Err(error) => writeln!(out, "! {}: {error}", escape::path(&file.path))?,
            }
        }
    }
    Ok(code)
}

/// Whether the segment allocator had created this file but not yet filled it. If the log has
/// reached the file since it was listed, the file must have grown.
fn is_being_made(file: &SegmentFile, written: Option<Position>) -> bool {
    let has_grown = || fs::metadata(&file.path).is_ok_and(|now| now.len() > 0);
    file.header == Err(HeaderError::Short { found: 0 })
        && written.is_some_and(|written| file.base >= written || has_grown())
}

/// The quarantine files of a data directory, which hold bytes that were truncated from its log.
pub fn saved(data: &Path) -> Vec<SegmentFile> {
    let entries = fs::read_dir(data.join(QUARANTINE)).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries
        .filter_map(|entry| LogReader::open(&entry.path(), crate::log::args::EVERYTHING).ok())
        .flat_map(|reader| reader.segments().to_vec())
        .collect();
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

fn tier(file: &SegmentFile) -> &'static str {
    match (&file.header, file.tier) {
        (Ok(header), _) if header.content == Content::Quarantine => "saved",
        (_, Tier::Durable) => "durable",
        (_, Tier::Hot) => "hot",
    }
}

/// Describes a segment header that cannot be decoded.
fn state(error: &HeaderError) -> String {
    match error {
        HeaderError::Blank => "prepared".to_owned(),
        error => error.to_string(),
    }
}

fn row(file: &SegmentFile) -> Vec<String> {
    let name = file.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut row = vec![name, tier(file).to_owned(), file.base.to_string(), file.bytes.to_string()];
    match &file.header {
        Ok(header) => row.extend([
            header.before.sequence.next().to_string(),
            header.before.term.to_string(),
            header.generation.to_string(),
        ]),
        Err(HeaderError::Blank) => {
            row.extend(["-".to_owned(), "-".to_owned(), "(prepared)".to_owned()]);
        }
        Err(_) => row.extend(["-".to_owned(), "-".to_owned(), "(damaged)".to_owned()]),
    }
    let seal = file.seal.as_ref();
    row.push(seal.map_or("-".to_owned(), |seal| seal.certain.position.to_string()));
    row.push(seal.map_or("-".to_owned(), |seal| seal.claimed.position.to_string()));
    row
}

fn object(file: &SegmentFile) -> Value {
    let header = file.header.ok();
    json!({
        "file": file.path.display().to_string(),
        "tier": tier(file),
        "base": file.base.0,
        "bytes": file.bytes,
        "header": file.header.as_ref().err().map_or("good".to_owned(), state),
        "group": header.map(|header| format!("{:016x}", header.group.0)),
        "generation": header.map(|header| header.generation.to_string()),
        "segment_bytes": header.map(|header| header.segment_bytes),
        "first_sequence": header.map(|header| header.before.sequence.next().0),
        "term_before": header.map(|header| header.before.term.0),
        "chain_before": header.map(|header| format!("{:08x}", header.before.chain.0)),
        "cut_epoch": header.map(|header| header.cut_epoch.0),
        "seal": file.seal.map(|seal| json!({
            "number": seal.number,
            "epoch": seal.epoch.0,
            "certain": seal.certain.position.0,
            "claimed": seal.claimed.position.0,
            "known_commit": seal.known_commit.position().0,
        })),
    })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn an_empty_file_is_damaged_only_where_the_log_has_been() {
        let empty = |path: PathBuf| SegmentFile {
            path,
            tier: Tier::Durable,
            base: Position(4096),
            bytes: 0,
            header: Err(HeaderError::Short { found: 0 }),
            seal: None,
        };
        let still = empty("/dev/null".into());
        let made = |written: Option<u64>| is_being_made(&still, written.map(Position));
        assert_eq!([Some(4096), Some(4128), None].map(made), [true, false, false]);
        assert!(is_being_made(&empty(std::env::current_exe().unwrap()), Some(Position(4128))));
    }
}
