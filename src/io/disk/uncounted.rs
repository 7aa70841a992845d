//! Finds the space that btrfs has given away, but that `statvfs` still reports as free.
//!
//! btrfs counts new data only when it commits a transaction, by default every 30 s. A writer could take the log's whole
//! reserve in that time without seeing the free space change.
#![allow(unsafe_code)] // no library has the id of a btrfs file system

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::fs::statfs;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

/// `BTRFS_IOC_FS_INFO` of linux/btrfs.h.
const GET_INFO: Opcode = opcode::read::<Info>(0x94, 31);
/// Data that waits in the page cache, and data that has its blocks but is in no committed transaction.
const COUNTERS: [&str; 2] = ["bytes_may_use", "bytes_reserved"];

/// `struct btrfs_ioctl_fs_info_args` of linux/btrfs.h.
#[repr(C)]
struct Info {
    devices: [u64; 2],
    id: [u8; 16],
    others: [u64; 124],
}

/// Returns 0 on other file systems, and where `/sys` is hidden.
pub(crate) fn uncounted_bytes(directory: &Path) -> u64 {
    let is_btrfs = statfs(directory)
        .is_ok_and(|found| i128::from(found.f_type) == i128::from(libc::BTRFS_SUPER_MAGIC));
    if is_btrfs { read_counters(directory).unwrap_or(0) } else { 0 }
}

fn read_counters(directory: &Path) -> io::Result<u64> {
    let directory = File::open(directory)?;
    let mut info = Info { devices: [0; 2], id: [0; 16], others: [0; 124] };
    // SAFETY: this request reads and fills in a `struct btrfs_ioctl_fs_info_args`.
    let get = unsafe { Updater::<GET_INFO, Info>::new(&mut info) };
    // SAFETY: the descriptor is open, and the request changes nothing but that structure.
    unsafe { ioctl(&directory, get) }?;
    let id = [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex::encode(&info.id[part])).join("-");
    let read = |name| {
        let text = fs::read_to_string(format!("/sys/fs/btrfs/{id}/allocation/data/{name}"))?;
        text.trim().parse::<u64>().map_err(io::Error::other)
    };
    COUNTERS.into_iter().map(read).sum()
}
