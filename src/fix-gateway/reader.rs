//! Buffers a connection's input, and splits it into frames.

use core::ops::Range;

use super::Result;
use super::socket::Socket;
use quorate_machine::fix::wire::{DIALLED_BODY_BYTES_MAX, TRAILER_BYTES};
use quorate_machine::fix::{BODY_BYTES_MAX, Frame, Version};

pub(super) struct Reader {
    buffer: Box<[u8]>,
    unread: Range<usize>,
    /// The bytes of a skipped message that have yet to arrive.
    to_skip: u64,
}

impl Reader {
    pub(super) fn new() -> Self {
        Self::with_limit(BODY_BYTES_MAX)
    }

    pub(super) fn for_venue() -> Self {
        Self::with_limit(DIALLED_BODY_BYTES_MAX)
    }

    fn with_limit(body_bytes_max: usize) -> Self {
        Self { buffer: vec![0; 2 * body_bytes_max].into(), unread: 0..0, to_skip: 0 }
    }

    /// Skips a message after [`Frame::Oversize`], and returns its first fields. Returns `None` until
    /// those have arrived.
    pub(super) fn skip_oversize(&mut self, length: u64) -> Option<Vec<u8>> {
        let start = self.buffer[self.unread.clone()].get(..BODY_BYTES_MAX)?;
        let body = start.splitn(3, |&byte| byte == 1).nth(2)?;
        let end = body.iter().rposition(|&byte| byte == 1).map_or(0, |at| at + 1);
        let fields = body[..end].to_vec();
        self.to_skip = length + (start.len() - body.len() + TRAILER_BYTES) as u64;
        self.discard();
        Some(fields)
    }

    fn discard(&mut self) {
        let count = self.to_skip.min(self.unread.len() as u64);
        self.unread.start += count as usize;
        self.to_skip -= count;
    }

    pub(super) fn frame(&mut self) -> Frame<'_> {
        let frame = Frame::read_up_to(&self.buffer[self.unread.clone()], self.buffer.len() / 2);
        if let Frame::Message { bytes, .. } | Frame::Garbled(bytes) = frame {
            self.unread.start += bytes;
        }
        frame
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread.is_empty() && self.to_skip == 0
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
        self.discard();
        Ok(count > 0)
    }
}

pub(super) fn wrong_version(found: &[u8], expected: Version) -> String {
    format!("Incorrect BeginString {}; expected {}", found.escape_ascii(), expected.begin_string())
}

pub(super) fn oversize(length: u64) -> String {
    format!("BodyLength is {length}; the limit is {BODY_BYTES_MAX}")
}
