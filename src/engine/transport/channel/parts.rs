//! Reads a range of a channel's buffer in place, whether its bytes are in chunks or borrowed.

use core::ops::Range;

use super::pool::Pool;
use quorate_base::types::Position;

/// The bytes of a message, piece by piece, in order.
#[derive(Clone, Debug)]
pub struct Parts<'p> {
    pool: &'p Pool,
    /// The first piece. It is empty only if `later` is 0.
    front: &'p [u8],
    /// The region that the buffer's loans refer to.
    region: &'p [u8],
    /// Where the next piece starts.
    cursor: Cursor,
    /// Bytes in the following pieces.
    later: usize,
}

/// A position in a buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor {
    pub(super) at: Position,
    /// A chunk at or before `at`, and the position of its first byte. It catches up only when bytes are read from a chunk.
    pub(super) chunk: u32,
    pub(super) chunk_at: Position,
    /// No loan before this one reaches beyond `at`.
    pub(super) loan: u32,
}

impl Cursor {
    /// Moves past the next piece of at most `length` bytes, and returns it.
    #[inline(always)]
    fn next_piece<'p>(&mut self, pool: &'p Pool, region: &'p [u8], mut length: usize) -> &'p [u8] {
        while let Some(loan) = pool.loans.get(self.loan) {
            if self.at < loan.from {
                length = length.min(loan.from.since(self.at) as usize);
                break;
            }
            if self.at < loan.to {
                let bytes = loan.bytes(region, self.at);
                return self.pass(&bytes[..length.min(bytes.len())]);
            }
            self.loan = loan.next;
        }
        let mut chunk_bytes = pool.bytes_from(self.chunk);
        let mut offset = self.at.since(self.chunk_at) as usize;
        while offset >= chunk_bytes {
            self.chunk = pool.after(self.chunk);
            self.chunk_at = self.chunk_at.plus(chunk_bytes as u64);
            offset -= chunk_bytes;
            chunk_bytes = pool.bytes_from(self.chunk);
        }
        self.pass(pool.part(self.chunk, offset, length.min(chunk_bytes - offset)))
    }
    #[inline(always)]
    fn pass<'p>(&mut self, piece: &'p [u8]) -> &'p [u8] {
        self.at.0 = self.at.0.wrapping_add(piece.len() as u64);
        piece
    }
}

impl<'p> Parts<'p> {
    /// The `length` bytes from `cursor` on.
    #[inline(always)]
    pub(super) fn new(pool: &'p Pool, region: &'p [u8], mut cursor: Cursor, length: usize) -> Self {
        let front = if length == 0 { &[] } else { cursor.next_piece(pool, region, length) };
        Self { pool, front, region, cursor, later: length.wrapping_sub(front.len()) }
    }
    /// The first piece.
    #[inline(always)]
    #[must_use]
    pub fn front(&self) -> &'p [u8] {
        self.front
    }
    /// The first `length` bytes, which must not exceed the remaining length.
    #[inline(always)]
    #[must_use]
    pub fn truncated(&self, length: usize) -> Self {
        let front = &self.front[..length.min(self.front.len())];
        Self { front, later: length - front.len(), ..*self }
    }
    /// Bytes left.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.front.len().wrapping_add(self.later)
    }
    /// Whether none are left.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.front.is_empty()
    }
    /// The remaining bytes as one slice, if they are in one piece.
    #[inline]
    #[must_use]
    pub fn contiguous(&self) -> Option<&'p [u8]> {
        (self.later == 0).then_some(self.front)
    }
    /// Copies the remaining bytes to the start of `buffer`, which must be large enough.
    #[inline(always)]
    pub fn copy_to(self, buffer: &mut [u8]) {
        let (front, rest) = buffer.split_at_mut(self.front.len());
        front.copy_from_slice(self.front);
        if self.later > 0 {
            copy_from(self.pool, self.region, self.cursor, &mut rest[..self.later]);
        }
    }
    /// A copy of the first `N` bytes, or `None` if there are fewer.
    #[inline(always)]
    pub(crate) fn first_bytes<const N: usize>(&self) -> Option<[u8; N]> {
        // The branches yield a reference. A value would pass through the stack at an odd offset, and
        // reading it back from there stalls the processor.
        let gathered: [u8; N];
        let bytes: &[u8; N] = match self.front.first_chunk() {
            Some(bytes) => bytes,
            None if self.later == 0 => return None,
            None => {
                gathered = self.clone().gather()?;
                &gathered
            }
        };
        Some(*bytes)
    }
    #[cold]
    fn gather<const N: usize>(self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.split_across(N, 0..N)?.0.copy_to(&mut bytes);
        Some(bytes)
    }
    /// Removes the first `length` bytes and returns the range `part` of them; `None` if there are fewer.
    #[inline(always)]
    pub(crate) fn split_front(&mut self, length: usize, part: Range<usize>) -> Option<Self> {
        if length < self.front.len() || (length == self.front.len() && self.later == 0) {
            let (taken, rest) = self.front.split_at(length);
            self.front = rest;
            return Some(Self { front: &taken[part], later: 0, ..*self });
        }
        let (part, rest) = self.clone().split_across(length, part)?;
        *self = rest;
        Some(part)
    }
    /// Returns the range `part`, and the bytes after the first `length`.
    #[inline(never)]
    fn split_across(mut self, length: usize, part: Range<usize>) -> Option<(Self, Self)> {
        if length > self.len() {
            return None;
        }
        self.advance(part.start);
        let taken = self.truncated(part.len());
        self.advance(length - part.start);
        Some((taken, self))
    }
    /// Skips `length` bytes, which must not exceed the remaining length.
    pub(super) fn advance(&mut self, mut length: usize) {
        while length >= self.front.len() && self.later > 0 {
            length -= self.front.len();
            self.front = self.cursor.next_piece(self.pool, self.region, self.later);
            self.later -= self.front.len();
        }
        self.front = &self.front[length..];
    }
}

/// Fills `buffer` with the bytes from `cursor` on.
fn copy_from(pool: &Pool, region: &[u8], mut cursor: Cursor, mut buffer: &mut [u8]) {
    while !buffer.is_empty() {
        let piece = cursor.next_piece(pool, region, buffer.len());
        let (here, rest) = buffer.split_at_mut(piece.len());
        here.copy_from_slice(piece);
        buffer = rest;
    }
}

impl<'p> Iterator for Parts<'p> {
    type Item = &'p [u8];

    fn next(&mut self) -> Option<&'p [u8]> {
        let part = Some(self.front).filter(|front| !front.is_empty())?;
        self.advance(part.len());
        Some(part)
    }
}
