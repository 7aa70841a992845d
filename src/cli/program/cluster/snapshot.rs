//! `quorate snapshot`: makes a running node take a snapshot.

use std::time::{Duration, Instant};

use quorate_admin::terminal::complain;
use quorate_data::node::admin::NodeFlags;
use quorate_sdk::config::units;
use serde_json::json;

use crate::failure::{Outcome, print_line};

/// The time between two lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Take a snapshot of a running node's state
///
/// Waits until the snapshot is on disk, and shows its progress on stderr. Exits with 1 if no snapshot was taken.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    node: NodeFlags,
    /// Wait this long for the snapshot
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = units::seconds)]
    wait: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (target, _) = args.node.target_within(args.wait)?;
    let mut shown = Instant::now();
    let snapshot = target.admin().snapshot_showing(Duration::from_secs(args.wait), |progress| {
        if shown.elapsed() >= PROGRESS_INTERVAL {
            shown = Instant::now();
            complain(progress);
        }
    })?;
    if args.json {
        return Ok(print_line(json!(snapshot)));
    }
    Ok(print_line(format_args!(
        "snapshot at entry {}, position {}: {} bytes, state hash {}",
        snapshot.sequence, snapshot.position, snapshot.bytes, snapshot.state_hash
    )))
}
