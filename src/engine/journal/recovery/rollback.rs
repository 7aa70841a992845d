//! Detects a data directory that holds less than the node once had, although its files agree with
//! each other: the newest segments are gone with their seals, or the directory is a copy.

use core::fmt;
use std::io::ErrorKind;

use super::scan::Scan;
use super::{RecoveryError, RecoverySettings, io_error};
use crate::recovery::table::{Decision, Zone};
use crate::segment::file::seal_base;
use crate::state::node_state::{Extent, NODE_STATE_NAME, NodeState};
use crate::storage::{Disk, DurableFile, segment_name};
use quorate_base::types::Position;

/// Why a node may have lost entries that it acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rollback {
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

/// Compares the scanned log with the extent recorded in `node.state`, and corrects the scan's
/// decision. Writes nothing.
pub(super) fn compare<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    scan: &mut Scan<M, V>,
) -> Result<Option<Rollback>, RecoveryError> {
    let Some(previous) = previous.filter(|_| scan.decision != Decision::Damage) else {
        return Ok(None);
    };
    let file = match disk.open(NODE_STATE_NAME) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(io_error("opening", NODE_STATE_NAME))?,
    };
    let Some(extent) = Extent::read(&file) else { return Ok(None) };
    let copied = extent.created.zip(file.created()).is_some_and(|(was, is)| was != is);
    let base = seal_base(extent.end, Position(0), settings.segment_bytes);
    let tail = scan.tail.position;
    // Only a seal can show that bytes after the recorded end were never acknowledged.
    let sealed = scan.files.range(base..).any(|(_, found)| found.seal.is_some());
    // If nothing was made durable after the newest truncation, its own record says where the log
    // must end.
    let is_current = extent.epoch >= previous.cut_epoch() && extent.end > Position(0);
    let lost = is_current && (tail < extent.end || (!sealed && scan.decision == Decision::CutTorn));
    // The extent proves that the log was synced up to the start of its segment, so that segment's
    // header stands in for the lost seals. A provisional node may have begun to truncate.
    if lost
        && !sealed
        && !previous.provisional
        && tail < base
        && let Some(header) = scan.files.get(&base).and_then(|found| found.header)
    {
        scan.marks.certain = header.before;
        (scan.zone, scan.decision) = (Zone::BelowCertain, Decision::Damage);
        return Ok(None);
    }
    scan.lost_segment = lost.then_some(base);
    if lost || copied {
        // The lost seals may have claimed more than the log now holds.
        (scan.zone, scan.decision) = (Zone::Claimed, Decision::CutProvisional);
    }
    let segment_lost = scan.lost_segment.map(|base| Rollback::SegmentLost { base, tail });
    Ok(if copied { Some(Rollback::Copied) } else { segment_lost })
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
