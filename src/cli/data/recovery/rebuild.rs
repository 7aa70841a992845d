//! `quorate recover --rebuild-state`: lets a node start again after its state has diverged, or with a
//! build that computes other results.

use std::num::NonZeroU64;

use quorate_admin::terminal::with_stdout;
use quorate_base::error::{EXIT_DONE, EXIT_FINDINGS};
use quorate_base::types::Sequence;
use quorate_io::disk::files::FileDisk;
use quorate_io::net::peer::Peer;
use quorate_machine::session::State;
use quorate_replica::{Place, ReplayLog};
use quorate_runtime::erased::AnyService;
use quorate_runtime::node::check_service;
use quorate_runtime::node::recovery::divergence;
use quorate_runtime::node::recovery::rebuild::Base;
use quorate_runtime::state_limits;
use quorate_sdk::config::Settings;
use serde_json::json;

use super::confirmation::Confirmation;
use crate::failure::{Failure, Outcome};
use crate::program::Program;
use crate::replay::end_position;

pub fn run(
    settings: &Settings,
    program: &dyn Program,
    from_entry: Option<NonZeroU64>,
    confirmation: Confirmation,
) -> Outcome {
    crate::node::local_node::require_files(settings)?;

    let directory = &settings.node.data_dir;
    let failed = |error| Failure::file(directory, error);
    // Opening must not create a data directory.
    std::fs::metadata(directory).map_err(failed)?;
    // A node that was stopped before the verdict has no marker.
    let marked = divergence::recorded(directory).map_err(failed)?;
    let agreed = marked.unwrap_or_default();
    let disk = FileDisk::open(directory).map_err(Failure::failed)?;
    let group = &settings.group;
    let log = ReplayLog { disk: &disk, group: group.id, segment_bytes: group.segment_bytes };
    // Each node has its snapshots at other entries, so only a new one lets all keep the same results.
    let kept = from_entry.map(|first| state_before(settings, program, &log, first)).transpose()?;
    let base = match &kept {
        Some((place, _)) => Base::at(place.before),
        None => Base::choose(settings, &disk, agreed).map_err(failed)?,
    };
    let may_have_diverged = marked.is_some() || kept.is_none();
    let entry = base.entry;
    let done = confirmation.ask(&settings.own().name, |out| {
        if may_have_diverged {
            writeln!(out, "The state is known to match a majority up to entry {agreed}.\n")?;
        }
        writeln!(out, "kept      the whole log, and the state at entry {entry}")?;
        writeln!(out, "rebuilt   later snapshots and output messages\n")?;
        if let Some((_, state)) = &kept {
            writeln!(
                out,
                "The kept state has the hash {:016x}, which must be the same on every node.",
                state.state_hash()
            )?;
        } else if entry > agreed {
            writeln!(out, "No older state is left, so the kept one may have diverged already.")?;
        }
        writeln!(out, "The new results may differ from those that clients have received.")
    })?;
    if done {
        if let Some((place, state)) = kept.filter(|_| entry > Sequence(0)) {
            log.write_snapshot(place, &state).map_err(failed)?;
        }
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

/// Computes the state before the frame that holds the entry `first`, and checks it against the recorded results.
fn state_before(
    settings: &Settings,
    program: &dyn Program,
    log: &ReplayLog<'_, FileDisk>,
    first: NonZeroU64,
) -> Result<(Place, State<AnyService>), Failure> {
    let directory = &settings.node.data_dir;
    let name = program.codec(&settings.group).name();
    check_service(log.disk, settings, name).map_err(Failure::failed)?;
    let mut state = State::new(program.service(&settings.group), state_limits(settings));
    log.check_against_records(&mut state).map_err(|error| Failure::file(directory, error))?;
    let limit = end_position(directory, Some(first.get() - 1));
    let place =
        limit.and_then(|limit| log.replay_frames(limit, &mut state).map_err(Failure::refused));
    let place = place.map_err(|failure| {
        failure.hint(format_args!(
            "this node cannot compute the state before entry {first}. Choose another entry for all nodes, \
             or wait until the others serve, and run `quorate rejoin --from` here with a new backup of one"
        ))
    })?;
    Ok((place, state))
}
