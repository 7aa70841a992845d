//! The archive: a folder on any file system, to which segments are copied before retention deletes
//! them.

use std::ffi::CString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};

use crate::process::background;
use quorate_base::text::escape;
use quorate_journal::DurableFile;

/// Bytes copied at once.
const PIECE_BYTES: usize = 256 * 1024;
/// The most versions of one file that are set aside.
const REPLACED_MAX: u32 = 1000;
/// The archive counts as hung after this long without progress.
const HUNG_AFTER: Duration = Duration::from_secs(10);
/// How long a check waits for the archive's file system.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a caller that waits for the archive may give up.
const WAIT_STEP: Duration = Duration::from_millis(50);

/// An archive folder. A copy gets its final name only once all of it is durable.
#[derive(Clone, Debug)]
pub struct ArchiveFolder {
    path: PathBuf,
}

impl ArchiveFolder {
    /// An archive at `path`. The folder is created on first use.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// Describes why segments cannot be copied here, if that is evident. It changes nothing. `user` is
    /// the node's user, for a caller that may be another one, such as root.
    #[must_use]
    pub fn warning(&self, user: Option<u32>) -> Option<String> {
        let (path, (report, result)) = (self.path.clone(), bounded(1));
        // A network file system that hangs must not keep a node from starting.
        let thread = thread::Builder::new().name("quorate-archive".to_owned());
        let checked =
            thread.spawn(move || _ = report.send(check_access(&path, user))).and_then(|_| {
                let hung = |_| Err(io::Error::other("its file system does not answer"));
                result.recv_timeout(CHECK_TIMEOUT).unwrap_or_else(hung)
            });
        let (error, path) = (checked.err()?, escape::path(&self.path));
        Some(format!(
            "cannot write to {path}: {error}; the node deletes no segment until its user can \
             write there"
        ))
    }

    /// Copies `file` into the archive as `name`. An earlier file of that name with other contents moves
    /// into a folder `replaced-N`, because after a restore it may be the only record of the undone
    /// commands. `pace` is called with the size of each piece. It may block, or return an error to
    /// abort the copy.
    ///
    /// # Errors
    /// Any I/O error, or the error of `pace`. An incomplete copy never gets the final name.
    pub fn keep(
        &self,
        name: &str,
        file: &impl DurableFile,
        pace: &mut dyn FnMut(usize) -> io::Result<()>,
    ) -> io::Result<()> {
        fs::create_dir_all(&self.path)?;
        let part = self.path.join(format!("{name}.part"));
        let mut options = OpenOptions::new();
        // No truncation on opening: an abandoned attempt that resumes here must not empty a later copy.
        options.write(true).create(true).truncate(false).mode(0o600);
        let mut copy = options.open(&part)?;
        let mut earlier = match File::open(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        let (mut piece, mut compared) = (vec![0; PIECE_BYTES], Vec::new());
        let (mut offset, mut differs) = (0, false);
        loop {
            let read = file.read_at(&mut piece, offset)?;
            if let Some(earlier) = earlier.as_mut().filter(|_| !differs) {
                compared.clear();
                // At the end of `file`, one more byte shows whether the earlier file is longer.
                earlier.take(read.max(1) as u64).read_to_end(&mut compared)?;
                differs = !piece[..read].starts_with(&compared);
            }
            if read == 0 {
                break;
            }
            pace(read)?;
            copy.write_all(&piece[..read])?;
            offset += read as u64;
        }
        copy.set_len(offset)?;
        copy.sync_all()?;
        if differs {
            self.set_aside(name)?;
        }
        fs::rename(&part, self.path.join(name))?;
        File::open(&self.path)?.sync_all()
    }

    /// Moves `name` into the first folder `replaced-N` that does not have such a file.
    fn set_aside(&self, name: &str) -> io::Result<()> {
        for number in 1..=REPLACED_MAX {
            let folder = self.path.join(format!("replaced-{number}"));
            if !folder.join(name).try_exists()? {
                fs::create_dir_all(&folder)?;
                fs::rename(self.path.join(name), folder.join(name))?;
                File::open(&folder)?.sync_all()?;
                return File::open(&self.path)?.sync_all();
            }
        }
        Err(io::Error::other(format!("the archive has {REPLACED_MAX} replaced versions of {name}")))
    }
}

/// Copies to the archive on another thread, so that a hung file system holds up only that thread.
#[derive(Debug)]
pub struct Archiver {
    folder: ArchiveFolder,
    hung_after: Duration,
    /// A copy that the last call stopped waiting for.
    running: Option<Copying>,
}

#[derive(Debug)]
struct Copying {
    name: String,
    progress: Receiver<Progress>,
    /// When the thread last reported.
    heard: Instant,
}

#[derive(Debug)]
enum Progress {
    Piece(usize),
    Done(io::Result<()>),
}

impl Archiver {
    #[must_use]
    pub const fn new(folder: ArchiveFolder) -> Self {
        Self { folder, hung_after: HUNG_AFTER, running: None }
    }

    /// Like [`ArchiveFolder::keep`], but fails with `TimedOut` if the archive makes no progress. The copy then continues, and
    /// later calls fail at once until it moves again, so there is never more than one thread.
    pub fn keep<F: DurableFile + Send + 'static>(
        &mut self,
        name: &str,
        open: impl FnOnce() -> io::Result<F>,
        pace: &mut dyn FnMut(usize) -> io::Result<()>,
    ) -> io::Result<()> {
        if let Some(earlier) = self.running.take() {
            let is_same = earlier.name == name;
            self.wait(earlier, pace)?;
            if is_same {
                return Ok(());
            }
        }
        let copying = self.start(name, open()?)?;
        self.wait(copying, pace)
    }

    fn start(&self, name: &str, file: impl DurableFile + Send + 'static) -> io::Result<Copying> {
        let (reports, progress) = bounded(1);
        let (folder, target) = (self.folder.clone(), name.to_owned());
        let yields = background::is_entered();
        thread::Builder::new().name("quorate-archive".to_owned()).spawn(move || {
            background::enter_if(yields);
            // The channel holds the copy to the caller's pace, and ends it once the caller has gone.
            let done = folder.keep(&target, &file, &mut |bytes| {
                reports.send(Progress::Piece(bytes)).map_err(|_| io::ErrorKind::Interrupted.into())
            });
            drop(file); // an open segment cannot be recycled
            let _ = reports.send(Progress::Done(done));
        })?;
        Ok(Copying { name: name.to_owned(), progress, heard: Instant::now() })
    }

    fn wait(
        &mut self,
        mut copying: Copying,
        pace: &mut dyn FnMut(usize) -> io::Result<()>,
    ) -> io::Result<()> {
        loop {
            let left = self.hung_after.saturating_sub(copying.heard.elapsed());
            match copying.progress.recv_timeout(left.min(WAIT_STEP)) {
                Ok(Progress::Done(done)) => return done,
                Ok(Progress::Piece(bytes)) => {
                    pace(bytes)?;
                    copying.heard = Instant::now();
                }
                Err(RecvTimeoutError::Timeout) if left.is_zero() => break,
                Err(RecvTimeoutError::Timeout) => pace(0)?,
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(io::Error::other("the archive thread has panicked"));
                }
            }
        }
        let (path, seconds) = (self.folder.path.display(), copying.heard.elapsed().as_secs());
        let text =
            format!("the archive {path} hangs: the copy has made no progress for {seconds} s");
        self.running = Some(copying);
        Err(io::Error::new(io::ErrorKind::TimedOut, text))
    }
}

/// Checks that files can be created in `path`, or that the directory can be created if it is missing.
#[allow(unsafe_code)] // a call that the standard library does not have
fn check_access(path: &Path, user: Option<u32>) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().find(|above| above.exists()).unwrap_or(&path);
    let found = existing.metadata()?;
    if !found.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    let name = CString::new(existing.as_os_str().as_bytes())?;
    // SAFETY: the name ends in NUL, and outlives the call.
    if unsafe { libc::access(name.as_ptr(), libc::W_OK | libc::X_OK) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // The user's groups are unknown, so a permission of the group counts as the user's.
    let is_denied =
        |user: u32| found.mode() & (if found.uid() == user { 0o200 } else { 0o022 }) == 0;
    match user.filter(|&user| user != 0 && is_denied(user)) {
        Some(user) => Err(io::Error::other(format!(
            "user {user} has no write permission for {}",
            escape::path(existing)
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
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
    fn file_with_other_contents_is_set_aside() {
        let directory = TestDirectory::new("archive-replaced");
        let disk = FileDisk::open(&directory.path().join("data")).unwrap();
        let path = directory.path().join("archive");
        for (number, bytes) in ["ol", "old", "old", "new", "ne"].into_iter().enumerate() {
            let mut file = disk.create(&number.to_string()).unwrap();
            file.write_at(bytes.as_bytes(), 0).unwrap();
            ArchiveFolder::new(&path).keep("a", &file, &mut |_| Ok(())).unwrap();
        }
        let kept = ["a", "replaced-1/a", "replaced-2/a", "replaced-3/a"]
            .map(|name| fs::read_to_string(path.join(name)).unwrap_or_default());
        assert_eq!(kept, ["ne", "old", "new", ""]);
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
        assert!(!path.join("a.part").exists());
        fs::write(directory.path().join("no-folder"), "").unwrap();
        let refused = ArchiveFolder::new(&directory.path().join("no-folder"));
        assert!(refused.keep("a", &file, &mut |_| Ok(())).is_err());
    }
}
