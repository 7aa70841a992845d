//! `quorate-log import`: rebuilds a log from its JSON lines export, with the same bytes and checksums.

use core::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use zerocopy::{FromBytes, IntoBytes};

use quorate::cli::failure::{Failure, Outcome, with_output};
use quorate::error::EXIT_DONE;
use quorate::frame::payload::{CommandPrefix, TermStart};
use quorate::frame::run::entry_position;
use quorate::frame::{FrameHeader, Kind, MIXED_RUN_VERSION, Predecessor, check_frame};
use quorate::journal::segment::header::{Content, SegmentHeader};
use quorate::journal::segment::sync_marker::Seal;
use quorate::journal::segment_name;
use quorate::limits::{COMMAND_PREFIX_BYTES, RUN_BYTES_MAX};
use quorate::limits::{
    FRAME_BYTES_MAX, FRAME_HEADER_BYTES, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, SEGMENT_HEADER_BYTES,
};
use quorate::runtime::terminal::complain;
use quorate::text::counted;
use quorate::text::{Lines, escape};
use quorate::types::{
    Chain, Commit, CutEpoch, Generation, GroupId, Position, Sequence, Term, Timestamp,
};

use crate::export::EXPORT_VERSION;
use crate::parse;
use std::os::unix::fs::OpenOptionsExt;

/// Longest line: an entry's payload in hexadecimal, the decoded payload, and the other fields.
const LINE_BYTES_MAX: usize = 8 * FRAME_BYTES_MAX;

/// Rebuild a log from the output of `export --format jsonl`
///
/// Every checksum is recomputed and must match. After an error, no files are left behind. An export that ends before its commit
/// position is imported with a warning.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log export cluster/node-0 | quorate-log import - copy-of-log
  quorate-log export cluster/node-1 > log.jsonl; quorate-log import log.jsonl rebuilt --json")]
pub(crate) struct Args {
    /// Read the export from this file; - is standard input
    file: PathBuf,
    /// Create the log in this directory, which must be empty or absent
    directory: PathBuf,
    /// Print the summary as a JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let log = import(args)?;
    let (entries, end, commit) = (log.entries, log.tail, log.commit.0);
    let (position, chain) = (end.position.0, format!("{:08x}", end.chain.0));
    let mut summary = json!({ "entries": entries, "end_position": position,
        "end_sequence": end.sequence.0, "end_chain": chain });
    if let (dropped @ 1.., _) = log.run {
        complain(&format_args!(
            "warning: the export ends inside a run, which has one checksum; commands left out: {dropped}"
        ));
    }
    if position < commit {
        summary["missing_bytes"] = (commit - position).into();
        complain(&format_args!(
            "warning: the export ends at position {position}, but its first line says commit \
             {commit}. It is truncated or partial, so the new log lacks committed entries"
        ));
    }
    with_output(|out| {
        if args.json {
            writeln!(out, "{summary}")?;
        } else {
            writeln!(
                out,
                "{}, up to position {position}, checksum {chain}",
                counted(entries, "entry")
            )?;
        }
        Ok(EXIT_DONE)
    })
}

/// Builds the log beside the target directory, and renames it when it is complete.
fn import(args: &Args) -> Result<LogWriter, Failure> {
    // Both forms drop a trailing slash, which would put `.new` inside the target.
    let target = fs::canonicalize(&args.directory);
    let target = target.unwrap_or_else(|_| args.directory.components().collect());
    let mut staging = target.clone().into_os_string();
    staging.push(".new");
    let staging = PathBuf::from(staging);
    for (path, shown) in [(&target, &args.directory), (&staging, &staging)] {
        let empty = fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
        if path.exists() && !empty {
            return Err(Failure::usage("already exists and is not an empty directory").at(shown));
        }
    }
    let (name, input): (_, Box<dyn Read>) = if args.file.as_os_str() == "-" {
        (Path::new("stdin"), Box::new(io::stdin()))
    } else {
        let file = File::open(&args.file).map_err(|error| Failure::usage(error).at(&args.file));
        (&*args.file, Box::new(file?))
    };
    let export = Export { name, lines: Lines::text(input, LINE_BYTES_MAX), number: 1 };
    build(export, &staging, &target).inspect_err(|_| drop(fs::remove_dir_all(&staging)))
}

fn build(mut export: Export<'_>, staging: &Path, target: &Path) -> Result<LogWriter, Failure> {
    let unwritable = |error: io::Error| Failure::failed(error).at(target);
    let first = export.next()?.ok_or_else(|| export.invalid(&"the input is empty"))?;
    let mut log = LogWriter::new(&first, staging).map_err(|cause| export.invalid(&cause))?;
    fs::create_dir_all(staging).map_err(unwritable)?;
    while let Some(entry) = export.next()? {
        let frame = log.frame(&entry).map_err(|cause| export.invalid(&cause))?;
        if let Some(frame) = frame {
            log.write(&frame).map_err(unwritable)?;
        }
    }
    log.finish().and_then(|()| fs::rename(staging, target)).map_err(unwritable)?;
    Ok(log)
}

/// The first line of an export.
#[derive(Deserialize)]
struct FirstLine {
    quorate_log: u64,
    group: String,
    segment_bytes: u64,
    generation: String,
    position: u64,
    sequence: u64,
    term: u32,
    chain: String,
    commit: Option<u64>,
}

/// Any further line. Its other keys only decode the payload.
#[derive(Deserialize)]
struct EntryLine {
    position: u64,
    sequence: u64,
    term: u32,
    time_ns: u64,
    kind: String,
    length: u32,
    chain: String,
    payload: Option<String>,
    /// The next line belongs to the same frame.
    #[serde(default)]
    run_continues: bool,
}

struct Export<'a> {
    name: &'a Path,
    lines: Lines<Box<dyn Read>>,
    number: u64,
}

impl Export<'_> {
    /// Parses the next line that is not blank, a comment or a Markdown fence.
    fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Failure> {
        loop {
            let next = self.lines.next_line();
            let next = next.map_err(|error| Failure::failed(error).at(self.name))?;
            let Some((number, line)) = next else { return Ok(None) };
            let line = String::from_utf8_lossy(line);
            let line = line.trim();
            if !line.is_empty() && !line.starts_with(['#', '`']) {
                self.number = number;
                let parsed = parse_line(line);
                return parsed.map(Some).map_err(|cause| self.invalid(&cause));
            }
        }
    }

    fn invalid(&self, cause: &dyn Display) -> Failure {
        Failure::failed(format_args!("line {}: {cause}", self.number)).at(self.name)
    }
}

fn parse_line<T: DeserializeOwned>(line: &str) -> Result<T, Failure> {
    const EXPECTED: &str = "expected one JSON object per line, as `export --format jsonl` writes";
    if !line.starts_with("{\"") && !line.starts_with("{ ") {
        return Err(Failure::failed(format_args!("{EXPECTED}; found {}", escape::quoted(line))));
    }
    serde_json::from_str(line).map_err(|error| {
        let text = error.to_string();
        let cause = text.rsplit_once(" at line ").map_or(&*text, |(cause, _)| cause);
        let (cause, column) = (escape::excerpt(cause), error.column());
        Failure::failed(if error.is_eof() {
            "the JSON object is incomplete; the export is probably truncated".to_owned()
        } else if error.is_data() && column == line.trim_end().len() {
            // Only a missing key is noticed as late as the closing brace.
            format!("{cause}; {EXPECTED}")
        } else {
            let before = line.get(..column).unwrap_or(line);
            let key = before.rsplit_once("\":").and_then(|(before, _)| before.rsplit('"').next());
            format!("column {column}, at key {}: {cause}", escape::quoted(key.unwrap_or_default()))
        })
    })
}

fn hex<T: TryFrom<u64>>(key: &str, digits: &str) -> Result<T, Failure> {
    let value = u64::from_str_radix(digits, 16).ok().and_then(|value| value.try_into().ok());
    value.ok_or_else(|| {
        let (count, found) = (2 * size_of::<T>(), escape::quoted(digits));
        Failure::failed(format_args!(
            "{key}: expected up to {count} hexadecimal digits; found {found}"
        ))
    })
}

/// Writes a log, one segment file after the other.
struct LogWriter {
    directory: PathBuf,
    /// The header of the segment that is being written.
    header: SegmentHeader,
    segment: Option<BufWriter<File>>,
    /// The last complete segment.
    written: Option<File>,
    commit: Position,
    tail: Predecessor,
    generation: Generation,
    entries: u64,
    /// The number of commands of an unfinished run, and its payload.
    run: (u8, Vec<u8>),
    /// The header of that run's first command, without its length.
    run_start: Option<FrameHeader>,
    /// That run holds commands of several sessions.
    run_is_mixed: bool,
}

impl LogWriter {
    fn new(line: &FirstLine, directory: &Path) -> Result<Self, Failure> {
        let FirstLine { quorate_log, segment_bytes, .. } = *line;
        if quorate_log != EXPORT_VERSION {
            return Err(Failure::failed(format_args!(
                "quorate_log: expected {EXPORT_VERSION}; found {quorate_log}"
            )));
        }
        let sizes = SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX;
        if !segment_bytes.is_power_of_two() || !sizes.contains(&segment_bytes) {
            return Err(Failure::failed(format_args!(
                "segment_bytes: expected a power of two from {SEGMENT_BYTES_MIN} to \
                 {SEGMENT_BYTES_MAX}; found {segment_bytes}"
            )));
        }
        let before = Predecessor {
            position: Position(line.position),
            sequence: Sequence(line.sequence),
            term: Term(line.term),
            chain: Chain(hex("chain", &line.chain)?),
        };
        let last = u64::MAX - SEGMENT_BYTES_MAX;
        if !before.position.0.is_multiple_of(segment_bytes) || before.position.0 > last {
            return Err(Failure::failed(format_args!(
                "position: expected the start of a segment; found {}. Export from the first entry",
                line.position
            )));
        }
        let generation = Generation::from_u64(hex("generation", &line.generation)?);
        let group = GroupId(hex("group", &line.group)?);
        let (content, cut_epoch) = (Content::Segment, CutEpoch(0));
        Ok(Self {
            directory: directory.to_owned(),
            header: SegmentHeader { content, group, generation, segment_bytes, before, cut_epoch },
            segment: None,
            written: None,
            commit: Position(line.commit.unwrap_or(0)),
            tail: before,
            generation,
            entries: 0,
            run: (0, Vec::new()),
            run_start: None,
            run_is_mixed: false,
        })
    }

    /// Checks the next entry and returns its frame, which must then be written.
    fn frame(&mut self, line: &EntryLine) -> Result<Option<Vec<u8>>, Failure> {
        let EntryLine { position, length, .. } = *line;
        let expected = entry_position(self.tail.position, self.run.0.into());
        if position != expected.0 {
            return Err(Failure::failed(format_args!(
                "position: expected {expected}; found {position}. A line is missing or out of order"
            )));
        }
        let kind = parse::kind(&line.kind).map_err(|expected| {
            Failure::failed(format_args!("kind: {expected}; found {}", escape::quoted(&line.kind)))
        })?;
        let mut payload = bytes(line.payload.as_deref().unwrap_or_default())?;
        let (sequence, time) = (Sequence(line.sequence), Timestamp(line.time_ns));
        let mut header = FrameHeader::new(length, kind, Term(line.term), sequence, time);
        header.crc.set(hex("chain", &line.chain)?);
        let stated = if kind == Kind::Padding { FRAME_HEADER_BYTES } else { length as usize };
        let actual = FRAME_HEADER_BYTES + payload.len();
        if stated != actual {
            return Err(Failure::failed(format_args!(
                "length: expected {actual} for this payload; found {length}"
            )));
        }
        if line.run_continues || self.run.0 > 0 {
            self.pack(header, &payload, line.run_continues)?;
            if line.run_continues {
                return Ok(None);
            }
            (header.flags, payload) = std::mem::take(&mut self.run);
            if std::mem::take(&mut self.run_is_mixed) {
                header.version.set(MIXED_RUN_VERSION);
            }
            header.length.set((FRAME_HEADER_BYTES + payload.len()) as u32);
        }
        let mut frame = header.as_bytes().to_vec();
        frame.extend_from_slice(&payload);
        frame.resize(frame.len().next_multiple_of(32), 0);
        let checked = check_frame(self.tail, self.header.segment_bytes, header.length(), &frame);
        let header = checked.map_err(Failure::failed)?;
        if kind == Kind::TermStart
            && let Ok((start, _)) = TermStart::read_from_prefix(&payload)
        {
            self.generation = Generation::from_u64(start.generation.get());
        }
        self.entries += header.sequence().0 - self.tail.sequence.0;
        self.tail = self.tail.after(&header);
        Ok(Some(frame))
    }

    /// Adds a command to the unfinished run.
    fn pack(
        &mut self,
        mut header: FrameHeader,
        payload: &[u8],
        continues: bool,
    ) -> Result<(), Failure> {
        let (count, run) = &mut self.run;
        let (mut prefix, command) = CommandPrefix::read_from_prefix(payload)
            .map_err(|_| Failure::failed("payload: too short for a command"))?;
        // The frame stores these fields only once, so its checksum does not cover their copies in
        // the other lines. Compare them here.
        let index = u64::from(*count);
        header.length.set(0);
        header.sequence.set(header.sequence().0.wrapping_sub(index));
        prefix.client_sequence.set(prefix.client_sequence.get().wrapping_sub(index));
        // A run is mixed if its second command is of another session than its first.
        if index == 1 && !run.starts_with(prefix.session.as_bytes()) {
            let (first_prefix, first) = run.split_at(COMMAND_PREFIX_BYTES);
            let first = [first_prefix, &first[size_of::<u32>()..]].concat();
            let length = (first.len() as u32).to_le_bytes();
            *run = [&[0; COMMAND_PREFIX_BYTES][..], &length, &first].concat();
            self.run_is_mixed = true;
        }
        let has_same_prefix = self.run_is_mixed || run.starts_with(prefix.as_bytes());
        if run.is_empty() {
            run.extend_from_slice(prefix.as_bytes());
            self.run_start = Some(header);
        } else if self.run_start != Some(header) || !has_same_prefix {
            return Err(Failure::failed(
                "this command does not continue the run of the previous line; one of them was changed",
            ));
        }
        let item = if self.run_is_mixed { payload } else { command };
        run.extend_from_slice(&(item.len() as u32).to_le_bytes());
        run.extend_from_slice(item);
        let fits = run.len() <= COMMAND_PREFIX_BYTES + RUN_BYTES_MAX;
        *count = count.checked_add(continues.into()).filter(|_| fits).ok_or_else(|| {
            Failure::failed("run_continues: a run has at most 256 commands and 16 KiB")
        })?;
        Ok(())
    }

    fn write(&mut self, frame: &[u8]) -> io::Result<()> {
        let mut segment = self.take_segment()?;
        segment.write_all(frame)?;
        if self.tail.position.since(self.header.before.position) == self.header.segment_bytes {
            return self.complete(segment);
        }
        self.segment = Some(segment);
        Ok(())
    }

    /// The open segment file, or a new one.
    fn take_segment(&mut self) -> io::Result<BufWriter<File>> {
        if let Some(segment) = self.segment.take() {
            return Ok(segment);
        }
        let path = self.directory.join(segment_name(self.header.before.position));
        let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        let mut segment = BufWriter::new(file);
        segment.write_all(&self.header.encode())?;
        Ok(segment)
    }

    fn complete(&mut self, segment: BufWriter<File>) -> io::Result<()> {
        let file = segment.into_inner()?;
        file.set_len(SEGMENT_HEADER_BYTES as u64 + self.header.segment_bytes)?;
        file.sync_all()?;
        self.header.before = self.tail;
        self.header.generation = self.generation;
        self.written = Some(file);
        Ok(())
    }

    /// Completes the last segment, and writes the seal: the durable and the committed position.
    fn finish(&mut self) -> io::Result<()> {
        if self.segment.is_some() || self.written.is_none() {
            let segment = self.take_segment()?;
            self.complete(segment)?;
        }
        let Some(file) = &self.written else { return Ok(()) };
        let seal = Seal {
            number: 1,
            epoch: CutEpoch(0),
            certain: self.tail,
            claimed: self.tail,
            known_commit: Commit(self.commit.min(self.tail.position)),
        };
        let sector = seal.encode(self.header.group);
        std::os::unix::fs::FileExt::write_all_at(file, &sector, seal.offset() as u64)?;
        file.sync_all()?;
        File::open(&self.directory)?.sync_all()
    }
}

/// Decodes a payload.
fn bytes(digits: &str) -> Result<Vec<u8>, Failure> {
    hex::decode(digits)
        .map_err(|_| Failure::failed("payload: expected pairs of hexadecimal digits"))
}
