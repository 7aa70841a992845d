//! Discards the whole log and all snapshots of a stopped node, which then catches up from its group.
//!
//! Unlike emptying the data directory, this keeps the node state.
//!
//! # Invariants
//!
//! * The term, the vote and the record of the bootstrap survive, so the node neither votes twice in
//!   a term nor bootstraps a new group.
//! * The node is durably provisional before the first file is moved.

use super::{Boot, InOrder, RecoveryError, RecoverySettings, bring_in_order, io_error, scan};
use crate::frame::Predecessor;
use crate::journal::quarantine_name;
use crate::journal::snapshot::{set_aside, snapshots};
use crate::journal::state::node_state::{
    NodeState, NodeStateError, NodeStateStore, StartInput, Truncation,
};
use crate::journal::storage::{Disk, DurableFile, HotTier, parse_segment_name, segment_name};
use crate::limits::SEGMENT_HEADER_BYTES;
use crate::types::{CutEpoch, Position};

/// Moves the whole log and all snapshots to `quarantine/`, and leaves a recovered, empty log.
///
/// An interrupted call leaves a prefix of the log, and can be repeated.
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
    let epoch = CutEpoch(scan::newest_epoch(disk, settings, Some(&previous))?.0 + 1);
    let input = StartInput {
        boot_id: boot.boot_id,
        hot_tier_id: hot.id(),
        hot_whole: false,
        promise_lost: true,
        tail: Position(0),
        first_incarnation: boot.first_incarnation,
    };
    let mut state = NodeState::start(Some(&previous), settings.group, settings.node, input).state;
    store.record_start(disk, &state).map_err(RecoveryError::NodeState)?;
    move_log(disk)?;
    let at = Predecessor::genesis(settings.group);
    let recorded = state.truncate(Truncation { at, epoch });
    recorded.map_err(|refused| RecoveryError::NodeState(NodeStateError::Refused(refused)))?;
    store.record_start(disk, &state).map_err(RecoveryError::NodeState)?;
    bring_in_order(disk, hot, settings, store, boot)
}

/// Moves the newest segment first, so that a crash leaves a prefix of the log.
fn move_log<D: Disk>(disk: &D) -> Result<(), RecoveryError> {
    let names = disk.list().map_err(io_error("listing", "the data directory"))?;
    let mut bases: Vec<_> = names.iter().filter_map(|name| parse_segment_name(name)).collect();
    bases.sort_unstable();
    for base in bases.into_iter().rev() {
        let name = segment_name(base);
        let moved = move_segment(disk, &name);
        moved.map_err(io_error("moving", &name))?;
    }
    for position in snapshots(disk).map_err(io_error("listing", "the snapshots"))? {
        set_aside(disk, position).map_err(io_error("moving the snapshot at", position))?;
    }
    Ok(())
}

/// Moves a segment to `quarantine/`, or deletes it if it was only preallocated.
fn move_segment<D: Disk>(disk: &D, name: &str) -> std::io::Result<()> {
    let mut page = [0; SEGMENT_HEADER_BYTES];
    let read = disk.open(name)?.read_at(&mut page, 0)?;
    if page[..read].iter().all(|&byte| byte == 0) {
        disk.remove(name)?;
    } else {
        disk.rename(name, &quarantine_name(&disk.list()?, name))?;
    }
    disk.sync_directory()
}
