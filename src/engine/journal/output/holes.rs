//! Works out which messages a store lacks, and keeps the log that can produce them again.
//!
//! Messages of all streams are counted together: the *total* at an entry is the sum of all streams'
//! last numbers. It is equal on every node, so a segment or a hole is a range of totals.

use core::ops::Range;
use core::sync::atomic::Ordering;
use std::sync::Arc;

use super::OutputEvent;
use super::catalog::{Catalog, Segment, Store};
use quorate_base::mutants::Mutant;
use quorate_base::types::Position;

/// Messages that no intact segment holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Hole {
    pub(super) totals: Range<u64>,
    /// The entries that published them end after this position.
    after: Position,
}

/// The holes of a store, and how far their repair has come.
#[derive(Debug, Default)]
pub(super) struct Holes {
    /// Oldest first.
    pub(super) all: Vec<Hole>,
    /// Retention has passed the messages up to this total, so they are not holes.
    pub(super) purged: u64,
    /// This node's log cannot produce the messages up to this total.
    pub(super) beyond_log: u64,
    /// The last rebuild from the log failed, so the peers are asked for every hole.
    pub(super) rebuild_fails: bool,
    /// The holes that no member could fill when all were last asked.
    pub(super) lost: Vec<Range<u64>>,
    /// Messages written into holes since the start.
    pub(super) filled: u64,
}

impl Holes {
    /// Whether a hole that starts before `total` may still be filled.
    pub(super) fn is_filling_before(&self, total: u64) -> bool {
        let is_lost = |hole: &Range<u64>| {
            self.lost.iter().any(|lost| lost.start <= hole.start && hole.end <= lost.end)
        };
        self.all.iter().any(|hole| hole.totals.start < total && !is_lost(&hole.totals))
    }

    /// The oldest missing messages that the log may still produce.
    pub(super) fn for_log(&self) -> Option<Range<u64>> {
        let hole = self.all.iter().find(|hole| hole.totals.end > self.beyond_log)?;
        Some(hole.totals.start.max(self.beyond_log)..hole.totals.end)
    }

    /// The missing messages that only a peer can supply, oldest first.
    pub(super) fn for_peers(&self) -> impl DoubleEndedIterator<Item = Range<u64>> {
        let end = if self.rebuild_fails { u64::MAX } else { self.beyond_log };
        let parts = self.all.iter().map(move |hole| hole.totals.start..hole.totals.end.min(end));
        parts.filter(|part| !part.is_empty())
    }
}

impl Catalog {
    /// The total of the messages that were written or dropped.
    pub(super) fn flushed(&self) -> u64 {
        total(self.streams.iter().map(|stream| stream.unwritten_first))
    }

    /// The parts of `wanted` that no intact segment holds.
    pub(super) fn uncovered(&self, wanted: Range<u64>) -> Vec<Hole> {
        let mut intact: Vec<_> = self.all_segments().filter(|segment| !segment.damaged).collect();
        intact.sort_by_key(|segment| segment.totals.start);
        let (mut holes, mut at, mut after) = (Vec::new(), wanted.start, Position(0));
        for Segment { totals, position, .. } in intact {
            holes.push(Hole { totals: at..totals.start.min(wanted.end), after });
            if totals.end >= at {
                (at, after) = (totals.end, *position);
            }
        }
        holes.push(Hole { totals: at..wanted.end, after });
        holes.retain(|hole| !hole.totals.is_empty());
        holes
    }
}

/// The total at which streams have these next numbers.
pub(super) fn total(next: impl Iterator<Item = u64>) -> u64 {
    next.fold(0, |sum, next| sum.saturating_add(next.saturating_sub(1)))
}

impl Store {
    /// Must follow every change of what the segments hold, other than an append.
    pub(super) fn find_holes(&self, catalog: &mut Catalog) {
        catalog.changes += 1;
        catalog.holes.all = catalog.uncovered(catalog.holes.purged..catalog.flushed());
        if self.settings.mutants.has(Mutant::OverlookOutputHole) {
            catalog.holes.all.retain(|hole| hole.totals.start > 0);
        }
        let Holes { all, beyond_log, .. } = &catalog.holes;
        let needed = all.iter().find(|hole| hole.totals.end > *beyond_log);
        self.queue.needed.store(needed.map_or(u64::MAX, |hole| hole.after.0), Ordering::Release);
    }

    /// Reports a corrupt segment once. Its intact runs are served until it is replaced.
    pub(super) fn mark_damaged(&self, number: u64, offset: u64) {
        let mut catalog = self.lock();
        if let Some(segment) = catalog.segment_mut(number)
            && !core::mem::replace(&mut segment.damaged, true)
        {
            self.report(OutputEvent::Corrupt { file: super::output_segment_name(number), offset });
            self.after_loss(&mut catalog);
        }
    }

    /// Reports and unlists a segment whose file has disappeared.
    pub(super) fn mark_deleted(&self, number: u64) {
        let mut catalog = self.lock();
        if catalog.unlist(number).is_some() {
            self.report(OutputEvent::Deleted { file: super::output_segment_name(number) });
            self.after_loss(&mut catalog);
        }
    }

    fn after_loss(&self, catalog: &mut Catalog) {
        self.find_holes(catalog);
        self.queue.alert_writer();
    }
}

/// How complete a node's history is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Completeness {
    /// Messages within retention that no intact segment holds.
    pub missing: u64,
    /// Those of them that neither the log nor any member could supply.
    pub lost: u64,
    /// Messages written into holes since the start.
    pub filled: u64,
}

/// A store as the threads that report or repair its holes see it.
#[derive(Clone, Debug)]
pub struct History(pub(super) Arc<Store>);

impl History {
    #[must_use]
    pub fn completeness(&self) -> Completeness {
        let Holes { all, lost, filled, .. } = &self.0.lock().holes;
        let mut found = Completeness { filled: *filled, ..Completeness::default() };
        for Hole { totals, .. } in all {
            let shared = |lost: &Range<u64>| {
                lost.end.min(totals.end).saturating_sub(lost.start.max(totals.start))
            };
            found.missing += totals.end - totals.start;
            found.lost += lost.iter().map(shared).sum::<u64>();
        }
        found
    }

    /// The oldest missing messages that the log may still produce.
    #[must_use]
    pub fn rebuildable(&self) -> Option<Range<u64>> {
        self.0.lock().holes.for_log()
    }

    /// Leaves the holes up to `total` to the peers, and releases the log that was kept for them.
    pub fn cannot_rebuild(&self, total: u64) {
        let mut catalog = self.0.lock();
        catalog.holes.beyond_log = catalog.holes.beyond_log.max(total);
        self.0.find_holes(&mut catalog);
    }

    /// Records the result of a rebuild, and reports the first failure of a series.
    pub fn rebuilt(&self, result: std::io::Result<()>) {
        let failed_before =
            core::mem::replace(&mut self.0.lock().holes.rebuild_fails, result.is_err());
        if let (Err(error), false) = (result, failed_before) {
            self.0.report(OutputEvent::Failed { action: "rebuild", error });
        }
    }

    /// Whether the disk has room for another block.
    pub fn has_space(&self, disk: &impl crate::Disk) -> bool {
        self.0.check_space(disk, self.0.settings.block_bytes as u64).is_ok()
    }
}
