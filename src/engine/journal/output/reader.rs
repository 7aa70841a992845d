//! Reads one stream from any number: old messages from the files, the newest from memory.
//!
//! The methods that describe a stream also take [`StreamName::ALL`], and then use overall numbers.

pub(super) mod margin;
pub(super) mod merged;

use core::ops::Range;
use core::sync::atomic::Ordering;
use std::io;
use std::sync::Arc;

use super::catalog::{Catalog, Store};
use super::format::{
    FormatError, INDEX_RECORD_BYTES, IndexFields, RUN_BYTES_MAX, RUN_HEADER_BYTES, Run, RunAt,
    leading_messages, messages,
};
use super::scan::invalid;
use super::{OutputEvent, index_name, output_segment_name};
use crate::{Disk, DurableFile};
use quorate_base::frame::lineage::{Lineage, Stamp};
use quorate_base::frame::output::StreamName;
use quorate_base::link::Wake;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Generation, Sequence};

/// Runs that one call of [`OutputReader::read`] takes from the disk, at most.
const RUNS_PER_READ: usize = 32;
/// Files that a reader keeps open.
const OPEN_FILES_MAX: usize = 16;

/// A position in a stream. It holds no file or buffer.
#[derive(Clone, Debug)]
pub struct Cursor {
    stream: StreamName,
    next: u64,
    /// The offset of `next` in the stream's unwritten bytes, counting those already removed.
    offset: Option<u64>,
    /// The run that was read last.
    last: Option<Located>,
}

/// Why a stream cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// This node does not have the message: it was purged, is corrupt, or predates a snapshot install.
    #[error("the message is not on this node; the next one that it has is {oldest}")]
    TooOld {
        /// The first later number that the node has, or will publish.
        oldest: u64,
    },
    /// A file cannot be read now. A later attempt may succeed.
    #[error("cannot read the output files: {0}")]
    Io(#[from] io::Error),
}

impl Cursor {
    /// A cursor whose next message has `number`. Numbers start at 1.
    #[must_use]
    pub fn new(stream: StreamName, number: u64) -> Self {
        Self { stream, next: number.max(1), offset: None, last: None }
    }

    /// The stream.
    #[must_use]
    pub fn stream(&self) -> StreamName {
        self.stream
    }

    /// The number of the next message.
    #[must_use]
    pub fn next_number(&self) -> u64 {
        self.next
    }
}

/// A run, and the index records of the stream's later runs in the same segment, if known.
#[derive(Clone, Debug)]
struct Located {
    segment: u64,
    run: RunAt,
    later: Range<u64>,
}

/// The first message at or after some number.
enum Found {
    Run(Located),
    /// It has this number, and is in memory or not yet published.
    Unwritten(u64),
}

/// An indexed segment, as a search sees it.
struct Listed {
    number: u64,
    totals: Range<u64>,
    damaged: bool,
}

/// A run that a search has found. Segments may overlap, so there can be several.
struct Candidate {
    located: Located,
    damaged: bool,
}

/// The candidate with the first message from `number` on. Among equals, an intact one.
fn best(number: u64, candidates: impl IntoIterator<Item = Candidate>) -> Option<Candidate> {
    candidates.into_iter().min_by_key(|found| (found.located.run.first.max(number), found.damaged))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileKind {
    Segment,
    Index,
}

type File = Box<dyn DurableFile + Send>;
type Open = Box<dyn FnMut(&str) -> io::Result<File> + Send>;

/// Reads the streams of a running node. While the node runs, a number never changes its message.
pub struct OutputReader {
    store: Arc<Store>,
    open: Open,
    /// Least recently opened first.
    files: Vec<(u64, FileKind, File)>,
    buffer: Vec<u8>,
    /// The segment, stream and place of the verified run in `buffer`. A read usually stops inside a
    /// run, and the next one continues there.
    loaded: Option<(u64, u32, RunAt)>,
    /// The queue's tail at the last poll.
    version: u64,
    /// The queue's head at the last poll. It is ahead while the backlog is full.
    head: u64,
    /// The catalog's count of changes at the last poll.
    changes: u64,
}

impl core::fmt::Debug for OutputReader {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("OutputReader").field("version", &self.version).finish_non_exhaustive()
    }
}

impl OutputReader {
    pub(super) fn new<D>(disk: D, store: Arc<Store>) -> Self
    where
        D: Disk<File: Send + 'static> + Send + 'static,
    {
        let open: Open = Box::new(move |name: &str| Ok(Box::new(disk.open(name)?) as File));
        Self {
            store,
            open,
            files: Vec::new(),
            buffer: Vec::new(),
            loaded: None,
            version: 0,
            head: 0,
            changes: 0,
        }
    }

    /// Sets the waker for [`OutputReader::set_live`]. Only the first call on a store has an effect.
    pub fn watch(&self, waker: Arc<dyn Wake>) {
        let _ = self.store.queue.watcher.set(waker);
    }

    /// Sets whether the core wakes the watcher after each cycle that published a message.
    pub fn set_live(&self, live: bool) {
        self.store.queue.live.store(live, Ordering::SeqCst);
    }

    /// Makes the messages that the core has queued readable. Returns a number that changes whenever
    /// there are new messages.
    pub fn poll(&mut self) -> u64 {
        self.head = self.store.queue.head();
        let mut catalog = self.store.lock_and_drain();
        self.version = self.store.queue.tail();
        // An open file would keep the space of a purged segment in use, and a rebuilt index is another file.
        let changed = core::mem::replace(&mut self.changes, catalog.changes) != catalog.changes;
        let is_stale = |open: &mut (u64, FileKind, File)| {
            open.1 == FileKind::Index || catalog.segment_mut(open.0).is_none()
        };
        let stale: Vec<_> =
            if changed { self.files.extract_if(.., is_stale).collect() } else { Vec::new() };
        drop(catalog);
        drop(stale);
        self.version
    }

    /// Whether [`OutputReader::poll`] may find something new. It takes no lock.
    #[must_use]
    pub fn has_news(&self) -> bool {
        self.store.queue.head() != self.head || self.store.queue.tail() != self.version
    }

    /// Appends the streams that have had new messages since any reader last called this.
    pub fn take_changed(&mut self, names: &mut Vec<StreamName>) {
        let mut catalog = self.store.lock();
        let Catalog { changed, streams, .. } = &mut *catalog;
        for index in changed.drain(..) {
            streams[index as usize].changed = false;
            names.push(streams[index as usize].name);
        }
    }

    /// The generation of the newest readable message, or a later one.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.store.lock().generation
    }

    /// The current generation, and the stream's last number in each earlier one, oldest first. For
    /// [`StreamName::LOG`] the numbers are those of entries.
    #[must_use]
    pub fn history(&self, stream: StreamName) -> (Generation, Vec<(Generation, u64)>) {
        let catalog = self.store.lock();
        let index = catalog.stream(stream).map(|(index, _)| index as usize);
        let ends = catalog.ends.iter().map(|end| {
            let last = match stream {
                StreamName::LOG => end.last_entry.0,
                StreamName::ALL => end.last.iter().sum(),
                _ => index.and_then(|index| end.last.get(index).copied()).unwrap_or(0),
            };
            (end.generation, last)
        });
        (catalog.generation, ends.collect())
    }

    /// The number of the stream's next message.
    #[must_use]
    pub fn next(&self, stream: StreamName) -> u64 {
        let catalog = self.store.lock();
        if stream == StreamName::ALL {
            return catalog.total + 1;
        }
        catalog.stream(stream).map_or(1, |(_, stream)| stream.next)
    }

    /// Each stream with the number of its next message.
    #[must_use]
    pub fn streams(&self) -> Vec<(StreamName, u64)> {
        self.store.lock().streams.iter().map(|stream| (stream.name, stream.next)).collect()
    }

    /// The stream's oldest number on this node, and its next number. They are equal if the node has
    /// no message of the stream.
    ///
    /// # Errors
    /// An index file cannot be read.
    pub fn bounds(&mut self, stream: StreamName) -> io::Result<(u64, u64)> {
        if stream == StreamName::ALL {
            let catalog = self.store.lock();
            return Ok((catalog.first_after(0), catalog.total + 1));
        }
        let Some(index) = self.store.lock().stream(stream).map(|(index, _)| index) else {
            return Ok((1, 1));
        };
        Ok((self.oldest_from(index, 1)?, self.next(stream)))
    }

    /// Passes the next messages and their numbers to `deliver`, and returns how many there were: 0
    /// if the cursor is at the end. It stops after the message that reaches `budget` bytes.
    ///
    /// # Errors
    /// [`ReadError`]. Nothing was delivered, and the cursor has not moved.
    pub fn read(
        &mut self,
        cursor: &mut Cursor,
        budget: usize,
        mut deliver: impl FnMut(u64, &[u8]),
    ) -> Result<usize, ReadError> {
        self.read_stamped(cursor, budget, |number, _, bytes| deliver(number, bytes))
    }

    /// As [`OutputReader::read`], with each message's entry.
    pub fn read_stamped(
        &mut self,
        cursor: &mut Cursor,
        budget: usize,
        mut deliver: impl FnMut(u64, Stamp, &[u8]),
    ) -> Result<usize, ReadError> {
        let (from, mut left) = (cursor.next, budget.max(1));
        for _ in 0..RUNS_PER_READ {
            match self.read_some(cursor, left, &mut deliver) {
                Ok(Some(bytes)) if bytes < left => left -= bytes,
                Err(error) if cursor.next == from => return Err(error),
                Ok(_) | Err(_) => break,
            }
        }
        Ok((cursor.next - from) as usize)
    }

    /// Delivers part of one run and returns its size, or delivers from memory and returns `None`.
    fn read_some(
        &mut self,
        cursor: &mut Cursor,
        budget: usize,
        deliver: &mut impl FnMut(u64, Stamp, &[u8]),
    ) -> Result<Option<usize>, ReadError> {
        let catalog = self.store.lock();
        let found = catalog.stream(cursor.stream).filter(|(_, stream)| cursor.next < stream.next);
        let Some((index, stream)) = found else { return Ok(None) };
        if let Some(skipped) = cursor.next.checked_sub(stream.unwritten_first) {
            let earlier = messages(&stream.unwritten).take(skipped as usize);
            let start = cursor.offset.map_or_else(
                || earlier.map(|message| message.length).sum(),
                |offset| (offset - stream.removed_bytes) as usize,
            );
            let (_, length) = leading_messages(&stream.unwritten[start..], budget);
            self.loaded = None;
            self.buffer.clear();
            self.buffer.extend_from_slice(&stream.unwritten[start..][..length]);
            cursor.offset = Some(stream.removed_bytes + (start + length) as u64);
            cursor.last = None;
            drop(catalog);
            for message in messages(&self.buffer) {
                deliver(cursor.next, message.stamp, message.bytes);
                cursor.next += 1;
            }
            return Ok(None);
        }
        let changes = catalog.changes;
        drop(catalog);
        let located = match self.locate_for(cursor, index)? {
            Found::Run(located) if located.run.first <= cursor.next => located,
            Found::Run(Located { run: RunAt { first: oldest, .. }, .. })
            | Found::Unwritten(oldest) => return Err(ReadError::TooOld { oldest }),
        };
        let skips = self.store.settings.mutants.has(Mutant::SkipOutput) && located.run.count > 1;
        if !self.load(&located, index)? {
            if cursor.last.take().is_some() || self.store.lock().changes != changes {
                // The cursor's shortcut may have led to another stream's run, or another segment
                // may have the messages, so search again.
                return self.read_some(cursor, budget, deliver);
            }
            return Err(ReadError::TooOld { oldest: self.oldest_from(index, located.run.end())? });
        }
        let mut bytes = 0;
        cursor.next += u64::from(skips);
        let earlier = (cursor.next - located.run.first) as usize;
        for message in messages(&self.buffer[RUN_HEADER_BYTES..]).skip(earlier) {
            deliver(cursor.next, message.stamp, message.bytes);
            cursor.next += 1;
            bytes += message.length;
            if bytes >= budget {
                break;
            }
        }
        (cursor.offset, cursor.last) = (None, Some(located));
        Ok(Some(bytes))
    }

    /// Reads a run into the buffer. False if it is corrupt, or its segment has been purged.
    fn load(&mut self, at: &Located, stream: u32) -> io::Result<bool> {
        let wanted = Some((at.segment, stream, at.run));
        if self.loaded == wanted {
            return Ok(true);
        }
        self.loaded = None;
        let RunAt { first, count, offset, length } = at.run;
        let mut buffer = core::mem::take(&mut self.buffer);
        buffer.resize((length as usize).min(RUN_BYTES_MAX), 0);
        let read = self.read_file(at.segment, FileKind::Segment, &mut buffer, offset.into());
        self.buffer = buffer;
        let read = match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            read => read?,
        };
        let run = Run::decode(&self.buffer[..read]).ok();
        let run = run.filter(|run| (run.stream, run.first, run.count) == (stream, first, count));
        if let Some(run) = run {
            self.buffer.truncate(run.length());
            self.loaded = wanted;
        } else {
            self.store.mark_damaged(at.segment, offset.into());
        }
        Ok(self.loaded.is_some())
    }

    fn oldest_from(&mut self, stream: u32, number: u64) -> io::Result<u64> {
        Ok(match self.locate(stream, number)? {
            Found::Run(located) => located.run.first.max(number),
            Found::Unwritten(first) => first,
        })
    }

    /// A cursor that reads on needs no search until it leaves its segment.
    fn locate_for(&mut self, cursor: &Cursor, stream: u32) -> io::Result<Found> {
        if let Some(last) = &cursor.last {
            if cursor.next < last.run.end() {
                return Ok(Found::Run(last.clone()));
            }
            let mut later = last.later.clone();
            if let Some(record) = later.next()
                && let Ok(fields) = self.index_record(last.segment, record)
                // A rebuilt index may have other record numbers.
                && fields.run().first == cursor.next
            {
                return Ok(Found::Run(Located { segment: last.segment, run: fields.run(), later }));
            }
        }
        self.locate(stream, cursor.next)
    }

    /// Finds the first message that has `number` or a later one.
    fn locate(&mut self, stream: u32, number: u64) -> io::Result<Found> {
        loop {
            let catalog = self.store.lock();
            let (indexed, changes) =
                (catalog.segments.len() - catalog.unindexed(), catalog.changes);
            let unwritten = catalog.streams[stream as usize].unwritten_first.max(number);
            let recent = catalog.segments.range(indexed..).find_map(|segment| {
                let runs = &segment.spans.as_ref()?.get(stream as usize)?.runs;
                let run = *runs.get(runs.partition_point(|run| run.end() <= number))?;
                let located = Located { segment: segment.number, run, later: 0..0 };
                Some(Candidate { located, damaged: segment.damaged })
            });
            let mut older = Vec::new();
            if recent.as_ref().is_none_or(|at| at.damaged || at.located.run.first > number) {
                let all = catalog.fills.iter().chain(catalog.segments.range(..indexed));
                older.extend(all.map(|segment| Listed {
                    number: segment.number,
                    totals: segment.totals.clone(),
                    damaged: segment.damaged,
                }));
            }
            drop(catalog);
            older.sort_by_key(|segment| segment.totals.end);
            match self.search(&older, stream, number) {
                Ok(found) => {
                    let found = best(number, found.into_iter().chain(recent));
                    let found = found.filter(|found| found.located.run.first < unwritten);
                    return Ok(
                        found.map_or(Found::Unwritten(unwritten), |at| Found::Run(at.located))
                    );
                }
                // Retention overtook the search.
                Err(_) if self.store.lock().changes != changes => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Searches the index files of segments that are ordered by their ends.
    fn search(
        &mut self,
        segments: &[Listed],
        stream: u32,
        number: u64,
    ) -> io::Result<Option<Candidate>> {
        let (mut candidates, mut wanted) = (0..segments.len() as u64, number);
        loop {
            let at = first_where(candidates.clone(), |at| {
                Ok(self.span(segments[at as usize].number, stream)?.0 > wanted)
            })?;
            let Some((first, later)) = segments[at as usize..].split_first() else {
                return Ok(None);
            };
            let (next, _) = self.span(first.number, stream)?;
            let mut found = self.first_run(first, stream, wanted)?;
            for other in later.iter().filter(|other| other.totals.start < first.totals.end) {
                found =
                    best(wanted, found.into_iter().chain(self.first_run(other, stream, wanted)?));
            }
            if found.as_ref().is_some_and(|found| found.located.run.first < next) {
                return Ok(found);
            }
            // The messages up to `next` were purged or never stored.
            (candidates.start, wanted) = (at + 1, next);
        }
    }

    /// The segment's first run that has `number` or a later one.
    fn first_run(
        &mut self,
        of: &Listed,
        stream: u32,
        number: u64,
    ) -> io::Result<Option<Candidate>> {
        let (segment, damaged) = (of.number, of.damaged);
        let (_, records) = self.span(segment, stream)?;
        let record = first_where(records.clone(), |record| {
            Ok(self.index_record(segment, record)?.run().end() > number)
        })?;
        if record == records.end {
            return Ok(None);
        }
        let (run, later) = (self.index_record(segment, record)?.run(), record + 1..records.end);
        Ok(Some(Candidate { located: Located { segment, run, later }, damaged }))
    }

    /// The stream's next number at the end of a segment, and the index records of its runs.
    fn span(&mut self, segment: u64, stream: u32) -> io::Result<(u64, Range<u64>)> {
        let (streams, _) = self.index_record(segment, 0)?.header().map_err(invalid)?;
        if stream >= streams {
            return Ok((1, 0..0));
        }
        Ok(self.index_record(segment, 1 + u64::from(stream))?.stream())
    }

    /// Reads an index record. If it is corrupt or missing, the maintainer rebuilds the file.
    fn index_record(&mut self, segment: u64, record: u64) -> io::Result<IndexFields> {
        let (mut bytes, offset) = ([0; INDEX_RECORD_BYTES], record * INDEX_RECORD_BYTES as u64);
        let fields = match self.read_file(segment, FileKind::Index, &mut bytes, offset) {
            Ok(read) => IndexFields::decode(&bytes[..read]),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(FormatError::Truncated),
            Err(error) => return Err(error),
        };
        fields.map_err(|error| {
            self.files.retain(|(number, ..)| *number != segment);
            if let Some(listed) = self.store.lock().segment_mut(segment)
                && !core::mem::replace(&mut listed.reindex, true)
            {
                self.store.report(OutputEvent::Corrupt { file: index_name(segment), offset });
            }
            invalid(error)
        })
    }

    fn read_file(
        &mut self,
        segment: u64,
        kind: FileKind,
        bytes: &mut [u8],
        offset: u64,
    ) -> io::Result<usize> {
        if let Some((.., file)) = self.files.iter().find(|open| (open.0, open.1) == (segment, kind))
        {
            return file.read_at(bytes, offset);
        }
        let file = (self.open)(&match kind {
            FileKind::Segment => output_segment_name(segment),
            FileKind::Index => index_name(segment),
        })?;
        let read = file.read_at(bytes, offset);
        if self.files.len() == OPEN_FILES_MAX {
            self.files.remove(0);
        }
        self.files.push((segment, kind, file));
        read
    }
}

/// What a resume is checked against.
impl OutputReader {
    /// The lineage, and an entry that it covers and that is not before any readable message.
    #[must_use]
    pub fn lineage(&self) -> (Arc<Lineage>, Sequence) {
        let catalog = self.store.lock();
        (Arc::clone(&catalog.lineage), catalog.stamp.sequence)
    }

    /// The stream's oldest message after the last gap that retention has left.
    pub fn oldest_contiguous(&mut self, stream: StreamName) -> io::Result<u64> {
        if stream == StreamName::ALL {
            let catalog = self.store.lock();
            let gap = catalog.uncovered(0..catalog.holes.purged).pop();
            let oldest = catalog.first_after(gap.map_or(0, |gap| gap.totals.end));
            drop(catalog);
            return self.first_ordered(oldest);
        }
        let Some(index) = self.store.lock().stream(stream).map(|(index, _)| index) else {
            return Ok(1);
        };
        let from = self.last_purged_gap(index)?;
        self.oldest_from(index, from)
    }

    /// The first number of the last gap that the peers purged before this node could fill it, or 1.
    fn last_purged_gap(&mut self, stream: u32) -> io::Result<u64> {
        let catalog = self.store.lock();
        let gaps = catalog.uncovered(0..catalog.holes.purged);
        let preceding: Vec<_> = gaps
            .iter()
            .filter_map(|gap| catalog.all_segments().find(|of| of.totals.end == gap.totals.start))
            .map(|segment| (segment.number, segment.spans.clone()))
            .collect();
        drop(catalog);
        for (segment, spans) in preceding.into_iter().rev() {
            let next = match spans {
                Some(spans) => spans.get(stream as usize).map_or(1, |span| span.next),
                None => self.span(segment, stream)?.0,
            };
            // The gap may have only messages of other streams.
            if self.oldest_from(stream, next)? > next {
                return Ok(next);
            }
        }
        Ok(1)
    }

    /// Whether any hole may still be filled.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.store.lock().holes.is_filling_before(u64::MAX)
    }

    /// Whether a hole before the stored message `number`, or in its segment, may still be filled.
    pub fn is_restoring_before(&mut self, stream: StreamName, number: u64) -> io::Result<bool> {
        if stream == StreamName::ALL {
            return Ok(self.store.lock().holes.is_filling_before(number.saturating_sub(1)));
        }
        let Some(index) = self.store.lock().stream(stream).map(|(index, _)| index) else {
            return Ok(false);
        };
        let found = self.locate(index, number)?;
        let mut catalog = self.store.lock();
        let end = match found {
            Found::Run(at) => catalog.segment_mut(at.segment).map_or(0, |of| of.totals.end),
            Found::Unwritten(_) => u64::MAX,
        };
        Ok(catalog.holes.is_filling_before(end))
    }

    /// Whether `number` is [`OutputReader::oldest_contiguous`], and no earlier one may yet be restored.
    pub fn starts_at(&mut self, stream: StreamName, number: u64) -> io::Result<bool> {
        if stream == StreamName::ALL {
            return Ok(!self.is_restoring_before(stream, number)?
                && self.oldest_contiguous(stream)? == number);
        }
        let catalog = self.store.lock();
        let (index, changes) = (catalog.stream(stream).map(|(index, _)| index), catalog.changes);
        drop(catalog);
        let Some(index) = index.filter(|_| number > 1) else { return Ok(true) };
        let from = self.last_purged_gap(index)?;
        let (first, segment) = match self.locate(index, from)? {
            Found::Run(located) => (located.run.first, Some(located.segment)),
            Found::Unwritten(first) => (first, None),
        };
        let mut catalog = self.store.lock();
        let start = segment.and_then(|segment| Some(catalog.segment_mut(segment)?.totals.start));
        let is_filling = catalog.holes.is_filling_before(start.unwrap_or(u64::MAX));
        Ok(first == number && catalog.changes == changes && !is_filling)
    }

    /// Whether the last poll made everything readable that the core had queued before it.
    #[must_use]
    pub fn has_drained(&self) -> bool {
        self.version >= self.head
    }

    /// The number and stamp of the first stored message from `number` on.
    pub fn stamp_from(
        &mut self,
        stream: StreamName,
        mut number: u64,
    ) -> io::Result<Option<(u64, Stamp)>> {
        if stream == StreamName::ALL {
            return self.overall_stamp_from(number);
        }
        loop {
            let (mut cursor, mut found) = (Cursor::new(stream, number), None);
            match self
                .read_stamped(&mut cursor, 1, |number, stamp, _| found = Some((number, stamp)))
            {
                Err(ReadError::TooOld { oldest }) if oldest > number => number = oldest,
                Err(ReadError::Io(error)) => return Err(error),
                Ok(_) | Err(ReadError::TooOld { .. }) => return Ok(found),
            }
        }
    }
}

/// Binary search: the first value in `range` for which `test` holds, or the end of the range.
fn first_where(
    mut range: Range<u64>,
    mut test: impl FnMut(u64) -> io::Result<bool>,
) -> io::Result<u64> {
    while range.start < range.end {
        let middle = range.start.midpoint(range.end);
        if test(middle)? {
            range.end = middle;
        } else {
            range.start = middle + 1;
        }
    }
    Ok(range.start)
}
