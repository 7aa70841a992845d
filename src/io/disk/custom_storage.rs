//! The marker of a data directory whose log is on a custom storage. Without it, a command that works
//! on files would take the node for an empty or a damaged one.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::links;
use super::read_only::BesideDisk;
use quorate_journal::snapshot::{snapshot_name, snapshots};
use quorate_journal::state::node_state::NODE_STATE_NAME;
use quorate_journal::{Disk, DurableFile, parse_segment_name};

/// Every release ignores a name that starts with a dot.
const MARKER: &str = ".custom-storage";
/// Reaches past a header that a storage may leave readable.
const COMPARED_BYTES: usize = 16 * 1024;

/// Records whether `disk` keeps the log or the node state outside `directory`, or there in a form of its own.
///
/// # Errors
/// Any I/O error.
pub fn record(directory: &Path, disk: &impl Disk) -> io::Result<()> {
    let marker = directory.join(MARKER);
    match (is_custom(directory, disk)?, marker.exists()) {
        (true, false) => {
            File::create_new(links::entry(marker)?).and_then(|_| File::open(directory)?.sync_all())
        }
        (false, true) => links::remove_file(marker),
        _ => Ok(()),
    }
}

/// A storage that only passes its calls on to the files is not custom, because every command works on it.
fn is_custom(directory: &Path, disk: &impl Disk) -> io::Result<bool> {
    let mut names = disk.list()?;
    names.retain(|name| name == NODE_STATE_NAME || parse_segment_name(name).is_some());
    if names.iter().any(|name| !directory.join(name).exists()) {
        return Ok(true);
    }
    let files = BesideDisk::new(directory);
    let snapshot = snapshots(disk)?.pop().map(snapshot_name);
    // The node state sorts after the segments, the newest of which may be blank.
    let mut samples = names.iter().rev().take(4).chain(names.first()).chain(&snapshot);
    Ok(samples.any(|name| {
        start_of(disk, name).zip(start_of(&files, name)).is_some_and(|(own, plain)| own != plain)
    }))
}

/// A read error shows nothing about the storage, and is left to the scrub.
fn start_of(disk: &impl Disk, name: &str) -> Option<Vec<u8>> {
    let mut bytes = vec![0; COMPARED_BYTES];
    let length = disk.open(name).ok()?.read_at(&mut bytes, 0).ok()?;
    bytes.truncate(length);
    Some(bytes)
}

/// Checks that the log, if there is one, is in the files of `directory`.
///
/// # Errors
/// `Unsupported`, with advice.
pub fn refuse(directory: &Path) -> io::Result<()> {
    if !directory.join(MARKER).exists() {
        return Ok(());
    }
    let why = format!(
        "this node keeps its log on a custom storage, which this command cannot read; nothing was \
         changed. Use that storage's own tools, or a member that keeps its log in files. If the node \
         no longer uses that storage, delete the file {MARKER}"
    );
    Err(io::Error::new(ErrorKind::Unsupported, why))
}
