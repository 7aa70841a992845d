//! Monitors of this node and its peers: disk health, wall clocks, state hashes, log progress,
//! snapshot backlog, other histories, a stalled core, and the quorum.

pub mod backlog;
pub mod clock;
pub mod disk;
pub mod histories;
pub(crate) mod intake;
pub(crate) mod lag;
pub mod lasting;
pub mod peer_progress;
pub mod stall;
pub mod state_hashes;
pub mod view;
