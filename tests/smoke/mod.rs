//! The main paths with groups of real processes, in `cargo test`. The other process tests run in `cargo test-cluster`.

mod failover;
mod members;
mod rolling;
mod snapshot;
mod status;
mod support;

use crate::group::Group;

/// A test does not poll its clients while it waits for a node, so on a busy host their sessions could
/// expire. That would also add an entry to some logs while the nodes stop.
const LASTING_SESSIONS: &[&str] = &["timing.session_timeout_min_ms=600000"];

/// Starts a cluster whose sessions outlast the test.
fn start(nodes: u16, service: &str, set: &[&str]) -> Group {
    Group::start(nodes, service, &[set, LASTING_SESSIONS].concat())
}

/// Each term after `first_term` belongs to one of the `transfers`, or to an attempt that has timed out.
#[track_caller]
fn assert_only_transfers(group: &Group, first_term: u64, transfers: u64) {
    let failed: usize = group.runs().map(|node| group.events_with(node, "Q-1116")).sum();
    let terms = group.term() - first_term;
    assert!(
        (transfers..=transfers + failed as u64).contains(&terms),
        "{terms} terms for {transfers} transfers and {failed} failed attempts"
    );
}
