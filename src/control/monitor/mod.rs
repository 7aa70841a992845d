//! Monitors of this node and its peers: disk health, wall clocks, state hashes, log progress,
//! snapshot backlog, and the quorum.

pub(crate) mod backlog;
pub(crate) mod clock;
pub mod disk;
pub(crate) mod intake;
pub mod peer_progress;
pub mod state_hashes;
pub(crate) mod view;
