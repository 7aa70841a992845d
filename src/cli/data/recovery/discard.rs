//! `quorate rejoin`: discards a node's divergent entries so that it can rejoin its cluster.

use std::io::{self, Write};

use quorate_admin::telemetry::event_sink::loss_json;
use quorate_admin::terminal::with_stdout;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_io::net::peer::Peer;
use quorate_runtime::node::recovery::discard::{DiscardPlan, give_up};
use quorate_sdk::config::Settings;

use crate::failure::Outcome;
use crate::program::Program;
use crate::recovery::confirmation::Confirmation;

pub const LONGER_LOG: &str = "warning: this node has a longer log than the history that it \
    would join. If that history began with empty disks or a backup, this node may have the only \
    copy of the real data.";

pub fn run(
    settings: &Settings,
    confirmation: Confirmation,
    program: &dyn Program,
    found: &DiscardPlan,
) -> Outcome {
    let done = confirmation.ask(&settings.own().name, |out| show(out, settings, found))?;
    if done {
        give_up(settings, program.service(&settings.group), found, &Peer::own().name())?;
    }
    Ok(with_stdout(|out| {
        if confirmation.json {
            let mut object = loss_json(&found.loss);
            object["behind"] = found.at.sequence.0.into();
            object["all"] = found.all.into();
            if found.uncounted().is_some() {
                object["incomplete"] = true.into();
            }
            object["since_fork"] = found.since_fork().as_slice().into();
            object["done"] = done.into();
            writeln!(out, "{object}")?;
        } else if done {
            writeln!(
                out,
                "done; start this node to rejoin. The discarded entries are in quarantine/"
            )?;
        }
        Ok(if done { EXIT_DONE } else { EXIT_FINDINGS })
    }))
}

fn show(out: &mut dyn Write, settings: &Settings, found: &DiscardPlan) -> io::Result<()> {
    let (node, entry) = (settings.node.id, found.at.sequence);
    writeln!(out, "The cluster is running: node {} is in contact with the leader.\n", found.by)?;
    crate::recovery::since_fork::show(out, found.since_fork().as_slice())?;
    if found.all {
        writeln!(out, "kept      nothing: node {node} fetches all its data from the cluster")?;
    } else {
        writeln!(
            out,
            "kept      the log of node {node} up to entry {entry}, which the cluster also has"
        )?;
    }
    let uncounted = found.uncounted().map(|why| format!("; {why}")).unwrap_or_default();
    writeln!(out, "discarded {}{uncounted}\n", found.loss)?;
    if found.is_longer() {
        writeln!(out, "{LONGER_LOG}\n")?;
    }
    writeln!(
        out,
        "Discarded entries are moved to quarantine/. The node cannot vote until a leader has readmitted it."
    )
}
