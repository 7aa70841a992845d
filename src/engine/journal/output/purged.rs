//! Records how far retention has come, so that a start can tell purged messages from lost ones.
//!
//! The record is the name of an empty file, which needs no space on a full disk.

use std::io;

use super::{OUTPUT_FOLDER, remove_if_present};
use crate::Disk;
use crate::storage::parse_position;

pub(super) fn purged_name(total: u64) -> String {
    format!("{OUTPUT_FOLDER}{total:016x}.purged")
}

pub(super) fn parse_purged_name(name: &str) -> Option<u64> {
    Some(parse_position(name.strip_prefix(OUTPUT_FOLDER)?.strip_suffix(".purged")?)?.0)
}

/// Replaces the record `old`. The caller syncs the directory.
pub(super) fn record_purged(disk: &impl Disk, old: u64, new: u64) -> io::Result<()> {
    if new > 0
        && let Err(error) = disk.create(&purged_name(new))
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }
    if old == new { Ok(()) } else { remove_if_present(disk, &purged_name(old)) }
}
