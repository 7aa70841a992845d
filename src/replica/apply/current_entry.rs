//! The entry that this thread is applying, so that a panic can be attributed to it.

use core::cell::Cell;

use quorate_base::frame::FrameHeader;
use quorate_base::frame::entry_id::EntryId;

use quorate_base::types::{Chain, ClientSequence, Position, Sequence, SessionId};
use quorate_machine::service::Service;
use quorate_machine::session::{Answer, Outcome, Reach, State};

/// No entry has sequence 0.
const NONE: EntryId = EntryId { sequence: Sequence(0), position: Position(0), checksum: Chain(0) };

thread_local! {
    static CURRENT: Cell<EntryId> = const { Cell::new(NONE) };
    /// Inside a run, the command that is being applied. `CURRENT` then has the run's first one.
    static IN_RUN: Cell<Sequence> = const { Cell::new(Sequence(0)) };
}

/// Runs `apply` for the frame at `position`. A panic leaves the entry recorded.
#[inline(always)]
pub(crate) fn during<T>(position: Position, header: &FrameHeader, apply: impl FnOnce() -> T) -> T {
    set(EntryId::of(position, header));
    let applied = apply();
    set(NONE);
    applied
}

/// [`State::apply_run`] for the frame at `position`. A panic leaves its command recorded.
#[inline(always)]
pub(crate) fn apply_run<S: Service>(
    state: &mut State<S>,
    position: Position,
    header: &FrameHeader,
    payload: &[u8],
    reach: Reach<'_>,
    other: &mut Outcome,
) -> Option<(SessionId, ClientSequence, Answer)> {
    set(EntryId { sequence: header.first_sequence(), position, checksum: header.chain() });
    let replied = state.apply_run(header, payload, reach, other, |sequence| IN_RUN.set(sequence));
    IN_RUN.set(Sequence(0));
    set(NONE);
    replied
}

/// [`State::apply_mixed_run`] for the frame at `position`. A panic leaves its command recorded.
#[inline(always)]
pub(crate) fn apply_mixed_run<S: Service>(
    state: &mut State<S>,
    position: Position,
    header: &FrameHeader,
    payload: &[u8],
    reach: Reach<'_>,
    other: &mut Outcome,
    mut replied: impl FnMut(&State<S>, SessionId, ClientSequence, Answer),
) -> Option<(SessionId, ClientSequence, Answer)> {
    set(EntryId { sequence: header.first_sequence(), position, checksum: header.chain() });
    let entering = &mut |sequence| IN_RUN.set(sequence);
    let last = state.apply_mixed_run(header, payload, reach, other, entering, &mut replied);
    IN_RUN.set(Sequence(0));
    set(NONE);
    last
}

#[inline]
fn set(entry: EntryId) {
    CURRENT.with(|current| current.set(entry));
}

/// The entry that this thread is applying, or was applying when it panicked.
#[must_use]
pub fn get() -> Option<EntryId> {
    let first = Some(CURRENT.get()).filter(|entry| *entry != NONE)?;
    let sequence = IN_RUN.get().max(first.sequence);
    let position =
        quorate_base::frame::run::entry_position(first.position, sequence.0 - first.sequence.0);
    Some(EntryId { sequence, position, ..first })
}

/// Forgets the entry of a panic that has been reported.
pub fn clear() {
    IN_RUN.set(Sequence(0));
    set(NONE);
}
