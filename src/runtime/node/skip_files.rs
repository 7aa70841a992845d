//! The files of a data directory that concern skipped entries. Each holds lines of text, and
//! ignores a torn line.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::frame::entry_id::EntryId;
use crate::frame::skip::Skipped;
use crate::io::files::HostDisk;
use crate::io::ownership::Owner;
use crate::runtime::environment::error::NodeError;
use crate::types::Position;

/// Names an entry that the node has never applied. It is removed before the node may apply it.
pub(crate) const UNAPPLIED_NAME: &str = "unapplied-entry";
/// Names the entry before which applying is paused.
pub(crate) const PAUSE_NAME: &str = "apply-paused";
/// Lists the entries that committed records skip.
pub(crate) const SKIPPED_NAME: &str = "skipped-entries";
/// No file is read beyond this size.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A pause, as its file has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StoredPause {
    pub(crate) entry: EntryId,
    /// The end of the log when the pause began. Set before the node confirms the pause to others,
    /// who rely on it from then on.
    pub(crate) since: Option<Position>,
}

/// The files in one data directory.
#[derive(Clone, Debug)]
pub(crate) struct SkipFiles {
    directory: PathBuf,
    /// Changes are not carried out.
    pub(crate) dry_run: bool,
}

impl SkipFiles {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { directory: data_dir.to_owned(), dry_run: false }
    }

    pub(crate) fn unapplied(&self) -> io::Result<Option<EntryId>> {
        Ok(entries(&self.read(UNAPPLIED_NAME)?).last())
    }

    pub(crate) fn pause(&self) -> io::Result<Option<StoredPause>> {
        let text = self.read(PAUSE_NAME)?;
        let since = |line: &str| line.strip_suffix(" since")?.parse().ok().map(Position);
        let since = text.lines().find_map(since);
        Ok(entries(&text).last().map(|entry| StoredPause { entry, since }))
    }

    pub(crate) fn confirm_pause(&self, since: Position) -> io::Result<()> {
        self.append(PAUSE_NAME, format_args!("{} since", since.0))
    }

    pub(crate) fn skipped(&self) -> io::Result<Skipped> {
        let mut skipped = Skipped::default();
        for entry in entries(&self.read(SKIPPED_NAME)?) {
            skipped.insert(entry);
        }
        Ok(skipped)
    }

    /// Appends a line durably. The leading newline ends a torn line.
    pub(crate) fn append(&self, name: &str, line: impl Display) -> io::Result<()> {
        if self.dry_run {
            return Ok(());
        }
        let (owner, path) = (Owner::of_node(&self.directory), self.directory.join(name));
        let mut file = owner.open(File::options().append(true), &path, 0o600)?;
        file.write_all(format!("\n{line}\n").as_bytes())?;
        file.sync_all()?;
        File::open(&self.directory)?.sync_all()
    }

    /// Removes a file durably, if it exists.
    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        if self.dry_run {
            return Ok(());
        }
        match fs::remove_file(self.directory.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| File::open(&self.directory)?.sync_all()),
        }
    }

    fn read(&self, name: &str) -> io::Result<String> {
        let mut bytes = Vec::new();
        match File::open(self.directory.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            file => file?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?,
        };
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

fn entries(text: &str) -> impl Iterator<Item = EntryId> {
    text.lines().filter_map(|line| line.parse().ok())
}

/// What a node can prove about the entries that it has never applied.
#[derive(Debug)]
pub(crate) struct Unapplied {
    pub(crate) files: SkipFiles,
    /// No earlier run has applied an entry at or above this position. `u64::MAX` if unknown.
    bound: AtomicU64,
}

impl Unapplied {
    pub(crate) fn new(files: SkipFiles, bound: Option<Position>) -> Self {
        Self { files, bound: AtomicU64::new(bound.map_or(u64::MAX, |bound| bound.0)) }
    }

    /// Sets an unknown bound, once a node that lost data has caught up to `tail` again.
    pub(crate) fn caught_up(&self, tail: Position) {
        let _ = self.bound.compare_exchange(u64::MAX, tail.0, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Stores the proof for an entry that this run has not applied and will not apply. Returns
    /// false if an earlier run may have applied it.
    pub(crate) fn record(&self, entry: EntryId) -> io::Result<bool> {
        let proven = entry.position.0 >= self.bound.load(Ordering::Acquire);
        if proven && self.files.unapplied()? != Some(entry) {
            self.files.append(UNAPPLIED_NAME, entry)?;
        }
        Ok(proven)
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
        "the node has confirmed its pause before entry {0}, and only the group can end it; start \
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
        HostDisk::open(data_dir).map_err(|error| PauseError::Node(NodeError::Disk(error)))?;
    let files = SkipFiles::new(data_dir);
    match files.pause().map_err(PauseError::File)? {
        Some(pause) if pause.entry == entry => Ok(()),
        Some(StoredPause { entry, since: Some(_) }) => Err(PauseError::Confirmed(entry)),
        _ => files.append(PAUSE_NAME, entry).map_err(PauseError::File),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(position: u64) -> EntryId {
        EntryId { position: Position(position), ..EntryId::default() }
    }

    #[test]
    fn proof_is_stored_only_for_entries_that_no_earlier_run_can_have_applied() {
        let directory = tempfile::tempdir().unwrap();
        let unapplied = Unapplied::new(SkipFiles::new(directory.path()), None);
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
        let files = SkipFiles::new(directory.path());
        pause_before(directory.path(), entry(32)).unwrap();
        pause_before(directory.path(), entry(64)).unwrap();
        files.confirm_pause(Position(96)).unwrap();
        assert!(matches!(pause_before(directory.path(), entry(32)), Err(PauseError::Confirmed(_))));
        let expected = StoredPause { entry: entry(64), since: Some(Position(96)) };
        assert_eq!(files.pause().unwrap(), Some(expected));
    }
}
