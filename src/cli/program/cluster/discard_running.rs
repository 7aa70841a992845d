//! `quorate rejoin` on a running node, through its admin commands.

use std::io::{self, Write};
use std::time::Duration;

use quorate_admin::deadline::Deadline;
use quorate_admin::protocol::Request;
use quorate_admin::recovery::SurplusState;
use quorate_admin::terminal::with_stdout;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_data::node::admin::Admin;
use quorate_data::recovery::confirmation::Confirmation;
use quorate_data::recovery::discard::LONGER_LOG;
use quorate_data::recovery::since_fork;
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a superseded node gets to find a leader and to compare its log.
const COMPARE_TIME: Duration = Duration::from_secs(10);

fn ask(node: Admin<'_>) -> Option<SurplusState> {
    node.ask(&Request::Surplus).ok()
}

/// What keeps a running node from following. `None` if it is stopped or has the cluster's history.
pub(super) fn surplus(
    node: Admin<'_>,
    deadline: &Deadline,
) -> Result<Option<SurplusState>, Failure> {
    let Some(mut found) = ask(node).filter(|found| found.is_apart) else { return Ok(None) };
    let is_decided = deadline.poll_at_most(COMPARE_TIME, POLL_INTERVAL, || {
        // A voter restarts when it leaves its generation.
        found = ask(node).unwrap_or(found);
        found.is_known && found.leader.is_some()
    });
    is_decided.then_some(Some(found)).ok_or_else(|| {
        Failure::refused(
            "this node reaches no leader, or cannot compare logs with it; its log may be the only \
             copy, so nothing is discarded. If the cluster serves, stop this node and run `quorate rejoin`",
        )
    })
}

pub(super) fn run(
    node: Admin<'_>,
    confirmation: Confirmation,
    found: SurplusState,
    deadline: &Deadline,
) -> Outcome {
    let status = node.status()?;
    let own = &status.identity;
    let all = found.is_whole_log;
    let forks = if found.is_apart { since_fork::of_running(node, deadline) } else { Vec::new() };
    let agree = || {
        confirmation.ask(&own.name, |out| {
            since_fork::show(out, &forks)?;
            show(out, own.node, found, all)
        })
    };
    // A node whose log was merely shorter has joined in the meantime.
    let done = !found.is_apart || deadline.excluding(agree)?;
    if done && found.is_apart {
        node.ask::<Value>(if all { &Request::DiscardAll } else { &Request::Discard })?;
        let follows = || ask(node).is_some_and(|now| !now.is_apart && now.leader.is_some());
        if !deadline.poll_at_most(Duration::MAX, POLL_INTERVAL, follows) {
            let text = "the node does not follow the leader yet; check `quorate events`";
            return Err(Failure::failed(text));
        }
    }
    Ok(with_stdout(|out| {
        if confirmation.json {
            writeln!(out, "{}", json!({"all": all, "done": done, "since_fork": forks}))?;
        } else if done {
            writeln!(
                out,
                "done; this node follows the leader. Q-1122 lists what it has discarded"
            )?;
        }
        Ok(if done { EXIT_DONE } else { EXIT_FINDINGS })
    }))
}

fn show(out: &mut dyn Write, node: u16, found: SurplusState, all: bool) -> io::Result<()> {
    let leader = found.leader.unwrap_or_default();
    writeln!(out, "Node {node} would restart, and follow node {leader}.\n")?;
    if all {
        writeln!(out, "discarded its whole log; it fetches the log of the cluster")?;
    } else {
        writeln!(
            out,
            "discarded the entries that the leader lacks, even acknowledged ones; the whole log if \
             no snapshot precedes them"
        )?;
    }
    if found.is_longer {
        writeln!(out, "\n{LONGER_LOG}")?;
    }
    writeln!(
        out,
        "\nDiscarded entries are moved to quarantine/. The node cannot vote until a leader has readmitted it."
    )
}
