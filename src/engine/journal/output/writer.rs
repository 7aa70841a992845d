//! Writes the catalog's messages to segment files. It never syncs them, so a slow sync does not
//! fill the queue.

use core::sync::atomic::Ordering;
use std::io;
use std::sync::Arc;

use super::catalog::{Catalog, Segment, Store};
use super::format::{BLOCK_HEADER_BYTES, BlockBuilder, BlockInfo, RUN_HEADER_BYTES, RunAt, Span};
use super::{
    Mark, OutputEvent, RETRY_NS, UNINDEXED_SEGMENTS_MAX, output_segment_name, remove_if_present,
};
use crate::space::NoRoom;
use crate::{Disk, DurableFile};
use quorate_base::types::{Nanos, Timestamp};

/// A new segment starts after this many runs, which bounds the index in memory.
pub(super) const SEGMENT_RUNS_MAX: usize = 128 * 1024;
/// How often a writer that waits for the maintainer checks again, ns.
const MAINTENANCE_POLL_NS: u64 = 2 * Nanos::MILLISECOND;
/// With an age limit, a segment is closed after this fraction of the limit.
const SEGMENTS_PER_AGE: u64 = 4;

/// The segment that is being appended to.
#[derive(Debug)]
pub(super) struct Current<F> {
    pub(super) file: F,
    pub(super) number: u64,
    pub(super) bytes: u64,
    /// The size of its first block, which only lists the streams.
    pub(super) start_bytes: u64,
    pub(super) runs: usize,
    /// The time of its first block with messages.
    pub(super) since: Option<Timestamp>,
}

/// The state machine of the `output` thread.
pub struct OutputWriter<D: Disk> {
    disk: D,
    store: Arc<Store>,
    /// `None` before the first message, and after a hole: a hole always starts a segment.
    pub(super) current: Option<Current<D::File>>,
    /// The entry up to which messages are written or dropped.
    pub(super) written: Mark,
    /// The number of streams at that entry.
    pub(super) named: usize,
    /// A hole has not been recorded yet.
    pub(super) hole: bool,
    block: BlockBuilder,
    /// The queue's tail at the last step.
    seen: u64,
    /// The words of the queue that are resident.
    pub(super) prepared: usize,
    /// When the unwritten messages are due.
    due: Option<Nanos>,
    /// No disk operation is tried before this.
    not_before: Nanos,
    failing: bool,
    /// Messages were dropped, and no block has been written since.
    dropping: bool,
    /// The one stream whose buffer keeps its capacity between blocks.
    busiest: Option<u32>,
}

impl<D: Disk> OutputWriter<D> {
    pub(super) fn new(disk: D, store: Arc<Store>) -> Self {
        Self {
            disk,
            store,
            current: None,
            written: Mark::default(),
            named: 0,
            hole: false,
            block: BlockBuilder::default(),
            seen: 0,
            prepared: 0,
            due: None,
            not_before: Nanos(0),
            failing: false,
            dropping: false,
            busiest: None,
        }
    }

    /// Empties the queue and writes a block if one is due. Returns whether it changed the files,
    /// which gives the maintainer work. Ages count up to `time`.
    pub fn step(&mut self, now: Nanos, time: Timestamp) -> bool {
        let (store, settings) = (Arc::clone(&self.store), self.store.settings);
        let mut catalog = store.lock_and_drain();
        if store.queue.writer_alerted.swap(false, Ordering::SeqCst)
            && let Some(current) = &self.current
            && catalog.segment_mut(current.number).is_none_or(|segment| segment.damaged)
        {
            (self.current, self.hole) = (None, true);
        }
        let tail = store.queue.tail();
        if core::mem::replace(&mut self.seen, tail) != tail {
            // A full backlog may have kept these messages from the watcher when the core woke it.
            store.queue.wake_watcher();
        }
        if catalog.streams.is_empty() {
            // Only the generation changed, which needs no file yet.
            store.queue.synced.fetch_max(catalog.mark.position.0, Ordering::Release);
        } else if self.hole || catalog.mark != self.written {
            self.due.get_or_insert(now.plus(settings.write_delay_ns));
        }
        let block_is_due = self.due.is_some_and(|due| now >= due)
            || catalog.unwritten_bytes >= settings.block_bytes;
        let backlog_is_full = catalog.unwritten_bytes >= settings.backlog_bytes;
        let rolls = (block_is_due && self.is_full()) || self.is_old(time) || self.is_too_large();
        let waits = rolls && catalog.unindexed() >= UNINDEXED_SEGMENTS_MAX;
        if backlog_is_full && (self.failing || (waits && catalog.maintenance_fails)) {
            self.drop_backlog(&mut catalog);
            store.queue.wake_writer_after(self.seen, Some(0));
            return false;
        }
        let unwritten_bytes = catalog.unwritten_bytes as u64;
        let has_published = !catalog.streams.is_empty();
        drop(catalog);
        if has_published {
            self.prepared = store.queue.prepare(self.prepared);
        }
        let wake_after = if self.due.is_some() { settings.block_bytes / 2 } else { 0 };
        let stalled = waits && backlog_is_full;
        store.queue.wake_writer_after(self.seen, Some(wake_after).filter(|_| !stalled));
        if waits {
            self.not_before = self.not_before.max(now.plus(MAINTENANCE_POLL_NS));
            self.due = self.due.map(|due| due.min(now));
            return false;
        }
        if !(rolls || block_is_due) || (self.failing && now < self.not_before) {
            return false;
        }
        let result = self.check_space(unwritten_bytes);
        let result = result.and_then(|()| if rolls { self.start_segment() } else { Ok(()) });
        match result.and_then(|()| if block_is_due { self.write_block() } else { Ok(()) }) {
            Ok(()) => (self.failing, self.dropping) = (false, false),
            Err(error) => {
                self.not_before = now.plus(RETRY_NS);
                if !core::mem::replace(&mut self.failing, true) {
                    store.report(OutputEvent::Failed { action: "write", error });
                }
            }
        }
        true
    }

    /// Writes everything that is queued, as far as the disk and the maintainer allow.
    pub fn flush(&mut self, now: Nanos) {
        self.due = None;
        self.step(now, Timestamp(0));
        self.due = self.due.map(|_| now);
        self.step(now, Timestamp(0));
    }

    /// When [`OutputWriter::step`] has work even if nothing is published.
    #[must_use]
    pub fn deadline(&self, now: Nanos) -> Option<Nanos> {
        let ages = self.store.settings.retention.age_ns > 0
            && self.current.as_ref().is_some_and(|current| current.since.is_some());
        let deadline = self.is_too_large().then_some(now).or(self.due);
        let deadline = deadline.or(ages.then(|| now.plus(Nanos::SECOND)));
        deadline.map(|deadline| deadline.max(self.not_before))
    }

    /// Whether enough has been published since the last step, or a segment has been lost.
    #[must_use]
    pub fn has_mail(&self) -> bool {
        self.store.queue.writer_is_due() || self.store.queue.writer_alerted.load(Ordering::SeqCst)
    }

    /// A block for which a deletion waits may take half of what is left of the reserve.
    fn check_space(&self, unwritten_bytes: u64) -> io::Result<()> {
        // A block without messages still records how far the log has been applied.
        let bytes = BLOCK_HEADER_BYTES as u64 + unwritten_bytes;
        let Err(error) = self.store.check_space(&self.disk, bytes) else { return Ok(()) };
        let required = self.store.queue.required.load(Ordering::Acquire);
        let fits = NoRoom::of(&error).is_some_and(|it| bytes <= it.free_bytes / 2);
        if fits && self.written.position.0 < required { Ok(()) } else { Err(error) }
    }

    fn is_full(&self) -> bool {
        self.current.as_ref().is_none_or(|current| {
            current.bytes - current.start_bytes >= self.store.settings.segment_bytes
                || current.runs >= SEGMENT_RUNS_MAX
        })
    }

    /// Whether the current segment alone exceeds the size limit, as it can after one large block.
    /// Retention cannot delete it until it has a successor, and no further message may come.
    fn is_too_large(&self) -> bool {
        let limit = self.store.settings.retention.size_bytes;
        let current = self.current.as_ref().filter(|current| current.since.is_some());
        limit > 0 && current.is_some_and(|current| current.bytes > limit)
    }

    fn is_old(&self, time: Timestamp) -> bool {
        let age_ns = self.store.settings.retention.age_ns;
        let since = self.current.as_ref().and_then(|current| current.since);
        age_ns > 0
            && since.is_some_and(|since| time.0.saturating_sub(since.0) > age_ns / SEGMENTS_PER_AGE)
    }

    /// Drops the messages that cannot be written, so that the core can continue. The hole keeps the
    /// log from which they are rebuilt.
    fn drop_backlog(&mut self, catalog: &mut Catalog) {
        let messages = catalog.drop_unwritten();
        if !core::mem::replace(&mut self.dropping, true) {
            self.store.report(OutputEvent::Dropped { messages });
        }
        self.leave_hole(catalog);
        // The hole keeps only the log after the last block, so the maintainer must still sync that block.
        catalog.written = catalog.mark.position;
    }

    /// Continues at the catalog's counters, whatever the files hold.
    pub(super) fn leave_hole(&mut self, catalog: &mut Catalog) {
        self.store.find_holes(catalog);
        (self.current, self.hole) = (None, true);
        (self.written, self.named) = (catalog.mark, catalog.streams.len());
    }

    fn start_segment(&mut self) -> io::Result<()> {
        let catalog = self.store.lock();
        let number = catalog.next_segment;
        let previous = catalog.segments.back();
        let previous = previous.filter(|last| last.number + 1 == number && !last.damaged);
        let follows = previous.map_or(0, |last| last.bytes);
        let (group, mark) = (self.store.settings.group, self.written);
        let streams = catalog.streams[..self.named].iter();
        let streams = streams.map(|stream| (stream.name, stream.unwritten_first));
        let spans: Vec<_> =
            streams.clone().map(|(_, next)| Span { next, runs: Vec::new() }).collect();
        self.block.start(&BlockInfo { group, segment: number, follows, mark }, streams);
        drop(catalog);
        let name = output_segment_name(number);
        if self.failing {
            remove_if_present(&self.disk, &name)?;
        }
        let (mut file, block) = (self.disk.create(&name)?, self.block.finish());
        file.write_at(block, 0)?;
        if follows == 0 {
            // Otherwise losing the first segment would look like retention.
            self.disk.sync_directory()?;
        }
        let bytes = block.len() as u64;
        self.current =
            Some(Current { file, number, bytes, start_bytes: bytes, runs: 0, since: None });
        self.hole = false;
        let segment = Segment::new(number, bytes, mark.time, &spans);
        let (spans, position) = (Some(Arc::new(spans)), mark.position);
        self.store.lock().list(Segment { spans, position, ..segment });
        Ok(())
    }

    /// Messages stay in the catalog until they are written, so a failure has nothing to undo.
    fn write_block(&mut self) -> io::Result<()> {
        let current = self.current.as_mut().expect("a segment was started");
        let catalog = self.store.lock();
        let (mark, named, offset) = (catalog.mark, catalog.streams.len(), current.bytes);
        let group = self.store.settings.group;
        let new = catalog.streams[self.named..].iter();
        self.block.start(
            &BlockInfo { group, segment: current.number, follows: offset, mark },
            new.map(|stream| (stream.name, stream.unwritten_first)),
        );
        for &index in &catalog.unwritten {
            let stream = &catalog.streams[index as usize];
            self.block.add(index, stream.unwritten_first, &stream.unwritten);
        }
        drop(catalog);
        let block = self.block.finish();
        if let Err(error) = current.file.write_at(block, offset) {
            let _ = current.file.set_length(offset); // a start would truncate the rest too
            return Err(error);
        }
        let mut catalog = self.store.lock();
        let Some(segment) = catalog.segment_mut(current.number) else {
            // The file was deleted. The alert makes the next step start another.
            return Ok(());
        };
        current.bytes += block.len() as u64;
        current.runs += self.block.runs.len();
        current.since.get_or_insert(mark.time);
        (self.written, self.named, self.due) = (mark, named, None);
        (segment.bytes, segment.time, segment.position) = (current.bytes, mark.time, mark.position);
        let spans = Arc::make_mut(segment.spans.as_mut().expect("it has no index file"));
        spans.resize(named, Span { next: 1, runs: Vec::new() });
        for &(index, run) in &self.block.runs {
            let span = &mut spans[index as usize];
            span.next = run.end();
            segment.totals.end += u64::from(run.count);
            span.runs.push(RunAt { offset: offset as u32 + run.offset, ..run });
        }
        let damaged = segment.damaged;
        catalog.written = mark.position;
        self.busiest = release(&mut catalog, &self.block.runs, self.busiest);
        if damaged {
            self.store.find_holes(&mut catalog);
        }
        Ok(())
    }
}

/// Removes written runs from the catalog. Returns the stream that keeps its buffer, as `busiest` did.
fn release(catalog: &mut Catalog, runs: &[(u32, RunAt)], busiest: Option<u32>) -> Option<u32> {
    let Catalog { streams, unwritten, unwritten_bytes, .. } = catalog;
    let mut largest = (0, None);
    for runs in runs.chunk_by(|a, b| a.0 == b.0) {
        let bytes: usize = runs.iter().map(|(_, run)| run.length as usize - RUN_HEADER_BYTES).sum();
        let (index, last) = runs[runs.len() - 1];
        let stream = &mut streams[index as usize];
        stream.unwritten.drain(..bytes);
        stream.unwritten_first = last.end();
        stream.removed_bytes += bytes as u64;
        *unwritten_bytes -= bytes;
        largest = largest.max((bytes, Some(index)));
    }
    for &index in unwritten.iter().chain(&busiest).filter(|&&index| Some(index) != largest.1) {
        streams[index as usize].unwritten.shrink_to_fit();
    }
    unwritten.retain(|&index| !streams[index as usize].unwritten.is_empty());
    largest.1
}
