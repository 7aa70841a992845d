//! The control thread's calls to the disk, behind a trait object that hides the disk's type.

use std::io;
use std::sync::Arc;

use crate::frame::loss::Loss;
use crate::journal::Disk;
use crate::journal::snapshot::incoming::adopt;
use crate::journal::state::divergence::Parting;
use crate::journal::state::node_state::{NodeState, NodeStateError, NodeStateStore, Refused};
use crate::journal::sync::loss::count_log;
use crate::types::Position;

type StateChange<'a> = &'a dyn Fn(&mut NodeState) -> Result<(), Refused>;

pub(crate) trait ControlDisk: Send {
    fn state(&self) -> Option<NodeState>;
    /// Changes the node state durably.
    fn update_state(&self, change: StateChange<'_>) -> Result<NodeState, NodeStateError>;
    /// Records the divergence point, or removes the record.
    fn record_divergence(&self, point: Option<Parting>) -> io::Result<()>;
    /// Lets a fetched snapshot replace the log at the next start.
    fn adopt_snapshot(&self, position: Position) -> io::Result<()>;
    fn count_entries(&self, from: Position, to: Position) -> io::Result<Loss>;
}

pub(crate) struct NodeDisk<D: Disk> {
    pub(crate) disk: D,
    pub(crate) store: Arc<NodeStateStore<D::File>>,
    pub(crate) segment_bytes: u64,
}

impl<D: Disk<File: Send> + Send> ControlDisk for NodeDisk<D> {
    fn state(&self) -> Option<NodeState> {
        self.store.state()
    }
    fn update_state(&self, change: StateChange<'_>) -> Result<NodeState, NodeStateError> {
        self.store.update(change)
    }
    fn record_divergence(&self, point: Option<Parting>) -> io::Result<()> {
        point.map_or_else(|| Parting::forget(&self.disk), |point| point.note(&self.disk))
    }
    fn adopt_snapshot(&self, position: Position) -> io::Result<()> {
        adopt(&self.disk, self.segment_bytes, position)
    }
    fn count_entries(&self, from: Position, to: Position) -> io::Result<Loss> {
        count_log(&self.disk, self.segment_bytes, from, to)
    }
}
