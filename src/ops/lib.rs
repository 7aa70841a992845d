//! Administration, monitoring and edges: the parts of a process that are off a command's path.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! The release profile does not optimise it, so work for each command or byte belongs elsewhere.

#![forbid(unsafe_code)]
// Most items are public only for other crates.
#![allow(missing_docs, clippy::missing_errors_doc, clippy::must_use_candidate)]
#![allow(clippy::return_self_not_must_use, clippy::new_without_default)]

pub mod admin;
pub mod catch_up_rate;
pub mod doctor;
pub mod edge;
#[cfg(feature = "http")]
pub mod http;
pub mod telemetry;
pub mod terminal;
