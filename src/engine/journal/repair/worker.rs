//! The repair worker: scrubs the files in the background, and repairs corrupt segments at
//! the request of the control thread, which makes the decisions.
//!
//! # Invariants
//!
//! * At most one repair is in progress, and the scrub pauses while it is.
//! * While the node runs, a file is replaced only if it ends below the committed, durable position.
//! * A segment that retention has deleted is not recreated.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;

use super::by_snapshot::{Covered, Given, OwnLog};
use super::scrub::{ScrubEvent, ScrubSettings, Scrubber, Wrong};
use super::{FarSide, Mended, Repair, RepairError, RepairStep, certain_in};
use crate::space::{Budget, Demand, Limit, LimitedDisk, LogReserve};
use crate::storage::{Disk, segment_name};
use quorate_base::frame::Predecessor;
use quorate_base::link::{RepairCommand, RepairReport, Shared, SnapshotPiece, SnapshotTaken};
use quorate_base::types::{Nanos, NodeId, Position};

/// The repair worker's state machine.
pub struct RepairWorker<D: Disk> {
    disk: D,
    settings: ScrubSettings,
    scrub: Scrubber<D>,
    repair: Option<Repair>,
    /// A snapshot being received, to supersede a segment that no peer retains.
    given: Option<Given<D::File>>,
    budget: Budget,
    /// What the work in progress must leave free.
    limit: Limit,
    /// A snapshot has arrived and `take_brought` has not reported it yet.
    brought: bool,
    /// The certain end of the log, if the node is stopped.
    certain: Option<Predecessor>,
    /// The repair has bytes to verify.
    goes_on: bool,
    reach: Position,
    reports: VecDeque<RepairReport>,
    events: VecDeque<ScrubEvent>,
}

impl<D: Disk + Clone> RepairWorker<D> {
    /// A worker for the data directory `disk`.
    #[must_use]
    pub fn new(disk: D, shared: Shared, settings: ScrubSettings, now: Nanos) -> Self {
        let scrub = Scrubber::new(disk.clone(), shared, settings, now);
        Self {
            disk,
            settings,
            scrub,
            repair: None,
            given: None,
            budget: Budget::default(),
            limit: Limit::default(),
            brought: false,
            certain: None,
            goes_on: false,
            reach: Position(0),
            reports: VecDeque::new(),
            events: VecDeque::new(),
        }
    }

    /// Makes repairs leave this space to the log of the running node.
    #[doc(hidden)]
    #[must_use]
    pub const fn reserving(mut self, reserve: LogReserve) -> Self {
        self.budget = Budget::new(reserve);
        self
    }

    /// Declares that the node is stopped and its log is certain up to `certain`. The file that
    /// contains that position may then be replaced too.
    pub fn not_running(&mut self, certain: Predecessor) {
        self.certain = Some(certain);
        // The log cannot grow before it is repaired.
        self.budget = Budget::default();
    }

    /// Whether a file is being repaired.
    #[must_use]
    pub const fn is_repairing(&self) -> bool {
        self.repair.is_some() || self.given.is_some()
    }

    /// Whether a fetched snapshot has arrived since the last call.
    pub fn take_brought(&mut self) -> bool {
        core::mem::take(&mut self.brought)
    }

    pub fn scrub(&mut self) -> &mut Scrubber<D> {
        &mut self.scrub
    }

    /// Handles a request from the control thread.
    pub fn obey(&mut self, order: RepairCommand) {
        match order {
            RepairCommand::Examine(base) => self.examine(base),
            RepairCommand::Patch { base, node, from, bytes } => {
                if let Some(repair) = self.repair.as_mut().filter(|repair| repair.base() == base) {
                    repair.patch(node, from, &bytes);
                    self.goes_on = true;
                }
            }
            RepairCommand::Swap(base) => self.swap(base),
            RepairCommand::Cover(base) => self.cover(base),
            RepairCommand::Piece { base, node, piece } => self.take(base, node, &piece),
            RepairCommand::Leave => self.leave(),
            RepairCommand::Suspect(position) => self.scrub.suspect(position),
        }
    }

    /// Whether retention has deleted the file meanwhile. Retention runs on this thread, so it cannot
    /// come between this check and a swap. Before the node starts, a missing first file is damage.
    fn is_purged(&mut self, base: Position) -> bool {
        let left = self.certain.is_none() && self.scrub.has_left(base);
        if left {
            self.leave();
            self.scrub.forget(&segment_name(base));
            self.reports.push_back(RepairReport::Left(base));
        }
        left
    }

    fn leave(&mut self) {
        self.repair = None;
        if let Some(given) = self.given.take() {
            given.discard(&self.disk);
        }
    }

    fn log(&mut self) -> OwnLog<'_, D> {
        let ScrubSettings { group, segment_bytes, .. } = self.settings;
        let limit = self.certain.map_or(self.scrub.reach(), |certain| certain.position);
        OwnLog { disk: &self.disk, group, segment_bytes, limit }
    }

    fn cover(&mut self, base: Position) {
        self.repair = None;
        if self.is_purged(base) {
            return;
        }
        match self.log().cover(base) {
            Ok(Some(Covered { through, by, segments })) => {
                let mut gone = base;
                while gone <= through {
                    self.scrub.forget(&segment_name(gone));
                    gone = gone.plus(self.settings.segment_bytes);
                }
                self.reports.push_back(RepairReport::Covered { base, through, by, segments });
            }
            Ok(None) => self.reports.push_back(RepairReport::Uncovered(base)),
            Err(error) => self.failed(base, error.to_string()),
        }
    }

    fn take(&mut self, base: Position, node: NodeId, piece: &SnapshotPiece) {
        if self.is_purged(base) {
            return;
        }
        let goes_on = |given: &Given<D::File>| given.position() == piece.position && piece.from > 0;
        let given = match self.given.take() {
            Some(given) if goes_on(&given) => Ok(given),
            other => {
                if let Some(other) = other {
                    other.discard(&self.disk);
                }
                let admitted = self.admit(Demand { bytes: piece.total, returned_bytes: 0 });
                admitted.and_then(|()| Given::begin(&self.disk, piece.position))
            }
        };
        let taken = given.and_then(|mut given| {
            let bytes = given.buffered_bytes() + piece.bytes.len() as u64;
            let has_room = self.limit.check(&self.disk, bytes);
            let taken = has_room.and_then(|_| given.take(&self.log(), piece));
            if matches!(taken, Ok(SnapshotTaken::Part { .. })) {
                self.given = Some(given);
            } else if !matches!(taken, Ok(SnapshotTaken::Whole(_))) {
                given.discard(&self.disk);
            }
            taken.map_err(|error| self.budget.explain(&self.disk, self.limit, piece.total, error))
        });
        match taken {
            Ok(what) => {
                self.brought |= matches!(what, SnapshotTaken::Whole(_));
                self.reports.push_back(RepairReport::Took { base, node, what });
            }
            Err(error) => self.failed(base, error.to_string()),
        }
    }

    /// Sets the limit for work that begins.
    fn admit(&mut self, mut demand: Demand) -> io::Result<()> {
        if self.budget.reserve.awaits_repair(&self.disk, self.scrub.reach()) {
            demand.returned_bytes = u64::MAX;
        }
        self.limit = self.budget.admit(&self.disk, demand)?;
        Ok(())
    }

    fn examine(&mut self, base: Position) {
        if self.is_purged(base) {
            return;
        }
        let ScrubSettings { group, segment_bytes, .. } = self.settings;
        let far = match self.far_side(base) {
            Ok(Some(far)) => far,
            Ok(None) => return self.reports.push_back(RepairReport::Waits(base)),
            Err(error) => return self.failed(base, error.to_string()),
        };
        match Repair::new(&self.disk, group, segment_bytes, base, far) {
            Ok(repair) => {
                // While the node is stopped, any file may be replaced.
                let reach = self.certain.map_or_else(|| self.scrub.reach(), |_| Position(u64::MAX));
                (self.repair, self.goes_on) = (Some(repair.reaching(reach, self.certain)), true);
            }
            Err(RepairError::NearSide) if self.scrub.is_lowest(base) => {
                self.reports.push_back(RepairReport::Unjoined(base));
            }
            Err(error) => self.failed(base, error.to_string()),
        }
    }

    /// The point with which the repaired file must end. Returns `None` if the file is still being
    /// written and has no usable seal yet.
    fn far_side(&self, base: Position) -> io::Result<Option<FarSide>> {
        let (end, reach) = (base.plus(self.settings.segment_bytes), self.scrub.reach());
        Ok(match self.certain {
            Some(certain) if certain.position <= end => Some(FarSide::Seal(certain)),
            // Even if `end == reach`, a truncation at that position would write a seal to this file.
            None if end >= reach => {
                let inside = |certain: &Predecessor| (base..=reach).contains(&certain.position);
                let certain = certain_in(&self.disk, self.settings.group, base)?;
                certain.filter(inside).map(FarSide::Written)
            }
            _ => Some(FarSide::NextFile),
        })
    }

    fn swap(&mut self, base: Position) {
        let Some(repair) = self.repair.take().filter(|repair| repair.base() == base) else {
            return;
        };
        if self.is_purged(base) {
            return;
        }
        let demand = repair.demand();
        let swapped = self.admit(demand).and_then(|()| {
            let swapped = repair.swap(&LimitedDisk::new(&self.disk, self.limit));
            swapped
                .map_err(|error| self.budget.explain(&self.disk, self.limit, demand.bytes, error))
        });
        match swapped {
            Ok(mended) => {
                // Report the requested segment last, because its report ends the repair.
                for Mended { base, kept_at, peer_bytes: bytes } in mended.into_iter().rev() {
                    self.scrub.forget(&segment_name(base));
                    self.scrub.suspect(base); // verify it by reading it back
                    self.reports.push_back(RepairReport::Swapped { base, bytes, kept_at });
                }
            }
            Err(error) => self.failed(base, error.to_string()),
        }
    }

    fn failed(&mut self, base: Position, why: String) {
        self.leave();
        self.reports.push_back(RepairReport::Failed { base, why });
    }

    /// Does a bounded amount of work. Returns the bytes read, and at least 1 if it did anything.
    pub fn step(&mut self, now: Nanos) -> u64 {
        let reach = self.scrub.reach();
        if reach > self.reach {
            self.reach = reach;
            self.reports.push_back(RepairReport::Reach(reach));
        }
        if self.is_repairing() {
            return self.step_repair();
        }
        let done = self.scrub.step(now);
        while let Some(event) = self.scrub.poll_event() {
            match &event {
                ScrubEvent::Flaw(flaw) if !matches!(flaw.what, Wrong::Snapshot(_)) => {
                    self.reports.push_back(RepairReport::Damaged(flaw.base));
                }
                ScrubEvent::Mended(base) => self.reports.push_back(RepairReport::Mended(*base)),
                _ => {}
            }
            self.events.push_back(event);
        }
        done
    }

    fn step_repair(&mut self) -> u64 {
        let Some(base) = self.repair.as_ref().filter(|_| self.goes_on).map(Repair::base) else {
            return 0;
        };
        if self.is_purged(base) {
            return 1;
        }
        let Some(repair) = self.repair.as_mut() else { return 0 };
        let step = repair.step(&self.disk);
        self.goes_on = matches!(step, Ok(RepairStep::Going | RepairStep::Refused(_)));
        match step {
            Ok(RepairStep::Going) => {}
            Ok(RepairStep::Needs(from, to)) => {
                self.reports.push_back(RepairReport::Needs { base, from, to });
            }
            Ok(RepairStep::Refused(node)) => {
                self.reports.push_back(RepairReport::Refused { base, node });
            }
            Ok(RepairStep::Whole) => self.reports.push_back(RepairReport::Whole(base)),
            Ok(RepairStep::Nothing) => {
                self.leave();
                self.scrub.suspect(base); // the corruption is higher up, or is gone
                self.reports.push_back(RepairReport::Waits(base));
            }
            Err(error) => self.failed(base, error.to_string()),
        }
        self.settings.segment_bytes.min(super::STEP_BYTES)
    }

    /// Removes and returns the oldest pending report.
    pub fn poll_report(&mut self) -> Option<RepairReport> {
        self.reports.pop_front()
    }

    /// Removes and returns the oldest pending scrub event.
    pub fn poll_event(&mut self) -> Option<ScrubEvent> {
        self.events.pop_front()
    }
}
