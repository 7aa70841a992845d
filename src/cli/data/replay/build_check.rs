//! Replays a node's recent log with this build, before the build takes the place of another.

use std::{io, panic};

use quorate_admin::terminal::complain;
use quorate_base::frame::versions::ApplyStop;
use quorate_base::types::Position;
use quorate_io::disk::read_only::BesideDisk;
use quorate_io::process::background;
use quorate_journal::snapshot::{SnapshotError, SnapshotReader, snapshots};
use quorate_machine::session::{Checkpoint, State};
use quorate_replica::apply::current_entry;
use quorate_replica::maintenance::recorder::Records;
use quorate_replica::{Place, ReplayLog, stop_in};
use quorate_runtime::erased::AnyService;
use quorate_runtime::node::has_diverged;
use quorate_runtime::state_limits;
use quorate_sdk::config::Settings;

use crate::failure::Failure;
use crate::program::Program;
use crate::replay::end_position;

/// Why a build has not passed.
#[derive(Debug, thiserror::Error)]
pub enum Unproven {
    #[error("{}", describe(.0))]
    Stops(ApplyStop),
    #[error("this build cannot restore the intact snapshot at position {0}: {1}")]
    Snapshot(Position, Box<SnapshotError>),
    #[error("this build cannot restore its own snapshot: {0}")]
    OwnSnapshot(io::Error),
    /// This says nothing about the build.
    #[error("cannot replay the log: {0}")]
    Unreadable(Failure),
}

/// A mismatch's own text advises starting the previous build, which nothing has replaced yet.
fn describe(stop: &ApplyStop) -> String {
    let ApplyStop::Mismatch { first, last, version, .. } = stop else { return stop.to_string() };
    format!(
        "replaying entries {first} to {last} gave other results than the node has recorded. If this build \
         changes the rules of service version {version}, put them behind a higher `Service::version`. \
         Otherwise the service is not deterministic"
    )
}

/// A hook does this, because the process may abort after a panic.
fn name_entry_on_panic() {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        previous(info);
        if let Some(entry) = current_entry::get() {
            complain(&format_args!("this build panicked while applying entry {entry}"));
        }
    }));
}

/// Checks that this build gives the recorded results. The node may be running, and no file is changed.
pub fn run(settings: &Settings, program: &dyn Program) -> Result<(), Unproven> {
    let directory = &settings.node.data_dir;
    // The records of a diverged node are wrong, and a new build is the remedy.
    if matches!(directory.try_exists(), Ok(false)) || has_diverged(settings) {
        return Ok(());
    }
    crate::node::local_node::require_files(settings).map_err(Unproven::Unreadable)?;
    let disk = BesideDisk::new(directory);
    let unreadable = |error| Unproven::Unreadable(Failure::file(directory, error));
    let checkpoints = Records::read(&disk).map_err(unreadable)?.0.checkpoints();
    // Later entries have no result to compare, and one of them may be waiting to be skipped.
    let Some(recorded) = checkpoints.iter().map(|it| it.position).max() else { return Ok(()) };
    let _ = background::stand_back(background::Work::Paced); // only the node's latency depends on it
    let newest = snapshots(&disk).map_err(unreadable)?.pop();
    // The entries before a peer's snapshot were never applied here, and an earlier build may have had other rules.
    let has_applied_before =
        |at: &Position| checkpoints.iter().any(|it| it.position <= *at && it.origin < it.sequence);
    let newest = newest.filter(has_applied_before);
    let end = end_position(directory, None).map_err(Unproven::Unreadable)?;
    let log = ReplayLog {
        disk: &disk,
        group: settings.group.id,
        segment_bytes: settings.group.segment_bytes,
    };
    name_entry_on_panic();
    let check = Check { settings, program, log, checkpoints, end };
    check.restore_own(check.replay(end, recorded)?).map_err(Unproven::OwnSnapshot)?;
    // Few entries follow a fresh snapshot, so the interval before it is replayed too. No start needs
    // that interval, so its log and its service version may be gone.
    let earlier = newest.map(|at| check.replay(Position(at.0.saturating_sub(1)), at));
    match earlier {
        Some(Err(mismatch @ Unproven::Stops(ApplyStop::Mismatch { .. }))) => Err(mismatch),
        _ => Ok(()),
    }
}

struct Check<'a> {
    settings: &'a Settings,
    program: &'a dyn Program,
    log: ReplayLog<'a, BesideDisk>,
    checkpoints: Vec<Checkpoint>,
    /// The end of the committed log on disk.
    end: Position,
}

impl Check<'_> {
    fn new_state(&self) -> State<AnyService> {
        State::new(self.program.service(&self.settings.group), state_limits(self.settings))
    }

    /// Checks that a snapshot of `state` restores it.
    fn restore_own(&self, state: State<AnyService>) -> io::Result<()> {
        let mut image = Vec::new();
        state.snapshot(&mut image)?;
        let hash = state.state_hash();
        drop(state); // a large state need not fit twice
        let mut restored = self.new_state();
        restored.restore(&mut image.as_slice())?;
        if restored.state_hash() != hash {
            return Err(io::Error::other("the restored state has another hash"));
        }
        Ok(())
    }

    /// Restores the newest snapshot at or before `start`, and applies the entries up to `goal`.
    fn replay(&self, start: Position, goal: Position) -> Result<State<AnyService>, Unproven> {
        let log = &self.log;
        let mut state = self.new_state();
        state.expect(&self.checkpoints);
        let (snapshot, refused) = log.restore(start, &mut state);
        for (position, error) in refused {
            let is_intact = || {
                SnapshotReader::open(log.disk, log.group, position)
                    .and_then(SnapshotReader::check)
                    .is_ok()
            };
            if let SnapshotError::ServiceVersion(why) = error {
                return Err(Unproven::Stops(why));
            }
            if matches!(error, SnapshotError::State(_) | SnapshotError::Field { .. }) && is_intact()
            {
                return Err(Unproven::Snapshot(position, Box::new(error)));
            }
        }
        let from = snapshot.as_ref().map_or_else(|| Place::genesis(log.group), Place::of);
        // Damage before `goal` is reported below.
        let _ = log.find_skipped(from, self.end, state.skipped_mut());
        let bytes = goal.0.saturating_sub(from.before.position.0);
        log.apply(from, self.end, bytes, &mut state).map(|_| state).map_err(|failure| {
            stop_in(&failure)
                .map_or_else(|| Unproven::Unreadable(Failure::failed(&failure)), Unproven::Stops)
        })
    }
}
