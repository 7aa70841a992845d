//! How far a snapshot or a restore has got, for another thread to show.

use core::cell::RefCell;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::io::{self, Read};
use std::sync::{Mutex, PoisonError};

use quorate_base::types::Position;

/// Reading is reported after this many bytes.
const REPORT_BYTES: u64 = 64 * 1024;

/// Receives the bytes of a snapshot that have been restored, and its bytes in all. An error ends the
/// restore.
pub type OnRead<'a> = &'a dyn Fn(u64, u64) -> io::Result<()>;
/// Receives the end of each entry that a replay has applied.
pub type OnEntry<'a> = &'a dyn Fn(Position);

/// One step of taking a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    pub name: &'static str,
    pub done: u64,
    pub total: Option<u64>,
}

/// The current step, if a snapshot is being taken.
#[derive(Debug, Default)]
pub struct Progress {
    /// The step's name and total.
    step: Mutex<Option<(&'static str, Option<u64>)>>,
    /// A replay changes it with each entry, so it needs no lock.
    done: AtomicU64,
}

impl Progress {
    pub fn get(&self) -> Option<Step> {
        let step = self.step.lock().unwrap_or_else(PoisonError::into_inner);
        step.map(|(name, total)| Step { name, done: self.done.load(Relaxed), total })
    }

    pub(super) fn set(&self, name: &'static str, done: u64, total: Option<u64>) {
        let mut step = self.step.lock().unwrap_or_else(PoisonError::into_inner);
        *step = Some((name, total));
        self.advance(done);
    }

    /// Updates the current step.
    #[inline]
    pub(super) fn advance(&self, done: u64) {
        self.done.store(done, Relaxed);
    }

    pub(super) fn clear(&self) {
        *self.step.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Returns `pace`, which then also counts its bytes as the step `name`.
    pub(super) fn counting<'a>(
        &'a self,
        name: &'static str,
        total: Option<u64>,
        pace: &'a mut dyn FnMut(usize) -> io::Result<()>,
    ) -> impl FnMut(usize) -> io::Result<()> + 'a {
        let mut done = 0;
        self.set(name, done, total);
        move |bytes| {
            done += bytes as u64;
            self.set(name, done, total);
            pace(bytes)
        }
    }
}

/// Shows a restore as the step `name`, and lets `pace` abort it.
pub(super) struct Restore<'a> {
    progress: &'a Progress,
    name: &'static str,
    pace: RefCell<&'a mut dyn FnMut(usize) -> io::Result<()>>,
    abort: RefCell<Option<io::Error>>,
}

impl<'a> Restore<'a> {
    pub(super) fn new(
        progress: &'a Progress,
        name: &'static str,
        pace: &'a mut dyn FnMut(usize) -> io::Result<()>,
    ) -> Self {
        Self { progress, name, pace: RefCell::new(pace), abort: RefCell::new(None) }
    }

    /// An [`OnRead`]. Its error is not that of `pace`, whose kind may make a reader try again.
    pub(super) fn on_read(&self, done: u64, total: u64) -> io::Result<()> {
        self.progress.set(self.name, done, Some(total));
        let mut abort = self.abort.borrow_mut();
        if abort.is_none() && done >= REPORT_BYTES {
            *abort = (self.pace.borrow_mut())(0).err();
        }
        if abort.is_some() { Err(io::Error::other("the restore was aborted")) } else { Ok(()) }
    }

    /// The error of `pace`. After one, a failed restore says nothing about the snapshot.
    pub(super) fn end(self) -> io::Result<()> {
        self.abort.into_inner().map_or(Ok(()), Err)
    }
}

/// A reader that reports how much of `total` it has read.
pub(super) struct Counted<'a, R> {
    reader: R,
    done: u64,
    report_at: u64,
    total: u64,
    report: OnRead<'a>,
}

impl<'a, R> Counted<'a, R> {
    pub(super) const fn new(reader: R, total: u64, report: OnRead<'a>) -> Self {
        Self { reader, done: 0, report_at: 0, total, report }
    }
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(bytes)?;
        self.done += read as u64;
        if self.done >= self.report_at {
            self.report_at = self.done + REPORT_BYTES;
            (self.report)(self.done, self.total)?;
        }
        Ok(read)
    }
}
