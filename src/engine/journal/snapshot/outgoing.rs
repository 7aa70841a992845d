//! Serves snapshots to peers, as the byte stream that `incoming.rs` describes.
//!
//! A transfer can take longer than its snapshot is kept. The file therefore stays open while a peer
//! reads it, and deleting it frees its space only afterwards. Retention keeps the snapshot's segment,
//! as it keeps any log that a member lacks.

use std::io;

use super::incoming::{IncomingSettings, Piece, base_of, total_bytes};
use super::{SnapshotReader, snapshot_name, snapshots};
use crate::storage::{Disk, DurableFile, segment_name};
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Nanos, Position};

/// A snapshot that no peer has read for this long is closed. The time allows for a peer's restart.
const UNUSED_NS: u64 = 60 * Nanos::SECOND;

/// The snapshots that peers are reading.
#[derive(Debug)]
pub struct Outgoing<F> {
    settings: IncomingSettings,
    /// The one that was read last comes last.
    open: Vec<OpenSnapshot<F>>,
}

#[derive(Debug)]
struct OpenSnapshot<F> {
    position: Position,
    file: F,
    file_bytes: u64,
    /// The length of the whole transfer.
    total: u64,
    read_at: Nanos,
}

impl<F: DurableFile> Outgoing<F> {
    /// A source with no open snapshot.
    #[must_use]
    pub const fn new(settings: IncomingSettings) -> Self {
        Self { settings, open: Vec::new() }
    }

    /// Reads up to `bytes` bytes, from offset `from`, of the transfer of the snapshot at `at_most`. If
    /// that snapshot is gone, returns the start of the next older one, or an empty piece.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn read<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        now: Nanos,
        at_most: Position,
        from: u64,
        bytes: u64,
    ) -> io::Result<Piece> {
        let stored = snapshots(disk)?;
        // A stored file comes first, because a repair may have replaced it.
        let held = self.open.iter().position(|it| it.position == at_most);
        let mut deleted =
            held.map(|index| self.open.remove(index)).filter(|_| !stored.contains(&at_most));
        let mut older = stored.into_iter().rev().filter(|position| *position <= at_most);
        while let Some(snapshot) =
            deleted.take().or_else(|| older.find_map(|it| self.open(disk, it, now)))
        {
            let from = if snapshot.position == at_most { from.min(snapshot.total) } else { 0 };
            let Some(piece) = self.piece(disk, &snapshot, from, bytes)? else { continue };
            self.open.retain(|it| it.position != snapshot.position);
            if self.open.len() == NODES_MAX {
                self.open.remove(0);
            }
            self.open.push(OpenSnapshot { read_at: now, ..snapshot });
            return Ok(piece);
        }
        Ok(Piece::default())
    }

    /// Frees the space of the deleted snapshots that no peer reads any longer.
    pub fn close_unused(&mut self, now: Nanos) {
        self.open.retain(|it| now.since(it.read_at) < UNUSED_NS);
    }

    /// `None` if the snapshot has just been deleted, or its stamp is corrupt.
    fn open<D: Disk<File = F>>(
        &self,
        disk: &D,
        position: Position,
        now: Nanos,
    ) -> Option<OpenSnapshot<F>> {
        let reader = SnapshotReader::open(disk, self.settings.group, position).ok()?;
        Some(OpenSnapshot {
            position,
            file: disk.open(&snapshot_name(position)).ok()?,
            file_bytes: reader.stamp().file_bytes(),
            total: total_bytes(reader.stamp(), position, self.settings.segment_bytes),
            read_at: now,
        })
    }

    /// `None` if a file is too short.
    fn piece<D: Disk<File = F>>(
        &self,
        disk: &D,
        snapshot: &OpenSnapshot<F>,
        from: u64,
        bytes: u64,
    ) -> io::Result<Option<Piece>> {
        let OpenSnapshot { position, total, file_bytes, .. } = *snapshot;
        let length = bytes.min(total - from);
        let mut piece = vec![0; length as usize];
        let of_snapshot = file_bytes.saturating_sub(from).min(length) as usize;
        let (head, rest) = piece.split_at_mut(of_snapshot);
        let mut is_whole = snapshot.file.read_at(head, from)? == head.len();
        if !rest.is_empty() {
            let name = segment_name(base_of(position, self.settings.segment_bytes));
            let offset = from.max(file_bytes) - file_bytes;
            is_whole &= disk.open(&name)?.read_at(rest, offset)? == rest.len();
        }
        Ok(is_whole.then_some(Piece { position, total, from, bytes: piece }))
    }
}

/// As [`Outgoing::read`], without keeping the snapshot open.
///
/// # Errors
/// Any I/O error.
pub fn read_piece<D: Disk>(
    disk: &D,
    settings: &IncomingSettings,
    at_most: Position,
    from: u64,
    bytes: u64,
) -> io::Result<Piece> {
    Outgoing::new(*settings).read(disk, Nanos(0), at_most, from, bytes)
}
