//! The read-only step of recovery: follows the checksum chain and finds where and why it stops.
//!
//! # Invariants
//!
//! * A frame that reaches the certain position is accepted only if it is the frame recorded there.
//! * The hot tier is read only if it is the one of the last run, in the same boot of the machine.
//! * A recorded truncation overrides the seals of older epochs.

use core::ops::Range;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::seals::Known;
use super::{RecoveryError, RecoverySettings, Stop, io_error};
use crate::hot::terms::TermTable;
use crate::recovery::table::{Decision, Finding, Zone, decide};
use crate::segment::end_marker::Remainder;
use crate::segment::file::file_offset;
use crate::segment::header::{HeaderError, SEAL_OFFSETS, SegmentHeader, restore_magic_and_version};
use crate::segment::reader::FileBytes;
use crate::segment::recycling::is_spare;
use crate::segment::sync_marker::Seal;
use crate::snapshot::{SnapshotReader, snapshots};
use crate::state::node_state::{NODE_STATE_NAME, NodeState};
use crate::storage::{Disk, DurableFile, HotTier, SegmentMemory, parse_segment_name, segment_name};
use crate::sync::note_term;
use quorate_base::frame::{FrameError, FrameHeader, Kind, Predecessor, check_frame, span};
use quorate_base::limits::{
    FRAME_ALIGNMENT, FRAME_BYTES_MAX, FRAME_HEADER_BYTES, SEAL_BYTES, SEGMENT_HEADER_BYTES,
};
use quorate_base::types::{Commit, CutEpoch, Generation, Leadership, Position};

/// Bytes read at a time: more than the largest frame.
pub(super) const READ_BYTES: usize = 2 * 1024 * 1024;
const _: () = assert!(READ_BYTES >= FRAME_BYTES_MAX);
/// Suffix of a replacement file that recovery has not yet renamed into place.
pub(super) const NEW_SUFFIX: &str = ".new";

/// What the header page and length of a segment file show.
pub(super) struct Found {
    pub(super) length: u64,
    /// `None` if the page is unreadable, torn or blank.
    pub(super) header: Option<SegmentHeader>,
    /// The magic or version is corrupt. `header` was read with both restored.
    pub(super) restored: bool,
    /// The page was never written.
    pub(super) blank: bool,
    pub(super) seal: Option<Seal>,
    /// Both of the file's seals are corrupt.
    pub(super) seals_lost: bool,
}

/// What the seals and the node state record about the end of the log.
#[derive(Clone, Copy)]
pub(super) struct Marks {
    pub(super) certain: Predecessor,
    pub(super) claimed: Predecessor,
    pub(super) commit: Commit,
    pub(super) seal_number: u64,
    pub(super) epoch: CutEpoch,
    /// The point of a truncation that is recorded but not finished. The log ends here.
    pub(super) limit: Option<Predecessor>,
}

/// The result of the scan.
pub(super) struct Scan<M, V> {
    /// The lowest position that must be present.
    pub(super) log_start: Position,
    pub(super) files: BTreeMap<Position, Found>,
    /// Spares, and temporary files left by an interrupted recovery.
    pub(super) leftovers: Vec<String>,
    pub(super) marks: Marks,
    pub(super) first_generation: Generation,
    pub(super) terms: TermTable,
    /// The predecessor and generation at the base of each segment that the log has entered.
    pub(super) bases: BTreeMap<Position, (Predecessor, Generation)>,
    /// Where the body of its padding frame starts, by the base of each segment that has one.
    pub(super) padding: BTreeMap<Position, Position>,
    pub(super) unread_bytes: u64,
    /// The end of the valid frames on disk.
    pub(super) durable_end: Predecessor,
    pub(super) durable_stop: Stop,
    /// The end of the log, including frames that are only in the hot tier.
    pub(super) tail: Predecessor,
    pub(super) stop: Stop,
    pub(super) zone: Zone,
    pub(super) decision: Decision,
    /// The end of the last byte on disk that is neither zero nor stale, if it is above the tail.
    pub(super) beyond: Option<Position>,
    /// Non-blank segment files above the log that are separated from it by a missing file.
    pub(super) strays: Vec<Position>,
    /// The file whose seals would decide the outcome, if both of them are corrupt.
    pub(super) lost_seals: Option<Position>,
    /// The segment that the node state records as synced, if the log lacks entries of it. The scan
    /// leaves this to [`super::rollback::compare`].
    pub(super) lost_segment: Option<Position>,
    pub(super) hot: BTreeMap<Position, (M, V)>,
    pub(super) hot_whole: bool,
}

impl<M, V> Scan<M, V> {
    /// Generation of the last frame.
    pub(super) fn generation(&self) -> Generation {
        self.terms.last().map_or(self.first_generation, |last| last.leadership.generation)
    }
}

/// Scans the segment files, and the hot tier if `same_tier`. Writes nothing.
pub(super) fn examine<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    same_tier: bool,
) -> Result<Scan<H::Memory, H::View>, RecoveryError> {
    let (files, leftovers) = find_files(disk, settings)?;
    let log_start = log_start(disk, settings, &files)?;
    let first = files.get(&log_start).and_then(|found| found.header);
    let first_generation = first.map(|header| header.generation).unwrap_or_default();
    let (mut start, mut terms) = (Predecessor::genesis(settings.group), TermTable::new([]));
    if let Some(header) = first.filter(|_| log_start > Position(0)) {
        start = header.before;
        // Record the leadership of the last purged frame: a divergence search may end exactly there.
        let leadership = Leadership { generation: header.generation, term: start.term };
        terms.push(leadership, Position(log_start.0 - FRAME_ALIGNMENT as u64));
    }
    let marks = marks(&files, previous, start);
    let mut walk = Walk {
        segment_bytes: settings.segment_bytes,
        files: &files,
        marks: &marks,
        old: log_start.plus(settings.segment_bytes)..old_end(disk, settings, &marks)?,
        generation: first_generation,
        terms,
        bases: BTreeMap::new(),
        padding: BTreeMap::new(),
        unread_bytes: 0,
        at: start,
    };
    let mut reader = Reader::new(disk, settings.segment_bytes);
    let mut durable_stop = walk.durable(&mut reader);
    let durable_end = walk.at;
    let leftover = Leftover {
        disk,
        settings,
        files: &files,
        chain_end: durable_end.position,
        claimed: marks.claimed.position,
    };
    if matches!(durable_stop.finding, Finding::End | Finding::Missing) {
        let beyond = leftover.last_byte(durable_end.position)?.is_some()
            || !leftover.strays(durable_end.position)?.is_empty();
        durable_stop = name_nothing(durable_stop, beyond, &files, durable_end.position, settings);
    }
    let mut stop = durable_stop;
    let mut opened = BTreeMap::new();
    let mut hot_whole = same_tier;
    if same_tier && stop.finding != Finding::CutRecorded && stop.finding != Finding::NotTheSealedLog
    {
        let hot_stop = walk.hot(hot, &mut opened)?;
        hot_whole = matches!(hot_stop.finding, Finding::HotEnd | Finding::CutRecorded);
        if walk.at != durable_end || hot_stop.finding == Finding::HotBadFrame {
            stop = hot_stop;
        }
    }
    let Walk { terms, bases, padding, unread_bytes, at: tail, .. } = walk;
    let beyond = leftover.last_byte(tail.position)?;
    let strays = leftover.strays(tail.position)?;
    let zone = zone(&marks, tail.position);
    let known = Known { settings, files: &files, marks: &marks, previous };
    let lost_seals = known.lost_seals(stop, decide(stop.finding, zone), tail.position);
    let finding = if lost_seals.is_some() { Finding::SealsLost } else { stop.finding };
    let scan = Scan {
        log_start,
        leftovers,
        first_generation,
        terms,
        bases,
        padding,
        unread_bytes,
        durable_end,
        durable_stop,
        tail,
        stop,
        zone,
        decision: decide(finding, zone),
        beyond,
        strays,
        lost_seals,
        lost_segment: None,
        hot: opened,
        hot_whole,
        marks,
        files,
    };
    has_start(&scan)?;
    Ok(scan)
}

/// Where the log begins: at the oldest written segment if a snapshot covers everything before it,
/// and otherwise at `settings.log_start`.
fn log_start<D: Disk>(
    disk: &D,
    settings: &RecoverySettings,
    files: &BTreeMap<Position, Found>,
) -> Result<Position, RecoveryError> {
    let written = files.iter().find(|(_, found)| !found.blank);
    let Some((&lowest, found)) = written.filter(|(base, _)| **base > settings.log_start) else {
        return Ok(settings.log_start);
    };
    let stamps = snapshots(disk).map_err(io_error("listing", "the snapshots"))?;
    let covers = |position: Position| {
        position >= lowest && SnapshotReader::open(disk, settings.group, position).is_ok()
    };
    let covered = found.header.is_some() && stamps.into_iter().any(covers);
    Ok(if covered { lowest } else { settings.log_start })
}

/// The position below which nothing is replayed, truncated or loaded into the hot tier.
fn old_end<D: Disk>(
    disk: &D,
    settings: &RecoverySettings,
    marks: &Marks,
) -> Result<Position, RecoveryError> {
    let stamps = snapshots(disk).map_err(io_error("listing", "the snapshots"))?;
    let oldest = stamps.first().copied().unwrap_or(Position(0));
    let needed = oldest.min(marks.commit.position()).min(marks.certain.position);
    Ok(Position(needed.0.saturating_sub(settings.read_back_bytes.max(settings.hot_bytes))))
}

/// Fails if the start of the log is in neither tier although later segment files exist.
fn has_start<M, V>(scan: &Scan<M, V>) -> Result<(), RecoveryError> {
    let written = scan.files.iter().find(|(_, found)| found.header.is_some());
    match written {
        Some((&lowest, _))
            if scan.decision != Decision::Damage
                && scan.tail.position == scan.log_start
                && lowest > scan.log_start =>
        {
            Err(RecoveryError::NoStart { name: segment_name(lowest), lowest })
        }
        _ => Ok(()),
    }
}

fn zone(marks: &Marks, position: Position) -> Zone {
    if position < marks.certain.position {
        Zone::BelowCertain
    } else if position < marks.claimed.position {
        Zone::Claimed
    } else {
        Zone::AboveClaimed
    }
}

/// Refines an `End` or `Missing` finding, given whether any data lies `beyond` the stop.
fn name_nothing(
    stop: Stop,
    beyond: bool,
    files: &BTreeMap<Position, Found>,
    position: Position,
    settings: &RecoverySettings,
) -> Stop {
    let base = position.segment_base(settings.segment_bytes);
    let finding = match (stop.finding, beyond) {
        (Finding::End, true) => Finding::Hole,
        // A missing file is the normal end of the log if the log ends at its base and nothing follows.
        (Finding::Missing, false) if position == base && !files.contains_key(&base) => Finding::End,
        (finding, _) => finding,
    };
    Stop { finding, ..stop }
}

pub(super) fn find_files<D: Disk>(
    disk: &D,
    settings: &RecoverySettings,
) -> Result<(BTreeMap<Position, Found>, Vec<String>), RecoveryError> {
    let mut files = BTreeMap::new();
    let mut leftovers = Vec::new();
    for name in disk.list().map_err(io_error("listing", "the data directory"))? {
        if let Some(base) = parse_segment_name(&name) {
            files.insert(base, look(disk, settings, &name, base)?);
        } else if is_leftover(&name) {
            leftovers.push(name);
        } else if !is_known(&name, settings) {
            let misplaced = RecoveryError::of_folder(&name, |name| is_known(name, settings));
            return Err(misplaced.unwrap_or(RecoveryError::ForeignFile { name }));
        }
    }
    Ok((files, leftovers))
}

/// Whether a node can have written a file of this name.
#[must_use]
pub fn is_node_file(name: &str, settings: &RecoverySettings) -> bool {
    parse_segment_name(name).is_some() || is_leftover(name) || is_known(name, settings)
}

fn is_leftover(name: &str) -> bool {
    is_spare(name) || name.strip_suffix(NEW_SUFFIX).and_then(parse_segment_name).is_some()
}

fn is_known(name: &str, settings: &RecoverySettings) -> bool {
    // A crash can leave the temporary file of a replacement.
    let name = name.strip_suffix(NEW_SUFFIX).unwrap_or(name);
    name == NODE_STATE_NAME
        || name == "lock"
        || name == crate::state::peer_notes::NAME
        || name.starts_with("quarantine/")
        || settings.known_names.iter().any(|known| {
            name == known || (known.ends_with('/') && name.starts_with(known.as_str()))
        })
}

fn look<D: Disk>(
    disk: &D,
    settings: &RecoverySettings,
    name: &str,
    base: Position,
) -> Result<Found, RecoveryError> {
    let file = disk.open(name).map_err(io_error("opening", name))?;
    let length = file.length().map_err(io_error("measuring", name))?;
    let mut page = [0; SEGMENT_HEADER_BYTES];
    // A file shorter than the page reads as if padded with zeros.
    if file.read_at(&mut page, 0).is_err() {
        let (header, seal) = (None, None);
        return Ok(Found {
            length,
            header,
            restored: false,
            blank: false,
            seal,
            seals_lost: false,
        });
    }
    let restored = restore_magic_and_version(&mut page);
    let header = SegmentHeader::decode_segment(&page, settings.group, settings.segment_bytes, base);
    let blank = header == Err(HeaderError::Blank);
    let header = match header {
        Ok(header) => Some(header),
        Err(error) if error.may_be_torn() => None,
        Err(error) => return Err(RecoveryError::Header { name: name.to_owned(), error }),
    };
    // A file that ends between its two seals may have lost the newer one.
    let has_both = length >= (SEAL_OFFSETS[1] + SEAL_BYTES) as u64;
    let seal = Seal::newest(&page, settings.group).filter(|_| has_both);
    let seals_lost = Seal::both_lost(&page, settings.group);
    Ok(Found { length, header, restored, blank, seal, seals_lost })
}

/// The highest truncation epoch in the seals and the node state.
pub(super) fn newest_epoch<D: Disk>(
    disk: &D,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
) -> Result<CutEpoch, RecoveryError> {
    let (files, _) = find_files(disk, settings)?;
    let sealed = files.values().filter_map(|found| found.seal).map(|seal| seal.epoch).max();
    let recorded = previous.map(NodeState::cut_epoch);
    Ok(sealed.max(recorded).unwrap_or_default())
}

/// The marks of the newest seal, raised by a clean-shutdown mark and lowered by an unfinished truncation.
fn marks(
    files: &BTreeMap<Position, Found>,
    previous: Option<&NodeState>,
    start: Predecessor,
) -> Marks {
    let seal = files.values().filter_map(|found| found.seal).max_by_key(Seal::order);
    let mut marks = Marks {
        certain: seal.map_or(start, |seal| seal.certain),
        claimed: seal.map_or(start, |seal| seal.claimed),
        commit: seal.map_or(Commit(start.position), |seal| seal.known_commit),
        seal_number: seal.map_or(0, |seal| seal.number),
        epoch: seal.map_or(CutEpoch(0), |seal| seal.epoch),
        limit: None,
    };
    if let Some(mark) = previous.and_then(|state| state.clean_mark) {
        if mark.tail.position >= marks.certain.position {
            marks.certain = mark.tail;
        }
        if mark.tail.position >= marks.claimed.position {
            marks.claimed = mark.tail;
        }
        marks.commit = marks.commit.max(mark.commit);
    }
    if let Some(cut) = previous.and_then(|state| state.truncation)
        && cut.epoch > marks.epoch
    {
        // A truncation is recorded only once the log below it is durable. It voids older seals.
        marks.certain = cut.at;
        marks.claimed = cut.at;
        marks.commit = marks.commit.min(Commit(cut.at.position));
        marks.epoch = cut.epoch;
        marks.limit = Some(cut.at);
    }
    marks
}

/// A cursor that follows the checksum chain.
struct Walk<'a> {
    segment_bytes: u64,
    files: &'a BTreeMap<Position, Found>,
    marks: &'a Marks,
    /// Segments in this range may be skipped. It excludes the first segment, whose header does not
    /// show whether its term has started.
    old: Range<Position>,
    unread_bytes: u64,
    generation: Generation,
    terms: TermTable,
    bases: BTreeMap<Position, (Predecessor, Generation)>,
    padding: BTreeMap<Position, Position>,
    at: Predecessor,
}

impl Walk<'_> {
    /// Follows the chain through the segment files until it stops.
    fn durable<D: Disk>(&mut self, reader: &mut Reader<'_, D>) -> Stop {
        loop {
            if let Some(stop) = self.limit() {
                return stop;
            }
            let position = self.at.position;
            let base = position.segment_base(self.segment_bytes);
            if position == base
                && let Some(header) = self.files.get(&base).and_then(|found| found.header)
                && header.before != self.at
            {
                return Stop::new(Finding::OtherHistory);
            }
            if position == base && self.pass_over().is_some() {
                continue;
            }
            match reader.frame(self.at) {
                Ok((header, payload)) => {
                    if let Some(stop) = self.accept(&header, payload) {
                        return stop;
                    }
                }
                Err(stop) => return stop,
            }
        }
    }

    /// Skips the segment that begins here, if it is old and complete and no term starts in it.
    fn pass_over(&mut self) -> Option<()> {
        let (base, end) = (self.at.position, self.at.position.plus(self.segment_bytes));
        let own = self.files.get(&base).filter(|own| own.header.is_some())?;
        let next = self.files.get(&end)?.header?;
        let behind = Leadership { generation: next.generation, term: next.before.term };
        let old = self.old.start <= base && end <= self.old.end;
        let whole = own.length == file_offset(base, end);
        (old && whole && self.terms.last()?.leadership == behind).then(|| {
            self.bases.insert(base, (self.at, behind.generation));
            self.unread_bytes += self.segment_bytes;
            self.at = next.before;
        })
    }

    /// Continues along the chain through the hot tier until it stops.
    fn hot<H: HotTier>(
        &mut self,
        hot: &mut H,
        opened: &mut BTreeMap<Position, (H::Memory, H::View)>,
    ) -> Result<Stop, RecoveryError> {
        let listed = hot.list().map_err(io_error("listing", "the hot tier"))?;
        loop {
            if let Some(stop) = self.limit() {
                return Ok(stop);
            }
            let base = self.at.position.segment_base(self.segment_bytes);
            let (memory, _) = match opened.entry(base) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(place) => {
                    // Opening fails for a file of another size, which is not part of this log.
                    let found = listed.contains(&base).then(|| hot.open(base).ok()).flatten();
                    let Some(found) = found else { return Ok(Stop::new(Finding::HotMissing)) };
                    place.insert(found)
                }
            };
            let offset = self.at.position.since(base);
            let word = memory.published(offset);
            let left = self.segment_bytes - offset;
            let header = memory.bytes(offset, FRAME_HEADER_BYTES);
            let length = needed(word, header[12], left);
            let bytes = memory.bytes(offset, length);
            match check_frame(self.at, self.segment_bytes, word, bytes) {
                Ok(header) => {
                    let payload = &bytes[FRAME_HEADER_BYTES..];
                    if let Some(stop) = self.accept(&header, payload) {
                        return Ok(stop);
                    }
                }
                Err(FrameError::Unpublished) => return Ok(Stop::new(Finding::HotEnd)),
                Err(error) => {
                    return Ok(Stop { finding: Finding::HotBadFrame, frame: Some(error) });
                }
            }
        }
    }

    fn limit(&self) -> Option<Stop> {
        let limit = self.marks.limit?;
        (self.at == limit).then(|| Stop::new(Finding::CutRecorded))
    }

    /// Accepts the frame into the log, unless it contradicts the frame recorded as certain.
    fn accept(&mut self, header: &FrameHeader, payload: &[u8]) -> Option<Stop> {
        let (before, after) = (self.at, self.at.after(header));
        let certain = self.marks.certain;
        let passes = before.position < certain.position && certain.position <= after.position;
        if passes && after != certain {
            return Some(Stop::new(Finding::NotTheSealedLog));
        }
        let generation = self.terms.last().map_or(self.generation, |l| l.leadership.generation);
        if before.position == before.position.segment_base(self.segment_bytes) {
            self.bases.insert(before.position, (before, generation));
        }
        if header.kind == Kind::Padding as u8 {
            let base = before.position.segment_base(self.segment_bytes);
            self.padding.insert(base, before.position.plus(FRAME_HEADER_BYTES as u64));
        }
        note_term(&mut self.terms, self.generation, before, header, |length| &payload[..length]);
        self.at = after;
        None
    }
}

/// Bytes that `check_frame` needs of a frame with this publish word and kind.
fn needed(word: u32, kind: u8, left: u64) -> usize {
    let span = span(word);
    let whole = kind != Kind::Padding as u8
        && span <= left
        && (FRAME_HEADER_BYTES..=FRAME_BYTES_MAX).contains(&(word as usize));
    if whole { span as usize } else { FRAME_HEADER_BYTES }
}

/// Reads frames from the segment files. It uses explicit reads, because a media error in a mapped
/// file would raise a signal.
pub(super) struct Reader<'a, D: Disk> {
    disk: &'a D,
    segment_bytes: u64,
    file: Option<(Position, D::File)>,
    buffer: Vec<u8>,
    /// The log position of the buffer's first byte.
    start: Position,
    filled: usize,
}

impl<'a, D: Disk> Reader<'a, D> {
    pub(super) fn new(disk: &'a D, segment_bytes: u64) -> Self {
        let buffer = vec![0; READ_BYTES.min(segment_bytes as usize)];
        Self { disk, segment_bytes, file: None, buffer, start: Position(0), filled: 0 }
    }

    /// The frame that follows `before`: its header and payload.
    pub(super) fn frame(&mut self, before: Predecessor) -> Result<(FrameHeader, &[u8]), Stop> {
        let segment_bytes = self.segment_bytes;
        let position = before.position;
        let left = position.segment_base(segment_bytes).plus(segment_bytes).since(position);
        let head = self.bytes(position, FRAME_HEADER_BYTES)?;
        let (Some(&word), Some(&kind)) = (head.first_chunk::<4>(), head.get(12)) else {
            return Err(Stop::new(Finding::Missing));
        };
        let word = u32::from_le_bytes(word);
        let bytes = self.bytes(position, needed(word, kind, left))?;
        match check_frame(before, segment_bytes, word, bytes) {
            Ok(header) => {
                let payload = if header.kind == Kind::Padding as u8 {
                    &[]
                } else {
                    &bytes[FRAME_HEADER_BYTES..header.length() as usize]
                };
                Ok((header, payload))
            }
            Err(FrameError::Unpublished) => Err(Stop::new(Finding::End)),
            Err(error @ FrameError::Short { .. }) => {
                Err(Stop { finding: Finding::Missing, frame: Some(error) })
            }
            Err(error) => Err(Stop { finding: Finding::BadFrame, frame: Some(error) }),
        }
    }

    /// The bytes from `at` on: at least `want`, if the file has them and they lie in one segment.
    pub(super) fn bytes(&mut self, at: Position, want: usize) -> Result<&[u8], Stop> {
        let held = at >= self.start && at.plus(want as u64) <= self.start.plus(self.filled as u64);
        if !held {
            self.fill(at, want)?;
        }
        let from = at.since(self.start) as usize;
        Ok(&self.buffer[from..self.filled])
    }

    fn fill(&mut self, at: Position, want: usize) -> Result<(), Stop> {
        let base = at.segment_base(self.segment_bytes);
        self.filled = 0;
        self.start = at;
        if self.file.as_ref().is_none_or(|(known, _)| *known != base) {
            let opened = self.disk.open(&segment_name(base));
            self.file = Some((base, opened.map_err(|_| Stop::new(Finding::Missing))?));
        }
        let Some((_, file)) = &self.file else { return Err(Stop::new(Finding::Missing)) };
        let left = base.plus(self.segment_bytes).since(at) as usize;
        // If the large read fails, try a small one: a later bad sector must not hide valid frames.
        for length in [READ_BYTES.min(left), want.min(left)] {
            if let Ok(read) = file.read_at(&mut self.buffer[..length], file_offset(base, at)) {
                self.filled = read;
                return Ok(());
            }
        }
        Err(Stop::new(Finding::Unreadable))
    }
}

/// Searches the files for data after the end of the chain.
struct Leftover<'a, D> {
    disk: &'a D,
    settings: &'a RecoverySettings,
    files: &'a BTreeMap<Position, Found>,
    /// The end of the valid frames on disk.
    chain_end: Position,
    claimed: Position,
}

impl<D: Disk> Leftover<'_, D> {
    /// The end of the data above `from`, in the contiguous files from there on.
    fn last_byte(&self, from: Position) -> Result<Option<Position>, RecoveryError> {
        let first = from.segment_base(self.settings.segment_bytes);
        for (&base, found) in self.files.range(first..self.adjoining_end(first)).rev() {
            let payload = found.length.saturating_sub(SEGMENT_HEADER_BYTES as u64);
            if let Some(end) = self.data_end(base, payload.min(self.settings.segment_bytes))? {
                return Ok((end > from).then_some(end));
            }
        }
        Ok(None)
    }

    /// The end of the contiguous run of files that begins at `first`.
    fn adjoining_end(&self, first: Position) -> Position {
        let mut end = first;
        while self.files.contains_key(&end) {
            end = end.plus(self.settings.segment_bytes);
        }
        // The range covers at least the segment at `first`, even if its file is missing.
        end.max(first.plus(self.settings.segment_bytes))
    }

    fn strays(&self, tail: Position) -> Result<Vec<Position>, RecoveryError> {
        let end = self.adjoining_end(tail.segment_base(self.settings.segment_bytes));
        let mut strays = Vec::new();
        for (&base, found) in self.files.range(end..) {
            let payload = found.length.saturating_sub(SEGMENT_HEADER_BYTES as u64);
            if !found.blank || self.data_end(base, payload)?.is_some() {
                strays.push(base);
            }
        }
        Ok(strays)
    }

    fn data_end(&self, base: Position, payload: u64) -> Result<Option<Position>, RecoveryError> {
        let name = segment_name(base);
        let file = self.disk.open(&name).map_err(io_error("opening", &name))?;
        let range = base.max(self.chain_end)..base.plus(payload);
        Ok(Remainder::of(&FileBytes { base, file: &file }, range, self.claimed).data_end)
    }
}
