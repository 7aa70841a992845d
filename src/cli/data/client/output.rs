//! Writes to stdout on another thread, so that a slow reader does not stall a client's session.

use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};
use std::{io, mem};

use quorate_admin::terminal::with_stdout;
use quorate_base::error::EXIT_DONE;

/// With this many bytes waiting, the caller should stop producing output.
const BACKLOG_BYTES_MAX: usize = 64 * 1024;

pub(crate) struct Output {
    pending: Vec<u8>,
    chunks: SyncSender<Vec<u8>>,
    writer: JoinHandle<u8>,
}

impl Output {
    pub(crate) fn start() -> io::Result<Self> {
        let (chunks, received) = sync_channel::<Vec<u8>>(1);
        let writer = thread::Builder::new().name("quorate-output".into()).spawn(move || {
            with_stdout(|out| {
                for chunk in received {
                    out.write_all(&chunk)?;
                    out.flush()?;
                }
                Ok(EXIT_DONE)
            })
        })?;
        Ok(Self { pending: Vec::new(), chunks, writer })
    }

    pub(crate) fn line(&mut self, line: &str) {
        self.pending.extend_from_slice(line.as_bytes());
        self.pending.push(b'\n');
    }

    /// Hands the pending lines to the writer if it is ready for them. Never blocks.
    pub(crate) fn flush(&mut self) {
        if !self.pending.is_empty()
            && let Err(TrySendError::Full(lines)) =
                self.chunks.try_send(mem::take(&mut self.pending))
        {
            self.pending = lines;
        }
    }

    /// Whether lines wait for a further [`Output::flush`].
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(crate) fn is_backed_up(&self) -> bool {
        self.pending.len() >= BACKLOG_BYTES_MAX
    }

    /// Whether stdout has failed or its reader has gone.
    pub(crate) fn is_closed(&self) -> bool {
        self.writer.is_finished()
    }

    /// Waits until everything is written. Returns the exit code of [`with_stdout`].
    pub(crate) fn finish(self) -> u8 {
        // This fails only if the writer has ended, and its exit code tells why.
        let _ = self.chunks.send(self.pending);
        drop(self.chunks);
        self.writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}
