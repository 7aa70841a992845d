//! `quorate-log verify`: checks that all synced bytes are present and that every checksum matches.

use core::ops::{Bound, ControlFlow};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use serde_json::{Value, json};

use crate::failure::{Failure, Outcome, with_output};
use quorate_admin::terminal::complain;
use quorate_base::error::{EXIT_DONE, EXIT_FAILURE, EXIT_FINDINGS};
use quorate_base::frame::{Kind, Predecessor};
use quorate_base::limits::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use quorate_base::text::{counted, escape};
use quorate_base::types::Position;
use quorate_io::disk::archive::other_histories;
use quorate_io::disk::files::LOCK_NAME;
use quorate_io::log_reader::{LogReader, ReadOptions, Tier, Tiers};
use quorate_journal::backup::RESTORE_MARK;
use quorate_journal::segment::header::HeaderError;
use quorate_journal::segment::sync_marker::Seal;
use quorate_journal::segment_name;
use quorate_journal::state::node_state::NODE_STATE_NAME;

use crate::log::args::Source;
use crate::log::backup;
use crate::log::parallel::{Jobs, Pieces, each};
use crate::log::problem::{Problem, What, contradiction};
use crate::log::render;
use crate::log::snapshots;
use crate::log::walk::{End, Step, Why};

/// Ends the verdict on segments that came without the files that record the length of their log.
const SEGMENTS_ONLY: &str =
    "; this is neither a backup nor a data directory, so segments may be missing from either end";

/// Check a log or backup for corruption
///
/// Checks every entry, segment header and seal (sync marker) of a log, and compares its length with the node state and
/// the snapshots. Checks every file of a backup. Exits with 1 for a torn tail or stray bytes, and with 3 for corrupt or
/// missing data, or an unfinished backup or restore.
#[derive(clap::Args)]
#[command(after_help = crate::program::spelled("\
Examples:
  quorate-log verify cluster/node-0
  quorate-log verify cluster/node-0 --deep --jobs 1 --json"))]
pub struct Args {
    #[command(flatten)]
    source: Source,
    /// Also verify every block of the snapshots
    #[arg(long)]
    deep: bool,
    #[command(flatten)]
    jobs: Jobs,
}

pub fn run(args: &Args) -> Outcome {
    if backup::is_one(args.source.path()) {
        return backup::verify(args.source.path(), args.source.json);
    }
    if args.source.path().join(RESTORE_MARK).exists() {
        let why = "a restore into this directory has not finished; repeat the command";
        return Err(Failure::failed(why).at(args.source.path()));
    }
    let reader = args.source.open()?;
    let others = other_histories(args.source.path());
    for folder in others.map_err(|error| Failure::failed(error).at(args.source.path()))? {
        complain(&format_args!("not checked: {} is another history", escape::path(&folder)));
    }
    // A running node is still writing above the commit position. A stopped node's log is checked to
    // its end.
    let uncommitted = args.source.options().uncommitted || !reader.is_live();
    let has_hot = reader.tier().is_some() && args.source.options().tiers == Tiers::Both;
    let mut passes = vec![("durable files", Tiers::Durable)];
    if has_hot {
        passes.push(("hot and durable files", Tiers::Both));
    }
    let mut opened = Vec::new();
    for (name, tiers) in passes {
        let options = ReadOptions { uncommitted, tiers };
        opened.push((name, args.source.open_with(options)?, options));
    }
    with_output(|out| {
        let mut code = EXIT_DONE;
        for (name, reader, options) in &mut opened {
            code = code.max(verify(out, args, name, reader, *options)?);
        }
        if args.deep {
            code = code.max(snapshots::verify_all(out, &args.source, &opened[0].1)?);
        }
        Ok(code)
    })
}

/// What was found in a piece, or in all of them.
#[derive(Default)]
struct Found {
    problems: Vec<Problem>,
    entries: u64,
    bytes: u64,
    /// The position and length of each padding frame whose body must be checked.
    padding: Vec<(Position, u64)>,
    /// The next position that a segment header or seal describes. Earlier ones have been checked.
    next_mark: Position,
    /// The end of the entries counted so far. `None` at the start and after a problem.
    counted: Option<Predecessor>,
}

impl Pieces for Marks {
    type Found = Found;

    fn empty(&self) -> Found {
        Found::default()
    }

    #[inline(always)]
    fn step(&self, found: &mut Found, step: Step<'_>) -> io::Result<ControlFlow<()>> {
        match step {
            Step::Problem(problem) => {
                found.problems.push(problem.clone());
                found.counted = None;
            }
            Step::Frame(before, frame, after) => {
                let is_padding = frame.header.kind() == Some(Kind::Padding);

                let counted = found.counted.replace(after).unwrap_or(before);
                found.entries += after.sequence.0 - counted.sequence.0;
                found.bytes += after.position.since(counted.position);
                if is_padding {
                    found.padding.push((frame.position, frame.header.span()));
                }
                if before.position >= found.next_mark {
                    found.problems.extend(self.contradicted(before));
                    found.next_mark = self.above(before.position);
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn is_dull(&self, position: Position, bytes: &[u8]) -> bool {
        self.0.range(position..position.plus(bytes.len() as u64)).next().is_none()
    }

    fn done(&self, found: &mut Found, reader: &LogReader, _: End) {
        let padding = found.padding.drain(..);
        found.problems.extend(padding.filter_map(|(at, span)| stray(reader, at, span)));
    }

    fn may_skip(&self, _: &Predecessor) -> bool {
        false
    }
}

pub fn verify(
    out: &mut dyn Write,
    args: &Args,
    name: &str,
    reader: &mut LogReader,
    options: ReadOptions,
) -> io::Result<u8> {
    let json = args.source.json;
    let marks = Marks::of(reader);
    let mut problems = Vec::new();
    let (mut entries, mut bytes) = (0_u64, 0_u64);
    let first = reader.before();
    let again = || LogReader::open(args.source.path(), options).ok();
    let end = each(reader, args.jobs, &marks, again, |found| {
        entries += found.entries;
        bytes += found.bytes;
        problems.extend(found.problems);
        Ok(())
    })?;
    problems.extend(marks.contradicted(end.at));
    problems.extend(bad_headers(reader, end));
    problems.extend(lost_seals(reader));
    problems.extend(lost_start(args.source.path(), reader, first.position));
    problems.sort_by_key(|problem| problem.from);
    // A range that was deleted or truncated during the read is no longer part of the log.
    let wrong = problems.iter().filter(|problem| !matches!(problem.what, What::Left | What::Cut));
    let code = wrong.map(|problem| problem.what.code(true)).max().unwrap_or(EXIT_DONE);
    for problem in &problems {
        render::problem(out, json, problem)?;
    }
    let seal = reader.seal();
    // Only the files beside a node's segments record where its log begins and ends.
    let is_node = |name: &str| args.source.path().join(name).exists();
    let segments_only = !reader.is_live() && ![NODE_STATE_NAME, LOCK_NAME].into_iter().any(is_node);
    let verdict = match code {
        EXIT_DONE => "good",
        EXIT_FINDINGS => "findings",
        _ => "damage",
    };
    if json {
        let summary = json!({
            "verified": name,
            "verdict": verdict,
            "from": first.position.0,
            "to": end.at.position.0,
            "first_sequence": first.sequence.next().0,
            "last_sequence": end.at.sequence.0,
            "entries": entries,
            "bytes": bytes,
            "stopped_at": stopped(end),
            "certain": seal.map(|seal| seal.certain.position.0),
            "claimed": seal.map(|seal| seal.claimed.position.0),
            "problems": problems.len(),
            "segments_only": segments_only,
        });
        writeln!(out, "{summary}")?;
        return Ok(code);
    }
    writeln!(
        out,
        "{name}: {verdict}: {}, positions {} to {}, sequences {} to {}; {}{}",
        counted(entries, "entry"),
        first.position,
        end.at.position,
        first.sequence.next(),
        end.at.sequence,
        match end.why {
            Why::Limit => "stopped at the commit position".to_owned(),
            Why::Undecodable => "stopped at undecodable data".to_owned(),
            Why::Cut => "stopped at a truncation".to_owned(),
            Why::Nothing | Why::Enough => counted(problems.len(), "problem"),
        },
        if segments_only { SEGMENTS_ONLY } else { "" }
    )?;
    Ok(code)
}

/// The value of `stopped_at` in JSON.
fn stopped(end: End) -> Value {
    match end.why {
        Why::Limit => json!("the commit position"),
        Why::Undecodable => json!("what cannot be decoded"),
        Why::Cut => json!("a cut"),
        Why::Nothing | Why::Enough => Value::Null,
    }
}

/// Reports the range from the first to the last non-zero byte in a padding frame's body, which no
/// checksum covers. Missing or unreadable bytes are ignored.
fn stray(reader: &LogReader, padding: Position, span: u64) -> Option<Problem> {
    let (from, to) = (padding.plus(FRAME_HEADER_BYTES as u64), padding.plus(span));
    let mut bytes = vec![0; (1 << 20).min(to.since(from) as usize)];
    let (mut at, mut range) = (from, None);
    while at < to {
        let wanted = bytes.len().min(to.since(at) as usize);
        let Ok(read @ 1..) = reader.bytes_at(at, &mut bytes[..wanted]) else { break };
        let mut others = bytes[..read].iter().enumerate().filter(|&(_, &byte)| byte != 0);
        if let Some((first, _)) = others.next() {
            let last = others.next_back().map_or(first, |(last, _)| last);
            let (start, _) = range.unwrap_or((at.plus(first as u64), at));
            range = Some((start, at.plus(last as u64 + 1)));
        }
        at = at.plus(read as u64);
    }
    let (from, to) = range?;
    let (path, offset) = reader.place_of(from)?;
    Some(Problem {
        file: path.display().to_string(),
        offset,
        from,
        to: Some(to),
        what: What::Stray,
        rule: "padding contains non-zero bytes".to_owned(),
    })
}

/// The predecessors that segment headers and seals record, by position. Each comes with its file,
/// the kind of record and its offset.
struct Marks(BTreeMap<Position, Vec<(String, &'static str, u64, Predecessor)>>);

impl Marks {
    fn of(reader: &LogReader) -> Self {
        let mut marks = BTreeMap::<_, Vec<_>>::new();
        for segment in reader.segments() {
            let mut add = |what, offset, at: Predecessor| {
                let file = segment.path.display().to_string();
                marks.entry(at.position).or_default().push((file, what, offset, at));
            };
            if let Ok(header) = segment.header {
                add("segment header", 0, header.before);
            }
            if let Some(seal) = segment.seal {
                add("seal (certain)", seal.offset() as u64, seal.certain);
                add("seal (claimed)", seal.offset() as u64, seal.claimed);
            }
        }
        Self(marks)
    }

    /// The first position after `position` that has a mark.
    fn above(&self, position: Position) -> Position {
        let above = (Bound::Excluded(position), Bound::Unbounded);
        self.0.range(above).next().map_or(Position(u64::MAX), |(&at, _)| at)
    }

    /// Returns a problem for each mark at this position that disagrees with `before`.
    fn contradicted(&self, before: Predecessor) -> Vec<Problem> {
        let said = self.0.get(&before.position).into_iter().flatten();
        let wrong = said.filter(|(.., at)| *at != before);
        let problem = |(file, what, offset, at): &(String, &str, u64, Predecessor)| Problem {
            file: file.clone(),
            offset: *offset,
            from: before.position,
            to: Some(before.position),
            what: What::Damaged,
            rule: contradiction(what, *at, before),
        };
        wrong.map(problem).collect()
    }
}

/// Reports segment headers that cannot be decoded. A blank or torn header is normal after the end
/// of the log, and after the position that a running node has written to disk.
pub fn bad_headers(reader: &mut LogReader, end: End) -> Vec<Problem> {
    let written = reader.shared().map(|shared| shared.durable().position());
    if reader.segments().iter().any(|segment| segment.header.is_err()) {
        // List the files again, because the log may since have reached a segment that was still
        // blank.
        let _ = reader.refresh();
    }
    let bad = reader.segments().iter().filter_map(|segment| Some((segment, segment.header.err()?)));
    let bad = bad.filter(|(segment, error)| {
        let written = written.filter(|_| segment.tier == Tier::Durable);
        let above = segment.base >= written.map_or(end.at.position, |at| at.min(end.at.position));
        let blank = *error == HeaderError::Blank;
        !(above && (blank || error.may_be_torn()))
    });
    bad.map(|(segment, error)| Problem {
        file: segment.path.display().to_string(),
        offset: 0,
        from: segment.base,
        to: Some(segment.base),
        what: What::Damaged,
        rule: format!("segment header: {error}"),
    })
    .collect()
}

/// The start of a node's log, if it is gone and no snapshot replaces it. An archive or a copy of some
/// segments has no node state, and may begin anywhere.
fn lost_start(path: &Path, reader: &LogReader, first: Position) -> Option<Problem> {
    let is_covered = || snapshots::cover(path, reader, first);
    // A first file whose header is damaged is reported as such.
    let is_first = reader.segments().first().is_some_and(|segment| segment.base >= first);
    let is_node = path.join(NODE_STATE_NAME).exists();
    (first > Position(0) && is_first && is_node && !is_covered()).then(|| Problem {
        file: segment_name(Position(0)),
        offset: 0,
        from: Position(0),
        to: Some(first),
        what: What::Missing,
        rule: "the start of the log is gone, and no valid snapshot covers it".to_owned(),
    })
}

/// Files in which both seals are corrupt. A crash tears at most one.
fn lost_seals(reader: &LogReader) -> impl Iterator<Item = Problem> {
    let unsealed = reader.segments().iter().filter(|segment| {
        segment.tier == Tier::Durable && segment.header.is_ok() && segment.seal.is_none()
    });
    let lost = unsealed.filter(|segment| {
        // The walk reports a file that cannot be read.
        let mut page = [0; SEGMENT_HEADER_BYTES];
        let read = File::open(&segment.path).and_then(|mut file| file.read_exact(&mut page));
        read.is_ok() && Seal::both_lost(&page, reader.group())
    });
    lost.map(|segment| Problem {
        file: segment.path.display().to_string(),
        offset: 0,
        from: segment.base,
        to: Some(segment.base),
        what: What::Damaged,
        rule: "both seals are corrupt".to_owned(),
    })
}

const _: () = assert!(EXIT_DONE < EXIT_FINDINGS && EXIT_FINDINGS < EXIT_FAILURE);
