//! The files that hold the builds of an installed node.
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
//! halted           the installed file that has halted the node in its trial; it counts as tried
//! declined         the installed file from which an operator has rolled back
//! failure          why the build that is being tried has not served
//! ```

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_data::host::layout::{self, CONFIG_DIR};
use quorate_io::disk::allocation::allocate_as_written;
use quorate_io::disk::files::is_on_volume_of;
use quorate_io::disk::unfinished::UnfinishedPath;
use quorate_io::memory::hot_tier::free_bytes;
use quorate_io::net::peer::Peer;
use quorate_journal::space::LogReserve;

use super::OWN_PROGRAM;
use super::file::{edition, is_running, is_same_build};
use super::table::{Build, Event, Facts, Kept, Slot, State};

pub(crate) const SERVING: &str = "serving";
const PREVIOUS: &str = "previous";
const BOOT: &str = "boot";
const TRIED: &str = "tried";
const HALTED: &str = "halted";
const DECLINED: &str = "declined";
const FAILURE: &str = "failure";
/// Two crashes within this time may be the fault of the build.
const CRASH_MEMORY: Duration = Duration::from_secs(600);
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const NOTE_BYTES_MAX: u64 = 64 * 1024;

#[derive(Clone, Debug)]
pub(crate) struct Builds {
    /// The instance name of the node's units.
    pub(super) name: String,
    pub(super) gateway_socket: PathBuf,
    directory: PathBuf,
    pub(crate) installed: PathBuf,
    pub(crate) serving: PathBuf,
    previous: PathBuf,
    replaced: PathBuf,
    /// The process before this one crashed while it served.
    follows_crash: bool,
    /// `install` has staged a build since the host booted.
    is_staged_since_boot: bool,
}

impl Builds {
    /// `None` unless `config` is the file of an installed node. It may be below another root.
    pub(crate) fn of(config: &Path) -> Option<Self> {
        let config = std::path::absolute(config).ok()?;
        let root = config.ancestors().nth(3)?;
        let place = |path: &Path| root.join(path.strip_prefix("/").unwrap_or(path));
        let is_installed = config.parent()? == place(Path::new(CONFIG_DIR));
        let name = layout::name_of(&config).filter(|_| is_installed)?;
        let installed = place(&layout::program_in(&place(&layout::drop_in(name)))?);
        let directory = place(&layout::builds(name));
        Some(Self {
            name: name.to_owned(),
            gateway_socket: place(&layout::gateway_socket(name)),
            serving: directory.join(SERVING).join(installed.file_name()?),
            previous: directory.join(PREVIOUS).join(installed.file_name()?),
            replaced: layout::replaced(&installed),
            directory,
            installed,
            follows_crash: false,
            is_staged_since_boot: place(&layout::staged_mark(name)).exists(),
        })
    }

    /// `None` unless this process is the installed node of the configuration file `config`.
    pub(crate) fn find(config: &Path) -> Option<Self> {
        let builds = Self::of(config).filter(Self::is_own)?;
        let files = [&builds.serving, &builds.installed, &builds.previous];
        let is_known = files.into_iter().any(|path| is_running(path));
        let follows_crash = builds.read(BOOT) == Some(boot_id() + SERVING);
        is_known.then_some(Self { follows_crash, ..builds })
    }

    /// The directory above the builds, which systemd gives to the node's user.
    pub(super) fn owner(&self) -> io::Result<fs::Metadata> {
        self.directory.with_file_name("").metadata()
    }

    /// Whether this process has the user who may run and change the kept builds.
    pub(super) fn is_own(&self) -> bool {
        let user = Peer::own().user;
        let is_foreign = self.directory.symlink_metadata().is_ok_and(|it| it.uid() != user);
        !is_foreign && self.owner().is_ok_and(|it| it.uid() == user)
    }

    /// Lets the next start in this boot try the installed build. Returns whether this one may.
    pub(crate) fn allow_trial(&self) -> bool {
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

    /// `None` if none of the node's files has that build.
    fn number(&self, path: &Path) -> Option<Build> {
        let files = [&self.installed, &self.replaced, &self.serving, &self.previous];
        files.iter().position(|other| is_same_build(path, other))
    }

    fn facts(&self) -> Facts {
        let build = |path: &Path| self.number(path);
        Facts {
            installed: build(&self.installed),
            replaced: build(&self.replaced),
            serving: build(&self.serving),
            previous: build(&self.previous),
            is_tried: self.names_installed(TRIED),
            has_halted: self.names_installed(HALTED),
            is_declined: self.is_declined(),
        }
    }

    pub(super) fn select(&self, event: Event) -> Option<&Path> {
        Some(match self.facts().select(event)? {
            Slot::Installed => self.installed.as_path(),
            Slot::Serving => self.serving.as_path(),
            Slot::Previous => self.previous.as_path(),
            Slot::Replaced => self.replaced.as_path(),
        })
    }

    /// What to keep when the running build is installed.
    pub(crate) fn kept_by_install(&self) -> Kept {
        self.facts().kept_by_install(self.number(Path::new(OWN_PROGRAM)).unwrap_or(Build::MAX))
    }

    /// Whether an operator has rolled back from the installed file.
    pub(crate) fn is_declined(&self) -> bool {
        self.names_installed(DECLINED)
    }

    /// For a node that has no earlier build.
    pub(super) fn how_to_go_back(&self) -> String {
        let step = if self.replaced.exists() {
            "run `quorate install --roll-back`"
        } else {
            "install that build"
        };
        let command = self.command_to_go_back();
        format!("it has kept no earlier build; {step} on each host, and then run `{command}`")
    }

    /// The command for the earlier program, once it is installed.
    pub(crate) fn command_to_go_back(&self) -> &'static str {
        if self.previous.exists() {
            "quorate restart --cluster --roll-back"
        } else {
            "quorate restart --cluster --keep-limits"
        }
    }

    /// Makes the unit start `earlier`, without a trial. Returns the file that the unit starts.
    pub(super) fn go_back_to(&self, earlier: &Path) -> io::Result<&Path> {
        let _lock = self.lock()?;
        // First, so that no start after a crash takes the installed build for a staged one.
        if earlier != self.installed {
            self.mark_installed(DECLINED)?;
        }
        self.take_failure();
        if !is_same_build(earlier, &self.serving) {
            match self.copy(earlier) {
                // The disk may be full.
                Err(_) if earlier == self.previous => self.serve(earlier)?,
                copied => copied?.finish(|part| self.serve(part))?,
            }
        }
        Ok(&self.serving)
    }

    /// Records that this process is about to execute `next`.
    pub(super) fn leave_for(&self, next: &Path) -> io::Result<()> {
        // The next process must not take this restart for a crash.
        self.allow_trial();
        self.mark_installed(if next == self.installed { TRIED } else { DECLINED })?;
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

    /// A build that halts may have damaged the node's data. The earlier build then fails too, and
    /// that must not clear the installed one of the blame.
    pub(super) fn record_halt(&self) -> io::Result<()> {
        self.mark_installed(HALTED)
    }

    pub(super) fn record_failure(&self, why: &str) -> io::Result<()> {
        self.write(FAILURE, why)
    }

    pub(super) fn take_failure(&self) -> Option<String> {
        let why = self.read(FAILURE)?;
        let _ = fs::remove_file(self.directory.join(FAILURE)); // or else it is reported once more
        Some(why)
    }

    /// Lets the next start try the installed build again, unless that has halted.
    pub(crate) fn forget_trial(&self) {
        self.take_failure();
        let _ = fs::remove_file(self.directory.join(TRIED)); // `restart` tries it in any case
    }

    /// Makes the running build the one that the unit starts.
    pub(super) fn keep_running_build(
        &self,
        data_dir: &Path,
        reserve: LogReserve,
    ) -> io::Result<()> {
        let _lock = self.lock();
        // A roll-back has overtaken this start.
        if self.facts().state() == State::Declined && is_running(&self.installed) {
            return Ok(());
        }
        let copied =
            self.check_room(data_dir, reserve).and_then(|()| self.copy(Path::new(OWN_PROGRAM)));
        self.take_failure();
        // Even without a copy, because the old build may not understand what this one goes on to write.
        // After a roll-back, the rejected build must not become the one to go back to.
        if copied.is_err() || !is_running(&self.previous) {
            self.retire()?;
        }
        copied?.finish(|part| self.serve(part))
    }

    /// Fails if a copy of the running build would keep the reserve of the log in `data_dir`.
    fn check_room(&self, data_dir: &Path, reserve: LogReserve) -> io::Result<()> {
        let free = free_bytes(&self.directory).ok();
        let Some(free) = free.filter(|_| is_on_volume_of(&self.directory, data_dir)) else {
            return Ok(());
        };
        let size = |path: &Path| path.metadata().map_or(0, |file| file.len());
        // The serving build replaces the previous one, if there are both.
        let replaced_bytes = if self.serving.exists() { size(&self.previous) } else { 0 };
        let limit = reserve.limit_at(free).lending(replaced_bytes);
        let shortage = limit.shortage_of(size(Path::new(OWN_PROGRAM)), free);
        shortage.map_or(Ok(()), |no_room| Err(no_room.into()))
    }

    /// Keeps the node and a command on its host from changing the builds at the same time.
    fn lock(&self) -> io::Result<File> {
        fs::create_dir_all(self.directory.join(SERVING))?;
        let directory = File::open(&self.directory)?;
        let begin = Instant::now();
        while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) {
            if begin.elapsed() >= LOCK_TIMEOUT {
                return Err(io::Error::other("another process is changing the builds"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(directory)
    }

    /// Returns a durable copy under a temporary name.
    fn copy(&self, from: &Path) -> io::Result<UnfinishedPath> {
        let part = UnfinishedPath::new(self.directory.join("part"));
        allocate_as_written(&File::create(part.path())?);
        fs::copy(from, part.path())?;
        File::open(part.path())?.sync_all()?;
        Ok(part)
    }

    fn serve(&self, file: &Path) -> io::Result<()> {
        fs::rename(file, &self.serving)?;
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
        // `install` reads these as root, so they must not lead to a device or a pipe.
        let path = self.directory.join(name);
        path.symlink_metadata().ok().filter(|it| it.is_file() && it.len() <= NOTE_BYTES_MAX)?;
        fs::read_to_string(path).ok()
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
