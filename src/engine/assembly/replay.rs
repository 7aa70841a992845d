//! The first steps of a start: recovering the log, and rebuilding the state from it.

use quorate_base::types::{Commit, Position};
use quorate_journal::output::{OutputSettings, QueueWakers};
use quorate_journal::recovery::{
    Boot, Recovered, RecoveryError, RecoverySettings, Rollback, VoterHints, is_logged_voter,
    recover_unless_lost, recover_with_rollback,
};
use quorate_journal::snapshot::set_aside_for;
use quorate_journal::state::node_state::{NodeState, NodeStateStore};
use quorate_journal::{Disk, HotTier};
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_replica::maintenance::output_start::{OutputStart, StartedOutput};
use quorate_replica::maintenance::skip_files::{SkipFiles, StoredPause, TextFiles};
use quorate_replica::maintenance::skip_startup::{ReplayFailure, StartupReplay};
use quorate_replica::{ReplayLog, Replayed};

/// What the host knows about this start.
#[derive(Clone, Copy)]
pub struct RecoveryStart {
    pub boot: Boot,
    /// The node is configured as an observer.
    pub observer: bool,
    /// With hints, the only voter refuses to start if it has lost synced entries.
    pub hints: Option<VoterHints>,
}

/// The result of [`recover`].
pub struct Recovery<H: HotTier> {
    pub recovered: Recovered<H::Memory, H::View>,
    /// Set if the data directory may have lost acknowledged entries.
    pub rollback: Option<Rollback>,
    /// The node is configured as an observer, and the log has not promoted it.
    pub is_observer: bool,
}

/// Recovers the log.
pub fn recover<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    store: &NodeStateStore<D::File>,
    RecoveryStart { boot, observer, hints }: RecoveryStart,
) -> Result<Recovery<H>, RecoveryError> {
    let (mut recovered, rollback) = match hints {
        Some(hints) => recover_unless_lost(disk, hot, settings, store, (boot, hints))?,
        None => recover_with_rollback(disk, hot, settings, store, boot)?,
    };
    let is_observer = observer && !is_logged_voter(disk, settings, recovered.tail.position)?;
    if is_observer {
        recovered.state = store.update(NodeState::observe).map_err(RecoveryError::NodeState)?;
    }
    Ok(Recovery { recovered, rollback, is_observer })
}

/// How a replay opens the output store.
pub struct OutputSetup<'a, S> {
    pub settings: OutputSettings,
    pub wakers: QueueWakers,
    /// Creates the state before the first entry, from which old messages are rebuilt.
    pub fresh: &'a dyn Fn() -> State<S>,
}

/// How far a replay has got.
#[derive(Clone, Copy)]
pub enum Progress {
    /// This much of a snapshot's bytes is restored.
    Restoring { done: u64, total: u64 },
    /// The state is at `from`, and the entries up to `goal` follow.
    Restored { from: Position, goal: Position },
    /// The entry that ends here is applied.
    Applied(Position),
}

/// The result of [`replay`].
pub struct Replay<D: Disk> {
    pub replayed: Replayed,
    /// The new name of each snapshot in `replayed.refused`, if it was set aside.
    pub set_aside: Vec<Option<String>>,
    pub pause: Option<StoredPause>,
    pub output: Option<StartedOutput<D>>,
}

/// Restores the newest usable snapshot into `state`, and applies the committed entries after it.
pub fn replay<D: Disk + Clone, M, V, S: Service>(
    log: &ReplayLog<'_, D>,
    recovered: &Recovered<M, V>,
    files: &SkipFiles<impl TextFiles>,
    state: &mut State<S>,
    output: Option<OutputSetup<'_, S>>,
    progress: impl Fn(Progress),
) -> Result<Replay<D>, ReplayFailure> {
    let (commit, tail) = (recovered.known_commit.position(), recovered.tail.position);
    // Only the snapshot at first: which entries are applied depends on the log after it.
    let on_read = |done, total| {
        progress(Progress::Restoring { done, total });
        Ok(())
    };
    let restored = log.replay_reporting(Commit::default(), tail, state, &on_read);
    let restored = restored.map_err(ReplayFailure::Log)?;
    let is_restored = recovered.state.leadership.term.0 == 0 && tail.0 > 0;
    let replay = StartupReplay::prepare(log, files, restored.at, commit, tail, is_restored, state)?;
    let (from, goal) = (restored.at.before.position, replay.goal());
    progress(Progress::Restored { from, goal });
    let output = output.map(|OutputSetup { settings, wakers, fresh }| {
        let limit = goal.max(from);
        let mut output = OutputStart::open(log, settings, wakers, limit, state.output().lineage())?;
        let skipped = state.skipped_mut().clone();
        output.reach(log, &*state, restored.at, &skipped, fresh).map(|()| output)
    });
    let mut output = output.transpose().map_err(ReplayFailure::Output)?;
    let at = replay.run(state, &|end| progress(Progress::Applied(end)), |state, end| {
        if let Some(output) = &mut output {
            output.entry(state, end);
        }
    })?;
    // A snapshot that cannot be set aside is refused again at the next start.
    let refused = restored.refused.iter();
    let set_aside =
        refused.map(|(position, why)| set_aside_for(log.disk, *position, why)).collect();
    let output = output.map(|output| output.finish(state, at)).transpose();
    let output = output.map_err(ReplayFailure::Output)?;
    Ok(Replay { replayed: Replayed { at, ..restored }, set_aside, pause: replay.pause, output })
}
