//! The types and layouts that all other layers share: identifiers, limits, log frames and the
//! messages between a node's threads.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

#[cfg(not(target_pointer_width = "64"))]
compile_error!("quorate needs a 64-bit host: it memory-maps segments and uses 64-bit positions");

pub mod cluster_settings;
pub mod disk;
pub mod error;
pub mod frame;
pub mod generations;
pub mod limits;
pub mod link;
pub mod mutants;
pub mod peer_notes;
pub mod prng;
pub mod quotas;
#[cfg(feature = "serde")]
pub mod serde_form;
pub mod system_time;
pub mod text;
#[warn(missing_docs, clippy::missing_errors_doc)]
pub mod types;
