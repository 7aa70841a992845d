//! Real nodes on awkward hosts: blocked outputs, foreign files, other users, and small or full file systems.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../support/group.rs"]
mod group;

mod foreign_files;
mod full_disk;
mod loss;
mod memory;
mod outputs;
mod owners;
mod support;
