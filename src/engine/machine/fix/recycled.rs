//! The memory of an inbound message.
//!
//! A decoded command is moved a dozen times, so its bytes are not inline. Each thread reuses the memory of its
//! previous message instead, and so allocates only while it holds several.

use core::cell::Cell;
use core::mem::take;
use core::ops::{Deref, DerefMut};

/// Ordinary messages fit. Larger memory is not reused, because a message that waits behind a gap would hold all of it.
const CAPACITY: usize = 512;

thread_local! {
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

#[derive(Clone)]
pub(super) struct Recycled(Vec<u8>);

impl Default for Recycled {
    #[inline]
    fn default() -> Self {
        // A thread that is ending has no spare.
        let mut bytes = SPARE.try_with(Cell::take).unwrap_or_default();
        bytes.clear();
        bytes.reserve_exact(CAPACITY);
        Self(bytes)
    }
}

impl Recycled {
    #[inline]
    pub(super) fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }
}

impl Drop for Recycled {
    #[inline]
    fn drop(&mut self) {
        if self.0.capacity() == CAPACITY {
            let _ = SPARE.try_with(|spare| spare.set(take(&mut self.0)));
        }
    }
}

impl Deref for Recycled {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl DerefMut for Recycled {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_message_gets_the_memory_but_not_the_bytes_of_the_last_one() {
        let mut first = Recycled::default();
        first.extend_from_slice(b"secret");
        let address = first.as_ptr();
        drop(first);
        let other = vec![1_u8; CAPACITY];
        let second = Recycled::default();
        assert_eq!((second.as_ptr(), second.len()), (address, 0));
        assert_ne!(other.as_ptr(), address);
    }
}
