//! Assembles a node from its recovered log, without I/O of its own.
//! This crate is internal to `quorate`. Its interface is not part of the compatibility promise.
//!
//! The runtime and the simulator both start a node with these steps, so the simulator tests the
//! production wiring. The runtime then gives each part a thread, and the simulator schedules them.
//!
//! | Step | File | Function |
//! |---|---|---|
//! | Recover the log and the node state | `replay.rs` | `recover` |
//! | Restore a snapshot, apply the committed entries, and fill the output store | `replay.rs` | `replay` |
//! | Derive each part's settings, and the constants that peers compare | `settings.rs` | `NodeSettings` |
//! | Create and connect the core, the syncer, the segment allocator and the controller | `parts.rs` | `Parts::new` |
//! | Decide on a forced recovery, in place of a start | `stopped.rs` | `StoppedLog` |
//!
//! Both also drive the decisions that join several parts of a running node: `addresses.rs` says where the
//! members are, and `key_exchange.rs` takes the node through a key rotation.
//!
//! Tests and benchmarks that stand in for the other threads use only [`CoreParts`].

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::missing_errors_doc)] // most items are public only for other crates

pub mod addresses;
pub mod key_exchange;
pub mod parts;
pub mod replay;
pub mod settings;
pub mod staleness;
pub mod stopped;

pub use quorate_replica::core_parts::{CoreParts, test_settings};
