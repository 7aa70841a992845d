//! Clusters of real processes: the tests of `cargo test-cluster` that can share a host.
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../support/browser.rs"]
mod browser;
#[path = "../support/group.rs"]
mod group;
#[path = "../support/hosts.rs"]
mod hosts;
#[path = "../support/hot_tiers.rs"]
mod hot_tiers;
#[path = "../support/location.rs"]
mod location;
#[path = "../support/log_files/mod.rs"]
mod log_files;
#[path = "../support/programs.rs"]
mod programs;
#[path = "../compat/f03a5c2/reminders.rs"]
#[allow(clippy::all, clippy::pedantic)] // frozen, so it cannot follow new lints
mod reminders;
#[path = "../support/watched.rs"]
mod watched;

mod doctor;
mod host_faults;
mod network;
mod operations;
mod processes;
mod recovery;
mod runbooks;
mod services;
mod sessions;
