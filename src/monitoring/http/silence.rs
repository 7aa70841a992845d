//! Tells an idle connection from one that works, so that a full server closes the idle one.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// Since when a connection has waited for a request, or for the rest of one. It does not while it shakes hands or answers.
#[derive(Default)]
pub(super) struct Silence {
    since: Cell<Option<Instant>>,
    /// Part of a response has not fitted into the socket. The kernel delivers the rest even after a close.
    is_sending: Cell<bool>,
}

impl Silence {
    pub(super) fn since(start: Instant) -> Self {
        Self { since: Cell::new(Some(start)), ..Self::default() }
    }

    pub(super) fn has_lasted(&self, time: Duration) -> bool {
        !self.is_sending.get() && self.since.get().is_some_and(|start| start.elapsed() >= time)
    }

    pub(super) fn begin(&self) {
        self.since.set(Some(Instant::now()));
    }

    pub(super) fn end(&self) {
        self.since.set(None);
    }

    fn note_write<T>(&self, poll: Poll<T>) -> Poll<T> {
        let was_sending = self.is_sending.replace(poll.is_pending());
        if was_sending && self.since.get().is_some() {
            self.begin();
        }
        poll
    }
}

/// A stream that reports its blocked writes.
pub(super) struct Watched<S> {
    pub(super) stream: S,
    pub(super) silence: Rc<Silence>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.silence.note_write(poll)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(context);
        self.silence.note_write(poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
