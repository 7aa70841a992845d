//! A directory of files that is read and never written: a backup, or the data directory of a node that may be running.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use super::archive::SegmentPaths;
use super::files::{DiskFile, list_directory};
use super::recyclable::open_pinned;
use quorate_journal::{Disk, parse_segment_name, segment_name};

/// A read-only view of a directory. It takes no lock, and every attempt to change something fails.
///
/// The view of an archive with several histories has the segments of the current one.
#[derive(Clone, Debug)]
pub struct BesideDisk {
    directory: PathBuf,
    segments: OnceLock<SegmentPaths>,
}

impl BesideDisk {
    /// Creates a view of `directory`, which need not exist.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), segments: OnceLock::new() }
    }

    fn segments(&self) -> io::Result<&SegmentPaths> {
        if let Some(known) = self.segments.get() {
            return Ok(known);
        }
        let found = SegmentPaths::of(&self.directory)?;
        Ok(self.segments.get_or_init(|| found))
    }
}

fn refused<T>() -> io::Result<T> {
    Err(io::Error::new(ErrorKind::PermissionDenied, "this directory is opened read-only"))
}

impl Disk for BesideDisk {
    type File = DiskFile;

    fn open(&self, name: &str) -> io::Result<DiskFile> {
        let path = match parse_segment_name(name) {
            Some(base) => self.segments()?.path(base).ok_or(ErrorKind::NotFound)?,
            None => self.directory.join(name),
        };
        open_pinned(File::options().read(true), &path).map(DiskFile::of)
    }

    fn create(&self, _: &str) -> io::Result<DiskFile> {
        refused()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let segments = self.segments()?;
        if segments.is_history() {
            return Ok(segments.bases()?.into_iter().map(segment_name).collect());
        }
        list_directory(&self.directory)
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        refused()
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        refused()
    }

    fn sync_directory(&self) -> io::Result<()> {
        refused()
    }
}

#[cfg(test)]
mod tests {
    use quorate_journal::storage::overlay::Overlay;

    use super::*;
    use crate::disk::test_directory::TestDirectory;
    use quorate_journal::DurableFile;

    #[test]
    fn everything_is_read_and_nothing_changed() {
        let directory = TestDirectory::new("beside");
        std::fs::write(directory.path().join("a"), "abc").unwrap();
        let disk = BesideDisk::new(directory.path());
        assert_eq!(disk.list().unwrap(), ["a"]);
        let mut file = disk.open("a").unwrap();
        let mut bytes = [0; 8];
        assert_eq!(file.read_at(&mut bytes, 1).unwrap(), 2);
        assert!(file.write_at(b"x", 0).is_err());
        assert!(disk.create("b").is_err() && disk.remove("a").is_err());
        assert!(disk.rename("a", "b").is_err() && disk.sync_directory().is_err());
        assert_eq!(std::fs::read(directory.path().join("a")).unwrap(), b"abc");
        assert_eq!(disk.open("b").unwrap_err().kind(), ErrorKind::NotFound);
        let gone = BesideDisk::new(&directory.path().join("gone"));
        assert_eq!(gone.list().unwrap_err().kind(), ErrorKind::NotFound);
    }

    fn read(file: &impl DurableFile) -> Vec<u8> {
        let mut bytes = vec![9; 20_000];
        let length = file.read_at(&mut bytes, 0).unwrap();
        bytes.truncate(length);
        bytes
    }

    #[test]
    fn changes_are_visible_only_through_the_overlay() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("a"), [1; 10_000]).unwrap();
        let disk = Overlay::new(BesideDisk::new(directory.path()));
        let mut file = disk.open("a").unwrap();
        file.write_at(&[2; 200], 4000).unwrap();
        file.set_length(4100).unwrap();
        file.set_length(9000).unwrap();
        disk.rename("a", "b").unwrap();
        assert_eq!(disk.list().unwrap(), ["b"]);
        assert_eq!(
            read(&disk.open("b").unwrap()),
            [&[1; 4000][..], &[2; 100], &[0; 4900]].concat()
        );
        assert_eq!(disk.create("b").unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(read(&disk.create("a").unwrap()), [0; 0]);
        assert_eq!(std::fs::read(directory.path().join("a")).unwrap(), [1; 10_000]);
    }
}
