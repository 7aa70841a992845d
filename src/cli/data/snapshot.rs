//! `quorate snapshot`: makes a running node take a snapshot.

use std::time::{Duration, Instant};

use quorate::runtime::config::units;
use quorate::runtime::status::Snapshot;
use serde_json::json;

use crate::cli::admin::{Admin, status};
use crate::cli::failure::{Failure, Outcome, print_line};
use crate::cli::flags::ConfigFlags;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Take a snapshot of a running node's state
///
/// Waits until the snapshot is on disk. Exits with 1 if no snapshot was taken.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    config: ConfigFlags,
    /// Wait this long for the snapshot
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = units::seconds)]
    wait: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let settings = args.config.settings()?;
    let snapshot = take(Admin(&settings.node.admin_socket), Duration::from_secs(args.wait))?;
    if args.json {
        return Ok(print_line(json!(snapshot)));
    }
    Ok(print_line(format_args!(
        "snapshot at entry {}, position {}: {} bytes, state hash {}",
        snapshot.sequence, snapshot.position, snapshot.bytes, snapshot.state_hash
    )))
}

/// Requests a snapshot, waits for it, and returns its description.
fn take(node: Admin<'_>, timeout: Duration) -> Result<Snapshot, Failure> {
    let begin = Instant::now();
    let Some(request) = node.accepted(node.ask("snapshot")?)?["request"].as_u64() else {
        return Err(Failure::refused("the node's version does not support snapshots"));
    };
    loop {
        let snapshots = status(node.ask("status")?)?.snapshot;
        if snapshots.answered >= request {
            let reason = match (snapshots.failure.as_deref(), snapshots.newest) {
                (Some(reason), _) => reason,
                (None, None) => "nothing is committed yet",
                (None, Some(newest)) => return Ok(newest),
            };
            return Err(Failure::refused(format!("no snapshot was taken: {reason}")));
        }
        if begin.elapsed() >= timeout {
            return Err(Failure::refused(format!(
                "the snapshot is not finished after {} s; the node continues to write it",
                timeout.as_secs()
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
