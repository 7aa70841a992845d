//! `quorate-log slice`: copies a range of a log into one file.

use core::ops::ControlFlow;
use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use serde_json::json;

use quorate::cli::failure::{Failure, Outcome};
use quorate::error::EXIT_FINDINGS;
use quorate::frame::Predecessor;
use quorate::frame::run::is_inner;
use quorate::io::log_reader::LogReader;
use quorate::io::log_reader::Target;
use quorate::journal::segment::header::{Content, SegmentHeader};
use quorate::limits::SEGMENT_HEADER_BYTES;
use quorate::runtime::terminal::complain;
use quorate::text::counted;
use quorate::text::escape;
use quorate::types::{CutEpoch, Generation, Position};
use quorate_inspect::log::schema::{Recorded, beside};
use quorate_io::disk::allocation::allocate_as_written;
use quorate_io::disk::files::{is_on_volume_of, lock_holder};
use quorate_io::disk::unfinished::UnfinishedPath;
use quorate_io::memory::hot_tier::free_bytes;
use quorate_journal::space::{Limit, LogReserve, is_full};

use crate::args::{EVERYTHING, Source};
use crate::info::header_generation;
use crate::pass::{Passed, pass};
use crate::peer;
use crate::render::json_line;
use crate::select::{Selection, Stretch};
use crate::walk::{Step, start_at, walk};
use std::os::unix::fs::OpenOptionsExt;

/// Bytes copied at a time.
const PIECE_BYTES: u64 = 1024 * 1024;

/// Copy a range of the log into one file
///
/// The other subcommands can read the file. Bytes are copied unchanged, so corruption stays at the same position.
/// A typed service's schema goes into FILE.schema; keep the two files together.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  quorate-log slice cluster/node-0 piece.qlog --sequence 50..80
  quorate-log slice cluster/node-1 end.qlog --since 2026-11-22T09:00:00Z --json")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// File to create; it must not exist
    file: PathBuf,
    #[command(flatten)]
    stretch: Stretch,
}

/// The range to copy.
struct Piece {
    /// The predecessor of its first entry.
    before: Predecessor,
    generation: Generation,
    /// The end of its last entry.
    end: Predecessor,
}

pub(crate) fn run(args: &Args) -> Outcome {
    if args.file.exists() {
        return Err(Failure::usage("already exists; choose another name").at(&args.file));
    }
    args.source.read(|out, reader| slice(out, args, reader))
}

fn slice(out: &mut dyn Write, args: &Args, reader: &mut LogReader) -> io::Result<u8> {
    let (piece, passed) = find(args, reader)?;
    let Some(piece) = piece else {
        complain(&"the selected range has no entries");
        passed.say(out, args.source.json, reader)?;
        return Ok(passed.code.max(EXIT_FINDINGS));
    };
    write(&args.file, args.source.path(), reader, &piece)
        .map_err(|error| Failure::failed(error).at(&args.file))?;
    if let Some(recorded) = Recorded::find(args.source.path()) {
        let file = beside(&args.file);
        fs::write(&file, recorded.newest().to_json())
            .map_err(|error| Failure::file(&file, error))?;
    }
    let (from, to) = (piece.before, piece.end);
    let entries = to.sequence.0 - from.sequence.0;
    if args.source.json {
        let line = json!({
            "file": args.file.display().to_string(),
            "entries": entries,
            "from_position": from.position.0,
            "to_position": to.position.0,
            "first_sequence": from.sequence.next().0,
            "last_sequence": to.sequence.0,
        });
        json_line(out, &line)?;
    } else {
        writeln!(
            out,
            "{}: {}, sequences {} to {}, positions {} to {}",
            escape::path(&args.file),
            counted(entries, "entry"),
            from.sequence.next(),
            to.sequence,
            from.position,
            to.position
        )?;
    }
    passed.say(out, args.source.json, reader)
}

/// Finds the bounds of the selected range, and the problems within it.
fn find(args: &Args, reader: &mut LogReader) -> io::Result<(Option<Piece>, Passed)> {
    let selection = Selection::within(args.stretch.clone());
    let mut range = None;
    let passed = pass(reader, &selection, |before, _| {
        range.get_or_insert([before; 2])[1] = before;
    })?;
    let Some([first, last]) = range else { return Ok((None, passed)) };
    // A run has one checksum, so it is copied whole.
    reader.keep_all_runs_packed();
    let before = go_to_frame(reader, first)?;
    go_to_frame(reader, last)?;
    reader.next_frame().map_err(io::Error::other)?;
    let end = reader.before();
    let generation = generation_at(reader, before.position)?;
    Ok((Some(Piece { before, generation, end }), passed))
}

/// Moves to the start of the frame that holds the entry after `before`.
fn go_to_frame(reader: &mut LogReader, before: Predecessor) -> io::Result<Predecessor> {
    if is_inner(before.position) {
        reader.go_to(Target::Position(before.position)).map_err(io::Error::other)?;
    } else {
        reader.restart(before);
    }
    Ok(reader.before())
}

/// The generation in force at `position`: that of the segment's header, or of the last term that
/// starts between the header and `position`.
fn generation_at(reader: &mut LogReader, position: Position) -> io::Result<Generation> {
    start_at(reader, |start| start.position <= position);
    let mut generation = header_generation(reader);
    walk(reader, |step| {
        Ok(match step {
            Step::Frame(before, found, _) if before.position < position => {
                let opened = found.leadership(generation);
                generation = opened.map_or(generation, |opened| opened.generation);
                ControlFlow::Continue(())
            }
            Step::Problem(problem) if problem.from < position => ControlFlow::Continue(()),
            _ => ControlFlow::Break(()),
        })
    })?;
    Ok(generation)
}

/// Writes the slice under a temporary name, and renames it once it is synced and has been read
/// back.
fn write(path: &Path, source: &Path, reader: &LogReader, piece: &Piece) -> io::Result<()> {
    let absolute = std::path::absolute(path)?;
    let folder = absolute.parent().unwrap_or(&absolute);
    let limit = limit(folder, source, reader.segment_bytes())?;
    let shortage = |needed| limit.shortage_of(needed, free_bytes(folder).ok()?);
    let has_room = |bytes| match (limit != Limit::default()).then(|| shortage(bytes)).flatten() {
        Some(no_room) => Err(no_room.into()),
        None => Ok(()),
    };
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let written = UnfinishedPath::new(PathBuf::from(new))
        .finish(|new| copy(new, reader, piece, &has_room).and_then(|()| fs::rename(new, path)));
    written.map_err(|error| {
        let needed = SEGMENT_HEADER_BYTES as u64 + piece.end.position.since(piece.before.position);
        is_full(&error).then(|| shortage(needed)).flatten().map_or(error, io::Error::from)
    })
}

/// What a slice in `folder` must leave free. That is nothing, unless a node runs in `source` on the same volume.
fn limit(folder: &Path, source: &Path, segment_bytes: u64) -> io::Result<Limit> {
    if !is_on_volume_of(folder, source) {
        return Ok(Limit::default());
    }
    // Of a node that cannot be asked, it is only known that it needs a segment.
    let full_bytes = peer::full_bytes(source).or_else(|| lock_holder(source).map(|_| 0));
    let Some(full_bytes) = full_bytes else { return Ok(Limit::default()) };
    Ok(LogReserve::new(segment_bytes, full_bytes).limit_at(free_bytes(folder)?))
}

fn copy(
    path: &Path,
    reader: &LogReader,
    piece: &Piece,
    has_room: &dyn Fn(u64) -> io::Result<()>,
) -> io::Result<()> {
    let header = SegmentHeader {
        content: Content::Quarantine,
        group: reader.group(),
        generation: piece.generation,
        segment_bytes: reader.segment_bytes(),
        before: piece.before,
        cut_epoch: CutEpoch(0),
    };
    let (from, to) = (piece.before.position, piece.end.position);
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    allocate_as_written(&file);
    file.write_all(&header.encode())?;
    let mut buffer = vec![0; PIECE_BYTES as usize];
    let mut at = from;
    while at < to {
        let segment_end = at.segment_base(reader.segment_bytes()).plus(reader.segment_bytes());
        let wanted = segment_end.min(to).since(at).min(PIECE_BYTES) as usize;
        let read = reader.bytes_at(at, &mut buffer[..wanted])?;
        let bytes = &buffer[..read];
        // Leave a hole in the file for bytes that are zero or missing.
        if bytes.iter().any(|&byte| byte != 0) {
            has_room(read as u64)?;
            file.seek(SeekFrom::Start(SEGMENT_HEADER_BYTES as u64 + at.since(from)))?;
            file.write_all(bytes)?;
        }
        at = at.plus(wanted as u64);
    }
    file.set_len(SEGMENT_HEADER_BYTES as u64 + to.since(from))?;
    file.sync_all()?;
    reads_back(path, piece)
}

/// Verifies the copy, because a running node may have deleted or truncated the range meanwhile.
fn reads_back(path: &Path, piece: &Piece) -> io::Result<()> {
    let mut reader = LogReader::open(path, EVERYTHING).map_err(io::Error::other)?;
    let end = walk(&mut reader, |_| Ok(ControlFlow::Continue(())))?;
    let whole = end.at == piece.end;
    whole.then_some(()).ok_or_else(|| {
        io::Error::other("the log was truncated or trimmed during the copy; try again")
    })
}
