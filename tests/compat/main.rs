//! Programs written against a release keep working, and the data that it stored opens. See docs/internals/testing.md.
#![cfg(feature = "io")]
#![allow(clippy::unwrap_used)] // a test that cannot go on has failed

#[path = "../support/group.rs"]
mod group;
#[cfg(feature = "fix")]
#[path = "../support/programs.rs"]
mod programs;
#[path = "../support/releases.rs"]
mod releases;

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
