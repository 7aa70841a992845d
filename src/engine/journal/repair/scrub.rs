//! The scrub: slowly rereads the files on disk, to find corruption while peers still have the data.
//!
//! A round checks each segment file's frames, header and seals, and that it continues the previous
//! file. It then checks every block of every snapshot. A corrupt file is reported once, and is
//! checked again in the next round or on request.
//!
//! # Invariants
//!
//! * The scrub only reads. It neither repairs nor decides anything.
//! * It drops a file from the page cache before it reads it, so that it checks the disk.
//! * It reads frames only below the committed, durable position. Those are never truncated or
//!   written again, so a write in progress is never mistaken for corruption.

#[cfg(test)]
mod tests;

use core::fmt;
use core::sync::atomic::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind, Read};

use crate::segment::file::file_offset;
use crate::segment::files::LogFiles;
use crate::segment::header::{HeaderError, SEAL_OFFSETS, SegmentHeader};
use crate::segment::reader::{Cause, FrameWalker, ReadFailure};
use crate::segment::sync_marker::Seal;
use crate::snapshot::{SnapshotError, SnapshotReader, snapshot_name, snapshots};
use crate::storage::{Disk, DurableFile, parse_segment_name, segment_name};
use quorate_base::frame::{FrameError, Predecessor};
use quorate_base::limits::{SEAL_BYTES, SEGMENT_HEADER_BYTES, SNAPSHOT_BLOCK_BYTES};
use quorate_base::link::Shared;
use quorate_base::types::{GroupId, Nanos, Position};

/// The approximate number of log bytes verified in one step.
const STEP_BYTES: u64 = 256 * 1024;
/// The maximum number of corrupt files tracked. Others are found again once these are repaired.
const FLAWS_MAX: usize = 1024;

/// How a node's files are scrubbed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScrubSettings {
    pub group: GroupId,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// The time between the starts of two rounds. With 0, the scrub runs only on request.
    pub interval_ns: u64,
}

/// Corruption found in a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Flaw {
    pub file: String,
    /// The byte offset in that file.
    pub offset: u64,
    /// Base of its segment, or position of its snapshot.
    pub base: Position,
    /// The log position of the first byte that could not be verified.
    pub position: Position,
    pub what: Wrong,
}

/// The kind of corruption in a file.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Wrong {
    /// The file is not there.
    Missing,
    /// A read failed.
    Unreadable(ErrorKind),
    /// The header page is invalid.
    Header(HeaderError),
    /// The header's predecessor is not the last frame of the previous file.
    Joint,
    /// A seal in the header page is invalid.
    Seal,
    /// A frame is invalid or does not continue the chain.
    Frame(FrameError),
    /// A snapshot cannot be used, and why.
    Snapshot(String),
}

/// Statistics of one scrub round.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Round {
    pub began: Nanos,
    /// The round's duration; 0 while it is in progress.
    pub took_ns: u64,
    /// Bytes read.
    pub bytes: u64,
    /// Segment files checked.
    pub segments: u64,
    /// Snapshots checked.
    pub snapshots: u64,
    /// Problems found.
    pub flaws: u64,
}

/// A finding of the scrub, for the operator and the control thread.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScrubEvent {
    /// A file is corrupt. Reported once, until the file is valid again.
    Flaw(Flaw),
    /// The corrupt segment with this base is valid again.
    Mended(Position),
    /// A round has ended.
    Round(Round),
}

/// The scrub's state machine.
pub struct Scrubber<D: Disk> {
    disk: D,
    shared: Shared,
    settings: ScrubSettings,
    work: Work<D>,
    next_round: Nanos,
    /// The bases of segments for which a check was requested.
    suspects: BTreeSet<Position>,
    flaws: BTreeMap<String, Flaw>,
    round: Round,
    last: Option<Round>,
    events: VecDeque<ScrubEvent>,
}

enum Work<D: Disk> {
    Resting,
    Segment(Walk),
    Snapshots(Vec<Position>),
    Snapshot(Box<Reading<D>>),
}

/// A segment being read.
#[derive(Clone, Copy)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
struct Walk {
    base: Position,
    /// The scan position. `None` if the segment's predecessor is unknown.
    at: Option<Predecessor>,
    page_done: bool,
    /// A check has failed once. It is repeated before the failure is reported.
    doubted: bool,
    in_round: bool,
    flawed: bool,
}

/// A snapshot being read.
struct Reading<D: Disk> {
    position: Position,
    reader: SnapshotReader<D::File>,
    left: Vec<Position>,
}

impl<D: Disk> Scrubber<D> {
    /// A scrub of the data directory. The first round starts one interval after `now`, or on `hurry`.
    #[must_use]
    pub fn new(disk: D, shared: Shared, settings: ScrubSettings, now: Nanos) -> Self {
        Self {
            disk,
            shared,
            settings,
            work: Work::Resting,
            next_round: now.plus(settings.interval_ns),
            suspects: BTreeSet::new(),
            flaws: BTreeMap::new(),
            round: Round::default(),
            last: None,
            events: VecDeque::new(),
        }
    }

    /// Schedules a check of the segment that contains `position`, before the next round starts.
    pub fn suspect(&mut self, position: Position) {
        self.suspects.insert(position.segment_base(self.settings.segment_bytes));
    }

    /// Makes the next round due now.
    pub fn hurry(&mut self) {
        self.next_round = Nanos(0);
    }

    /// Removes and returns the oldest pending event.
    pub fn poll_event(&mut self) -> Option<ScrubEvent> {
        self.events.pop_front()
    }

    /// The round in progress, and the last completed one.
    #[must_use]
    pub fn rounds(&self) -> (Option<Round>, Option<Round>) {
        let resting = matches!(self.work, Work::Resting);
        ((!resting).then_some(self.round), self.last)
    }

    /// The log position being read, if the scrub is in a segment.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        match &self.work {
            Work::Segment(walk) => Some(walk.at.map_or(walk.base, |at| at.position)),
            _ => None,
        }
    }

    /// The files currently known to be corrupt.
    pub fn flaws(&self) -> impl Iterator<Item = &Flaw> {
        self.flaws.values()
    }

    /// The lower of the commit and durable positions. Nothing below it is truncated or written again.
    #[must_use]
    pub fn reach(&self) -> Position {
        let words = self.shared.words();
        let commit = words.commit.load(Ordering::Acquire);
        Position(commit.min(words.durable.load(Ordering::Acquire)))
    }

    /// Does a bounded amount of work. Returns the bytes read, and at least 1 if it did anything.
    pub fn step(&mut self, now: Nanos) -> u64 {
        let work = core::mem::replace(&mut self.work, Work::Resting);
        let (work, bytes) = match work {
            Work::Resting => self.begin(now),
            Work::Segment(walk) => self.read_segment(walk),
            Work::Snapshots(left) => self.open_snapshot(now, left),
            Work::Snapshot(reading) => self.read_snapshot(reading),
        };
        self.work = work;
        self.round.bytes += bytes;
        bytes
    }

    fn begin(&mut self, now: Nanos) -> (Work<D>, u64) {
        if let Some(base) = self.suspects.pop_first() {
            return (Work::Segment(Walk::new(base, None, false)), 1);
        }
        let due = self.settings.interval_ns > 0 && now >= self.next_round;
        if !due && self.next_round > Nanos(0) {
            return (Work::Resting, 0);
        }
        let pause_ns = self.settings.interval_ns;
        self.next_round = if pause_ns == 0 { Nanos(u64::MAX) } else { now.plus(pause_ns) };
        self.round = Round { began: now, ..Round::default() };
        let lowest = self.lowest();
        // Forget corruption in segments that retention has deleted.
        self.flaws.retain(|_, flaw| {
            matches!(flaw.what, Wrong::Snapshot(_))
                || lowest.is_none_or(|lowest| flaw.base >= lowest)
        });
        let work = match lowest.filter(|lowest| *lowest < self.reach()) {
            Some(base) => Work::Segment(Walk::new(base, None, true)),
            None => self.go_on_with_snapshots(),
        };
        (work, 1)
    }

    /// Base of the oldest segment file. What lies below it has been removed on purpose.
    fn lowest(&self) -> Option<Position> {
        self.disk.list().ok()?.iter().filter_map(|name| parse_segment_name(name)).min()
    }

    /// Whether the segment at `base` lies below the oldest one that is here.
    pub(super) fn has_left(&self, base: Position) -> bool {
        self.lowest().is_none_or(|lowest| base < lowest)
    }

    /// Whether the segment at `base` is the oldest one.
    pub(super) fn is_lowest(&self, base: Position) -> bool {
        self.lowest() == Some(base)
    }

    fn go_on_with_snapshots(&self) -> Work<D> {
        let mut left = snapshots(&self.disk).unwrap_or_default();
        left.reverse();
        Work::Snapshots(left)
    }

    fn read_segment(&mut self, walk: Walk) -> (Work<D>, u64) {
        match walk.at.filter(|_| walk.page_done) {
            Some(at) => self.read_frames(walk, at),
            None => self.read_page(walk),
        }
    }

    fn read_page(&mut self, mut walk: Walk) -> (Work<D>, u64) {
        let (reach, bytes) = (self.reach(), SEGMENT_HEADER_BYTES as u64);
        self.drop_cached_segment(walk.base, reach);
        match self.judge_page(&walk, reach) {
            Ok(at) => walk.at = at,
            Err(_) if !walk.doubts() => return (Work::Segment(walk), bytes),
            Err((what, offset, at)) => {
                walk.at = at;
                let (base, file) = (walk.base, segment_name(walk.base));
                self.found(&mut walk, Flaw { file, offset, base, position: base, what });
            }
        }
        (walk.page_done, walk.doubted) = (true, false);
        if walk.at.is_some() {
            return (Work::Segment(walk), bytes);
        }
        // The frames cannot be checked if the file is missing or its predecessor is unknown.
        (self.leave(walk, None, reach), bytes)
    }

    /// Spares the pages to which the sync thread still writes, because it would have to read them again.
    fn drop_cached_segment(&self, base: Position, reach: Position) {
        let end = base.plus(self.settings.segment_bytes);
        let from = if end < reach { 0 } else { SEGMENT_HEADER_BYTES as u64 };
        let to = file_offset(base, end.min(reach).max(base));
        // The check that follows reports a file that cannot be opened.
        if let Ok(file) = self.disk.open(&segment_name(base)) {
            file.drop_cached(from, to - from);
        }
    }

    fn read_frames(&mut self, mut walk: Walk, at: Predecessor) -> (Work<D>, u64) {
        let (reach, segment_bytes) = (self.reach(), self.settings.segment_bytes);
        let end = walk.base.plus(segment_bytes);
        let (limit, enough) = (end.min(reach), at.position.plus(STEP_BYTES));
        let files = LogFiles::new(&self.disk, segment_bytes);
        let mut walker = FrameWalker::new(files, segment_bytes, at);
        let stopped = loop {
            if walker.before().position >= enough {
                break None;
            }
            match walker.next_frame(limit) {
                Ok(Some(_)) => {}
                Ok(None) => break Some(None),
                Err(failure) => break Some(Some(failure)),
            }
        };
        let stands = walker.before();
        let bytes = stands.position.since(at.position).max(1);
        walk.at = Some(stands);
        match stopped {
            None => {
                walk.doubted = false;
                (Work::Segment(walk), bytes)
            }
            Some(None) => {
                let whole = (stands.position == end).then_some(stands);
                (self.leave(walk, whole, reach), bytes)
            }
            Some(Some(_)) if !walk.doubts() => (Work::Segment(walk), bytes),
            Some(Some(failure)) => {
                let flaw = Self::from_read_error(walk.base, &failure);
                self.found(&mut walk, flaw);
                (self.leave(walk, None, reach), bytes)
            }
        }
    }

    fn from_read_error(base: Position, failure: &ReadFailure) -> Flaw {
        let position = failure.position;
        let what = match &failure.cause {
            Cause::Frame(error) => Wrong::Frame(*error),
            Cause::Host(error) => Wrong::Unreadable(error.kind()),
            Cause::Gone(_) => Wrong::Missing,
        };
        Flaw { file: segment_name(base), offset: file_offset(base, position), base, position, what }
    }

    /// Checks a header page, and that its predecessor matches the end of the previous file. An error
    /// holds the problem, its offset, and the predecessor if it is known anyway.
    #[allow(clippy::type_complexity)]
    fn judge_page(
        &self,
        walk: &Walk,
        reach: Position,
    ) -> Result<Option<Predecessor>, (Wrong, u64, Option<Predecessor>)> {
        let ScrubSettings { group, segment_bytes, .. } = self.settings;
        let mut page = [0; SEGMENT_HEADER_BYTES];
        let before =
            walk.at.or_else(|| (walk.base == Position(0)).then(|| Predecessor::genesis(group)));
        let read =
            self.disk.open(&segment_name(walk.base)).and_then(|file| file.read_at(&mut page, 0));
        match read {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err((Wrong::Missing, 0, None));
            }
            Err(error) => return Err((Wrong::Unreadable(error.kind()), 0, before)),
            Ok(_) => {}
        }
        let header = SegmentHeader::decode_segment(&page, group, segment_bytes, walk.base)
            .map_err(|error| (Wrong::Header(error), 0, before))?;
        if before.is_some_and(|before| before != header.before) {
            return Err((Wrong::Joint, 0, before));
        }
        // The sync thread may be writing a seal to the last file or, after a truncation, to the file
        // in which the log then ends. Check seals only below those.
        let quiet = walk.base.plus(segment_bytes) < reach;
        if quiet && let Some(offset) = bad_seal(&page, group) {
            return Err((Wrong::Seal, offset as u64, Some(header.before)));
        }
        Ok(Some(header.before))
    }

    fn found(&mut self, walk: &mut Walk, flaw: Flaw) {
        // Retention has deleted this file and all below it, which is not corruption.
        let absent = matches!(
            flaw.what,
            Wrong::Missing | Wrong::Frame(FrameError::Unpublished | FrameError::Short { .. })
        );
        if absent && self.has_left(flaw.base) {
            self.forget(&flaw.file);
        } else {
            walk.flawed = true;
            self.note(flaw);
        }
    }

    fn note(&mut self, flaw: Flaw) {
        self.round.flaws += 1;
        if self.flaws.len() < FLAWS_MAX && !self.flaws.contains_key(&flaw.file) {
            self.events.push_back(ScrubEvent::Flaw(flaw.clone()));
            self.flaws.insert(flaw.file.clone(), flaw);
        }
    }

    /// Moves on to the next file. `end` is that file's predecessor, if it was verified.
    fn leave(&mut self, walk: Walk, end: Option<Predecessor>, reach: Position) -> Work<D> {
        let Walk { base, in_round, flawed, .. } = walk;
        if !flawed && self.flaws.remove(&segment_name(base)).is_some() {
            self.events.push_back(ScrubEvent::Mended(base));
        }
        if !in_round {
            return Work::Resting;
        }
        self.round.segments += 1;
        let next = base.plus(self.settings.segment_bytes);
        let lowest = self.lowest().unwrap_or(next);
        let next = next.max(lowest);
        if next >= reach {
            return self.go_on_with_snapshots();
        }
        let end = end.filter(|end| end.position == next);
        Work::Segment(Walk::new(next, end, true))
    }

    fn open_snapshot(&mut self, now: Nanos, mut left: Vec<Position>) -> (Work<D>, u64) {
        let Some(position) = left.pop() else {
            self.round.took_ns = now.since(self.round.began);
            self.last = Some(self.round);
            self.events.push_back(ScrubEvent::Round(self.round));
            return (Work::Resting, 1);
        };
        self.round.snapshots += 1;
        if let Ok(file) = self.disk.open(&snapshot_name(position)) {
            file.drop_cached(0, file.length().unwrap_or(0));
        }
        match SnapshotReader::open(&self.disk, self.settings.group, position) {
            Ok(reader) => (Work::Snapshot(Box::new(Reading { position, reader, left })), 1),
            Err(error) => {
                self.refuse(position, &error);
                (Work::Snapshots(left), 1)
            }
        }
    }

    fn read_snapshot(&mut self, mut reading: Box<Reading<D>>) -> (Work<D>, u64) {
        let mut block = vec![0; SNAPSHOT_BLOCK_BYTES];
        match reading.reader.read(&mut block) {
            Ok(0) => {
                let Reading { position, reader, left } = *reading;
                match reader.finish() {
                    Ok(()) => drop(self.flaws.remove(&snapshot_name(position))),
                    Err(error) => self.refuse(position, &SnapshotError::State(error)),
                }
                (Work::Snapshots(left), 1)
            }
            Ok(read) => (Work::Snapshot(reading), read as u64),
            Err(error) => {
                self.refuse(reading.position, &SnapshotError::State(error));
                (Work::Snapshots(reading.left), 1)
            }
        }
    }

    fn refuse(&mut self, position: Position, error: &SnapshotError) {
        // An old snapshot may be deleted during the round.
        if matches!(error, SnapshotError::Host(error) if error.kind() == ErrorKind::NotFound) {
            return;
        }
        let what = Wrong::Snapshot(error.to_string());
        self.note(Flaw {
            file: snapshot_name(position),
            offset: 0,
            base: position,
            position,
            what,
        });
    }

    /// Forgets the corruption recorded for a file that was removed or replaced.
    pub fn forget(&mut self, file: &str) {
        self.flaws.remove(file);
    }
}

impl Walk {
    fn new(base: Position, at: Option<Predecessor>, in_round: bool) -> Self {
        Self { base, at, page_done: false, doubted: false, in_round, flawed: false }
    }

    /// Records a failed check, and returns whether it had already failed once.
    fn doubts(&mut self) -> bool {
        core::mem::replace(&mut self.doubted, true)
    }
}

/// The offset of a seal slot that is neither empty nor valid.
fn bad_seal(page: &[u8], group: GroupId) -> Option<usize> {
    SEAL_OFFSETS.into_iter().find(|&offset| {
        let sector = &page[offset..offset + SEAL_BYTES];
        sector.iter().any(|&byte| byte != 0) && Seal::decode(sector, group).is_none()
    })
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, offset, position, what, .. } = self;
        write!(f, "{file} at byte {offset}, position {position}: {what}")
    }
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => write!(f, "the file is missing"),
            Self::Unreadable(kind) => write!(f, "read error: {kind}"),
            Self::Header(error) => error.fmt(f),
            Self::Joint => {
                write!(f, "the header page does not continue the previous segment")
            }
            Self::Seal => write!(f, "a seal (sync marker) in the header page is corrupt"),
            Self::Frame(error) => error.fmt(f),
            Self::Snapshot(error) => f.write_str(error),
        }
    }
}

/// The position at which a replay or a reader could not go on, if that is what `error` says.
#[must_use]
pub fn trouble_in(error: &io::Error) -> Option<Position> {
    error.get_ref()?.downcast_ref::<ReadFailure>().map(|failure| failure.position)
}
