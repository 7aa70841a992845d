//! The bytes of one message, on the stack unless it is large.

use core::fmt;
use core::ops::{Deref, DerefMut};

/// Ordinary messages fit.
const INLINE_BYTES: usize = 512;

/// A message is built from dozens of short parts. Appending one to a `SmallVec` takes two calls of
/// the C library, which was most of the cost of a report.
#[derive(Clone)]
pub struct Buffer {
    /// The bytes in `inline`, or `usize::MAX` once all are in `heap`.
    length: usize,
    heap: Vec<u8>,
    inline: [u8; INLINE_BYTES],
}

impl Buffer {
    #[inline]
    pub(super) fn new() -> Self {
        Self { length: 0, heap: Vec::new(), inline: [0; INLINE_BYTES] }
    }

    #[inline(always)]
    pub(super) fn extend_from_slice(&mut self, bytes: &[u8]) {
        let room = self.inline.get_mut(self.length..).and_then(|room| room.get_mut(..bytes.len()));
        if let Some(room) = room {
            room.copy_from_slice(bytes);
            self.length = self.length.wrapping_add(bytes.len());
        } else {
            self.extend_heap(bytes);
        }
    }

    /// Appends the first `length` bytes. A copy of a fixed size needs no call.
    #[inline(always)]
    pub(super) fn extend_from_front<const N: usize>(&mut self, bytes: &[u8; N], length: usize) {
        if let Some(room) = self.inline.get_mut(self.length..).and_then(<[u8]>::first_chunk_mut) {
            *room = *bytes;
            self.length = self.length.wrapping_add(length.min(N));
        } else {
            self.extend_from_slice(&bytes[..length]);
        }
    }

    #[cold]
    fn extend_heap(&mut self, bytes: &[u8]) {
        if let Some(earlier) = self.inline.get(..self.length) {
            self.heap.reserve(2 * INLINE_BYTES + bytes.len());
            self.heap.extend_from_slice(earlier);
            self.length = usize::MAX;
        }
        self.heap.extend_from_slice(bytes);
    }

    #[inline]
    pub(super) fn truncate(&mut self, length: usize) {
        if self.length == usize::MAX {
            self.heap.truncate(length);
        } else {
            self.length = self.length.min(length);
        }
    }
}

impl Default for Buffer {
    fn default() -> Self {
        Self::new()
    }
}

impl Deref for Buffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.inline.get(..self.length).unwrap_or(&self.heap)
    }
}

impl DerefMut for Buffer {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        self.inline.get_mut(..self.length).unwrap_or(&mut self.heap)
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_acts_as_a_vector_on_both_sides_of_its_inline_size() {
        for step in [1, 7, 256, INLINE_BYTES, INLINE_BYTES + 1] {
            let (mut buffer, mut expected) = (Buffer::new(), Vec::new());
            for round in 0..=3 * INLINE_BYTES / step {
                let part = vec![round as u8; step];
                buffer.extend_from_slice(&part);
                expected.extend_from_slice(&part);
                if round % 3 == 1 {
                    buffer.truncate(expected.len() - 1);
                    expected.pop();
                }
                assert_eq!(*buffer, *expected);
            }
            buffer.truncate(2);
            buffer[1] = b'x';
            buffer.extend_from_slice(b"y");
            assert_eq!(*buffer, [expected[0], b'x', b'y']);
        }
    }
}
