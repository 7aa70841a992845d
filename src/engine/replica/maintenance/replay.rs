//! Rebuilds the state from the disk: restores the newest usable snapshot, then applies the log after it.
//!
//! Without a snapshot, replay starts at the beginning of the log. A node does this at start, up to its
//! known commit position, and the snapshotter does it for each snapshot (Raft §7).
//!
//! # Invariants
//!
//! * A snapshot is used only if this log has its last entry at the same position.
//! * A restored state must have the sequence and state hash that the snapshot records.

use core::fmt;
use std::io;

use super::progress::{Counted, OnEntry, OnRead};
use crate::apply::current_entry;
use quorate_base::frame::skip::Skipped;
use quorate_base::frame::versions::ApplyStop;
use quorate_base::frame::{FrameHeader, Predecessor, run};
use quorate_base::types::{Commit, Generation, GroupId, Position, Sequence};
use quorate_journal::Disk;
use quorate_journal::segment::files::{LogFiles, Presence, gone_below};
use quorate_journal::segment::reader::{Cause, Found, FrameWalker, ReadFailure};
use quorate_journal::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter, Stamp, snapshots};
use quorate_machine::service::Service;
use quorate_machine::session::{Outcome, Pace, Reach, State};

/// The result of a start-up replay.
#[derive(Debug)]
pub struct Replayed {
    /// End of the last applied entry.
    pub at: Place,
    /// The snapshot that was restored, if any.
    pub snapshot: Option<Stamp>,
    /// Snapshots that could not be used, newest first.
    pub refused: Vec<(Position, SnapshotError)>,
}

/// A boundary between two log entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// The entry that ends here.
    pub before: Predecessor,
    /// That entry's generation.
    pub generation: Generation,
}

impl Place {
    /// Before the first entry of a group's log.
    #[must_use]
    pub fn genesis(group: GroupId) -> Self {
        Self { before: Predecessor::genesis(group), generation: Generation::default() }
    }

    /// Where a snapshot was taken.
    #[must_use]
    pub fn of(stamp: &Stamp) -> Self {
        Self { before: stamp.before, generation: stamp.generation }
    }

    /// Describes a snapshot of `state` at this place. Its writer adds the size and the checksum.
    pub(super) fn stamp<S: Service>(self, group: GroupId, state: &State<S>) -> Stamp {
        Stamp {
            group,
            generation: self.generation,
            before: self.before,
            time: state.time(),
            state_hash: state.state_hash(),
            service: state.service().name().to_owned(),
            service_version: state.service_version(),
            state_bytes: 0,
            blocks_crc: 0,
        }
    }
}

/// The log and snapshots in a data directory, as a source for replay.
#[derive(Clone, Copy, Debug)]
pub struct ReplayLog<'a, D> {
    /// The node's data directory.
    pub disk: &'a D,
    /// The cluster that the log belongs to.
    pub group: GroupId,
    /// Payload bytes of a segment.
    pub segment_bytes: u64,
}

impl<D: Disk> ReplayLog<'_, D> {
    /// Brings an initial state up to `commit`, or to the newest snapshot at or below `tail` if that is
    /// further: a snapshot holds only committed entries. A snapshot beyond `tail` belongs to a
    /// discarded log, and is refused.
    ///
    /// # Errors
    /// The log could not be read, or this build must not apply it. An unusable snapshot is not an
    /// error, unless its service version or schema is the reason: see [`Replayed::refused`].
    pub fn replay<S: Service>(
        &self,
        commit: Commit,
        tail: Position,
        state: &mut State<S>,
    ) -> Result<Replayed, ReadFailure> {
        self.replay_reporting(commit, tail, state, &|_, _| Ok(()))
    }

    /// As [`ReplayLog::replay`], and reports the progress of the restore.
    #[doc(hidden)]
    pub fn replay_reporting<S: Service>(
        &self,
        commit: Commit,
        tail: Position,
        state: &mut State<S>,
        on_read: OnRead<'_>,
    ) -> Result<Replayed, ReadFailure> {
        let newest_first = snapshots(self.disk).unwrap_or_default().into_iter().rev();
        let above = newest_first.take_while(|&position| position > tail);
        let mut refused: Vec<_> =
            above.map(|position| (position, self.is_above(position))).collect();
        let (snapshot, others) = self.restore_reporting(tail, state, on_read);
        if let Some((position, SnapshotError::ServiceVersion(why))) = others.last() {
            return Err(stopped(*position, *why));
        }
        refused.extend(others);
        let from = snapshot.as_ref().map_or_else(|| Place::genesis(self.group), Place::of);
        let at = self.apply(from, commit.position(), u64::MAX, state)?;
        Ok(Replayed { at, snapshot, refused })
    }

    /// Brings an initial state to the end of the last whole frame up to `limit`, where a snapshot can be taken.
    ///
    /// # Errors
    /// The log could not be read, or the state has [stopped](State::stopped).
    #[doc(hidden)]
    pub fn replay_frames<S: Service>(
        &self,
        limit: Position,
        state: &mut State<S>,
    ) -> Result<Place, ReadFailure> {
        let (snapshot, _) = self.restore(limit, state);
        let from = snapshot.as_ref().map_or_else(|| Place::genesis(self.group), Place::of);
        if let Ok(Some(first)) = gone_below(self.disk, from.before.position) {
            return Err(ReadFailure { position: from.before.position, cause: Cause::Gone(first) });
        }
        let mut walker = self.walker(from);
        while walker.next_frame(limit)?.is_some() {}
        // A later record can skip one of these entries. The search ends where the log does.
        let _ = self.find_skipped(from, Position(u64::MAX), state.skipped_mut());
        self.apply(from, walker.before().position, u64::MAX, state)
    }

    /// Writes `state` as the snapshot at a place of a stopped node's log.
    ///
    /// # Errors
    /// The file could not be written.
    #[doc(hidden)]
    pub fn write_snapshot<S: Service>(&self, at: Place, state: &State<S>) -> io::Result<()> {
        let mut pace = |_| Ok(());
        let written = SnapshotWriter::write_whole(self.disk, at.before, &mut pace, |writer| {
            state.snapshot(writer).map(|()| at.stamp(self.group, state))
        });
        written.map(drop)
    }

    /// Applies about `bytes` of entries, starting at `from` and ending at or below `limit`. Returns
    /// where it stopped. A replay cannot continue from a `limit` inside a run.
    ///
    /// # Errors
    /// The log could not be read, or the state has [stopped](State::stopped).
    pub fn apply<S: Service>(
        &self,
        from: Place,
        limit: Position,
        bytes: u64,
        state: &mut State<S>,
    ) -> Result<Place, ReadFailure> {
        self.apply_watched(from, limit, bytes, Watch::NOTHING, state, |_, _| {})
    }

    /// As [`ReplayLog::apply`], and calls `applied` with the end of each frame, and of each
    /// entry that publishes.
    pub(crate) fn apply_with<S: Service>(
        &self,
        from: Place,
        limit: Position,
        bytes: u64,
        state: &mut State<S>,
        applied: impl FnMut(&mut State<S>, Predecessor),
    ) -> Result<Place, ReadFailure> {
        self.apply_watched(from, limit, bytes, Watch::OUTPUT, state, applied)
    }

    pub(super) fn files(&self) -> LogFiles<'_, D> {
        LogFiles::new(self.disk, self.segment_bytes)
    }

    fn walker(&self, from: Place) -> FrameWalker<LogFiles<'_, D>> {
        FrameWalker::new(self.files(), self.segment_bytes, from.before)
    }

    /// As [`ReplayLog::apply`], and calls `applied` with the end of each frame, and as `watch` says.
    pub(super) fn apply_watched<S: Service>(
        &self,
        from: Place,
        limit: Position,
        bytes: u64,
        watch: Watch<'_>,
        state: &mut State<S>,
        applied: impl FnMut(&mut State<S>, Predecessor),
    ) -> Result<Place, ReadFailure> {
        self.apply_walked(
            &mut self.walker(from),
            from.generation,
            (limit, bytes),
            watch,
            state,
            applied,
        )
    }

    /// As [`ReplayLog::apply_watched`], from the place of `walker`.
    pub(super) fn apply_walked<S: Service>(
        &self,
        walker: &mut FrameWalker<LogFiles<'_, D>>,
        mut generation: Generation,
        (limit, bytes): (Position, u64),
        watch: Watch<'_>,
        state: &mut State<S>,
        mut applied: impl FnMut(&mut State<S>, Predecessor),
    ) -> Result<Place, ReadFailure> {
        let mut applied = |state: &mut State<S>, end: Predecessor| {
            if let Some(on_entry) = watch.on_entry {
                on_entry(end.position);
            }
            applied(state, end);
        };
        let enough = Position(walker.before().position.0.saturating_add(bytes));
        loop {
            let Predecessor { position, chain, .. } = walker.before();
            state.verify(position, chain);
            if let Some(why) = state.stopped() {
                return Err(stopped(position, why));
            }
            if position >= enough {
                break;
            }
            let found = match walker.next_frame(limit) {
                Ok(Some(found)) => found,
                Ok(None) => {
                    let before = walker.before();
                    let partial = walker.run_around(limit)?;
                    let before = partial.map_or(before, |(found, last)| {
                        apply_run(state, &found, last, watch, &mut applied)
                    });
                    return state.stopped().map_or(Ok(Place { before, generation }), |why| {
                        Err(stopped(position, why))
                    });
                }
                Err(failure) => return Err(self.gone(failure)),
            };
            if found.header.is_run() {
                apply_run(state, &found, found.header.sequence(), watch, &mut applied);
                continue;
            }
            generation =
                found.leadership(generation).map_or(generation, |opened| opened.generation);
            let kind = found.header.kind().expect("the walk lets only known kinds pass");
            current_entry::during(found.position, &found.header, || {
                state.apply_frame(kind, &found.header, found.payload)
            });
            applied(state, walker.before());
        }
        Ok(Place { before: walker.before(), generation })
    }

    /// Adds the entries that the skip records between `from` and `limit` name.
    ///
    /// # Errors
    /// The log could not be read.
    pub fn find_skipped(
        &self,
        from: Place,
        limit: Position,
        skipped: &mut Skipped,
    ) -> Result<(), ReadFailure> {
        let mut walker = self.walker(from);
        while let Some(found) = walker.next_frame(limit).map_err(|failure| self.gone(failure))? {
            skipped.note(&found.header, found.payload);
        }
        Ok(())
    }

    /// The first place from which this log can be replayed.
    pub(crate) fn oldest_place(&self) -> Option<Place> {
        if gone_below(self.disk, Position(0)).ok()?.is_none() {
            return Some(Place::genesis(self.group));
        }
        let kept = snapshots(self.disk).ok()?.into_iter();
        let mut kept = kept.filter(|at| matches!(gone_below(self.disk, *at), Ok(None)));
        kept.find_map(|at| {
            Some(Place::of(SnapshotReader::open(self.disk, self.group, at).ok()?.stamp()))
        })
    }

    /// The frame that holds `entry`, if the log has it between `from` and `limit`.
    pub(crate) fn frame_of(
        &self,
        from: Place,
        entry: quorate_base::frame::entry_id::EntryId,
        limit: Position,
    ) -> Option<core::ops::Range<Position>> {
        let mut walker = self.walker(from);
        walker.seek(limit, |at, header| at.plus(header.span()) > entry.position).ok()?;
        let found = walker.next_frame(limit).ok()??;
        entry
            .is_in(found.position, &found.header)
            .then(|| found.position..found.position.plus(found.header.span()))
    }

    /// Changes the cause to `Gone` if the entry is missing because retention has deleted it.
    fn gone(&self, failure: ReadFailure) -> ReadFailure {
        match gone_below(self.disk, failure.position) {
            Ok(Some(first)) if failure.may_be_end() => {
                ReadFailure { cause: Cause::Gone(first), ..failure }
            }
            _ => failure,
        }
    }

    /// Restores the newest usable snapshot at or below `limit`. Without one, the state is unchanged.
    /// Also returns the snapshots that were refused.
    pub fn restore<S: Service>(
        &self,
        limit: Position,
        state: &mut State<S>,
    ) -> (Option<Stamp>, Vec<(Position, SnapshotError)>) {
        self.restore_reporting(limit, state, &|_, _| Ok(()))
    }

    fn restore_reporting<S: Service>(
        &self,
        limit: Position,
        state: &mut State<S>,
        on_read: OnRead<'_>,
    ) -> (Option<Stamp>, Vec<(Position, SnapshotError)>) {
        match snapshots(self.disk) {
            Ok(positions) => self.restore_any(&positions, limit, state, on_read),
            Err(error) => (None, vec![(Position(0), SnapshotError::Host(error))]),
        }
    }

    /// As [`ReplayLog::restore`], but only among `positions`, of which it prefers the last.
    #[doc(hidden)]
    pub fn restore_any<S: Service>(
        &self,
        positions: &[Position],
        limit: Position,
        state: &mut State<S>,
        on_read: OnRead<'_>,
    ) -> (Option<Stamp>, Vec<(Position, SnapshotError)>) {
        let Some(&newest) = positions.iter().rfind(|&&at| at <= limit) else {
            return (None, Vec::new());
        };
        let mut before = Vec::new();
        if let Err(error) = state.snapshot(&mut before) {
            return (None, vec![(newest, SnapshotError::State(error))]);
        }
        let (stamp, refused) = self.restore_among(positions, limit, state, on_read);
        if stamp.is_none() {
            let again = state.restore(&mut before.as_slice());
            again.expect("a service restores what it wrote itself");
        }
        (stamp, refused)
    }

    /// As [`ReplayLog::restore`], but only among `positions`. If all are refused, the state may be left
    /// partly overwritten.
    pub(super) fn restore_among<S: Service>(
        &self,
        positions: &[Position],
        limit: Position,
        state: &mut State<S>,
        on_read: OnRead<'_>,
    ) -> (Option<Stamp>, Vec<(Position, SnapshotError)>) {
        let mut refused = Vec::new();
        for &position in positions.iter().rev().filter(|&&at| at <= limit) {
            match self.restore_one(position, state, on_read) {
                Ok(stamp) => return (Some(stamp), refused),
                Err(error) => refused.push((position, error)),
            }
            // An older snapshot would only lead to the same version.
            if matches!(refused.last(), Some((_, SnapshotError::ServiceVersion(_)))) {
                break;
            }
        }
        (None, refused)
    }

    fn restore_one<S: Service>(
        &self,
        position: Position,
        state: &mut State<S>,
        on_read: OnRead<'_>,
    ) -> Result<Stamp, SnapshotError> {
        let reader = SnapshotReader::open(self.disk, self.group, position)?;
        self.confirm(reader.stamp())?;
        self.load(reader, state, on_read)
    }

    /// Restores the snapshot with the stamp `from`, which the log need not confirm, applies the log
    /// up to `limit`, and writes the state as a snapshot after `before`.
    ///
    /// # Errors
    /// A file cannot be read or written, or this build must not apply the entries.
    #[doc(hidden)]
    pub fn advance_snapshot<S: Service>(
        &self,
        (from, limit, before): (&Stamp, Position, Predecessor),
        state: &mut State<S>,
    ) -> io::Result<()> {
        let reader = SnapshotReader::open(self.disk, self.group, from.before.position);
        reader
            .and_then(|reader| self.load(reader, state, &|_, _| Ok(())))
            .map_err(io::Error::other)?;
        // A later record can skip one of these entries. The search ends where the log does.
        let _ = self.find_skipped(Place::of(from), Position(u64::MAX), state.skipped_mut());
        let at = self.apply(Place::of(from), limit, u64::MAX, state).map_err(io::Error::other)?;
        let mut pace = |_| Ok(());
        let stamp = Stamp {
            generation: at.generation,
            before,
            time: state.time(),
            state_hash: state.state_hash(),
            service_version: state.service_version(),
            ..from.clone()
        };
        let written = SnapshotWriter::write_whole(self.disk, before, &mut pace, |writer| {
            state.snapshot(writer).map(|()| stamp)
        });
        written.map(drop)
    }

    fn load<S: Service>(
        &self,
        mut reader: SnapshotReader<D::File>,
        state: &mut State<S>,
        on_read: OnRead<'_>,
    ) -> Result<Stamp, SnapshotError> {
        let stamp = reader.stamp().clone();
        let position = stamp.before.position;
        let runnable = state.check_version(stamp.service_version, stamp.before.sequence);
        runnable.map_err(SnapshotError::ServiceVersion)?;
        if let Err(error) =
            state.restore(&mut Counted::new(&mut reader, stamp.state_bytes, on_read))
        {
            let Some(why) = error.get_ref().and_then(|inner| inner.downcast_ref().copied()) else {
                return Err(unreadable(error));
            };
            // The build is at fault only if the file is intact.
            SnapshotReader::open(self.disk, self.group, position)?.check()?;
            return Err(SnapshotError::ServiceVersion(why));
        }
        reader.finish().map_err(SnapshotError::State)?;
        let stamped = (stamp.before.sequence, stamp.state_hash);
        if (state.sequence(), state.state_hash()) != stamped {
            return Err(SnapshotError::Field { field: "state_hash", value: stamp.state_hash });
        }
        Ok(stamp)
    }

    /// The error for a snapshot beyond the end of the log.
    fn is_above(&self, position: Position) -> SnapshotError {
        match SnapshotReader::open(self.disk, self.group, position) {
            Ok(reader) => SnapshotError::OtherLog { stamped: reader.stamp().before, log: None },
            Err(error) => error,
        }
    }

    /// Checks that the log has the snapshot's last entry at the snapshot's position.
    #[doc(hidden)]
    pub fn confirm(&self, stamp: &Stamp) -> Result<(), SnapshotError> {
        let stamped = stamp.before;
        let log = LogFiles::new(self.disk, self.segment_bytes);
        let found = log.look_at(self.group, stamped.position);
        match found.map_err(SnapshotError::Host)? {
            Presence::Entry(found) if found == stamped => Ok(()),
            Presence::Entry(found) => Err(SnapshotError::OtherLog { stamped, log: Some(found) }),
            Presence::Nothing => Err(SnapshotError::OtherLog { stamped, log: None }),
            Presence::Unknown => Err(SnapshotError::Unconfirmed { stamped }),
        }
    }
}

/// What the caller of a replay learns before the end of a frame.
#[derive(Clone, Copy)]
pub(super) struct Watch<'a> {
    /// A run is interrupted to call `applied` once its messages exceed this size.
    output_bytes: usize,
    on_entry: Option<OnEntry<'a>>,
}

impl<'a> Watch<'a> {
    pub(super) const NOTHING: Self = Self { output_bytes: usize::MAX, on_entry: None };
    /// Each entry that publishes.
    pub(super) const OUTPUT: Self = Self { output_bytes: 0, on_entry: None };

    pub(super) const fn reporting(self, on_entry: OnEntry<'a>) -> Self {
        Self { on_entry: Some(on_entry), ..self }
    }
}

/// Reports each entry of the run at `position`, without interrupting the run.
struct RunReport<'a> {
    position: Position,
    header: &'a FrameHeader,
    on_entry: OnEntry<'a>,
}

impl fmt::Debug for RunReport<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunReport").field("position", &self.position).finish_non_exhaustive()
    }
}

impl Pace for RunReport<'_> {
    fn look(&self, applied: Sequence) -> Sequence {
        (self.on_entry)(run::entry_end(self.position, self.header, applied).position);
        applied.next()
    }
}

/// Applies a run through entry `last`, unless the state stops. Returns the end of the last applied entry.
fn apply_run<S: Service>(
    state: &mut State<S>,
    found: &Found<'_>,
    last: Sequence,
    watch: Watch<'_>,
    applied: &mut impl FnMut(&mut State<S>, Predecessor),
) -> Predecessor {
    let Found { position, header, payload } = found;
    let reach = Reach::new(last, watch.output_bytes);
    let report = watch.on_entry.map(|on_entry| RunReport { position: *position, header, on_entry });
    let reach = report.as_ref().map_or(reach, |report| reach.paced(report, Sequence(0)));
    loop {
        current_entry::apply_run(state, *position, header, payload, reach, &mut Outcome::None);
        let end = run::entry_end(*position, header, state.sequence());
        applied(state, end);
        if end.sequence == last || state.stopped().is_some() {
            return end;
        }
    }
}

fn stopped(position: Position, why: ApplyStop) -> ReadFailure {
    ReadFailure { position, cause: Cause::Host(io::Error::other(why)) }
}

/// The reason, if a replay ended because this build must not go on.
#[must_use]
pub fn stop_in(failure: &ReadFailure) -> Option<ApplyStop> {
    let Cause::Host(error) = &failure.cause else { return None };
    error.get_ref()?.downcast_ref().copied()
}

/// Classifies a failed restore. An operating system error does not show that the snapshot is corrupt.
fn unreadable(error: io::Error) -> SnapshotError {
    match error.raw_os_error() {
        Some(_) => SnapshotError::Host(error),
        None => SnapshotError::State(error),
    }
}
