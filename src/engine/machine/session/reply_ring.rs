//! The memory in which a service writes its replies, and from which a leader sends them.
//!
//! Long replies follow each other in the order of the log, each after its [word](reply_word). Clients
//! confirm nearly all of them before the ring comes round again, so they are never copied. The others then
//! move to the arena's chunks. Where a reply lies is local to a node: the limits count its length alone.
//!
//! ```text
//! | newest replies | free for a frame's replies | free for the longest reply | oldest replies |
//!                  head                         limit
//! ```

use core::ops::Range;

use super::replies::SHORT_BYTES;
use quorate_base::frame::run::{LENGTH_BYTES, reply_word};

/// The ring is reused in steps. A lap has this many, beside the room for the longest reply.
const STEPS: usize = 16;
/// The largest step. A lap then keeps about 3 MiB of replies.
const STEP_BYTES_MAX: usize = 256 * 1024;

/// Nearly all owners are 0, so they are searched in blocks of this many.
const BLOCK_OWNERS: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct ReplyRing {
    memory: Box<[u8]>,
    /// For each [`SHORT_BYTES`] of a lap, 1 more than the descriptor of the kept reply that starts there, or 0.
    /// No two long replies start that close together.
    owners: Box<[u32]>,
    head: usize,
    limit: usize,
    step_bytes: usize,
    reply_bytes_max: usize,
    /// Where the word of the last long reply is.
    last_long: usize,
}

impl ReplyRing {
    /// A ring for a table that keeps up to `reply_bytes_total`.
    pub(super) fn new(reply_bytes_total: usize, reply_bytes_max: usize) -> Self {
        let step_bytes = (reply_bytes_total / STEPS / 16)
            .clamp(1024, STEP_BYTES_MAX)
            .next_multiple_of(SHORT_BYTES);
        let mut ring =
            Self { step_bytes, reply_bytes_max, limit: 2 * step_bytes, ..Self::default() };
        let lap_bytes = STEPS * step_bytes + ring.margin_bytes();
        ring.memory = vec![0; lap_bytes + ring.margin_bytes()].into();
        ring.owners = vec![0; lap_bytes / SHORT_BYTES].into();
        ring
    }

    pub(super) fn reply_bytes_max(&self) -> usize {
        self.reply_bytes_max
    }
    #[inline(always)]
    pub(super) fn memory(&self) -> &[u8] {
        &self.memory
    }
    /// The memory up to the end of the newest reply that it keeps.
    #[inline(always)]
    pub(super) fn filled(&self) -> &[u8] {
        &self.memory[..self.head]
    }
    /// Where the service writes the next reply.
    #[inline(always)]
    pub(super) fn next_place(&mut self) -> &mut [u8] {
        &mut self.memory[self.head.wrapping_add(LENGTH_BYTES)..][..self.reply_bytes_max]
    }
    /// The bytes from the start of that place on. There are at least [`SHORT_BYTES`].
    #[inline(always)]
    pub(super) fn written(&self) -> &[u8] {
        &self.memory[self.head.wrapping_add(LENGTH_BYTES)..]
    }
    /// The reply of `length` bytes that was written last.
    #[inline(always)]
    pub(super) fn last_reply(&self, length: usize) -> &[u8] {
        let at = if length <= SHORT_BYTES { self.head } else { self.last_long };
        &self.memory[at.wrapping_add(LENGTH_BYTES)..][..length]
    }

    /// Keeps the long reply that has just been written, and returns the offset of its word. Returns `None` if the
    /// frame's replies have used up their room.
    #[inline(always)]
    pub(super) fn keep(&mut self, descriptor: u32, length: u32, answer: u32) -> Option<u32> {
        let at = self.head;
        let end = at + LENGTH_BYTES + length as usize;
        self.last_long = at;
        if end > self.limit {
            return None;
        }
        self.memory[at..at + LENGTH_BYTES].copy_from_slice(&reply_word(length, answer));
        self.owners[at / SHORT_BYTES] = descriptor + 1;
        self.head = end;
        Some(at as u32)
    }
    /// Lets the next reply overwrite the long one that has just been written. Returns an offset for it
    /// at which no kept reply starts, because that would end beyond the lap.
    pub(super) fn omit(&mut self) -> u32 {
        self.last_long = self.head;
        ((self.owners.len() - 1) * SHORT_BYTES) as u32
    }

    /// Forgets the reply at `offset`. Its bytes stay until their step is reused.
    #[inline(always)]
    pub(super) fn release(&mut self, offset: usize) {
        self.owners[offset / SHORT_BYTES] = 0;
    }
    pub(super) fn release_all(&mut self) {
        // Writing only where needed keeps unused pages from being allocated.
        for block in self.owners.chunks_mut(BLOCK_OWNERS).filter(|block| has_owner(block)) {
            block.fill(0);
        }
    }

    /// Whether the next frame would have less than a step for its replies.
    #[inline(always)]
    pub(super) fn lacks_room(&self) -> bool {
        self.limit.wrapping_sub(self.head) < self.step_bytes
    }
    /// Makes room for a step. Returns the offsets that may be overwritten from now on, and passes `rescue` the
    /// descriptor of each kept reply that starts there, with the ring's memory.
    pub(super) fn advance(&mut self, mut rescue: impl FnMut(u32, &[u8])) -> Range<usize> {
        let lap_bytes = self.owners.len() * SHORT_BYTES;
        let mut start = self.limit + self.margin_bytes();
        self.limit += self.step_bytes;
        if self.limit > lap_bytes {
            start = 0;
            self.head = 0;
            self.limit = 2 * self.step_bytes;
        }
        let end = self.limit + self.margin_bytes();
        let owners =
            &mut self.owners[start.min(lap_bytes) / SHORT_BYTES..end.min(lap_bytes) / SHORT_BYTES];
        for block in owners.chunks_mut(BLOCK_OWNERS).filter(|block| has_owner(block)) {
            for descriptor in
                block.iter_mut().filter_map(|owner| core::mem::take(owner).checked_sub(1))
            {
                rescue(descriptor, &self.memory);
            }
        }
        start..end
    }

    /// How far beyond the head a service may write.
    fn margin_bytes(&self) -> usize {
        (LENGTH_BYTES + self.reply_bytes_max.max(SHORT_BYTES)).next_multiple_of(SHORT_BYTES)
    }
}

fn has_owner(block: &[u32]) -> bool {
    *block != [0; BLOCK_OWNERS][..block.len()]
}
