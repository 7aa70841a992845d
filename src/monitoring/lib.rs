//! How a node is watched: metrics, health probes and the web console in `http`, and `doctor`.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! The release profile does not optimise it, so work for each command or byte belongs elsewhere.

#![forbid(unsafe_code)]
// Most items are public only for other crates.
#![allow(missing_docs, clippy::missing_errors_doc, clippy::must_use_candidate)]
#![allow(clippy::return_self_not_must_use, clippy::new_without_default)]

pub mod doctor;
#[cfg(feature = "http")]
pub mod http;
