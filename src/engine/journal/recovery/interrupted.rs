//! Finishes or undoes an operator's change of the log that a crash has interrupted. Each such
//! change first announces itself in the node state, so every start can tell how far it got.

use std::io;

use super::{Recovered, RecoveryError, RecoverySettings, io_error, scan};
use crate::quarantine_name;
use crate::segment::file::seal_base;
use crate::segment::files::LogFiles;
use crate::segment::reader::FrameWalker;
use crate::snapshot::{set_aside, snapshots};
use crate::state::node_state::{Extent, NODE_STATE_NAME, NodeState};
use crate::storage::{Disk, DurableFile, parse_segment_name, segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::types::Position;

/// A generation opens with a term start and a member list.
const OPENING_ENTRIES: u64 = 2;

/// How much of a new generation a recovered log holds.
#[derive(Clone, Copy)]
pub(super) enum OpeningProgress {
    Nothing,
    /// Some of its frames follow this entry, but its member list does not.
    Partial(Predecessor),
    Complete,
}

/// Returns `None` unless the node was opening a generation.
pub(super) fn opening_progress<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    recovered: &Recovered<M, V>,
) -> Result<Option<OpeningProgress>, RecoveryError> {
    let Recovered { state, tail, last, .. } = recovered;
    if !state.is_opening() {
        return Ok(None);
    }
    if tail.term != state.leadership.term {
        return Ok(Some(OpeningProgress::Nothing));
    }
    let before = before_last_term(disk, settings, recovered)
        .map_err(io_error("reading", "the start of the new generation"))?;
    let entries = tail.sequence.0 - before.sequence.0;
    let is_new = last.generation > state.leadership.generation;
    Ok(Some(match entries {
        OPENING_ENTRIES if is_new => OpeningProgress::Complete,
        1 if is_new => OpeningProgress::Partial(before),
        0 => OpeningProgress::Partial(before),
        // An older release has run since, and has followed a leader of that term.
        _ => OpeningProgress::Nothing,
    }))
}

/// The end of the log before its last term, whose first frame may be padding.
fn before_last_term<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    recovered: &Recovered<M, V>,
) -> io::Result<Predecessor> {
    let (tail, segment_bytes) = (recovered.tail, settings.segment_bytes);
    let start = recovered.terms.last().filter(|start| start.leadership.term == tail.term);
    let known = start.map_or(tail.position, |start| start.base);
    let base = seal_base(known, recovered.sync.log_start, segment_bytes);
    let files = LogFiles::new(disk, segment_bytes);
    let first = files.predecessor_at(settings.group, base)?.ok_or(io::ErrorKind::NotFound)?;
    let mut walker = FrameWalker::new(files, segment_bytes, first);
    loop {
        let before = walker.before();
        let frame = walker.next_frame(tail.position).map_err(io::Error::other)?;
        if frame.is_none_or(|frame| frame.header.term() == tail.term) {
            return Ok(before);
        }
    }
}

/// Moves the log and the snapshots to `quarantine/`, if `state` records that the node discards its
/// whole log and no recovery has completed since.
pub(super) fn finish_discard<D: Disk>(
    disk: &D,
    settings: &RecoverySettings,
    state: Option<&NodeState>,
) -> Result<(), RecoveryError> {
    let truncation =
        state.filter(|state| state.provisional && state.left).and_then(|state| state.truncation);
    let Some(truncation) = truncation.filter(|it| it.at.position == Position(0)) else {
        return Ok(());
    };
    let file = disk.open(NODE_STATE_NAME).map_err(io_error("opening", NODE_STATE_NAME))?;
    // Either record proves that the truncation is complete, and that the files are a newer log.
    if Extent::read(&file).is_none_or(|extent| extent.epoch >= truncation.epoch)
        || scan::newest_epoch(disk, settings, None)? >= truncation.epoch
    {
        return Ok(());
    }
    let names = disk.list().map_err(io_error("listing", "the data directory"))?;
    for base in names.iter().filter_map(|name| parse_segment_name(name)) {
        let name = segment_name(base);
        move_segment(disk, &name).map_err(io_error("moving", &name))?;
    }
    for position in snapshots(disk).map_err(io_error("listing", "the snapshots"))? {
        set_aside(disk, position).map_err(io_error("moving the snapshot at", position))?;
    }
    Ok(())
}

/// Moves a segment to `quarantine/`, or deletes it if it was only preallocated.
fn move_segment<D: Disk>(disk: &D, name: &str) -> io::Result<()> {
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = disk.open(name)?.read_at(&mut page, 0)?;
    if page[..read].iter().all(|&byte| byte == 0) {
        disk.remove(name)?;
    } else {
        disk.rename(name, &quarantine_name(&disk.list()?, name))?;
    }
    disk.sync_directory()
}
