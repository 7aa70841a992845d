//! The marker of a data directory whose log is on a custom storage. Without it, a command that works
//! on files would take the node for an empty one.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::links;
use quorate_journal::state::node_state::NODE_STATE_NAME;
use quorate_journal::{Disk, parse_segment_name};

/// Every release ignores a name that starts with a dot.
const MARKER: &str = ".custom-storage";

/// Records whether `disk` keeps the log or the node state outside `directory`.
///
/// # Errors
/// Any I/O error.
pub fn record(directory: &Path, disk: &impl Disk) -> io::Result<()> {
    let is_data = |name: &&String| *name == NODE_STATE_NAME || parse_segment_name(name).is_some();
    let is_elsewhere =
        disk.list()?.iter().filter(is_data).any(|name| !directory.join(name).exists());
    let marker = directory.join(MARKER);
    match (is_elsewhere, marker.exists()) {
        (true, false) => {
            File::create_new(links::entry(marker)?).and_then(|_| File::open(directory)?.sync_all())
        }
        (false, true) => links::remove_file(marker),
        _ => Ok(()),
    }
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
        "this node keeps its log on a custom storage, which this command cannot reach; nothing was \
         changed. Use that storage's own tools, or a member that keeps its log in files. If the node \
         no longer uses that storage, delete the file {MARKER}"
    );
    Err(io::Error::new(ErrorKind::Unsupported, why))
}
