//! Detects file system properties, and turns off copy-on-write where btrfs allows it.
//!
//! A node allocates each segment in advance and then overwrites it, so that a full disk is an error only during allocation.
//! Copy-on-write breaks that: an overwrite needs new blocks, and without them a write fails and a store to a mapping raises
//! SIGBUS.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::fs::{IFlags, StatVfs, fstatfs, ioctl_getflags, ioctl_setflags, statvfs};

/// `XFS_SUPER_MAGIC` of linux/magic.h.
const XFS_MAGIC: i128 = 0x5846_5342;

/// The size and use of the file system of `path`.
pub(crate) fn usage(path: &Path) -> io::Result<StatVfs> {
    Ok(statvfs(path)?)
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

/// Whether the file is on XFS.
pub(super) fn is_on_xfs(file: &File) -> bool {
    magic(file) == Some(XFS_MAGIC)
}

/// Whether the file system is known to reuse a file's blocks. Snapshots prevent that on btrfs and ZFS.
pub(crate) fn overwrites_in_place(file: &File) -> bool {
    [Some(libc::EXT4_SUPER_MAGIC.into()), Some(XFS_MAGIC)].contains(&magic(file))
        || is_in_memory(file)
}

/// Whether the file is on btrfs and has copy-on-write enabled.
pub(crate) fn copies_on_write(file: &File) -> bool {
    btrfs_attributes(file).is_some_and(|attributes| !attributes.contains(IFlags::NOCOW))
}

/// Turns off copy-on-write for an empty file on btrfs. Does nothing on other file systems.
pub(crate) fn overwrite_in_place(empty: &File) {
    let Some(attributes) = btrfs_attributes(empty) else { return };
    // If btrfs refuses, as on zoned devices, the file still works while the disk has room.
    let _ = ioctl_setflags(empty, attributes | IFlags::NOCOW);
}

fn btrfs_attributes(file: &File) -> Option<IFlags> {
    if magic(file)? != libc::BTRFS_SUPER_MAGIC.into() {
        return None;
    }
    ioctl_getflags(file).ok()
}

/// The file system type. Its integer type differs between C libraries.
fn magic(file: &File) -> Option<i128> {
    Some(fstatfs(file).ok()?.f_type.into())
}
