//! The programs `quorate` and `quorate-log`: the tests with real processes that `cargo test` runs.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../support/group.rs"]
mod group;
#[path = "../support/log_files/mod.rs"]
mod log_files;
#[path = "../support/programs.rs"]
mod programs;

mod inputs;
mod logs;
#[path = "../smoke/mod.rs"]
mod smoke;
