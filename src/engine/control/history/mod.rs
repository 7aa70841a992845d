//! Decides which of two histories continues. Raft has no equivalent.
//!
//! Nodes of different histories send each other a [`statement`]. [`meetings`] has the core compare
//! it with the log, [`rule`] gives the verdict, and `stance` says what the node may then do. If
//! either log is too old to have the facts, `forced_recovery/precedence.rs` gives the verdict.
//! Start with [`arbiter`], which owns all of this and has an example.

pub mod arbiter;
pub mod meetings;
pub mod next_step;
pub mod rule;
pub(crate) mod stance;
pub mod statement;
#[cfg(test)]
mod tests;
