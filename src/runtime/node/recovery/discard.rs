//! Discards the divergent suffix, or the whole log, of a stopped node.
//!
//! The node keeps its term and vote. It becomes provisional, because it may discard entries that
//! it acknowledged.

use super::comparison::compare;
use super::force_new_cluster::{ForcedRecoveryError, StoppedNode};
use crate::node::recovery::{divergence, restored_point};
use crate::node::start::open::{Handles, Opened, boot, recovery};
use crate::node::{NodeError, has_diverged, host};
use quorate_admin::forks::NOT_COMPARED;
use quorate_admin::status::Fork;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::Predecessor;
use quorate_base::frame::loss::Loss;
use quorate_base::generations::Discarded;
use quorate_base::link::Recency;
use quorate_base::types::{NodeId, Position};
use quorate_control::event::Event;
use quorate_control::forced_recovery::rules::OverrideRefusal;
use quorate_control::history::meetings::Comparison;
use quorate_journal::Disk;
use quorate_journal::recovery::{
    RecoverySettings, Taken, TruncationError, cut_and_report, give_up_all,
};
use quorate_journal::segment::files::{LogFiles, Presence};
use quorate_journal::segment::reader::FrameWalker;
use quorate_journal::snapshot::snapshots;
use quorate_journal::state::divergence::DivergencePoint;
use quorate_journal::state::history_notes::{store_discarded, store_wait};
use quorate_journal::state::node_state::NodeState;
use quorate_journal::state::start_notes::{forget_divergence, request_snapshot};
use quorate_journal::sync::loss::Uncounted;
use quorate_machine::service::Service;
use quorate_sdk::config::Settings;
use quorate_sdk::environment::Host;

/// The facts that an operator confirms before a discard.
#[derive(Clone, Debug)]
pub struct DiscardPlan {
    /// The last entry that stays.
    pub at: Predecessor,
    /// Whether the whole log is discarded.
    pub all: bool,
    /// A summary of the discarded entries.
    pub loss: Loss,
    /// A member that is in contact with a leader.
    pub by: NodeId,
    /// Discarded bytes that this node had acknowledged.
    promised_bytes: u64,
    /// End of the log.
    tail: Predecessor,
    /// The node is not in the leader's generation, so it drops its term and vote to join it.
    pub(super) abandons: bool,
    /// The log is of another history than the leader's, and is the longer one.
    is_longer: bool,
    since_fork: Option<String>,
}

impl DiscardPlan {
    /// What this node and the cluster each hold since their histories forked, if they have.
    #[doc(hidden)]
    #[must_use]
    pub fn since_fork(&self) -> Option<String> {
        self.since_fork.clone()
    }

    /// The plan of a node whose log is of another history than the cluster's.
    fn forked(self, comparison: Option<&Comparison>) -> Self {
        Self {
            since_fork: Some(
                comparison.map_or_else(|| NOT_COMPARED.to_owned(), |it| Fork::from(it).to_string()),
            ),
            is_longer: self.is_longer && comparison.is_none_or(Comparison::has_own_commands),
            ..self
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn is_longer(&self) -> bool {
        self.is_longer
    }

    /// What `loss` leaves out of a whole log whose start retention has deleted.
    #[must_use]
    pub fn uncounted(&self) -> Option<Uncounted> {
        let purged = self.at.sequence.0;
        (self.all && purged > 0).then_some(Uncounted::Purged(purged))
    }
}

/// The least that a stopped node must discard to follow the leader that `witness` hears, whose log is
/// `theirs`. `None` if the node only needs to be started. No file is changed.
///
/// # Errors
/// The node's data cannot be opened.
#[doc(hidden)]
pub fn plan_rejoin<S: Service>(
    settings: &Settings,
    service: S,
    (witness, theirs): (NodeId, Recency),
) -> Result<Option<DiscardPlan>, ForcedRecoveryError> {
    let stopped = StoppedNode::inspect(settings, service)?;
    let recovered = &stopped.opened.recovered;
    let disk = &stopped.opened.disk;
    let point =
        DivergencePoint::noted(disk).map_err(host("cannot read the recorded divergence point"))?;
    let has_entered = recovered.state.leadership.generation == theirs.last.generation;
    let is_sound = has_entered && !has_diverged(settings);
    let is_same_history = recovered.last.generation == theirs.last.generation;
    // A stateless node may have been restored to a point that the cluster's log does not have.
    if is_sound && is_same_history && recovered.state.founded && point.is_none() {
        return Ok(None);
    }
    let oldest = snapshots(disk).map_err(host("listing the snapshots"))?.first().copied();
    let can_replay_to =
        |at| recovered.sync.log_start == Position(0) || oldest.is_some_and(|it| it <= at);
    let keeps_start =
        is_sound && point.is_some_and(|it| it.position > Position(0) && can_replay_to(it.position));
    let plan = measure(settings, &stopped, !keeps_start, witness)?;
    let is_longer = plan.all && !is_same_history && theirs.tail.0 < recovered.tail.position;
    let plan = DiscardPlan { abandons: !has_entered, is_longer, ..plan };
    if is_same_history || recovered.tail.position == Position(0) {
        return Ok(Some(plan));
    }
    Ok(Some(plan.forked(compare(settings, &stopped, witness)?.as_ref())))
}

/// Finds what `stopped` would discard. `by` is a member that is in contact with a leader.
pub(super) fn measure(
    settings: &Settings,
    stopped: &StoppedNode,
    all: bool,
    by: NodeId,
) -> Result<DiscardPlan, ForcedRecoveryError> {
    let recovered = &stopped.opened.recovered;
    let (tail, commit) = (recovered.tail, recovered.known_commit);
    let divergence = DivergencePoint::noted(&stopped.opened.disk)
        .map_err(host("cannot read the recorded divergence point"))?;
    let (from, bound) = match divergence {
        _ if all => (None, divergence.map_or(commit.0, |divergence| divergence.bound)),
        Some(DivergencePoint { position, bound, .. }) => (Some(position), bound),
        None => return Err(OverrideRefusal::NoParting.into()),
    };
    let (at, loss) = count(
        settings,
        &stopped.opened.disk,
        from.unwrap_or(recovered.sync.log_start),
        tail.position,
        bound,
    )?;
    let promised_bytes = bound.min(tail.position).0.saturating_sub(at.position.0);
    Ok(DiscardPlan {
        at,
        all,
        loss,
        by,
        promised_bytes,
        tail,
        abandons: false,
        is_longer: false,
        since_fork: None,
    })
}

/// Counts the entries between `from` and `tail`. Those below `bound` were acknowledged.
fn count<D: Disk>(
    settings: &Settings,
    disk: &D,
    from: Position,
    tail: Position,
    bound: Position,
) -> Result<(Predecessor, Loss), ForcedRecoveryError> {
    let group = &settings.group;
    let log = LogFiles::new(disk, group.segment_bytes);
    let found =
        log.look_at(group.id, from).map_err(|error| ForcedRecoveryError::Log(error.into()))?;
    let Presence::Entry(at) = found else {
        return Err(OverrideRefusal::NoParting.into()); // the log has changed since
    };
    let (mut walker, mut loss) = (FrameWalker::new(log, group.segment_bytes, at), Loss::default());
    while let Some(found) =
        walker.next_frame(tail).map_err(|why| ForcedRecoveryError::Log(why.into()))?
    {
        loss.count(found.position, &found.header, found.payload, bound);
    }
    Ok((at, loss))
}

/// No snapshot would remain below the divergence point.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}; start this node, and run `quorate rejoin` while it runs. It then discards its whole log, and copies the log of the cluster"
)]
pub(super) struct NeedsAll(TruncationError);

fn cut_failed(error: TruncationError) -> ForcedRecoveryError {
    let needs_all = matches!(error, TruncationError::NoSnapshot { .. });
    ForcedRecoveryError::Log(if needs_all { NeedsAll(error).into() } else { error.into() })
}

/// Discards the entries that [`plan_rejoin`] found. `by` names the operator.
///
/// # Errors
/// [`ForcedRecoveryError`].
pub fn give_up<S: Service>(
    settings: &Settings,
    service: S,
    surplus: &DiscardPlan,
    by: &str,
) -> Result<(), ForcedRecoveryError> {
    let stopped = StoppedNode::open(&Host, settings, service, &Handles::new(), false)?;
    let found = stopped.opened.recovered.tail;
    if found != surplus.tail {
        stopped.close()?;
        return Err(ForcedRecoveryError::Changed { tail: found.position });
    }
    let events = EventSink::open(&settings.node.data_dir, settings.node.id, true);
    let mut events = events.map_err(host("cannot open events.jsonl"))?;
    discard(settings, stopped, surplus, by, &mut events)
}

/// Moves the entries to `quarantine/`, and reports the loss.
pub(super) fn discard(
    settings: &Settings,
    stopped: StoppedNode,
    surplus: &DiscardPlan,
    by: &str,
    events: &mut EventSink,
) -> Result<(), ForcedRecoveryError> {
    // The truncation point may be anywhere in the log.
    let recovery = RecoverySettings { read_back_bytes: u64::MAX, ..recovery(settings) };
    let boot = boot()?;
    let discarded = surplus.loss.sequences.map(|(first, last)| Discarded {
        generation: stopped.opened.recovered.last.generation,
        first,
        last,
        commands: surplus.loss.commands(),
        is_whole_log: surplus.all,
    });
    // The hot segments are not needed any more.
    let StoppedNode { opened: Opened { disk, mut hot, store, lock: _lock, .. }, .. } = stopped;
    let (disk, hot, store) = (&disk, &mut hot, &store);
    // Before the discard, so that a crash cannot lose it. A repeated discard finds no entries.
    if discarded.is_some() {
        store_discarded(disk, discarded).map_err(host("recording the discard for the leader"))?;
    }
    store.update(NodeState::renounce).map_err(NodeError::NodeState)?;
    if surplus.abandons {
        store.update(NodeState::abandon).map_err(NodeError::NodeState)?;
    }
    if surplus.all {
        report(surplus, by, None, events);
        let given = give_up_all(disk, hot, &recovery, store, boot);
        given.map_err(|error| ForcedRecoveryError::Log(error.into()))?;
        if has_diverged(settings) {
            request_snapshot(disk).map_err(host("recording that the node needs a snapshot"))?;
        }
        divergence::clear(&settings.node.data_dir, disk)
            .map_err(host("removing the marker of a diverged state"))?;
    } else {
        let saved = |taken: &Taken| report(surplus, by, taken.kept_at.as_deref(), events);
        cut_and_report(disk, hot, &recovery, store, boot, surplus.at, saved).map_err(cut_failed)?;
    }
    store_wait(disk, None)
        .and_then(|()| restored_point::forget(&settings.node.data_dir))
        .map_err(host("removing the records about other histories"))?;
    forget_divergence(disk).map_err(host("cannot remove the recorded divergence point"))?;
    Ok(())
}

/// Writes the events of a discard. This precedes the discard, so a crash can repeat the report but
/// cannot lose it.
fn report(surplus: &DiscardPlan, by: &str, kept_at: Option<&str>, events: &mut EventSink) {
    events.log_discarded(by, surplus.all, surplus.at.sequence);
    if surplus.loss.entries > 0 {
        let (from, to) = (surplus.at.position, surplus.tail.position);
        events.event(&Event::Discarded { from, to, entries: surplus.loss.entries });
    }
    if surplus.promised_bytes > 0 {
        events.event(&Event::PossiblyCommitted { bytes: surplus.promised_bytes });
    }
    let file = kept_at.unwrap_or("quarantine/").to_owned();
    events.loss(&Event::Lost { loss: surplus.loss.clone(), file }, surplus.uncounted());
    events.flush();
}
