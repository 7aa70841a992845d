//! `quorate recover --rebuild-state`: lets a node start again after its state has diverged.

use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_host::config::Settings;
use quorate_io::disk::files::FileDisk;
use quorate_io::net::peer::Peer;
use quorate_runtime::node::recovery::divergence;
use quorate_runtime::node::recovery::rebuild::Base;
use quorate_runtime::terminal::with_stdout;
use serde_json::json;

use super::confirmation::Confirmation;
use crate::failure::{Failure, Outcome};

pub(super) fn run(settings: &Settings, confirmation: Confirmation) -> Outcome {
    crate::data::local_node::require_files(settings)?;

    let directory = &settings.node.data_dir;
    let failed = |error| Failure::file(directory, error);
    // Opening must not create a data directory.
    std::fs::metadata(directory).map_err(failed)?;
    // A node that was stopped before the verdict has no marker.
    let agreed = divergence::recorded(directory).map_err(failed)?.unwrap_or_default();
    let disk = FileDisk::open(directory).map_err(Failure::failed)?;
    let base = Base::choose(settings, &disk, agreed).map_err(failed)?;
    let entry = base.entry;
    let done = confirmation.ask(&settings.own().name, |out| {
        writeln!(out, "The state is known to match a majority up to entry {agreed}.\n")?;
        writeln!(out, "kept      the whole log, and the state at entry {entry}")?;
        writeln!(out, "rebuilt   later snapshots and output messages\n")?;
        if entry > agreed {
            writeln!(out, "No older state is left, so the kept one may have diverged already.")?;
        }
        writeln!(out, "The new results may differ from those that clients have received.")
    })?;
    if done {
        base.reset(settings, &disk, &Peer::own().name()).map_err(failed)?;
    }
    Ok(with_stdout(|out| {
        if confirmation.json {
            writeln!(out, "{}", json!({"agreed": agreed.0, "entry": entry.0, "done": done}))?;
        } else if done {
            writeln!(out, "done; start this node with a corrected build")?;
        }
        Ok(if done { EXIT_DONE } else { EXIT_FINDINGS })
    }))
}
