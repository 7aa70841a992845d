//! The owner of a file that is still being written.

use std::io::{self, ErrorKind};

use crate::Disk;

/// Removes its file when it is dropped, unless the file was finished. After a crash, or if the disk
/// refuses the removal, the next start or the next attempt removes it.
#[derive(Debug)]
pub(crate) struct Unfinished<'a, D: Disk> {
    disk: &'a D,
    name: String,
    is_finished: bool,
}

impl<'a, D: Disk> Unfinished<'a, D> {
    /// Creates a file that must not exist.
    pub(crate) fn create(disk: &'a D, name: &str) -> io::Result<(Self, D::File)> {
        let file = disk.create(name)?;
        Ok((Self::adopt(disk, name.to_owned()), file))
    }

    /// Takes charge of a file that the caller has created.
    pub(crate) const fn adopt(disk: &'a D, name: String) -> Self {
        Self { disk, name, is_finished: false }
    }

    /// Creates a file under a temporary name, in place of any leftover of an earlier attempt.
    pub(crate) fn replace(disk: &'a D, name: &str) -> io::Result<(Self, D::File)> {
        match Self::create(disk, name) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                disk.remove(name)?;
                Self::create(disk, name)
            }
            created => created,
        }
    }

    /// Finishes the file under its final name. The caller syncs the directory.
    pub(crate) fn rename(self, to: &str) -> io::Result<()> {
        self.disk.rename(&self.name, to)?;
        self.keep();
        Ok(())
    }

    /// Finishes the file under the name that it has, and returns that name.
    pub(crate) fn keep(mut self) -> String {
        self.is_finished = true;
        core::mem::take(&mut self.name)
    }
}

impl<D: Disk> Drop for Unfinished<'_, D> {
    fn drop(&mut self) {
        if !self.is_finished {
            let _ = self.disk.remove(&self.name); // the caller reports the error that came first
        }
    }
}
