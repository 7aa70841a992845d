//! Appends to `events.jsonl`, rotates it by size, and follows rotation by other programs.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_io::disk::host_files::{EVENTS_ASIDE_NAME, EVENTS_NAME};
use quorate_io::disk::links;
use quorate_io::disk::ownership::Owner;

/// Size above which the file is rotated, in bytes.
const ROTATE_BYTES: u64 = 16 * 1024 * 1024;

/// The open event file of a data directory.
#[derive(Debug)]
pub(crate) struct EventFile {
    directory: PathBuf,
    file: File,
}

impl EventFile {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join(EVENTS_NAME);
        let file = Owner::of_node(directory).open(File::options().append(true), &path, 0o660)?;
        Ok(Self { directory: directory.to_owned(), file })
    }

    /// Appends a whole line, or nothing.
    pub(crate) fn append(&mut self, line: &str) -> io::Result<()> {
        self.rotate();
        let length = self.file.metadata()?.len();
        self.file.write_all(line.as_bytes()).inspect_err(|_| {
            // A full disk can accept part of a line, which would corrupt the next line too.
            if self.file.metadata().is_ok_and(|found| found.len() > length) {
                let _ = self.file.set_len(length);
            }
        })
    }

    /// Switches to a new file if the open one is too large, renamed or deleted. On failure the open file stays in use.
    fn rotate(&mut self) {
        let Ok(open) = self.file.metadata() else { return };
        let path = self.directory.join(EVENTS_NAME);
        let is_current = fs::metadata(&path).is_ok_and(|named| named.ino() == open.ino());
        let aside = || links::rename(&path, self.directory.join(EVENTS_ASIDE_NAME)).is_ok();
        if (!is_current || (open.len() > ROTATE_BYTES && aside()))
            && let Ok(reopened) = Self::open(&self.directory)
        {
            *self = reopened;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamed_or_deleted_file_is_created_again() {
        let directory = tempfile::tempdir().unwrap();
        let (path, moved) = (directory.path().join(EVENTS_NAME), directory.path().join("moved"));
        let mut file = EventFile::open(directory.path()).unwrap();
        file.append("one\n").unwrap();
        fs::rename(&path, &moved).unwrap();
        file.append("two\n").unwrap();
        assert_eq!([&moved, &path].map(|at| fs::read_to_string(at).unwrap()), ["one\n", "two\n"]);
        fs::remove_file(&path).unwrap();
        file.append("three\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "three\n");
    }

    #[test]
    fn large_file_is_rotated_unless_it_was_truncated() {
        let directory = tempfile::tempdir().unwrap();
        let [path, aside] = [EVENTS_NAME, EVENTS_ASIDE_NAME].map(|at| directory.path().join(at));
        File::create(&path).unwrap().set_len(ROTATE_BYTES + 1).unwrap();
        let mut file = EventFile::open(directory.path()).unwrap();
        file.file.set_len(0).unwrap();
        file.append("one\n").unwrap();
        assert!(!aside.exists());
        file.file.set_len(ROTATE_BYTES + 1).unwrap();
        file.append("two\n").unwrap();
        assert_eq!(fs::metadata(aside).unwrap().len(), ROTATE_BYTES + 1);
        assert_eq!(fs::read_to_string(path).unwrap(), "two\n");
    }
}
