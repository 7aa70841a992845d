//! Bytes whose memory is allocated at the start, and cleared only as far as it comes to be used.
//!
//! Most of a buffer for the largest message never is. Clearing all of them was half of what a short simulated world cost.

use core::ops::{Deref, Range};

/// Room for a fixed number of bytes. It reads as those that were handed out so far, and never allocates again.
#[derive(Debug)]
pub(crate) struct Room {
    used: Vec<u8>,
    size: usize,
}

impl Room {
    pub(crate) fn new(size: usize) -> Self {
        Self { used: Vec::with_capacity(size), size }
    }

    /// Bytes that it has room for.
    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    /// These bytes, to be written; zeros the first time.
    #[inline]
    pub(crate) fn part(&mut self, range: Range<usize>) -> &mut [u8] {
        if range.end > self.used.len() {
            self.grow(range.end);
        }
        &mut self.used[range]
    }

    #[cold]
    fn grow(&mut self, end: usize) {
        assert!(end <= self.size, "outside the room");
        // By blocks: without optimisation `resize` goes byte by byte.
        let zeros = [0; 512];
        while self.used.len() < end {
            self.used.extend_from_slice(&zeros[..zeros.len().min(end - self.used.len())]);
        }
    }
}

impl Deref for Room {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.used
    }
}

impl Clone for Room {
    fn clone(&self) -> Self {
        let mut clone = Self::new(self.size);
        clone.used.extend_from_slice(&self.used);
        clone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_what_was_written_and_never_moves_nor_does_its_clone() {
        let mut first = Room::new(100_000);
        first.part(2..4).copy_from_slice(b"ab");
        for mut room in [first.clone(), first] {
            let at = room.as_ptr();
            assert_eq!(room.part(99_998..100_000), [0, 0]);
            assert_eq!((&room[..5], room.as_ptr()), (&b"\0\0ab\0"[..], at));
        }
    }
}
