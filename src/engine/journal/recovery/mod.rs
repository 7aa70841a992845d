//! Restores the log after a stop, a crash or a power loss. Runs once, before any thread starts.
//!
//! 1. **Scan** (read-only). Read the header page and seals (sync markers) of every segment file.
//!    Follow the checksum chain from the start of the log through the files, and then through the
//!    hot tier if it survived. Old segments may be skipped ([`RecoverySettings::read_back_bytes`]).
//!    Where the chain stops, [`self::table`] decides what to do.
//! 2. **Record** the start, and any loss of acknowledged entries, in the node state.
//! 3. **Settle**. Save truncated bytes to `quarantine/`. Rewrite everything above the certain
//!    position into new files that replace the old ones. Seal the log and record its extent in the
//!    node state. The whole log is now durable and certain.
//! 4. **Rebuild** the hot segments from the segment files.
//!
//! A forced recovery or a discard that a crash has interrupted is finished or undone on the way
//! (`interrupted.rs`).
//!
//! Raft assumes that stable storage keeps everything that a node acknowledged (Figure 2). Here a
//! node that may have lost such entries starts as provisional instead.
//!
//! # Invariants
//!
//! * Entries below the certain position are never truncated. If neither tier has them intact,
//!   recovery fails before it writes anything.
//! * The only voter of a cluster does not start without entries that it is known to have synced,
//!   until an operator accepts the loss (`sole_voter`).
//! * A possible loss is durable in the node state before anything is truncated.
//! * Bytes above the certain position are rewritten, not synced again in place. After a failed
//!   sync, the old pages may be readable without being on disk.
//! * A crash in any step leaves a directory that the next run handles in the same way.

mod by_hand;
#[cfg(test)]
mod by_hand_tests;
mod damage;
mod give_up;
mod interrupted;
#[cfg(test)]
mod interrupted_tests;
mod members;
#[cfg(test)]
mod members_tests;
pub mod new_generation;
mod rebase;
mod rebuild;
mod report;
mod rollback;
#[cfg(test)]
mod rollback_tests;
#[cfg(test)]
mod rot_tests;
mod scan;
#[cfg(test)]
mod seal_tests;
mod seals;
mod settle;
mod sole_voter;
#[cfg(test)]
mod sole_voter_tests;
pub mod table;
#[cfg(test)]
mod tests;

use core::fmt;
use std::io;

pub use by_hand::cut_and_report;
pub use by_hand::{
    InOrder, Taken, TruncationError, bring_in_order, cut_by_hand, foresee, foresee_cut,
};
pub use damage::DamagedRange;
pub use give_up::give_up_all;
pub(crate) use members::members_in_snapshot;
pub use members::{is_logged_voter, readable_members};
#[doc(hidden)]
pub use rebase::Advance;
pub use report::{RecoveryReport, TruncationReport};
pub use rollback::Rollback;
#[doc(hidden)]
pub use scan::is_node_file;
pub use sole_voter::accept_loss;
pub use sole_voter::{AcceptedLoss, check_for_loss};
pub use sole_voter::{VoterHints, recover_unless_lost};

use self::interrupted::{OpeningProgress, finish_discard, opening_progress};
use self::table::{Decision, Finding};
use super::backup::{RESTORE_MARK, SET_ASIDE_MARK};
use super::hot::terms::TermStartAt;
use super::segment::header::HeaderError;
use super::state::description::Description;
use super::state::node_state::{
    BootId, NodeState, NodeStateError, NodeStateStore, StartDecision, StartInput, Truncation,
};
use super::storage::{Disk, HotTier};
use super::sync::SyncerStart;
use quorate_base::frame::{FrameError, Predecessor};
use quorate_base::limits::WINDOW_BYTES_DEFAULT;
use quorate_base::link::Identity;
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{
    Commit, CutEpoch, Durable, GroupId, Incarnation, Leadership, NodeId, Position, Sequence,
};

/// The configuration that recovery needs.
#[derive(Clone, Debug)]
pub struct RecoverySettings {
    /// The group that the log must belong to.
    pub group: GroupId,
    /// This node's id.
    pub node: NodeId,
    /// Payload bytes of a segment. The same on every node of the group.
    pub segment_bytes: u64,
    /// The lowest position that must be present, unless a snapshot covers the missing prefix.
    pub log_start: Position,
    /// Bytes below the tail to load into the hot tier: at least two replication windows.
    pub hot_bytes: u64,
    /// How many bytes below the oldest snapshot are still verified frame by frame. In older segments
    /// only the header page is checked. Start-up does not need their frames, and the scrub reads them.
    pub read_back_bytes: u64,
    /// Other file names allowed in the data directory. A name that ends in `/` is a prefix.
    pub known_names: Vec<String>,
    /// Planted bugs, which tests use to prove that a violation is detected.
    pub mutants: Mutants,
}

impl RecoverySettings {
    /// Default settings, for a log that starts at position 0 and is verified in full.
    #[must_use]
    pub fn new(group: GroupId, node: NodeId, segment_bytes: u64) -> Self {
        Self {
            group,
            node,
            segment_bytes,
            log_start: Position(0),
            hot_bytes: 2 * WINDOW_BYTES_DEFAULT,
            read_back_bytes: u64::MAX,
            known_names: Vec::new(),
            mutants: Mutants::NONE,
        }
    }
}

/// Values that the host supplies for this start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Boot {
    /// Identifies the current boot of the machine.
    pub boot_id: BootId,
    /// See [`StartInput::first_incarnation`].
    pub first_incarnation: Incarnation,
}

/// The result of recovery: a complete, durable and certain log, and the started node's state.
#[derive(Debug)]
pub struct Recovered<M, V> {
    /// End of the log.
    pub tail: Predecessor,
    /// Leadership of the last frame.
    pub last: Leadership,
    /// The term start entries, oldest first.
    pub terms: Vec<TermStartAt>,
    /// The last commit position that this node recorded, capped at the tail.
    pub known_commit: Commit,
    /// The durable position. It equals the tail.
    pub durable: Durable,
    /// Hot segments, contiguous, the last one holding the tail.
    pub segments: Vec<(Position, M, V)>,
    /// The initial state of the sync thread.
    pub sync: SyncerStart,
    /// The node state as written for this start.
    pub state: NodeState,
    /// The node has no state from an earlier run.
    pub stateless: bool,
    /// What recovery found and did.
    pub report: RecoveryReport,
}

impl<M, V> Recovered<M, V> {
    /// The identity and voter status that the core thread starts with.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity {
            node: self.state.node,
            incarnation: self.state.incarnation,
            provisional: self.state.provisional,
            stateless: self.stateless,
            generation: self.last.generation,
            fence: self.state.leadership.term,
        }
    }
}

/// Why recovery failed. The node does not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The data directory contains an unknown file.
    #[error("{}: {}", name.escape_debug(), foreign_file_advice(name))]
    ForeignFile {
        /// The file name.
        name: String,
    },
    /// A symbolic link or a file has the name of one of the node's folders.
    #[error(
        "{name}: this must be a folder, but it is a symbolic link or a file. Put the folder itself \
         back in its place, with all its files. To use another volume, move the whole data \
         directory there, and set node.data_dir"
    )]
    #[non_exhaustive]
    NotAFolder {
        /// The folder's name.
        name: String,
    },
    /// A segment file does not belong to this log.
    #[error("{name}: {error}")]
    Header {
        /// The file name.
        name: String,
        /// What is wrong with its header.
        #[source]
        error: HeaderError,
    },
    /// The start of the log is missing, and no snapshot covers it.
    #[error(
        "{name}: the log before position {lowest} is missing, and no snapshot covers it; restore \
         the missing segments or a snapshot, or run `quorate rejoin` to copy everything from \
         the cluster"
    )]
    NoStart {
        /// The oldest segment file that exists.
        name: String,
        /// Its base position.
        lowest: Position,
    },
    /// Durable entries are corrupt or missing. They are never truncated, and must be repaired.
    #[error(
        "durable log entries are damaged, and were left unchanged:{}\nStart the node while a peer \
         that has these entries is running, or run `quorate rejoin` to copy everything from \
         the cluster. If this node is the only voter, keep its data: restore a backup, or run \
         `quorate recover`",
        super::indented(ranges)
    )]
    Damage {
        /// The damaged ranges, in order. A very long list is cut short.
        ranges: Vec<DamagedRange>,
        /// The certain position: the log is known to have been synced up to here.
        certain: Predecessor,
    },
    /// The cluster's only voter lacks entries that it had synced. No file was changed.
    #[error(
        "synced log entries after entry {last} (position {end}) are lost: {evidence}. Clients may \
         have had replies for them, so a node that is the only voter does not start. Put the files \
         back, restore a backup, or run `quorate recover`"
    )]
    #[non_exhaustive]
    SyncedEntriesLost {
        /// The last entry that is left.
        last: Sequence,
        /// The end of that entry.
        end: Position,
        /// What shows that the log was longer.
        evidence: String,
    },
    /// A restored log has lost its newest segments before the first start. No file was changed.
    #[error(
        "the log was restored up to position {restored}, but now ends at {end}. Empty the data \
         directory, and restore the backup again"
    )]
    #[non_exhaustive]
    RestoredLogShort {
        /// The end of the log that is left.
        end: Position,
        /// The end of the log that was restored.
        restored: Position,
    },
    /// The node state cannot be used.
    #[error("{0}")]
    NodeState(#[source] NodeStateError),
    /// An I/O operation failed.
    #[error("{action}: {error}")]
    Io {
        /// The operation and its target.
        action: String,
        /// The underlying error.
        #[source]
        error: io::Error,
    },
}

impl RecoveryError {
    /// The error for an unknown name in a listing, if the node has a folder of that name. A listing
    /// has only the files of a real folder, and never its bare name.
    #[doc(hidden)]
    pub fn of_folder(name: &str, is_node_file: impl Fn(&str) -> bool) -> Option<Self> {
        is_node_file(&format!("{name}/")).then(|| Self::NotAFolder { name: name.to_owned() })
    }
}

fn foreign_file_advice(name: &str) -> &'static str {
    if name == RESTORE_MARK {
        "a restore into this directory was interrupted; repeat the command"
    } else if name == SET_ASIDE_MARK {
        "moving the old data aside was interrupted; repeat the command"
    } else if name.starts_with(quorate_base::frame::levels::MARKER_PREFIX) {
        "a newer release has written this data, and this one would misread it; keep the file, and use the newer release"
    } else {
        "not a file of this node; move it out of the data directory, or choose another directory"
    }
}

/// Recovers this node's log. `disk` must be locked against other processes.
///
/// # Errors
/// [`RecoveryError`]. Nothing that could be needed has been removed.
pub fn recover<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    node_state: &NodeStateStore<D::File>,
    boot: Boot,
) -> Result<Recovered<H::Memory, H::View>, RecoveryError> {
    recover_with_rollback(disk, hot, settings, node_state, boot).map(|(recovered, _)| recovered)
}

/// The result of recovery on the hot tier `H`.
type RecoveredOn<H> = Recovered<<H as HotTier>::Memory, <H as HotTier>::View>;

/// Like [`recover`], and also returns the rollback that made the node provisional, if any.
pub fn recover_with_rollback<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    node_state: &NodeStateStore<D::File>,
    boot: Boot,
) -> Result<(RecoveredOn<H>, Option<Rollback>), RecoveryError> {
    recover_checked(disk, hot, settings, node_state, boot, |_| Ok(()))
}

/// Like [`recover_with_rollback`]. `check` can refuse the scanned log before anything is recorded.
fn recover_checked<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    node_state: &NodeStateStore<D::File>,
    boot: Boot,
    check: impl FnOnce(&Scanned<H>) -> Result<(), RecoveryError>,
) -> Result<(RecoveredOn<H>, Option<Rollback>), RecoveryError> {
    assert_eq!(node_state.owner(), (settings.group, settings.node), "one node, one state");
    finish_discard(disk, settings, node_state.state().as_ref())?;
    let (mut recovered, rollback) = recover_log(disk, hot, settings, node_state, boot, check)?;
    let Some(progress) = opening_progress(disk, settings, &recovered)? else {
        return Ok((recovered, rollback));
    };
    if let OpeningProgress::Partial(at) = progress {
        let truncation = Truncation { at, epoch: CutEpoch(recovered.sync.epoch.0 + 1) };
        drop(recovered);
        node_state.update(|state| state.truncate(truncation)).map_err(RecoveryError::NodeState)?;
        recovered = recover_log(disk, hot, settings, node_state, boot, |_| Ok(()))?.0;
    }
    // This comes last. Until the hot tier is rebuilt, a crash can bring truncated frames back.
    let resolved = node_state.update(|state| {
        state.vote = None;
        match progress {
            OpeningProgress::Complete => state.found(recovered.last),
            OpeningProgress::Nothing | OpeningProgress::Partial(_) => Ok(()),
        }
    });
    recovered.state = resolved.map_err(RecoveryError::NodeState)?;
    recovered.stateless = !recovered.state.founded;
    Ok((recovered, rollback))
}

/// Runs the four steps of the [module](self).
fn recover_log<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    node_state: &NodeStateStore<D::File>,
    boot: Boot,
    check: impl FnOnce(&Scanned<H>) -> Result<(), RecoveryError>,
) -> Result<(RecoveredOn<H>, Option<Rollback>), RecoveryError> {
    let previous = node_state.state();
    let (scan, start, rollback) = judge(disk, hot, settings, previous.as_ref(), boot)?;
    check(&scan)?;
    if previous.as_ref().is_none_or(|state| start.state.leadership < state.leadership) {
        // The node is stateless, but the hot tier may still hold a log that was moved away or
        // abandoned. Once the node state names that tier, a start after a crash would take those
        // entries for the end of this log.
        for base in hot.list().map_err(io_error("listing", "the hot tier"))? {
            hot.remove(base).map_err(io_error("removing hot segment", base))?;
        }
    }
    if settings.mutants.has(Mutant::KeepCleanMark) && previous.is_some() {
        node_state.assume_start(&start.state);
    } else {
        node_state.record_start(disk, &start.state).map_err(RecoveryError::NodeState)?;
    }
    let mut report = RecoveryReport::new(&scan, previous.as_ref(), &start);
    let seal_number = settle::settle(disk, settings, &scan, &mut report)?;
    let tail = scan.tail;
    node_state.record_extent(tail.position, scan.marks.epoch).map_err(RecoveryError::NodeState)?;
    let last = Leadership { generation: scan.generation(), term: tail.term };
    let known_commit = Commit(scan.marks.commit.position().min(tail.position));
    let sync = SyncerStart {
        durable: tail,
        log_start: scan.log_start,
        seal_number,
        epoch: scan.marks.epoch,
        generation: scan.first_generation,
        terms: scan.terms.iter().collect(),
    };
    let segments = rebuild::rebuild(disk, hot, settings, scan, start.hot_intact)?;
    let recovered = Recovered {
        tail,
        last,
        terms: sync.terms.clone(),
        known_commit,
        durable: Durable(tail.position),
        segments,
        sync,
        state: start.state,
        stateless: start.stateless,
        report,
    };
    Ok((recovered, rollback))
}

/// The result of a scan, with the segments of hot tier `H` that it opened.
type Scanned<H> = scan::Scan<<H as HotTier>::Memory, <H as HotTier>::View>;

/// Scans the log and decides the node's voter status and incarnation. Writes nothing.
fn judge<D: Disk, H: HotTier>(
    disk: &D,
    hot: &mut H,
    settings: &RecoverySettings,
    previous: Option<&NodeState>,
    boot: Boot,
) -> Result<(Scanned<H>, StartDecision, Option<Rollback>), RecoveryError> {
    let same_tier = is_same_tier(previous, hot, boot);
    let mut scan = scan::examine(disk, hot, settings, previous, same_tier)?;
    let rollback = rollback::compare(disk, settings, previous, &mut scan)?;
    if scan.decision == Decision::Damage {
        return Err(damaged(disk, settings, &scan));
    }
    let end = scan.tail.position;
    if previous.is_none()
        && let Some(restored) = Description::restored_end(disk).filter(|&restored| restored > end)
    {
        return Err(RecoveryError::RestoredLogShort { end, restored });
    }
    let input = StartInput {
        boot_id: boot.boot_id,
        hot_tier_id: hot.id(),
        hot_whole: scan.hot_whole,
        promise_lost: scan.decision == Decision::CutProvisional,
        tail: scan.tail.position,
        first_incarnation: boot.first_incarnation,
    };
    let mut start = NodeState::start(previous, settings.group, settings.node, input);
    if rollback == Some(Rollback::Copied) {
        // After the copy was made, the node may have used later incarnations and reported more of
        // this log as committed.
        start.state.incarnation = start.state.incarnation.max(boot.first_incarnation);
        start.state.unsure_to = scan.tail.position;
    }
    Ok((scan, start, rollback))
}

/// Whether the node last started with this hot tier, during the current boot of the machine.
fn is_same_tier<H: HotTier>(previous: Option<&NodeState>, hot: &H, boot: Boot) -> bool {
    previous.is_some_and(|state| state.boot_id == boot.boot_id && state.hot_tier_id == hot.id())
}

fn damaged<D: Disk, M, V>(
    disk: &D,
    settings: &RecoverySettings,
    scan: &scan::Scan<M, V>,
) -> RecoveryError {
    let ranges = damage::ranges(disk, settings, scan);
    RecoveryError::Damage { ranges, certain: scan.marks.certain }
}

/// Returns a function that adds the operation and its target to an I/O error.
fn io_error(action: &str, name: impl fmt::Display) -> impl FnOnce(io::Error) -> RecoveryError {
    let action = format!("{action} {name}");
    move |error| RecoveryError::Io { action, error }
}

/// Why the checksum chain stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Stop {
    finding: Finding,
    frame: Option<FrameError>,
}

impl Stop {
    const fn new(finding: Finding) -> Self {
        Self { finding, frame: None }
    }
}
