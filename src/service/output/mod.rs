//! The replicated part of output streams: each stream's last message number, and the messages of
//! the entry that was applied last.
//!
//! An entry runs at most one transaction, so rolling back means discarding the entry's messages.

mod counters;
mod history;
mod lineage;
mod recorder;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use self::counters::Counters;
pub use self::history::Cut;
use self::history::History;
pub use self::recorder::{OutputRecorder, Published};
use super::Rejection;
use super::hash::Fingerprint;
use super::image::{read_words, require, write_words};
use crate::frame::lineage::Lineage;
use crate::frame::output::StreamName;
use crate::limits::{
    ENTRY_OUTPUT_BYTES_MAX, MESSAGE_BYTES_MAX, MESSAGE_OVERHEAD_BYTES, REJECTION_BYTES_MAX,
    REJECTION_MESSAGES_MAX, STREAMS_MAX,
};
use crate::types::{Generation, Sequence};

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

/// Precedes each message in [`Output::messages`].
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Header {
    index: U32,
    length: U32,
    number: U64,
}

const _: () = assert!(size_of::<Header>() == MESSAGE_OVERHEAD_BYTES);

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
    /// The digest and the number of streams before the current entry; `None` until it publishes.
    before: Option<(u64, usize)>,
    messages: Reserved<u8>,
    /// The stream and length of each message to publish if the transaction is rolled back.
    rejections: Reserved<(StreamName, usize)>,
    rejection_bytes: Reserved<u8>,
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
            before: None,
            messages: Reserved::new(ENTRY_OUTPUT_BYTES_MAX),
            rejections: Reserved::new(REJECTION_MESSAGES_MAX),
            rejection_bytes: Reserved::new(REJECTION_BYTES_MAX),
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
        records(&self.messages.0).map(|(header, bytes)| {
            let (index, number) = (header.index.get(), header.number.get());
            Message { stream: self.counters.name(index), index, number, bytes }
        })
    }

    /// The size of [`Output::messages`], counting [`MESSAGE_OVERHEAD_BYTES`] for each.
    #[inline]
    #[must_use]
    pub fn entry_bytes(&self) -> usize {
        self.messages.0.len()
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

    /// Forgets the messages of the previous entry.
    #[inline]
    pub(crate) fn start_entry(&mut self) {
        if self.before.is_some() {
            self.clear_entry();
        }
    }

    #[inline(never)]
    fn clear_entry(&mut self) {
        self.before = None;
        self.messages.0.clear();
        self.rejections.0.clear();
        self.rejection_bytes.0.clear();
    }

    pub(super) fn publish(&mut self, stream: StreamName, bytes: &[u8]) -> Result<(), Rejection> {
        if self.started.is_none() {
            return Ok(());
        }
        check(stream, bytes)?;
        if self.entry_bytes() + MESSAGE_OVERHEAD_BYTES + bytes.len() > ENTRY_OUTPUT_BYTES_MAX {
            return Err(Rejection::OUTPUT_FULL);
        }
        self.before.get_or_insert((self.digest, self.counters.count()));
        let (index, number) = self.counters.advance(stream).ok_or(Rejection::STREAMS_FULL)?;
        let length = (bytes.len() as u32).into();
        let header = Header { index: index.into(), length, number: number.into() };
        self.messages.0.extend_from_slice(header.as_bytes());
        self.messages.0.extend_from_slice(bytes);
        self.digest = Fingerprint::new(self.digest ^ u64::from(index)).bytes(bytes).finish();
        Ok(())
    }

    pub(super) fn publish_rejection(
        &mut self,
        stream: StreamName,
        bytes: &[u8],
    ) -> Result<(), Rejection> {
        if self.started.is_none() {
            return Ok(());
        }
        check(stream, bytes)?;
        let waiting = self.rejections.0.len();
        if waiting == REJECTION_MESSAGES_MAX
            || self.rejection_bytes.0.len() + bytes.len() > REJECTION_BYTES_MAX
        {
            return Err(Rejection::OUTPUT_FULL);
        }
        let (_, streams) = *self.before.get_or_insert((self.digest, self.counters.count()));
        let exists = self.counters.find(stream).is_some_and(|index| (index as usize) < streams);
        // Each waiting message may need a new stream too.
        if !exists && streams + waiting >= STREAMS_MAX {
            return Err(Rejection::STREAMS_FULL);
        }
        self.rejections.0.push((stream, bytes.len()));
        self.rejection_bytes.0.extend_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn forget_rejections(&mut self) {
        self.rejections.0.clear();
    }

    /// Replaces the current entry's messages by its rejection messages.
    pub(crate) fn roll_back(&mut self) {
        let Some((digest, streams)) = self.before else { return };
        for (header, _) in records(&self.messages.0) {
            self.counters.retreat(header.index.get());
        }
        self.counters.truncate(streams);
        self.digest = digest;
        self.messages.0.clear();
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
        self.clear_entry();
        self.counters.truncate(0);
        self.history.reset(Generation::default());
        self.lineage.clear();
        (self.started, self.digest, self.lineage_hash) = (None, 0, 0);
    }

    pub(crate) fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.reset();
        let [started, digest] = read_words(reader)?;
        require(started > 0, "first entry of the output streams", started)?;
        (self.started, self.digest) = (Some(Sequence(started)), digest);
        self.counters.restore(reader)?;
        self.history.restore(reader, self.counters.count())
    }
}

fn check(stream: StreamName, bytes: &[u8]) -> Result<(), Rejection> {
    if bytes.len() > MESSAGE_BYTES_MAX {
        Err(Rejection::MESSAGE_TOO_LONG)
    } else if stream == StreamName::LOG {
        Err(Rejection::STREAM_RESERVED)
    } else {
        Ok(())
    }
}

fn records(mut bytes: &[u8]) -> impl Iterator<Item = (&Header, &[u8])> {
    core::iter::from_fn(move || {
        let (header, rest) = Header::ref_from_prefix(bytes).ok()?;
        let (message, rest) = rest.split_at(header.length.get() as usize);
        bytes = rest;
        Some((header, message))
    })
}
