//! The requests and answers of the catch-up protocol, and the rule for what a source may serve.

use core::sync::atomic::Ordering::Acquire;
use std::sync::Arc;

use quorate_base::limits::LANE_PIECE_BYTES;
use quorate_base::link::{MatchQuestion, MatchReply, Purpose, SharedWords, SnapshotPiece};
use quorate_base::types::{Commit, Leadership, Position};

/// A catch-up request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CatchUpRequest {
    /// A step of the divergence search.
    Match(MatchQuestion),
    /// Bytes of the log.
    Range(RangeRequest),
    /// Bytes of a snapshot, and of the log that leads up to it.
    Snapshot(SnapshotRequest),
}

/// See [`CatchUpRequest::Snapshot`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SnapshotRequest {
    /// The transfer number.
    pub number: u64,
    /// Requests the newest snapshot at or below this position.
    pub at_most: Position,
    /// The offset of the first requested byte.
    pub from: u64,
}

/// See [`CatchUpRequest::Range`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RangeRequest {
    /// The transfer number.
    pub number: u64,
    /// The purpose, which limits what the source serves.
    pub purpose: Purpose,
    /// The start of the range.
    pub from: Position,
    /// The end of the range, exclusive.
    pub to: Position,
}

/// The answer to a catch-up request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CatchUpAnswer {
    /// Answers [`CatchUpRequest::Match`].
    Match(MatchAnswer),
    /// Answers [`CatchUpRequest::Range`] with the prefix that is synced and may be served. It can be empty.
    Bytes {
        /// The transfer number.
        number: u64,
        /// The position of the first byte.
        from: Position,
        /// The end of the log that the source can serve.
        end: Position,
        /// The source's commit position.
        committed: Commit,
        /// The log bytes.
        bytes: Arc<[u8]>,
    },
    /// Answers [`CatchUpRequest::Range`] if the range is purged.
    Gone {
        /// The transfer number.
        number: u64,
        /// The start of the source's log.
        first: Position,
    },
    /// Answers [`CatchUpRequest::Snapshot`]. The caller stores the piece and reports the result with
    /// [`CatchUpInput::Fetched`](super::CatchUpInput::Fetched).
    Part {
        /// The transfer number.
        number: u64,
        /// The snapshot bytes.
        piece: SnapshotPiece,
    },
}

impl CatchUpAnswer {
    /// The bytes of log or of a snapshot that it carries.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Self::Bytes { bytes, .. } => bytes.len(),
            Self::Part { piece, .. } => piece.bytes.len(),
            Self::Match(_) | Self::Gone { .. } => 0,
        }
    }
}

/// See [`CatchUpAnswer::Match`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct MatchAnswer {
    /// The transfer number.
    pub number: u64,
    /// The reply of the source's core.
    pub reply: MatchReply,
    /// The end of the log that the source can serve.
    pub end: Position,
}

/// The state of a node that serves log bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Source {
    /// The leadership that it leads, if it leads.
    pub leads: Option<Leadership>,
    /// Its commit position.
    pub committed: Commit,
    /// The end of its synced log.
    pub durable: Position,
}

impl Source {
    /// Samples the shared counters.
    #[must_use]
    pub fn of(words: &SharedWords) -> Self {
        // Read the leadership first: a core gives up its role before it enters another leadership.
        let leadership = words.leadership();
        Self {
            leads: words.leads().then_some(leadership),
            committed: Commit(Position(words.commit.load(Acquire))),
            durable: Position(words.durable.load(Acquire)),
        }
    }

    /// The end of the log that may be served. A log sync gets all synced entries, and so does a follower of this
    /// leader. Any other request gets only committed entries, which are identical on all nodes.
    #[must_use]
    pub fn end_for(&self, purpose: Purpose) -> Position {
        match purpose {
            Purpose::LeaderSync => self.durable,
            Purpose::CatchUp(leadership) if self.leads == Some(leadership) => self.durable,
            Purpose::CatchUp(_) | Purpose::Repair => self.committed.0,
        }
    }

    /// Returns the end of the bytes to send for `request`, and the end of the log that may be served.
    #[must_use]
    pub fn serves(&self, request: &RangeRequest) -> (Position, Position) {
        let end = self.end_for(request.purpose);
        let most = request.from.0.saturating_add(LANE_PIECE_BYTES);
        let to = request.to.min(Position(most)).min(end).min(self.durable);
        (to.max(request.from), end)
    }
}
