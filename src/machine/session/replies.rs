//! Kept replies: a descriptor for each, which holds a short reply itself, and a shared arena for longer ones.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::service::Rejection;
use crate::service::hash::{Fingerprint, mix};
use quorate_base::limits::REPLY_CHUNK_BYTES;
use quorate_base::types::Sequence;

/// No chunk.
const NONE: u32 = u32::MAX;
/// The longest reply that its descriptor holds. It still counts as a chunk.
pub const SHORT_BYTES: usize = 32;
/// From feature level 4, a reply of this length or more is hashed in four lanes.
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
        let mut rest = target.get_mut(..self.length)?;
        for chunk in self.chunks.clone() {
            let (front, behind) = rest.split_at_mut(chunk.len());
            front.copy_from_slice(chunk);
            rest = behind;
        }
        Some(self.length)
    }
}

/// The bytes of a reply in pieces: each but the last is a whole chunk.
#[derive(Clone, Debug)]
pub struct Chunks<'a> {
    arena: &'a Arena,
    short: Option<&'a [u8]>,
    next: u32,
    left: usize,
}

impl<'a> Iterator for Chunks<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        if self.left == 0 {
            return None;
        }
        if self.short.is_some() {
            self.left = 0;
            return self.short;
        }
        let length = self.left.min(REPLY_CHUNK_BYTES);
        let chunk = &self.arena.memory[self.next as usize].0[..length];
        self.next = self.arena.links[self.next as usize];
        self.left -= length;
        Some(chunk)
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

    /// The last chunk of a reply that is not short.
    #[inline(always)]
    fn last(&self) -> u32 {
        u32::from_le_bytes(self.short.as_chunks().0[0])
    }

    #[inline(always)]
    fn set_last(&mut self, chunk: u32) {
        self.short.as_chunks_mut().0[0] = chunk.to_le_bytes();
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

/// It fills one cache line.
#[derive(Clone, Debug)]
#[repr(align(64))]
struct Chunk([u8; REPLY_CHUNK_BYTES]);

/// Chunks for the bytes of all replies. Which chunk holds what is of no consequence: only how many are free is.
#[derive(Debug)]
pub(super) struct Arena {
    /// One chunk after the other. Both vectors are allocated in full, but a chunk is initialised only
    /// at its first use: each snapshot creates two arenas, and clearing them would be wasted work.
    memory: Vec<Chunk>,
    links: Vec<u32>,
    /// Released chunks, the last released first: still in the cache.
    released: u32,
    /// Chunks from here on were never used.
    untouched: u32,
    /// The most chunks that replies may be charged for.
    limit: usize,
    /// Chunks that no reply is charged for. Whoever keeps a reply deducts them.
    pub(super) free: usize,
    /// Counts the replies that were stored in chunks. It wraps.
    pub(super) long_replies: u32,
    /// Whether replies get the cheaper digests of feature level 4.
    pub(super) level_4: bool,
}

/// A derived copy would lose the spare capacity, which is the arena's room.
impl Clone for Arena {
    fn clone(&self) -> Self {
        let Self { mut memory, mut links, .. } =
            Self::new(self.links.capacity() * REPLY_CHUNK_BYTES);
        memory.extend_from_slice(&self.memory);
        links.extend_from_slice(&self.links);
        Self { memory, links, ..*self }
    }
}

impl Arena {
    pub(super) fn new(bytes: usize) -> Self {
        let count = bytes / REPLY_CHUNK_BYTES;
        assert!(count < NONE as usize, "chunks are numbered with 32 bits");
        Self {
            memory: Vec::with_capacity(count),
            links: Vec::with_capacity(count),
            released: NONE,
            untouched: 0,
            limit: count,
            free: count,
            long_replies: 0,
            level_4: false,
        }
    }
    /// Frees all chunks.
    pub(super) fn clear(&mut self) {
        (self.released, self.untouched, self.free) = (NONE, 0, self.limit);
    }
    /// Sets how much of the memory replies may use. It must hold those that are kept.
    pub(super) fn set_limit(&mut self, bytes: usize) {
        let limit = bytes / REPLY_CHUNK_BYTES;
        assert!(limit <= self.links.capacity(), "a limit stays within the room");
        (self.free, self.limit) = (limit - self.charged(), limit);
    }
    /// The chunks that replies are charged for.
    pub(super) fn charged(&self) -> usize {
        self.limit - self.free
    }
    /// Stores the first `kept.length` bytes of `buffer` as the reply to `command`, and sets and returns
    /// its digest.
    #[inline(always)]
    pub(super) fn keep(&mut self, kept: &mut Kept, command: u64, buffer: &[u8]) -> u64 {
        if self.level_4
            && kept.is_short()
            && let Some(front) = buffer.first_chunk()
        {
            let digest = kept.short_digest(command, front);
            (kept.digest, kept.short) = (digest, *front);
            digest
        } else {
            self.keep_any(kept, command, &buffer[..kept.length as usize]);
            kept.digest
        }
    }
    #[inline(never)]
    fn keep_any(&mut self, kept: &mut Kept, command: u64, bytes: &[u8]) {
        match kept.short.get_mut(..bytes.len()) {
            Some(short) => short.copy_from_slice(bytes),
            None => self.keep_long(kept, bytes),
        }
        kept.digest = self.digest(kept, command, bytes);
    }
    /// The digest of a stored reply, of which `bytes` is a copy.
    #[inline(always)]
    pub(super) fn digest(&self, kept: &Kept, command: u64, bytes: &[u8]) -> u64 {
        let start = || Fingerprint::new(command).pair(kept.sequence, kept.answer.into());
        match (self.level_4, bytes.len()) {
            (true, ..=SHORT_BYTES) => kept.short_digest(command, &kept.short),
            (true, LONG_BYTES..) => start().long_bytes(bytes).finish(),
            _ => start().bytes(bytes).finish(),
        }
    }
    #[inline(never)]
    fn keep_long(&mut self, kept: &mut Kept, bytes: &[u8]) {
        self.long_replies = self.long_replies.wrapping_add(1);
        // Apart from the rest, whole chunks are copied without a call.
        let (whole, rest) = bytes.as_chunks::<REPLY_CHUNK_BYTES>();
        if self.released == NONE {
            self.released = self.take_untouched();
        }
        // The reply takes the front of the list, whose links it can keep.
        let mut last = self.released;
        kept.first = last;
        for (index, piece) in whole.iter().enumerate() {
            if index > 0 {
                last = self.follow(last);
            }
            self.memory[last as usize].0 = *piece;
        }
        if !rest.is_empty() {
            if !whole.is_empty() {
                last = self.follow(last);
            }
            self.memory[last as usize].0[..rest.len()].copy_from_slice(rest);
        }
        kept.set_last(last);
        self.released = self.links[last as usize];
    }
    /// The next chunk of the released ones. An untouched one extends their list.
    #[inline(always)]
    fn follow(&mut self, chunk: u32) -> u32 {
        if self.links[chunk as usize] == NONE {
            self.links[chunk as usize] = self.take_untouched();
        }
        self.links[chunk as usize]
    }
    /// Frees replies. Returns their chunks and the sum of their digests.
    #[inline(always)]
    pub(super) fn release(&mut self, replies: &[Kept]) -> (usize, u64) {
        let (mut chunks, mut digests) = (0_usize, 0_u64);
        // Backwards, so that later replies get the chunks in this order, which the processor prefetches.
        for kept in replies.iter().rev() {
            (chunks, digests) =
                (chunks.wrapping_add(kept.chunks()), digests.wrapping_add(kept.digest));
            if !kept.is_short() {
                self.links[kept.last() as usize] = self.released;
                self.released = kept.first;
            }
        }
        self.free = self.free.wrapping_add(chunks);
        (chunks, digests)
    }
    /// The bytes of a kept reply.
    pub(super) fn bytes<'a>(&'a self, kept: &'a Kept) -> Chunks<'a> {
        let left = kept.length as usize;
        Chunks { arena: self, short: kept.short.get(..left), next: kept.first, left }
    }
    /// Copies a reply to the start of `target`, which must hold it.
    #[inline(never)]
    pub(super) fn copy(&self, kept: &Kept, target: &mut [u8]) {
        let target = &mut target[..kept.length as usize];
        if let Some(short) = kept.short.get(..target.len()) {
            return target.copy_from_slice(short);
        }
        let ((whole, rest), mut chunk) = (target.as_chunks_mut(), kept.first as usize);
        for piece in whole {
            (*piece, chunk) = (self.memory[chunk].0, self.links[chunk] as usize);
        }
        if !rest.is_empty() {
            rest.copy_from_slice(&self.memory[chunk].0[..rest.len()]);
        }
    }

    /// Does not allocate, because replies are charged against a limit within the capacity.
    #[cold]
    #[inline(never)]
    fn take_untouched(&mut self) -> u32 {
        if self.untouched as usize == self.links.len() {
            self.memory.push(Chunk([0; REPLY_CHUNK_BYTES]));
            self.links.push(NONE);
        }
        self.links[self.untouched as usize] = NONE;
        self.untouched += 1;
        self.untouched - 1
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
    fn only_used_chunks_are_initialised_and_the_memory_never_moves() {
        let mut arena = Arena::new(64 * 8);
        let start = (arena.memory.as_ptr(), arena.links.as_ptr());
        keep(&mut arena, &[1; 100]);
        assert_eq!(arena.memory.len(), 2);
        arena.clear();
        let full = keep(&mut arena, &[2; 512]);
        assert_eq!(joined(&arena, &full), [2; 512]);
        assert_eq!((arena.memory.as_ptr(), arena.links.as_ptr()), start);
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
