//! The directory of a drill, which holds all its files, including the hot tiers.
//!
//! A marker file identifies it. The marker is created first and deleted last, so a start or an end
//! that was interrupted can always be ended. Every process of the drill holds a shared lock on the
//! marker. That lock, and no stored process id, tells [`end`] whom to kill, and the exclusive lock
//! proves that nobody is left.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_admin::terminal::complain;
use quorate_base::text::escape;
use quorate_data::host::launcher::this_program;
use quorate_io::process::lock_holders::kill_shared_holders;
use quorate_journal::backup::MANIFEST_NAME;
use quorate_journal::state::node_state::NODE_STATE_NAME;

use crate::failure::Failure;
use std::os::unix::fs::OpenOptionsExt;

pub(super) const MARKER_NAME: &str = "quorate.drill";
const MARKER_TEXT: &str =
    "This directory is a drill. `quorate drill end` deletes everything in it.\n";
/// The file that receives the service's events.
const EVENTS_NAME: &str = "service-events.txt";
/// How long killed processes may take to exit. Releasing much memory takes a while.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Makes this process a part of a drill, until it is dropped.
pub(crate) struct Membership {
    directory: PathBuf,
    marker: File,
}

impl Membership {
    /// Joins the drill with this marker file.
    pub(crate) fn join(path: &Path) -> Result<Self, Failure> {
        let marker = File::open(path).map_err(|error| Failure::file(path, error))?;
        match marker.try_lock_shared() {
            Ok(()) if marker.metadata().is_ok_and(|found| found.nlink() > 0) => {}
            Ok(()) | Err(TryLockError::WouldBlock) => {
                return Err(Failure::refused("the drill is being ended").at(path));
            }
            Err(TryLockError::Error(error)) => return Err(Failure::file(path, error)),
        }
        // If the host runs out of memory, the kernel must kill the drill and not a real node.
        if let Err(error) = fs::write("/proc/self/oom_score_adj", "1000") {
            complain(&format_args!("warning: cannot raise the drill's oom_score_adj: {error}"));
        }
        Ok(Self { directory: path.parent().unwrap_or(path).to_owned(), marker })
    }

    /// Turns a missing or empty directory into a drill. It must not lie within any of `sources`.
    pub(super) fn create(given: &Path, sources: &[&Path]) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::file(given, error);
        check_place(given, sources)?;
        match names(given) {
            Ok(names) if names.iter().any(|name| name == MARKER_NAME) => {
                let text =
                    "there is a drill already; end it with `drill end`, or pass another --dir";
                return Err(Failure::usage(text).at(given));
            }
            Ok(names) if !names.is_empty() => {
                let name = escape::path(Path::new(&names[0]));
                let text =
                    format!("the directory contains {name}; pass a new or empty one as --dir");
                return Err(Failure::usage(text).at(given));
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(error)),
            _ => {}
        }
        fs::create_dir_all(given).map_err(failed)?;
        let directory = given.canonicalize().map_err(failed)?;
        // It will hold the real cluster's data.
        fs::set_permissions(&directory, Permissions::from_mode(0o700)).map_err(failed)?;
        let path = directory.join(MARKER_NAME);
        let mut marker = File::create_new(&path).map_err(failed)?;
        marker
            .write_all(MARKER_TEXT.as_bytes())
            .and_then(|()| marker.sync_all())
            .map_err(failed)?;
        File::open(&directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
        Self::join(&path)
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Opens the file for the service's events, which all nodes append to.
    pub(crate) fn event_file(&self) -> io::Result<File> {
        File::options().create(true).append(true).mode(0o600).open(self.directory.join(EVENTS_NAME))
    }

    /// A command for this program. Its stdin is the locked marker, so that the new process belongs
    /// to the drill from its first instruction on.
    pub(super) fn command(&self) -> Result<Command, Failure> {
        let mut command = this_program()?;
        // The program's own `main` may talk to systemd too.
        for name in ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC"] {
            command.env_remove(name);
        }
        command.stdin(self.marker.try_clone().map_err(Failure::host("sharing the drill's lock"))?);
        Ok(command)
    }
}

/// Refuses a place in a data directory or backup, where an unknown file prevents a start or a restore.
fn check_place(given: &Path, sources: &[&Path]) -> Result<(), Failure> {
    let absolute = std::path::absolute(given).map_err(|error| Failure::file(given, error))?;
    let existing = absolute.ancestors().find_map(|above| above.canonicalize().ok());
    let sources: Vec<_> = sources.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let holds_data = |above: &&Path| {
        sources.iter().any(|source| source == above)
            || [NODE_STATE_NAME, MANIFEST_NAME].iter().any(|name| above.join(name).exists())
    };
    let Some(above) = existing.iter().flat_map(|path| path.ancestors()).find(holds_data) else {
        return Ok(());
    };
    let above = escape::path(above);
    let text = format!("{above} holds a cluster's data; pass a --dir outside that directory");
    Err(Failure::usage(text).at(given))
}

/// The entries of a directory, without the one that an empty file system has.
fn names(directory: &Path) -> io::Result<Vec<std::ffi::OsString>> {
    let names = fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.file_name()));
    names.filter(|name| !name.as_ref().is_ok_and(|name| name == "lost+found")).collect()
}

/// Kills the drill's processes and deletes its directory. Returns the number of those processes.
pub(super) fn end(directory: &Path) -> Result<usize, Failure> {
    let failed = |error: io::Error| Failure::file(directory, error);
    let Some(marker) = open_marker(directory).map_err(failed)? else {
        let text =
            format!("not a drill, because it has no valid {MARKER_NAME}; nothing was changed");
        return Err(Failure::usage(text).at(directory));
    };
    let (mut killed, deadline) = (BTreeSet::new(), Instant::now() + EXIT_TIMEOUT);
    loop {
        match marker.try_lock() {
            Ok(()) => break,
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                let found = kill_shared_holders(&marker);
                killed.extend(found.map_err(Failure::host("killing the drill's processes"))?);
                std::thread::sleep(POLL_INTERVAL);
            }
            Err(TryLockError::WouldBlock) => {
                let text = "a process of the drill still runs, so nothing was deleted; repeat the \
                            command as root, or as the user and in the container that started it";
                return Err(Failure::file(directory, text));
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
    }
    let directory = directory.canonicalize().map_err(failed)?;
    for name in names(&directory).map_err(failed)?.iter().filter(|name| *name != MARKER_NAME) {
        let path = directory.join(name);
        let is_directory = path.symlink_metadata().is_ok_and(|found| found.is_dir());
        let removed = if is_directory { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(|error| Failure::file(&path, error))?;
    }
    File::open(&directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
    fs::remove_file(directory.join(MARKER_NAME)).map_err(failed)?;
    if let Err(error) = fs::remove_dir(&directory) {
        // It is a mount point, or the user may not change its parent.
        complain(&format_args!("the empty directory {} stays: {error}", escape::path(&directory)));
    }
    Ok(killed.len())
}

/// `None` if the directory is not a drill.
fn open_marker(directory: &Path) -> io::Result<Option<File>> {
    let path = directory.join(MARKER_NAME);
    match path.symlink_metadata() {
        Ok(found) if found.is_file() => {}
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(error),
        _ => return Ok(None),
    }
    let (marker, mut text) = (File::open(path)?, Vec::new());
    (&marker).take(MARKER_TEXT.len() as u64 + 1).read_to_end(&mut text)?;
    // A start that failed while it wrote the marker has created nothing else.
    let is_drill =
        text == MARKER_TEXT.as_bytes() || (text.is_empty() && names(directory)?.len() == 1);
    Ok(is_drill.then_some(marker))
}
