//! Snapshot-based repair. If the peers have purged the missing range, the corrupt segment is dropped in favour
//! of a snapshot that supersedes it, from this node or a peer.
//!
//! This happens only after every peer has failed to supply the bytes, and at least one has reported them as
//! purged. A silent peer may still have them. It is retried a few times but not for ever, because the log keeps
//! growing meanwhile.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use super::{NotRepaired, RepairEvent, RepairOutput, Repairs, Wanted};
use crate::catch_up::{CatchUpRequest, SnapshotRequest};
use quorate_base::link::{RepairCommand, SnapshotPiece, SnapshotTaken};
use quorate_base::types::{Nanos, NodeId, Position};

/// Failed attempts after which a silent peer is no longer waited for.
const SILENT_TRIES: u32 = 3;

/// The state of a snapshot-based repair.
#[derive(Clone, Debug, Default)]
pub(super) struct SnapshotFallback {
    /// The position of the snapshot being fetched. `end` is the number of its bytes that are stored.
    position: Option<Position>,
    end: u64,
    /// Peers that had no suitable snapshot.
    refused: BTreeSet<NodeId>,
    /// The peer whose snapshot was fetched completely.
    taken: Option<NodeId>,
}

impl Repairs {
    /// No peer supplied the bytes at `from`.
    pub(super) fn on_no_source(&mut self, now: Nanos, from: Position) {
        let Some(current) = &mut self.current else { return };
        let tries = self.cases.get(&current.base).map_or(0, |case| case.failures);
        if current.gone.is_empty() || (current.silent && tries < SILENT_TRIES) {
            return self.give_up(now, NotRepaired::Nobody { from });
        }
        self.cover();
    }

    /// No bytes can repair the log's first segment, because what precedes its first entry is unknown.
    pub(super) fn unjoined(&mut self) {
        if let Some(current) = &mut self.current {
            current.gone.clone_from(&self.nodes);
            self.cover();
        }
    }

    fn cover(&mut self) {
        if let Some(current) = &mut self.current {
            let base = current.base;
            current.fallback.get_or_insert_default();
            self.send_request(RepairCommand::Cover(base));
        }
    }

    /// No local snapshot covers the segment.
    pub(super) fn uncovered(&mut self, now: Nanos) {
        let fallback = self.current.as_ref().and_then(|current| current.fallback.as_ref());
        match fallback {
            Some(fallback) if fallback.taken.is_none() => self.fetch(now),
            _ => self.give_up(now, NotRepaired::NoSnapshot),
        }
    }

    /// Asks the next peer for its newest snapshot that lies within this node's log.
    pub(super) fn fetch(&mut self, now: Nanos) {
        let at_most = self.certain.unwrap_or(self.reach);
        let Some(current) = &mut self.current else { return };
        let Some(fallback) = &mut current.fallback else { return };
        (fallback.position, fallback.end) = (None, 0);
        let next = current.gone.iter().find(|node| !fallback.refused.contains(*node)).copied();
        let Some(node) = next else { return self.give_up(now, NotRepaired::NoSnapshot) };
        self.ask_snapshot(now, node, at_most, 0);
    }

    fn ask_snapshot(&mut self, now: Nanos, node: NodeId, at_most: Position, from: u64) {
        let number = self.question(now, node, Wanted::Snapshot);
        let request = CatchUpRequest::Snapshot(SnapshotRequest { number, at_most, from });
        self.outputs.push_back(RepairOutput::Ask(node, request));
    }

    /// The peer's snapshot is unusable, so ask the next peer.
    pub(super) fn refuse_snapshot(&mut self, now: Nanos, node: NodeId) {
        let fallback = self.current.as_mut().and_then(|current| current.fallback.as_mut());
        if let Some(fallback) = fallback {
            fallback.refused.insert(node);
            self.fetch(now);
        }
    }

    /// Handles a piece of a peer's snapshot.
    pub(super) fn on_piece(&mut self, now: Nanos, node: NodeId, piece: &SnapshotPiece) {
        let (at_most, segment_bytes) = (self.certain.unwrap_or(self.reach), self.segment_bytes);
        let Some(current) = &mut self.current else { return };
        let Some(fallback) = &mut current.fallback else { return };
        let base = current.base;
        let covers = piece.position > base.plus(segment_bytes) && piece.position <= at_most;
        let same = fallback.position.is_none_or(|known| known == piece.position);
        if !covers || !same || piece.from != fallback.end || piece.bytes.is_empty() {
            // The peer has no suitable snapshot, or has deleted the one being fetched.
            return self.refuse_snapshot(now, node);
        }
        fallback.position = Some(piece.position);
        current.question = None;
        self.taken_bytes += piece.bytes.len() as u64;
        let piece = piece.clone();
        self.send_request(RepairCommand::Piece { base, node, piece });
    }

    /// Handles the repair worker's result for a snapshot piece.
    pub(super) fn took(&mut self, now: Nanos, node: NodeId, what: SnapshotTaken) {
        let Some(current) = &mut self.current else { return };
        let Some(fallback) = &mut current.fallback else { return };
        let base = current.base;
        match what {
            SnapshotTaken::Part { position, end, .. } => {
                fallback.end = end;
                self.ask_snapshot(now, node, position, end);
            }
            SnapshotTaken::Whole(_) => {
                fallback.taken = Some(node);
                self.cover();
            }
            SnapshotTaken::Damaged(_) => {
                self.outputs.push_back(RepairOutput::Event(RepairEvent::Unfit { base, node }));
                self.refuse_snapshot(now, node);
            }
        }
    }

    /// The segments up to `through` were dropped in favour of the snapshot at `by`.
    pub(super) fn covered(&mut self, through: Position, by: Position, segments: u64) {
        let Some(current) = self.current.take() else { return };
        self.cases.retain(|base, _| *base > through);
        let (base, node) = (current.base, current.fallback.and_then(|fallback| fallback.taken));
        let event = RepairEvent::Covered { base, by, node, segments };
        self.outputs.push_back(RepairOutput::Event(event));
    }
}
