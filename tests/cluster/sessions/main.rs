//! Client sessions, failovers and clocks, with real processes.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../../support/group.rs"]
mod group;
#[path = "../../support/log_files/mod.rs"]
mod log_files;
#[path = "../../support/programs.rs"]
mod programs;

mod clocks;
mod diverged;
mod repeats;
