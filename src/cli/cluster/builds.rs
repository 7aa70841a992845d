//! The builds of an installed node.
//!
//! The *installed* program, which root owns, is only staged. The node keeps a copy of the last build
//! that has served, and its unit starts that copy if it exists. Root never runs a copy, because the
//! node's user can write it.
//!
//! ```text
//! serving/NAME     the last build that has served
//! previous/NAME    the one before it
//! boot             the boot in which a start may try the installed build, unless it is marked as serving
//! tried            the installed file that was tried last; only `restart` tries it again
//! declined         the installed file from which an operator has rolled back
//! failure          why the build that is being tried has not served
//! ```

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_base::frame::crc::crc32c;
use quorate_io::net::peer::Peer;

use super::node::OWN_PROGRAM;
use crate::install;

pub(crate) const SERVING: &str = "serving";
const PREVIOUS: &str = "previous";
const BOOT: &str = "boot";
const TRIED: &str = "tried";
const DECLINED: &str = "declined";
const FAILURE: &str = "failure";
/// Two crashes within this time may be the fault of the build.
const CRASH_MEMORY: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub(super) struct Builds {
    directory: PathBuf,
    pub(super) installed: PathBuf,
    pub(super) serving: PathBuf,
    previous: PathBuf,
    /// The process before this one crashed while it served.
    follows_crash: bool,
    /// `install` has staged a build since the host booted.
    is_staged_since_boot: bool,
}

impl Builds {
    /// `None` unless this process is the installed node of the configuration file `config`.
    pub(super) fn find(config: &Path) -> Option<Self> {
        let install::BuildPlaces { installed, directory, staged_mark } =
            install::places_of_builds(config)?;
        let serving = directory.join(SERVING).join(installed.file_name()?);
        let previous = directory.join(PREVIOUS).join(installed.file_name()?);
        let is_owner = directory.parent()?.metadata().ok()?.uid() == Peer::own().user;
        let is_known = [&serving, &installed, &previous].into_iter().any(|path| is_running(path));
        let follows_crash =
            fs::read_to_string(directory.join(BOOT)).is_ok_and(|it| it == boot_id() + SERVING);
        (is_owner && is_known).then_some(Self {
            directory,
            installed,
            serving,
            previous,
            follows_crash,
            is_staged_since_boot: staged_mark.exists(),
        })
    }

    /// Lets the next start in this boot try the installed build. Returns whether this one may.
    pub(super) fn allow_trial(&self) -> bool {
        let boot = boot_id();
        let is_allowed = match self.read(BOOT).filter(|noted| noted.starts_with(&boot)) {
            Some(noted) => noted == boot,
            // If an installation precedes the first start of a boot, an operator is starting the node.
            None => self.is_staged_since_boot,
        };
        let _ = self.write(BOOT, &boot); // without it, only `restart` changes the build
        is_allowed
    }

    /// Keeps a crash from changing the build. A second one in a row may, because the installed build may be the fix.
    pub(super) fn forbid_trial(&self) {
        if !self.follows_crash {
            let _ = self.write(BOOT, &(boot_id() + SERVING)); // that build would still have to pass its check
        }
    }

    /// Blocks until the last crash is too long ago to count.
    pub(super) fn outlive_crash(mut self) {
        if core::mem::take(&mut self.follows_crash) {
            std::thread::sleep(CRASH_MEMORY);
            self.forbid_trial();
        }
    }

    /// Whether the installed program is another build than this one, and has not had its chance.
    pub(super) fn has_untried(&self) -> bool {
        self.installed.exists()
            && !self.names_installed(TRIED)
            && !self.names_installed(DECLINED)
            && !is_running(&self.installed)
    }

    /// The program for a restart. A roll-back leaves the installed build, so repeating it changes nothing.
    pub(super) fn next(&self, rolls_back: bool) -> Option<&Path> {
        let kept = [&self.serving, &self.previous].into_iter().filter(|path| path.exists());
        let other = || {
            kept.clone().find(|path| !is_same_build(path, &self.installed)).map(PathBuf::as_path)
        };
        if rolls_back {
            // The operator may have begun to go back by installing the previous build.
            return if is_same_build(&self.previous, &self.installed) {
                Some(&self.installed)
            } else {
                other()
            };
        }
        self.names_installed(DECLINED).then(other).flatten().or(Some(&self.installed))
    }

    /// Records that this process is about to execute `next`.
    pub(super) fn leave_for(&self, next: &Path, keeps_builds: bool) -> io::Result<()> {
        // The next process must not take this restart for a crash.
        self.allow_trial();
        self.mark_installed(if next == self.installed { TRIED } else { DECLINED })?;
        if !keeps_builds {
            // A release before 0.1.5 would never replace the copy, so the unit must start that release itself.
            return self.retire();
        }
        if self.is_new(next) {
            // Written first, because a build that crashes says nothing.
            self.record_failure(
                "it ended without a message, or hung at its start; see the journal of its unit",
            )?;
        }
        Ok(())
    }

    /// Whether `next` would replace another build that has served.
    pub(super) fn is_new(&self, next: &Path) -> bool {
        self.serving.exists() && !is_same_build(next, &self.serving)
    }

    /// Keeps later starts from trying the installed build again.
    pub(super) fn reject_installed(&self, why: &str) -> io::Result<()> {
        self.mark_installed(TRIED)?;
        self.record_failure(why)
    }

    pub(super) fn record_failure(&self, why: &str) -> io::Result<()> {
        self.write(FAILURE, why)
    }

    pub(super) fn take_failure(&self) -> Option<String> {
        let why = self.read(FAILURE)?;
        let _ = fs::remove_file(self.directory.join(FAILURE)); // or else it is reported once more
        Some(why)
    }

    /// Lets the next start try the installed build again.
    pub(super) fn forget_trial(&self) {
        self.take_failure();
        let _ = fs::remove_file(self.directory.join(TRIED)); // `restart` tries it in any case
    }

    /// Makes the running build the one that the unit starts.
    pub(super) fn keep_running_build(&self) -> io::Result<()> {
        let part = self.directory.join("part");
        let copied = fs::create_dir_all(self.directory.join(SERVING))
            .and_then(|()| fs::copy(OWN_PROGRAM, &part))
            .and_then(|_| File::open(&part)?.sync_all());
        if copied.is_err() {
            let _ = fs::remove_file(&part); // it may never have been made
        }
        self.take_failure();
        // Even without a copy, because the old build may not understand what this one goes on to write.
        // After a roll-back, the rejected build must not become the one to go back to.
        if copied.is_err() || !is_running(&self.previous) {
            self.retire()?;
        }
        copied?;
        fs::rename(&part, &self.serving)?;
        File::open(self.directory.join(SERVING))?.sync_all()
    }

    fn retire(&self) -> io::Result<()> {
        fs::create_dir_all(self.directory.join(PREVIOUS))?;
        match fs::rename(&self.serving, &self.previous) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            moved => moved.and_then(|()| File::open(self.directory.join(SERVING))?.sync_all()),
        }
    }

    fn names_installed(&self, name: &str) -> bool {
        self.read(name).is_some_and(|noted| Some(noted) == edition(&self.installed))
    }

    fn mark_installed(&self, name: &str) -> io::Result<()> {
        if self.names_installed(name) {
            return Ok(());
        }
        self.write(name, &edition(&self.installed).unwrap_or_default())
    }

    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.directory.join(name)).ok()
    }

    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        let path = self.directory.join(name);
        fs::create_dir_all(&self.directory)?;
        fs::write(&path, text)?;
        File::open(path)?.sync_all()
    }
}

/// In a system container, a unit sees the id of the outer host. A directory that systemd creates when
/// it starts tells the container's boots apart.
fn boot_id() -> String {
    let kernel = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    kernel + &edition(Path::new("/run/systemd/inaccessible")).unwrap_or_default()
}

/// A text that changes whenever the file is replaced or installed again.
pub(super) fn edition(path: &Path) -> Option<String> {
    let file = path.metadata().ok()?;
    Some(format!("{} {}.{:09}", file.len(), file.mtime(), file.mtime_nsec()))
}

/// Whether the file holds the build that this process runs.
pub(crate) fn is_running(path: &Path) -> bool {
    is_same_build(path, Path::new(OWN_PROGRAM))
}

/// Lets the builds of several hosts be compared.
pub(super) fn checksum(path: &Path) -> Option<u32> {
    let mut file = BufReader::new(File::open(path).ok()?);
    let mut sum = 0;
    while let bytes @ [_, ..] = file.fill_buf().ok()? {
        sum = crc32c(sum, bytes);
        file.consume(file.buffer().len());
    }
    Some(sum)
}

fn is_same_build(one: &Path, other: &Path) -> bool {
    let compare = || -> io::Result<bool> {
        let first = one.metadata()?;
        let second = other.metadata()?;
        let is_same_file = (first.dev(), first.ino()) == (second.dev(), second.ino());
        if is_same_file || first.len() != second.len() {
            return Ok(is_same_file);
        }
        let mut one = BufReader::new(File::open(one)?);
        let mut other = BufReader::new(File::open(other)?);
        loop {
            let count = one.fill_buf()?.len().min(other.fill_buf()?.len());
            if count == 0 || one.buffer()[..count] != other.buffer()[..count] {
                return Ok(count == 0);
            }
            one.consume(count);
            other.consume(count);
        }
    };
    compare().unwrap_or(false)
}
