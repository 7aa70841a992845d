//! The processes and connections that keep a remote location running. `quorate-handoff` has their
//! decisions.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! The release profile does not optimise it, so work for each command or byte belongs elsewhere.

#![forbid(unsafe_code)]
// Most items are public only for other crates.
#![allow(missing_docs, clippy::missing_errors_doc, clippy::must_use_candidate)]
#![allow(clippy::return_self_not_must_use, clippy::new_without_default)]

pub mod agent;
pub mod api;
pub mod guard;
pub mod leader;
pub mod net;
pub mod supervisor;
