//! What a person does to the log of a node that does not run: bring it in order, or cut it.
//!
//! Either is a start of the node that nothing follows, and an orderly stop. Recovery does all the writing: a cut is recorded
//! in the node state, as the sync thread records one, and recovery finishes it. So whatever a crash leaves is the log as it
//! was, or one that the next start, or the next try, brings to its end.
//!
//! Whoever cuts by hand takes away what the node may have promised. In the same write as the cut the node takes a new
//! incarnation and is provisional: it neither votes nor counts until it has been re-admitted.

use std::collections::BTreeMap;

use super::scan::{self, Scan};
use super::{
    Boot, RecoveryError, RecoveryReport, RecoverySettings, io_error, judge, recover, settle,
};
use crate::frame::Predecessor;
use crate::journal::cut::quarantine;
use crate::journal::files::LogFiles;
use crate::journal::memory::{Disk, HotTier, SegmentMemory};
use crate::journal::node_state::{
    CleanMark, NodeState, NodeStateError, NodeStateStore, StartInput, Truncation,
};
use crate::journal::reader::{LogBytes, follow_chain};
use crate::journal::recovery_table::{Decision, Finding};
use crate::journal::segment_header::{Content, SegmentHeader};
use crate::journal::snapshot::{snapshots, verify};
use crate::types::{CutEpoch, Position, Sequence};

/// A log that is in order, and its node, stopped in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InOrder {
    /// What was found and done.
    pub report: RecoveryReport,
    /// What the node starts with next time.
    pub state: NodeState,
}

/// What a cut by hand takes away.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Taken {
    /// The log's end after it.
    pub at: Predecessor,
    /// End of the bytes behind it.
    pub end: Position,
    /// The last entry among them that can still be read.
    pub last: Sequence,
    /// The file that keeps them; none: there are no bytes, or nothing was cut yet.
    pub kept_at: Option<String>,
}

/// Why a log was not cut by hand. It is as it was.
#[derive(Debug, thiserror::Error)]
pub enum CutError {
    /// No entry that can be proven ends there.
    #[error("no valid entry ends at position {position}")]
    NoEntry {
        /// Where the log was to end.
        position: Position,
    },
    /// The log's beginning has left, and no good snapshot stands between it and the cut: the node could not start.
    #[error(
        "the log begins at position {first}, and no valid snapshot that covers the earlier entries would remain"
    )]
    NoSnapshot {
        /// Where the log begins.
        first: Position,
    },
    /// There is no node state: nobody can be told that it may have forgotten.
    #[error("the directory has no node state: no node has run in it")]
    NoState,
    /// As a start is refused.
    #[error("{0}")]
    Recovery(#[source] RecoveryError),
}

impl From<RecoveryError> for CutError {
    fn from(error: RecoveryError) -> Self {
        Self::Recovery(error)
    }
}

/// What a start would find and do. Nothing is changed, and what is kept aside has no name yet.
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

/// Brings the log in order as a start does, and stops the node.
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

/// What cutting the log behind `at` would take away. Nothing is changed.
///
/// # Errors
/// [`CutError`].
pub fn foresee_cut<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    boot: Boot,
    at: Predecessor,
) -> Result<Taken, CutError> {
    Ok(Plan::new(disk, hot, settings, previous, boot, at)?.taken)
}

/// Cuts the log behind `at`: what stands there is kept in `quarantine/`, the node may have forgotten, and the log is in order.
///
/// # Errors
/// [`CutError`]. After one of the host the cut may be recorded already: the next start, or another try, finishes it.
pub fn cut_by_hand<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    store: &NodeStateStore<D::File>,
    boot: Boot,
    at: Predecessor,
) -> Result<(Taken, InOrder), CutError> {
    let previous = store.state().ok_or(CutError::NoState)?;
    let Plan { state, header, suffix, mut taken } =
        Plan::new(disk, hot, settings, Some(&previous), boot, at)?;
    let kept = quarantine(disk, &header, taken.end, |from, bytes| suffix.read(from, bytes));
    taken.kept_at = kept.map_err(io_error("saving", "the truncated entries"))?;
    drop(suffix);
    store.record_start(disk, &state).map_err(RecoveryError::NodeState)?;
    Ok((taken, bring_in_order(disk, hot, settings, store, boot)?))
}

/// A cut, thought through to its end.
struct Plan<'a, D: Disk, M> {
    /// The node state that records it.
    state: NodeState,
    /// Of the file that keeps what is cut.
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
    ) -> Result<Self, CutError> {
        let same_tier = super::is_same_tier(previous, hot, boot);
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
        // Recovery is asked what it would make of the record, before it is written.
        let scan = scan::examine(disk, hot, settings, Some(&state), same_tier)?;
        if scan.stop.finding != Finding::CutRecorded {
            return Err(CutError::NoEntry { position: at.position });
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
            cut_epoch: epoch,
        };
        let beyond = scan.beyond;
        drop(scan);
        let suffix = Suffix::open(disk, hot, settings.segment_bytes, at, same_tier)?;
        let last_byte = suffix.hot_end(at.position).max(beyond).unwrap_or(at.position);
        let top = Position(u64::MAX);
        let read = follow_chain(&suffix, settings.segment_bytes, at, header.generation, top).tail;
        // An entry may end with zeroes.
        let end = read.position.max(last_byte);
        let taken = Taken { at, end, last: read.sequence, kept_at: None };
        Ok(Self { state, header, suffix, taken })
    }
}

/// A log whose beginning has left starts from a snapshot, and one above its end is none of it.
fn has_snapshot<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    scan: &Scan<M, V>,
) -> Result<(), CutError> {
    let (first, end) = (scan.log_start, scan.tail.position);
    if first == Position(0) {
        return Ok(());
    }
    let there = snapshots(disk).map_err(io_error("listing", "the snapshots"))?;
    let mut below = there.into_iter().filter(|&at| first <= at && at <= end);
    let good = below.any(|at| verify(disk, settings.group, at, &mut |_| Ok(())).is_ok());
    if good { Ok(()) } else { Err(CutError::NoSnapshot { first }) }
}

/// What stands behind a cut, in either tier.
struct Suffix<'a, D: Disk, M> {
    files: LogFiles<'a, D>,
    segment_bytes: u64,
    hot: BTreeMap<Position, M>,
}

impl<'a, D: Disk, M: SegmentMemory> Suffix<'a, D, M> {
    fn open<H: HotTier<Memory = M>>(
        disk: &'a D,
        hot: &mut H,
        segment_bytes: u64,
        at: Predecessor,
        same_tier: bool,
    ) -> Result<Self, RecoveryError> {
        let first = at.position.segment_base(segment_bytes);
        let listed = hot.list().map_err(io_error("listing", "the hot tier"))?;
        let above = listed.into_iter().filter(|&base| same_tier && base >= first);
        // One of another size is no segment of this log.
        let hot = above.filter_map(|base| Some((base, hot.open(base).ok()?.0))).collect();
        Ok(Self { files: LogFiles::new(disk, segment_bytes), segment_bytes, hot })
    }

    /// End of the last hot byte above `at` that is not zero.
    fn hot_end(&self, at: Position) -> Option<Position> {
        self.hot.iter().rev().find_map(|(&base, memory)| {
            let bytes = memory.bytes(0, self.segment_bytes as usize);
            let end = base.plus(bytes.iter().rposition(|&byte| byte != 0)? as u64 + 1);
            (end > at).then_some(end)
        })
    }
}

impl<D: Disk, M: SegmentMemory> LogBytes for Suffix<'_, D, M> {
    /// Both tiers hold the same bytes, or none yet: what the disk lacks is in the hot tier.
    fn read(&self, position: Position, bytes: &mut [u8]) -> std::io::Result<usize> {
        let base = position.segment_base(self.segment_bytes);
        let left = base.plus(self.segment_bytes).since(position) as usize;
        let length = bytes.len().min(left);
        let bytes = &mut bytes[..length];
        // What cannot be read cannot be kept: it counts as nothing, as when recovery cuts.
        let read = self.files.read(position, bytes).unwrap_or(0);
        bytes[read..].fill(0);
        if let Some(memory) = self.hot.get(&base) {
            let hot = memory.bytes(position.since(base), length);
            for (byte, &hot) in bytes.iter_mut().zip(hot) {
                if *byte == 0 {
                    *byte = hot;
                }
            }
        }
        Ok(length)
    }
}
