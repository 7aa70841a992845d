//! Programs that follow the last release's manual keep working, and the data of every release opens.
//! See docs/internals/testing.md.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../support/group.rs"]
mod group;
#[cfg(feature = "fix")]
#[path = "../support/programs.rs"]
mod programs;
#[path = "../support/releases.rs"]
mod releases;

#[cfg(all(feature = "fix", feature = "sim"))]
mod api;
#[cfg(feature = "fix")]
#[path = "../cluster/services/example.rs"]
#[allow(dead_code)] // the cluster tests use the rest
mod example;
#[cfg(feature = "fix")]
mod examples;
mod interfaces;
mod output;
mod shapes;
mod stored;
