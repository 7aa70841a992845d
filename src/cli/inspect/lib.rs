//! The tools that a node program shares with `quorate-log` and `quorate-bench`. Every user compiles
//! them, so this crate has only what needs the user's service, or what a runbook names.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]
// Its items are public only for the programs.
#![allow(missing_docs, clippy::missing_errors_doc, clippy::must_use_candidate)]
#![allow(clippy::return_self_not_must_use, clippy::new_without_default)]

pub mod bench;
pub mod codec;
pub mod failure;
pub mod input;
mod json_input;
pub mod leader_schema;
pub mod log;
pub mod program;
mod protocols;
pub mod slow;
