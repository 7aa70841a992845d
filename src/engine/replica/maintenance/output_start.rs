//! Brings the output store up to the state during start-up replay.
//!
//! The store may end before the restored snapshot. A second state then replays the log from an older
//! snapshot, so that a failure there costs only history, and never prevents the start.

#[cfg(test)]
mod tests;

use std::io;

use super::replay::{Place, ReplayLog};
use crate::apply::output::{OutputTap, stored_stamp};
use quorate_base::frame::Predecessor;
use quorate_base::frame::lineage::Lineage;
use quorate_base::frame::skip::Skipped;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Nanos, Position, Sequence};
use quorate_journal::Disk;
use quorate_journal::output::{
    GenerationEnd, Mark, OutputSettings, OutputStore, QueueWakers, Reopened,
};
use quorate_journal::segment::files::gone_below;
use quorate_machine::service::Service;
use quorate_machine::session::State;

/// What a start found in the output store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OutputReport {
    pub reopened: Reopened,
    /// Messages below the newest snapshot that were rebuilt from the log.
    pub rebuilt: u64,
    /// Messages that could not be rebuilt, and the entry after which the store continues.
    pub missing: (u64, Sequence),
}

/// An output store that is being filled by start-up replay.
pub struct OutputStart<D: Disk> {
    store: OutputStore<D>,
    tap: OutputTap,
    /// The store has the messages of the entries up to here.
    kept: Position,
    report: OutputReport,
    repeats: bool,
}

/// An output store that matches the state.
pub struct StartedOutput<D: Disk> {
    pub store: OutputStore<D>,
    pub tap: OutputTap,
    pub report: OutputReport,
}

impl<D: Disk + Clone> OutputStart<D> {
    /// Opens the store for a replay that will reach at least `limit`, from a state with `lineage`.
    pub fn open(
        log: &ReplayLog<'_, D>,
        settings: OutputSettings,
        wakers: QueueWakers,
        limit: Position,
        lineage: &Lineage,
    ) -> io::Result<Self> {
        let (store, producer, reopened) =
            OutputStore::open_with(log.disk, settings, wakers, log.segment_bytes, limit, lineage)?;
        let mark = store.mark();
        let repeats = settings.mutants.has(Mutant::RepeatOutput);
        let (tap, report) = (OutputTap::new(producer, mark.generation), OutputReport::default());
        let kept = if repeats { Position(0) } else { mark.position };
        Ok(Self { store, tap, kept, report: OutputReport { reopened, ..report }, repeats })
    }

    /// Fills the store up to `state`, which was restored at `at`. `fresh` makes an initial state, and
    /// `skipped` has the entries that skip records after `at` name.
    pub fn reach<S: Service>(
        &mut self,
        log: &ReplayLog<'_, D>,
        state: &State<S>,
        at: Place,
        skipped: &Skipped,
        fresh: &dyn Fn() -> State<S>,
    ) -> io::Result<()> {
        let (lacking, goal) = (self.lacks(state), at.before.position);
        if lacking == 0 {
            return Ok(());
        }
        if let Some((mut older, from)) = self.older_state(log, goal, fresh) {
            self.skip_to(&older, from);
            older.skipped_mut().clone_from(skipped);
            let replayed = log.find_skipped(from, goal, older.skipped_mut()).and_then(|()| {
                log.apply_with(from, goal, u64::MAX, &mut older, |state, end| {
                    self.entry(state, end);
                })
            });
            self.absorb();
            if replayed.is_ok() && older.state_hash() != state.state_hash() {
                // This build's replay differs, so its messages may differ from other nodes' too.
                return self.start_over(state, at);
            }
        }
        self.skip_to(state, at);
        self.report.rebuilt = lacking - self.report.missing.0;
        Ok(())
    }

    /// The newest state before `goal` whose messages the store has, or else the oldest there is.
    fn older_state<S: Service>(
        &self,
        log: &ReplayLog<'_, D>,
        goal: Position,
        fresh: &dyn Fn() -> State<S>,
    ) -> Option<(State<S>, Place)> {
        let (mut state, mut from, mut below) = (fresh(), None, goal);
        while let (Some(stamp), _) = log.restore(Position(below.0.checked_sub(1)?), &mut state) {
            (from, below) = (Some(Place::of(&stamp)), stamp.before.position);
            if self.lacks(&state) == 0 {
                return Some((state, from?));
            }
        }
        if matches!(gone_below(log.disk, Position(0)), Ok(None)) {
            drop(state);
            return Some((fresh(), Place::genesis(log.group)));
        }
        Some((state, from?))
    }

    /// Takes the messages of the entry that `state` has just applied, which ends at `end`.
    pub fn entry<S: Service>(&mut self, state: &mut State<S>, end: Predecessor) {
        if end.position > self.kept
            && state.has_published()
            && !self.tap.append(state, end.position, end.chain)
        {
            self.absorb();
        }
    }

    /// Ends the replay, which has brought `state` to `at`.
    pub fn finish<S: Service>(
        mut self,
        state: &State<S>,
        at: Place,
    ) -> io::Result<StartedOutput<D>> {
        self.tap.skip_terms(state);
        self.tap.note_generation(state, at.before.position, at.before.chain);
        self.absorb();
        let output = state.output();
        if !self.store.matches(output.streams()) && !self.repeats {
            self.start_over(state, at)?;
        }
        let ends = output.cuts().map(|cut| GenerationEnd {
            generation: cut.generation,
            last_entry: cut.last_entry,
            last: cut.last.to_vec(),
        });
        self.store.set_history(output.generation(), ends);
        self.store.set_lineage(output.lineage(), stored_stamp(state));
        Ok(StartedOutput { store: self.store, tap: self.tap, report: self.report })
    }

    fn lacks<S: Service>(&self, state: &State<S>) -> u64 {
        self.store.lacks(state.output().streams())
    }

    fn absorb(&mut self) {
        self.tap.commit();
        self.store.absorb();
    }

    /// Leaves a hole if the store lacks messages of `state`.
    fn skip_to<S: Service>(&mut self, state: &State<S>, at: Place) {
        let lacking = self.lacks(state);
        if lacking > 0 {
            self.report.missing = (self.report.missing.0 + lacking, state.sequence());
            self.store.writer.flush(Nanos(0));
            self.restart_at(state, at);
        }
    }

    /// Replaces a store that contradicts `state` by a hole.
    fn start_over<S: Service>(&mut self, state: &State<S>, at: Place) -> io::Result<()> {
        self.store.clear()?;
        self.report.missing = (self.lacks(state), state.sequence());
        self.restart_at(state, at);
        Ok(())
    }

    fn restart_at<S: Service>(&mut self, state: &State<S>, at: Place) {
        let (output, Predecessor { position, chain, .. }) = (state.output(), at.before);
        let mark = Mark { position, chain, generation: output.generation(), time: state.time() };
        self.store.skip_to(output.streams(), mark);
        self.kept = position;
    }
}
