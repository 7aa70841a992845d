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

use super::{SyncFailure, failed};
use crate::segment::file::{file_offset, seal_base, write_header, write_seal, write_zeroes};
use crate::segment::header::{Content, SegmentHeader};
use crate::segment::sync_marker::Seal;
use crate::state::node_state::{NodeStateError, NodeStateStore, Truncation};
use crate::storage::unfinished::Unfinished;
use crate::storage::{Disk, DurableFile, SegmentView, segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::{Commit, CutEpoch, Generation, GroupId, Position};

/// Bytes copied at a time.
const COPY_BYTES: usize = 256 * 1024;
/// A truncation writes both seal slots, so that if one is corrupted before the next batch, the other
/// still shows that the truncation is complete. With only the record, recovery would repeat it and
/// remove any entries written since.
pub(crate) const TRUNCATION_SEALS: u64 = 2;

/// The parameters of a truncation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TruncationRequest {
    /// The end of the log after the truncation.
    pub(crate) at: Predecessor,
    /// The end of the log before the truncation.
    pub(crate) end: Position,
    pub(crate) epoch: CutEpoch,
    /// The durable position before the truncation. It is not below `at`.
    pub(crate) durable: Position,
    pub(crate) log_start: Position,
    /// The number of the first of the [`TRUNCATION_SEALS`] seals that complete the truncation.
    pub(crate) seal_number: u64,
    pub(crate) group: GroupId,
    pub(crate) segment_bytes: u64,
    pub(crate) generation: Generation,
    pub(crate) commit: Commit,
    /// Whether to save the suffix. False only with a planted bug.
    pub(crate) saves: bool,
}

/// Why a truncation did not complete.
#[derive(Debug)]
pub(crate) enum TruncationFailure {
    /// There is no space to save the suffix, or one of its segments has no view yet. Nothing changed.
    Wait,
    /// A write or sync failed.
    Final(SyncFailure),
}

/// Performs the steps listed in the module documentation.
pub(crate) fn execute<D: Disk, V: SegmentView>(
    disk: &D,
    node_state: &NodeStateStore<D::File>,
    views: &VecDeque<(Position, V)>,
    request: &TruncationRequest,
) -> Result<(), TruncationFailure> {
    assert!(
        request.log_start <= request.at.position
            && request.at.position <= request.durable
            && request.durable <= request.end,
        "what stays is on the disk: {request:?}"
    );
    if request.saves {
        save(disk, views, request)?;
    }
    let truncation = Truncation { at: request.at, epoch: request.epoch };
    match node_state.update(|state| state.truncate(truncation)) {
        Ok(_) => {}
        Err(NodeStateError::Refused(refused)) => panic!("cuts come one after the other: {refused}"),
        Err(error) => {
            let error = io::Error::other(error.to_string());
            let action = "recording the truncation".to_owned();
            return Err(TruncationFailure::Final(SyncFailure { action, error }));
        }
    }
    truncate_files(disk, request).map_err(TruncationFailure::Final)
}

/// Saves the suffix.
fn save<D: Disk, V: SegmentView>(
    disk: &D,
    views: &VecDeque<(Position, V)>,
    request: &TruncationRequest,
) -> Result<(), TruncationFailure> {
    let segment_bytes = request.segment_bytes;
    // Durable bytes are read back from their files, the rest from the hot segments.
    let mut base = request.durable.segment_base(segment_bytes);
    while base < request.end {
        if !views.iter().any(|(known, _)| *known == base) {
            return Err(TruncationFailure::Wait);
        }
        base = base.plus(segment_bytes);
    }
    let mut pieces = Pieces { disk, views, request, file: None };
    let header = SegmentHeader {
        content: Content::Quarantine,
        group: request.group,
        generation: request.generation,
        segment_bytes,
        before: request.at,
        cut_epoch: request.epoch,
    };
    match quarantine(disk, &header, request.end, |from, bytes| pieces.read(from, bytes)) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Err(TruncationFailure::Wait),
        Err(error) => {
            let action = "saving the truncated entries".to_owned();
            Err(TruncationFailure::Final(SyncFailure { action, error }))
        }
    }
}

/// Reads the suffix from the segment files and the hot tier.
struct Pieces<'a, D: Disk, V> {
    disk: &'a D,
    views: &'a VecDeque<(Position, V)>,
    request: &'a TruncationRequest,
    file: Option<(Position, D::File)>,
}

impl<D: Disk, V: SegmentView> Pieces<'_, D, V> {
    /// Reads from `from`, within one segment and one source. Returns the number of bytes read.
    fn read(&mut self, from: Position, bytes: &mut [u8]) -> io::Result<usize> {
        let base = from.segment_base(self.request.segment_bytes);
        let durable = self.request.durable;
        let source_end = if from < durable { durable } else { self.request.end };
        let end = source_end.min(base.plus(self.request.segment_bytes));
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
pub(crate) fn quarantine<D: Disk>(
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
    let (unfinished, file) = Unfinished::create(disk, &name)?;
    save_to(file, header, end, read)?;
    unfinished.keep();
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
fn truncate_files<D: Disk>(disk: &D, request: &TruncationRequest) -> Result<(), SyncFailure> {
    let (at, durable, segment_bytes) =
        (request.at.position, request.durable, request.segment_bytes);
    let sealed = seal_base(at, request.log_start, segment_bytes);
    let first = at.segment_base(segment_bytes);
    if at > first {
        let mut file = open(disk, first)?;
        let until = durable.min(first.plus(segment_bytes));
        write_zeroes(&mut file, file_offset(first, at), file_offset(first, until))
            .map_err(failed("cutting", first))?;
        file.sync().map_err(failed("syncing", first))?;
    }
    seal_truncation(disk, request, sealed)?;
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

fn seal_truncation<D: Disk>(
    disk: &D,
    request: &TruncationRequest,
    sealed: Position,
) -> Result<(), SyncFailure> {
    let seal = Seal {
        number: request.seal_number,
        epoch: request.epoch,
        certain: request.at,
        claimed: request.at,
        known_commit: request.commit.min(Commit(request.at.position)),
    };
    let mut file = open(disk, sealed)?;
    if request.at.position == request.log_start {
        // The first file is empty and may have no header yet. The header identifies the log.
        let header = SegmentHeader {
            content: Content::Segment,
            group: request.group,
            generation: request.generation,
            segment_bytes: request.segment_bytes,
            before: request.at,
            cut_epoch: request.epoch,
        };
        write_header(&mut file, &header).map_err(failed("writing the header of", sealed))?;
    }
    for number in request.seal_number..request.seal_number + TRUNCATION_SEALS {
        let seal = Seal { number, ..seal };
        write_seal(&mut file, &seal, request.group).map_err(failed("sealing", sealed))?;
        file.sync().map_err(failed("syncing", sealed))?;
    }
    Ok(())
}

fn open<D: Disk>(disk: &D, base: Position) -> Result<D::File, SyncFailure> {
    disk.open(&segment_name(base)).map_err(failed("opening", base))
}
