//! Notices that a restore to a point had no effect, because the other nodes have kept their data.
//!
//! `restore` leaves the line `ENTRY GENERATION…` in the data directory. A cluster that starts from the
//! restored data opens a new generation, which the line does not list. A leader of a listed
//! generation therefore belongs to the old cluster, and still has the later entries.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::telemetry::event_sink::EventSink;
use quorate_base::text::escape;
use quorate_base::types::{Generation, Sequence};
use quorate_io::disk::files::FileDisk;
use quorate_journal::{Disk, DurableFile};

/// Every release ignores a dot file in the data directory.
const NAME: &str = ".restored-point";
const BYTES_MAX: u64 = 256;

/// Records that the restore ends with entry `kept`, and is meant to end these generations.
///
/// # Errors
/// The file cannot be written.
pub fn record(disk: &FileDisk, kept: Sequence, ended: &[Generation]) -> io::Result<()> {
    let ended: Vec<_> = ended.iter().map(ToString::to_string).collect();
    let mut file = disk.create(NAME)?;
    file.write_at(format!("{kept} {}\n", ended.join(" ")).as_bytes(), 0)?;
    file.sync()
}

/// Removes the record of an earlier restore.
///
/// # Errors
/// The file exists, and cannot be removed.
pub fn forget(data_dir: &Path) -> io::Result<()> {
    match fs::remove_file(data_dir.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The record, until the node has had a leader.
pub(crate) struct RestoredPoint {
    data_dir: PathBuf,
    line: String,
}

impl RestoredPoint {
    pub(crate) fn read(data_dir: &Path) -> Option<Self> {
        let file = fs::File::open(data_dir.join(NAME)).ok()?;
        let line = io::read_to_string(file.take(BYTES_MAX)).unwrap_or_default();
        Some(Self { data_dir: data_dir.to_owned(), line })
    }

    /// Compares the record with the generation of the node's first leader, and removes it.
    pub(crate) fn conclude(self, generation: Generation, events: &mut EventSink) {
        let (mut words, current) = (self.line.split_whitespace(), generation.to_string());
        let kept = words.next().and_then(|word| word.parse().ok());
        if let Some(kept) = kept.filter(|_| words.any(|ended| ended == current)) {
            events.restore_undone(Sequence(kept));
        }
        if let Err(error) = forget(&self.data_dir) {
            let path = self.data_dir.join(NAME);
            events.host_refused(format!("cannot delete {}: {error}", escape::path(&path)));
        }
    }
}
