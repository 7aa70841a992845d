//! A byte buffer that is allocated up front and zeroed lazily.
//!
//! Most of a buffer sized for the largest message is never used, and zeroing it all would double the
//! cost of a short simulation.

use core::ops::{Deref, Range};

use super::pool::Parts;

/// A fixed-capacity buffer that never reallocates. It dereferences to its initialised prefix.
#[derive(Debug)]
pub struct Room {
    used: Vec<u8>,
    size: usize,
}

impl Room {
    #[must_use]
    pub fn new(size: usize) -> Self {
        Self { used: Vec::with_capacity(size), size }
    }

    /// The capacity, in bytes.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Returns `range` for writing. Bytes are zero on first use.
    #[inline(always)]
    pub fn part(&mut self, range: Range<usize>) -> &mut [u8] {
        if range.end > self.used.len() {
            self.grow(range.end);
        }
        &mut self.used[range]
    }

    /// Returns a payload in one piece: in place if possible, or else copied here.
    #[inline(always)]
    pub fn contiguous<'a>(&'a mut self, payload: Parts<'a>) -> &'a [u8] {
        if let Some(bytes) = payload.contiguous() {
            return bytes;
        }
        let whole = self.part(0..payload.len());
        payload.copy_to(whole);
        whole
    }

    #[cold]
    fn grow(&mut self, end: usize) {
        assert!(end <= self.size, "outside the room");
        // Extend in blocks: in unoptimised builds `resize` writes byte by byte.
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
    fn buffer_and_its_clone_keep_contents_and_never_reallocate() {
        let mut first = Room::new(100_000);
        first.part(2..4).copy_from_slice(b"ab");
        for mut room in [first.clone(), first] {
            let at = room.as_ptr();
            assert_eq!(room.part(99_998..100_000), [0, 0]);
            assert_eq!((&room[..5], room.as_ptr()), (&b"\0\0ab\0"[..], at));
        }
    }
}
