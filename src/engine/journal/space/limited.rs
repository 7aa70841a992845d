//! A view of a disk whose writes stop at a [`Limit`].

use core::cell::Cell;
use std::io;
use std::rc::Rc;

use super::{Limit, is_full};
use crate::storage::{Disk, DurableFile};
use quorate_base::mutants::Mutant;

/// The most bytes that are written between two looks at the free space, which others change too.
const LOOK_BYTES: u64 = 1024 * 1024;

/// A disk that is full, for one piece of work, when only the limit's floor is free.
#[derive(Debug)]
pub struct LimitedDisk<'a, D>(Rc<Meter<'a, D>>);

#[derive(Debug)]
pub struct LimitedFile<'a, D: Disk> {
    file: D::File,
    /// The end of the furthest write. Only a write beyond it takes space.
    written_bytes: u64,
    meter: Rc<Meter<'a, D>>,
}

#[derive(Debug)]
struct Meter<'a, D> {
    disk: &'a D,
    limit: Limit,
    /// What may be written before the next look.
    credit_bytes: Cell<u64>,
    has_run_out: Cell<bool>,
}

impl<D: Disk> Meter<'_, D> {
    fn charge(&self, bytes: u64) -> io::Result<()> {
        let credit = match self.credit_bytes.get().checked_sub(bytes) {
            Some(credit) => credit,
            None => self.limit.check(self.disk, bytes)?.min(LOOK_BYTES),
        };
        self.credit_bytes.set(credit);
        Ok(())
    }

    fn note<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if result.as_ref().is_err_and(is_full) {
            self.has_run_out.set(true);
        }
        result
    }
}

impl<'a, D: Disk> LimitedDisk<'a, D> {
    pub fn new(disk: &'a D, limit: Limit) -> Self {
        let meter =
            Meter { disk, limit, credit_bytes: Cell::new(0), has_run_out: Cell::new(false) };
        Self(Rc::new(meter))
    }

    /// Whether a write has failed for lack of space. A service's encoder may hide that in an error of its own.
    #[must_use]
    pub fn has_run_out(&self) -> bool {
        self.0.has_run_out.get()
    }

    fn limited(&self, file: D::File, written_bytes: u64) -> LimitedFile<'a, D> {
        LimitedFile { file, written_bytes, meter: Rc::clone(&self.0) }
    }
}

impl<'a, D: Disk> Disk for LimitedDisk<'a, D> {
    type File = LimitedFile<'a, D>;

    fn open(&self, name: &str) -> io::Result<Self::File> {
        let file = self.0.disk.open(name)?;
        let length = file.length()?;
        Ok(self.limited(file, length))
    }

    fn create(&self, name: &str) -> io::Result<Self::File> {
        self.0.note(self.0.disk.create(name)).map(|file| self.limited(file, 0))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.disk.list()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if self.0.limit.mutants.has(Mutant::KeepFailedWork) {
            return Ok(());
        }
        self.0.disk.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.0.disk.sync_directory()
    }
}

impl<D: Disk> DurableFile for LimitedFile<'_, D> {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let end = self.written_bytes.max(offset + bytes.len() as u64);
        let charged = self.meter.charge(end - self.written_bytes);
        self.written_bytes = end;
        self.meter.note(charged.and_then(|()| self.file.write_at(bytes, offset)))
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(bytes, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.meter.note(self.file.sync())
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn set_length(&mut self, length: u64) -> io::Result<()> {
        self.meter.note(self.file.set_length(length))
    }

    fn drop_cached(&self, offset: u64, length: u64) {
        self.file.drop_cached(offset, length);
    }
}
