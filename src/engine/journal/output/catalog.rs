//! What a store holds in memory: stream counters, unwritten messages and the list of segments.

use core::ops::Range;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crossbeam_channel::Sender;

use super::format::{Span, append_message};
use super::holes::{Holes, total};
use super::queue::{Consumer, Queue};
use super::salvage::Salvage;
use super::scan::Scan;
use super::{FIRST_FILL, GenerationEnd, Mark, OutputEvent, OutputSettings};
use crate::Disk;
use crate::space::NoRoom;
use quorate_base::frame::collected;
use quorate_base::frame::lineage::{Fork, Lineage, Stamp, TermRecord};
use quorate_base::frame::output::StreamName;
use quorate_base::limits::GENERATIONS_KEPT;
use quorate_base::types::{Generation, Position, Sequence, Timestamp};

/// What the writer, the maintainer and the readers share. The core uses only the queue.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) settings: OutputSettings,
    pub(super) queue: Arc<Queue>,
    pub(super) catalog: Mutex<Catalog>,
    pub(super) events: Sender<OutputEvent>,
}

impl Store {
    /// No disk operation may run while the lock is held.
    pub(super) fn lock(&self) -> MutexGuard<'_, Catalog> {
        self.catalog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the catalog and moves queued records into it, unless its backlog is full.
    pub(super) fn lock_and_drain(&self) -> MutexGuard<'_, Catalog> {
        let mut catalog = self.lock();
        if catalog.unwritten_bytes < self.settings.backlog_bytes {
            self.queue.drain(&mut *catalog);
        }
        catalog
    }

    /// The reserve is for the node state and snapshots, without which the log cannot be trimmed.
    pub(super) fn check_space(&self, disk: &impl Disk, bytes: u64) -> io::Result<()> {
        let reserve = self.settings.reserve_bytes;
        let free = if reserve > 0 { disk.space_left()? } else { None };
        match free.filter(|&free| free < reserve + bytes) {
            Some(free_bytes) => {
                Err(NoRoom { needed_bytes: bytes, free_bytes, reserved_bytes: reserve }.into())
            }
            None => Ok(()),
        }
    }

    pub(super) fn report(&self, event: OutputEvent) {
        let _ = self.events.try_send(event); // a full channel has enough to report
    }
}

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) name: StreamName,
    pub(super) next: u64,
    /// The length-prefixed messages from `unwritten_first` up to `next`.
    pub(super) unwritten: Vec<u8>,
    pub(super) unwritten_first: u64,
    /// The bytes removed from the front of `unwritten` so far, which keeps cursors' offsets valid.
    pub(super) removed_bytes: u64,
    /// Whether the stream is in [`Catalog::changed`].
    pub(super) changed: bool,
}

impl Stream {
    pub(super) fn new(name: StreamName, next: u64) -> Self {
        let unwritten = Vec::new();
        Self { name, next, unwritten, unwritten_first: next, removed_bytes: 0, changed: false }
    }
}

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) bytes: u64,
    /// The time of its last block.
    pub(super) time: Timestamp,
    /// Its index, until the index file exists. Only the newest segments have one.
    pub(super) spans: Option<Arc<Vec<Span>>>,
    /// The index file is missing or corrupt, and the maintainer must rebuild it.
    pub(super) reindex: bool,
    /// It is corrupt, so its messages count as a hole.
    pub(super) damaged: bool,
    pub(super) salvage: Salvage,
    /// The messages that it holds.
    pub(super) totals: Range<u64>,
    /// The end of its last entry, or 0 if that has not been read.
    pub(super) position: Position,
}

impl Segment {
    /// An indexed segment with these spans.
    pub(super) fn new(number: u64, bytes: u64, time: Timestamp, spans: &[Span]) -> Self {
        let first = |span: &Span| span.runs.first().map_or(span.next, |run| run.first);
        let totals = total(spans.iter().map(first))..total(spans.iter().map(|span| span.next));
        let position = Position(0);
        Self {
            number,
            bytes,
            time,
            spans: None,
            reindex: false,
            damaged: false,
            salvage: Salvage::Unwanted,
            totals,
            position,
        }
    }

    /// An indexed segment with the blocks of `scan`.
    pub(super) fn scanned(number: u64, scan: &Scan) -> Self {
        let Mark { position, time, .. } = scan.mark();
        Self { position, ..Self::new(number, scan.bytes(), time, &scan.spans) }
    }
}

#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// By replicated stream index.
    pub(super) streams: Vec<Stream>,
    pub(super) by_name: BTreeMap<StreamName, u32>,
    /// The sum of the streams' last numbers.
    pub(super) total: u64,
    /// The streams that have unwritten messages.
    pub(super) unwritten: Vec<u32>,
    pub(super) unwritten_bytes: usize,
    /// The streams with messages that the watcher has not been told about.
    pub(super) changed: Vec<u32>,
    /// The last entry taken from the queue.
    pub(super) mark: Mark,
    /// The last entry whose messages are in the files, or were dropped.
    pub(super) written: Position,
    /// Oldest first. The writer appends to the last.
    pub(super) segments: VecDeque<Segment>,
    /// The number of the writer's next segment.
    pub(super) next_segment: u64,
    /// All have an index file.
    pub(super) fills: Vec<Segment>,
    /// How many numbers fills have used.
    pub(super) fills_numbered: u64,
    pub(super) holes: Holes,
    /// Increases whenever the holes are worked out again.
    pub(super) changes: u64,
    pub(super) generation: Generation,
    pub(super) ends: VecDeque<GenerationEnd>,
    pub(super) lineage: Arc<Lineage>,
    /// The entry of the newest messages, or a later one. Unknown below feature level 4.
    pub(super) stamp: Stamp,
    pub(super) maintenance_fails: bool,
    /// The readers have no use for this many of the oldest messages.
    pub(super) unwanted: u64,
}

impl Catalog {
    pub(super) fn add_stream(&mut self, name: StreamName, next: u64) {
        self.by_name.insert(name, self.streams.len() as u32);
        self.streams.push(Stream::new(name, next));
        self.total += next - 1;
    }

    pub(super) fn stream(&self, name: StreamName) -> Option<(u32, &Stream)> {
        self.by_name.get(&name).map(|&index| (index, &self.streams[index as usize]))
    }

    pub(super) fn segment_mut(&mut self, number: u64) -> Option<&mut Segment> {
        if number >= FIRST_FILL {
            return self.fills.iter_mut().find(|fill| fill.number == number);
        }
        let at = self.segments.binary_search_by_key(&number, |segment| segment.number).ok()?;
        self.segments.get_mut(at)
    }

    pub(super) fn all_segments(&self) -> impl Iterator<Item = &Segment> {
        self.fills.iter().chain(&self.segments)
    }

    pub(super) fn next_fill_number(&mut self) -> u64 {
        self.fills_numbered += 1;
        FIRST_FILL + self.fills_numbered - 1
    }

    pub(super) fn list(&mut self, segment: Segment) {
        if segment.number >= FIRST_FILL {
            self.fills.push(segment);
        } else {
            let at = self.segments.partition_point(|other| other.number < segment.number);
            self.next_segment = self.next_segment.max(segment.number + 1);
            self.segments.insert(at, segment);
        }
    }

    pub(super) fn unlist(&mut self, number: u64) -> Option<Segment> {
        let is_it = |segment: &Segment| segment.number == number;
        match self.fills.iter().position(is_it) {
            Some(at) => Some(self.fills.remove(at)),
            None => self.segments.remove(self.segments.iter().position(is_it)?),
        }
    }

    /// The number of segments, at the end of the list, whose index is in memory.
    pub(super) fn unindexed(&self) -> usize {
        self.segments.iter().rev().take_while(|segment| segment.spans.is_some()).count()
    }

    /// Drops every unwritten message, and returns how many there were.
    pub(super) fn drop_unwritten(&mut self) -> u64 {
        let mut messages = 0;
        for index in self.unwritten.drain(..) {
            let stream = &mut self.streams[index as usize];
            messages += stream.next - stream.unwritten_first;
            stream.removed_bytes += core::mem::take(&mut stream.unwritten).len() as u64;
            stream.unwritten_first = stream.next;
        }
        self.unwritten_bytes = 0;
        messages
    }
}

impl Consumer for Catalog {
    fn new_stream(&mut self, name: StreamName) {
        if !self.by_name.contains_key(&name) {
            self.add_stream(name, 1);
        }
    }

    #[inline(always)]
    fn message(&mut self, index: u32, bytes: &[u8]) {
        let stream = &mut self.streams[index as usize];
        if stream.unwritten.is_empty() {
            self.unwritten.push(index);
        }
        if !core::mem::replace(&mut stream.changed, true) {
            self.changed.push(index);
        }
        stream.next += 1;
        self.total += 1;
        self.unwritten_bytes += append_message(&mut stream.unwritten, self.stamp, bytes);
    }

    fn collected(&mut self, messages: &[u8]) {
        let first = self.stamp;
        for (header, bytes) in collected::messages(messages) {
            if first.is_known() {
                self.stamp.sequence.0 = first.sequence.0 + u64::from(header.entry.get());
            }
            self.message(header.index.get(), bytes);
        }
    }

    fn generation_ended(&mut self, generation: Generation, last_entry: Sequence) {
        if self.ends.len() == GENERATIONS_KEPT {
            self.ends.pop_front();
        }
        let last = self.streams.iter().map(|stream| stream.next - 1).collect();
        self.ends.push_back(GenerationEnd { generation, last_entry, last });
    }

    #[inline]
    fn stamp(&mut self, stamp: Stamp) {
        self.stamp = stamp;
    }

    fn term(&mut self, term: TermRecord) {
        Arc::make_mut(&mut self.lineage).add_term(term);
    }

    fn fork(&mut self, fork: Fork) {
        Arc::make_mut(&mut self.lineage).add_fork(fork);
    }

    fn mark(&mut self, mark: Mark) {
        (self.mark, self.generation) = (mark, mark.generation);
    }
}
