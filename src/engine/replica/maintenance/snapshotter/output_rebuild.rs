//! Fills holes of the output store by replaying the log into the snapshotter's service instance.
//!
//! # Invariants
//!
//! * Messages from before a snapshot become readable only once the replay has reproduced that
//!   snapshot's state hash, which covers every message.

use core::ops::Range;
use std::io;

use super::first_state::Pace;
use super::{STEP_BYTES, Snapshotter};
use crate::apply::output::stored_stamp;
use crate::maintenance::replay::Place;
use quorate_base::frame::Predecessor;
use quorate_base::types::{Nanos, Position};
use quorate_journal::Disk;
use quorate_journal::output::{Fill, History, Mark};
use quorate_journal::segment::files::gone_below;
use quorate_journal::segment::reader::Cause;
use quorate_journal::snapshot::{SnapshotError, SnapshotReader, snapshots};
use quorate_machine::service::Service;
use quorate_machine::session::State;

/// The pause after a failure: the first, and the longest, ns.
const RETRY_NS: (u64, u64) = (Nanos::SECOND, 64 * Nanos::SECOND);

/// The rebuild in progress, and when the next may start.
pub(super) struct Rebuilds<S> {
    current: Option<Rebuild<S>>,
    not_before: Nanos,
    /// The last pause, or 0 if the last rebuild did not fail.
    pause_ns: u64,
}

impl<S> Default for Rebuilds<S> {
    fn default() -> Self {
        Self { current: None, not_before: Nanos(0), pause_ns: 0 }
    }
}

struct Rebuild<S> {
    state: Box<State<S>>,
    at: Place,
    hole: Range<u64>,
    /// The number of messages up to `at`.
    total: u64,
    /// `None` until the replay reaches the hole.
    fill: Option<Fill>,
}

/// The result of one step.
enum Step {
    /// It replayed this many bytes: none while the log is not yet synced up to the hole.
    Replayed(u64),
    Finished,
    /// The log is damaged or ends early, or this build computes another state from it.
    Impossible,
}

fn total<S: Service>(state: &State<S>) -> u64 {
    state.output().streams().map(|(_, last)| last).sum()
}

fn mark<S: Service>(state: &State<S>, end: Predecessor) -> Mark {
    let Predecessor { position, chain, .. } = end;
    Mark { position, chain, generation: state.output().generation(), time: state.time() }
}

impl<D: Disk, S: Service> Snapshotter<D, S> {
    /// Does a bounded amount of work, as [`Snapshotter::step`]. `None` if there is none to do.
    pub(super) fn rebuild_output(&mut self, now: Nanos, pace: Pace<'_>) -> Option<u64> {
        let history = self.output.history()?.clone();
        let result = if let Some(mut rebuild) = self.rebuilds.current.take() {
            let step = self.replay_some(&history, &mut rebuild);
            if let Ok(Step::Replayed(bytes)) = step {
                self.rebuilds.current = Some(rebuild);
                return Some(bytes);
            }
            if let Ok(Step::Impossible) = step {
                history.cannot_rebuild(rebuild.hole.end);
            }
            if let Some(fill) = rebuild.fill {
                fill.discard(&self.disk);
            }
            self.service = Some(rebuild.state.into_service());
            step.map(drop)
        } else {
            let hole = history.rebuildable().filter(|_| now >= self.rebuilds.not_before)?;
            if self.rebuilds.pause_ns > 0 && !history.has_space(&self.disk) {
                return None;
            }
            self.begin_rebuild(&history, hole, pace)
        };
        if self.rebuilds.current.is_none() {
            let _ = self.reset(pace); // a failure recurs, and is reported, at the next snapshot
            let longer = (2 * self.rebuilds.pause_ns).clamp(RETRY_NS.0, RETRY_NS.1);
            self.rebuilds.pause_ns = if result.is_ok() { 0 } else { longer };
            self.rebuilds.not_before = now.plus(self.rebuilds.pause_ns);
            history.rebuilt(result);
        }
        Some(1)
    }

    /// Starts a rebuild, unless the hole ends before the oldest state that can be restored.
    fn begin_rebuild(
        &mut self,
        history: &History,
        hole: Range<u64>,
        pace: Pace<'_>,
    ) -> io::Result<()> {
        let has_genesis = gone_below(&self.disk, Position(0))?.is_none();
        let (mut start, mut oldest) = (None, hole.end);
        for position in snapshots(&self.disk)?.into_iter().rev() {
            let mut state = self.first_state(pace)?;
            let (stamp, mut refused) =
                self.log().restore_among(&[position], position, &mut state, &|_, _| Ok(()));
            if let Some(stamp) = stamp {
                oldest = oldest.min(total(&state));
                if oldest <= hole.start {
                    start = Some((state, Place::of(&stamp)));
                    break;
                }
            }
            self.service = Some(state.into_service());
            if let Some((_, SnapshotError::Host(error))) = refused.pop() {
                return Err(error);
            }
        }
        if start.is_none() && has_genesis {
            start = Some((self.first_state(pace)?, Place::genesis(self.settings.group)));
        }
        let Some((mut state, at)) = start else {
            // The next step continues with the rest of the hole.
            history.cannot_rebuild(oldest);
            return Ok(());
        };
        self.prepare(&mut state);
        let total = total(&state);
        self.rebuilds.current = Some(Rebuild { state, at, hole, total, fill: None });
        Ok(())
    }

    fn replay_some(&self, history: &History, rebuild: &mut Rebuild<S>) -> io::Result<Step> {
        let Rebuild { state, at, hole, total, fill } = rebuild;
        if history.rebuildable().is_none_or(|oldest| oldest.start >= hole.end) {
            return Ok(Step::Finished); // a peer or retention was faster
        }
        let (from, disk) = (at.before.position, &self.disk);
        let snapshot = snapshots(disk)?.into_iter().find(|&position| position > from);
        let mut written = Ok(());
        let mut take = |state: &State<S>, end: Predecessor, published: bool| {
            let output = state.output();
            for message in output.messages().filter(|_| published) {
                if let Some(fill) = fill.as_mut().filter(|_| written.is_ok()) {
                    if message.number == 1 {
                        fill.new_stream(message.stream);
                    }
                    fill.message(message.index, stored_stamp(state), message.bytes);
                }
                *total += 1;
            }
            match fill {
                Some(fill) if published && written.is_ok() => {
                    written = fill.end_entry(disk, mark(state, end));
                }
                None if *total >= hole.start => {
                    let streams = output.streams().map(|(name, last)| (name, last + 1));
                    *fill = Some(Fill::new(history, streams, mark(state, end)));
                }
                _ => {}
            }
            *total < hole.end
        };
        let mut wanted = take(state, at.before, false);
        let goal = snapshot.unwrap_or_else(|| self.reach());
        let applied = self.log().apply_with(*at, goal, STEP_BYTES, state, |state, end| {
            let published = state.has_published();
            wanted = wanted && take(state, end, published);
        });
        written?;
        *at = match applied.map_err(|failure| failure.cause) {
            Ok(at) => at,
            Err(Cause::Host(error)) if state.stopped().is_none() => return Err(error),
            Err(_) => return Ok(Step::Impossible),
        };
        let (position, complete) = (at.before.position, *total >= hole.end);
        let verified = match snapshot {
            Some(snapshot) if snapshot == position => {
                // The stamp of a damaged snapshot proves nothing, so the replay goes on.
                match SnapshotReader::open(disk, self.settings.group, position) {
                    Ok(reader) if reader.stamp().state_hash == state.state_hash() => true,
                    Ok(_) => return Ok(Step::Impossible),
                    Err(SnapshotError::Host(error)) => return Err(error),
                    Err(_) => false,
                }
            }
            Some(_) if position == from => return Ok(Step::Impossible),
            Some(_) => false,
            // A start would publish the same messages from the newest snapshot.
            None => complete,
        };
        if verified && let Some(fill) = fill {
            fill.publish(disk, "the log")?;
        }
        Ok(if verified && complete { Step::Finished } else { Step::Replayed(position.since(from)) })
    }
}
