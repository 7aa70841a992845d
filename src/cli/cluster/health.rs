//! `quorate health`: the answer of `/readyz` or `/healthz` as an exit code.

use quorate::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate::runtime::AdminError;
use quorate::runtime::status::Health;
use quorate::runtime::terminal::with_stdout;
use quorate::text::escape;
use serde_json::json;

use crate::cli::admin::NodeFlags;
use crate::cli::failure::{Failure, Outcome};

/// Check whether a node is ready
///
/// Exits with 0 if the node has a quorum, has caught up and has not diverged, as /readyz answers. Otherwise prints the reason and
/// exits with 1. It needs no HTTP server.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Check only that the core thread runs, as /healthz does
    #[arg(long)]
    alive: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let target = args.node.target()?;
    let health = match target.admin().status() {
        Ok(status) => status
            .health
            .ok_or_else(|| Failure::failed("the node's version does not report its health"))?,
        Err(error @ AdminError::Unreachable { .. }) => {
            Health { problems: vec![error.to_string()], ..Health::default() }
        }
        Err(error) => return Err(error.into()),
    };
    let (passed, word) = if args.alive { (health.alive, "alive") } else { (health.ready, "ready") };
    let line = if args.json {
        escape::json(&json!(health).to_string()).into_owned()
    } else if passed {
        word.to_owned()
    } else {
        format!("not {word}: {}", escape::text(&health.problems.join("; ")))
    };
    let printed = with_stdout(|out| writeln!(out, "{line}").map(|()| EXIT_DONE));
    // A closed pipe must not turn a failed check into success.
    Ok(if passed { printed } else { EXIT_FINDINGS })
}
