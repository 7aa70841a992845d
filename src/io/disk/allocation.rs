//! Keeps XFS from allocating far ahead of a growing file.
//!
//! XFS reserves up to a file's size again beyond its end, until the file is closed, and `statvfs` counts that as used. A writer
//! would then seem to have reached the log's reserve, and the log would find its own room gone.
#![allow(unsafe_code)] // no library has the extent size hint

use std::fs::File;
use std::io;

use rustix::ioctl::{Getter, Opcode, Setter, ioctl, opcode};

use super::file_system::is_on_xfs;

/// The unit in which a file grows. It is a multiple of every block size of XFS.
const EXTENT_BYTES: u32 = 64 * 1024;
/// `FS_XFLAG_EXTSIZE` of linux/fs.h.
const HAS_EXTENT_SIZE: u32 = 0x800;
/// `FS_IOC_FSGETXATTR` of linux/fs.h.
const GET_ATTRIBUTES: Opcode = opcode::read::<Attributes>(b'X', 31);
/// `FS_IOC_FSSETXATTR` of linux/fs.h.
const SET_ATTRIBUTES: Opcode = opcode::write::<Attributes>(b'X', 32);

/// `struct fsxattr` of linux/fs.h.
#[repr(C)]
struct Attributes {
    flags: u32,
    extent_bytes: u32,
    others: [u32; 5],
}

/// Makes an empty file take its space as it is written. Other file systems do that anyway.
pub fn allocate_as_written(empty: &File) {
    if is_on_xfs(empty) {
        // If XFS refuses, the file still works while the disk has room.
        let _ = set_extent_size(empty);
    }
}

/// XFS does not allocate ahead of a file that has an extent size hint.
fn set_extent_size(empty: &File) -> io::Result<()> {
    // SAFETY: this request fills in a `struct fsxattr`.
    let get = unsafe { Getter::<GET_ATTRIBUTES, Attributes>::new() };
    // SAFETY: the descriptor is open, and the request changes nothing.
    let found = unsafe { ioctl(empty, get) }?;
    // The file has inherited a hint that an operator has given its directory.
    if found.flags & HAS_EXTENT_SIZE != 0 {
        return Ok(());
    }
    let flags = found.flags | HAS_EXTENT_SIZE;
    let wanted = Attributes { flags, extent_bytes: EXTENT_BYTES, ..found };
    // SAFETY: this request reads a `struct fsxattr`.
    let set = unsafe { Setter::<SET_ATTRIBUTES, Attributes>::new(wanted) };
    // SAFETY: the descriptor is open, and the request changes no memory of this process.
    Ok(unsafe { ioctl(empty, set) }?)
}
