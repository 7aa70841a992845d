//! Walks a log from the reader's position to its end, reporting and skipping damaged ranges.

use core::ops::ControlFlow;
use std::io;

use quorate_base::frame::{FrameError, FrameHeader, Predecessor, crc};
use quorate_base::limits::{FRAME_BYTES_MAX, FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use quorate_base::types::Position;
use quorate_io::log_reader::LogReader;
use quorate_io::process::background::Pace;
use quorate_journal::segment::reader::{Cause, Found, HeldFrames, ReadFailure};
use quorate_journal::segment_name;
use quorate_journal::state::recorded_end::RecordedEnd;
use zerocopy::FromBytes;

use crate::log::args::stand_back_if;
use crate::log::problem::{Problem, What, judge, lost};
use crate::log::resume::resume;

/// What a walk meets.
#[derive(Clone, Copy)]
pub enum Step<'a> {
    /// A verified entry or padding, between its start and its end.
    Frame(Predecessor, Found<'a>, Predecessor),
    /// A range that cannot be decoded.
    Problem(&'a Problem),
}

/// Where a walk ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct End {
    /// The predecessor of the next frame.
    pub at: Predecessor,
    pub why: Why,
}

/// Why a walk ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Why {
    /// The limit of reading: the commit position.
    Limit,
    /// The log ends here.
    Nothing,
    /// Nothing after this point can be decoded.
    Undecodable,
    /// The node has truncated entries that were already visited. The reader has moved back to the
    /// earliest position that may be affected, and can continue from there.
    Cut,
    /// The visitor stopped the walk.
    Enough,
}

/// Gives every frame and every problem to `visit`, in order, until the log ends or `visit` breaks off.
pub fn walk(
    reader: &mut LogReader,
    visit: impl FnMut(Step<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<End> {
    skim(reader, |_, _| false, visit)
}

/// Like [`walk`], but if `is_dull` returns true for a buffer of frames, only its last valid frame
/// is visited. The others are still verified. Padding is always the last frame of a buffer.
pub fn skim(
    reader: &mut LogReader,
    is_dull: impl Fn(Position, &[u8]) -> bool,
    mut visit: impl FnMut(Step<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<End> {
    let ended = |reader: &LogReader, why| Ok(End { at: reader.before(), why });
    stand_back_if(|| reader.is_live());
    let (mut tried, mut pace, mut copy) = (None, Pace::default(), Vec::new());
    loop {
        let before = reader.before();
        let trouble = match reader.next_frame() {
            Ok(Some(Found { position, header, payload })) => {
                // Only the reader knows where a command of a run ends, and the payload borrows it.
                payload.clone_into(&mut copy);
                pace.give_way_at(position);
                let found = Found { position, header, payload: &copy };
                if visit(Step::Frame(before, found, reader.before()))?.is_break()
                    || held(reader.held_frames(), &is_dull, &mut visit)?.is_break()
                {
                    return ended(reader, Why::Enough);
                }
                continue;
            }
            Ok(None) => None,
            Err(trouble) => Some(trouble),
        };
        // If the node is running, the file list may be stale. Refresh it and retry once before
        // reporting a problem.
        if trouble.is_some() && tried.replace(before) != Some(before) && reader.is_live() {
            let _ = reader.refresh();
            continue;
        }
        if let Some(problem) = cut(reader, trouble.is_some()) {
            let go_on = visit(Step::Problem(&problem))?.is_continue();
            return ended(reader, if go_on { Why::Cut } else { Why::Enough });
        }
        let Some(trouble) = trouble else {
            return ended(reader, if reader.stops_at_commit() { Why::Limit } else { Why::Nothing });
        };
        let (problem, resumed) = if let Some((problem, first)) = left(reader, before.position) {
            (problem, Some(first))
        } else if simply_ends(reader, &trouble) {
            return ended(reader, Why::Nothing);
        } else if let Some(header) = newer(reader, before, &trouble) {
            let behind = Some(before.after(&header));
            (Problem { what: What::Newer, ..describe(reader, &trouble, behind) }, behind)
        } else {
            let resumed = resume(reader, before, reader.limit());
            (describe(reader, &trouble, resumed), resumed)
        };
        let go_on = visit(Step::Problem(&problem))?.is_continue();
        match resumed {
            Some(resumed) => reader.restart(resumed),
            None => return ended(reader, Why::Undecodable),
        }
        if !go_on {
            return ended(reader, Why::Enough);
        }
    }
}

/// Visits the frames that are already in the read buffer.
#[inline(never)]
fn held(
    mut frames: HeldFrames<'_>,
    is_dull: impl Fn(Position, &[u8]) -> bool,
    visit: &mut impl FnMut(Step<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<ControlFlow<()>> {
    let (position, bytes) = frames.ahead();
    let mut pace = Pace::default();
    let mut give_way = |before: Predecessor| pace.give_way_at(before.position);
    if !bytes.is_empty() && is_dull(position, bytes) {
        frames.pass_all_but_last(&mut give_way);
    }
    for (before, found) in frames {
        give_way(before);
        if visit(Step::Frame(before, found, before.after(&found.header)))?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Detects that the node has truncated uncommitted entries that were already read. If so, moves the
/// reader back to before them.
fn cut(reader: &mut LogReader, is_stuck: bool) -> Option<Problem> {
    let (before, from) = (reader.before(), reader.unsettled()?);
    // A starting node publishes 0 until it has recovered its log.
    let verified = reader.shared()?.verified().position();
    let is_shorter = (from.max(Position(1))..before.position).contains(&verified);
    if !is_stuck && !is_shorter {
        return None;
    }
    let mut go_to = |position| {
        let arrived = reader.go_near(position);
        arrived.ok().map(|_| reader.before())
    };
    let is_other = is_shorter || go_to(before.position).is_some_and(|now| now != before);
    let settled = is_other.then(|| go_to(from)).flatten();
    reader.restart(settled.unwrap_or(before));
    let rule = "the node truncated its uncommitted entries from this position";
    Some(between(reader, settled?.position, before.position, What::Cut, rule))
}

/// If retention has overtaken the reader, returns the deleted range from `from` on, and the
/// predecessor of the log's new start.
fn left(reader: &mut LogReader, from: Position) -> Option<(Problem, Predecessor)> {
    if !reader.has_left(from) {
        return None;
    }
    reader.refresh().ok()?;
    let first = reader.segments().first()?.header.ok()?.before;
    let rule = "retention deleted this range during the read";
    let problem = between(reader, from, first.position, What::Left, rule);
    (first.position > from).then_some((problem, first))
}

/// A problem for a range that was deleted or truncated.
fn between(reader: &LogReader, from: Position, to: Position, what: What, rule: &str) -> Problem {
    let base = from.segment_base(reader.segment_bytes());
    let offset = SEGMENT_HEADER_BYTES as u64 + from.since(base);
    Problem { file: segment_name(base), offset, from, to: Some(to), what, rule: rule.to_owned() }
}

/// The header of an entry that only a newer version can decode: it is all there, and its checksum chains.
pub fn newer(
    reader: &LogReader,
    before: Predecessor,
    trouble: &ReadFailure,
) -> Option<FrameHeader> {
    let Cause::Frame(
        FrameError::UnknownKind { .. } | FrameError::Version { .. } | FrameError::Flags { .. },
    ) = trouble.cause
    else {
        return None;
    };
    let mut bytes = vec![0; FRAME_BYTES_MAX];
    let read = reader.bytes_at(before.position, &mut bytes).ok()?;
    let (header, _) = FrameHeader::read_from_prefix(&bytes[..read]).ok()?;
    let payload = bytes[..read].get(FRAME_HEADER_BYTES..header.length() as usize)?;
    let follows = header.sequence() == before.sequence.next() && header.term() >= before.term;
    let chains = || crc::chain(before.chain, &header, before.position, payload) == header.chain();
    (follows && chains()).then_some(header)
}

/// Describes a read failure for a caller that stops there. `None` if it is just the end of the log,
/// torn or not.
pub fn damage(reader: &mut LogReader, trouble: &ReadFailure) -> Option<Problem> {
    if let Some((problem, _)) = left(reader, trouble.position) {
        return Some(problem);
    }
    // A reader from `open_for` knows only a few of the files, so list them all. If that fails, use
    // the known ones.
    let _ = reader.refresh();
    if simply_ends(reader, trouble) {
        return None;
    }
    let before = Predecessor { position: trouble.position, ..reader.before() };
    let resumed = resume(reader, before, reader.limit());
    Some(describe(reader, trouble, resumed)).filter(|problem| problem.what > What::Torn)
}

/// Whether a read failure is just the end of the log: no frame or other data follows, and nothing
/// records that the log was ever longer.
fn simply_ends(reader: &LogReader, trouble: &ReadFailure) -> bool {
    let at = trouble.position;
    let promised = reader.seal().is_some_and(|seal| at < seal.claimed.position);
    let goes_on = reader.segments().iter().any(|s| s.header.is_ok() && s.base > at);
    trouble.may_be_end()
        && !promised
        && !goes_on
        && !reader.has_data_from(at)
        && recorded_beyond(reader, at).is_none()
}

/// The record that the log was once on disk beyond `position`, if there is one.
fn recorded_beyond(reader: &LogReader, position: Position) -> Option<RecordedEnd> {
    reader.recorded_end().filter(|end| end.position > position)
}

fn describe(reader: &LogReader, trouble: &ReadFailure, resumed: Option<Predecessor>) -> Problem {
    let from = trouble.position;
    let place = reader.place_of(from);
    let base = from.segment_base(reader.segment_bytes());
    let header = reader.segments().iter().find(|segment| segment.base == base);
    let rule = match (&trouble.cause, &place) {
        (Cause::Frame(_), None) => {
            format!("segment file {} is missing", segment_name(base))
        }
        (Cause::Frame(error), _) => error.to_string(),
        (Cause::Gone(first), _) => format!("deleted by retention; the log starts at {first}"),
        (Cause::Host(error), _) => format!("read error: {error}"),
    };
    let rule = match header.and_then(|segment| segment.header.err()) {
        Some(error) => format!("{rule}; segment header: {error}"),
        None => rule,
    };
    let (file, offset) = place.map_or_else(
        || (segment_name(base), 0),
        |(path, offset)| (path.display().to_string(), offset),
    );
    // A single file's seal dates from when the log ended in that file. Past the sealed position,
    // only its frames show how far the log went.
    let seal = reader.seal().filter(|seal| {
        reader.segments().len() > 1 || from < seal.claimed.position || resumed.is_none()
    });
    let what = judge(trouble, seal, resumed.is_some());
    let (what, rule) = match recorded_beyond(reader, from).filter(|_| what < What::Missing) {
        Some(recorded) => (lost(trouble), format!("{rule}; {recorded}")),
        None => (what, rule),
    };
    Problem { file, offset, from, to: resumed.map(|resumed| resumed.position), what, rule }
}

/// Moves the reader to the last segment whose predecessor satisfies `lowest`.
pub fn start_at(reader: &mut LogReader, lowest: impl Fn(&Predecessor) -> bool) {
    let starts = reader.segments().iter().filter_map(|segment| segment.header.ok());
    let limit = reader.limit();
    let start = starts
        .map(|header| header.before)
        .filter(|start| start.position <= limit && lowest(start))
        .max_by_key(|start| start.position);
    if let Some(start) = start {
        reader.restart(start);
    }
}

/// The position at which the log starts.
pub fn lowest(reader: &LogReader) -> Position {
    let starts = reader.segments().iter().filter_map(|segment| segment.header.ok());
    starts.map(|header| header.before.position).min().unwrap_or(reader.before().position)
}
