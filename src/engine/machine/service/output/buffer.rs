//! The bytes of the collected messages. The next message is written in place, after the last one.

use zerocopy::IntoBytes;

use super::{COLLECTED_BYTES_MAX, Reserved};
use quorate_base::frame::collected::Header;
use quorate_base::limits::{ENTRY_OUTPUT_BYTES_MAX, MESSAGE_BYTES_MAX, MESSAGE_OVERHEAD_BYTES};

/// The default has no capacity.
#[derive(Clone, Debug, Default)]
pub(super) struct Buffer {
    /// It never shrinks, so each byte is initialized only once.
    bytes: Reserved<u8>,
    length: usize,
}

impl Buffer {
    pub(super) fn reserved() -> Self {
        // A message is encoded before it is known to fit.
        let draft = MESSAGE_OVERHEAD_BYTES + MESSAGE_BYTES_MAX;
        Self {
            bytes: Reserved::new(COLLECTED_BYTES_MAX + ENTRY_OUTPUT_BYTES_MAX + draft),
            length: 0,
        }
    }

    #[inline(always)]
    pub(super) fn len(&self) -> usize {
        self.length
    }

    #[inline(always)]
    pub(super) fn as_slice(&self) -> &[u8] {
        &self.bytes.0[..self.length]
    }

    #[inline(always)]
    pub(super) fn truncate(&mut self, length: usize) {
        self.length = self.length.min(length);
    }

    /// The first `length` bytes of the next message. They hold whatever was written there last.
    #[cfg(feature = "typed")]
    #[inline(always)]
    pub(super) fn draft(&mut self, length: usize) -> &mut [u8] {
        &mut self.bytes.range(self.length, MESSAGE_OVERHEAD_BYTES + length)
            [MESSAGE_OVERHEAD_BYTES..]
    }

    /// Appends a message whose bytes are those of the draft, and returns them.
    #[inline(always)]
    pub(super) fn push(&mut self, header: &Header) -> &mut [u8] {
        let length = MESSAGE_OVERHEAD_BYTES + usize::from(header.length.get());
        let place = self.bytes.range(self.length, length);
        self.length = self.length.wrapping_add(length);
        let (front, message) = place.split_at_mut(MESSAGE_OVERHEAD_BYTES);
        front.copy_from_slice(header.as_bytes());
        message
    }
}

impl Reserved<u8> {
    #[inline(always)]
    fn range(&mut self, start: usize, length: usize) -> &mut [u8] {
        let end = start + length;
        if end > self.0.len() {
            self.initialize(end);
        }
        &mut self.0[start..end]
    }

    #[cold]
    #[inline(never)]
    fn initialize(&mut self, end: usize) {
        debug_assert!(end <= self.0.capacity(), "the core thread must not allocate");
        self.0.resize(end, 0);
    }
}
