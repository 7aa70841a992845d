//! Directories whose content a reboot loses.

use std::path::{Path, PathBuf};

use rustix::fs::statfs;

/// `RAMFS_MAGIC` of linux/magic.h.
const RAMFS_MAGIC: i128 = 0x8584_58f6;

/// Whether `path` is on tmpfs or ramfs, or would be if it were created.
#[must_use]
pub fn is_volatile(path: &Path) -> bool {
    let found = path.ancestors().find_map(|path| statfs(path).ok());
    found
        .is_some_and(|found| [libc::TMPFS_MAGIC.into(), RAMFS_MAGIC].contains(&found.f_type.into()))
}

/// The directory for temporary files, or `/var/tmp` if only that is on a disk.
#[must_use]
pub fn temporary_directory_on_disk() -> PathBuf {
    let usual = std::env::temp_dir();
    let lasting = Path::new("/var/tmp");
    if is_volatile(&usual) && lasting.is_dir() && !is_volatile(lasting) {
        lasting.to_owned()
    } else {
        usual
    }
}
