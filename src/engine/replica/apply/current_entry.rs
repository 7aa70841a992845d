//! The entry that this thread is applying, so that a panic or a stall can be attributed to it.

use core::cell::Cell;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;

use quorate_base::frame::FrameHeader;
use quorate_base::frame::entry_id::EntryId;

use quorate_base::frame::Kind;
use quorate_base::types::{Chain, ClientSequence, Position, Sequence, SessionId};
use quorate_machine::service::Service;
use quorate_machine::session::{Answer, Outcome, Reach, State};

/// No entry has sequence 0.
const NONE: EntryId = EntryId { sequence: Sequence(0), position: Position(0), checksum: Chain(0) };

thread_local! {
    static CURRENT: Cell<EntryId> = const { Cell::new(NONE) };
    /// The kind of the last frame that this thread has begun.
    static KIND: Cell<u8> = const { Cell::new(0) };
    /// The entry's sequence number, or 0. Inside a run, `CURRENT` has the run's first command.
    static SEQUENCE: AtomicU64 = const { AtomicU64::new(0) };
}

/// Runs `apply` for the frame at `position`. A panic leaves the entry recorded.
#[inline(always)]
pub(crate) fn during<T>(position: Position, header: &FrameHeader, apply: impl FnOnce() -> T) -> T {
    set(EntryId::of(position, header));
    KIND.with(|kind| kind.set(header.kind));
    enter(header.sequence());
    let applied = apply();
    enter(Sequence(0));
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
    KIND.with(|kind| kind.set(Kind::Command as u8));
    let replied = state.apply_run(header, payload, reach, other, enter);
    enter(Sequence(0));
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
    KIND.with(|kind| kind.set(Kind::Command as u8));
    let last = state.apply_mixed_run(header, payload, reach, other, &mut enter, &mut replied);
    enter(Sequence(0));
    set(NONE);
    last
}

#[inline]
fn set(entry: EntryId) {
    CURRENT.with(|current| current.set(entry));
}

#[inline(always)]
fn enter(sequence: Sequence) {
    SEQUENCE.with(|current| current.store(sequence.0, Relaxed));
}

/// Passes the word that holds the number of the entry that this thread is applying, or else 0.
pub fn with_sequence<T>(call: impl FnOnce(&AtomicU64) -> T) -> T {
    SEQUENCE.with(call)
}

/// The entry that this thread is applying, or was applying when it panicked.
#[must_use]
pub fn get() -> Option<EntryId> {
    let first = Some(CURRENT.get()).filter(|entry| *entry != NONE)?;
    let sequence = Sequence(with_sequence(|it| it.load(Relaxed))).max(first.sequence);
    let position =
        quorate_base::frame::run::entry_position(first.position, sequence.0 - first.sequence.0);
    Some(EntryId { sequence, position, ..first })
}

/// Whether the entry of [`get`] is a client's command or batch.
#[must_use]
pub fn is_command() -> bool {
    [Kind::Command as u8, Kind::CommandBatch as u8].contains(&KIND.get())
}

/// Forgets the entry of a panic that has been reported.
pub fn clear() {
    enter(Sequence(0));
    set(NONE);
}
