//! Forced recovery after the loss of a quorum. Raft has no equivalent.
//!
//! `rules.rs` says whether a new generation may be opened, and who votes in it. `online.rs` has the
//! rules for running nodes, which `survivor.rs` applies to an operator's request and `overwrite.rs`
//! to the start-up overwrite. `precedence.rs` says which of two histories continues, and `ancestry.rs`
//! which ones an operator has replaced.

pub mod ancestry;
pub mod former_voters;
pub mod online;
pub mod overwrite;
pub mod precedence;
pub mod rules;
pub mod survivor;
