//! The memory pool that all client channels share: fixed-size chunks, linked into chains
//! through a separate array.
//!
//! A busy channel gets *large chunks*: runs of adjacent chunks that are taken, read and freed as one.
//! They count against the limits as the chunks that they consist of.
//!
//! # Invariants
//!
//! These keep ten thousand channels within one memory bound, and keep any one from blocking the rest.
//!
//! * A channel that holds nothing gets one chunk as long as any is free outside the reserve.
//! * Otherwise a channel grows to at most a quarter of the free chunks. Channels that never free
//!   theirs (a client that died with replies in flight) thus leave memory for the others.
//! * A reserve for one message of the maximum size is exempt from that limit. One channel at a time
//!   may use it, so that partly received messages cannot deadlock. A silent client loses its channel
//!   if another one waits for the reserve.

use super::lazy_buffer::Room;
use super::loans::{Borrowed, Lent, Loans};
use super::parts::Cursor;
pub use super::parts::Parts;
use quorate_base::limits::LANE_MESSAGE_BYTES_MAX;
use quorate_base::types::Position;

/// No chunk.
const NONE: u32 = u32::MAX;
/// The chunks in a large one, which then has 64 KiB by default.
const LARGE: usize = 32;
/// A chain that needs this many chunks belongs to a busy channel.
const BUSY: usize = 8;
/// Large chunks are never split again. So they have memory of their own: the pool's, divided by this.
const LARGE_SHARE: usize = 16;

/// The pool refused an allocation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct PoolEmpty;

/// A fixed set of chunks with a free list.
#[derive(Clone, Debug)]
pub struct Pool {
    memory: Room,
    /// For each chunk, the next one in its chain or in the free list.
    links: Box<[u32]>,
    /// For each part of a large chunk, the parts from it to the end. It is 0 for an ordinary chunk.
    parts_left: Box<[u8]>,
    pub(super) loans: Loans,
    chunk_bytes: usize,
    /// The base-2 logarithm of `chunk_bytes`.
    chunk_shift: u32,
    free: u32,
    /// The last part of a free large chunk. Its link leads to that of the next.
    free_large: u32,
    /// Chunks from here on were never used.
    untouched: u32,
    /// How many more large chunks may be made from those.
    unmade_large: usize,
    chunk_count: usize,
    free_count: usize,
    /// Chunks kept for the channel that holds the permit.
    reserve: usize,
    /// The channel that may currently use the reserve.
    permit: Option<u32>,
    /// The reserve was refused since the last [`Pool::take_awaited_holder`].
    is_awaited: bool,
}

/// The priority of an allocation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Claim {
    /// Subject to the quota, and may not use the reserve.
    Ordinary,
    /// Completes the first message of channel `.0`. May use the reserve if no other channel does.
    Front(u32),
}

impl Pool {
    /// A pool of about `bytes` in chunks of `chunk_bytes` (a power of two).
    #[must_use]
    pub fn new(bytes: usize, chunk_bytes: usize) -> Self {
        assert!(chunk_bytes.is_power_of_two() && chunk_bytes >= 64);
        // Two extra chunks, because a message may start and end in the middle of one.
        let reserve = LANE_MESSAGE_BYTES_MAX / chunk_bytes + 2;
        let count = (bytes / chunk_bytes).max(2 * reserve);
        let unmade_large = count / LARGE_SHARE / LARGE;
        let all = count + unmade_large * LARGE;
        assert!(all < NONE as usize);
        Self {
            memory: Room::new(all * chunk_bytes),
            links: vec![0; all].into(),
            parts_left: vec![0; all].into(),
            loans: Loans::new(count),
            chunk_bytes,
            chunk_shift: chunk_bytes.trailing_zeros(),
            free: NONE,
            free_large: NONE,
            untouched: 0,
            unmade_large,
            chunk_count: count,
            free_count: count,
            reserve,
            permit: None,
            is_awaited: false,
        }
    }
    /// Number of free chunks, including the reserve.
    #[must_use]
    pub fn free_count(&self) -> usize {
        self.free_count
    }
    #[must_use]
    pub fn chunk_count(&self) -> usize {
        self.chunk_count
    }
    #[must_use]
    #[inline]
    pub fn chunk_bytes(&self) -> usize {
        self.chunk_bytes
    }

    /// Whether at least half of the chunks are free.
    #[inline]
    pub(super) fn is_roomy(&self) -> bool {
        self.free_count >= self.chunk_count / 2
    }

    /// Whether a chain that holds `held` chunks may have `more`.
    fn allows(&self, held: usize, more: usize) -> bool {
        let free = self.free_count.saturating_sub(self.reserve);
        let share = if held == 0 && more == 1 { free } else { free / 4 };
        more <= free && held + more <= share.max(1)
    }
    fn take(&mut self) -> u32 {
        let mut chunk = self.free;
        match self.links.get(chunk as usize) {
            Some(next) => self.free = *next,
            None => chunk = self.make(1),
        }
        self.free_count -= 1;
        chunk
    }
    /// Takes a large chunk for a chain that holds `held` chunks and needs `more`, if the pool can spare
    /// one. Returns its first part.
    #[inline(never)]
    fn take_large(&mut self, held: usize, more: usize) -> Option<u32> {
        if !self.is_roomy() || !self.allows(held, more + LARGE) {
            return None;
        }
        let first = if let Some(next) = self.links.get(self.free_large as usize) {
            core::mem::replace(&mut self.free_large, *next) + 1 - LARGE as u32
        } else {
            self.unmade_large = self.unmade_large.checked_sub(1)?;
            let first = self.make(LARGE);
            for (chunk, left) in (first..).zip((1..=LARGE as u8).rev()) {
                self.parts_left[chunk as usize] = left;
            }
            first
        };
        self.free_count -= LARGE;
        Some(first)
    }
    /// Initialises `count` adjacent chunks, so that they can be read. Returns the first.
    #[cold]
    fn make(&mut self, count: usize) -> u32 {
        let first = self.untouched;
        self.untouched += count as u32;
        self.part_mut(first, 0, count * self.chunk_bytes);
        first
    }
    /// How many adjacent chunks from this one on belong together.
    #[inline(always)]
    fn width(&self, chunk: u32) -> usize {
        usize::from(self.parts_left[chunk as usize].max(1))
    }
    /// The bytes of those chunks.
    #[inline(always)]
    pub(super) fn bytes_from(&self, chunk: u32) -> usize {
        self.width(chunk).wrapping_shl(self.chunk_shift)
    }
    /// The chunk that follows them in their chain.
    #[inline(always)]
    pub(super) fn after(&self, chunk: u32) -> u32 {
        self.links[(chunk as usize).wrapping_add(self.width(chunk)).wrapping_sub(1)]
    }
    /// Frees an ordinary or a large chunk. Returns the next one of its chain, and its own width.
    #[inline(always)]
    fn give_back(&mut self, chunk: u32) -> (u32, usize) {
        let width = self.width(chunk);
        let last = chunk.wrapping_add(width as u32).wrapping_sub(1);
        let free = if width == 1 { &mut self.free } else { &mut self.free_large };
        let older = core::mem::replace(free, last);
        self.free_count += width;
        (core::mem::replace(&mut self.links[last as usize], older), width)
    }
    /// `length` bytes of a chunk from `offset`. The caller keeps the range inside the chunk.
    #[inline(always)]
    pub(super) fn part(&self, chunk: u32, offset: usize, length: usize) -> &[u8] {
        &self.memory[self.start(chunk, offset)..][..length]
    }
    #[inline(always)]
    fn part_mut(&mut self, chunk: u32, offset: usize, length: usize) -> &mut [u8] {
        let start = self.start(chunk, offset);
        self.memory.part(start..start + length)
    }
    #[inline(always)]
    fn start(&self, chunk: u32, offset: usize) -> usize {
        (chunk as usize).wrapping_shl(self.chunk_shift).wrapping_add(offset)
    }
    /// The channel that holds the reserve, if that was refused since the last call.
    #[inline]
    pub(super) fn take_awaited_holder(&mut self) -> Option<u32> {
        if core::mem::take(&mut self.is_awaited) { self.permit } else { None }
    }
    /// Releases the reserve for other channels, if `channel` holds the permit.
    #[inline]
    pub(crate) fn return_permit(&mut self, channel: u32) {
        if self.permit == Some(channel) {
            self.permit = None;
        }
    }
}

/// A linked list of chunks that stores a range of a channel's stream.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Chain {
    /// Position of the first byte of the first chunk.
    base: Position,
    first: u32,
    last: u32,
    count: usize,
    /// Index in the chain and id of the last chunk used. Access is mostly sequential.
    recent: (usize, u32),
    borrowed: Borrowed,
}

impl Chain {
    /// An empty chain at `start`.
    #[inline]
    pub(crate) fn new(start: Position) -> Self {
        Self {
            base: start,
            first: NONE,
            last: NONE,
            count: 0,
            recent: (0, NONE),
            borrowed: Borrowed::NOTHING,
        }
    }
    /// Allocates chunks for all positions below `to`, or none on failure.
    #[inline(always)]
    pub(crate) fn cover(
        &mut self,
        pool: &mut Pool,
        to: Position,
        claim: Claim,
    ) -> Result<(), PoolEmpty> {
        let (needed, held) =
            (to.since(self.base) as usize, self.count.wrapping_shl(pool.chunk_shift));
        if needed <= held {
            return Ok(());
        }
        self.extend(pool, ((needed - held - 1) >> pool.chunk_shift) + 1, claim)
    }
    fn extend(&mut self, pool: &mut Pool, more: usize, claim: Claim) -> Result<(), PoolEmpty> {
        if !pool.allows(self.count, more) {
            let Claim::Front(channel) = claim else { return Err(PoolEmpty) };
            if pool.permit.is_some_and(|holder| holder != channel) || more > pool.free_count {
                pool.is_awaited = true;
                return Err(PoolEmpty);
            }
            pool.permit = Some(channel);
        }
        let needed = self.count + more;
        while self.count < needed {
            let large = if needed >= BUSY {
                pool.take_large(self.count, needed - self.count)
            } else {
                None
            };
            let width = if large.is_some() { LARGE } else { 1 };
            let chunk = large.unwrap_or_else(|| pool.take());
            if self.count == 0 {
                self.first = chunk;
                self.recent = (0, chunk);
            } else {
                pool.links[self.last as usize] = chunk;
            }
            self.last = chunk + (width as u32 - 1);
            self.count += width;
        }
        Ok(())
    }
    /// Copies `bytes` to position `at`. The chain must cover the range.
    #[inline]
    pub(crate) fn write(&mut self, pool: &mut Pool, at: Position, mut bytes: &[u8]) {
        let mut at = at;
        while !bytes.is_empty() {
            let (chunk, offset) = self.find(pool, at);
            let room = pool.bytes_from(chunk) - offset;
            let (now, rest) = bytes.split_at(room.min(bytes.len()));
            pool.part_mut(chunk, offset, now.len()).copy_from_slice(now);
            at = at.plus(now.len() as u64);
            bytes = rest;
        }
    }
    /// As [`Chain::write`], but only refers to `bytes` if they are lent.
    #[inline]
    pub(crate) fn borrow_or_write(
        &mut self,
        pool: &mut Pool,
        channel: u32,
        lent: &Lent<'_>,
        at: Position,
        bytes: &[u8],
    ) {
        if !pool.loans.borrow(&mut self.borrowed, channel, lent, at, bytes) {
            self.write(pool, at, bytes);
        }
    }
    /// Ends all loans, and copies their bytes from position `needed` on into the chunks.
    pub(crate) fn recall(&mut self, pool: &mut Pool, lent: &Lent<'_>, needed: Position) {
        let region = lent.region(self.borrowed.is_in_second_region);
        while let Some(loan) = pool.loans.end_first(&mut self.borrowed, Position(u64::MAX)) {
            let at = loan.from.max(needed);
            self.write(pool, at, loan.bytes(region, at));
        }
    }
    /// The `length` bytes at `at`, to be written, if one chunk holds them all.
    #[inline(always)]
    pub(crate) fn slice_mut<'p>(
        &mut self,
        pool: &'p mut Pool,
        at: Position,
        length: usize,
    ) -> Option<&'p mut [u8]> {
        let (_, chunk, offset) = self.locate(pool, at);
        if length > pool.bytes_from(chunk).wrapping_sub(offset) {
            return None;
        }
        Some(pool.part_mut(chunk, offset, length))
    }
    /// All bytes of `from..to`, piece by piece.
    #[inline(always)]
    pub(crate) fn parts<'p>(
        &self,
        pool: &'p Pool,
        lent: &Lent<'p>,
        from: Position,
        to: Position,
    ) -> Parts<'p> {
        let cursor =
            Cursor { at: from, chunk_at: self.base, chunk: self.first, loan: self.borrowed.first };
        let region = lent.region(self.borrowed.is_in_second_region);
        Parts::new(pool, region, cursor, to.since(from) as usize)
    }
    /// Frees the chunks that are entirely below `position`.
    pub(crate) fn release(&mut self, pool: &mut Pool, position: Position) {
        while pool.loans.end_first(&mut self.borrowed, position).is_some() {}
        while self.count > 0 && self.base.plus(pool.bytes_from(self.first) as u64) <= position {
            let (next, width) = pool.give_back(self.first);
            self.first = next;
            self.base = self.base.plus((width * pool.chunk_bytes) as u64);
            self.count -= width;
            self.recent = match self.recent {
                (index, recent) if index >= width => (index - width, recent),
                _ => (0, self.first),
            };
        }
        if self.count == 0 {
            (self.first, self.last, self.recent) = (NONE, NONE, (0, NONE));
        }
    }
    /// Frees all chunks and restarts at `start`.
    #[inline]
    pub(crate) fn clear(&mut self, pool: &mut Pool, start: Position) {
        while pool.loans.end_first(&mut self.borrowed, Position(u64::MAX)).is_some() {}
        while self.count > 0 {
            let (next, width) = pool.give_back(self.first);
            self.first = next;
            self.count -= width;
        }
        *self = Self::new(start);
    }

    #[inline(always)]
    fn find(&mut self, pool: &Pool, at: Position) -> (u32, usize) {
        let (index, chunk, offset) = self.locate(pool, at);
        self.recent = (index, chunk);
        (chunk, offset)
    }
    /// The index in the chain of the chunk that holds `at`, that chunk, and the offset in it.
    #[inline(always)]
    fn locate(&self, pool: &Pool, at: Position) -> (usize, u32, usize) {
        let offset = at.since(self.base) as usize;
        let index = offset.wrapping_shr(pool.chunk_shift);
        let chunk =
            if index.wrapping_add(1) == self.count { self.last } else { self.walk(pool, index) };
        (index, chunk, offset & pool.chunk_bytes.wrapping_sub(1))
    }
    fn walk(&self, pool: &Pool, index: usize) -> u32 {
        assert!(index < self.count, "the chain has no chunk {index}");
        let (mut at, mut chunk) = if index < self.recent.0 { (0, self.first) } else { self.recent };
        while at + pool.width(chunk) <= index {
            at += pool.width(chunk);
            chunk = pool.after(chunk);
        }
        chunk + (index - at) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pool() -> Pool {
        Pool::new(8 << 20, 2048)
    }

    #[test]
    fn one_lane_gets_at_most_a_quarter_of_what_is_free_and_the_first_chunk_always() {
        let mut pool = pool();
        let free = (pool.free_count() - pool.reserve) as u64;
        let mut greedy = Chain::new(Position(0));
        let quarter = free / 4 * 2048;
        assert_eq!(greedy.cover(&mut pool, Position(quarter + 1), Claim::Ordinary), Err(PoolEmpty));
        assert_eq!(greedy.cover(&mut pool, Position(quarter), Claim::Ordinary), Ok(()));
        let mut chains = Vec::new();
        loop {
            let mut chain = Chain::new(Position(0));
            if chain.cover(&mut pool, Position(2048), Claim::Ordinary).is_err() {
                break;
            }
            chains.push(chain);
        }
        assert_eq!(pool.free_count(), pool.reserve, "only the reserve is left");
        assert_eq!(chains.len() as u64, free - free / 4);
    }

    #[test]
    fn the_reserve_completes_one_message_at_a_time() {
        let mut pool = pool();
        let mut chains = vec![Chain::new(Position(0)); 20_000];
        for chain in &mut chains {
            let _ = chain.cover(&mut pool, Position(1), Claim::Ordinary);
        }
        let end = Position(LANE_MESSAGE_BYTES_MAX as u64);
        assert_eq!(chains[0].cover(&mut pool, end, Claim::Ordinary), Err(PoolEmpty));
        assert_eq!(chains[0].cover(&mut pool, Position(9_000), Claim::Front(0)), Ok(()));
        assert_eq!(chains[1].cover(&mut pool, Position(9_000), Claim::Front(1)), Err(PoolEmpty));
        assert_eq!(chains[0].cover(&mut pool, end, Claim::Front(0)), Ok(()));
        chains[0].clear(&mut pool, Position(0));
        pool.return_permit(0);
        assert_eq!(chains[1].cover(&mut pool, end, Claim::Front(1)), Ok(()));
    }

    #[test]
    fn only_busy_channels_get_large_chunks_and_small_ones_serve_when_those_run_out() {
        let mut pool = pool();
        for _ in 0..2 {
            let mut chains = vec![Chain::new(Position(0)); 10];
            let mut pieces = Vec::new();
            for chain in &mut chains {
                let end = Position(if pieces.is_empty() { 4096 } else { 65_536 });
                chain.cover(&mut pool, end, Claim::Ordinary).unwrap();
                pieces.push(chain.parts(&pool, &Lent::NONE, Position(0), end).count());
            }
            assert_eq!(pieces, [2, 1, 1, 1, 1, 1, 1, 1, 1, 32]);
            for chain in &mut chains {
                chain.clear(&mut pool, Position(0));
            }
            assert_eq!(pool.free_count(), pool.chunk_count());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn a_chain_holds_what_was_written_and_gives_everything_back(
            pieces in prop::collection::vec((0_usize..3, 1_usize..5_000), 1..40),
        ) {
            let mut pool = Pool::new(8 << 20, 256);
            let all = pool.free_count();
            let (mut chain, mut base, mut model) = (Chain::new(Position(0)), 0, Vec::new());
            for (index, (act, bytes)) in pieces.into_iter().enumerate() {
                let end = base + model.len() as u64;
                if act > 0 {
                    let piece = vec![index as u8; bytes];
                    chain.cover(&mut pool, Position(end + bytes as u64), Claim::Ordinary)
                        .expect("room");
                    chain.write(&mut pool, Position(end), &piece);
                    model.extend(piece);
                } else {
                    let gone = bytes.min(model.len());
                    model.drain(..gone);
                    base += gone as u64;
                    chain.release(&mut pool, Position(base));
                }
                let end = base + model.len() as u64;
                let parts = chain.parts(&pool, &Lent::NONE, Position(base), Position(end));
                prop_assert_eq!(parts.len(), model.len());
                let mut copy = vec![0; model.len()];
                parts.copy_to(&mut copy);
                prop_assert_eq!(&copy, &model);
                if !model.is_empty() {
                    let middle = model.len() / 2;
                    let from = Position(base + middle as u64);
                    let slice = chain.parts(&pool, &Lent::NONE, from, Position(end)).front();
                    prop_assert_eq!(slice, &model[middle..middle + slice.len()]);
                }
            }
            chain.clear(&mut pool, Position(0));
            prop_assert_eq!(pool.free_count(), all);
        }
    }
}
