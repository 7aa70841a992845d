//! Opens a store at start-up: truncates what is torn or what the log does not confirm, and aligns
//! the rest with the replicated state.

use core::sync::atomic::Ordering;
use std::io;
use std::sync::{Arc, Mutex};

use crossbeam_channel::{Receiver, bounded};

use super::catalog::{Catalog, Segment, Store};
use super::confirmation::Confirmation;
use super::format::{Span, decode_index};
use super::holes::History;
use super::maintenance::{OutputMaintainer, write_index};
use super::purged::{parse_purged_name, record_purged};
use super::queue::{OutputFloor, Producer, Queue, QueueWakers};
use super::reader::OutputReader;
use super::scan::{Scan, invalid};
use super::stall::StallWatch;
use super::writer::{Current, OutputWriter};
use super::{
    FIRST_FILL, GenerationEnd, Mark, OUTPUT_FOLDER, OutputEvent, OutputSettings,
    UNINDEXED_SEGMENTS_MAX, fills_among, index_name, output_segment_name, remove_if_present,
    segments_among,
};
use crate::segment::files::{LogFiles, first_segment};
use crate::{Disk, DurableFile};
use quorate_base::frame::lineage::Lineage;
use quorate_base::frame::output::StreamName;
use quorate_base::types::{Generation, Nanos, Position, Timestamp};

/// Events that wait for the control thread, at most.
const EVENTS_MAX: usize = 16;
/// Larger index files are corrupt.
const INDEX_BYTES_MAX: u64 = 64 * super::MIB as u64;

/// The parts of an open store, other than the core's end of the queue.
pub struct OutputStore<D: Disk> {
    /// Runs on the `output` thread.
    pub writer: OutputWriter<D>,
    /// Runs on the `outsync` thread.
    pub keeper: OutputMaintainer<D>,
    /// What the store reports.
    pub events: Receiver<OutputEvent>,
    disk: D,
    store: Arc<Store>,
}

/// What opening a store removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Reopened {
    /// Bytes that were torn or corrupt, or followed such bytes.
    pub damaged_bytes: u64,
    /// Bytes of entries that the log does not have, because they were truncated or replaced.
    pub foreign_bytes: u64,
}

impl<D: Disk + Clone> OutputStore<D> {
    /// Opens the store beside a recovered log whose segments have `segment_bytes`. Outputs of
    /// entries that end after `limit` are removed: the core will publish them again.
    ///
    /// # Errors
    /// The files cannot be listed, truncated or synced. Corruption is not an error.
    pub fn open(
        disk: &D,
        settings: OutputSettings,
        wakers: QueueWakers,
        (segment_bytes, limit): (u64, Position),
    ) -> io::Result<(Self, Producer, Reopened)> {
        Self::open_with(disk, settings, wakers, segment_bytes, limit, &Lineage::default())
    }

    /// As [`OutputStore::open`]. The restored snapshot's `lineage` judges outputs that precede the log.
    pub fn open_with(
        disk: &D,
        settings: OutputSettings,
        wakers: QueueWakers,
        segment_bytes: u64,
        limit: Position,
        lineage: &Lineage,
    ) -> io::Result<(Self, Producer, Reopened)> {
        let (sender, events) = bounded(EVENTS_MAX);
        let queue = Arc::new(Queue::new(&settings, wakers));
        let producer = Producer::new(Arc::clone(&queue));
        let store = Arc::new(Store { settings, queue, catalog: Mutex::default(), events: sender });
        let writer = OutputWriter::new(disk.clone(), Arc::clone(&store));
        let maintainer = OutputMaintainer::new(disk.clone(), Arc::clone(&store));
        let mut opened = Self { writer, keeper: maintainer, events, disk: disk.clone(), store };
        let log = LogFiles::new(disk, segment_bytes);
        let (group, log_start) = (settings.group, first_segment(disk)?.unwrap_or_default());
        let confirmation =
            Confirmation { log, group, limit, lineage, log_start, contradicted: false };
        let reopened = opened.load(confirmation)?;
        Ok((opened, producer, reopened))
    }

    fn load(&mut self, mut confirmation: Confirmation<'_, D>) -> io::Result<Reopened> {
        let (disk, settings) = (&self.disk.clone(), self.store.settings);
        let mut names = disk.list()?;
        names.retain(|name| name.starts_with(OUTPUT_FOLDER));
        if names.is_empty() {
            return Ok(Reopened::default());
        }
        let mut segments = segments_among(&names);
        let all_bytes = size(disk, &segments)?;
        segments.truncate(self.intact_segments(&segments)?);
        let mut last = None;
        let mut intact = None;
        while let Some(&number) = segments.last() {
            let scan = Scan::of(disk, settings.group, number, u64::MAX)?;
            if intact.is_none() && scan.bytes() > 0 {
                intact = Some(size(disk, &segments[..segments.len() - 1])? + scan.bytes());
            }
            let blocks = confirmation.blocks(&scan);
            if blocks == 0 {
                segments.pop();
            } else if blocks == scan.blocks.len() {
                last = Some(scan);
                break;
            } else {
                last = Some(Scan::of(disk, settings.group, number, scan.blocks[blocks - 1].1)?);
                break;
            }
        }
        if let Some(scan) = &last
            && confirmation.skips_generation(&scan.mark())?
        {
            (last, confirmation.contradicted) = (None, true);
            segments.clear();
        }
        let mut end = last.as_ref().map_or(0, Scan::total);
        let mut kept = Vec::new();
        // A fill is ahead if the segment after its hole was not durable yet, or has just been removed.
        let mut ahead = None;
        let closed = &segments[..segments.len().saturating_sub(1)];
        for &number in closed.iter().chain(&fills_among(&names)) {
            let mut segment = self.closed_segment(number)?;
            if number >= FIRST_FILL
                && segment.as_ref().is_some_and(|fill| fill.totals.end > end)
                && let Some(scan) = confirmation.truncate_fill(number)?
            {
                segment = self.closed_segment(number)?;
                if scan.total() > end {
                    end = scan.total();
                    ahead = Some(scan);
                }
            }
            // Later messages may be of a history that the log has discarded.
            if let Some(segment) = segment.filter(|of| of.totals.end <= end) {
                kept.push(number);
                self.store.lock().list(segment);
            }
        }
        let current = segments.last().copied();
        remove_others(disk, &names, &kept, current)?;
        if let (Some(scan), Some(number)) = (last, current) {
            self.continue_segment(number, scan)?;
        }
        if let Some(scan) = ahead {
            let last_numbers = scan.spans.iter().map(|span| span.next.saturating_sub(1));
            self.skip_to(scan.names.iter().copied().zip(last_numbers), scan.mark());
        }
        self.load_purged(&names, end)?;
        let numbered = fills_among(&names).iter().max().map_or(0, |last| last + 1 - FIRST_FILL);
        let mut catalog = self.store.lock();
        catalog.fills_numbered = numbered;
        self.store.find_holes(&mut catalog);
        drop(catalog);
        segments.retain(|number| kept.contains(number) || Some(*number) == current);
        let intact = intact.unwrap_or(0);
        let cut = intact.saturating_sub(size(disk, &segments)?);
        let foreign_bytes = if confirmation.contradicted { cut } else { 0 };
        Ok(Reopened { damaged_bytes: all_bytes - intact, foreign_bytes })
    }

    /// How many segments precede the first sign of a power loss: a missing or short segment among
    /// those that were not known to be durable.
    fn intact_segments(&self, segments: &[u64]) -> io::Result<usize> {
        let (disk, group) = (&self.disk, self.store.settings.group);
        let recent = segments.len().saturating_sub(UNINDEXED_SEGMENTS_MAX + 1);
        for (at, pair) in segments.windows(2).enumerate().skip(recent) {
            let (number, next) = (pair[0], pair[1]);
            if segments[at..].iter().any(|&indexed| read_index(disk, indexed).is_ok()) {
                continue;
            }
            let start = Scan::of(disk, group, next, 1)?;
            let follows = start.blocks.first().map(|(info, _)| info.follows);
            let Some(follows) = follows.filter(|_| next == number + 1) else { return Ok(at + 1) };
            if Scan::of(disk, group, number, follows)?.bytes() < follows {
                return Ok(at + 1);
            }
        }
        Ok(segments.len())
    }

    /// Reads or rebuilds the index of a segment. `None` if no block of it is readable.
    fn closed_segment(&self, number: u64) -> io::Result<Option<Segment>> {
        let (disk, name) = (&self.disk, output_segment_name(number));
        let mut file = disk.open(&name)?;
        let bytes = file.length()?;
        if let Ok((spans, time)) = read_index(disk, number) {
            let runs = spans.iter().flat_map(|span| &span.runs);
            let end = runs.map(|run| u64::from(run.offset) + u64::from(run.length)).max();
            // An index of an earlier release can lack the counters of a damaged segment.
            if !spans.is_empty() && end.is_none_or(|end| end <= bytes) {
                return Ok(Some(Segment::new(number, bytes, time, &spans)));
            }
        }
        let scan = Scan::of(disk, self.store.settings.group, number, u64::MAX)?;
        if scan.damage.is_some() || scan.blocks.is_empty() {
            self.store.report(OutputEvent::Corrupt { file: name, offset: scan.bytes() });
        }
        if scan.blocks.is_empty() {
            return Ok(None);
        }
        file.sync()?;
        // On a full disk the maintainer tries again.
        let reindex = write_index(disk, number, &scan.spans, scan.mark().time).is_err();
        Ok(Some(Segment { reindex, ..Segment::scanned(number, &scan) }))
    }

    fn continue_segment(&mut self, number: u64, scan: Scan) -> io::Result<()> {
        let (bytes, mark) = (scan.bytes(), scan.mark());
        let mut file = self.disk.open(&output_segment_name(number))?;
        if file.length()? > bytes {
            file.set_length(bytes)?;
        }
        file.sync()?;
        let runs = scan.runs();
        let (start_bytes, since) = (scan.blocks[0].1, scan.blocks.get(1));
        let since = since.map(|(info, _)| info.mark.time);
        self.writer.current = Some(Current { file, number, bytes, start_bytes, runs, since });
        (self.writer.written, self.writer.named) = (mark, scan.names.len());
        let mut catalog = self.store.lock();
        for (&name, span) in scan.names.iter().zip(&scan.spans) {
            catalog.add_stream(name, span.next);
        }
        (catalog.mark, catalog.written) = (mark, mark.position);
        let segment = Segment::scanned(number, &scan);
        catalog.list(Segment { spans: Some(Arc::new(scan.spans)), ..segment });
        self.store.queue.synced.store(mark.position.0, Ordering::Release);
        Ok(())
    }
}

impl<D: Disk> OutputStore<D> {
    /// The last entry whose outputs the store has received.
    #[must_use]
    pub fn mark(&self) -> Mark {
        self.store.lock_and_drain().mark
    }

    /// How many messages the store lacks to reach these last numbers, given in stream order.
    pub fn lacks(&self, streams: impl Iterator<Item = (StreamName, u64)>) -> u64 {
        let catalog = self.store.lock_and_drain();
        let stored = |index: usize| catalog.streams.get(index).map_or(0, |stream| stream.next - 1);
        streams.enumerate().map(|(index, (_, last))| last.saturating_sub(stored(index))).sum()
    }

    /// Whether the store has exactly these streams and last numbers.
    pub fn matches(&self, streams: impl Iterator<Item = (StreamName, u64)>) -> bool {
        let catalog = self.store.lock_and_drain();
        catalog.streams.iter().map(|stream| (stream.name, stream.next - 1)).eq(streams)
    }

    /// Empties the queue on the calling thread, writing and syncing as far as that is necessary.
    pub fn absorb(&mut self) {
        loop {
            while self.writer.step(Nanos(0), Timestamp(0)) {}
            if self.store.queue.tail() == self.store.queue.head() {
                return;
            }
            self.keeper.step(Nanos(0), Timestamp(0));
        }
    }

    /// Leaves a hole: the streams continue after these last numbers, which they had at `mark`. The
    /// queue must be empty.
    pub fn skip_to(&mut self, streams: impl Iterator<Item = (StreamName, u64)>, mark: Mark) {
        let mut catalog = self.store.lock();
        let Catalog { segments, next_segment, fills, fills_numbered, holes, written, .. } =
            core::mem::take(&mut *catalog);
        let empty = Catalog { mark, ..Catalog::default() };
        *catalog =
            Catalog { written, segments, next_segment, fills, fills_numbered, holes, ..empty };
        for (name, last) in streams {
            catalog.add_stream(name, last + 1);
        }
        self.writer.leave_hole(&mut catalog);
    }

    /// Deletes every file, for a store that contradicts the replicated state. [`OutputStore::skip_to`]
    /// must follow.
    ///
    /// # Errors
    /// The files cannot be listed or removed.
    pub fn clear(&mut self) -> io::Result<()> {
        *self.store.lock() = Catalog::default();
        self.store.queue.synced.store(0, Ordering::Release);
        let mut names = self.disk.list()?;
        names.retain(|name| name.starts_with(OUTPUT_FOLDER));
        remove_others(&self.disk, &names, &[], None)?;
        self.load_purged(&names, 0)
    }

    /// Reads how far retention has come, in a store that ends at the total `end`.
    fn load_purged(&mut self, names: &[String], end: u64) -> io::Result<()> {
        let recorded: Vec<_> = names.iter().filter_map(|name| parse_purged_name(name)).collect();
        let purged = recorded.iter().max().map_or_else(|| self.guess_purged(), |&at| at.min(end));
        for &old in recorded.iter().filter(|&&old| old != purged) {
            record_purged(&self.disk, old, 0)?;
        }
        self.keeper.recorded = if recorded.contains(&purged) { purged } else { 0 };
        self.store.lock().holes.purged = purged;
        Ok(())
    }

    /// Earlier releases kept no record. If the limits explain why the first segments are absent,
    /// retention has deleted them.
    fn guess_purged(&self) -> u64 {
        let (retention, catalog) = (self.store.settings.retention, self.store.lock());
        let bytes: u64 = catalog.all_segments().map(|segment| segment.bytes).sum();
        let explained = retention.age_ns > 0 || (1..=2 * bytes).contains(&retention.size_bytes);
        let first = catalog.segments.front().filter(|_| explained && catalog.fills.is_empty());
        first.filter(|first| first.number > 0).map_or(0, |first| first.totals.start)
    }

    /// Sets the current generation, and the ends of the earlier ones.
    pub fn set_history(&self, generation: Generation, ends: impl Iterator<Item = GenerationEnd>) {
        let mut catalog = self.store.lock_and_drain();
        (catalog.generation, catalog.ends) = (generation, ends.collect());
    }

    /// Sets the lineage, as of the entry `stamp`.
    pub fn set_lineage(&self, lineage: &Lineage, stamp: quorate_base::frame::lineage::Stamp) {
        let mut catalog = self.store.lock_and_drain();
        (catalog.lineage, catalog.stamp) = (Arc::new(lineage.clone()), stamp);
    }

    #[cfg(any(test, feature = "rigs"))]
    pub(super) fn shared(&self) -> &Arc<Store> {
        &self.store
    }

    /// What retention of the log and of snapshots must respect.
    #[must_use]
    pub fn floor(&self) -> OutputFloor {
        OutputFloor(Some(self.history()))
    }

    pub fn history(&self) -> History {
        History(Arc::clone(&self.store))
    }

    /// Tells the control thread when the core waits for the store.
    #[must_use]
    pub fn stall_watch(&self) -> StallWatch {
        StallWatch::new(Arc::clone(&self.store.queue))
    }

    /// A new reader, for any thread.
    #[must_use]
    pub fn reader(&self) -> OutputReader
    where
        D: Clone + Send + 'static,
        D::File: Send + 'static,
    {
        OutputReader::new(self.disk.clone(), Arc::clone(&self.store))
    }
}

fn size(disk: &impl Disk, segments: &[u64]) -> io::Result<u64> {
    segments.iter().map(|&number| disk.open(&output_segment_name(number))?.length()).sum()
}

/// The content of a segment's index file.
pub(super) fn read_index(disk: &impl Disk, segment: u64) -> io::Result<(Vec<Span>, Timestamp)> {
    let file = disk.open(&index_name(segment))?;
    let mut bytes = vec![0; file.length()?.min(INDEX_BYTES_MAX) as usize];
    let read = file.read_at(&mut bytes, 0)?;
    decode_index(&bytes[..read]).map_err(invalid)
}

/// Durably removes the segments other than `closed` and `current`, and the indexes of all but `closed`.
fn remove_others(
    disk: &impl Disk,
    names: &[String],
    closed: &[u64],
    current: Option<u64>,
) -> io::Result<()> {
    let segments = closed.iter().chain(&current);
    let mut kept: Vec<_> = segments.map(|&number| output_segment_name(number)).collect();
    kept.extend(closed.iter().map(|&number| index_name(number)));
    kept.sort_unstable();
    let is_ours = |name: &str| [".qout", ".qidx", ".new"].iter().any(|end| name.ends_with(end));
    for name in names.iter().rev() {
        if is_ours(name) && kept.binary_search(name).is_err() {
            remove_if_present(disk, name)?;
            // Newest first and one at a time, so that a power loss leaves no gap.
            disk.sync_directory()?;
        }
    }
    disk.sync_directory()
}
