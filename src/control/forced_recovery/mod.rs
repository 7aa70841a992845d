//! Forced recovery after the loss of a quorum. Raft has no equivalent.
//!
//! `rules.rs` says whether a new generation may be opened, and who votes in it. `online.rs` has the
//! decisions of running nodes: recovery on a survivor, and the start-up overwrite.

#[cfg(feature = "io")]
pub(crate) mod online;
pub mod rules;
