//! Operator actions on the log of a stopped node: recover it, or truncate it.
//!
//! Each action is a start of the node followed at once by a clean stop. A truncation is recorded in
//! the node state, as the sync thread would record it, and recovery then carries it out.
//!
//! # Invariants
//!
//! * A crash leaves either the unchanged log, or a truncation that the next start or attempt finishes.
//! * The suffix is saved to `quarantine/` before the truncation is recorded.
//! * A manual truncation may remove acknowledged entries. The write that records it therefore also
//!   gives the node a new incarnation and makes it provisional.

use std::collections::BTreeMap;

use super::scan::{self, Scan};
use super::{
    Boot, RecoveryError, RecoveryReport, RecoverySettings, io_error, judge, recover, settle,
};
use crate::recovery::table::{Decision, Finding};
use crate::segment::files::LogFiles;
use crate::segment::header::{Content, SegmentHeader};
use crate::segment::reader::{LogBytes, follow_chain};
use crate::snapshot::{snapshots, verify};
use crate::state::node_state::{
    CleanMark, NodeState, NodeStateError, NodeStateStore, StartInput, Truncation,
};
use crate::storage::{Disk, HotTier, SegmentMemory};
use crate::sync::truncate::quarantine;
use quorate_base::frame::Predecessor;
use quorate_base::frame::span;
use quorate_base::types::{CutEpoch, Generation, Position, Sequence};

/// The result of recovering a log and stopping its node cleanly.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InOrder {
    /// What recovery found and did.
    pub report: RecoveryReport,
    /// The node state that the next start will read.
    pub state: NodeState,
}

/// The suffix that a manual truncation removes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Taken {
    /// The end of the log after the truncation.
    pub at: Predecessor,
    /// The end of the removed bytes.
    pub end: Position,
    /// The last removed entry that is still readable.
    pub last: Sequence,
    /// The quarantine file. `None` if the suffix is empty or this is a dry run.
    pub kept_at: Option<String>,
}

/// Why a manual truncation failed.
#[derive(Debug, thiserror::Error)]
pub enum TruncationError {
    /// No valid entry ends at the requested position.
    #[error("no valid entry ends at position {position}")]
    NoEntry {
        /// The requested end of the log.
        position: Position,
    },
    /// The start of the log was purged, and no valid snapshot lies between the first position and
    /// the truncation point. The node could not start afterwards.
    #[error(
        "the log begins at position {first}, and no valid snapshot that covers the earlier entries would remain"
    )]
    NoSnapshot {
        /// Where the log begins.
        first: Position,
    },
    /// There is no node state in which to record the loss.
    #[error("the directory has no node state: no node has run in it")]
    NoState,
    /// Recovery failed, as it would at a normal start.
    #[error("{0}")]
    Recovery(#[source] RecoveryError),
}

impl From<RecoveryError> for TruncationError {
    fn from(error: RecoveryError) -> Self {
        Self::Recovery(error)
    }
}

/// Dry run of recovery: reports what a start would find and do. Quarantine files have no names yet.
///
/// # Errors
/// As [`recover`].
pub fn foresee<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    boot: Boot,
) -> Result<RecoveryReport, RecoveryError> {
    let (scan, start, _) = judge(disk, hot, settings, previous, boot)?;
    let mut report = RecoveryReport::new(&scan, previous, &start);
    settle::foresee(disk, settings, &scan, &mut report);
    Ok(report)
}

/// Recovers the log as a start does, then records a clean stop.
///
/// # Errors
/// As [`recover`].
pub fn bring_in_order<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    store: &NodeStateStore<D::File>,
    boot: Boot,
) -> Result<InOrder, RecoveryError> {
    let recovered = recover(disk, hot, settings, store, boot)?;
    let mark = CleanMark { tail: recovered.tail, commit: recovered.known_commit };
    let stopped = store.update(|state| state.stop(mark, recovered.durable));
    Ok(InOrder { report: recovered.report, state: stopped.map_err(RecoveryError::NodeState)? })
}

/// Dry run of a truncation: reports what truncating the log after `at` would remove.
///
/// # Errors
/// [`TruncationError`].
pub fn foresee_cut<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    boot: Boot,
    at: Predecessor,
) -> Result<Taken, TruncationError> {
    Ok(Plan::new(disk, hot, settings, previous, boot, at)?.taken)
}

/// Truncates the log after `at`, saves the suffix to `quarantine/`, makes the node provisional and
/// recovers the log.
///
/// # Errors
/// [`TruncationError`]. After an I/O error the truncation may be recorded; the next start or attempt finishes it.
pub fn cut_by_hand<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    store: &NodeStateStore<D::File>,
    boot: Boot,
    at: Predecessor,
) -> Result<(Taken, InOrder), TruncationError> {
    cut_and_report(disk, hot, settings, store, boot, at, |_| {})
}

/// As [`cut_by_hand`]. Calls `report` once the suffix is saved and before the truncation is
/// recorded, so that no crash can remove entries without a report.
pub fn cut_and_report<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    store: &NodeStateStore<D::File>,
    boot: Boot,
    at: Predecessor,
    report: impl FnOnce(&Taken),
) -> Result<(Taken, InOrder), TruncationError> {
    let previous = store.state().ok_or(TruncationError::NoState)?;
    let Plan { state, header, suffix, mut taken } =
        Plan::new(disk, hot, settings, Some(&previous), boot, at)?;
    let kept = quarantine(disk, &header, taken.end, |from, bytes| suffix.read(from, bytes));
    taken.kept_at = kept.map_err(io_error("saving", "the truncated entries"))?;
    drop(suffix);
    report(&taken);
    store.record_start(disk, &state).map_err(RecoveryError::NodeState)?;
    Ok((taken, bring_in_order(disk, hot, settings, store, boot)?))
}

/// The node state that records a truncation at `at`. Acknowledged entries may be lost, so the node
/// gets a new incarnation and becomes provisional.
pub(super) fn state_after_cut(
    disk: &impl Disk,
    hot: &impl HotTier,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    boot: Boot,
    at: Predecessor,
) -> Result<NodeState, RecoveryError> {
    let epoch = CutEpoch(scan::newest_epoch(disk, settings, previous)?.0 + 1);
    let input = StartInput {
        boot_id: boot.boot_id,
        hot_tier_id: hot.id(),
        hot_whole: false,
        promise_lost: true,
        tail: at.position,
        first_incarnation: boot.first_incarnation,
    };
    let mut state = NodeState::start(previous, settings.group, settings.node, input).state;
    let recorded = state.truncate(Truncation { at, epoch });
    recorded.map_err(|refused| RecoveryError::NodeState(NodeStateError::Refused(refused)))?;
    Ok(state)
}

/// A truncation that has been validated but not yet written.
struct Plan<'a, D: Disk, M> {
    /// The node state that records the truncation.
    state: NodeState,
    /// The header of the quarantine file.
    header: SegmentHeader,
    suffix: Suffix<'a, D, M>,
    taken: Taken,
}

impl<'a, D: Disk, M: SegmentMemory> Plan<'a, D, M> {
    fn new<H: HotTier<Memory = M>>(
        disk: &'a D,
        hot: &mut H,
        settings: &RecoverySettings,
        previous: Option<&NodeState>,
        boot: Boot,
        at: Predecessor,
    ) -> Result<Self, TruncationError> {
        let same_tier = super::is_same_tier(previous, hot, boot);
        let state = state_after_cut(disk, hot, settings, previous, boot, at)?;
        // Scan with the new state before writing it, to check that recovery would accept it.
        let scan = scan::examine(disk, hot, settings, Some(&state), same_tier)?;
        if scan.stop.finding != Finding::CutRecorded {
            return Err(TruncationError::NoEntry { position: at.position });
        }
        if scan.decision == Decision::Damage {
            return Err(super::damaged(disk, settings, &scan).into());
        }
        has_snapshot(disk, settings, &scan)?;
        let header = SegmentHeader {
            content: Content::Quarantine,
            group: settings.group,
            generation: scan.generation(),
            segment_bytes: settings.segment_bytes,
            before: at,
            cut_epoch: state.cut_epoch(),
        };
        let beyond = scan.beyond;
        drop(scan);
        let suffix = Suffix::open(disk, hot, settings.segment_bytes, at, beyond, same_tier)?;
        let last_byte = suffix.hot_end.max(beyond).unwrap_or(at.position);
        let top = Position(u64::MAX);
        let read = follow_chain(&suffix, settings.segment_bytes, at, header.generation, top).tail;
        // The last entry may end in zeros, after the last non-zero byte.
        let end = read.position.max(last_byte);
        let taken = Taken { at, end, last: read.sequence, kept_at: None };
        Ok(Self { state, header, suffix, taken })
    }
}

/// A log with a purged prefix needs a valid snapshot between its first position and its new end.
fn has_snapshot<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    scan: &Scan<M, V>,
) -> Result<(), TruncationError> {
    let (first, end) = (scan.log_start, scan.tail.position);
    if first == Position(0) {
        return Ok(());
    }
    let there = snapshots(disk).map_err(io_error("listing", "the snapshots"))?;
    let mut below = there.into_iter().filter(|&at| first <= at && at <= end);
    let good = below.any(|at| verify(disk, settings.group, at, &mut |_| Ok(())).is_ok());
    if good { Ok(()) } else { Err(TruncationError::NoSnapshot { first }) }
}

/// Reads the bytes after a truncation point, from the files and the hot tier.
struct Suffix<'a, D: Disk, M> {
    files: LogFiles<'a, D>,
    segment_bytes: u64,
    hot: BTreeMap<Position, M>,
    /// The end of the valid frames in the files.
    valid_end: Position,
    /// The files hold only zeros and stale bytes from here on.
    files_end: Position,
    hot_end: Option<Position>,
}

impl<'a, D: Disk, M: SegmentMemory> Suffix<'a, D, M> {
    fn open<H: HotTier<Memory = M>>(
        disk: &'a D,
        hot: &mut H,
        segment_bytes: u64,
        at: Predecessor,
        beyond: Option<Position>,
        same_tier: bool,
    ) -> Result<Self, RecoveryError> {
        let first = at.position.segment_base(segment_bytes);
        let listed = hot.list().map_err(io_error("listing", "the hot tier"))?;
        let above = listed.into_iter().filter(|&base| same_tier && base >= first);
        // Opening fails for a segment of another size, which is not part of this log.
        let hot = above.filter_map(|base| Some((base, hot.open(base).ok()?.0))).collect();
        let files = LogFiles::new(disk, segment_bytes);
        let valid =
            follow_chain(&files, segment_bytes, at, Generation::default(), Position(u64::MAX));
        let valid_end = valid.tail.position;
        let files_end = beyond.unwrap_or_default().max(valid_end);
        let suffix = Self { files, segment_bytes, hot, valid_end, files_end, hot_end: None };
        Ok(Self { hot_end: suffix.find_hot_end(at.position), ..suffix })
    }

    /// The end of the published frames above `at` in the hot tier. Stale bytes may follow them.
    fn find_hot_end(&self, at: Position) -> Option<Position> {
        self.hot.iter().rev().find_map(|(&base, memory)| {
            let mut offset = 0;
            while offset < self.segment_bytes && memory.published(offset) != 0 {
                offset += span(memory.published(offset));
            }
            let end = base.plus(offset.min(self.segment_bytes));
            (offset > 0 && end > at).then_some(end)
        })
    }
}

impl<D: Disk, M: SegmentMemory> LogBytes for Suffix<'_, D, M> {
    /// Prefers valid frames in the files, then the hot tier, and then other data in the files.
    fn read(&self, position: Position, bytes: &mut [u8]) -> std::io::Result<usize> {
        let base = position.segment_base(self.segment_bytes);
        let left = base.plus(self.segment_bytes).since(position) as usize;
        let length = bytes.len().min(left);
        let bytes = &mut bytes[..length];
        // Unreadable bytes cannot be saved. They count as zeros, as in a truncation by recovery.
        let read = self.files.read(position, bytes).unwrap_or(0);
        let below = |end: Position| length.min(end.0.saturating_sub(position.0) as usize);
        bytes[read.min(below(self.files_end))..].fill(0);
        if let Some((memory, hot_end)) = self.hot.get(&base).zip(self.hot_end) {
            let range = read.min(below(self.valid_end.min(hot_end)))..below(hot_end);
            bytes[range.clone()]
                .copy_from_slice(&memory.bytes(position.since(base), length)[range]);
        }
        Ok(length)
    }
}
