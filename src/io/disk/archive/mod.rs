//! The archive: a folder on any file system, to which segments are copied before retention deletes
//! them. It only grows, and any number of nodes and clusters may share it.
//!
//! `layout` has the names, `store` adds a segment, and `history` finds the files that a reader sees.

mod history;
#[cfg(test)]
mod history_tests;
mod layout;
mod schema;
mod segment;
mod store;
#[cfg(test)]
mod tests;

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};

pub(crate) use self::history::SegmentPaths;
#[doc(hidden)]
pub use self::history::{histories_after, history_of, other_histories};
#[doc(hidden)]
pub use self::schema::archived_schema;
use crate::process::background;
use quorate_base::text::escape;
use quorate_journal::DurableFile;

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

    /// Makes sure that the archive has the segment `file`, whose name is `name`. No archived file
    /// changes: a copy with the same frames is enough, and a segment of another history goes into a
    /// folder of that history. `pace` is called with the size of each piece. It may block, or return
    /// an error to abort the copy.
    ///
    /// # Errors
    /// Any I/O error, or the error of `pace`. An incomplete copy never gets the final name.
    pub fn keep(
        &self,
        name: &str,
        file: &impl DurableFile,
        pace: &mut dyn FnMut(usize) -> io::Result<()>,
    ) -> io::Result<()> {
        store::keep(&self.path, name, file, pace)
    }
}

/// Copies to the archive on another thread, so that a hung file system holds up only that thread.
#[derive(Debug)]
pub struct Archiver {
    folder: ArchiveFolder,
    /// The schema of a typed service, which is stored with the next segment.
    #[doc(hidden)]
    pub schema: Option<Vec<u8>>,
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
        Self { folder, schema: None, hung_after: HUNG_AFTER, running: None }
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
        let json = self.schema.clone();
        let yields = background::is_entered();
        thread::Builder::new().name("quorate-archive".to_owned()).spawn(move || {
            background::enter_if(yields);
            // The channel holds the copy to the caller's pace, and ends it once the caller has gone.
            let done = folder.keep(&target, &file, &mut |bytes| {
                reports.send(Progress::Piece(bytes)).map_err(|_| io::ErrorKind::Interrupted.into())
            });
            if let (Ok(()), Some(json)) = (&done, json) {
                // A failure must not fill the node's disk. The next segment brings the schema again.
                let _ = schema::keep(&folder.path, &target, &file, &json);
            }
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
fn check_access(path: &Path, user: Option<u32>) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().find(|above| above.exists()).unwrap_or(&path);
    let found = existing.metadata()?;
    if !found.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    rustix::fs::access(existing, rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK)?;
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
