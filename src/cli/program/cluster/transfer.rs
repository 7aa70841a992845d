//! `quorate transfer` and `quorate step-down`: planned leadership transfer.

use std::time::{Duration, Instant};

use quorate_admin::deadline::Deadline;
use quorate_admin::members::Members;
use quorate_admin::protocol::Request;
use quorate_admin::status::Role;
use quorate_base::error::EXIT_DONE;
use quorate_base::text::escape;
use quorate_data::node::admin::{Admin, NodeFlags};
use quorate_sdk::config::units;
use serde_json::json;

use crate::failure::{Failure, Outcome, print_line};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Transfer leadership to a given node
///
/// Client sessions stay open. Exits with 1 if the leader refuses, or if the node is not leader
/// in time.
#[derive(clap::Args)]
pub(crate) struct TransferArgs {
    #[command(flatten)]
    node: NodeFlags,
    /// Id or name of the new leader
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Wait this long for the new leader
    #[arg(long, value_name = "TIME", default_value_t = 5, value_parser = units::seconds)]
    wait: u64,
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
    node: NodeFlags,
    /// Succeed at once if the node is not the leader, and retry a refusal until the wait ends
    #[arg(long)]
    if_leader: bool,
    /// Wait this long for the new leader
    #[arg(long, value_name = "TIME", default_value_t = 10, value_parser = units::seconds)]
    wait: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run_transfer(args: &TransferArgs) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let list: Members = target.admin().ask(&Request::Members)?;
    let mut members = list.members.iter().map(|located| &located.member);
    let named = members.find(|member| member.name == args.to).map(|member| member.node);
    let Some(id) = named.or_else(|| args.to.parse().ok()) else {
        let name = escape::quoted(&args.to);
        return Err(Failure::refused(format!("no member is named {name}; see `quorate members`")));
    };
    transfer(target.admin(), Some(id), &deadline, args.json)
}

pub(crate) fn run_step_down(args: &StepDownArgs) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    loop {
        if args.if_leader && target.admin().status()?.role != Role::Leader {
            return Ok(EXIT_DONE);
        }
        let outcome = transfer(target.admin(), None, &deadline, args.json);
        if outcome.is_ok() || !args.if_leader || deadline.has_passed() {
            return outcome;
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn transfer(node: Admin<'_>, to: Option<u16>, deadline: &Deadline, json: bool) -> Outcome {
    let begin = Instant::now();
    let leader = node.transfer(to, deadline.remaining())?;
    let ms = (begin.elapsed().as_secs_f64() * 10_000.0).round() / 10.0;
    Ok(if json {
        print_line(json!({"leader": leader, "ms": ms}))
    } else {
        print_line(format_args!("node {leader} leads, {ms:.1} ms after the request"))
    })
}
