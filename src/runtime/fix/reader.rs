//! Buffers a connection's input, and splits it into frames.

use core::ops::Range;
use std::os::fd::AsFd;
use std::time::Duration;

use super::Result;
use super::socket::Socket;
use quorate_io::wake::Parker;
use quorate_machine::fix::{BODY_BYTES_MAX, Frame};

pub(super) struct Reader<'a> {
    pub(super) socket: &'a Socket,
    parker: Parker,
    buffer: Box<[u8]>,
    unread: Range<usize>,
    /// The last [`Reader::fill`] found the socket empty.
    pub(super) has_waited: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(socket: &'a Socket, parker: Parker) -> Self {
        let buffer = vec![0; 2 * BODY_BYTES_MAX].into();
        Self { socket, parker, buffer, unread: 0..0, has_waited: false }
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

    /// Reads after [`Frame::Incomplete`], and waits up to `timeout` for bytes.
    pub(super) fn fill(&mut self, timeout: Duration) -> Result {
        self.buffer.copy_within(self.unread.clone(), 0);
        self.unread = 0..self.unread.len();
        let space = &mut self.buffer[self.unread.end..];
        let mut count = self.socket.read(space)?;
        self.has_waited = count == 0;
        if self.has_waited {
            let socket = core::iter::once(self.socket.tcp.as_fd());
            self.parker.park(socket, Some(timeout.as_nanos() as u64), || false);
            count = self.socket.read(space)?;
        }
        self.unread.end += count;
        Ok(())
    }
}
