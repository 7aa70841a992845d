//! Discards the whole log and all snapshots of a stopped node, which then catches up from its group.
//!
//! Unlike emptying the data directory, this keeps the node state.
//!
//! # Invariants
//!
//! * The term, the vote and the record of the bootstrap survive, so the node neither votes twice in
//!   a term nor bootstraps a new group.
//! * One write of the node state makes the node provisional and records the discard. The files are
//!   moved afterwards, by recovery, so a crash leaves the whole log or a discard that any start
//!   finishes.

use super::by_hand::state_after_cut;
use super::{Boot, InOrder, RecoveryError, RecoverySettings, bring_in_order};
use crate::state::node_state::{NodeStateError, NodeStateStore};
use crate::storage::{Disk, HotTier};
use quorate_base::frame::Predecessor;

/// Moves the whole log and all snapshots to `quarantine/`, and leaves a recovered, empty log.
///
/// An interrupted call can be repeated.
///
/// # Errors
/// As for a normal start. If the initial recovery fails, nothing has been moved.
pub fn give_up_all<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    store: &NodeStateStore<D::File>,
    boot: Boot,
) -> Result<InOrder, RecoveryError> {
    // Recover first, so that the whole log is in the files and none of it only in the hot tier.
    let previous = bring_in_order(disk, hot, settings, store, boot)?.state;
    let at = Predecessor::genesis(settings.group);
    let mut state = state_after_cut(disk, hot, settings, Some(&previous), boot, at)?;
    let recorded = state.renounce();
    recorded.map_err(|refused| RecoveryError::NodeState(NodeStateError::Refused(refused)))?;
    store.record_start(disk, &state).map_err(RecoveryError::NodeState)?;
    bring_in_order(disk, hot, settings, store, boot)
}
