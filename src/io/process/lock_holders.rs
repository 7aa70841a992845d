//! Finds and kills the processes that hold a shared lock on a file.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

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
    let (handle, details) = (process.as_raw_fd(), std::ptr::null::<libc::siginfo_t>());
    // SAFETY: the descriptor is open, and the kernel accepts a null pointer for the details.
    if unsafe { libc::syscall(libc::SYS_pidfd_send_signal, handle, libc::SIGKILL, details, 0) } == 0
    {
        return Ok(true);
    }
    let error = io::Error::last_os_error();
    if error.raw_os_error() == Some(libc::ESRCH) { Ok(false) } else { Err(error) }
}
