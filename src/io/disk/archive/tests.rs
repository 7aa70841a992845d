use std::fs;

use super::segment::PIECE_BYTES;
use super::*;
use crate::disk::files::FileDisk;
use crate::disk::test_directory::TestDirectory;
use quorate_journal::Disk;

/// A file whose first read waits until the sender is dropped, which stalls the copy as a hung archive does.
struct Stalling(Receiver<()>);

impl DurableFile for Stalling {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let _ = self.0.recv();
        bytes[0] = 7;
        Ok(usize::from(offset == 0))
    }
    fn write_at(&mut self, _: &[u8], _: u64) -> io::Result<()> {
        unreachable!()
    }
    fn sync(&mut self) -> io::Result<()> {
        unreachable!()
    }
    fn length(&self) -> io::Result<u64> {
        Ok(1)
    }
    fn set_length(&mut self, _: u64) -> io::Result<()> {
        unreachable!()
    }
}

#[test]
fn hung_copy_is_named_and_is_finished_when_it_resumes() {
    let directory = TestDirectory::new("archive-hangs");
    let mut archiver = Archiver::new(ArchiveFolder::new(directory.path()));
    archiver.hung_after = Duration::from_millis(20);
    let (resume, stalled) = bounded(0);
    let mut file = Some(Stalling(stalled));
    let mut keep = |archiver: &mut Archiver| {
        archiver.keep("a", || Ok(file.take().expect("one copy at a time")), &mut |_| Ok(()))
    };
    for _ in 0..2 {
        assert!(keep(&mut archiver).unwrap_err().to_string().contains("hangs"));
    }
    archiver.hung_after = Duration::from_secs(60);
    drop(resume);
    keep(&mut archiver).unwrap();
    assert_eq!(fs::read(directory.path().join("a")).unwrap(), [7]);
}

#[test]
fn a_file_is_kept_as_it_is_and_again_after_a_failure() {
    let directory = TestDirectory::new("archive");
    let disk = FileDisk::open(&directory.path().join("data")).unwrap();
    let bytes: Vec<_> = (0..PIECE_BYTES + 77).map(|n| (n % 251) as u8).collect();
    let mut file = disk.create("a").unwrap();
    file.write_at(&bytes, 0).unwrap();
    let path = directory.path().join("archive");
    let folder = ArchiveFolder::new(&path);
    let mut pieces = 0;
    let mut gives_up = |_| {
        pieces += 1;
        if pieces == 2 { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    };
    assert!(folder.keep("a", &file, &mut gives_up).is_err());
    assert!(!path.join("a").exists(), "half of it is nothing");
    for _ in 0..2 {
        folder.keep("a", &file, &mut |_| Ok(())).unwrap();
        assert_eq!(fs::read(path.join("a")).unwrap(), bytes);
    }
    assert_eq!(fs::read_dir(&path).unwrap().count(), 1, "no unfinished copy stays");
    fs::write(directory.path().join("no-folder"), "").unwrap();
    let refused = ArchiveFolder::new(&directory.path().join("no-folder"));
    assert!(refused.keep("a", &file, &mut |_| Ok(())).is_err());
}
