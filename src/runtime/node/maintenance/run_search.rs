//! Searches the stored log for a run, after the start of a cluster that may not pack otherwise.
//!
//! The state notices each run that it applies. But a snapshot at feature level 4 has no room for
//! that fact, because release 0.1.2 must be able to read it. So the maintenance thread reads the
//! segments before the snapshot from which the node started, newest first, at the scrub's rate.

use std::sync::atomic::Ordering;

use quorate_base::frame::Predecessor;
use quorate_base::frame::levels::{Capability, RUNS_LEVEL};
use quorate_base::link::Shared;
use quorate_base::types::{GroupId, Position, Sequence};
use quorate_journal::Disk;
use quorate_journal::segment::files::LogFiles;
use quorate_journal::segment::reader::FrameWalker;
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_sdk::config::Settings;

/// The approximate number of log bytes read in one step.
const STEP_BYTES: u64 = 256 * 1024;

pub(crate) struct RunSearch<D> {
    disk: D,
    shared: Shared,
    group: GroupId,
    segment_bytes: u64,
    /// No earlier entry is in a run.
    first_entry: Sequence,
    /// The log below this position remains to be read. 0 once the search has ended.
    end: Position,
    /// Where to continue in the segment below `end`.
    resume: Option<Predecessor>,
}

impl<D: Disk> RunSearch<D> {
    /// `state` has applied the log from the position `snapshot` on.
    pub(crate) fn new<S: Service>(
        settings: &Settings,
        (disk, shared): (D, Shared),
        state: &State<S>,
        snapshot: Option<Position>,
    ) -> Self {
        let is_needed = state.feature_level() == RUNS_LEVEL && !state.allows_runs();
        Self {
            disk,
            shared,
            group: settings.group.id,
            segment_bytes: settings.group.segment_bytes,
            first_entry: state.output().lineage().first_entry().unwrap_or_default(),
            end: snapshot.filter(|_| is_needed).unwrap_or_default(),
            resume: None,
        }
    }

    /// Reads a part of a segment, and returns the number of bytes read.
    pub(super) fn step(&mut self) -> u64 {
        let is_finalized = Capability::RunsAfterUpgrade
            .is_enabled_at(self.shared.words().feature_level.load(Ordering::Relaxed));
        let read = if self.end == Position(0) || is_finalized { None } else { self.read() };
        if read.is_none() {
            self.end = Position(0);
        }
        read.unwrap_or(0)
    }

    /// Returns `None` when the search ends. That includes a segment that retention has deleted or
    /// that cannot be read, because not to pack is always safe.
    fn read(&mut self) -> Option<u64> {
        let base = Position(self.end.0 - 1).segment_base(self.segment_bytes);
        let files = LogFiles::new(&self.disk, self.segment_bytes);
        let start = files.before_segment(self.group, base).ok()??;
        let from = self.resume.take().unwrap_or(start);
        let mut walker = FrameWalker::new(&files, self.segment_bytes, from);
        while let Some(found) = walker.next_frame(self.end).ok()? {
            if found.header.is_run() {
                self.shared.words().run_found.store(1, Ordering::Relaxed);
                return None;
            }
            if walker.before().position.since(from.position) >= STEP_BYTES {
                self.resume = Some(walker.before());
                return Some(STEP_BYTES);
            }
        }
        self.end = base;
        (start.sequence > self.first_entry).then(|| walker.before().position.since(from.position))
    }
}
