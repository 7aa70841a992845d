//! A map from 64-bit keys to 32-bit values with a fixed capacity: what replicated state uses instead of a hash map that
//! allocates, rehashes, or iterates in an order of its own.
//!
//! Open addressing with linear probing at a load of at most one half; removal shifts later entries back, so that no
//! tombstones pile up. It cannot be iterated: the order of its entries depends on their history, and nothing that is
//! replicated may.

use super::hash::mix;

/// The value that marks a vacant entry, never stored.
const VACANT: u32 = u32::MAX;
/// An [`Index::compact`] keeps up to this many keys in its small table, of 256 KiB.
const COMPACT_KEYS: usize = 4096;
/// This many consecutive keys are placed together.
const GROUP_KEYS: u64 = 8;

/// The map.
#[derive(Clone, Debug)]
pub struct Index {
    entries: Vec<Entry>,
    count: usize,
    capacity: usize,
    /// The empty map that replaces this one when it is full. Afterwards, the replaced one.
    larger: Option<Box<Self>>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    key: u64,
    value: u32,
}

fn slots(capacity: usize) -> usize {
    (capacity.max(1) * 2).next_power_of_two()
}

impl Index {
    /// An empty map for up to `capacity` keys, all of its memory allocated.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        let entries = vec![Entry { key: 0, value: VACANT }; slots(capacity)];
        Self { entries, count: 0, capacity, larger: None }
    }
    /// Like [`Index::new`], but starts with a table that fits in the CPU's cache. When that is full,
    /// its keys move once to the full-size table, which is allocated here too.
    pub(super) fn compact(capacity: usize) -> Self {
        if capacity <= 2 * COMPACT_KEYS {
            return Self::new(capacity);
        }
        Self {
            capacity: COMPACT_KEYS,
            larger: Some(Box::new(Self::new(capacity))),
            ..Self::new(2 * COMPACT_KEYS)
        }
    }
    /// Raises the capacity to at least `capacity`, and keeps the keys.
    pub(super) fn reserve(&mut self, capacity: usize) {
        if let Some(larger) = &mut self.larger
            && larger.capacity > self.capacity
        {
            larger.reserve(capacity);
        } else if capacity > self.capacity {
            let old = core::mem::replace(self, Self::compact(capacity));
            for entry in old.entries.iter().filter(|entry| entry.value != VACANT) {
                self.set(entry.key, entry.value);
            }
        }
    }
    fn is_full(&self) -> bool {
        self.count == self.capacity
    }
    /// Keys in the map.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }
    /// The value of `key`.
    #[must_use]
    pub fn get(&self, key: u64) -> Option<u32> {
        let entry = self.entries[self.find(key)];
        (entry.value != VACANT).then_some(entry.value)
    }
    /// Sets the value of `key`. Panics at a value of `u32::MAX`, or when it would be one key too many: the owner bounds both.
    pub fn set(&mut self, key: u64, value: u32) {
        self.update(key, |_| value);
    }
    /// Like [`Index::set`], with the value that `change` computes from the present one.
    #[inline(always)]
    pub(super) fn update(&mut self, key: u64, change: impl FnOnce(Option<u32>) -> u32) {
        let at = self.find(key);
        let value = change(Some(self.entries[at].value).filter(|value| *value != VACANT));
        assert!(value != VACANT, "u32::MAX marks a vacant entry");
        if self.entries[at].value == VACANT {
            if self.is_full() {
                return self.grow_and_set(key, value);
            }
            self.count += 1;
        }
        self.entries[at] = Entry { key, value };
    }
    /// Removes `key`; returns its value.
    pub fn remove(&mut self, key: u64) -> Option<u32> {
        let mut hole = self.find(key);
        let removed = self.entries[hole].value;
        if removed == VACANT {
            return None;
        }
        let mask = self.mask();
        let mut at = hole;
        loop {
            at = (at + 1) & mask;
            let entry = self.entries[at];
            if entry.value == VACANT {
                break;
            }
            // An entry may move back into the hole only if its probe sequence passes it.
            let start = self.home(entry.key);
            if (at.wrapping_sub(start) & mask) >= (at.wrapping_sub(hole) & mask) {
                self.entries[hole] = entry;
                hole = at;
            }
        }
        self.entries[hole].value = VACANT;
        self.count -= 1;
        Some(removed)
    }
    /// Removes all keys.
    pub fn clear(&mut self) {
        if self.count > 0 {
            self.entries.fill(Entry { key: 0, value: VACANT });
        }
        self.count = 0;
    }

    #[cold]
    fn grow_and_set(&mut self, key: u64, value: u32) {
        let larger = self.larger.take().filter(|larger| larger.capacity > self.capacity);
        let mut other = larger.expect("an index holds what it was made for");
        core::mem::swap(self, &mut other);
        for entry in other.entries.iter().filter(|entry| entry.value != VACANT) {
            self.set(entry.key, entry.value);
        }
        self.set(key, value);
        // The core thread must not free memory either.
        self.larger = Some(other);
    }
    #[inline]
    fn mask(&self) -> usize {
        self.entries.len() - 1
    }
    /// Ids usually come from a counter, so consecutive keys share cache lines. The entry between two of
    /// them is left out, which keeps the searches short.
    #[inline]
    fn home(&self, key: u64) -> usize {
        mix(key / GROUP_KEYS, 0).wrapping_add(key % GROUP_KEYS * 2) as usize & self.mask()
    }
    /// Where `key` is, or the vacant entry where it would go: there always is one, half of them are.
    #[inline]
    fn find(&self, key: u64) -> usize {
        let mut at = self.home(key);
        while self.entries[at].value != VACANT && self.entries[at].key != key {
            at = (at + 1) & self.mask();
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashMap};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn behaves_like_a_map(steps in prop::collection::vec((0u64..40, any::<bool>(), 0u32..9), 0..400)) {
            let mut index = Index::new(40);
            let mut model = HashMap::new();
            for (key, set, value) in steps {
                if set {
                    index.set(key, value);
                    model.insert(key, value);
                } else {
                    prop_assert_eq!(index.remove(key), model.remove(&key));
                }
                prop_assert_eq!(index.count(), model.len());
            }
            for key in 0..40 {
                prop_assert_eq!(index.get(key), model.get(&key).copied());
            }
            index.clear();
            prop_assert!((0..40).all(|key| index.get(key).is_none()));
        }
    }

    #[test]
    fn compact_index_and_its_clone_keep_all_keys_when_they_grow() {
        let keys = 3 * COMPACT_KEYS as u32;
        let original = Index::compact(keys as usize);
        for mut index in [original.clone(), original] {
            let small = index.entries.len();
            (0..keys).for_each(|key| index.set(key.into(), key));
            assert!(index.is_full() && index.entries.len() > small);
            assert!((0..keys).all(|key| index.remove(key.into()) == Some(key)));
        }
    }

    #[test]
    fn consecutive_keys_share_cache_lines() {
        let index = Index::new(8192);
        let line = |key| index.home(key) * size_of::<Entry>() / 64;
        let lines: BTreeSet<_> = (1..=1000).map(line).collect();
        // Keys that are placed independently would use about 890.
        assert!(lines.len() < 600, "{} cache lines", lines.len());
    }

    #[test]
    fn searches_in_a_full_index_stay_short_for_regular_keys() {
        const KEYS: usize = 4096;
        for step in [1, 2, 3, 8, 1000, 1 << 32] {
            let mut index = Index::new(KEYS);
            let keys = (1..=2 * KEYS as u64).map(|n| n * step);
            keys.clone().take(KEYS).for_each(|key| index.set(key, 0));
            let passed = |key| index.find(key).wrapping_sub(index.home(key)) & index.mask();
            // Half of the searches fail.
            let entries: usize = keys.map(passed).sum();
            assert!(entries < 3 * 2 * KEYS, "{entries} entries passed with a step of {step}");
        }
    }

    #[test]
    #[should_panic(expected = "what it was made for")]
    fn one_key_too_many_is_a_defect_of_the_owner() {
        let mut index = Index::new(1);
        index.set(1, 1);
        index.set(2, 2);
    }
}
