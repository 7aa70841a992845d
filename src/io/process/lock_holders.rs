//! Finds and kills the processes that hold a shared lock on a file.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Signal, pidfd_send_signal};

/// Sends SIGKILL to every other process that holds a shared `flock` on `file`, and returns their
/// ids. It passes over processes that this user may not inspect.
///
/// # Errors
/// `/proc` cannot be read, or a holder cannot be signalled.
pub fn kill_shared_holders(file: &File) -> io::Result<Vec<u32>> {
    let (locked, mut killed) = (file.metadata()?, Vec::new());
    for pid in super::running()?.into_iter().map(|process| process.pid) {
        let path = Path::new("/proc").join(pid.to_string());
        // Opened before the check. The handle stays with this process even if its id is reused.
        let Ok(process) = File::open(&path) else { continue };
        if pid != std::process::id() && holds(&path, &locked) && kill(&process)? {
            killed.push(pid);
        }
    }
    Ok(killed)
}

fn holds(process: &Path, locked: &Metadata) -> bool {
    let is_shared_lock =
        |line: &str| line.starts_with("lock:") && line.contains("FLOCK") && line.contains("READ");
    let mut descriptors = fs::read_dir(process.join("fdinfo")).into_iter().flatten().flatten();
    descriptors.any(|descriptor| {
        // The lock is checked first, because looking at a file on a dead network mount would hang.
        fs::read_to_string(descriptor.path()).is_ok_and(|text| text.lines().any(is_shared_lock))
            && fs::metadata(process.join("fd").join(descriptor.file_name()))
                .is_ok_and(|open| (open.dev(), open.ino()) == (locked.dev(), locked.ino()))
    })
}

/// `process` is a directory in `/proc`. Returns false if the process has already exited.
fn kill(process: &File) -> io::Result<bool> {
    match pidfd_send_signal(process, Signal::KILL) {
        Ok(()) => Ok(true),
        Err(Errno::SRCH) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
