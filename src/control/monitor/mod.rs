//! Monitors of this node and its peers: disk health, wall clocks, state hashes, log progress and
//! snapshot backlog.

#[cfg(feature = "io")]
pub(crate) mod backlog;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod clock;
pub mod disk;
pub mod peer_progress;
pub mod state_hashes;
