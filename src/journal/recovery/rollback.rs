//! Detects a data directory that holds less than the node once had, although its files agree with
//! each other: the newest segments are gone with their seals, or the directory is a copy.

use core::fmt;
use std::io::ErrorKind;

use super::scan::Scan;
use super::{RecoveryError, RecoverySettings, io_error};
use crate::journal::recovery::table::Decision;
use crate::journal::segment::file::seal_base;
use crate::journal::state::node_state::{Extent, NODE_STATE_NAME, NodeState};
use crate::journal::storage::{Disk, DurableFile, segment_name};
use crate::types::Position;

/// Why a node may have lost entries that it acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rollback {
    /// The recorded newest segment is missing, or has lost entries together with its seals.
    SegmentLost {
        /// Base position of that segment.
        base: Position,
        /// Where the log ends now.
        tail: Position,
    },
    /// `node.state` is not the file that this node wrote, so the directory may be out of date.
    Copied,
}

/// Compares the scanned log with the extent recorded in `node.state`. Changes nothing.
pub(super) fn detect<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    scan: &Scan<M, V>,
) -> Result<Option<Rollback>, RecoveryError> {
    let Some(previous) = previous else { return Ok(None) };
    let file = match disk.open(NODE_STATE_NAME) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(io_error("opening", NODE_STATE_NAME))?,
    };
    let Some(extent) = Extent::read(&file) else { return Ok(None) };
    if extent.created.zip(file.created()).is_some_and(|(recorded, found)| recorded != found) {
        return Ok(Some(Rollback::Copied));
    }
    // Nothing was made durable after the newest truncation, and its own record says where the log
    // must end.
    if extent.epoch < previous.cut_epoch() || extent.end == Position(0) {
        return Ok(None);
    }
    let base = seal_base(extent.end, Position(0), settings.segment_bytes);
    let tail = scan.tail.position;
    // Only a seal can show that bytes after the recorded end were never acknowledged.
    let sealed = scan.files.range(base..).any(|(_, found)| found.seal.is_some());
    let lost = tail < extent.end || (!sealed && scan.decision == Decision::CutTorn);
    Ok(lost.then_some(Rollback::SegmentLost { base, tail }))
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::SegmentLost { base, tail } => write!(
                f,
                "segment {} held durable entries and is now missing or incomplete; the log ends \
                 at position {tail}",
                segment_name(base)
            ),
            Self::Copied => write!(
                f,
                "the data directory is a copy ({NODE_STATE_NAME} has a different creation time) \
                 and may be out of date"
            ),
        }?;
        f.write_str(
            ". This node may have lost acknowledged entries, so it is provisional until it has \
             caught up with a leader or all voters have elected one",
        )
    }
}
