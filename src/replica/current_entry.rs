//! The entry that this thread is applying, so that a panic can be attributed to it.

use core::cell::Cell;

use crate::frame::entry_id::EntryId;
use crate::frame::{FrameHeader, Kind};
use crate::service::Service;
use crate::session::{Applied, State};
use crate::types::{Chain, Position, Sequence};

/// No entry has sequence 0.
const NONE: EntryId = EntryId { sequence: Sequence(0), position: Position(0), checksum: Chain(0) };

thread_local! {
    static CURRENT: Cell<EntryId> = const { Cell::new(NONE) };
}

/// [`State::apply_frame`] for the frame at `position`. A panic leaves the entry recorded.
#[inline(always)]
pub(super) fn apply<S: Service>(
    state: &mut State<S>,
    position: Position,
    kind: Kind,
    header: &FrameHeader,
    payload: &[u8],
) -> Applied {
    set(EntryId::of(position, header));
    let applied = state.apply_frame(kind, header, payload);
    set(NONE);
    applied
}

#[inline]
fn set(entry: EntryId) {
    CURRENT.with(|current| current.set(entry));
}

/// The entry that this thread is applying, or was applying when it panicked.
#[cfg(feature = "io")]
pub(crate) fn get() -> Option<EntryId> {
    Some(CURRENT.get()).filter(|entry| *entry != NONE)
}

/// Forgets the entry of a panic that has been reported.
#[cfg(feature = "io")]
pub(crate) fn clear() {
    set(NONE);
}
