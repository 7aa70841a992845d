//! What a collection's `clear` has taken away. A rollback brings it back whole. Otherwise it is freed a
//! little after each command, because freeing millions of entries at once would stall the node.

use std::collections::BTreeMap;

/// A store that can be freed in steps.
pub(super) trait Shed {
    /// Frees some entries: at least [`SHED_ENTRIES`] on average, and at most a few thousand. Returns
    /// whether the rest is as small, and can be dropped.
    fn shed(&mut self) -> bool;
}

const SHED_ENTRIES: usize = 16;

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
}

impl<S> Default for Cleared<S> {
    fn default() -> Self {
        Self { stores: Vec::new(), kept: 0 }
    }
}

impl<S: Shed> Cleared<S> {
    pub(super) fn push(&mut self, changes: usize, store: S) {
        self.stores.push((changes, store));
    }

    /// For a rollback: the store that this transaction cleared after `changes` changes, if any.
    pub(super) fn take_back(&mut self, changes: usize) -> Option<S> {
        let is_ours = self.stores.len() > self.kept;
        self.stores.pop_if(|(at, _)| is_ours && *at == changes).map(|(_, store)| store)
    }

    /// Ends a transaction of `changes` changes. It frees more than that many entries, so a service that
    /// keeps filling and clearing a collection cannot get ahead.
    #[inline]
    pub(super) fn keep(&mut self, changes: usize) {
        if !self.stores.is_empty() {
            self.free(changes);
        }
    }

    #[cold]
    fn free(&mut self, changes: usize) {
        for _ in 0..(self.stores.len() - self.kept).max(1) + changes / SHED_ENTRIES {
            let Some((_, store)) = self.stores.last_mut() else { break };
            if store.shed() {
                self.stores.pop();
            }
        }
        self.kept = self.stores.len();
    }
}
