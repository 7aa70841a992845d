//! Backups of a log: the two newest valid snapshots, the committed and synced log from the older of
//! them onwards, the output files, and a manifest with a checksum of every file.
//!
//! ```text
//! backup.manifest              describes the backup; written last
//! <base>.qlog                  segments without the node's seals; the last is sealed at the backup's end
//! snapshots/<position>.qsnap   unchanged copies
//! snapshots/.*                 the service, its settings, and the hashes that check a replay
//! output/                      the messages of the entries up to the backup's end
//! needs-newer-quorate-*        from feature level 5; keeps older releases out, also after a restore
//! ```
//!
//! A backup needs no cooperation from a running node, because the durable log and the snapshots do not
//! change. Retention can delete them and the output files, however. The backup therefore lists all files
//! before it copies any, holds the oldest open until it has copied them, and starts again if a listed
//! file disappears anyway.
//!
//! # Invariants
//!
//! * The manifest is written after all other files are durable, so an interrupted backup has none.
//! * A backup never contains the node state. A node restored with an old term and vote could vote twice
//!   in a term (Raft §5.2). A restored node has a log but starts as stateless.

pub mod check;
pub mod log_copy;
mod manifest;
pub mod point;
pub mod restore;
pub mod take;
#[cfg(test)]
mod tests;

use core::fmt;
use std::io;

pub use check::{Checked, Flaw, check};
pub use manifest::{
    FileSum, MANIFEST_NAME, MANIFEST_VERSION, Manifest, ManifestError, read_manifest,
};
pub use restore::{RESTORE_MARK, Restored, Restoring, SET_ASIDE_MARK, restore};
pub use take::{Context, take_with};
pub use take::{Taken, Taking, take};

use super::segment::header::SegmentHeader;
use super::segment::reader::{FileBytes, Found, FrameWalker, ReadFailure};
use super::segment::sync_marker::Seal;
use super::state::{description, replay_hashes, service_name};
use super::storage::DurableFile;
use quorate_base::frame::Predecessor;
use quorate_base::frame::crc::crc32c;
use quorate_base::frame::levels::{
    LEVEL_5_MARKER, LEVEL_6_MARKER, LEVEL_7_MARKER, LEVEL_8_MARKER, LEVEL_9_MARKER,
    LEVEL_10_MARKER, LEVEL_11_MARKER,
};
use quorate_base::types::{Commit, CutEpoch, Generation, GroupId, Position};

/// A throttle, called with the size of each piece of I/O. It may sleep, and an error aborts the work.
pub type Pace<'a> = dyn FnMut(usize) -> io::Result<()> + 'a;

/// The lock file that marks a directory as in use. It is not part of a backup.
const LOCK_NAME: &str = "lock";
/// The small files that describe the log. A directory listing omits all but the markers.
#[doc(hidden)]
pub const SIDE_FILES: &[&str] = &[
    description::OF_BACKUP,
    service_name::FILE,
    replay_hashes::HASHES_NAME,
    LEVEL_5_MARKER,
    LEVEL_6_MARKER,
    LEVEL_7_MARKER,
    LEVEL_8_MARKER,
    LEVEL_9_MARKER,
    LEVEL_10_MARKER,
    LEVEL_11_MARKER,
];
/// Bytes copied at once.
const PIECE_BYTES: usize = 256 * 1024;

/// Why a backup or restore failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// No committed entry is on disk yet.
    #[error("nothing to back up: no committed entry is on disk yet")]
    Nothing,
    /// In every attempt, retention deleted files before they were copied.
    #[error(
        "retention deleted files faster than they were copied ({attempts} attempts); raise the \
         copy rate, or retain more of the log and the output"
    )]
    Left {
        /// The number of attempts.
        attempts: u32,
    },
    /// The start of the log was purged, and no valid snapshot covers it.
    #[error(
        "the log begins at position {first}, and no valid snapshot covers the entries before it"
    )]
    NoStart {
        /// The first position of the log.
        first: Position,
    },
    /// The source files are damaged.
    #[error("damaged:{}", super::indented(.0))]
    Damaged(Vec<Flaw>),
    /// The manifest is missing or invalid.
    #[error("{0}")]
    Manifest(#[source] ManifestError),
    /// The backup belongs to a different group than the configured one.
    #[error(
        "the backup is from cluster {:016x}, but the configuration is for cluster {:016x}; pass \
         --as-new-cluster to restore into a different cluster",
        found.0,
        expected.0
    )]
    Group {
        /// The backup's group.
        found: GroupId,
        /// The configured group.
        expected: GroupId,
    },
    /// A new group was requested, but with the backup's own group id.
    #[error(
        "the backup is already from cluster {:016x}; a new cluster needs a different group.id",
        group.0
    )]
    SameGroup {
        /// The group id.
        group: GroupId,
    },
    /// The backup's segment size differs from the configured one.
    #[error("the backup has segments of {found} bytes, but group.segment_bytes is {expected}")]
    SegmentBytes {
        /// The backup's segment size.
        found: u64,
        /// The configured segment size.
        expected: u64,
    },
    /// The target directory is not empty.
    #[error("the data directory contains {name}; restore into an empty directory")]
    NotEmpty {
        /// One of the files in it.
        name: String,
    },
    /// An I/O operation failed.
    #[error("{action}: {error}")]
    Io {
        /// The operation and its target.
        action: String,
        /// The underlying error.
        #[source]
        error: io::Error,
    },
}

/// Returns a function that adds the operation and its target to an I/O error.
fn failed(action: &str, name: impl fmt::Display) -> impl FnOnce(io::Error) -> BackupError {
    let action = format!("{action} {name}");
    move |error| BackupError::Io { action, error }
}

/// A frame boundary in the log, with its generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Place {
    before: Predecessor,
    generation: Generation,
}

/// Follows the checksum chain through one segment, up to `limit` or its end. `each` gets every frame
/// and the boundary after it.
fn follow<F: DurableFile>(
    file: &F,
    header: &SegmentHeader,
    limit: Position,
    mut each: impl FnMut(&Found<'_>, Predecessor) -> io::Result<()>,
) -> Result<Place, FollowError> {
    let base = header.before.position;
    let limit = limit.min(base.plus(header.segment_bytes));
    let mut walker =
        FrameWalker::new(FileBytes { base, file }, header.segment_bytes, header.before);
    let mut place = Place { before: header.before, generation: header.generation };
    while let Some(found) = walker.next_frame(limit).map_err(FollowError::Log)? {
        let opened = found.leadership(place.generation);
        place.generation = opened.map_or(place.generation, |opened| opened.generation);
        place.before = Predecessor {
            position: found.position.plus(found.header.span()),
            sequence: found.header.sequence(),
            term: found.header.term(),
            chain: found.header.chain(),
        };
        each(&found, place.before).map_err(FollowError::Each)?;
    }
    Ok(place)
}

/// Why [`follow`] failed.
#[derive(Debug)]
enum FollowError {
    Log(ReadFailure),
    Each(io::Error),
}

/// The seal (sync marker) of a backup or restored log: all of it is durable and committed.
#[must_use]
pub fn seal_at(end: Predecessor, epoch: CutEpoch) -> Seal {
    Seal { number: 1, epoch, certain: end, claimed: end, known_commit: Commit(end.position) }
}

/// Length and checksum of a file.
fn sum<F: DurableFile>(file: &F, pace: &mut Pace<'_>) -> io::Result<(u64, u32)> {
    let mut piece = vec![0; PIECE_BYTES];
    let (mut at, mut crc) = (0, 0);
    loop {
        let read = file.read_at(&mut piece, at)?;
        if read == 0 {
            return Ok((at, crc));
        }
        pace(read)?;
        crc = crc32c(crc, &piece[..read]);
        at += read as u64;
    }
}

/// Copies the bytes `from..to` of one file to the same offsets in another.
fn copy<S: DurableFile, T: DurableFile>(
    source: &S,
    target: &mut T,
    from: u64,
    to: u64,
    pace: &mut Pace<'_>,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    let mut at = from;
    while at < to {
        let wanted = ((to - at) as usize).min(piece.len());
        let read = source.read_at(&mut piece[..wanted], at)?;
        if read == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("it ends at byte {at}"),
            ));
        }
        pace(read)?;
        target.write_at(&piece[..read], at)?;
        at += read as u64;
    }
    Ok(())
}
