//! Buffers a connection's input, and splits it into frames.

use core::ops::Range;

use super::Result;
use super::socket::Socket;
use quorate_machine::fix::{BODY_BYTES_MAX, Frame, Version};

pub(super) struct Reader {
    buffer: Box<[u8]>,
    unread: Range<usize>,
}

impl Reader {
    pub(super) fn new() -> Self {
        Self { buffer: vec![0; 2 * BODY_BYTES_MAX].into(), unread: 0..0 }
    }

    pub(super) fn frame(&mut self) -> Frame<'_> {
        let frame = Frame::read(&self.buffer[self.unread.clone()]);
        if let Frame::Message { bytes, .. } | Frame::Garbled(bytes) = frame {
            self.unread.start += bytes;
        }
        frame
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread.is_empty()
    }

    /// Reads once, after [`Frame::Incomplete`]. Returns whether anything has arrived.
    pub(super) fn fill(&mut self, socket: &mut Socket) -> Result<bool> {
        if !socket.is_readable() {
            return Ok(false);
        }
        self.buffer.copy_within(self.unread.clone(), 0);
        self.unread = 0..self.unread.len();
        let count = socket.read(&mut self.buffer[self.unread.end..])?;
        self.unread.end += count;
        Ok(count > 0)
    }
}

pub(super) fn wrong_version(found: &[u8], expected: Version) -> String {
    format!("Incorrect BeginString {}; expected {}", found.escape_ascii(), expected.begin_string())
}

pub(super) fn oversize(length: u64) -> String {
    format!("BodyLength is {length}; the limit is {BODY_BYTES_MAX}")
}
