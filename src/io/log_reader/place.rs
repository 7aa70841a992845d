//! Opens a log at one entry, reading only a few pages however long the log is.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};

use super::{
    Files, LogReader, OpenError, Place, ReadOptions, SegmentFile, Tier, directories, host,
    read_page, told_tier,
};
use quorate_base::frame::{FrameHeader, Predecessor, run};
use quorate_base::types::{Position, Sequence, Term, Timestamp};
use quorate_journal::segment::reader::ReadFailure;
use quorate_journal::segment::reader::proof::narrow;

/// Segments at the end of a log whose header pages are read: one of them has the newest seal.
const LAST_SEGMENTS: usize = 4;

/// An entry to seek to, for [`LogReader::open_for`] and [`LogReader::go_to`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    /// The first entry with at least this sequence number.
    Sequence(Sequence),
    /// The entry that holds this position. In a [run], it must be a command's position, or one more.
    Position(Position),
    /// The first entry at or after this time.
    Time(Timestamp),
    /// The first entry with at least this term.
    Term(Term),
}

impl Target {
    /// Whether the target comes after the entry `before`. `time` returns the timestamp of the frame
    /// that follows that entry.
    fn is_behind(self, before: &Predecessor, time: impl FnOnce() -> Option<Timestamp>) -> bool {
        match self {
            Self::Sequence(sequence) => before.sequence < sequence,
            Self::Position(position) => before.position <= position,
            Self::Term(term) => before.term < term,
            Self::Time(wanted) => time().is_some_and(|time| time < wanted),
        }
    }

    /// The number of entries in the frame at `at` that precede the target.
    pub(super) fn entries_before(self, at: Position, header: &FrameHeader) -> u64 {
        match self {
            _ if self.is_above(at, header) => header.entries(),
            Self::Sequence(sequence) => sequence.0.saturating_sub(header.first_sequence().0),
            Self::Position(position) => {
                run::entries_below(at, header, position.plus(1)).saturating_sub(1)
            }
            Self::Time(_) | Self::Term(_) => 0,
        }
    }

    /// Whether the frame at `at` lies wholly before the target.
    fn is_above(self, at: Position, header: &FrameHeader) -> bool {
        match self {
            Self::Sequence(sequence) => header.sequence() < sequence,
            Self::Position(position) => at.plus(header.frame_span()) <= position,
            Self::Time(time) => header.timestamp() < time,
            Self::Term(term) => header.term() < term,
        }
    }
}

/// The I/O that a reader has done.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Reads {
    /// Number of read calls.
    pub calls: u64,
    /// Total bytes requested.
    pub bytes: u64,
}

impl Reads {
    pub(super) fn count(cell: &Cell<Self>, bytes: usize) {
        let Self { calls, bytes: before } = cell.get();
        cell.set(Self { calls: calls + 1, bytes: before + bytes as u64 });
    }
}

impl LogReader {
    /// Like [`open`](Self::open), but reads only the headers needed to find `target`, which is
    /// faster on a long log. Call [`go_to`](Self::go_to) next. [`segments`](Self::segments) is
    /// incomplete until [`refresh`](Self::refresh).
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn open_for(path: &Path, options: ReadOptions, target: Target) -> Result<Self, OpenError> {
        if path.is_file() {
            return Self::open(path, options);
        }
        match Self::open_few(path, options, target).map_err(host(path))? {
            Some(reader) => reader.unless_stale(),
            None => Self::open(path, options),
        }
    }

    fn open_few(path: &Path, options: ReadOptions, target: Target) -> io::Result<Option<Self>> {
        let tier = told_tier(path).ok().filter(|tier| tier.is_dir());
        let places = directories(path, tier.as_deref(), options)?;
        let mut found: Vec<(Position, Tier, PathBuf)> = Vec::new();
        for (tier, directory) in &places {
            let bases = directory.bases()?.into_iter();
            found.extend(bases.filter_map(|base| Some((base, *tier, directory.path(base)?))));
        }
        found.sort_by_key(|&(base, tier, _)| (base, tier));
        let reads = Cell::new(Reads::default());
        let page = |index: usize| {
            let (base, tier, path): &(Position, Tier, PathBuf) = &found[index];
            let path = path.clone();
            Reads::count(&reads, quorate_base::limits::SEGMENT_HEADER_BYTES);
            let (header, seal, bytes) = read_page(&path, Some(*base)).ok()?;
            Some(SegmentFile { path, tier: *tier, base: *base, bytes, header, seal })
        };
        let Some(first) = (!found.is_empty()).then(|| page(0)).flatten() else { return Ok(None) };
        let Ok(header) = first.header else { return Ok(None) };
        let files = Files::new(header.segment_bytes, Place::Directories(places));
        let (mut low, mut high) = (0, found.len());
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            let Some(segment) = page(middle) else { return Ok(None) };
            match segment.header {
                Ok(header) => {
                    let time = || files.time_at(header.before.position);
                    let behind = target.is_behind(&header.before, time);
                    if behind { low = middle } else { high = middle }
                }
                // A preallocated hot segment that the log has not reached. No entries follow it.
                Err(_) => high = middle,
            }
        }
        let near = low.saturating_sub(1)..(low + 2).min(found.len());
        // The last file on disk that is in use may be followed by preallocated files, which have no
        // header.
        let is_entered = |file: SegmentFile| file.tier == Tier::Durable && file.header.is_ok();
        let newest =
            (0..found.len()).rfind(|&index| page(index).is_some_and(is_entered)).unwrap_or(0);
        let last = (newest + 1).saturating_sub(LAST_SEGMENTS)..found.len();
        let mut known: Vec<usize> = [0].into_iter().chain(near).chain(last).collect();
        known.sort_unstable();
        known.dedup();
        let mut segments = Vec::new();
        for index in known {
            let Some(segment) = page(index) else { return Ok(None) };
            let foreign = segment.header.is_ok_and(|found| found.group != header.group);
            let unread = segment.header.is_err() && segment.tier == Tier::Durable && index < newest;
            if foreign || unread {
                return Ok(None);
            }
            segments.push(segment);
        }
        files.reads.set(reads.get());
        Ok(Some(Self::over(path, options, segments, tier, header, files)))
    }

    /// Moves to `target` by binary search.
    /// Returns false if the [limit](Self::limit) comes first.
    ///
    /// # Errors
    /// As for [`seek_position`](Self::seek_position).
    pub fn go_to(&mut self, target: Target) -> Result<bool, ReadFailure> {
        let position = if let Target::Position(position) = target { Some(position) } else { None };
        self.search(target, position)
    }

    /// Moves to the last entry whose position is at most `position`, which may be any number.
    /// Use it to browse. To continue where reading has stopped, use [`go_to`](Self::go_to).
    /// Returns false if the [limit](Self::limit) comes first.
    ///
    /// # Errors
    /// A frame on the way is damaged, deleted or unreadable.
    pub fn go_near(&mut self, position: Position) -> Result<bool, ReadFailure> {
        self.search(Target::Position(position), None)
    }

    fn search(&mut self, target: Target, position: Option<Position>) -> Result<bool, ReadFailure> {
        let limit = self.limit();
        if let Some(start) = self.start_near(target, limit) {
            self.restart(start);
        }
        self.advance_past(limit, position, |at, header| target.entries_before(at, header))
    }

    /// A frame boundary shortly before `target`.
    pub(super) fn start_near(&self, target: Target, limit: Position) -> Option<Predecessor> {
        let starts = self.starts();
        let files = self.walker.source();
        let behind =
            |start: &Predecessor| target.is_behind(start, || files.time_at(start.position));
        let start = *starts.get(starts.partition_point(behind).saturating_sub(1))?;
        let end = start.position.segment_base(files.segment_bytes).plus(files.segment_bytes);
        let end = end.min(limit);
        let narrowed =
            narrow(files, files.segment_bytes, start, end, |at, h| target.is_above(at, h));
        // The walk that follows reports a place that cannot be read.
        Some(narrowed.unwrap_or(start))
    }

    /// The I/O that this reader has done so far.
    #[must_use]
    pub fn reads(&self) -> Reads {
        self.walker.source().reads.get()
    }
}
