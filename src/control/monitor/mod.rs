//! Monitors of this node and its peers: disk health, wall clocks, state hashes, log progress,
//! snapshot backlog, other histories, and the quorum.

pub(crate) mod backlog;
pub(crate) mod clock;
pub mod disk;
pub(crate) mod histories;
pub(crate) mod intake;
#[cfg(any(test, feature = "io"))]
pub(crate) mod lasting;
pub mod peer_progress;
pub mod state_hashes;
pub(crate) mod view;
