//! Keeps a listing of a node's own state from passing for the cluster's current one.

use std::time::{Duration, Instant};

use crate::failure::{Failure, Outcome};
use quorate_base::text::escape;
use quorate_data::node::admin::Admin;

/// How long a listing waits for an election. It is many times the default leader timeout.
const ELECTION_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs `print`, and fails afterwards if the node may be outdated.
pub(crate) fn listing(node: Admin<'_>, print: impl FnOnce() -> Outcome) -> Outcome {
    await_leader(node);
    unless_stale(node, print()?)
}

/// Precedes a listing, so that an ordinary failover does not fail it. The listing reports any error.
pub(crate) fn await_leader(node: Admin<'_>) {
    let until = Instant::now() + ELECTION_TIME;
    while node.status().is_ok_and(|status| status.stale.is_some()) && Instant::now() < until {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The exit code of a command that has printed a listing: `code`, unless the node may be outdated.
pub(crate) fn unless_stale(node: Admin<'_>, code: u8) -> Outcome {
    match &node.status()?.stale {
        Some(why) => Err(Failure::finding(format!(
            "this may be stale: {}; ask another node",
            escape::text(why)
        ))),
        None => Ok(code),
    }
}
