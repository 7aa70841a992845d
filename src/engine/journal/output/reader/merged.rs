//! Reads all streams together, in the order of the log.
//!
//! Messages are ordered by entry, then by stream index, then by number. A message's place in that
//! order is its *overall number*. After an entry, it equals the [total](crate::output::holes), so it
//! is the same on every node. A block holds whole entries, and so do the unwritten messages, so
//! each can be sorted by itself.

use core::ops::Range;
use std::collections::BTreeMap;
use std::io;

use super::{FileKind, OutputReader, ReadError, first_where};
use crate::output::catalog::{Catalog, Segment};
use crate::output::format::{
    INDEX_RECORD_BYTES, IndexFields, RUN_HEADER_BYTES, Run, RunAt, messages,
};
use crate::output::scan::invalid;
use quorate_base::frame::lineage::Stamp;
use quorate_base::frame::output::StreamName;

/// What a message counts toward the budget of a read besides its length, in bytes.
const MESSAGE_COST: usize = 32;
/// What loading a block counts toward it.
const LOAD_COST: usize = 1024;

/// A position in all streams. It holds one block, or a copy of the unwritten messages.
#[derive(Debug, Default)]
pub struct MergedCursor {
    /// The overall number of the last message that was read.
    last: u64,
    chunk: Chunk,
    /// How far each stream's unwritten messages were copied: the next number and its offset.
    copied: BTreeMap<u32, (u64, u64)>,
    /// The segment that was read last, and the blocks of it that are known.
    segment: Option<u64>,
    blocks: Vec<Extent>,
}

/// The runs of one block.
#[derive(Clone, Debug)]
struct Extent {
    totals: Range<u64>,
    offsets: Range<u32>,
}

/// The messages of consecutive, whole entries.
#[derive(Debug, Default)]
struct Chunk {
    /// The total before its first message.
    before: u64,
    bytes: Vec<u8>,
    parts: Vec<Part>,
    sorted: Vec<Placed>,
}

/// Consecutive messages of one stream in a chunk.
#[derive(Debug)]
struct Part {
    index: u32,
    name: StreamName,
    first: u64,
    bytes: Range<usize>,
}

#[derive(Debug)]
struct Placed {
    stamp: Stamp,
    number: u64,
    part: u32,
    bytes: Range<u32>,
}

/// The messages of one entry, from the cursor on.
pub struct MergedEntry<'a> {
    pub stamp: Stamp,
    /// The overall number of its last message.
    pub last: u64,
    chunk: &'a Chunk,
    placed: &'a [Placed],
}

/// A message of a [`MergedEntry`].
pub struct MergedMessage<'a> {
    pub overall: u64,
    /// The stream's index, which is below `STREAMS_MAX`.
    pub index: u32,
    pub stream: &'a StreamName,
    pub number: u64,
    pub bytes: &'a [u8],
}

impl MergedEntry<'_> {
    pub fn messages(&self) -> impl Iterator<Item = MergedMessage<'_>> {
        let first = self.last + 1 - self.placed.len() as u64;
        self.placed.iter().zip(first..).map(|(placed, overall)| {
            let Part { index, name, .. } = &self.chunk.parts[placed.part as usize];
            let bytes = &self.chunk.bytes[placed.bytes.start as usize..placed.bytes.end as usize];
            MergedMessage { overall, index: *index, stream: name, number: placed.number, bytes }
        })
    }
}

impl MergedCursor {
    /// A cursor whose next message has the overall number `number`.
    #[must_use]
    pub fn new(number: u64) -> Self {
        Self { last: number.saturating_sub(1), ..Self::default() }
    }

    /// The overall number of the next message.
    #[must_use]
    pub fn next_number(&self) -> u64 {
        self.last + 1
    }

    /// The loaded messages that are not read yet.
    fn unread(&self) -> &[Placed] {
        let read = self.last.checked_sub(self.chunk.before);
        read.and_then(|read| self.chunk.sorted.get(read as usize..)).unwrap_or_default()
    }

    /// Copies the unwritten messages that it has not copied before.
    fn copy_unwritten(&mut self, catalog: &Catalog) {
        self.chunk.before = catalog.total;
        for &index in &catalog.unwritten {
            let stream = &catalog.streams[index as usize];
            let end = (stream.next, stream.removed_bytes + stream.unwritten.len() as u64);
            let start = (stream.unwritten_first, stream.removed_bytes);
            let (first, offset) = self.copied.insert(index, end).unwrap_or(start).max(start);
            if first < stream.next {
                let (at, new) = (self.chunk.bytes.len(), (offset - stream.removed_bytes) as usize);
                self.chunk.bytes.extend_from_slice(&stream.unwritten[new..]);
                let bytes = at..self.chunk.bytes.len();
                self.chunk.parts.push(Part { index, name: stream.name, first, bytes });
                self.chunk.before -= stream.next - first;
            }
        }
    }

    /// Adds the blocks of a segment's further runs. Only a block's header lies between two runs.
    fn add_blocks(&mut self, segment_start: u64, mut runs: Vec<RunAt>) {
        runs.sort_unstable_by_key(|run| run.offset);
        for run in runs {
            let (count, end) = (u64::from(run.count), run.offset.saturating_add(run.length));
            match self.blocks.last_mut() {
                Some(block) if block.offsets.end == run.offset => {
                    block.totals.end += count;
                    block.offsets.end = end;
                }
                previous => {
                    let total = previous.map_or(segment_start, |block| block.totals.end);
                    let (totals, offsets) = (total..total + count, run.offset..end);
                    self.blocks.push(Extent { totals, offsets });
                }
            }
        }
    }

    fn next_block(&self) -> Option<Extent> {
        let passed = self.blocks.partition_point(|block| block.totals.end <= self.last);
        self.blocks.get(passed).cloned()
    }
}

impl Chunk {
    /// Finds the runs in its bytes, and returns their number of messages, or the offset of damage.
    fn find_runs(&mut self) -> Result<u64, usize> {
        let (mut at, mut count) = (0, 0);
        while at < self.bytes.len() {
            let run = Run::decode(&self.bytes[at..]).map_err(|_| at)?;
            let bytes = at + RUN_HEADER_BYTES..at + run.length();
            (at, count) = (bytes.end, count + u64::from(run.count));
            let (index, first) = (run.stream, run.first);
            self.parts.push(Part { index, name: StreamName::ALL, first, bytes });
        }
        Ok(count)
    }

    fn sort(&mut self) {
        self.parts.sort_unstable_by_key(|part| (part.index, part.first));
        for (part, Part { first, bytes, .. }) in (0..).zip(&self.parts) {
            let mut end = bytes.start;
            for (message, number) in messages(&self.bytes[bytes.clone()]).zip(*first..) {
                end += message.length;
                let bytes = (end - message.bytes.len()) as u32..end as u32;
                self.sorted.push(Placed { stamp: message.stamp, number, part, bytes });
            }
        }
        // It is stable, so an entry's messages keep the order of the parts.
        self.sorted.sort_by_key(|placed| placed.stamp.sequence);
    }
}

impl Catalog {
    /// The total before the unwritten messages. Unlike `flushed`, it skips the idle streams.
    fn before_unwritten(&self) -> u64 {
        let streams = self.unwritten.iter().map(|&index| &self.streams[index as usize]);
        self.total - streams.map(|stream| stream.next - stream.unwritten_first).sum::<u64>()
    }

    /// The segment with the message after `total`. An intact one, if there are several.
    pub(super) fn segment_after(&self, total: u64) -> Option<&Segment> {
        let holding = self.all_segments().filter(|segment| segment.totals.contains(&total));
        holding.min_by_key(|segment| segment.damaged)
    }

    /// The overall number of the first message after `total` that the node has, or will publish.
    pub(super) fn first_after(&self, total: u64) -> u64 {
        let stored = self.all_segments().map(|of| of.totals.start.max(total)..of.totals.end);
        let starts = stored.filter(|totals| !totals.is_empty()).map(|totals| totals.start);
        starts.fold(self.before_unwritten().max(total), u64::min) + 1
    }
}

impl OutputReader {
    /// Passes the next entries to `deliver`. It stops after the entry that reaches `budget` bytes.
    ///
    /// # Errors
    /// [`ReadError`], with an overall number. Nothing was delivered, and the cursor has not moved.
    /// Messages from below feature level 4 have no known order, and so are too old.
    pub fn read_entries(
        &mut self,
        cursor: &mut MergedCursor,
        budget: usize,
        mut deliver: impl FnMut(&MergedEntry<'_>),
    ) -> Result<(), ReadError> {
        let (from, mut spent) = (cursor.last, 0);
        while spent < budget {
            if cursor.unread().is_empty() {
                spent += LOAD_COST;
                match self.load_next(cursor) {
                    Err(error) if cursor.last == from => return Err(error),
                    Ok(()) | Err(_) => {}
                }
            }
            let unread = cursor.unread();
            let Some(&Placed { stamp, .. }) = unread.first() else { break };
            if !stamp.is_known() {
                return Err(ReadError::TooOld { oldest: self.first_ordered(cursor.last + 1)? });
            }
            let count = unread.iter().take_while(|it| it.stamp.sequence == stamp.sequence).count();
            let (placed, last) = (&unread[..count], cursor.last + count as u64);
            spent += placed.iter().map(|it| MESSAGE_COST + it.bytes.len()).sum::<usize>();
            deliver(&MergedEntry { stamp, last, chunk: &cursor.chunk, placed });
            cursor.last = last;
        }
        Ok(())
    }

    /// Loads the chunk with the cursor's next message, if that is published.
    fn load_next(&mut self, cursor: &mut MergedCursor) -> Result<(), ReadError> {
        loop {
            cursor.chunk = Chunk::default();
            let catalog = self.store.lock();
            if cursor.last >= catalog.total {
                return Ok(());
            } else if cursor.last >= catalog.before_unwritten() {
                cursor.copy_unwritten(&catalog);
                drop(catalog);
                cursor.chunk.sort();
                return Ok(());
            }
            cursor.copied.clear();
            let Some(segment) = catalog.segment_after(cursor.last) else {
                return Err(ReadError::TooOld { oldest: catalog.first_after(cursor.last) });
            };
            let (number, totals, changes) =
                (segment.number, segment.totals.clone(), catalog.changes);
            if cursor.segment.replace(number) != Some(number) {
                cursor.blocks.clear();
            }
            let known = cursor.blocks.last().map_or(0, |block| block.offsets.end);
            let spans = segment.spans.as_ref().filter(|_| cursor.next_block().is_none());
            let runs = spans.map(|spans| {
                let new = spans.iter().flat_map(|span| {
                    &span.runs[span.runs.partition_point(|run| run.offset < known)..]
                });
                new.copied().collect()
            });
            drop(catalog);
            cursor.add_blocks(totals.start, runs.unwrap_or_default());
            match self.load_block(cursor, number, totals) {
                Ok(()) => return Ok(()),
                // Retention has overtaken the read, or another segment may have the messages.
                Err(_) if self.store.lock().changes != changes => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn load_block(
        &mut self,
        cursor: &mut MergedCursor,
        segment: u64,
        totals: Range<u64>,
    ) -> Result<(), ReadError> {
        if cursor.next_block().is_none() {
            cursor.blocks.clear();
            cursor.add_blocks(totals.start, self.indexed_runs(segment)?);
        }
        let too_old = |reader: &Self, total| ReadError::TooOld {
            oldest: reader.store.lock().first_after(total),
        };
        let block = cursor.next_block().ok_or_else(|| too_old(self, totals.end))?;
        let (offset, chunk) = (u64::from(block.offsets.start), &mut cursor.chunk);
        (chunk.before, chunk.bytes) = (block.totals.start, vec![0; block.offsets.len()]);
        let read = match self.read_file(segment, FileKind::Segment, &mut chunk.bytes, offset) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            read => read?,
        };
        chunk.bytes.truncate(read);
        let (found, catalog) = (chunk.find_runs(), self.store.lock());
        let named = chunk.parts.iter_mut().try_for_each(|part| {
            catalog.streams.get(part.index as usize).map(|stream| part.name = stream.name)
        });
        drop(catalog);
        if found != Ok(block.totals.end - block.totals.start) || named.is_none() {
            self.store.mark_damaged(segment, offset + found.err().unwrap_or(0) as u64);
            return Err(too_old(self, block.totals.end));
        }
        chunk.sort();
        Ok(())
    }

    /// The runs of all streams in a segment's index file.
    fn indexed_runs(&mut self, segment: u64) -> io::Result<Vec<RunAt>> {
        let (streams, _) = self.index_record(segment, 0)?.header().map_err(invalid)?;
        let Some(last) = streams.checked_sub(1) else { return Ok(Vec::new()) };
        let (first, end) = (1 + u64::from(streams), self.span(segment, last)?.1.end);
        let mut bytes = vec![0; end.saturating_sub(first) as usize * INDEX_RECORD_BYTES];
        self.read_file(segment, FileKind::Index, &mut bytes, first * INDEX_RECORD_BYTES as u64)?;
        let runs = bytes.chunks(INDEX_RECORD_BYTES).zip(first..).map(|(bytes, record)| {
            // Reading a corrupt record by itself reports it.
            let fields = IndexFields::decode(bytes).or_else(|_| self.index_record(segment, record));
            fields.map(IndexFields::run)
        });
        runs.collect()
    }

    /// The overall number and stamp of the first stored message from `number` on.
    pub(super) fn overall_stamp_from(&mut self, number: u64) -> io::Result<Option<(u64, Stamp)>> {
        let mut cursor = MergedCursor::new(number);
        loop {
            match self.load_next(&mut cursor) {
                Ok(()) => return Ok(cursor.unread().first().map(|it| (cursor.last + 1, it.stamp))),
                Err(ReadError::TooOld { oldest }) => cursor.last = oldest - 1,
                Err(ReadError::Io(error)) => return Err(error),
            }
        }
    }

    /// The first overall number from `number` on that is not of a message from below feature level 4.
    pub(super) fn first_ordered(&mut self, number: u64) -> io::Result<u64> {
        let next = self.next(StreamName::ALL);
        let mut is_ordered =
            |at| Ok(self.overall_stamp_from(at)?.is_none_or(|(_, stamp)| stamp.is_known()));
        if is_ordered(number)? { Ok(number) } else { first_where(number..next, is_ordered) }
    }
}
