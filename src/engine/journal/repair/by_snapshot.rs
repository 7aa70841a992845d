//! Snapshot-based repair ("cover"): drops a corrupt segment that no peer retains, because a valid
//! snapshot above it supersedes it. The snapshot is local, or is fetched while the node runs.
//!
//! A fetched snapshot is written to the snapshot folder under a temporary name, and each block is
//! verified on arrival. It is then synced and renamed, and the directory is synced. A crash leaves
//! either the complete snapshot or a file that the next start removes.
//!
//! The corrupt segment and all below it then move to `quarantine/`, as do the snapshots from which
//! the remaining log cannot be replayed.
//!
//! # Invariants
//!
//! * A snapshot is used only if its stamp matches this node's log at a committed, durable position.
//!   Unlike with Raft's `InstallSnapshot` (§7), no suffix of the log is ever discarded.
//! * Segments move lowest first, each move durable before the next, so the log stays contiguous
//!   after a crash.

#[cfg(test)]
mod tests;

use std::io;

use crate::quarantine_name;
use crate::segment::files::LogFiles;
use crate::snapshot::{
    BlockCheck, NEW_SUFFIX, SNAPSHOT_PAGE_BYTES, SnapshotError, SnapshotReader, Stamp, set_aside,
    snapshot_name, snapshots, verify,
};
use crate::storage::{Disk, DurableFile, parse_segment_name, segment_name};
use quorate_base::limits::SNAPSHOT_BLOCK_BYTES;
use quorate_base::link::{SnapshotPiece, SnapshotTaken};
use quorate_base::types::{GroupId, Position};

/// Bytes written between two syncs.
const SYNC_BYTES: u64 = 1024 * 1024;

/// The local log that is being repaired.
#[derive(Debug)]
pub struct OwnLog<'a, D> {
    /// The node's data directory.
    pub disk: &'a D,
    pub group: GroupId,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// All below this is committed and on this disk.
    pub limit: Position,
}

/// The result of a snapshot-based repair.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Covered {
    /// The base of the last segment that was moved to `quarantine/`.
    pub through: Position,
    /// The position of the snapshot that supersedes the moved segments.
    pub by: Position,
    /// The number of segments moved.
    pub segments: u64,
}

impl<D: Disk> OwnLog<'_, D> {
    /// Whether the snapshot matches this log at a committed, durable position.
    fn has(&self, stamp: &Stamp) -> io::Result<bool> {
        let place = stamp.before;
        if stamp.group != self.group || place.position > self.limit {
            return Ok(false);
        }
        let files = LogFiles::new(self.disk, self.segment_bytes);
        Ok(files.predecessor_at(self.group, place.position)? == Some(place))
    }

    /// Moves the corrupt segment at `base`, and all below it, to `quarantine/`. Returns `None` and
    /// changes nothing if no valid snapshot supersedes them.
    ///
    /// # Errors
    /// Any I/O error. Segments that were already moved stay in `quarantine/`.
    pub fn cover(&self, base: Position) -> io::Result<Option<Covered>> {
        let Some(through) = self.through(base)? else { return Ok(None) };
        let Some(by) = self.covering(through)? else { return Ok(None) };
        let mut bases: Vec<_> =
            self.disk.list()?.iter().filter_map(|name| parse_segment_name(name)).collect();
        bases.sort_unstable();
        let mut segments = 0;
        for base in bases.into_iter().take_while(|base| *base <= through) {
            let name = segment_name(base);
            self.disk.rename(&name, &quarantine_name(&self.disk.list()?, &name))?;
            self.disk.sync_directory()?;
            segments += 1;
        }
        for old in snapshots(self.disk)? {
            if old <= through.plus(self.segment_bytes) {
                set_aside(self.disk, old)?;
            }
        }
        Ok(Some(Covered { through, by, segments }))
    }

    /// The last segment that must go with the one at `base`. The segment after it has a valid header,
    /// so it can become the start of the log.
    fn through(&self, base: Position) -> io::Result<Option<Position>> {
        let files = LogFiles::new(self.disk, self.segment_bytes);
        let mut through = base;
        while through.plus(self.segment_bytes) < self.limit {
            if files.before_segment(self.group, through.plus(self.segment_bytes))?.is_some() {
                return Ok(Some(through));
            }
            through = through.plus(self.segment_bytes);
        }
        Ok(None)
    }

    /// The newest valid snapshot of this log that needs no segment at or below `through`.
    fn covering(&self, through: Position) -> io::Result<Option<Position>> {
        let first = through.plus(self.segment_bytes);
        let above = snapshots(self.disk)?.into_iter().rev().filter(|position| *position > first);
        for position in above {
            let stamp = match SnapshotReader::open(self.disk, self.group, position) {
                Ok(reader) => reader.stamp().clone(),
                Err(SnapshotError::Host(error)) => return Err(error),
                Err(_) => continue,
            };
            if !self.has(&stamp)? {
                continue;
            }
            match verify(self.disk, self.group, position, &mut |_| Ok(())) {
                Ok(_) => return Ok(Some(position)),
                Err(SnapshotError::Host(error)) => return Err(error),
                Err(_) => {}
            }
        }
        Ok(None)
    }
}

/// A snapshot being received from a peer.
#[derive(Debug)]
pub struct Given<F> {
    position: Position,
    /// The number of bytes received. `rest` holds the last of them, which do not fill a block yet.
    end: u64,
    rest: Vec<u8>,
    stamp: Option<Stamp>,
    blocks: BlockCheck,
    file: F,
    unsynced: u64,
}

impl<F: DurableFile> Given<F> {
    /// Starts receiving the snapshot at `position`, replacing any earlier partial file.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn begin<D: Disk<File = F>>(disk: &D, position: Position) -> io::Result<Self> {
        let name = new_name(position);
        if disk.list()?.contains(&name) {
            disk.remove(&name)?;
        }
        Ok(Self {
            position,
            end: 0,
            rest: Vec::new(),
            stamp: None,
            blocks: BlockCheck::default(),
            file: disk.create(&name)?,
            unsynced: 0,
        })
    }

    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }

    /// The bytes that have arrived, and are written once their block is complete.
    pub(super) fn buffered_bytes(&self) -> u64 {
        self.rest.len() as u64
    }

    /// Abandons the transfer. If the file cannot be removed now, the next start removes it.
    pub fn discard<D: Disk<File = F>>(self, disk: &D) {
        let _ = disk.remove(&new_name(self.position));
    }

    /// Accepts the next piece. After `Whole` the file is one of this node's snapshots. After `Damaged`
    /// the transfer must be discarded.
    ///
    /// # Errors
    /// Any I/O error. The transfer must then be discarded.
    pub fn take<D: Disk<File = F>>(
        &mut self,
        log: &OwnLog<'_, D>,
        piece: &SnapshotPiece,
    ) -> io::Result<SnapshotTaken> {
        let Self { position, .. } = *self;
        let damaged = Ok(SnapshotTaken::Damaged(position));
        if (piece.position, piece.from) != (position, self.end) {
            return damaged;
        }
        self.end += piece.bytes.len() as u64;
        self.rest.extend_from_slice(&piece.bytes);
        while let Some(unit) = self.next_unit() {
            let rest = self.rest.split_off(unit);
            let whole = core::mem::replace(&mut self.rest, rest);
            let at = self.end - (whole.len() + self.rest.len()) as u64;
            if !self.keep(log, at, &whole)? {
                return damaged;
            }
        }
        let Some(stamp) = self.stamp.as_ref().filter(|stamp| self.end >= stamp.file_bytes()) else {
            return Ok(SnapshotTaken::Part { position, total: piece.total, end: self.end });
        };
        if !self.blocks.is_whole(stamp) {
            return damaged;
        }
        self.file.sync()?;
        log.disk.rename(&new_name(position), &snapshot_name(position))?;
        log.disk.sync_directory()?;
        Ok(SnapshotTaken::Whole(position))
    }

    /// The length of the header page or block at the start of `rest`, once all of it has arrived.
    /// Bytes after the end of the snapshot are ignored.
    fn next_unit(&self) -> Option<usize> {
        let at = self.end - self.rest.len() as u64;
        let unit = match &self.stamp {
            None => SNAPSHOT_PAGE_BYTES as u64,
            Some(stamp) => stamp.file_bytes().saturating_sub(at).min(SNAPSHOT_BLOCK_BYTES as u64),
        };
        Some(unit as usize).filter(|&unit| unit > 0 && unit <= self.rest.len())
    }

    /// Verifies and writes the header page or one block. Returns false if it is invalid.
    fn keep<D: Disk<File = F>>(
        &mut self,
        log: &OwnLog<'_, D>,
        at: u64,
        bytes: &[u8],
    ) -> io::Result<bool> {
        if self.stamp.is_some() {
            if !self.blocks.next(bytes) {
                return Ok(false);
            }
            self.file.write_at(bytes, at)?;
        } else {
            let Ok(stamp) = Stamp::decode(bytes) else { return Ok(false) };
            if stamp.before.position != self.position || !log.has(&stamp)? {
                return Ok(false);
            }
            self.file.write_at(&stamp.encode(), 0)?;
            self.blocks = BlockCheck::of(&stamp);
            self.stamp = Some(stamp);
        }
        self.unsynced += bytes.len() as u64;
        if self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            self.file.sync()?;
        }
        Ok(true)
    }
}

fn new_name(position: Position) -> String {
    format!("{}{NEW_SUFFIX}", snapshot_name(position))
}
