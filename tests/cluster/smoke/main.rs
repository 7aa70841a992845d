//! The main paths with groups of real processes, in `cargo test`. The other process tests run in `cargo test-cluster`.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../support/group.rs"]
mod group;

mod failover;
mod members;
mod rolling;
mod snapshot;
