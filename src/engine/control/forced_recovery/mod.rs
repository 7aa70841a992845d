//! Forced recovery after the loss of a quorum. Raft has no equivalent.
//!
//! `rules.rs` says whether a new generation may be opened, and who votes in it. `online.rs` has the
//! rules for running nodes, which `survivor.rs` applies to an operator's request and `overwrite.rs`
//! to the start-up overwrite. A stopped node asks the others with `poll.rs`. `discards.rs` reports what
//! a node gives up. `precedence.rs` and `ancestry.rs` choose between two histories where `history/`
//! cannot, because a log lacks its facts.

pub mod ancestry;
pub mod discards;
pub mod former_voters;
mod notice;
pub mod online;
pub mod overwrite;
pub mod poll;
pub mod precedence;
pub mod rules;
pub mod survivor;
