//! The disk space that a backup needs, and may take.

use std::fs;
use std::io;
use std::path::Path;

use quorate_io::disk::backup_folder::BackupFolder;
use quorate_io::disk::files::{FileDisk, is_on_volume_of};
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::memory::hot_tier::free_bytes;
use quorate_journal::backup::BackupError;
use quorate_journal::output::OUTPUT_FOLDER;
use quorate_journal::snapshot::{parse_snapshot_name, snapshots};
use quorate_journal::space::{Limit, LogReserve, is_full};
use quorate_journal::{Disk, parse_segment_name};
use quorate_sdk::config::Settings;

use crate::failure::Failure;

/// The most that a backup of `directory` takes: the two newest snapshots, the log from the older of them on, and the
/// output streams.
pub fn backup_bytes(directory: &Path, segment_bytes: u64) -> io::Result<u64> {
    let data = BesideDisk::new(directory);
    let start = snapshots(&data)?.into_iter().rev().nth(1).unwrap_or_default();
    let is_copied = |name: &&String| {
        name.starts_with(OUTPUT_FOLDER)
            || parse_snapshot_name(name).is_some_and(|at| at >= start)
            || parse_segment_name(name).is_some_and(|base| base.plus(segment_bytes) > start)
    };
    // Retention may delete a file meanwhile.
    let size = |name: &String| fs::metadata(directory.join(name)).map_or(0, |file| file.len());
    Ok(data.list()?.iter().filter(is_copied).map(size).sum())
}

/// What a backup of a running node to `target` must leave free. That is nothing, unless the log shares the volume.
/// A backup that is known to fit may borrow the `replaced_bytes` of the older ones that are deleted after it.
pub(crate) fn limit(settings: &Settings, target: &FileDisk, replaced_bytes: u64) -> Limit {
    let directory = &settings.node.data_dir;
    let free = free_bytes(target.directory()).ok();
    let Some(free) = free.filter(|_| is_on_volume_of(target.directory(), directory)) else {
        return Limit::default();
    };
    let segment_bytes = settings.group.segment_bytes;
    let limit = LogReserve::new(segment_bytes, settings.disk.full_bytes).limit_at(free);
    let fits = backup_bytes(directory, segment_bytes).is_ok_and(|needed| needed <= free);
    limit.lending(if fits { replaced_bytes } else { 0 })
}

/// Removes a backup of `directory` that has failed with `error`. Returns the failure if the cause is a lack of space
/// that the sizes explain.
pub(crate) fn abandon(
    folder: BackupFolder,
    error: &BackupError,
    settings: &Settings,
    directory: &Path,
    to: &Path,
    limit: Limit,
) -> Option<Failure> {
    // First, so that the message has the space that is free without the backup.
    drop(folder);
    if !matches!(error, BackupError::Io { error, .. } if is_full(error)) {
        return None;
    }
    let needed_bytes = backup_bytes(directory, settings.group.segment_bytes).ok()?;
    let free_bytes = free_bytes(std::path::absolute(to).ok()?.parent()?).ok()?;
    let no_room = limit.shortage_of(needed_bytes, free_bytes)?;
    Some(Failure::file(to, no_room).hint("free space there, or back up to another file system"))
}
