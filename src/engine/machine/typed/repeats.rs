//! Finds the keys of a map that a transaction changes more than once.
//!
//! The first change of a key saves its value for a rollback. A further change needs no copy, and
//! leaves the entry *unhashed* until the command ends. Most transactions change a few keys, so
//! those are found by a scan, without allocating.

use std::collections::{BTreeMap, BTreeSet};

/// The most keys that are scanned.
const FEW: usize = 16;

/// Whether copying and hashing a `V` may cost more than looking for an earlier change.
#[inline(always)]
pub(super) const fn is_large<V>() -> bool {
    core::mem::needs_drop::<V>() || size_of::<V>() > 256
}

#[derive(Clone)]
pub(super) struct Repeats<K> {
    /// The place of each key in the first `indexed` records of the undo log.
    places: BTreeMap<K, usize>,
    indexed: usize,
    /// The unhashed keys.
    few: Vec<K>,
    many: BTreeSet<K>,
}

impl<K> Default for Repeats<K> {
    fn default() -> Self {
        Self { places: BTreeMap::new(), indexed: 0, few: Vec::new(), many: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Repeats<K> {
    /// The place of the key's newest record in the undo log.
    #[inline]
    pub(super) fn place<V>(&mut self, undo: &[(K, V)], key: &K) -> Option<usize> {
        while self.indexed + FEW < undo.len() {
            self.places.insert(undo[self.indexed].0.clone(), self.indexed);
            self.indexed += 1;
        }
        let recent = (self.indexed..undo.len()).rfind(|at| undo[*at].0 == *key);
        recent.or_else(|| self.places.get(key).copied())
    }

    /// Returns whether the key was hashed until now.
    pub(super) fn mark(&mut self, key: &K) -> bool {
        if self.few.contains(key) || self.many.contains(key) {
            return false;
        }
        if self.few.len() < FEW {
            self.few.push(key.clone());
        } else {
            self.many.insert(key.clone());
        }
        true
    }

    /// Returns whether the key was unhashed.
    #[inline]
    pub(super) fn unmark(&mut self, key: &K) -> bool {
        let at = self.few.iter().position(|known| known == key);
        at.map(|at| self.few.swap_remove(at)).is_some() || self.many.remove(key)
    }

    #[inline]
    pub(super) fn has_unhashed(&self) -> bool {
        !self.few.is_empty() || !self.many.is_empty()
    }

    pub(super) fn unhashed(&self) -> impl Iterator<Item = &K> {
        self.few.iter().chain(&self.many)
    }

    pub(super) fn pop(&mut self) -> Option<K> {
        self.few.pop().or_else(|| self.many.pop_last())
    }

    pub(super) fn unmark_all(&mut self) {
        self.few.clear();
        self.many.clear();
    }

    /// Call it when the undo log is emptied.
    #[inline]
    pub(super) fn forget_places(&mut self) {
        if self.indexed > 0 {
            self.indexed = 0;
            self.places.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use core::cell::Cell;

    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::typed::{Map, OrderedMap, Replicated};
    use quorate_base::prng::Prng;

    thread_local! {
        static COPIES: Cell<u32> = const { Cell::new(0) };
        static HASHES: Cell<u32> = const { Cell::new(0) };
    }

    #[derive(Deserialize)]
    struct Counted(Vec<u32>);

    impl Clone for Counted {
        fn clone(&self) -> Self {
            COPIES.set(COPIES.get() + 1);
            Self(self.0.clone())
        }
    }

    impl Serialize for Counted {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            HASHES.set(HASHES.get() + 1);
            self.0.serialize(serializer)
        }
    }

    #[test]
    fn further_updates_of_a_key_neither_copy_nor_hash_it() {
        let mut map = Map::<String, Counted>::default();
        map.extend((0..40).map(|key| (key.to_string(), Counted(Vec::new()))));
        map.keep();
        HASHES.set(0);
        for line in 0..2000 {
            map.update_by((line % 40).to_string().as_str(), |it| it.0.push(line)).unwrap();
        }
        map.keep();
        assert_eq!(COPIES.get(), 40);
        assert!(HASHES.get() <= 4 * 40, "{}", HASHES.get());
        assert_eq!(map.remove_by("7").unwrap().0.len(), 50);
    }

    #[test]
    fn repeated_changes_keep_the_hash_and_the_rollback_right() {
        let mut random = Prng::new(1);
        let mut map = OrderedMap::<u64, Vec<u64>>::default();
        let mut model = BTreeMap::<u64, Vec<u64>>::new();
        let mut kept = model.clone();
        for step in 0..6000 {
            let key = random.below(if step % 1000 < 500 { 3 } else { 30 });
            match random.below(200) {
                0 => {
                    map.keep();
                    kept.clone_from(&model);
                }
                1 => {
                    map.roll_back();
                    model.clone_from(&kept);
                }
                2 => {
                    map.clear();
                    model.clear();
                }
                3..20 => assert_eq!(map.remove(&key), model.remove(&key)),
                20..80 => {
                    map.insert(key, vec![step]);
                    model.insert(key, vec![step]);
                }
                _ => {
                    let push = |lines: &mut Vec<u64>| lines.push(step);
                    assert_eq!(map.update(&key, push), model.get_mut(&key).map(push));
                }
            }
            assert!(map.iter().eq(&model), "step {step}");
            let hashes = model.iter().map(|entry| crate::typed::hasher::hash(&entry));
            assert_eq!(map.state_hash(), hashes.fold(0, u64::wrapping_add), "step {step}");
        }
    }
}
