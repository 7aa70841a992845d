//! What a store holds in memory: stream counters, unwritten messages and the list of segments.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crossbeam_channel::Sender;

use super::format::{LENGTH_BYTES, Span};
use super::queue::{Consumer, Queue};
use super::{GenerationEnd, Mark, OutputEvent, OutputSettings};
use crate::frame::output::StreamName;
use crate::limits::GENERATIONS_KEPT;
use crate::types::{Generation, Position, Sequence, Timestamp};

/// What the writer, the keeper and the readers share. The core uses only the queue.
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
    /// The index file is missing or corrupt, and the keeper must rebuild it.
    pub(super) reindex: bool,
    /// Corruption in it has been reported.
    pub(super) reported: bool,
}

impl Segment {
    pub(super) fn new(number: u64, bytes: u64, time: Timestamp, spans: Option<Vec<Span>>) -> Self {
        Self { number, bytes, time, spans: spans.map(Arc::new), reindex: false, reported: false }
    }
}

#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// By replicated stream index.
    pub(super) streams: Vec<Stream>,
    pub(super) by_name: BTreeMap<StreamName, u32>,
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
    pub(super) generation: Generation,
    pub(super) ends: VecDeque<GenerationEnd>,
    pub(super) maintenance_fails: bool,
}

impl Catalog {
    pub(super) fn add_stream(&mut self, name: StreamName, next: u64) {
        self.by_name.insert(name, self.streams.len() as u32);
        self.streams.push(Stream::new(name, next));
    }

    pub(super) fn stream(&self, name: StreamName) -> Option<(u32, &Stream)> {
        self.by_name.get(&name).map(|&index| (index, &self.streams[index as usize]))
    }

    pub(super) fn segment_mut(&mut self, number: u64) -> Option<&mut Segment> {
        let at = self.segments.binary_search_by_key(&number, |segment| segment.number).ok()?;
        self.segments.get_mut(at)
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

    #[inline]
    fn message(&mut self, index: u32, length: u16) -> &mut Vec<u8> {
        let stream = &mut self.streams[index as usize];
        if stream.unwritten.is_empty() {
            self.unwritten.push(index);
        }
        if !core::mem::replace(&mut stream.changed, true) {
            self.changed.push(index);
        }
        stream.next += 1;
        self.unwritten_bytes += LENGTH_BYTES + usize::from(length);
        stream.unwritten.extend_from_slice(&length.to_le_bytes());
        &mut stream.unwritten
    }

    fn generation_ended(&mut self, generation: Generation, last_entry: Sequence) {
        if self.ends.len() == GENERATIONS_KEPT {
            self.ends.pop_front();
        }
        let last = self.streams.iter().map(|stream| stream.next - 1).collect();
        self.ends.push_back(GenerationEnd { generation, last_entry, last });
    }

    fn mark(&mut self, mark: Mark) {
        (self.mark, self.generation) = (mark, mark.generation);
    }
}
