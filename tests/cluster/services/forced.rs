//! Helpers for the tests of forced generations.

use serde_json::Value;

use crate::group::{Caller, Group, applied_the_same, err, leads};

/// A short leader timeout, for nodes that return after a forced recovery only to report that they
/// have diverged. On a busy host it is too short for a node that must lead or vote.
pub(crate) const SOON: &[&str] = &["timing.leader_timeout_ms=300"];

pub(crate) fn leader(group: &mut Group) -> usize {
    let statuses = group.wait_until("a node leads", |statuses| statuses.iter().any(leads));
    statuses.iter().find(|status| leads(status)).unwrap()["node"].as_u64().unwrap() as usize
}

pub(crate) fn wait_without_quorum(group: &mut Group) {
    group.wait_until("no quorum", |all| all.iter().all(|status| status["quorum"] == false));
}

/// Waits until all running nodes are voters with the same log.
pub(crate) fn wait_until_whole(group: &mut Group) {
    // A node that leaves its generation shows the new one just before it loses its vote. It has no role then.
    group.wait_until("all vote in one generation, with one log", |all| {
        let same = |status: &Value| status["generation"] == all[0]["generation"];
        all.iter().all(|status| status["standing"] == "voter" && same(status))
            && applied_the_same(all)
    });
}

/// Commits `count` commands in a session of their own.
pub(crate) fn commit(group: &Group, count: u64) -> Caller {
    let mut caller = group.client("load");
    caller.load(count, 64);
    caller.assert_all_applied();
    caller.close();
    caller
}

pub(crate) fn succeeds(group: &Group, node: usize, subcommand: &str, args: &[&str]) {
    let output = group.run(node, subcommand, args);
    assert!(output.status.success(), "{subcommand} {args:?}: {}", err(&output));
}

pub(crate) fn refused(group: &Group, node: usize, subcommand: &str, args: &[&str], why: &str) {
    let output = group.run(node, subcommand, args);
    assert!(output.status.code() == Some(1) && err(&output).contains(why), "{}", err(&output));
}

/// The number of commands in a node's loss reports.
pub(crate) fn lost_commands(group: &Group, node: usize) -> u64 {
    let events = group.events(node);
    let events = events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let reports = events.filter(|event| event["code"] == "Q-1122");
    reports.map(|event| event["details"]["commands"].as_u64().unwrap()).sum()
}
