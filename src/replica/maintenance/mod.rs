//! Work on the log outside the core thread: replay at start, snapshots, retention and checkpoints.
//!
//! Nothing here has access to a `Core`.

#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod output_start;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod recorder;
pub(super) mod replay;
pub mod retainer;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod skip_files;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod skip_startup;
pub mod snapshotter;
