//! Decides whether a file with two corrupt seals makes the end of the log uncertain.
//!
//! # Invariants
//!
//! * Recovery does not truncate bytes that a lost seal may have recorded as durable.

use std::collections::BTreeMap;

use super::scan::{Found, Marks};
use super::{RecoverySettings, Stop};
use crate::recovery::table::{Decision, Finding};
use crate::segment::file::seal_base;
use crate::state::node_state::NodeState;
use quorate_base::types::Position;

/// What is known about the directory after the chain has been followed.
pub(super) struct Known<'a> {
    pub(super) settings: &'a RecoverySettings,
    pub(super) files: &'a BTreeMap<Position, Found>,
    pub(super) marks: &'a Marks,
    pub(super) previous: Option<&'a NodeState>,
}

impl Known<'_> {
    /// The file whose two corrupt seals may have recorded the bytes after `tail` as durable. `None` if
    /// nothing is to be truncated, or if the seals that determine the certain position are intact.
    pub(super) fn lost_seals(
        &self,
        stop: Stop,
        decision: Decision,
        tail: Position,
    ) -> Option<Position> {
        let RecoverySettings { log_start, segment_bytes, .. } = *self.settings;
        let lowest = match decision {
            // The recorded truncation is newer than every surviving seal. Either it is unfinished, or
            // it was finished and the later seals are lost.
            Decision::CleanEnd if stop.finding == Finding::CutRecorded => {
                seal_base(tail, log_start, segment_bytes)
            }
            Decision::CutTorn | Decision::CutProvisional => self.newest_seal_at(),
            Decision::Keep | Decision::CleanEnd | Decision::Damage => return None,
        };
        // Consider the files that the log enters, and one whose base is exactly at the tail.
        let reached = self
            .files
            .range(lowest..)
            .take_while(|(base, _)| **base <= tail || stop.finding == Finding::CutRecorded);
        let lost = |(base, found): &(&Position, &Found)| {
            found.seals_lost && !self.torn_by_truncation(**base, found)
        };
        reached.filter(lost).map(|(&base, _)| base).last()
    }

    /// The base of the file with the newest surviving seal.
    fn newest_seal_at(&self) -> Position {
        let seals = self.files.iter().filter_map(|(&base, found)| Some((found.seal?, base)));
        let newest = seals.max_by_key(|(seal, _)| seal.order());
        newest.map_or(self.settings.log_start, |(_, base)| base)
    }

    /// Whether a truncation explains the file's corrupt seals. Once its own seal is durable, a truncation
    /// blanks the later files with both their seals. This excludes files that were started afterwards.
    fn torn_by_truncation(&self, base: Position, found: &Found) -> bool {
        let cut = self.previous.and_then(|state| state.truncation);
        cut.is_some_and(|cut| {
            let begun_after = found.header.is_some_and(|header| header.cut_epoch >= cut.epoch);
            self.marks.limit.is_none() && base >= cut.at.position && !begun_after
        })
    }
}
