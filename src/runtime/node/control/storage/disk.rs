//! The control thread's calls to the disk.

use std::io;
use std::sync::Arc;

use crate::erased::{AnyDisk, AnyFile};
use quorate_base::frame::loss::Loss;
use quorate_base::types::Position;
use quorate_journal::snapshot::incoming::adopt;
use quorate_journal::state::divergence::DivergencePoint;
use quorate_journal::state::node_state::NodeStateStore;
use quorate_journal::state::start_notes::forget_divergence;
use quorate_journal::sync::loss::count_log;

pub(crate) struct ControlDisk {
    pub(crate) disk: AnyDisk,
    pub(crate) store: Arc<NodeStateStore<AnyFile>>,
    pub(crate) segment_bytes: u64,
}

impl ControlDisk {
    /// Records the divergence point, or removes the record.
    pub(super) fn record_divergence(&self, point: Option<DivergencePoint>) -> io::Result<()> {
        point.map_or_else(|| forget_divergence(&self.disk), |point| point.note(&self.disk))
    }

    /// Lets a fetched snapshot replace the log at the next start.
    pub(super) fn adopt_snapshot(&self, position: Position) -> io::Result<()> {
        adopt(&self.disk, self.segment_bytes, position)
    }

    pub(super) fn count_entries(&self, from: Position, to: Position) -> io::Result<Loss> {
        count_log(&self.disk, self.segment_bytes, from, to)
    }
}
