//! Assembles a node from its recovered log, without I/O of its own.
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
//!
//! Tests and benchmarks that stand in for the other threads use only [`CoreParts`].

// Some of the results are only reported, which the simulator does not do.
#![cfg_attr(not(feature = "io"), allow(dead_code))]

mod core_parts;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod parts;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod replay;
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) mod settings;

pub use self::core_parts::{CoreParts, test_settings};
