//! The owner of a file or folder that is still being written, outside a [`Disk`](quorate_journal::Disk).

use std::io;
use std::path::{Path, PathBuf};

use super::links;

/// Removes its file, or its folder with all that is in it, when it is dropped before it is finished.
#[derive(Debug)]
pub struct UnfinishedPath {
    path: PathBuf,
    is_finished: bool,
}

impl UnfinishedPath {
    /// Takes charge of `path`, which need not exist yet. Whatever is there must be the caller's own.
    #[must_use]
    pub const fn new(path: PathBuf) -> Self {
        Self { path, is_finished: false }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Finishes it under the name that it has.
    pub fn keep(mut self) {
        self.is_finished = true;
    }

    /// Finishes it with a step that moves it elsewhere, such as a rename.
    ///
    /// # Errors
    /// The error of `step`. The file or folder is then removed.
    pub fn finish(self, step: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        step(&self.path).map(|()| self.keep())
    }
}

impl Drop for UnfinishedPath {
    fn drop(&mut self) {
        if !self.is_finished {
            // The caller reports the error that came first, and the path may never have been created.
            let _ = links::remove_file(&self.path).or_else(|_| links::remove_dir_all(&self.path));
        }
    }
}
