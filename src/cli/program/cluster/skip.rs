//! `quorate skip`: gets a cluster past an entry on which its service panics.

use std::time::Duration;

use quorate_admin::deadline::Deadline;
use quorate_admin::protocol::response::Resolving;
use quorate_admin::protocol::{Refusal, Reply, Request, Route};
use quorate_admin::terminal::with_stdout;
use quorate_base::error::EXIT_DONE;
use quorate_base::frame::entry_id::EntryId;
use quorate_data::node::admin::{Admin, NodeFlags};
use quorate_runtime::node::{PauseError, pause_before};
use quorate_sdk::config::units;

use crate::failure::{Failure, Outcome};

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Skip an entry on which the service panics
///
/// Stop every member, run this command with --pause for each, and start them again. Then run it
/// once without --pause, which needs the role `unsafe`. The cluster skips the entry only if every
/// member confirms that it has never applied it; otherwise the command exits with 1.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Entry to skip, as SEQUENCE:POSITION:CHECKSUM from event Q-1270
    entry: EntryId,
    /// Make this stopped node pause before the entry when it starts
    #[arg(long)]
    pause: bool,
    /// End the pause on all nodes, and apply the entry after all; refused if no member is paused before it
    #[arg(long, conflicts_with = "pause")]
    cancel: bool,
    #[command(flatten)]
    node: NodeFlags,
    /// Wait this long for the members
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = units::seconds)]
    wait: u64,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (target, deadline) = args.node.target_within(args.wait)?;
    let (node, entry) = (target.admin(), args.entry);
    let report = if args.pause {
        let settings = target.local_settings("--pause")?;
        pause_before(&settings.node.data_dir, entry).map_err(|error| match error {
            PauseError::Confirmed(_) => Failure::refused(error.to_string()),
            _ => Failure::failed(error.to_string()),
        })?;
        format!("node {} will pause before entry {entry}", settings.node.id)
    } else if args.cancel {
        cancel(node, entry, &deadline)?;
        format!("asked the cluster to resume at entry {entry}; each paused node reports Q-1273")
    } else {
        skip(node, entry, &deadline)?;
        format!("skipped entry {entry}")
    };
    Ok(with_stdout(|out| {
        writeln!(out, "{report}")?;
        Ok(EXIT_DONE)
    }))
}

/// A node that has just started may not have reported its pause yet.
fn cancel(node: Admin<'_>, entry: EntryId, deadline: &Deadline) -> Result<(), Failure> {
    loop {
        let reply = node.reply(&Request::Resume(entry), Route::Leader)?;
        if !is_temporary(&reply) || deadline.has_passed() {
            node.accept(reply)?;
            return Ok(());
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn skip(node: Admin<'_>, entry: EntryId, deadline: &Deadline) -> Result<(), Failure> {
    loop {
        let reply = node.reply(&Request::Skip(entry), Route::Leader)?;
        let expired = deadline.has_passed();

        if (expired || !is_temporary(&reply)) && node.accept(reply)?.done {
            return Ok(());
        }
        if expired {
            return Err(Failure::refused(
                "the skip record is not committed yet; check `quorate status` and try again"
                    .to_owned(),
            ));
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn is_temporary(reply: &Reply<Resolving>) -> bool {
    matches!(reply, Err(Refusal::CannotSkip { is_temporary: true, .. }))
}
