//! Takes snapshots outside the core thread, by replaying the log into a second instance of the service.
//!
//! As in Raft §7, each node takes its own snapshots. One is taken when the log has grown by the
//! interval, or on request. The worker restores the newest snapshot, applies the log from there, and
//! writes the state. Between snapshots the second instance is reset to its initial state.
//! The core's service is never touched.
//!
//! The log is copied from its files into a buffer. Its hot segments have been recycled by then, and mapping the files
//! costs more CPU time than the copy.
//!
//! # Invariants
//!
//! * A snapshot covers only entries that are committed, and synced on this node.
//! * A new snapshot is verified and restored before it is reported, and before older ones are deleted.
//! * An old snapshot stays while it is needed to rebuild outputs that are not stored.

mod confirmations;
mod first_state;
mod output_rebuild;
mod storing;
#[cfg(test)]
mod tests;

use core::sync::atomic::Ordering;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use self::confirmations::Confirmations;
use self::first_state::{FirstState, Pace};
use self::output_rebuild::Rebuilds;
use super::progress::{Counted, Progress, Restore};
use super::replay::{Place, ReplayLog, Watch};
use quorate_base::frame::skip::Skipped;
use quorate_base::link::Shared;
use quorate_base::mutants::Mutants;
use quorate_base::types::{GroupId, Nanos, Position};
use quorate_journal::Disk;
use quorate_journal::output::OutputFloor;
use quorate_journal::segment::reader::{FrameWalker, ReadFailure};
use quorate_journal::snapshot::{
    SnapshotError, SnapshotReader, Stamp, history, remove_unfinished, set_aside, set_aside_for,
    snapshot_name, snapshots, verify,
};
use quorate_journal::space::{Budget, LogReserve};
use quorate_machine::service::Service;
use quorate_machine::session::{Checkpoint, State, StateLimits};

/// Bytes of the log applied in one step.
const STEP_BYTES: u64 = 1024 * 1024;
/// Delay before a failed snapshot is retried, ns.
const RETRY_NS: u64 = 10 * Nanos::SECOND;

/// How snapshots are taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotSettings {
    /// The cluster that the log belongs to.
    pub group: GroupId,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
    /// Limits of the replicated state.
    pub limits: StateLimits,
    /// Log growth between two snapshots, bytes. 0 takes snapshots only on request.
    pub interval_bytes: u64,
    /// Number of snapshots to keep; at least 1.
    pub kept: usize,
}

/// What the snapshotter reports to the operator.
#[derive(Debug)]
pub enum SnapshotEvent {
    /// A snapshot was written and verified.
    Taken {
        /// The snapshot's metadata.
        stamp: Stamp,
        /// The newest request that it answers.
        answers: u64,
    },
    /// No snapshot was taken, because the newest one is up to date.
    Current {
        /// Position of the newest snapshot, 0 for none.
        position: Position,
        /// The newest request that this answers.
        answers: u64,
    },
    /// A snapshot could not be used, and was set aside.
    Damaged {
        position: Position,
        error: SnapshotError,
        /// Its new path, or `None` if it was not moved.
        kept_at: Option<String>,
    },
    /// The snapshot failed, and will be retried.
    Failed {
        error: io::Error,
        /// The newest request that this answers.
        answers: u64,
    },
}

/// The snapshot worker's state machine.
#[allow(clippy::struct_excessive_bools)] // they are independent
pub struct Snapshotter<D, S> {
    disk: D,
    shared: Shared,
    settings: SnapshotSettings,
    /// The second service instance. `None` while `work` owns it.
    service: Option<S>,
    /// The service's initial state, saved before the first snapshot.
    first: Option<FirstState>,
    /// The service is no longer in its initial state.
    used: bool,
    /// Position of the newest snapshot, 0 for none.
    newest: Position,
    /// Numbers of the newest request, and of the newest one on which work has begun.
    asked: u64,
    answers: u64,
    /// Take a snapshot as soon as there are new entries, whatever the interval: the newest one was
    /// corrupt, or came from a peer.
    lost: bool,
    /// Old snapshots are still to be deleted. They keep the log from being trimmed.
    has_old: bool,
    keeps_history: bool,
    /// A replay that omitted replies has failed, so the next one starts at once and stores them all.
    repeats: bool,
    not_before: Nanos,
    work: Option<Work<S>>,
    events: VecDeque<SnapshotEvent>,
    /// The recorded results, which a snapshot must not contradict.
    expected: Vec<Checkpoint>,
    /// See [`Snapshotter::follow_core`].
    skipped: Option<Arc<Mutex<Skipped>>>,
    /// The results at the newest snapshot, until they are taken for recording.
    checkpoint: Option<Checkpoint>,
    budget: Budget,
    output: OutputFloor,
    rebuilds: Rebuilds<S>,
    progress: Arc<Progress>,
    mutants: Mutants,
}

/// A snapshot in progress: `state` is being replayed from `at` to `goal`.
struct Work<S> {
    state: Box<State<S>>,
    from: Position,
    at: Place,
    goal: Position,
    /// The buffer and what the last step has read ahead. It holds no file, which could then not be recycled.
    walker: Option<FrameWalker<()>>,
    confirmations: Confirmations,
}

impl<D: Disk, S: Service> Snapshotter<D, S> {
    /// Creates a worker for the node's data directory. `service` must be in its initial state.
    ///
    /// # Errors
    /// The directory could not be listed, or an unfinished snapshot could not be removed.
    pub fn new(
        disk: D,
        shared: Shared,
        settings: SnapshotSettings,
        service: S,
    ) -> io::Result<Self> {
        assert!(settings.kept > 0, "the newest snapshot is kept");
        remove_unfinished(&disk)?;
        let newest = snapshots(&disk)?.pop().unwrap_or_default();
        let (not_before, events) = (Nanos(0), VecDeque::new());
        Ok(Self {
            disk,
            shared,
            settings,
            service: Some(service),
            first: None,
            used: false,
            newest,
            asked: 0,
            answers: 0,
            lost: false,
            has_old: false,
            keeps_history: false,
            repeats: false,
            not_before,
            work: None,
            events,
            expected: Vec::new(),
            skipped: None,
            checkpoint: None,
            budget: Budget::default(),
            output: OutputFloor::default(),
            rebuilds: Rebuilds::default(),
            progress: Arc::default(),
            mutants: Mutants::NONE,
        })
    }

    /// Sets the recorded results that the next snapshot is checked against.
    pub fn expect(&mut self, checkpoints: Vec<Checkpoint>) {
        self.expected = checkpoints;
    }

    /// Takes the results at a snapshot that was written since the last call.
    pub fn take_checkpoint(&mut self) -> Option<Checkpoint> {
        self.checkpoint.take()
    }

    /// Replays only what the core has applied, so that no snapshot holds an entry on which the core panics or pauses. An
    /// entry must be in `skipped` before the core skips it.
    pub fn follow_core(&mut self, skipped: Arc<Mutex<Skipped>>) {
        self.skipped = Some(skipped);
    }

    /// Sets whether superseded snapshots move to `history/`, which retention prunes.
    #[doc(hidden)]
    pub const fn keep_history(&mut self, keeps: bool) {
        self.keeps_history = keeps;
    }

    /// Makes snapshots leave this space to the log.
    #[doc(hidden)]
    pub const fn reserve(&mut self, reserve: LogReserve) {
        self.budget = Budget::new(reserve);
    }

    /// Plants bugs in the states that replay the log.
    #[doc(hidden)]
    pub const fn plant(&mut self, mutants: Mutants) {
        self.mutants = mutants;
    }

    /// How far the log has been replayed: the position of the snapshot in progress, or else of the newest one.
    pub fn replayed(&self) -> Position {
        self.work.as_ref().map_or(self.newest, |work| work.at.before.position)
    }

    /// Where another thread can read the progress of a snapshot.
    #[doc(hidden)]
    pub fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// Whether a snapshot is in progress.
    pub const fn is_at_work(&self) -> bool {
        self.work.is_some() || self.repeats
    }

    /// Whether there is a request on which work has not begun.
    pub const fn has_new_request(&self) -> bool {
        self.asked > self.answers
    }

    /// Keeps an old snapshot as long as it is needed to rebuild outputs, and fills the store's holes
    /// from the log.
    pub fn wait_for(&mut self, output: OutputFloor) {
        self.output = output;
    }

    /// Requests a snapshot of what is committed now, whatever the interval. `number` counts from 1.
    pub fn ask(&mut self, number: u64) {
        if number > self.asked {
            (self.asked, self.not_before) = (number, Nanos(0));
        }
    }

    /// Checks a snapshot that was reported as corrupt, and sets it aside if it is. If it was the
    /// newest, schedules a replacement.
    pub fn lose(&mut self, position: Position) {
        match SnapshotReader::open(&self.disk, self.settings.group, position)
            .and_then(SnapshotReader::check)
        {
            Ok(()) => {}
            Err(SnapshotError::Host(error)) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                self.refuse(position, error);
                let left = snapshots(&self.disk).unwrap_or_default().pop().unwrap_or_default();
                self.lost |= left < self.newest;
                self.newest = left;
                self.not_before = Nanos(0);
            }
        }
    }

    /// Takes the oldest pending event.
    pub fn poll_event(&mut self) -> Option<SnapshotEvent> {
        self.events.pop_front()
    }

    /// Does a bounded amount of work. Returns the bytes replayed, 1 for other work, or 0 if idle.
    ///
    /// `pace` is called with the size of each piece written, or with 0 for a piece that stays in memory.
    /// It may sleep, and an error from it aborts the snapshot.
    pub fn step(&mut self, now: Nanos, pace: &mut dyn FnMut(usize) -> io::Result<()>) -> u64 {
        // A hole keeps the log from being trimmed, so it goes before the next snapshot.
        if self.work.is_none()
            && let Some(done) = self.rebuild_output(now, pace)
        {
            return done;
        }
        let done = match self.work.take() {
            None => self.begin(now, pace),
            Some(work) => self.advance(work, pace),
        };
        match &self.work {
            Some(Work { from, at, goal, .. }) => {
                let total = goal.0.saturating_sub(from.0);
                self.progress.set("replaying", at.before.position.since(*from), Some(total));
            }
            None => self.progress.clear(),
        }
        done.unwrap_or_else(|error| {
            self.not_before = now.plus(RETRY_NS);
            self.events.push_back(SnapshotEvent::Failed { error, answers: self.answers });
            1
        })
    }

    /// The highest position that a snapshot may cover. It is committed, and synced so that a snapshot
    /// is never ahead of the log on disk.
    fn reach(&self) -> Position {
        let words = self.shared.words();
        let limit = if self.skipped.is_some() { &words.applied } else { &words.commit };
        let commit = limit.load(Ordering::Acquire);
        Position(commit.min(words.durable.load(Ordering::Acquire)))
    }

    fn begin(&mut self, now: Nanos, pace: Pace<'_>) -> io::Result<u64> {
        if self.has_old {
            // `finish` has reported an error, and the next snapshot must not wait for this.
            let _ = self.remove_old();
        }
        let goal = self.reach();
        let interval = self.settings.interval_bytes;
        let due = interval > 0 && goal.0 >= self.newest.0.saturating_add(interval);
        let lost = self.lost && goal > self.newest;
        let repeats = core::mem::take(&mut self.repeats);
        if now < self.not_before || !(due || lost || repeats || self.asked > self.answers) {
            return Ok(0);
        }
        self.answers = self.asked;
        if goal <= self.newest {
            return Ok(self.is_current());
        }
        let positions = snapshots(&self.disk)?;
        let mut state = self.first_state(pace)?;
        let restore = Restore::new(&self.progress, "restoring", pace);
        let on_read = |done, total| restore.on_read(done, total);
        let (stamp, refused) = self.log().restore_among(&positions, goal, &mut state, &on_read);
        if let Err(error) = restore.end() {
            self.service = Some(state.into_service());
            return Err(error);
        }
        let spoilt = stamp.is_none() && !refused.is_empty();
        for (position, error) in refused {
            self.refuse(position, error);
        }
        if spoilt {
            self.service = Some(state.into_service());
            state = self.first_state(pace)?;
        }
        let at = stamp.as_ref().map_or_else(|| Place::genesis(self.settings.group), Place::of);
        self.prepare(&mut state);
        let from = at.before.position;
        let confirmations = if repeats {
            Confirmations::default()
        } else {
            Confirmations::find(&self.log(), from, goal)
        };
        self.work = Some(Work { state, from, at, goal, walker: None, confirmations });
        Ok(1)
    }

    /// Gives a restored state the results that it must reproduce, and the entries to skip.
    fn prepare(&self, state: &mut State<S>) {
        state.expect(&self.expected);
        state.plant(self.mutants);
        if let Some(skipped) = &self.skipped {
            state.skipped_mut().clone_from(&skipped.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// Moves the service into a new `State` that has applied no entry.
    fn first_state(&mut self, pace: Pace<'_>) -> io::Result<Box<State<S>>> {
        self.reset(pace)?;
        self.used = true;
        let service = self.service.take().expect("it is not at work");
        Ok(Box::new(State::new(service, self.settings.limits)))
    }

    /// Resets the service to its initial state. The first call saves that state instead.
    fn reset(&mut self, pace: Pace<'_>) -> io::Result<()> {
        let service = self.service.as_mut().expect("it is not at work");
        // The initial state is saved and restored in the build's newest version.
        service.set_version(service.version());
        match &self.first {
            None => self.first = Some(FirstState::of(service, pace)?),
            Some(first) if self.used => first.restore(service, pace)?,
            Some(_) => {}
        }
        self.used = false;
        Ok(())
    }

    fn advance(&mut self, mut work: Work<S>, pace: Pace<'_>) -> io::Result<u64> {
        let done = if work.at.before.position < work.goal {
            let done = self.follow(&mut work);
            if done.is_ok() {
                self.work = Some(work);
                return done;
            }
            // A new feature level computes digests from the stored bytes, so an omitted reply
            // may be what made the results differ from the recorded ones.
            self.repeats = !work.confirmations.is_empty();
            self.service = Some(work.state.into_service());
            if self.repeats { Ok(1) } else { done }
        } else if work.confirmations.came_true(work.state.sessions()) {
            self.finish(work, pace)
        } else {
            self.repeats = true;
            self.service = Some(work.state.into_service());
            Ok(1)
        };
        // Reset now to release memory. A failure recurs, and is reported, at the next snapshot.
        let _ = self.reset(pace);
        done
    }

    fn follow(&self, work: &mut Work<S>) -> io::Result<u64> {
        let from = work.at.before.position;
        let start = work.from;
        let applied = work.state.sequence();
        work.confirmations.tell(work.state.sessions_mut(), applied);
        let on_entry = |end: Position| self.progress.advance(end.since(start));
        let watch = Watch::NOTHING.reporting(&on_entry);
        let log = self.log();
        let mut walker = match work.walker.take() {
            Some(walker) => walker.with_source(log.files()),
            None => FrameWalker::new(log.files(), log.segment_bytes, work.at.before),
        };
        let reach = (work.goal, STEP_BYTES);
        let at = log.apply_walked(
            &mut walker,
            work.at.generation,
            reach,
            watch,
            &mut work.state,
            |_, _| {},
        );
        // After a step that has ended inside a run, the walker is ahead of the state.
        let is_level = at.as_ref().is_ok_and(|at| at.before == walker.before());
        work.walker = is_level.then(|| walker.with_source(()));
        work.at = at.map_err(|failure| match work.state.stopped() {
            Some(why) => io::Error::other(why),
            None => broken(failure),
        })?;
        let done = work.at.before.position.since(from);
        if done == 0 {
            work.goal = from; // the goal is inside an entry; stop before that entry
        }
        Ok(done.max(1))
    }

    /// Writes and checks the snapshot, and takes the service back.
    fn finish(&mut self, work: Work<S>, pace: Pace<'_>) -> io::Result<u64> {
        let (position, checkpoint) = (work.at.before.position, work.state.checkpoint());
        // Until it is verified, the new snapshot must not let an older one go.
        self.has_old &= position <= self.newest;
        let written = (position > self.newest).then(|| self.write(&work, pace));
        self.service = Some(work.state.into_service());
        let Some(stamp) = written.transpose()? else { return Ok(self.is_current()) };
        if let Err(error) = self.check_restore(position, pace) {
            self.disk.remove(&snapshot_name(position))?;
            return Err(error);
        }
        (self.newest, self.lost, self.checkpoint) = (position, false, checkpoint);
        self.events.push_back(SnapshotEvent::Taken { stamp, answers: self.answers });
        self.remove_old()?;
        Ok(1)
    }

    /// Restores a new snapshot into the initial state, as a start would.
    fn check_restore(&mut self, position: Position, pace: Pace<'_>) -> io::Result<()> {
        let opened = SnapshotReader::open(&self.disk, self.settings.group, position);
        let mut reader = opened.map_err(io::Error::other)?;
        let mut state = self.first_state(pace)?;
        let restore = Restore::new(&self.progress, "checking", pace);
        let on_read = |done, total| restore.on_read(done, total);
        let total = reader.stamp().state_bytes;
        let restored = state.restore(&mut Counted::new(&mut reader, total, &on_read));
        let restored = restored.and_then(|()| reader.finish());
        self.service = Some(state.into_service());
        restore.end()?;
        let Err(error) = restored else { return Ok(()) };
        if error.raw_os_error().is_some() {
            return Err(error);
        }
        // The service is at fault only if the file is still intact.
        verify(&self.disk, self.settings.group, position, pace).map_err(io::Error::other)?;
        Err(io::Error::other(format!("the service cannot restore its snapshot: {error}")))
    }

    fn write(&mut self, work: &Work<S>, pace: Pace<'_>) -> io::Result<Stamp> {
        let position = work.at.before.position;
        let stamp = self.store(work, pace)?;
        // Verify it first, because it lets older snapshots and segments be deleted.
        let mut verifying = self.progress.counting("verifying", Some(stamp.state_bytes), pace);
        match verify(&self.disk, self.settings.group, position, &mut verifying) {
            Ok(_) => Ok(stamp),
            Err(SnapshotError::Host(error)) => Err(error), // the file may be intact
            Err(error) => {
                let _ = set_aside(&self.disk, position);
                Err(io::Error::new(io::ErrorKind::InvalidData, error))
            }
        }
    }

    /// Rescans the directory after another component has added or removed snapshots.
    ///
    /// # Errors
    /// The directory could not be listed.
    pub fn look_again(&mut self) -> io::Result<()> {
        self.newest = snapshots(&self.disk)?.pop().unwrap_or_default();
        Ok(())
    }

    /// Notes that a peer's snapshot has superseded an unreadable part of the log. It has no older
    /// snapshot to fall back on, so another one is taken as soon as there are new entries.
    ///
    /// # Errors
    /// The directory could not be listed.
    pub fn brought(&mut self) -> io::Result<()> {
        (self.lost, self.not_before) = (true, Nanos(0));
        self.look_again()
    }

    fn is_current(&mut self) -> u64 {
        let Self { newest: position, answers, .. } = *self;
        self.events.push_back(SnapshotEvent::Current { position, answers });
        1
    }

    fn remove_old(&mut self) -> io::Result<()> {
        self.has_old = true;
        let positions = snapshots(&self.disk)?;
        let old = positions.len().saturating_sub(self.settings.kept);
        for pair in positions.windows(2).take(old) {
            if !self.output.require(pair[1]) {
                return Ok(());
            }
            // A full disk may have no room for the folder.
            if !self.keeps_history || history::add(&self.disk, pair[0]).is_err() {
                self.disk.remove(&snapshot_name(pair[0]))?;
            }
        }
        self.has_old = false;
        Ok(())
    }

    /// Sets an unusable snapshot aside and reports it. An unconfirmed one may become usable, so it is
    /// left unreported: the replay that replaces it meets the same damage in the log.
    fn refuse(&mut self, position: Position, error: SnapshotError) {
        if matches!(error, SnapshotError::Unconfirmed { .. }) {
            return;
        }
        let kept_at = set_aside_for(&self.disk, position, &error);
        self.events.push_back(SnapshotEvent::Damaged { position, error, kept_at });
    }

    fn log(&self) -> ReplayLog<'_, D> {
        let SnapshotSettings { group, segment_bytes, .. } = self.settings;
        ReplayLog { disk: &self.disk, group, segment_bytes }
    }
}

fn broken(failure: ReadFailure) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, failure)
}
