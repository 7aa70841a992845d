//! Keeps the only voter of a cluster from starting without entries that it had synced, and lets an
//! operator accept that loss.
//!
//! Any other node that has lost entries starts as provisional and gets them back from a leader. A
//! sole voter would instead elect itself, and serve a state that lacks acknowledged commands.
//!
//! A torn last batch is not such a loss. Every power failure can leave one, and nothing records that
//! its sync returned. Neither is a copied directory whose log is as long as its node state says.
//!
//! # Invariants
//!
//! * A refusal changes no file, so every further start finds the same evidence.
//! * No entry that a valid snapshot covers is given up.
//! * Accepting the loss is an ordinary recorded truncation. A crash leaves either the evidence, or a
//!   truncation that the next start finishes. Nothing readable is deleted.

use super::by_hand::{TruncationError, bring_in_order, cut_and_report};
use super::members::readable_members;
use super::rebase::{Advance, Rebase};
use super::scan::{self, Scan};
use super::{
    Boot, RecoveredOn, RecoveryError, RecoverySettings, Rollback, damage, io_error, is_same_tier,
    judge, recover_checked, rollback,
};
use crate::recovery::table::Decision;
use crate::repair::by_snapshot::OwnLog;
use crate::segment::header::SEAL_OFFSETS;
use crate::snapshot::{SnapshotReader, set_aside, snapshot_name, snapshots};
use crate::state::node_state::{NodeState, NodeStateStore};
use crate::storage::{Disk, DurableFile, HotTier, segment_name};
use quorate_base::frame::members::ListedMember;
use quorate_base::limits::SEAL_BYTES;
use quorate_base::types::{Generation, Leadership, Position, Sequence};

/// What is known about a node's votes besides the member lists that are left in its log.
#[derive(Clone, Copy, Debug)]
pub struct VoterHints {
    /// The configuration has no other voter. It applies if the log has no member list.
    pub configured_alone: bool,
    /// The generation in the node state was opened on this node, by a forced recovery or as the
    /// designated primary.
    pub opened_generation: bool,
}

/// What a node gave up when an operator accepted the loss of synced entries.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AcceptedLoss {
    /// What was found to be missing or damaged.
    pub evidence: String,
    /// The last entry that the log still has.
    pub last: Sequence,
    /// The end of that entry.
    pub end: Position,
    /// Whether entries after `last` are lost. If not, a snapshot has replaced all the damage, and the
    /// service's state is complete.
    pub truncated: bool,
    /// The file in `quarantine/` that holds what was left of those entries, if anything was.
    pub kept_at: Option<String>,
    /// The number of old segments that a snapshot has replaced. They are in `quarantine/`.
    pub superseded_segments: u64,
}

/// Why a loss was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    #[error(
        "this node is not the only voter, so other members should have the entries; start it while \
         they run. If none has them, use `quorate log truncate`"
    )]
    NotAlone,
    #[error("{0}")]
    Cut(#[from] TruncationError),
    #[error("{0}")]
    Recovery(#[from] RecoveryError),
}

/// Recovers the log for a start, unless this node is the only voter and has lost synced entries.
pub fn recover_unless_lost<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    store: &NodeStateStore<D::File>,
    (boot, hints): (Boot, VoterHints),
) -> Result<(RecoveredOn<H>, Option<Rollback>), RecoveryError> {
    let previous = store.state();
    recover_checked(disk, hot, settings, store, boot, |scan| {
        refuse_loss(disk, settings, previous.as_ref(), scan, hints)
    })
}

/// Checks that recovery would not erase the evidence of a loss that an operator must accept. Writes
/// nothing. It is for tools without the configuration, so a node counts as the only voter unless its
/// log lists another.
///
/// # Errors
/// [`RecoveryError::SyncedEntriesLost`], and the errors of [`super::foresee`].
pub fn check_for_loss<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    boot: Boot,
) -> Result<(), RecoveryError> {
    let (scan, ..) = judge(disk, hot, settings, previous, boot)?;
    let hints = VoterHints { configured_alone: true, opened_generation: false };
    refuse_loss(disk, settings, previous, &scan, hints)
}

fn refuse_loss<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    scan: &Scan<M, V>,
    hints: VoterHints,
) -> Result<(), RecoveryError> {
    if let Some(evidence) = evidence(disk, settings, previous, scan)?
        && is_sole_voter(disk, settings, previous, scan, hints)?
    {
        let (last, end) = (scan.tail.sequence, scan.tail.position);
        return Err(RecoveryError::SyncedEntriesLost { last, end, evidence });
    }
    Ok(())
}

/// Describes what proves that the log lacks synced entries, if anything does.
fn evidence<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    state: Option<&NodeState>,
    scan: &Scan<M, V>,
) -> Result<Option<String>, RecoveryError> {
    if scan.decision == Decision::Damage {
        return Ok(damage::ranges(disk, settings, scan).first().map(ToString::to_string));
    }
    if let Some(base) = scan.lost_segment {
        let name = segment_name(base);
        return Ok(Some(format!("segment {name} was synced, and is now missing or incomplete")));
    }
    // A snapshot covers only synced entries. It may instead belong to a discarded history, but then
    // the log ends at the truncation or has continued under a later leadership.
    let is_discarded = |state: &NodeState| {
        !state.founded || state.truncation.is_some_and(|cut| cut.at.position >= scan.tail.position)
    };
    if state.is_some_and(is_discarded) {
        return Ok(None);
    }
    let last = Leadership { generation: scan.generation(), term: scan.tail.term };
    let continues = |&position: &Position| {
        SnapshotReader::open(disk, settings.group, position).is_ok_and(|reader| {
            let stamp = reader.stamp();
            Leadership { generation: stamp.generation, term: stamp.before.term } >= last
        })
    };
    let newer = snapshots_after(disk, scan.tail.position)?.into_iter().find(continues);
    Ok(newer.map(|position| format!("{} was taken of a longer log", snapshot_name(position))))
}

fn snapshots_after<D: Disk>(disk: &D, end: Position) -> Result<Vec<Position>, RecoveryError> {
    let mut positions = snapshots(disk).map_err(io_error("listing", "the snapshots"))?;
    positions.retain(|&position| position > end);
    Ok(positions)
}

fn is_sole_voter<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    state: Option<&NodeState>,
    scan: &Scan<M, V>,
    hints: VoterHints,
) -> Result<bool, RecoveryError> {
    // After damage in the middle of the log, the newest member list may still be readable.
    let is_damaged = scan.decision == Decision::Damage;
    let end = scan.tail.position.max(scan.marks.certain.position);
    // The lost entries may include the member list that made this node the only voter.
    let older = state.is_some_and(|state| {
        ![state.leadership.generation, Generation::default()].contains(&scan.generation())
    });
    if hints.opened_generation && older && !is_damaged {
        return Ok(true);
    }
    let list = readable_members(disk, settings, end)?;
    if list.is_empty() {
        return Ok(hints.configured_alone);
    }
    let voters = list.members().filter(|member| member.is_voter());
    Ok(voters.map(ListedMember::node).eq([settings.node]))
}

/// Makes the log of a sole voter usable again, with as little loss as possible. Returns `None` and
/// changes nothing if no synced entry is missing.
///
/// `report` is called before entries are given up, so a crash can repeat the report but cannot lose it.
/// Without `advance`, damage before a snapshot in its own segment costs the entries after the snapshot.
pub fn accept_loss<D: Disk + Clone, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    store: &NodeStateStore<D::File>,
    (boot, hints): (Boot, VoterHints),
    mut advance: Option<Advance<'_>>,
    report: impl FnOnce(&AcceptedLoss),
) -> Result<Option<AcceptedLoss>, AcceptError> {
    let previous = store.state();
    let state = previous.as_ref();
    let same_tier = is_same_tier(state, hot, boot);
    let mut superseded: Option<AcceptedLoss> = None;
    // Each round but the last moves at least one segment away.
    loop {
        let mut scan = scan::examine(disk, hot, settings, state, same_tier)?;
        rollback::compare(disk, settings, state, &mut scan)?;
        let (at, last, end) = (scan.tail, scan.tail.sequence, scan.tail.position);
        let Some(evidence) = evidence(disk, settings, state, &scan)? else {
            return Ok(superseded.map(|loss| AcceptedLoss { last, end, ..loss }).inspect(report));
        };
        if !is_sole_voter(disk, settings, state, &scan, hints)? {
            return Err(AcceptError::NotAlone);
        }
        let superseded_segments = superseded.map_or(0, |loss| loss.superseded_segments);
        let mut loss = AcceptedLoss {
            evidence,
            last,
            end,
            truncated: false,
            kept_at: None,
            superseded_segments,
        };
        let (group, segment_bytes) = (settings.group, settings.segment_bytes);
        // A snapshot shows by itself that its entries are committed, so any file may hold its end.
        let limit = scan.files.keys().next_back().map_or(end, |base| base.plus(segment_bytes));
        let log = OwnLog { disk, group, segment_bytes, limit };
        let covered = log.cover(end.segment_base(segment_bytes));
        let covered = covered.map_err(io_error("moving", "the damaged segments"))?;
        if let Some(covered) = covered.filter(|covered| covered.segments > 0) {
            loss.superseded_segments += covered.segments;
            superseded = Some(loss);
            continue;
        }
        if let Some(rebase) = Rebase::plan(disk, settings, state, &scan, advance.is_some())? {
            loss.superseded_segments += rebase.segments(&scan);
            (loss.last, loss.end) = (rebase.kept.sequence, rebase.start.position);
            loss.truncated = rebase.may_lose(&scan);
            drop(scan);
            if !rebase.is_cut {
                rebase.save_state(disk, settings, advance.take())?;
                rebase.move_files(disk, settings)?;
                superseded = Some(loss);
                continue;
            }
            loss.kept_at = rebase.kept_at(disk, segment_bytes).filter(|_| loss.truncated);
            report(&loss);
            rebase.record_cut(disk, hot, settings, store, boot)?;
            rebase.save_state(disk, settings, advance)?;
            rebase.move_files(disk, settings)?;
            if state.is_some() {
                bring_in_order(disk, hot, settings, store, boot)?;
            }
            return Ok(Some(loss));
        }
        loss.truncated = true;
        if state.is_some() {
            erase_lost_seals(disk, &scan)?;
            drop(scan);
            cut_and_report(disk, hot, settings, store, boot, at, |taken| {
                loss.kept_at.clone_from(&taken.kept_at);
                report(&loss);
            })?;
        } else if scan.decision == Decision::Damage {
            return Err(TruncationError::NoState.into());
        } else {
            // Only the snapshots show this loss, so there is no truncation to record.
            report(&loss);
        }
        for position in snapshots_after(disk, end)? {
            set_aside(disk, position).map_err(io_error("moving", snapshot_name(position)))?;
        }
        return Ok(Some(loss));
    }
}

/// Blanks the seals of each file that has lost both, because they would forbid any truncation.
fn erase_lost_seals<D: Disk, M, V>(disk: &D, scan: &Scan<M, V>) -> Result<(), RecoveryError> {
    for (&base, _) in scan.files.iter().filter(|(_, found)| found.seals_lost) {
        let name = segment_name(base);
        let erased = disk.open(&name).and_then(|mut file| {
            for offset in SEAL_OFFSETS {
                file.write_at(&[0; SEAL_BYTES], offset as u64)?;
            }
            file.sync()
        });
        erased.map_err(io_error("erasing the seals of", &name))?;
    }
    Ok(())
}
