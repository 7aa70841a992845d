//! `quorate bootstrap`: creates a cluster from nodes that have no data.

use std::time::Duration;

use serde_json::json;

use crate::failure::{Failure, Outcome, print_line};

use quorate_admin::protocol::Request;

use quorate_data::node::admin::NodeFlags;
use quorate_sdk::config::units;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Create a new, empty cluster
///
/// Run it once, on one node, after all voters have started. Never put it in a script that runs at each
/// start, because hosts that boot without their disks would then create a second cluster.
///
/// Exits with 1 if the cluster exists already, or if it has no leader when the wait ends.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Wait this long for a leader
    #[arg(long, value_name = "TIME", default_value_t = 30, value_parser = units::seconds)]
    wait: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let _: serde_json::Value = target.admin().ask(&Request::Bootstrap)?;
    loop {
        let status = target.admin().status()?;
        if let Some(leader) = status.leader {
            return Ok(if args.json {
                print_line(json!({ "leader": leader }))
            } else {
                print_line(format_args!("the cluster has started, and node {leader} leads"))
            });
        }
        if deadline.has_passed() {
            return Err(Failure::refused(
                "the cluster has no leader yet. It is created as soon as every voter runs, unless one of them has data or \
                 this node restarts first; see `quorate status`",
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
