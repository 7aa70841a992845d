//! What a node remembers about the other members, so that it notices one whose volume was set back.

use crate::limits::NODES_MAX;
use crate::types::{Generation, Incarnation, Position};

/// How far a voter has come. Within one incarnation and generation, neither number ever decreases.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// How often it has stored its notes, which it does at each start and while the cluster works.
    pub count: u64,
    /// The end of the entries that it has synced and knows to be committed.
    pub position: Position,
}

/// The latest report of one voter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerMark {
    /// The process that has sent it.
    pub instance: u64,
    pub incarnation: Incarnation,
    pub generation: Generation,
    pub progress: Progress,
}

/// What a node stores.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerNotes {
    /// This node's own [`Progress::count`].
    pub count: u64,
    /// By node id.
    pub marks: [Option<PeerMark>; NODES_MAX],
}
