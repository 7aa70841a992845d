//! Walks a log from where its reader stands to its end, around whatever is wrong in between.

use core::ops::ControlFlow;
use std::io;

use quorate::frame::{FrameError, FrameHeader, Predecessor, crc};
use quorate::io::log_reader::LogReader;
use quorate::io::process::background::Pace;
use quorate::journal::segment::reader::{Cause, Found, HeldFrames, ReadFailure};
use quorate::journal::segment_name;
use quorate::journal::state::recorded_end::RecordedEnd;
use quorate::limits::{FRAME_BYTES_MAX, FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use quorate::types::Position;
use zerocopy::FromBytes;

use crate::args::stand_back_if;
use crate::problem::{Problem, What, judge, lost};
use crate::resume::resume;

/// What a walk meets.
#[derive(Clone, Copy)]
pub(crate) enum Step<'a> {
    /// A verified entry or padding, between its start and its end.
    Frame(Predecessor, Found<'a>, Predecessor),
    /// A range that cannot be decoded.
    Problem(&'a Problem),
}

/// Where a walk ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct End {
    /// What stands before whatever comes next.
    pub(crate) at: Predecessor,
    pub(crate) why: Why,
}

/// See [`End`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Why {
    /// The limit of reading: the commit position.
    Limit,
    /// Nothing is behind it.
    Nothing,
    /// What is behind it cannot be decoded.
    Undecodable,
    /// The node has cut entries that were visited. The walk stands where they may have begun, and can go on from there.
    Cut,
    /// The visitor had enough.
    Enough,
}

/// Gives every frame and every problem to `visit`, in order, until the log ends or `visit` breaks off.
pub(crate) fn walk(
    reader: &mut LogReader,
    visit: impl FnMut(Step<'_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<End> {
    skim(reader, |_, _| false, visit)
}

/// As [`walk`]. Where `is_dull` says so of the bytes at a position, their frames are judged like all, but only the last good
/// one is visited. Padding is always the last.
pub(crate) fn skim(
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
        // Beside a node that runs nothing is called wrong by files as they were a while ago.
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

/// The frames that were read with the last one.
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

/// What was read above the commit position, if the log no longer leads to where the reader is. It stands before all that then.
fn cut(reader: &mut LogReader, is_stuck: bool) -> Option<Problem> {
    let (before, from) = (reader.before(), reader.unsettled()?);
    // A node that starts says 0 until it knows better.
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

/// All that has left from `from` on, if retention has overtaken the reader, and what stands before the log now.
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

/// A range whose bytes are no longer where they were.
fn between(reader: &LogReader, from: Position, to: Position, what: What, rule: &str) -> Problem {
    let base = from.segment_base(reader.segment_bytes());
    let offset = SEGMENT_HEADER_BYTES as u64 + from.since(base);
    Problem { file: segment_name(base), offset, from, to: Some(to), what, rule: rule.to_owned() }
}

/// The header of an entry that only a newer version can decode: it is all there, and its checksum chains.
pub(crate) fn newer(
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

/// What is wrong where a reader met trouble, for whoever goes no further. None: the log ends there, torn or not.
pub(crate) fn damage(reader: &mut LogReader, trouble: &ReadFailure) -> Option<Problem> {
    if let Some((problem, _)) = left(reader, trouble.position) {
        return Some(problem);
    }
    // A reader that was opened for one place knows few of the files. What it cannot see now, it says of what it knows.
    let _ = reader.refresh();
    if simply_ends(reader, trouble) {
        return None;
    }
    let before = Predecessor { position: trouble.position, ..reader.before() };
    let resumed = resume(reader, before, reader.limit());
    Some(describe(reader, trouble, resumed)).filter(|problem| problem.what > What::Torn)
}

/// Nothing is published at the end of a log, nothing is behind it, and nobody promised that there would be.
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
    // A single file's seal speaks of the time when the log ended in it: above that, its own frames are the only witness.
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

/// Goes to where a walk for everything at or above `lowest` starts: the segment that holds it.
pub(crate) fn start_at(reader: &mut LogReader, lowest: impl Fn(&Predecessor) -> bool) {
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

/// The lowest position that there is.
pub(crate) fn lowest(reader: &LogReader) -> Position {
    let starts = reader.segments().iter().filter_map(|segment| segment.header.ok());
    starts.map(|header| header.before.position).min().unwrap_or(reader.before().position)
}
