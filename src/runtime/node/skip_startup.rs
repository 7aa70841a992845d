//! What a pause, skipped entries and an earlier panic mean for the replay at start-up.

use std::io;

use super::open::Opened;
use super::output::OutputReplay;
use super::skip_files::{
    PAUSE_NAME, SKIPPED_NAME, SkipFiles, StoredPause, UNAPPLIED_NAME, Unapplied,
};
use crate::journal::reader::Trouble;
use crate::replica::{Place, ReplayLog};
use crate::runtime::config::Settings;
use crate::runtime::environment::Storage;
use crate::service::Service;
use crate::session::State;

/// Works out how far earlier runs of the node can have applied the log.
pub(super) fn unapplied<E: Storage>(
    settings: &Settings,
    opened: &Opened<E>,
) -> io::Result<Unapplied> {
    let (mut files, recovered) = (SkipFiles::new(&settings.node.data_dir), &opened.recovered);
    files.dry_run = opened.outputs.dry_run;
    if recovered.stateless || opened.rollback.is_some() {
        files.remove(UNAPPLIED_NAME)?;
        return Ok(Unapplied::new(files, None));
    }
    // A run that stopped cleanly applied at most to its commit position, any other to the end of its log.
    let bound = recovered.known_commit.position().max(recovered.state.unsure_to);
    // Observers are always provisional, but answer no commands.
    let bound = Some(bound).filter(|_| !recovered.state.provisional || settings.own().observer);
    let proof = files.unapplied()?.map(|entry| entry.position);
    Ok(Unapplied::new(files, proof.or(bound)))
}

/// Why the replay failed.
pub(super) enum ReplayFailure {
    Log(Trouble),
    File(io::Error),
    Output(io::Error),
}

/// Applies the committed log from `at` on, up to a pause. Returns the place reached and the pause.
pub(super) fn replay<E: Storage, S: Service>(
    log: &ReplayLog<'_, E::Disk>,
    opened: &Opened<E>,
    files: &SkipFiles,
    at: Place,
    state: &mut State<S>,
    mut output: Option<&mut OutputReplay<'_, E::Disk, S>>,
) -> Result<(Place, Option<StoredPause>), ReplayFailure> {
    use ReplayFailure::{File, Log, Output};
    let (commit, tail) = (opened.recovered.known_commit.position(), opened.recovered.tail.position);
    let mut skipped = files.skipped().map_err(File)?;
    let stored = skipped.entries().len();
    // A restored backup has the records, but not the file.
    log.find_skipped(at, commit, &mut skipped).map_err(Log)?;
    for entry in &skipped.entries()[stored..] {
        files.append(SKIPPED_NAME, entry).map_err(File)?;
    }
    let pause = files.pause().map_err(File)?.filter(|pause| {
        pause.entry.position >= at.before.position && !skipped.entries().contains(&pause.entry)
    });
    *state.skipped_mut() = skipped;
    if pause.is_none() {
        files.remove(PAUSE_NAME).map_err(File)?;
    }
    let limit = pause.map_or(tail, |pause| pause.entry.position);
    if let Some(output) = &mut output {
        output.open(log, state, at, commit.min(limit)).map_err(Output)?;
    }
    let mut apply = |from, to| {
        let applied = log.apply_with(from, to, u64::MAX, state, |state, end| {
            if let Some(output) = &mut output {
                output.entry(state, end);
            }
        });
        applied.map_err(Log)
    };
    let mut at = at;
    let proof = files.unapplied().map_err(File)?;
    if let Some(entry) = proof.filter(|entry| pause.is_none() || entry.position < limit) {
        // An entry that caused a panic is committed, even if no seal says so. Trying it now names
        // it again, and keeps short the time in which a kill would lose the proof.
        let end = log.end_of(at, entry, tail);
        if end.is_some() {
            at = apply(at, entry.position)?;
        }
        files.remove(UNAPPLIED_NAME).map_err(File)?;
        if let Some(end) = end {
            at = apply(at, end.min(limit))?;
        }
    }
    Ok((apply(at, commit.min(limit))?, pause))
}
