//! `quorate transfer` and `quorate step-down`: planned leadership transfer.

use std::time::Instant;

use quorate::runtime::admin::client::decode;
use quorate::runtime::members::Members;
use quorate::text::escape;
use serde_json::json;

use crate::cli::admin::{Admin, NodeFlags};
use crate::cli::failure::{Failure, Outcome, print_line};

/// Transfer leadership to a given node
///
/// Client sessions stay open. Exits with 1 if the leader refuses, or if the node is not leader
/// within 5 s.
#[derive(clap::Args)]
pub(crate) struct TransferArgs {
    #[command(flatten)]
    node: NodeFlags,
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
    node: NodeFlags,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run_transfer(args: &TransferArgs) -> Outcome {
    let target = args.node.target()?;
    let named = if let Some(settings) = target.settings() {
        settings.members.iter().find(|member| member.name == args.to).map(|member| member.id.0)
    } else {
        let list: Members = decode(&target.admin().ask("members")?)?;
        let mut members = list.members.iter().map(|located| &located.member);
        members.find(|member| member.name == args.to).map(|member| member.node)
    };
    let Some(id) = named.or_else(|| args.to.parse().ok()) else {
        let name = escape::quoted(&args.to);
        return Err(Failure::refused(format!("no member is named {name}; see `quorate members`")));
    };
    transfer(target.admin(), Some(id), args.json)
}

pub(crate) fn run_step_down(args: &StepDownArgs) -> Outcome {
    let target = args.node.target()?;
    transfer(target.admin(), None, args.json)
}

fn transfer(node: Admin<'_>, to: Option<u16>, json: bool) -> Outcome {
    let begin = Instant::now();
    let leader = node.transfer(to)?;
    let ms = (begin.elapsed().as_secs_f64() * 10_000.0).round() / 10.0;
    Ok(if json {
        print_line(json!({"leader": leader, "ms": ms}))
    } else {
        print_line(format_args!("node {leader} leads, {ms:.1} ms after the request"))
    })
}
