//! The record that keeps a node from undoing its restore to a point by following the old cluster.
//!
//! A restore leaves the line `ENTRY GENERATION…` in the data directory. A cluster that starts from the
//! restored data opens a new generation, which the line does not list. A leader of a listed
//! generation therefore belongs to the old cluster, and still has the later entries.

use std::io::{self, Read};
use std::path::Path;

use quorate_base::generations::RestoredPoint;
use quorate_base::types::{Generation, Sequence};
use quorate_io::disk::files::FileDisk;
use quorate_io::disk::links;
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
    match links::remove_file(data_dir.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Reads the record, which lasts until the node has had a leader. A damaged one still counts.
pub(crate) fn read(data_dir: &Path) -> io::Result<Option<RestoredPoint>> {
    let file = match links::open(data_dir.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut bytes = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut bytes)?;
    let line = String::from_utf8_lossy(&bytes);
    let mut words = line.split_whitespace();
    let kept = Sequence(words.next().and_then(|word| word.parse().ok()).unwrap_or(0));
    let generation = |word: &str| {
        let (counter, random) = word.split_once('.')?;
        Some(Generation {
            counter: counter.parse().ok()?,
            random: u32::from_str_radix(random, 16).ok()?,
        })
    };
    let ended = core::array::from_fn(|_| words.next().and_then(generation).unwrap_or_default());
    Ok(Some(RestoredPoint { kept, ended }))
}
