//! Forced recovery after the loss of a quorum. Raft has no equivalent.
//!
//! `rules.rs` says whether a new generation may be opened, and who votes in it. `online.rs` has the
//! rules for running nodes, which `survivor.rs` applies to an operator's request and `overwrite.rs`
//! to the start-up overwrite. `precedence.rs` says which of two histories continues, and `ancestry.rs`
//! which ones an operator has replaced. `waiting.rs` holds back the one that does not continue, and
//! `discards.rs` reports what its nodes give up.

pub mod ancestry;
pub mod discards;
pub mod former_voters;
mod notice;
pub mod online;
pub mod overwrite;
pub mod precedence;
pub mod rules;
pub mod survivor;
pub(crate) mod waiting;
