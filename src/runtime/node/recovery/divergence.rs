//! The marker that keeps a node from starting after it has halted for a diverged state.

use std::io::{self, ErrorKind};
use std::path::Path;

use super::skip_files::skip_files;
use quorate_base::types::Sequence;
use quorate_journal::Disk;
use quorate_journal::snapshot::history;
use quorate_journal::state::replay_hashes::HASHES_NAME;
use quorate_replica::maintenance::skip_files::TextFiles;

/// Holds the last entry at which the state agreed with the majority's. An empty file counts too,
/// because a full disk may allow no more.
pub(crate) const DIVERGED_MARKER: &str = "state-diverged";

pub(crate) fn record(data_dir: &Path, agreed: Sequence) -> io::Result<()> {
    skip_files(data_dir).0.append(DIVERGED_MARKER, &agreed.0.to_string())
}

/// Returns the last agreed entry, or 0 if it is unknown, of a node that is marked.
pub fn recorded(data_dir: &Path) -> io::Result<Option<Sequence>> {
    if !data_dir.join(DIVERGED_MARKER).try_exists()? {
        return Ok(None);
    }
    let text = skip_files(data_dir).0.read(DIVERGED_MARKER)?;
    Ok(Some(Sequence(text.trim().parse().unwrap_or(0))))
}

/// Removes the marker, if any, and first the replay hashes and superseded snapshots of the diverged state.
pub(crate) fn clear(data_dir: &Path, disk: &impl Disk) -> io::Result<()> {
    if recorded(data_dir)?.is_none() {
        return Ok(());
    }
    history::clear(disk)?;
    match disk.remove(HASHES_NAME) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => disk.sync_directory()?,
    }
    skip_files(data_dir).0.remove(DIVERGED_MARKER)
}
