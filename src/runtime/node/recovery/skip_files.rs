//! The files about skipped entries in a data directory on the host.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::skip::SKIPPED_MAX;
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::links;
use quorate_io::disk::ownership::Owner;
use quorate_replica::maintenance::skip_files::{PAUSE_NAME, SkipFiles, TextFiles};
use quorate_sdk::environment::error::NodeError;

/// No file is read beyond this size. The name of an entry takes fewer than 64 bytes.
const FILE_BYTES_MAX: u64 = 64 * SKIPPED_MAX as u64;

#[derive(Clone, Debug)]
pub(crate) struct DataDirectory {
    path: PathBuf,
    /// Changes are not carried out.
    pub(crate) dry_run: bool,
}

pub(crate) fn skip_files(data_dir: &Path) -> SkipFiles<DataDirectory> {
    SkipFiles(DataDirectory { path: data_dir.to_owned(), dry_run: false })
}

impl TextFiles for DataDirectory {
    fn read(&self, name: &str) -> io::Result<String> {
        let mut bytes = Vec::new();
        match links::open(self.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            file => file?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?,
        };
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The leading newline ends a torn line.
    fn append(&self, name: &str, line: &str) -> io::Result<()> {
        if self.dry_run {
            return Ok(());
        }
        let (owner, path) = (Owner::of_node(&self.path), self.path.join(name));
        let mut file = owner.open(File::options().append(true), &path, 0o600)?;
        file.write_all(format!("\n{line}\n").as_bytes())?;
        file.sync_all()?;
        links::open(&self.path)?.sync_all()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if self.dry_run {
            return Ok(());
        }
        match links::remove_file(self.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| links::open(&self.path)?.sync_all()),
        }
    }
}

/// Why a pause was not set or removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PauseError {
    /// The node runs, or its data directory cannot be opened.
    #[error(transparent)]
    Node(NodeError),
    /// Other members rely on the current pause.
    #[error(
        "the node has confirmed its pause before entry {0}, and only the cluster can end it; start \
         the node, and run `quorate skip {0}` with or without --cancel"
    )]
    Confirmed(EntryId),
    /// The file cannot be read or written.
    #[error("cannot update {PAUSE_NAME}: {0}")]
    File(#[source] io::Error),
}

/// Makes a stopped node pause applying before `entry` from its next start on.
///
/// # Errors
/// [`PauseError`].
pub fn pause_before(data_dir: &Path, entry: EntryId) -> Result<(), PauseError> {
    fs::metadata(data_dir).map_err(PauseError::File)?;
    let _lock =
        FileDisk::open(data_dir).map_err(|error| PauseError::Node(NodeError::Disk(error)))?;
    let paused = skip_files(data_dir).pause_before(entry).map_err(PauseError::File)?;
    paused.map_err(PauseError::Confirmed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::types::Position;
    use quorate_replica::maintenance::skip_files::{StoredPause, Unapplied};

    fn entry(position: u64) -> EntryId {
        EntryId { position: Position(position), ..EntryId::default() }
    }

    #[test]
    fn proof_is_stored_only_for_entries_that_no_earlier_run_can_have_applied() {
        let directory = tempfile::tempdir().unwrap();
        let unapplied = Unapplied::new(skip_files(directory.path()), None);
        assert!(!unapplied.record(entry(640)).unwrap());
        unapplied.caught_up(Position(640));
        unapplied.caught_up(Position(9600));
        assert!(!unapplied.record(entry(608)).unwrap());
        assert_eq!(unapplied.files.unapplied().unwrap(), None);
        assert!(unapplied.record(entry(640)).unwrap());
        assert_eq!(unapplied.files.unapplied().unwrap(), Some(entry(640)));
    }

    #[test]
    fn pause_can_be_moved_only_until_it_is_confirmed() {
        let directory = tempfile::tempdir().unwrap();
        let files = skip_files(directory.path());
        pause_before(directory.path(), entry(32)).unwrap();
        pause_before(directory.path(), entry(64)).unwrap();
        files.confirm_pause(Position(96)).unwrap();
        assert!(matches!(pause_before(directory.path(), entry(32)), Err(PauseError::Confirmed(_))));
        let expected = StoredPause { entry: entry(64), since: Some(Position(96)), cause: None };
        assert_eq!(files.pause().unwrap(), Some(expected));
    }

    #[test]
    fn node_pauses_after_a_panic_only_with_a_proof() {
        let directory = tempfile::tempdir().unwrap();
        let unapplied = Unapplied::new(skip_files(directory.path()), Some(Position(64)));
        let cause = quorate_base::frame::panic_text::PanicText::new("two\nlines, 5 since");
        assert!(!unapplied.pause_after_panic(entry(32), &cause, None).unwrap());
        assert_eq!(unapplied.files.pause().unwrap(), None);
        for since in [None, Some(Position(96))] {
            assert!(unapplied.pause_after_panic(entry(64), &cause, since).unwrap());
            let expected = StoredPause { entry: entry(64), since, cause: Some(cause) };
            assert_eq!(unapplied.files.pause().unwrap(), Some(expected));
            assert_eq!(unapplied.files.unapplied().unwrap(), Some(entry(64)));
        }
    }
}
