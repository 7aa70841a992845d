//! `quorate stop`: stops one node, or the whole cluster at one log position.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use quorate_admin::deadline::Deadline;
use quorate_admin::members::{LocatedMember, Members};
use quorate_admin::protocol::views::{Accepted, StopStatus};
use quorate_admin::protocol::{Request, Route};
use quorate_admin::status::{GroupEnd, GroupStop, Role, Status};
use quorate_admin::terminal::complain;
use quorate_data::node::admin::{Admin, NodeFlags};
use quorate_data::node::lock::is_locked;
use quorate_sdk::config::units;
use serde_json::json;

use crate::failure::{Failure, Outcome, print_line};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often another member's port is tried, and how long its host may take to answer.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Stop a node cleanly, or the whole cluster
///
/// A leader that stops alone first transfers its leadership.
/// Waits until the node has stopped, and with --cluster also for the other nodes, unless you use
/// --remote. Exits with 1 if the request is refused, or if the node still
/// runs when the wait ends.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Stop all nodes, each with the same log on disk, except those with another history
    #[arg(long = "cluster")]
    group: bool,
    /// Wait this long for the stop; a node waits up to 10 s each for its disk and for the other nodes
    #[arg(long, value_name = "TIME", default_value_t = 30, value_parser = units::seconds)]
    wait: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let node = target.admin();
    let status = node.status()?;
    let id = status.identity.node;
    // An operator's host may have no route to the members' catch-up ports.
    let members = if args.group && target.settings().is_some() {
        node.ask::<Members>(&Request::Members)?.members
    } else {
        Vec::new()
    };
    let GroupStop { end, left_out, .. } = if args.group {
        stop_group(node, &deadline)?
    } else {
        // A release that does not report restarts lacks the request.
        let transfers =
            status.role == Role::Leader && status.present.len() > 1 && status.restart.is_some();
        let request = if transfers { Request::TransferAndStop } else { Request::Stop };
        // The node was running, so a lost reply may mean that it has stopped.
        if let Ok(reply) = node.reply(&request, Route::Direct) {
            node.accept::<Accepted>(reply)?;
        }
        GroupStop::default()
    };
    if !left_out.contains(&id) {
        wait_for_exit(node, id, &deadline)?;
        // A supervisor may have started the node again.
        let has_ended = |data_dir| !is_locked(data_dir) || node.status().is_ok();
        if let Some(settings) = target.settings()
            && !deadline.poll_at_most(deadline.remaining(), POLL_INTERVAL, || {
                has_ended(&settings.node.data_dir)
            })
        {
            return Err(Failure::refused(format_args!(
                "node {id} has stopped serving, but still holds its data directory at the end of \
                 the wait; see `quorate events`"
            )));
        }
    }
    for other in members.iter().filter(|_| end.is_some()) {
        let node = other.member.node;
        let is_stopping = node != id && !left_out.contains(&node) && other.reachable == Some(true);
        if is_stopping && !wait_for_member(other, &deadline) {
            complain(&format_args!("warning: node {node} still runs at the end of the wait"));
        }
    }
    for node in &left_out {
        complain(&format_args!(
            "warning: node {node} has another history or does not respond, and was not stopped; \
             if it runs, use `quorate stop` there"
        ));
    }
    Ok(match end {
        _ if args.json => print_line(json!({"stopped": true, "group": end, "left_out": left_out})),
        Some(GroupEnd { position, entry, .. }) => {
            print_line(format_args!("the cluster stopped at position {position}, entry {entry}"))
        }
        None => print_line("stopped"),
    })
}

/// Has the leader stop the cluster, and returns its confirmation. Silence is none: the leader may
/// have crashed.
fn stop_group(node: Admin<'_>, deadline: &Deadline) -> Result<GroupStop, Failure> {
    let can_confirm = node.ask_leader::<StopStatus>(&Request::AwaitStop)?.can_confirm();
    if let Ok(reply) = node.reply(&Request::StopCluster, Route::Leader) {
        node.accept::<Accepted>(reply)?;
    }
    while !deadline.has_passed() {
        let status = node.ask_leader::<Status>(&Request::AwaitStop);
        match status.map(|status| status.group_stop) {
            Ok(GroupStop { failure: Some(reason), .. }) => return Err(Failure::refused(reason)),
            // Another leader has taken over.
            Ok(stop) if !stop.under_way => break,
            Ok(stop) if stop.end.is_some() => {
                // If this is lost, the leader exits a few seconds later.
                let _ = node.0.send(&Request::ConfirmStop, Route::Leader);
                return Ok(stop);
            }
            Err(error) if error.is_not_running() && can_confirm => break,
            Err(error) if error.is_not_running() => {
                complain(&"warning: the leader's release cannot confirm a stop; check each node");
                return Ok(GroupStop::default());
            }
            _ => std::thread::sleep(POLL_INTERVAL),
        }
    }
    Err(Failure::failed(
        "the leader did not confirm the cluster's stop, so nodes may still run; check each with \
         `quorate status`",
    ))
}

/// Waits until nothing listens at the address of node `id`.
fn wait_for_exit(node: Admin<'_>, id: u16, deadline: &Deadline) -> Result<(), Failure> {
    loop {
        match node.status() {
            Err(error) if error.is_not_running() => return Ok(()),
            _ if !deadline.has_passed() => std::thread::sleep(POLL_INTERVAL),
            Err(error) => return Err(Failure::failed(format!("cannot confirm the stop: {error}"))),
            Ok(_) => {
                let text =
                    format!("node {id} still runs at the end of the wait; see `quorate events`");
                return Err(Failure::refused(text));
            }
        }
    }
}

/// Waits until nothing accepts connections at a member's catch-up port, and returns whether that
/// happened. A follower exits up to a leader timeout after its leader.
fn wait_for_member(other: &LocatedMember, deadline: &Deadline) -> bool {
    let listed = &other.member.catch_up;
    let by_name =
        || Some(SocketAddr::new(other.address?.ip(), listed.rsplit_once(':')?.1.parse().ok()?));
    let Some(address) = listed.parse().ok().or_else(by_name) else { return true };
    deadline.poll_at_most(deadline.remaining(), PROBE_INTERVAL, || {
        TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_err()
    })
}
