//! What a collection's `clear` has taken away. A rollback brings it back whole. Otherwise it is freed a
//! little after each command, because freeing millions of entries at once would stall the node.
//!
//! The undo log of a very large transaction, such as a migration, is freed when that transaction ends.

use std::collections::BTreeMap;

/// A store that can be freed in steps.
pub(super) trait Shed {
    /// Frees some entries: at least [`SHED_ENTRIES`] on average, and at most a few thousand. Returns
    /// whether the rest is as small, and can be dropped.
    fn shed(&mut self) -> bool;
}

const SHED_ENTRIES: usize = 16;
/// An undo log keeps its memory for this many changes, so that usual transactions do not allocate.
const UNDO_KEPT_MAX: usize = 32 * 1024;

impl<K: Ord, V> Shed for BTreeMap<K, V> {
    fn shed(&mut self) -> bool {
        (0..16 * SHED_ENTRIES).any(|_| self.pop_last().is_none())
    }
}

#[derive(Clone, Debug)]
pub(super) struct Cleared<S> {
    /// Each with the length of the undo log when it was taken away.
    stores: Vec<(usize, S)>,
    /// The first ones belong to transactions that were kept, and only wait to be freed.
    kept: usize,
    /// A transaction with this many changes has something to free: 0 while there are stores. The usual
    /// transaction thus pays for only one comparison.
    free_from: usize,
}

impl<S> Default for Cleared<S> {
    fn default() -> Self {
        Self { stores: Vec::new(), kept: 0, free_from: UNDO_KEPT_MAX }
    }
}

impl<S: Shed> Cleared<S> {
    pub(super) fn push(&mut self, changes: usize, store: S) {
        self.stores.push((changes, store));
        self.free_from = 0;
    }

    #[inline]
    pub(super) fn has_stores(&self) -> bool {
        !self.stores.is_empty()
    }

    /// For a rollback: the store that this transaction cleared after `changes` changes, if any.
    pub(super) fn take_back(&mut self, changes: usize) -> Option<S> {
        let is_ours = self.stores.len() > self.kept;
        self.stores.pop_if(|(at, _)| is_ours && *at == changes).map(|(_, store)| store)
    }

    /// Ends a transaction, and empties its undo log. It frees more entries than the transaction has
    /// changed, so a service that keeps filling and clearing a collection cannot get ahead.
    #[inline]
    pub(super) fn keep<C>(&mut self, undo: &mut Vec<C>) {
        if undo.len() >= self.free_from {
            self.free(undo);
        }
        undo.clear();
    }

    #[cold]
    fn free<C>(&mut self, undo: &mut Vec<C>) {
        let changes = undo.len();
        trim(undo);
        for _ in 0..(self.stores.len() - self.kept).max(1) + changes / SHED_ENTRIES {
            let Some((_, store)) = self.stores.last_mut() else { break };
            if store.shed() {
                self.stores.pop();
            }
        }
        self.kept = self.stores.len();
        self.free_from = if self.stores.is_empty() { UNDO_KEPT_MAX } else { 0 };
    }
}

/// Frees the undo log of a transaction that has ended, if it has grown very large.
pub(super) fn trim<C>(undo: &mut Vec<C>) {
    if undo.capacity() > UNDO_KEPT_MAX {
        *undo = Vec::new();
    }
}
