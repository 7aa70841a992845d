//! Real nodes that start on lost, damaged or copied files.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../support/group.rs"]
mod group;

mod faults;
mod matrix;
mod rollback;
mod startup_repair;
