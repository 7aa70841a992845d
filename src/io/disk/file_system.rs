//! Detects file system properties, and turns off copy-on-write where btrfs allows it.
//!
//! A node allocates each segment in advance and then overwrites it, so that a full disk is an error only during allocation.
//! Copy-on-write breaks that: an overwrite needs new blocks, and without them a write fails and a store to a mapping raises
//! SIGBUS.
#![allow(unsafe_code)] // system calls that the standard library does not have

use std::ffi::CString;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// `FS_NOCOW_FL` of linux/fs.h, the `C` attribute of chattr(1).
const NO_COPY_ON_WRITE: libc::c_int = 0x0080_0000;
/// `XFS_SUPER_MAGIC` of linux/magic.h.
const XFS_MAGIC: i128 = 0x5846_5342;

/// The size and use of the file system of `path`.
pub(crate) fn usage(path: &Path) -> io::Result<libc::statvfs> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut found = core::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: `path` is a terminated string and `found` has room for the result; both outlive the call.
    if unsafe { libc::statvfs(path.as_ptr(), found.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call succeeded, so it filled the structure.
    Ok(unsafe { found.assume_init() })
}

/// The free inodes of the file system of `path`. `None` if it has no fixed number, like btrfs.
pub(super) fn free_inodes(path: &Path) -> Option<u64> {
    usage(path).ok().filter(|found| found.f_files > 0).map(|found| found.f_favail)
}

/// Names the cause if `path` could not be created for lack of inodes. The kernel calls that a lack of space.
pub(super) fn explain_creation(path: &Path, error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::StorageFull && path.parent().and_then(free_inodes) == Some(0) {
        return io::Error::new(ErrorKind::StorageFull, "the file system has no free inodes");
    }
    error
}

/// Whether the file is on tmpfs.
pub(crate) fn is_in_memory(file: &File) -> bool {
    magic(file) == Some(libc::TMPFS_MAGIC.into())
}

/// Whether the file system is known to reuse a file's blocks. Snapshots prevent that on btrfs and ZFS.
pub(crate) fn overwrites_in_place(file: &File) -> bool {
    [Some(libc::EXT4_SUPER_MAGIC.into()), Some(XFS_MAGIC)].contains(&magic(file))
        || is_in_memory(file)
}

/// Whether the file is on btrfs and has copy-on-write enabled.
pub(crate) fn copies_on_write(file: &File) -> bool {
    btrfs_attributes(file).is_some_and(|attributes| attributes & NO_COPY_ON_WRITE == 0)
}

/// Turns off copy-on-write for an empty file on btrfs. Does nothing on other file systems.
pub(crate) fn overwrite_in_place(empty: &File) {
    let Some(attributes) = btrfs_attributes(empty) else { return };
    let attributes = attributes | NO_COPY_ON_WRITE;
    // If btrfs refuses, as on zoned devices, the file still works while the disk has room.
    // SAFETY: the descriptor is open, and the kernel reads one `int` from the pointer.
    unsafe { libc::ioctl(empty.as_raw_fd(), libc::FS_IOC_SETFLAGS, &raw const attributes) };
}

fn btrfs_attributes(file: &File) -> Option<libc::c_int> {
    if magic(file)? != libc::BTRFS_SUPER_MAGIC.into() {
        return None;
    }
    let mut attributes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and the kernel writes one `int` to the pointer.
    let result =
        unsafe { libc::ioctl(file.as_raw_fd(), libc::FS_IOC_GETFLAGS, &raw mut attributes) };
    (result == 0).then_some(attributes)
}

/// The file system type. Its integer type differs between C libraries.
fn magic(file: &File) -> Option<i128> {
    let mut found = core::mem::MaybeUninit::<libc::statfs>::uninit();
    // SAFETY: the descriptor is open, and `found` has room for the result.
    if unsafe { libc::fstatfs(file.as_raw_fd(), found.as_mut_ptr()) } != 0 {
        return None;
    }
    // SAFETY: the call succeeded, so it filled the structure.
    Some(unsafe { found.assume_init() }.f_type.into())
}
