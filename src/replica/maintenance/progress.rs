//! How far a snapshot or a restore has got, for another thread to show.

use std::io::{self, Read};
use std::sync::{Mutex, PoisonError};

/// Reading is reported after this many bytes.
const REPORT_BYTES: u64 = 64 * 1024;

/// Receives the bytes of a snapshot that have been restored, and its bytes in all.
pub type OnRead<'a> = &'a dyn Fn(u64, u64);

/// One step of taking a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    pub name: &'static str,
    pub done: u64,
    pub total: Option<u64>,
}

/// The current step, if a snapshot is being taken.
#[derive(Debug, Default)]
pub struct Progress(Mutex<Option<Step>>);

impl Progress {
    pub fn get(&self) -> Option<Step> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set(&self, name: &'static str, done: u64, total: Option<u64>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Step { name, done, total });
    }

    pub(super) fn clear(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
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
            (self.report)(self.done, self.total);
        }
        Ok(read)
    }
}
