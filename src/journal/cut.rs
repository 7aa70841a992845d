//! Truncates ("cuts") the log on disk, as a follower must when its suffix conflicts with the
//! leader's log (Raft §5.3).
//!
//! Each step is synced before the next:
//!
//! 1. Save the suffix to `quarantine/`, and sync the directory.
//! 2. Record the truncation in the node state. This voids what older seals claim above it.
//! 3. Zero the suffix in the file that contains the truncation point.
//! 4. Rewrite both seals with the new epoch.
//! 5. Zero the later files, which returns them to the state in which they were allocated.
//!
//! Snapshots are not touched.
//!
//! # Invariants
//!
//! * No byte is removed before a durable copy of it exists.
//! * Truncated entries never reappear. A crash leaves either the unchanged log, or a record from
//!   which recovery finishes the truncation.

use std::collections::VecDeque;
use std::io;

use super::memory::{Disk, DurableFile, SegmentView, segment_name};
use super::node_state::{NodeStateError, NodeStateStore, Truncation};
use super::seal::Seal;
use super::segment_file::{file_offset, seal_base, write_header, write_seal, write_zeroes};
use super::segment_header::{Content, SegmentHeader};
use super::syncer::{SyncFailure, failed};
use crate::frame::Predecessor;
use crate::limits::SEGMENT_HEADER_BYTES;
use crate::types::{Commit, CutEpoch, Generation, GroupId, Position};

/// Bytes copied at a time.
const COPY_BYTES: usize = 256 * 1024;
/// A truncation writes both seal slots, so that if one is corrupted before the next batch, the other
/// still shows that the truncation is complete. With only the record, recovery would repeat it and
/// remove any entries written since.
pub(super) const CUT_SEALS: u64 = 2;

/// The parameters of a truncation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cut {
    /// The end of the log after the truncation.
    pub(super) at: Predecessor,
    /// The end of the log before the truncation.
    pub(super) end: Position,
    pub(super) epoch: CutEpoch,
    /// The durable position before the truncation. It is not below `at`.
    pub(super) durable: Position,
    pub(super) log_start: Position,
    /// The number of the first of the [`CUT_SEALS`] seals that complete the truncation.
    pub(super) seal_number: u64,
    pub(super) group: GroupId,
    pub(super) segment_bytes: u64,
    pub(super) generation: Generation,
    pub(super) commit: Commit,
    /// Whether to save the suffix. False only with a planted bug.
    pub(super) saves: bool,
}

/// Why a truncation did not complete.
#[derive(Debug)]
pub(super) enum CutFailure {
    /// There is no space to save the suffix, or one of its segments has no view yet. Nothing changed.
    Wait,
    /// A write or sync failed.
    Final(SyncFailure),
}

/// Performs the steps listed in the module documentation.
pub(super) fn execute<D: Disk, V: SegmentView>(
    disk: &D,
    node_state: &NodeStateStore<D::File>,
    views: &VecDeque<(Position, V)>,
    cut: &Cut,
) -> Result<(), CutFailure> {
    assert!(
        cut.log_start <= cut.at.position
            && cut.at.position <= cut.durable
            && cut.durable <= cut.end,
        "what stays is on the disk: {cut:?}"
    );
    if cut.saves {
        save(disk, views, cut)?;
    }
    let truncation = Truncation { at: cut.at, epoch: cut.epoch };
    match node_state.update(|state| state.truncate(truncation)) {
        Ok(_) => {}
        Err(NodeStateError::Refused(refused)) => panic!("cuts come one after the other: {refused}"),
        Err(error) => {
            let error = io::Error::other(error.to_string());
            let action = "recording the truncation".to_owned();
            return Err(CutFailure::Final(SyncFailure { action, error }));
        }
    }
    cut_files(disk, cut).map_err(CutFailure::Final)
}

/// Saves the suffix.
fn save<D: Disk, V: SegmentView>(
    disk: &D,
    views: &VecDeque<(Position, V)>,
    cut: &Cut,
) -> Result<(), CutFailure> {
    let segment_bytes = cut.segment_bytes;
    // Durable bytes are read back from their files, the rest from the hot segments.
    let mut base = cut.durable.segment_base(segment_bytes);
    while base < cut.end {
        if !views.iter().any(|(known, _)| *known == base) {
            return Err(CutFailure::Wait);
        }
        base = base.plus(segment_bytes);
    }
    let mut pieces = Pieces { disk, views, cut, file: None };
    let header = SegmentHeader {
        content: Content::Quarantine,
        group: cut.group,
        generation: cut.generation,
        segment_bytes,
        before: cut.at,
        cut_epoch: cut.epoch,
    };
    match quarantine(disk, &header, cut.end, |from, bytes| pieces.read(from, bytes)) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Err(CutFailure::Wait),
        Err(error) => {
            let action = "saving the truncated entries".to_owned();
            Err(CutFailure::Final(SyncFailure { action, error }))
        }
    }
}

/// Reads the suffix from the segment files and the hot tier.
struct Pieces<'a, D: Disk, V> {
    disk: &'a D,
    views: &'a VecDeque<(Position, V)>,
    cut: &'a Cut,
    file: Option<(Position, D::File)>,
}

impl<D: Disk, V: SegmentView> Pieces<'_, D, V> {
    /// Reads from `from`, within one segment and one source. Returns the number of bytes read.
    fn read(&mut self, from: Position, bytes: &mut [u8]) -> io::Result<usize> {
        let base = from.segment_base(self.cut.segment_bytes);
        let durable = self.cut.durable;
        let source_end = if from < durable { durable } else { self.cut.end };
        let end = source_end.min(base.plus(self.cut.segment_bytes));
        let length = bytes.len().min(end.since(from) as usize);
        let bytes = &mut bytes[..length];
        if from < durable {
            if self.file.as_ref().is_none_or(|(known, _)| *known != base) {
                self.file = Some((base, self.disk.open(&segment_name(base))?));
            }
            if let Some((_, file)) = &self.file {
                let read = file.read_at(bytes, file_offset(base, from))?;
                bytes[read..].fill(0);
            }
        } else if let Some((_, view)) = self.views.iter().find(|(known, _)| *known == base) {
            bytes.copy_from_slice(view.bytes(from.since(base), length));
        }
        Ok(length)
    }
}

/// Durably saves `header.before.position..end`, as supplied by `read`, to a new file in
/// `quarantine/` and returns its name. An empty range creates no file and returns `None`.
pub(super) fn quarantine<D: Disk>(
    disk: &D,
    header: &SegmentHeader,
    end: Position,
    read: impl FnMut(Position, &mut [u8]) -> io::Result<usize>,
) -> io::Result<Option<String>> {
    let at = header.before;
    if at.position == end {
        return Ok(None);
    }
    let name = quarantine_name(disk, header.cut_epoch, at.position, end)?;
    let file = disk.create(&name)?;
    let saved = save_to(file, header, end, read);
    if saved.is_err() {
        // A partial file is useless, and its space may be needed.
        let _ = disk.remove(&name);
    }
    saved?;
    disk.sync_directory()?;
    Ok(Some(name))
}

fn save_to<F: DurableFile>(
    mut file: F,
    header: &SegmentHeader,
    end: Position,
    mut read: impl FnMut(Position, &mut [u8]) -> io::Result<usize>,
) -> io::Result<()> {
    let at = header.before;
    file.write_at(&header.encode(), 0)?;
    let mut buffer = vec![0; COPY_BYTES];
    let mut from = at.position;
    while from < end {
        let want = (end.since(from) as usize).min(COPY_BYTES);
        let length = read(from, &mut buffer[..want])?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.write_at(&buffer[..length], SEGMENT_HEADER_BYTES as u64 + from.since(at.position))?;
        from = from.plus(length as u64);
    }
    file.sync()
}

/// Returns `quarantine/<epoch>-<from>-<to>.qlog`, with a numeric suffix if that name is taken.
fn quarantine_name<D: Disk>(
    disk: &D,
    epoch: CutEpoch,
    from: Position,
    to: Position,
) -> io::Result<String> {
    let names = disk.list()?;
    let stem = format!("quarantine/{:08x}-{:016x}-{:016x}", epoch.0, from.0, to.0);
    let mut name = format!("{stem}.qlog");
    let mut number = 1;
    while names.contains(&name) {
        name = format!("{stem}-{number}.qlog");
        number += 1;
    }
    Ok(name)
}

/// Zeroes the suffix in the segment files and writes the new seals.
fn cut_files<D: Disk>(disk: &D, cut: &Cut) -> Result<(), SyncFailure> {
    let (at, durable, segment_bytes) = (cut.at.position, cut.durable, cut.segment_bytes);
    let sealed = seal_base(at, cut.log_start, segment_bytes);
    let first = at.segment_base(segment_bytes);
    if at > first {
        let mut file = open(disk, first)?;
        let until = durable.min(first.plus(segment_bytes));
        write_zeroes(&mut file, file_offset(first, at), file_offset(first, until))
            .map_err(failed("cutting", first))?;
        file.sync().map_err(failed("syncing", first))?;
    }
    seal_cut(disk, cut, sealed)?;
    let mut base = if at > first { first.plus(segment_bytes) } else { first };
    while base < durable {
        let mut file = open(disk, base)?;
        // If the whole log is truncated, the first file's header page holds the new seal and must stay.
        let from = if base == sealed { SEGMENT_HEADER_BYTES as u64 } else { 0 };
        let until = durable.min(base.plus(segment_bytes));
        write_zeroes(&mut file, from, file_offset(base, until)).map_err(failed("cutting", base))?;
        file.sync().map_err(failed("syncing", base))?;
        base = base.plus(segment_bytes);
    }
    Ok(())
}

fn seal_cut<D: Disk>(disk: &D, cut: &Cut, sealed: Position) -> Result<(), SyncFailure> {
    let seal = Seal {
        number: cut.seal_number,
        epoch: cut.epoch,
        certain: cut.at,
        claimed: cut.at,
        known_commit: cut.commit.min(Commit(cut.at.position)),
    };
    let mut file = open(disk, sealed)?;
    if cut.at.position == cut.log_start {
        // The first file is empty and may have no header yet. The header identifies the log.
        let header = SegmentHeader {
            content: Content::Segment,
            group: cut.group,
            generation: cut.generation,
            segment_bytes: cut.segment_bytes,
            before: cut.at,
            cut_epoch: cut.epoch,
        };
        write_header(&mut file, &header).map_err(failed("writing the header of", sealed))?;
    }
    for number in cut.seal_number..cut.seal_number + CUT_SEALS {
        let seal = Seal { number, ..seal };
        write_seal(&mut file, &seal, cut.group).map_err(failed("sealing", sealed))?;
        file.sync().map_err(failed("syncing", sealed))?;
    }
    Ok(())
}

fn open<D: Disk>(disk: &D, base: Position) -> Result<D::File, SyncFailure> {
    disk.open(&segment_name(base)).map_err(failed("opening", base))
}
