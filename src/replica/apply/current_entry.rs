//! The entry that this thread is applying, so that a panic can be attributed to it.

use core::cell::Cell;

use crate::frame::FrameHeader;
use crate::frame::entry_id::EntryId;
use crate::types::{Chain, Position, Sequence};

/// No entry has sequence 0.
const NONE: EntryId = EntryId { sequence: Sequence(0), position: Position(0), checksum: Chain(0) };

thread_local! {
    static CURRENT: Cell<EntryId> = const { Cell::new(NONE) };
}

/// Runs `apply` for the frame at `position`. A panic leaves the entry recorded.
#[inline(always)]
pub(in crate::replica) fn during<T>(
    position: Position,
    header: &FrameHeader,
    apply: impl FnOnce() -> T,
) -> T {
    set(EntryId::of(position, header));
    let applied = apply();
    set(NONE);
    applied
}

#[inline]
fn set(entry: EntryId) {
    CURRENT.with(|current| current.set(entry));
}

/// The entry that this thread is applying, or was applying when it panicked.
#[cfg(any(test, feature = "io", feature = "sim"))]
pub(crate) fn get() -> Option<EntryId> {
    Some(CURRENT.get()).filter(|entry| *entry != NONE)
}

/// Forgets the entry of a panic that has been reported.
#[cfg(feature = "io")]
pub(crate) fn clear() {
    set(NONE);
}
