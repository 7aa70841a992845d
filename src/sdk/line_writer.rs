//! Writes lines on a dedicated thread, so that a stalled pipe or disk never blocks the caller.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, bounded};

/// Maximum number of queued lines. Further lines are dropped and counted.
pub(crate) const QUEUE_LINES: usize = 4096;
/// Longest wait for queued lines when a node or a program ends.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_micros(200);
/// Small, because `threads.lock_memory` locks every stack in full.
pub const STACK_BYTES: usize = 256 * 1024;

/// A handle to a writer thread. The thread ends when all handles are dropped and the queue is empty.
#[derive(Clone, Debug)]
pub struct LineWriter<T = String> {
    queue: Sender<T>,
    progress: Arc<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// Lines that entered the queue.
    queued: AtomicU64,
    /// Lines whose write has returned, with or without an error.
    finished: AtomicU64,
    /// Lines lost to a full queue or to a write error.
    dropped: AtomicU64,
    /// The value of `dropped` at the last call of `take_dropped` that returned a count.
    reported: AtomicU64,
    /// The last write returned an error.
    failing: AtomicBool,
    /// A flush timed out, and no write has returned since.
    stalled: AtomicBool,
}

impl LineWriter {
    /// Starts a thread that calls `write` for each line, in order.
    pub fn spawn(
        name: &str,
        mut write: impl FnMut(&str) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        Self::spawn_for(name, Some(STACK_BYTES), move |line| write(line))
    }
}

impl<T: Send + 'static> LineWriter<T> {
    /// As [`LineWriter::spawn`], for any record type. `None` selects the default stack size.
    pub fn spawn_for(
        name: &str,
        stack_bytes: Option<usize>,
        mut write: impl FnMut(&T) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, lines) = bounded::<T>(QUEUE_LINES);
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let builder = thread::Builder::new().name(name.to_owned());
        stack_bytes.into_iter().fold(builder, thread::Builder::stack_size).spawn(move || {
            for line in lines {
                let failed = write(&line).is_err();
                shared.failing.store(failed, Ordering::Relaxed);
                shared.stalled.store(false, Ordering::Relaxed);
                shared.dropped.fetch_add(u64::from(failed), Ordering::Relaxed);
                shared.finished.fetch_add(1, Ordering::Release);
            }
        })?;
        Ok(Self { queue, progress })
    }

    /// Queues a line, or drops it if the queue is full. Never blocks.
    pub fn push(&self, line: T) {
        let Progress { queued, dropped, .. } = &*self.progress;
        let counter = if self.queue.try_send(line).is_ok() { queued } else { dropped };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Lines that are queued or being written.
    #[must_use]
    pub fn pending(&self) -> u64 {
        let queued = self.progress.queued.load(Ordering::Relaxed);
        queued.saturating_sub(self.progress.finished.load(Ordering::Acquire))
    }

    /// Lines dropped since the thread started.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.progress.dropped.load(Ordering::Relaxed)
    }

    /// Lines dropped since the last report. Returns `None` until the output works again, so that the report is not lost too.
    #[must_use]
    pub fn take_dropped(&self) -> Option<u64> {
        if self.pending() > 0 || self.progress.failing.load(Ordering::Relaxed) {
            return None;
        }
        let dropped = self.dropped();
        let reported = self.progress.reported.fetch_max(dropped, Ordering::Relaxed);
        (dropped > reported).then(|| dropped - reported)
    }

    /// Waits until the queue is empty or `deadline` passes. Does not wait again for a write that already outlasted a flush.
    pub fn flush(&self, deadline: Instant) {
        while self.pending() > 0 && !self.progress.stalled.load(Ordering::Relaxed) {
            if Instant::now() >= deadline {
                self.progress.stalled.store(true, Ordering::Relaxed);
                // The last write may have returned just before the store.
                if self.pending() == 0 {
                    self.progress.stalled.store(false, Ordering::Relaxed);
                }
                return;
            }
            thread::sleep(FLUSH_POLL_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use crossbeam_channel::Receiver;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// A writer whose every write blocks until the line is received.
    fn blocking() -> (LineWriter, Receiver<String>) {
        let (sender, lines) = bounded(0);
        let write = move |line: &str| sender.send(line.to_owned()).map_err(io::Error::other);
        (LineWriter::spawn("test", write).unwrap(), lines)
    }

    #[test]
    fn stalled_output_drops_excess_lines_and_reports_them_once_it_drains() {
        let (writer, lines) = blocking();
        let total = QUEUE_LINES as u64 + 10;
        (0..total).for_each(|number| writer.push(number.to_string()));
        let (pending, dropped) = (writer.pending(), writer.dropped());
        assert!(dropped >= 9 && pending + dropped == total, "{pending} {dropped}");
        assert_eq!(writer.take_dropped(), None);
        let written: Vec<u64> =
            lines.iter().take(pending as usize).map(|line| line.parse().unwrap()).collect();
        assert!(written.is_sorted());
        writer.flush(Instant::now() + PATIENCE);
        assert_eq!((writer.take_dropped(), writer.take_dropped()), (Some(dropped), None));
    }

    #[test]
    fn flush_waits_only_once_for_a_stalled_write() {
        let (writer, _lines) = blocking();
        writer.push("stuck".to_owned());
        writer.flush(Instant::now() + Duration::from_millis(10));
        let deadline = Instant::now() + PATIENCE;
        writer.flush(deadline);
        assert!(Instant::now() < deadline);
        assert_eq!(writer.pending(), 1);
    }

    #[test]
    fn failed_writes_are_reported_after_the_next_successful_one() {
        let write = |line: &str| if line == "ok" { Ok(()) } else { Err(io::Error::other("full")) };
        let writer = LineWriter::spawn("test", write).unwrap();
        for (line, report) in [("lost", None), ("lost", None), ("ok", Some(2))] {
            writer.push(line.to_owned());
            writer.flush(Instant::now() + PATIENCE);
            assert_eq!(writer.take_dropped(), report);
        }
    }
}
