//! The report of what recovery found and did.

use core::fmt;

use super::scan::Scan;
use crate::recovery::table::{Decision, Finding, Zone};
use crate::state::node_state::{NodeState, StartDecision};
use quorate_base::types::{Incarnation, Position, Sequence};

/// What recovery found and did. Its `Display` is one line of `key=value` pairs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::struct_excessive_bools)] // the flags are independent
pub struct RecoveryReport {
    /// End of the log.
    pub tail: Position,
    /// Sequence of its last entry.
    pub sequence: Sequence,
    /// Why the log ends there.
    pub finding: Finding,
    /// The zone in which the log ends.
    pub zone: Zone,
    /// The recovery table's decision.
    pub decision: Decision,
    /// The certain position before recovery: known to be synced.
    pub certain: Position,
    /// The claimed position before recovery: possibly synced.
    pub claimed: Position,
    /// Bytes that were only in the hot tier and are on the disk now.
    pub from_hot_bytes: u64,
    /// Bytes of old segments that were skipped and left to the scrub.
    pub unread_bytes: u64,
    /// Where the files were corrupt and the hot tier supplied valid bytes instead.
    pub repaired_at: Option<Position>,
    /// Base positions of the segment files that were rewritten.
    pub rewritten: Vec<Position>,
    /// The truncated suffix, if any.
    pub cut: Option<TruncationReport>,
    /// The new names of segment files that did not adjoin the log and were moved to `quarantine/`.
    pub moved: Vec<String>,
    /// Recovery finished a truncation that had been recorded earlier.
    pub finished_cut: bool,
    /// The last shutdown was clean.
    pub clean_start: bool,
    /// The hot tier of the last run survived and is complete.
    pub hot_intact: bool,
    /// There are segment files but no node state, so the node's earlier term and vote are unknown.
    pub state_missing: bool,
    /// The node starts as provisional.
    pub provisional: bool,
    /// The node's incarnation after this start.
    pub incarnation: Incarnation,
}

/// The suffix that recovery truncated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TruncationReport {
    /// The first truncated position.
    pub from: Position,
    /// The end of the truncated bytes.
    pub to: Position,
    /// The entries up to the last one that a seal or a recognisable frame shows, readable or not.
    pub entries: u64,
    /// The quarantine file that holds the suffix.
    pub kept_at: String,
    /// The suffix may have been acknowledged.
    pub promised: bool,
}

impl RecoveryReport {
    pub(super) fn new<M, V>(
        scan: &Scan<M, V>,
        previous: Option<&NodeState>,
        start: &StartDecision,
    ) -> Self {
        let replaced = scan.tail != scan.durable_end;
        let bad = !matches!(scan.durable_stop.finding, Finding::End | Finding::Missing);
        Self {
            tail: scan.tail.position,
            sequence: scan.tail.sequence,
            finding: scan.stop.finding,
            zone: scan.zone,
            decision: scan.decision,
            certain: scan.marks.certain.position,
            claimed: scan.marks.claimed.position,
            from_hot_bytes: scan.tail.position.since(scan.durable_end.position),
            unread_bytes: scan.unread_bytes,
            repaired_at: (replaced && bad).then_some(scan.durable_end.position),
            rewritten: Vec::new(),
            cut: None,
            moved: Vec::new(),
            finished_cut: scan.marks.limit.is_some(),
            clean_start: previous.is_some_and(|state| state.clean_mark.is_some()),
            hot_intact: start.hot_intact,
            state_missing: previous.is_none() && !scan.files.is_empty(),
            provisional: start.state.provisional,
            incarnation: start.state.incarnation,
        }
    }
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "recovery tail={} sequence={} finding={} zone={} decision={} certain={} claimed={} from_hot_bytes={} \
             clean_start={} hot_intact={} provisional={} incarnation={} rewritten={}",
            self.tail,
            self.sequence,
            self.finding.name(),
            self.zone.name(),
            self.decision.name(),
            self.certain,
            self.claimed,
            self.from_hot_bytes,
            self.clean_start,
            self.hot_intact,
            self.provisional,
            self.incarnation,
            self.rewritten.len(),
        )?;
        if let Some(at) = self.repaired_at {
            write!(f, " repaired_at={at}")?;
        }
        if self.unread_bytes > 0 {
            write!(f, " unread_bytes={}", self.unread_bytes)?;
        }
        if self.finished_cut {
            write!(f, " finished_cut=true")?;
        }
        if self.state_missing {
            write!(f, " state_missing=true")?;
        }
        if !self.moved.is_empty() {
            write!(f, " moved={}", self.moved.join(","))?;
        }
        self.cut.as_ref().map_or(Ok(()), |cut| write!(f, " {cut}"))
    }
}

impl fmt::Display for TruncationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "cut_from={} cut_to={} cut_bytes={} cut_entries={} cut_promised={} kept_at={}",
            self.from,
            self.to,
            self.to.since(self.from),
            self.entries,
            self.promised,
            self.kept_at
        )
    }
}
