//! Work on the log outside the core thread: replay at start, snapshots, retention and checkpoints.
//!
//! Nothing here has access to a `Core`.

pub mod output_start;
pub mod progress;
pub mod recorder;
pub(super) mod replay;
pub mod restore;
#[cfg(test)]
mod restore_tests;
pub mod retainer;
pub mod skip_files;
pub mod skip_startup;
pub mod snapshotter;
