//! Tells replicated collections the feature level of the entry that this thread is applying.
//!
//! A collection may be held by a raw `Service` or a hand-written `Replicated`, which pass no context
//! on to it. So the level is in a thread-local variable. Outside an entry, as in a constructor, the
//! collections hash as release 0.1.2 does.

use core::cell::Cell;

thread_local! {
    static HAS_EXACT_HASHES: Cell<bool> = const { Cell::new(false) };
}

/// Lasts while the service applies an entry. Scopes do not nest.
#[must_use]
pub(crate) struct LevelScope(());

impl LevelScope {
    #[inline(always)]
    pub(crate) fn enter(has_exact_hashes: bool) -> Self {
        set(has_exact_hashes);
        Self(())
    }

    /// Whether this thread is applying an entry at feature level 5 or later.
    #[cfg(feature = "typed")]
    pub(crate) fn has_exact_hashes() -> bool {
        HAS_EXACT_HASHES.get()
    }
}

impl Drop for LevelScope {
    #[inline(always)]
    fn drop(&mut self) {
        set(false);
    }
}

#[inline(always)]
fn set(has_exact_hashes: bool) {
    if cfg!(feature = "typed") {
        HAS_EXACT_HASHES.with(|cell| cell.set(has_exact_hashes));
    }
}
