//! `quorate transfer` and `quorate step-down`: planned leadership transfer.

use std::time::{Duration, Instant};

use quorate::text::escape;
use serde_json::{Value, json};

use crate::cli::admin::{Admin, status};
use crate::cli::failure::{Failure, Outcome, print_line};
use crate::cli::flags::ConfigFlags;

const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Polling the leader may cross the network, so it happens less often.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Transfer leadership to a given node
///
/// Client sessions stay open. Exits with 1 if the leader refuses, or if the node is not leader
/// within 5 s.
#[derive(clap::Args)]
pub(crate) struct TransferArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// Id or name of the new leader
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Transfer leadership from this node to the best other candidate
///
/// Exits with 1 if this node is not the leader, or if no other node can become leader.
#[derive(clap::Args)]
pub(crate) struct StepDownArgs {
    #[command(flatten)]
    config: ConfigFlags,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run_transfer(args: &TransferArgs) -> Outcome {
    let settings = args.config.settings()?;
    let named = settings.members.iter().find(|member| member.name == args.to);
    let Some(id) = named.map(|member| member.id.0).or_else(|| args.to.parse().ok()) else {
        let name = escape::quoted(&args.to);
        return Err(Failure::refused(format!("no member is named {name}; see `quorate members`")));
    };
    let (node, begin) = (Admin(&settings.node.admin_socket), Instant::now());
    finish(node, node.ask_leader(&format!("transfer {id}"))?, begin, args.json)
}

pub(crate) fn run_step_down(args: &StepDownArgs) -> Outcome {
    let settings = args.config.settings()?;
    let (node, begin) = (Admin(&settings.node.admin_socket), Instant::now());
    finish(node, node.ask("step-down")?, begin, args.json)
}

/// Waits for the transfer that `reply` announces, and prints the result.
fn finish(node: Admin<'_>, reply: Value, begin: Instant, json: bool) -> Outcome {
    let leader = node.accepted(reply)?["handing_to"].as_u64().and_then(|id| id.try_into().ok());
    let leader = leader.ok_or_else(|| Failure::refused("the node's reply names no new leader"))?;
    wait_for_leader(node, leader, begin)?;
    let ms = (begin.elapsed().as_secs_f64() * 10_000.0).round() / 10.0;
    Ok(if json {
        print_line(json!({"leader": leader, "ms": ms}))
    } else {
        print_line(format_args!("node {leader} leads, {ms:.1} ms after the request"))
    })
}

fn wait_for_leader(node: Admin<'_>, to: u16, begin: Instant) -> Result<(), Failure> {
    let failed =
        |reason: &str| Failure::refused(format!("node {to} did not become leader{reason}"));
    let mut ask_leader_at = LEADER_POLL_INTERVAL;
    while begin.elapsed() < TIMEOUT {
        if status(node.ask("status")?)?.leader == Some(to) {
            return Ok(());
        }
        if begin.elapsed() < ask_leader_at {
            std::thread::sleep(POLL_INTERVAL);
            continue;
        }
        ask_leader_at = begin.elapsed() + LEADER_POLL_INTERVAL;
        let seen = status(node.ask_leader("status")?)?;
        if seen.handing_to.is_none() && seen.leader.is_some_and(|leader| leader != to) {
            let reason = seen.last_transfer.as_deref().unwrap_or("see the leader's events");
            return Err(failed(&format!(": {reason}")));
        }
    }
    Err(failed(&format!(" within {} s; see the leader's events", TIMEOUT.as_secs())))
}
