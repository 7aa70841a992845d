//! Reads a node's log from another thread or process. Start with [`LogReader`].

mod archive;
mod files;
mod ignored;
mod place;
mod repeats;
mod runs;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use self::files::{Files, Place};
use self::runs::Runs;
use super::disk::archive::SegmentPaths;
use super::disk::files::read_full;
use super::disk::read_only::BesideDisk;
use super::memory::hot_tier::told_tier;
use super::memory::shared_page::SharedReader;
use super::process::background::{self, Pace};
use crate::disk::links;
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::skip::{Resolution, Skipped};
use quorate_base::frame::{FrameHeader, Predecessor, run};
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{Commit, GroupId, Position, Sequence, Timestamp};
use quorate_journal::Disk;
use quorate_journal::segment::end_marker::Remainder;
use quorate_journal::segment::header::{Content, HeaderError, SegmentHeader};
use quorate_journal::segment::reader::{
    Cause, Found, FrameWalker, HeldFrames, LogBytes, ReadFailure, segment_of_sequence,
};
use quorate_journal::segment::sync_marker::Seal;
use quorate_journal::state::node_state::NODE_STATE_NAME;
use quorate_journal::state::recorded_end::{RecordedEnd, newest_state};

#[doc(hidden)]
pub use archive::JoinedArchive;
pub use ignored::{Ignored, IgnoredCommands};
pub use place::{Reads, Target};
pub use repeats::Repeats;

/// Options for [`LogReader::open`]. The default reads committed entries from both tiers.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ReadOptions {
    /// Also read past the commit position. A new leader may still truncate those entries.
    pub uncommitted: bool,
    /// Which copies of the segments to read.
    pub tiers: Tiers,
}

/// Which copies of a node's segments a reader uses.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Tiers {
    /// The in-memory (hot) segments where they exist, otherwise the files on disk.
    #[default]
    Both,
    /// Only the files on disk, up to the position that is synced.
    Durable,
}

/// Where a segment file is stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Tier {
    /// In the data directory, or opened by its own path.
    Durable,
    /// In the hot tier (`node.hot_dir`).
    Hot,
}

/// A segment file, as listed by [`LogReader::segments`].
#[derive(Clone, Debug)]
pub struct SegmentFile {
    /// Path of the file.
    pub path: PathBuf,
    /// The tier that holds the file.
    pub tier: Tier,
    /// Log position of its first frame: from the file name, or for a single file from its header.
    pub base: Position,
    /// File size in bytes, including the header page.
    pub bytes: u64,
    /// The decoded header. [`HeaderError::Blank`] for a segment that is allocated but unused.
    pub header: Result<SegmentHeader, HeaderError>,
    /// The newest seal (sync marker) in the header page.
    pub seal: Option<Seal>,
}

/// Why a log cannot be opened or refreshed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory has no segment with a valid header.
    #[error("{}: no log segments found", path.display())]
    NoSegments {
        /// The directory that was searched.
        path: PathBuf,
    },
    /// The file is not a log segment, or its header is damaged.
    #[error("{}: {error}", path.display())]
    Header {
        /// The path of the invalid file.
        path: PathBuf,
        /// What is wrong with its header page.
        #[source]
        error: HeaderError,
    },
    /// The directory has segments of two groups.
    #[error(
        "{}: belongs to cluster {:016x}, but the earlier segments belong to cluster {:016x}",
        path.display(),
        found.0,
        expected.0
    )]
    Groups {
        /// The first file of the second group.
        path: PathBuf,
        /// The group id in that file.
        found: GroupId,
        /// The group id in the earlier segments.
        expected: GroupId,
    },
    /// A file or directory cannot be read.
    #[error("{}: {error}", path.display())]
    Host {
        /// The file or directory that could not be read.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
}

/// Reads the entries of a running or stopped node, and verifies their checksums.
///
/// The reader takes no locks and writes nothing, so the node is not affected. By default it stops
/// at the commit position: the one that a running node publishes, or else the last one recorded in
/// the files. After a crash the recorded position can lag behind what was committed.
///
/// The commands of a [run] are returned one by one. They share a checksum, and their positions are
/// not byte offsets. An entry ends at its position plus [`FrameHeader::span`].
///
/// An entry's payload starts with a prefix of the engine. [`Found::commands`] returns the bytes that
/// the client sent, which `Message::decode` turns into a typed command.
///
/// Logs written by version 0.1.0 can hold a command twice: see [`LogReader::repeats`].
///
/// ```no_run
/// use quorate::log::{LogReader, ReadOptions};
///
/// let mut reader = LogReader::open("cluster/node-0".as_ref(), ReadOptions::default())?;
/// loop {
///     while let Some(entry) = reader.next_frame()? {
///         for command in entry.commands() {
///             println!("{}: {command:?}", entry.header.sequence());
///         }
///     }
///     std::thread::sleep(std::time::Duration::from_millis(10));
///     reader.keep_up()?;
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct LogReader {
    path: PathBuf,
    options: ReadOptions,
    group: GroupId,
    /// Sorted by base position. If both tiers have a segment, the file on disk comes first.
    segments: Vec<SegmentFile>,
    tier: Option<PathBuf>,
    archive: Option<JoinedArchive>,
    shared: Option<SharedReader>,
    /// Commit position that an orderly stop left in the node state.
    marked: Option<Commit>,
    /// The directory has no node state, so its segments may come from several nodes and backups.
    is_assembled: bool,
    /// Entries below this position were committed when they were read, so they cannot be truncated.
    settled: Position,
    /// See [`LogReader::end_here`].
    end: Position,
    walker: FrameWalker<Files>,
    runs: Runs,
}

impl LogReader {
    /// Opens a data directory, a directory of copied segments, or a single segment or quarantine
    /// file. Reading starts at the oldest entry. A single file is read to its end. An archive with
    /// several histories stands for the current one.
    ///
    /// # Errors
    /// The path is unreadable, or does not hold the log of exactly one group.
    pub fn open(path: &Path, options: ReadOptions) -> Result<Self, OpenError> {
        let single = fs::metadata(path).map_err(host(path))?.is_file();
        let tier = if single { None } else { told_tier(path).ok().filter(|tier| tier.is_dir()) };
        let (segments, place) = if single {
            let (header, seal, bytes) = read_page(path, None).map_err(host(path))?;
            let found = header.map_err(|error| OpenError::Header { path: path.into(), error })?;
            let (path, base) = (path.to_path_buf(), found.before.position);
            let place = Place::File(path.clone(), base);
            let file =
                SegmentFile { path, tier: Tier::Durable, base, bytes, header: Ok(found), seal };
            (vec![file], place)
        } else {
            let places = directories(path, tier.as_deref(), options).map_err(host(path))?;
            (list(&places)?, Place::Directories(places))
        };
        let first = segments.iter().find_map(|segment| segment.header.ok());
        if first.is_none() {
            crate::disk::custom_storage::refuse(path).map_err(host(path))?;
        }
        let first = first.ok_or_else(|| OpenError::NoSegments { path: path.into() })?;
        let cut = first.content == Content::Quarantine;
        let files = Files { cut, ..Files::new(first.segment_bytes, place) };
        Self::over(path, options, segments, tier, first, files).unless_stale()
    }

    /// Of a log on a custom storage, only the hot segments of a running node are current.
    fn unless_stale(self) -> Result<Self, OpenError> {
        if self.options.tiers == Tiers::Durable || !self.is_live() {
            crate::disk::custom_storage::refuse(&self.path).map_err(host(&self.path))?;
        }
        Ok(self)
    }

    /// Creates a reader of these files that starts at the segment with the header `first`.
    fn over(
        path: &Path,
        options: ReadOptions,
        segments: Vec<SegmentFile>,
        tier: Option<PathBuf>,
        first: SegmentHeader,
        files: Files,
    ) -> Self {
        let mut reader = Self {
            path: path.into(),
            options,
            group: first.group,
            segments,
            tier,
            archive: None,
            shared: None,
            marked: None,
            is_assembled: false,
            settled: Position(0),
            end: Position(u64::MAX),
            walker: FrameWalker::new(files, first.segment_bytes, first.before),
            runs: Runs::default(),
        };
        reader.find_page();
        reader.settled = reader.committed();
        reader
    }

    /// The group that wrote this log.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The segment size in bytes, without the header page.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.walker.source().segment_bytes
    }

    /// The segment files as of the last [`refresh`](Self::refresh), ordered by base position. A
    /// segment in both tiers is listed twice, the file on disk first.
    #[must_use]
    pub fn segments(&self) -> &[SegmentFile] {
        &self.segments
    }

    /// The node's hot-tier directory. `None` if it is gone, or the data directory is a copy.
    #[must_use]
    pub fn tier(&self) -> Option<&Path> {
        self.tier.as_deref()
    }

    /// The counters that the node publishes. They outlive the node: check [`is_live`](Self::is_live).
    #[must_use]
    pub fn shared(&self) -> Option<&SharedReader> {
        self.shared.as_ref()
    }

    /// The newest seal, which records how far the log was synced.
    #[must_use]
    pub fn seal(&self) -> Option<Seal> {
        if self.is_assembled {
            // Each node and each backup numbers its own seals, so only their positions compare.
            self.seals().max_by_key(|seal| (seal.claimed.position, seal.order()))
        } else {
            self.seals().max_by_key(Seal::order)
        }
    }

    fn seals(&self) -> impl Iterator<Item = Seal> {
        self.segments.iter().filter_map(|segment| segment.seal)
    }

    /// How far the log must reach according to the node state and the snapshots, which outlast the
    /// loss of the newest segments. Each call reads those files. `None` for a single file.
    #[must_use]
    pub fn recorded_end(&self) -> Option<RecordedEnd> {
        match self.walker.source().place {
            Place::Directories(_) => RecordedEnd::read(&BesideDisk::new(&self.path), self.group),
            Place::File(..) => None,
        }
    }

    /// The commit position that the node publishes, or else the last one recorded in the files.
    #[must_use]
    pub fn commit(&self) -> Option<Commit> {
        self.published().map(SharedReader::commit).or_else(|| self.recorded())
    }

    /// The node's counters, unless they were left blank by a command that opened the log without running the node.
    fn published(&self) -> Option<&SharedReader> {
        let is_valid =
            |shared: &&SharedReader| shared.commit().0 > Position(0) || shared.node_runs();
        self.shared.as_ref().filter(is_valid)
    }

    /// The commit position that the files record: the newest seal, or the mark of an orderly stop.
    fn recorded(&self) -> Option<Commit> {
        if self.is_assembled {
            return self.seals().map(|seal| seal.known_commit).max();
        }
        self.seal().map(|seal| seal.known_commit).max(self.marked)
    }

    /// Whether a node is running on this data directory.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.shared.as_ref().is_some_and(SharedReader::node_runs)
    }

    /// Whether the [limit](Self::limit) is the commit position.
    #[must_use]
    pub fn stops_at_commit(&self) -> bool {
        !self.options.uncommitted && matches!(self.walker.source().place, Place::Directories(_))
    }

    /// Freezes the limit until the next [`keep_up`](Self::keep_up), so that a reader that is slower
    /// than a running node still reaches an end.
    pub fn end_here(&mut self) {
        if self.is_live() {
            self.end = self.limit();
        }
    }

    /// The position at which reading currently stops. `u64::MAX` means the end of the files.
    #[must_use]
    pub fn limit(&self) -> Position {
        self.limit_of_log().min(self.end)
    }

    fn limit_of_log(&self) -> Position {
        let stops = self.stops_at_commit();
        let (limit, durable) = match self.published() {
            Some(shared) if stops => (shared.readable(), shared.durable().position()),
            // Bytes above the verified position are being written or arrived out of order, so they
            // would look torn.
            Some(shared) if shared.node_runs() => {
                (shared.verified().position(), shared.durable().position())
            }
            None if stops && self.options.tiers == Tiers::Both => {
                return self.recorded().map_or(Position(0), Commit::position);
            }
            None if stops => {
                (self.recorded().map_or(Position(0), Commit::position), self.certain())
            }
            _ => return Position(u64::MAX),
        };
        if self.options.tiers == Tiers::Durable { limit.min(durable) } else { limit }
    }

    /// The position from which a running node may still truncate entries that were already read.
    /// `None` if they were all committed, or no node is running.
    #[must_use]
    pub fn unsettled(&self) -> Option<Position> {
        let is_above = self.options.uncommitted && self.settled < self.before().position;
        (is_above && self.is_live()).then_some(self.settled)
    }

    /// The position up to which the log is known to be on disk. After a power loss, parts of the
    /// last batch that the seal claims may be missing.
    fn certain(&self) -> Position {
        let sealed = if self.is_assembled {
            self.seals().map(|seal| seal.certain.position).max()
        } else {
            self.seal().map(|seal| seal.certain.position)
        };
        sealed.max(self.marked.map(Commit::position)).unwrap_or(Position(0))
    }

    /// The read position, with the sequence number, term and checksum of the entry before it.
    #[must_use]
    pub fn before(&self) -> Predecessor {
        self.runs.inside().unwrap_or(self.walker.before())
    }

    /// Returns the next frame, padding included, or `None` at the [limit](Self::limit). To follow a
    /// running node, call [`keep_up`](Self::keep_up) after `None` and try again.
    ///
    /// # Errors
    /// The frame is damaged or unreadable, or retention has deleted it ([`Cause::Gone`]). Without a
    /// limit the end of the log is an error too: see [`ReadFailure::may_be_end`].
    #[inline(always)]
    pub fn next_frame(&mut self) -> Result<Option<Found<'_>>, ReadFailure> {
        if self.runs.inside().is_some() {
            return self.next_in_run();
        }
        // Load the node's shared counters once for many frames, because each load takes their cache
        // line away from the core thread.
        match self.walker.held_limit() {
            Some(limit) => Ok(self.runs.enter(self.walker.next_frame(limit)?)),
            None => self.read_on(),
        }
    }

    /// Reads the next frame when none is buffered.
    #[inline(never)]
    fn read_on(&mut self) -> Result<Option<Found<'_>>, ReadFailure> {
        let position = self.walker.before().position;
        if let Some(first) = self.walker.source().gone(position) {
            return Err(ReadFailure { position, cause: Cause::Gone(first) });
        }
        let committed = self.committed();
        let found = self.walker.next_frame(self.limit())?;
        // The frame's checksum covers all earlier entries, so they were still in the log after
        // `committed` was loaded.
        if found.is_some() {
            self.settled = self.settled.max(committed);
        }
        Ok(self.runs.enter(found))
    }

    fn committed(&self) -> Position {
        self.shared.as_ref().map_or(Position(0), SharedReader::readable)
    }

    /// Whether retention has deleted the segment that held `position`.
    #[must_use]
    pub fn has_left(&self, position: Position) -> bool {
        self.walker.source().gone(position).is_some()
    }

    /// Iterates over the frames that are already buffered, up to the next run. This is faster than
    /// [`next_frame`](Self::next_frame). Call that afterwards to refill the buffer.
    #[inline(always)]
    pub fn held_frames(&mut self) -> HeldFrames<'_> {
        let mut frames = self.walker.held_frames();
        if self.runs.packed != runs::Packed::All {
            frames.stop_at_runs(self.runs.inside().is_some());
        }
        frames
    }

    /// Returns the entries that later skip records name, as far as the log can be read now. The
    /// reader stays where it is. Pass them to a state before you replay the log into it.
    pub fn skipped_entries(&mut self) -> Skipped {
        let mut skipped = Skipped::default();
        self.look_ahead(|found| {
            skipped.note(&found.header, found.payload);
            None::<()>
        });
        skipped
    }

    /// Returns the message of the panic from the later record that skips `entry`. The reader stays where it is.
    #[doc(hidden)]
    pub fn cause_of_skip(&mut self, entry: Sequence) -> Option<PanicText> {
        let cause = self.look_ahead(|found| {
            let record = Resolution::read(&found.header, found.payload)?;
            (record.skip && record.entry.sequence == entry)
                .then(|| Resolution::cause(found.payload))
        });
        cause.flatten()
    }

    /// Shows the later frames to `visit`, until it returns a value.
    fn look_ahead<T>(&mut self, mut visit: impl FnMut(&Found<'_>) -> Option<T>) -> Option<T> {
        let before = self.before();
        let end = self.limit();
        if self.runs.inside().is_some() {
            let _ = self.next_in_run(); // positions the walker after a restart
        }
        let mut result = None;
        while result.is_none()
            && let Ok(Some(found)) = self.walker.next_frame(end)
        {
            result = visit(&found);
        }
        self.restart(before);
        result
    }

    /// Continues after the entry `before`, which is not verified. Use it to read past damage.
    pub fn restart(&mut self, before: Predecessor) {
        self.runs.restart(before);
        if before.is_between_frames() {
            self.walker.restart(before);
        }
    }

    /// Copies unverified log bytes from `position` on, and returns their number. The range must
    /// lie within one segment. After the end of the log, a recycled file holds stale bytes.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn bytes_at(&self, position: Position, bytes: &mut [u8]) -> io::Result<usize> {
        self.walker.source().read(position, bytes)
    }

    /// Whether the segment holds any data from `position`, a frame boundary, to its end. Zeros and the
    /// stale bytes of a recycled file are not data. Unreadable bytes are.
    #[must_use]
    pub fn has_data_from(&self, position: Position) -> bool {
        if self.walker.source().hot_log_ends_at(position) {
            return false;
        }
        let end = position.segment_base(self.segment_bytes()).plus(self.segment_bytes());
        Remainder::of(self.walker.source(), position..end, position).data_end.is_some()
    }

    /// The file that holds `position`, and the offset in that file. For a command inside a run,
    /// that is the offset of the length before the command.
    #[must_use]
    pub fn place_of(&self, position: Position) -> Option<(PathBuf, u64)> {
        let position = self.stored_at(position).unwrap_or(position);
        let files = self.walker.source();
        let place = |path: &Path, base: Position| {
            let offset = position.0.checked_sub(base.0)?;
            Some((path.to_path_buf(), SEGMENT_HEADER_BYTES as u64 + offset))
        };
        match &files.place {
            Place::File(path, base) => place(path, *base),
            Place::Directories(_) => {
                let base = position.segment_base(files.segment_bytes);
                let here = |segment: &&SegmentFile| segment.base == base;
                let hot =
                    |segment: &&SegmentFile| segment.tier == Tier::Hot && segment.header.is_ok();
                let found = self.segments.iter().filter(here).find(hot);
                let found = found.or_else(|| self.segments.iter().find(here))?;
                place(&found.path, base)
            }
        }
    }

    /// Lists the segments again, and reconnects to a node that has restarted.
    ///
    /// # Errors
    /// As for [`open`](Self::open), or the log is now another cluster's. The reader stays usable.
    pub fn refresh(&mut self) -> Result<(), OpenError> {
        if matches!(self.walker.source().place, Place::File(..)) {
            return Ok(());
        }
        let tier = told_tier(&self.path).ok().filter(|tier| tier.is_dir());
        let place = directories(&self.path, tier.as_deref(), self.options);
        let mut place = place.map_err(host(&self.path))?;
        let mut segments = list(&place)?;
        let first = segments.iter().find_map(|segment| segment.header.ok());
        if let Some(header) = first.filter(|header| header.group != self.group) {
            return Err(host(&self.path)(io::Error::other(format!(
                "the log of cluster {:016x} has been replaced by that of cluster {:016x}; read the new log afresh",
                self.group.0, header.group.0
            ))));
        }
        if let Some(archive) = &self.archive {
            archive.add_to(&mut place, &mut segments)?;
        }
        self.segments = segments;
        self.tier = tier;
        let files = self.walker.source_mut();
        files.place = Place::Directories(place);
        files.open.take();
        self.find_page();
        Ok(())
    }

    /// Undoes [`end_here`](Self::end_here), and refreshes only if the node has stopped or entered a
    /// new segment. It is cheap enough to call in a polling loop, but [`seal`](Self::seal) may be stale.
    ///
    /// # Errors
    /// As for [`open`](Self::open). The reader stays usable.
    pub fn keep_up(&mut self) -> Result<(), OpenError> {
        self.end = Position(u64::MAX);
        let last = Position(self.limit().0.saturating_sub(1)).segment_base(self.segment_bytes());
        let is_last = |segment: &SegmentFile| segment.base == last && segment.header.is_ok();
        if self.is_live() && self.segments.iter().rev().any(is_last) {
            return Ok(());
        }
        self.refresh()
    }

    /// Moves to the first entry with at least this sequence number.
    /// Returns false if the [limit](Self::limit) comes first.
    ///
    /// # Errors
    /// A frame on the way is damaged, deleted or unreadable.
    pub fn seek_sequence(&mut self, sequence: Sequence) -> Result<bool, ReadFailure> {
        let starts = self.starts();
        let number = segment_of_sequence(&starts, sequence).unwrap_or(0);
        self.seek_from(&starts, number, None, |at, header| {
            Target::Sequence(sequence).entries_before(at, header)
        })
    }

    /// Moves to the first entry whose position is at least `position`.
    /// Returns false if the [limit](Self::limit) comes first.
    ///
    /// To continue after an entry, pass its position plus [`FrameHeader::span`], or plus 1.
    ///
    /// # Errors
    /// A frame on the way is damaged, deleted or unreadable. In a [run], a position that is neither
    /// a command's nor one more than that gives [`NoEntry`](quorate_base::frame::FrameError::NoEntry).
    pub fn seek_position(&mut self, position: Position) -> Result<bool, ReadFailure> {
        let starts = self.starts();
        let number = starts.partition_point(|start| start.position <= position).saturating_sub(1);
        self.seek_from(&starts, number, Some(position), |at, header| {
            run::entries_below(at, header, position)
        })
    }

    /// Moves to the first entry at or after `time`.
    /// Returns false if the [limit](Self::limit) comes first.
    ///
    /// # Errors
    /// A frame on the way is damaged, deleted or unreadable.
    pub fn seek_time(&mut self, time: Timestamp) -> Result<bool, ReadFailure> {
        let starts = self.starts();
        let number = self.number_before(&starts, time).saturating_sub(1);
        self.seek_from(&starts, number, None, |at, header| {
            Target::Time(time).entries_before(at, header)
        })
    }

    /// The timestamp of a segment's first frame, if it is readable.
    #[must_use]
    pub fn time_at(&self, start: Position) -> Option<Timestamp> {
        self.walker.source().time_at(start)
    }

    /// The start of the last segment that begins before `time`, from which a search for `time` can
    /// start. `None` if no segment begins that early.
    #[must_use]
    pub fn segment_before(&self, time: Timestamp) -> Option<Predecessor> {
        let starts = self.starts();
        let number = self.number_before(&starts, time);
        starts.get(number.checked_sub(1)?).copied()
    }

    /// How many of these segments begin before `time`.
    fn number_before(&self, starts: &[Predecessor], time: Timestamp) -> usize {
        let files = self.walker.source();
        let earlier = |start: &Predecessor| files.time_at(start.position).is_some_and(|t| t < time);
        starts.partition_point(earlier)
    }

    fn seek_from(
        &mut self,
        starts: &[Predecessor],
        number: usize,
        position: Option<Position>,
        unwanted: impl Fn(Position, &FrameHeader) -> u64,
    ) -> Result<bool, ReadFailure> {
        let limit = self.limit();
        if let Some(&start) = starts.get(number) {
            self.restart(start);
        }
        let mut pace = Pace::default();
        self.advance_past(limit, position, |at, header| {
            pace.give_way_at(at);
            unwanted(at, header)
        })
    }

    /// The predecessor of each segment that starts below the limit.
    fn starts(&self) -> Vec<Predecessor> {
        let limit = self.limit();
        let headers = self.segments.iter().filter_map(|segment| segment.header.ok());
        let mut starts: Vec<_> = headers.map(|header| header.before).collect();
        starts.retain(|start| start.position < limit);
        starts.dedup_by_key(|start| start.position);
        starts
    }

    fn find_page(&mut self) {
        background::give_way();
        if matches!(self.walker.source().place, Place::Directories(_)) {
            self.marked = clean_mark(&self.path, self.group);
            self.is_assembled = !self.path.join(NODE_STATE_NAME).exists();
        }
        let Some(tier) = &self.tier else {
            self.shared = None;
            return;
        };
        if !self.shared.as_ref().is_some_and(|shared| shared.is_current(tier)) {
            self.shared = SharedReader::open(tier).ok();
        }
    }
}

type Page = (Result<SegmentHeader, HeaderError>, Option<Seal>, u64);

/// Reads a file's header, newest seal and length. If `base` is given, the header must be that of
/// the segment at `base`.
fn read_page(path: &Path, base: Option<Position>) -> io::Result<Page> {
    let file = links::open(path)?;
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = read_full(&file, &mut page, 0)?;
    let header = SegmentHeader::decode(&page[..read]).and_then(|header| match base {
        Some(expected) if header.before.position != expected => {
            Err(HeaderError::Base { found: header.before.position, expected })
        }
        Some(_) if header.content != Content::Segment => {
            Err(HeaderError::Field { field: "content", value: header.content as u64 })
        }
        _ => Ok(header),
    });
    if header.is_err() {
        fs::metadata(path)?; // a hot file that was just recycled is gone, not damaged
    }
    let seal = header.ok().and_then(|header| Seal::newest(&page, header.group));
    Ok((header, seal, file.metadata()?.len()))
}

/// The commit position that an orderly stop recorded in the node state, if that state is valid and
/// belongs to this cluster.
fn clean_mark(data: &Path, group: GroupId) -> Option<Commit> {
    let state = newest_state(&BesideDisk::new(data).open(NODE_STATE_NAME).ok()?)?;
    state.clean_mark.filter(|_| state.group == group).map(|mark| mark.commit)
}

fn directories(
    data: &Path,
    tier: Option<&Path>,
    options: ReadOptions,
) -> io::Result<Vec<(Tier, SegmentPaths)>> {
    let hot = tier.filter(|_| options.tiers == Tiers::Both);
    let hot = hot.map(|tier| (Tier::Hot, SegmentPaths::plain(tier)));
    Ok(hot.into_iter().chain([(Tier::Durable, SegmentPaths::of(data)?)]).collect())
}

/// Lists a node's segment files. Hot files of another cluster are ignored.
fn list(directories: &[(Tier, SegmentPaths)]) -> Result<Vec<SegmentFile>, OpenError> {
    let mut found = Vec::new();
    let mut group = None;
    for &(tier, ref directory) in directories.iter().rev() {
        background::give_way();
        for base in directory.bases().map_err(host(directory.directory()))? {
            let Some(path) = directory.path(base) else { continue };
            let (header, seal, bytes) = match read_page(&path, Some(base)) {
                Ok(page) => page,
                // The node has removed the file since it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(host(&path)(error)),
            };
            if let Ok(header) = header {
                let expected = *group.get_or_insert(header.group);
                if header.group != expected && tier == Tier::Hot {
                    continue;
                }
                if header.group != expected {
                    return Err(OpenError::Groups { path, found: header.group, expected });
                }
            }
            found.push(SegmentFile { path, tier, base, bytes, header, seal });
        }
    }
    found.sort_by_key(|segment| (segment.base, segment.tier));
    Ok(found)
}

fn host(path: &Path) -> impl Fn(io::Error) -> OpenError + use<> {
    let path = path.to_path_buf();
    move |error| OpenError::Host { path: path.clone(), error }
}

#[cfg(test)]
mod tests;
