//! The replicated part of output streams: each stream's last message number, and the messages of
//! the entry that was applied last.
//!
//! An entry runs at most one transaction, so rolling back means discarding the entry's messages.
//! Inside a run, the messages of earlier entries stay in front of them, so that the core can hand
//! them all to the output store at once.

mod buffer;
mod counters;
mod history;
mod lineage;
mod recorder;
#[cfg(test)]
mod tests;
#[cfg(feature = "typed")]
mod typed;

use std::io::{self, Read, Write};

use self::buffer::Buffer;
use self::counters::Counters;
pub use self::history::Cut;
use self::history::History;
pub use self::recorder::{OutputRecorder, Published};
use super::Rejection;
use super::hash::Fingerprint;
use super::image::{read_words, require, write_words};
use quorate_base::frame::collected::{self, Header};
use quorate_base::frame::lineage::Lineage;
use quorate_base::frame::output::StreamName;
use quorate_base::limits::{
    ENTRY_OUTPUT_BYTES_MAX, MESSAGE_BYTES_MAX, MESSAGE_OVERHEAD_BYTES, REJECTION_BYTES_MAX,
    REJECTION_MESSAGES_MAX, STREAMS_MAX,
};
use quorate_base::types::{Generation, Sequence};

/// The most bytes of messages that are collected in front of an entry's own.
pub(crate) const COLLECTED_BYTES_MAX: usize = 32 * 1024;

/// A message of the entry that was applied last.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Message<'a> {
    /// The stream.
    pub stream: StreamName,
    /// The stream's position in [`Output::streams`].
    pub index: u32,
    /// The message's number in its stream, from 1.
    pub number: u64,
    /// What the service published. It may be empty.
    pub bytes: &'a [u8],
}

/// A `Vec` that is never filled beyond its first capacity. Unlike a `Vec`, a clone has that
/// capacity too. Unused capacity is not resident.
#[derive(Debug, Default)]
struct Reserved<T>(Vec<T>);

impl<T> Reserved<T> {
    fn new(capacity: usize) -> Self {
        Self(Vec::with_capacity(capacity))
    }
}

impl<T: Clone> Clone for Reserved<T> {
    fn clone(&self) -> Self {
        let mut clone = Self::new(self.0.capacity());
        clone.0.extend_from_slice(&self.0);
        clone
    }
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Output {
    /// The entry that enabled streams. Until then, publishing does nothing.
    started: Option<Sequence>,
    counters: Counters,
    history: History,
    lineage: Lineage,
    /// 0 below feature level 4.
    lineage_hash: u64,
    /// A running hash of every message so far.
    digest: u64,
    /// The digest and the number of streams before the current entry.
    before: (u64, usize),
    /// Whether any entry has published, or tried to, since [`Output::start_entry`].
    is_used: bool,
    /// The number of entries that have ended since `is_used` was set.
    entry: u16,
    /// The number of streams before the first of those entries.
    known_streams: usize,
    /// The messages of those entries, and from `entry_start` on those of the current one.
    messages: Buffer,
    entry_start: usize,
    /// The stream and length of each message to publish if the transaction is rolled back.
    rejections: Reserved<(StreamName, usize)>,
    rejection_bytes: Reserved<u8>,
    /// The types and the stream that passed the last check. No result depends on it.
    #[cfg(feature = "typed")]
    fitting: Option<(core::any::TypeId, StreamName)>,
}

impl Default for Output {
    fn default() -> Self {
        Self {
            started: None,
            counters: Counters::new(),
            history: History::new(),
            lineage: Lineage::default(),
            lineage_hash: 0,
            digest: 0,
            before: (0, 0),
            is_used: false,
            entry: 0,
            known_streams: 0,
            messages: Buffer::reserved(),
            entry_start: 0,
            rejections: Reserved::new(REJECTION_MESSAGES_MAX),
            rejection_bytes: Reserved::new(REJECTION_BYTES_MAX),
            #[cfg(feature = "typed")]
            fitting: None,
        }
    }
}

impl Output {
    /// The entry that enabled streams, if one has.
    #[must_use]
    pub fn started(&self) -> Option<Sequence> {
        self.started
    }

    /// The messages of the entry that was applied last, in the order of publication.
    pub fn messages(&self) -> impl Iterator<Item = Message<'_>> {
        collected::messages(&self.messages.as_slice()[self.entry_start..]).map(|(header, bytes)| {
            let (index, number) = (header.index.get(), header.number.get());
            Message { stream: self.counters.name(index), index, number, bytes }
        })
    }

    /// The size of [`Output::messages`], counting [`MESSAGE_OVERHEAD_BYTES`] for each.
    #[inline]
    #[must_use]
    pub fn entry_bytes(&self) -> usize {
        self.messages.len().wrapping_sub(self.entry_start)
    }

    /// The messages since [`Output::start_entry`], in the layout of [`collected`].
    #[inline]
    #[must_use]
    pub fn collected(&self) -> &[u8] {
        self.messages.as_slice()
    }

    /// The first entry of [`Output::collected`], if the current one is `last`.
    #[inline]
    #[must_use]
    pub fn first_collected(&self, last: Sequence) -> Sequence {
        Sequence(last.0 - u64::from(self.entry))
    }

    /// The streams whose first messages are in [`Output::collected`].
    #[inline]
    #[must_use]
    pub fn new_streams(&self) -> &[StreamName] {
        &self.counters.names()[self.known_streams..]
    }

    /// Every stream with its last message number, in the order of their first messages.
    #[must_use]
    pub fn streams(&self) -> impl ExactSizeIterator<Item = (StreamName, u64)> {
        self.counters.iter()
    }

    /// The number of a stream's last message; 0 before the first.
    #[must_use]
    pub fn last(&self, stream: StreamName) -> u64 {
        self.counters.find(stream).map_or(0, |index| self.counters.last()[index as usize])
    }

    /// Whether `stream` exists or can still be created.
    pub(super) fn has_room_for(&self, stream: StreamName) -> bool {
        self.counters.count() < STREAMS_MAX || self.counters.find(stream).is_some()
    }

    /// The generation of the entry that was applied last. It is known once streams are enabled.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.history.generation()
    }

    /// Where the most recent earlier generations ended, oldest first.
    pub fn cuts(&self) -> impl Iterator<Item = Cut<'_>> {
        self.history.cuts()
    }

    /// The last number of `stream` that this history shares with an earlier `generation`. For
    /// [`StreamName::LOG`] it is a sequence number. Returns `None` unless the generation is among
    /// [`Output::cuts`].
    #[must_use]
    pub fn last_in(&self, generation: Generation, stream: StreamName) -> Option<u64> {
        let cut = self.cuts().find(|cut| cut.generation == generation)?;
        if stream == StreamName::LOG {
            return Some(cut.last_entry.0);
        }
        let index = self.counters.find(stream);
        Some(index.and_then(|index| cut.last.get(index as usize).copied()).unwrap_or(0))
    }

    /// Enables streams from `entry` on.
    pub(crate) fn start(&mut self, entry: Sequence, generation: Generation) {
        self.started = Some(entry);
        self.history.reset(generation);
    }

    /// A term of `generation` starts after `last_entry`.
    pub(crate) fn start_term(&mut self, generation: Generation, last_entry: Sequence) {
        if self.started.is_some() && generation != self.generation() {
            self.history.enter(generation, last_entry, self.counters.last());
        }
    }

    /// Forgets the messages of the previous entries.
    #[inline]
    pub(crate) fn start_entry(&mut self) {
        if self.is_used {
            self.clear_entries();
        }
    }

    #[inline(never)]
    fn clear_entries(&mut self) {
        self.messages.truncate(0);
        (self.is_used, self.entry, self.known_streams) = (false, 0, self.counters.count());
        self.begin_transaction();
    }

    /// Whether more than `room` bytes are collected.
    #[inline(always)]
    pub(crate) fn exceeds(&self, room: usize) -> bool {
        self.is_used && self.messages.len() > room
    }

    /// Starts the next entry of the same frame, and keeps the messages so far. They must not
    /// [exceed](Output::exceeds) [`COLLECTED_BYTES_MAX`].
    #[inline(always)]
    pub(crate) fn next_entry(&mut self) {
        if self.is_used {
            self.entry = self.entry.wrapping_add(1);
            self.begin_transaction();
        }
    }

    #[inline(always)]
    fn begin_transaction(&mut self) {
        self.before = (self.digest, self.counters.count());
        self.entry_start = self.messages.len();
        self.forget_rejections();
    }

    /// Inlined, because most callers know the message's length, which makes the copy and the hash
    /// much shorter.
    #[inline(always)]
    pub(super) fn publish(&mut self, stream: StreamName, bytes: &[u8]) -> Result<(), Rejection> {
        if self.admit(stream, bytes.len())? {
            let header = self.next_header(bytes.len());
            self.messages.push(&header).copy_from_slice(bytes);
            self.digest = chain(self.digest, &header, bytes);
        }
        Ok(())
    }

    /// As [`Output::select`], but quick for a further message on the selected stream.
    #[inline(always)]
    fn admit(&mut self, stream: StreamName, length: usize) -> Result<bool, Rejection> {
        let is_usual = self.counters.is_selected(&stream)
            && length <= MESSAGE_BYTES_MAX
            && self.has_space_for(length);
        if is_usual { Ok(true) } else { self.select(stream, length) }
    }

    /// Numbers a message on the selected stream.
    #[inline(always)]
    fn next_header(&mut self, length: usize) -> Header {
        let (index, number) = self.counters.advance();
        self.is_used = true;
        Header {
            index: index.into(),
            length: (length as u16).into(),
            entry: self.entry.into(),
            number: number.into(),
        }
    }

    #[inline(always)]
    fn has_space_for(&self, length: usize) -> bool {
        self.entry_bytes() <= ENTRY_OUTPUT_BYTES_MAX - MESSAGE_OVERHEAD_BYTES - length
    }

    /// Checks a message, and selects its stream. Returns false if streams are not enabled.
    #[inline(never)]
    fn select(&mut self, stream: StreamName, length: usize) -> Result<bool, Rejection> {
        if self.started.is_none() {
            return Ok(false);
        }
        check(stream, length)?;
        if !self.has_space_for(length) {
            return Err(Rejection::OUTPUT_FULL);
        }
        self.counters.select(stream).map(|()| true).ok_or(Rejection::STREAMS_FULL)
    }

    pub(super) fn publish_rejection(
        &mut self,
        stream: StreamName,
        bytes: &[u8],
    ) -> Result<(), Rejection> {
        if self.started.is_none() {
            return Ok(());
        }
        check(stream, bytes.len())?;
        let waiting = self.rejections.0.len();
        if waiting == REJECTION_MESSAGES_MAX
            || self.rejection_bytes.0.len() + bytes.len() > REJECTION_BYTES_MAX
        {
            return Err(Rejection::OUTPUT_FULL);
        }
        let (_, streams) = self.before;
        let exists = self.counters.find(stream).is_some_and(|index| (index as usize) < streams);
        // Each waiting message may need a new stream too.
        if !exists && streams + waiting >= STREAMS_MAX {
            return Err(Rejection::STREAMS_FULL);
        }
        self.is_used = true;
        self.rejections.0.push((stream, bytes.len()));
        self.rejection_bytes.0.extend_from_slice(bytes);
        Ok(())
    }

    #[inline(always)]
    pub(crate) fn forget_rejections(&mut self) {
        self.rejections.0.clear();
        self.rejection_bytes.0.clear();
    }

    /// Replaces the current entry's messages by its rejection messages.
    pub(crate) fn roll_back(&mut self) {
        if !self.is_used {
            return;
        }
        let (digest, streams) = self.before;
        for (header, _) in collected::messages(&self.messages.as_slice()[self.entry_start..]) {
            self.counters.undo_advance(header.index.get());
        }
        self.counters.truncate(streams);
        self.digest = digest;
        self.messages.truncate(self.entry_start);
        let bytes = core::mem::take(&mut self.rejection_bytes);
        let mut rest = &bytes.0[..];
        for at in 0..self.rejections.0.len() {
            let (stream, length) = self.rejections.0[at];
            let message = rest.split_off(..length).expect("the lengths add up");
            self.publish(stream, message).expect("`publish_rejection` checked the limits");
        }
        self.rejection_bytes = bytes;
    }

    pub(crate) fn state_hash(&self) -> u64 {
        Fingerprint::new(0x0075)
            .word(self.started.map_or(0, |entry| entry.0))
            .word(self.digest)
            .word(self.counters.hash())
            .word(self.history.hash() ^ self.lineage_hash)
            .finish()
    }

    /// Writes `started u64 | digest u64 | counters | history`.
    pub(crate) fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_words(writer, &[self.started.map_or(0, |entry| entry.0), self.digest])?;
        self.counters.snapshot(writer)?;
        self.history.snapshot(writer)
    }

    /// Returns to the state before streams were enabled.
    pub(crate) fn reset(&mut self) {
        self.counters.truncate(0);
        self.history.reset(Generation::default());
        self.lineage.clear();
        (self.started, self.digest, self.lineage_hash) = (None, 0, 0);
        self.clear_entries();
    }

    pub(crate) fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.reset();
        let [started, digest] = read_words(reader)?;
        require(started > 0, "first entry of the output streams", started)?;
        (self.started, self.digest) = (Some(Sequence(started)), digest);
        self.counters.restore(reader)?;
        self.clear_entries();
        self.history.restore(reader, self.counters.count())
    }
}

/// Adds a message to the running hash.
#[inline(always)]
fn chain(digest: u64, header: &Header, bytes: &[u8]) -> u64 {
    Fingerprint::new(digest ^ u64::from(header.index.get())).bytes(bytes).finish()
}

fn check(stream: StreamName, length: usize) -> Result<(), Rejection> {
    if length > MESSAGE_BYTES_MAX {
        Err(Rejection::MESSAGE_TOO_LONG)
    } else if stream == StreamName::LOG || stream == StreamName::ALL {
        Err(Rejection::STREAM_RESERVED)
    } else {
        Ok(())
    }
}
