//! Messages between the control thread and the repair worker about corrupt segment files.

use std::sync::Arc;

use super::{SnapshotPiece, SnapshotTaken};
use crate::types::{NodeId, Position};

/// A report from the repair worker. A segment is identified by its base position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RepairReport {
    /// The log below this position is committed, and on this node's disk.
    Reach(Position),
    /// This segment is corrupt.
    Damaged(Position),
    /// This segment is no longer corrupt.
    Mended(Position),
    /// Retention has deleted this segment, so there is nothing to repair.
    Left(Position),
    /// The damage in this segment cannot be determined yet, for example while it is being written. Try later.
    Waits(Position),
    /// The segment under repair needs this range of the log from a peer.
    Needs {
        base: Position,
        from: Position,
        /// End of the range, exclusive.
        to: Position,
    },
    /// A peer's bytes failed verification, and were discarded.
    Refused {
        base: Position,
        /// The peer that sent them.
        node: NodeId,
    },
    /// The repaired segment is complete and verified, and can replace the corrupt file.
    Whole(Position),
    /// The repaired file has replaced the corrupt one.
    Swapped {
        base: Position,
        /// Bytes that came from peers.
        bytes: u64,
        /// Where the corrupt file is kept, or `None` if it was missing.
        kept_at: Option<String>,
    },
    /// This is the oldest segment, and the entry before it is unknown. Bytes from peers cannot repair it.
    Unjoined(Position),
    /// No valid snapshot of this log supersedes this segment.
    Uncovered(Position),
    /// The result of storing a piece of a peer's snapshot.
    Took {
        /// The segment that the snapshot is to supersede.
        base: Position,
        /// The peer that sent it.
        node: NodeId,
        /// After `Whole`, the snapshot is one of this node's own.
        what: SnapshotTaken,
    },
    /// A snapshot has superseded the segment, which has been removed from the log.
    Covered {
        base: Position,
        /// The last segment that was removed with it.
        through: Position,
        /// Position of the snapshot.
        by: Position,
        /// The number of segments that were set aside.
        segments: u64,
    },
    /// The segment could not be read or written.
    Failed { base: Position, why: String },
}

/// A request to the repair worker. A segment is identified by its base position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RepairCommand {
    /// Read this segment's file, and report which bytes it needs.
    Examine(Position),
    /// Log bytes from a peer for the segment under repair.
    Patch {
        base: Position,
        /// The peer that sent them.
        node: NodeId,
        /// Log position of the first byte.
        from: Position,
        bytes: Arc<[u8]>,
    },
    /// Replace the corrupt file with the repaired one.
    Swap(Position),
    /// No peer has this segment any more. Remove it and all older ones, if a valid snapshot supersedes them.
    Cover(Position),
    /// A piece of a peer's snapshot that is to supersede the segment.
    Piece {
        base: Position,
        /// The peer that sent it.
        node: NodeId,
        piece: SnapshotPiece,
    },
    /// Abandon the current repair, because no peer can help now.
    Leave,
    /// Check the log at this position, where a read has failed.
    Suspect(Position),
}
