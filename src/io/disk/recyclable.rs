//! Decides whether a segment file can be overwritten without anybody else seeing it change.
#![allow(unsafe_code)] // no library has leases

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::file_system::{is_in_memory, overwrites_in_place};
use super::links;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// `F_SETSIG` of linux/fcntl.h.
const SET_SIGNAL: libc::c_int = 10;

/// See [`Disk::can_recycle`](quorate_journal::Disk::can_recycle).
pub(crate) fn can_recycle(path: &Path) -> bool {
    let opened = File::options().read(true).write(true).custom_flags(libc::O_NOFOLLOW).open(path);
    opened.is_ok_and(|file| {
        overwrites_in_place(&file)
            && is_open_only_here(&file)
            && file.metadata().is_ok_and(|found| found.nlink() == 1 && own_blocks(&file, &found))
    })
}

/// Opens a file that will not be recycled while it is open.
pub(crate) fn open_pinned(options: &OpenOptions, path: &Path) -> io::Result<File> {
    let file = links::open_with(options, path)?;
    // The kernel looks up the name before it counts the reader. A name that still exists proves
    // that the file was not recycled in between.
    fs::metadata(path).map(|_| file)
}

/// The kernel grants a write lease only if no process has another descriptor or mapping of the file.
fn is_open_only_here(file: &File) -> bool {
    // SAFETY: these commands take numbers only, and the descriptor is open.
    let set =
        |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) == 0 };
    // An open during the lease sends a signal. SIGIO would end the process; SIGURG is ignored.
    set(SET_SIGNAL, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}

/// Allocates holes and unshares reflinked blocks, so that no later write needs space.
fn own_blocks(file: &File, found: &Metadata) -> bool {
    let length = found.len();
    // A memory file system shares no pages and counts them exactly, and its `fallocate` visits each one.
    if found.blocks() * BLOCK_BYTES >= length && is_in_memory(file) {
        return true;
    }
    match fallocate(file, FallocateFlags::UNSHARE_RANGE, 0, length) {
        Err(Errno::OPNOTSUPP) => fallocate(file, FallocateFlags::empty(), 0, length).is_ok(),
        unshared => unshared.is_ok(),
    }
}
