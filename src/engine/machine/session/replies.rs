//! Kept replies: a descriptor for each, which holds a short reply itself, and a shared arena for longer ones.
//! A long reply starts in the arena's [ring](super::reply_ring), and moves to its chunks if it stays for long.

use core::ops::Range;

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use super::chunk_store::ChunkStore;
use super::digest::fast_digest;
use super::pages::Pages;
use super::reply_ring::ReplyRing;
use crate::service::Rejection;
use crate::service::hash::{Fingerprint, mix};
use quorate_base::frame::levels::Capability;
use quorate_base::frame::run::LENGTH_BYTES;
use quorate_base::limits::REPLY_CHUNK_BYTES;
use quorate_base::types::Sequence;

/// The longest reply that its descriptor holds. It still counts as a chunk.
pub const SHORT_BYTES: usize = 32;
/// Set in `Kept::first` if the rest of it is an offset in the ring.
const IN_RING: u32 = 1 << 31;
/// At feature levels 4 to 6, a reply of this length or more is hashed in four lanes.
const LONG_BYTES: usize = 256;

/// What became of a command.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Answer {
    /// It took effect.
    Applied,
    /// The service, or the engine for it, said no: it left no trace.
    Rejected(Rejection),
}

impl Answer {
    /// One number for it: 0 for applied, else the rejection's code with bit 16 set.
    #[must_use]
    pub const fn to_u32(self) -> u32 {
        match self {
            Self::Applied => 0,
            Self::Rejected(Rejection(code)) => 0x1_0000 | code as u32,
        }
    }
    /// The inverse of [`Answer::to_u32`].
    #[must_use]
    pub const fn from_u32(number: u32) -> Option<Self> {
        match number {
            0 => Some(Self::Applied),
            0x1_0000..=0x1_FFFF => Some(Self::Rejected(Rejection(number as u16))),
            _ => None,
        }
    }
}

/// A kept reply, as the table hands it out.
#[derive(Clone, Debug)]
pub struct StoredReply<'a> {
    /// What became of the command.
    pub answer: Answer,
    /// The command's place in the log.
    pub sequence: Sequence,
    /// Bytes of the reply.
    pub length: usize,
    /// The bytes, piece by piece.
    pub chunks: Chunks<'a>,
}

impl StoredReply<'_> {
    /// Copies the reply to the start of `target`; returns its length, or `None` when `target` is too small.
    pub fn copy_to(&self, target: &mut [u8]) -> Option<usize> {
        self.chunks.clone().copy_to(target.get_mut(..self.length)?);
        Some(self.length)
    }
}

/// The bytes of a reply in pieces: each but the last is a whole chunk.
#[derive(Clone, Debug)]
pub struct Chunks<'a> {
    store: &'a ChunkStore,
    /// The reply, unless it is in chunks.
    whole: Option<&'a [u8]>,
    next: u32,
    left: usize,
}

impl Chunks<'_> {
    fn copy_to(self, mut target: &mut [u8]) {
        for piece in self {
            let (front, rest) = target.split_at_mut(piece.len());
            front.copy_from_slice(piece);
            target = rest;
        }
    }
}

impl<'a> Iterator for Chunks<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        if self.left == 0 {
            return None;
        }
        if self.whole.is_some() {
            self.left = 0;
            return self.whole;
        }
        let length = self.left.min(REPLY_CHUNK_BYTES);
        let (chunk, next) = self.store.get(self.next);
        self.next = next;
        self.left -= length;
        Some(&chunk[..length])
    }
}

/// Descriptor of a kept reply.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub struct Kept {
    pub sequence: u64,
    pub(super) digest: u64,
    pub length: u32,
    /// See [`Answer::to_u32`].
    pub answer: u32,
    /// See [`command_digest`](super::command_digest).
    pub(super) command: u32,
    /// The first chunk of a long reply, or its offset with [`IN_RING`].
    first: u32,
    /// Starts with the reply if that [is short](Self::is_short), and otherwise with its last chunk's number.
    pub short: [u8; SHORT_BYTES],
}

impl Kept {
    #[inline(always)]
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.length as usize <= SHORT_BYTES
    }

    /// Where a reply that is not short lies in [`Sessions::reply_ring`](super::Sessions::reply_ring), with its word.
    #[inline(always)]
    #[must_use]
    pub fn in_ring(&self) -> Option<Range<usize>> {
        let start = self.first.checked_sub(IN_RING)? as usize;
        Some(start..start + LENGTH_BYTES + self.length as usize)
    }
    /// The last chunk of a reply that is in chunks.
    #[inline(always)]
    fn last(&self) -> u32 {
        u32::from_le_bytes(self.short.as_chunks().0[0])
    }

    /// Copies the bytes of this long reply into chunks.
    fn store_in(&mut self, store: &mut ChunkStore, bytes: &[u8]) {
        let (first, last) = store.put(bytes);
        self.first = first;
        self.short.as_chunks_mut().0[0] = last.to_le_bytes();
    }

    /// The digest of a short reply that starts `bytes`. The bytes after it do not count.
    #[inline(always)]
    fn short_digest(&self, command: u64, bytes: &[u8; SHORT_BYTES]) -> u64 {
        /// Keeps a reply that repeats its sequence number from cancelling it.
        const SPREAD: u64 = 0x2545_F491;
        static MASKS: [[u8; SHORT_BYTES]; 2] = [[u8::MAX; SHORT_BYTES], [0; SHORT_BYTES]];
        let length = self.length as usize;
        let mask = &MASKS.as_flattened()[SHORT_BYTES - length..][..SHORT_BYTES];
        let word = |at: usize| {
            u64::from_le_bytes(bytes.as_chunks().0[at]) & u64::from_le_bytes(mask.as_chunks().0[at])
        };
        let shape = u64::from(self.length) << 58 | u64::from(self.answer) << 41;
        let half = mix(self.sequence.wrapping_mul(SPREAD) ^ word(0), command ^ shape ^ word(1));
        if length > SHORT_BYTES / 2 { mix(half ^ word(2), word(3)) } else { half }
    }

    /// Chunks it takes.
    #[inline(always)]
    pub(super) fn chunks(&self) -> usize {
        chunks_of(self.length as usize)
    }
}

/// Chunks that a reply of `length` bytes takes: none if it is empty.
pub(super) const fn chunks_of(length: usize) -> usize {
    length.wrapping_add(REPLY_CHUNK_BYTES - 1) / REPLY_CHUNK_BYTES
}

/// The bytes of all long replies. Where they lie is of no consequence: only how many chunks they are charged for is.
#[derive(Clone, Debug)]
pub(super) struct Arena {
    pub(super) ring: ReplyRing,
    /// It has room for every reply, so one can always leave the ring.
    store: ChunkStore,
    /// The most chunks that replies may be charged for.
    limit: usize,
    /// Chunks that no reply is charged for. Whoever keeps a reply deducts them.
    pub(super) free: usize,
    /// Counts the replies that were not short. It wraps.
    pub(super) long_replies: u32,
    /// The feature level, which selects the digests.
    pub(super) level: u64,
}

impl Arena {
    /// An arena without a ring.
    pub(super) fn new(bytes: usize) -> Self {
        let count = bytes / REPLY_CHUNK_BYTES;
        assert!(count < IN_RING as usize, "chunks are numbered with 31 bits");
        Self {
            ring: ReplyRing::default(),
            store: ChunkStore::new(count),
            limit: count,
            free: count,
            long_replies: 0,
            level: 0,
        }
    }
    /// Frees all replies.
    pub(super) fn clear(&mut self) {
        self.ring.release_all();
        self.store.clear();
        self.free = self.limit;
    }
    /// Sets how much of the memory replies may use. It must hold those that are kept.
    pub(super) fn set_limit(&mut self, bytes: usize) {
        let limit = bytes / REPLY_CHUNK_BYTES;
        assert!(limit <= self.store.capacity(), "a limit stays within the room");
        (self.free, self.limit) = (limit - self.charged(), limit);
    }
    /// The chunks that replies are charged for.
    pub(super) fn charged(&self) -> usize {
        self.limit - self.free
    }
    /// Keeps the reply to `command` that the service has written in the ring, and sets and returns its digest.
    /// `descriptor` is the number of `kept`. The bytes of long replies through `omitted` are not kept.
    #[inline(always)]
    pub(super) fn keep_written(
        &mut self,
        kept: &mut Kept,
        descriptor: u32,
        command: u64,
        omitted: u64,
    ) -> u64 {
        if Capability::WordDigests.is_enabled_at(self.level)
            && kept.is_short()
            && let Some(front) = self.ring.written().first_chunk()
        {
            let digest = kept.short_digest(command, front);
            kept.digest = digest;
            kept.short = *front;
            digest
        } else {
            self.keep_any(kept, descriptor, command, omitted);
            kept.digest
        }
    }
    #[inline(never)]
    fn keep_any(&mut self, kept: &mut Kept, descriptor: u32, command: u64, omitted: u64) {
        let length = kept.length as usize;
        if kept.is_short() {
            kept.short.copy_from_slice(&self.ring.written()[..SHORT_BYTES]);
        }
        kept.digest = self.digest(kept, command, &self.ring.written()[..length]);
        if !kept.is_short() {
            self.long_replies = self.long_replies.wrapping_add(1);
            if command <= omitted {
                kept.first = IN_RING | self.ring.omit();
                return;
            }
            match self.ring.keep(descriptor, kept.length, kept.answer) {
                Some(offset) => kept.first = IN_RING | offset,
                None => kept.store_in(&mut self.store, &self.ring.written()[..length]),
            }
        }
    }
    /// As [`Arena::keep_written`], for a reply from elsewhere, such as a snapshot.
    pub(super) fn keep(&mut self, kept: &mut Kept, command: u64, bytes: &[u8]) -> u64 {
        self.store_copy(kept, bytes);
        kept.digest = self.digest(kept, command, bytes);
        kept.digest
    }
    /// Stores the bytes of a reply from elsewhere, and leaves its digest as it is.
    pub(super) fn store_copy(&mut self, kept: &mut Kept, bytes: &[u8]) {
        if let Some(short) = kept.short.get_mut(..bytes.len()) {
            short.copy_from_slice(bytes);
        } else {
            self.long_replies = self.long_replies.wrapping_add(1);
            kept.store_in(&mut self.store, bytes);
        }
    }
    /// The digest of a stored reply, of which `bytes` is a copy.
    #[inline(always)]
    pub(super) fn digest(&self, kept: &Kept, command: u64, bytes: &[u8]) -> u64 {
        let start = || Fingerprint::new(command).pair(kept.sequence, kept.answer.into());
        let has_words = Capability::WordDigests.is_enabled_at(self.level);
        if has_words && bytes.len() <= SHORT_BYTES {
            kept.short_digest(command, &kept.short)
        } else if Capability::FastDigests.is_enabled_at(self.level) {
            start().word(fast_digest(bytes)).finish()
        } else if has_words && bytes.len() >= LONG_BYTES {
            start().long_bytes(bytes).finish()
        } else {
            start().bytes(bytes).finish()
        }
    }
    /// See [`ReplyRing::advance`].
    #[cold]
    pub(super) fn advance_ring(&mut self, pages: &mut Pages) -> Range<usize> {
        self.ring.advance(|descriptor, ring| {
            let kept = pages.numbered(descriptor);
            let place = kept.in_ring().expect("a released reply has no owner");
            kept.store_in(&mut self.store, &ring[place][LENGTH_BYTES..]);
        })
    }
    /// Frees replies. Returns their chunks and the sum of their digests.
    #[inline(always)]
    pub(super) fn release(&mut self, replies: &[Kept]) -> (usize, u64) {
        let mut chunks = 0_usize;
        let mut digests = 0_u64;
        // Backwards, so that later replies get the chunks in this order, which the processor prefetches.
        for kept in replies.iter().rev() {
            chunks = chunks.wrapping_add(kept.chunks());
            digests = digests.wrapping_add(kept.digest);
            if !kept.is_short() {
                match kept.in_ring() {
                    Some(place) => self.ring.release(place.start),
                    None => self.store.release(kept.first, kept.last()),
                }
            }
        }
        self.free = self.free.wrapping_add(chunks);
        (chunks, digests)
    }
    /// The bytes of a kept reply.
    pub(super) fn bytes<'a>(&'a self, kept: &'a Kept) -> Chunks<'a> {
        let left = kept.length as usize;
        let in_ring = || Some(&self.ring.memory()[kept.in_ring()?][LENGTH_BYTES..]);
        Chunks {
            store: &self.store,
            whole: kept.short.get(..left).or_else(in_ring),
            next: kept.first,
            left,
        }
    }
    /// Copies a reply to the start of `target`, which must hold it.
    #[inline(never)]
    pub(super) fn copy(&self, kept: &Kept, target: &mut [u8]) {
        self.bytes(kept).copy_to(target);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keep(arena: &mut Arena, bytes: &[u8]) -> Kept {
        let mut kept = Kept { length: bytes.len() as u32, ..Kept::default() };
        arena.keep(&mut kept, 1, bytes);
        arena.free -= kept.chunks();
        kept
    }

    fn joined(arena: &Arena, kept: &Kept) -> Vec<u8> {
        arena.bytes(kept).flatten().copied().collect()
    }

    #[test]
    fn replies_of_all_lengths_come_back_and_their_space_too() {
        let mut arena = Arena::new(64 * 100);
        for length in [0, 1, 32, 33, 63, 64, 65, 128, 6399, 6400] {
            let bytes: Vec<u8> = (0..length).map(|n| n as u8).collect();
            let kept = keep(&mut arena, &bytes);
            assert_eq!(joined(&arena, &kept), bytes);
            let mut copy = vec![0; length];
            arena.copy(&kept, &mut copy);
            assert_eq!(copy, bytes);
            assert_eq!(arena.free, 100 - chunks_of(length));
            arena.release(&[kept]);
            assert_eq!(arena.free, 100);
        }
    }

    #[test]
    fn copy_has_the_replies_and_the_room_of_the_original() {
        let mut arena = Arena::new(64 * 8);
        let kept = keep(&mut arena, &[1; 100]);
        let mut copy = arena.clone();
        copy.set_limit(64 * 8);
        assert_eq!((joined(&copy, &kept), copy.free), (vec![1; 100], arena.free));
    }

    #[test]
    fn released_chunks_are_mixed_without_mixing_bytes() {
        let mut arena = Arena::new(64 * 8);
        let kept: Vec<Kept> = (1..=4).map(|n| keep(&mut arena, &[n; 100])).collect();
        arena.release(&[kept[2]]);
        arena.release(&[kept[0]]);
        let long = keep(&mut arena, &[9; 256]);
        assert_eq!(joined(&arena, &long), [9; 256]);
        assert_eq!(joined(&arena, &kept[1]), [2; 100]);
        assert_eq!(joined(&arena, &kept[3]), [4; 100]);
        assert_eq!(arena.free, 0);
    }

    #[test]
    fn answers_round_trip() {
        for answer in
            [Answer::Applied, Answer::Rejected(Rejection(0)), Answer::Rejected(Rejection(u16::MAX))]
        {
            assert_eq!(Answer::from_u32(answer.to_u32()), Some(answer));
        }
        assert_eq!(Answer::from_u32(1), None);
        assert_eq!(Answer::from_u32(0x2_0000), None);
    }
}
