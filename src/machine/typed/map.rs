//! Replicated maps. The hash of a map is the wrapping sum of the hashes of its entries.
//!
//! Equal keys may have different encodings, as the decimals `1.5` and `1.50` do. An entry keeps the
//! key with which it was created, and is hashed with that key. Release 0.1.2 hashed a change with the
//! caller's key instead. The difference is the *drift*, which stays in the state hash below feature
//! level 5, so that old logs replay and both releases agree.
//!
//! From level 5, a map drops its drift when it is changed or reviewed, and never in between. A service
//! may keep the sum of many maps' hashes, and adjust it around each change.

use core::borrow::Borrow;
use core::hash::Hash;
use core::ops::RangeBounds;
use std::collections::{BTreeMap, HashMap, btree_map, hash_map};
use std::io::{self, Read, Write};

use super::hasher::hash;
use super::key_hasher::KeyHasher;
use super::review::{Pending, Review, Unstorable, check, is_plain};
use super::schema::{Shape, Types};
use super::state::{Replicated, Value, read_value, write_value};
use crate::service::level_scope::LevelScope;

const DRIFT: &str = "a snapshot of a map that was changed through equal keys with different \
                     encodings, such as 1.5 and 1.50, needs a finalized upgrade (feature level 5); \
                     run `quorate upgrade finalize`, and then send any command. If a hand-written \
                     `Replicated` or a raw `Service` holds the map, the command must change that map";

type Table<K, V> = HashMap<K, V, KeyHasher>;

trait Release {
    /// Removes all entries, and frees the memory for more than `capacity` of them.
    fn release(&mut self, capacity: usize);
}

impl<K: Eq + Hash, V> Release for Table<K, V> {
    fn release(&mut self, capacity: usize) {
        self.clear();
        self.shrink_to(capacity);
    }
}

impl<K, V> Release for BTreeMap<K, V> {
    fn release(&mut self, _: usize) {
        self.clear();
    }
}

/// Returns whether two equal keys have different encodings.
#[inline]
fn differ<K: Value>(given: &K, stored: &K) -> bool {
    !is_plain::<K>() && hash(given) != hash(stored)
}

/// How much more an entry's hash is with the key `given` than with the key `stored`.
#[cold]
fn excess<K: Value, V: Value>(given: &K, stored: &K, value: &V) -> u64 {
    hash(&(given, value)).wrapping_sub(hash(&(stored, value)))
}

macro_rules! map {
    ($(#[$doc:meta])* $name:ident, $store:ident, $module:ident, $($key:tt)+) => {
        $(#[$doc])*
        #[derive(Clone)]
        pub struct $name<K, V> {
            entries: $store<K, V>,
            /// What each change of the transaction replaced.
            undo: Vec<(K, Option<V>)>,
            hash: u64,
            kept_hash: u64,
            drift: u64,
            kept_drift: u64,
            pending: Pending,
            /// The capacity that the service asked for. A restore keeps no more than this.
            reserved: usize,
        }

        impl<K, V> Default for $name<K, V> {
            fn default() -> Self {
                Self {
                    entries: $store::default(),
                    undo: Vec::new(),
                    hash: 0,
                    kept_hash: 0,
                    drift: 0,
                    kept_drift: 0,
                    pending: Pending::default(),
                    reserved: 0,
                }
            }
        }

        // Not the entries: their order must not become visible to a service.
        impl<K, V> core::fmt::Debug for $name<K, V> {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                write!(f, "{} of {} entries", stringify!($name), self.entries.len())
            }
        }

        impl<K: Value + $($key)+, V: Value> $name<K, V> {
            /// Returns the number of entries.
            #[must_use]
            pub fn len(&self) -> usize {
                self.entries.len()
            }

            /// Returns whether the map has no entries.
            #[must_use]
            pub fn is_empty(&self) -> bool {
                self.entries.is_empty()
            }

            /// Returns the value of `key`.
            pub fn get<Q: $($key)+ + ?Sized>(&self, key: &Q) -> Option<&V> where K: Borrow<Q> {
                self.entries.get(key)
            }

            /// Returns whether the map has `key`.
            pub fn contains_key<Q: $($key)+ + ?Sized>(&self, key: &Q) -> bool where K: Borrow<Q> {
                self.entries.contains_key(key)
            }

            /// Inserts an entry, or replaces its value. An existing entry keeps its key, which
            /// matters if equal keys differ in their form, as the decimals `1.5` and `1.50` do.
            pub fn insert(&mut self, key: K, value: V) {
                let old = match self.entries.entry(key.clone()) {
                    $module::Entry::Vacant(entry) => {
                        self.hash = self.hash.wrapping_add(self.pending.hash(&(&key, &value)));
                        entry.insert(value);
                        None
                    }
                    $module::Entry::Occupied(mut entry) => {
                        let (stored, old) = (entry.key(), entry.get());
                        let before = hash(&(stored, old));
                        let after = self.pending.hash(&(stored, &value));
                        self.hash = self.hash.wrapping_sub(before).wrapping_add(after);
                        if differ(&key, stored) {
                            self.drift = self.drift.wrapping_sub(excess(&key, stored, old));
                            self.drift = self.drift.wrapping_add(excess(&key, stored, &value));
                        }
                        Some(entry.insert(value))
                    }
                };
                self.undo.push((key, old));
                self.settle_drift();
            }

            /// Removes an entry, and returns its value.
            pub fn remove(&mut self, key: &K) -> Option<V> {
                let (key, old) = self.entries.remove_entry(key)?;
                self.hash = self.hash.wrapping_sub(hash(&(&key, &old)));
                self.undo.push((key, Some(old.clone())));
                self.settle_drift();
                Some(old)
            }

            /// Changes the value of `key` in place. Returns the result of `change`, or `None` if
            /// the map lacks the key.
            #[inline]
            pub fn update<R>(&mut self, key: &K, change: impl FnOnce(&mut V) -> R) -> Option<R> {
                // Only an `Entry` gives the stored key together with a mutable value.
                let mut other_form = None;
                let value = if is_plain::<K>() {
                    self.entries.get_mut(key)?
                } else if let $module::Entry::Occupied(entry) = self.entries.entry(key.clone()) {
                    other_form = differ(key, entry.key()).then(|| entry.key().clone());
                    entry.into_mut()
                } else {
                    return None;
                };
                let stored = other_form.as_ref().unwrap_or(key);
                let before = hash(&(stored, &*value));
                if other_form.is_some() {
                    self.drift = self.drift.wrapping_sub(excess(key, stored, &*value));
                }
                self.undo.push((key.clone(), Some(value.clone())));
                let result = change(value);
                let after = self.pending.hash(&(stored, &*value));
                self.hash = self.hash.wrapping_sub(before).wrapping_add(after);
                if other_form.is_some() {
                    self.drift = self.drift.wrapping_add(excess(key, stored, &*value));
                }
                self.settle_drift();
                Some(result)
            }

            /// Ends a change. From feature level 5, the hash then covers only what is stored.
            #[inline]
            fn settle_drift(&mut self) {
                if !is_plain::<K>() && self.drift != 0 && LevelScope::has_level_5() {
                    self.drift = 0;
                }
            }

            /// Iterates over the keys, in order.
            pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> {
                self.iter().map(|(key, _)| key)
            }

            /// Iterates over the values, in the order of their keys.
            pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
                self.iter().map(|(_, value)| value)
            }

            /// Removes the entries for which `keep` returns false. Visits them in key order.
            pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
                let removed = self.iter().filter(|(key, value)| !keep(key, value));
                for key in removed.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                    self.remove(&key);
                }
            }

            /// Removes all entries, and returns them in key order.
            pub fn drain(&mut self) -> std::vec::IntoIter<(K, V)> {
                let entries: Vec<_> =
                    self.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
                self.clear();
                entries.into_iter()
            }

            /// Removes all entries.
            pub fn clear(&mut self) {
                let entries = core::mem::take(&mut self.entries);
                self.undo.extend(entries.into_iter().map(|(key, value)| (key, Some(value))));
                (self.hash, self.drift) = (0, 0);
            }
        }

        impl<K: Value + $($key)+, V: Value> Extend<(K, V)> for $name<K, V> {
            fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
                for (key, value) in entries {
                    self.insert(key, value);
                }
            }
        }

        impl<K: Value + $($key)+, V: Value> Replicated for $name<K, V> {
            #[inline]
            fn keep(&mut self) {
                self.undo.clear();
                self.kept_hash = self.hash;
                if !is_plain::<K>() || !is_plain::<V>() {
                    self.kept_drift = self.drift;
                    self.pending.reset();
                }
            }
            fn roll_back(&mut self) {
                while let Some((key, old)) = self.undo.pop() {
                    match old {
                        Some(old) => self.entries.insert(key, old),
                        None => self.entries.remove(&key),
                    };
                }
                (self.hash, self.drift) = (self.kept_hash, self.kept_drift);
                self.pending.reset();
            }
            #[inline]
            fn review_changes(&mut self, review: Review<'_>) -> Result<(), Unstorable> {
                if is_plain::<K>() && is_plain::<V>() {
                    return Ok(());
                }
                if !is_plain::<K>() && self.drift != 0 && review.is_enforced() {
                    self.drift = 0;
                }
                let changes = self.pending.take::<K, V, _>(&self.undo, review);
                let mut entries = changes.iter().filter_map(|it| self.entries.get_key_value(&it.0));
                entries.try_for_each(|entry| check::<(K, V)>(&entry))
            }
            fn is_empty(&self) -> bool {
                self.entries.is_empty()
            }
            fn state_hash(&self) -> u64 {
                if is_plain::<K>() { self.hash } else { self.hash.wrapping_add(self.drift) }
            }
            fn state_shape(types: &mut Types, _: Option<&Self>) -> Shape {
                Shape::Map(types.stored::<K>().into(), types.stored::<V>().into())
            }
            fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
                if self.drift != 0 {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, DRIFT));
                }
                let mut entries: Vec<_> = self.entries.iter().collect();
                entries.sort_unstable_by_key(|(key, _)| *key);
                write_value(writer, &entries)
            }
            fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()> {
                let entries: Vec<(K, V)> = reader.map(read_value).transpose()?.unwrap_or_default();
                self.undo = Vec::new();
                self.entries.release(self.reserved);
                self.entries.extend(entries);
                let hashes = self.entries.iter().map(|entry| hash(&entry));
                (self.hash, self.drift) = (hashes.fold(0, u64::wrapping_add), 0);
                self.keep();
                Ok(())
            }
        }
    };
}

map! {
    /// A hash map. Iteration sorts all keys first, so that every node sees the same order; use
    /// [`OrderedMap`] if commands iterate often.
    ///
    /// Growing rehashes all entries within one command. Call [`Map::reserve`] beforehand to avoid
    /// that pause.
    ///
    /// Keys are placed by a fast hash function with random secrets, which is not cryptographic. Only
    /// [`OrderedMap`] bounds the time of a lookup whatever keys the clients choose.
    Map, Table, hash_map, Ord + Hash
}

map! {
    /// A map that is ordered by key.
    OrderedMap, BTreeMap, btree_map, Ord
}

impl<K: Value + Ord + Hash, V: Value> Map<K, V> {
    /// Allocates room for `additional` more entries.
    pub fn reserve(&mut self, additional: usize) {
        self.entries.reserve(additional);
        self.reserved = self.reserved.max(self.entries.len() + additional);
    }

    /// Iterates without allocating. The order differs between nodes, so no result may depend on it.
    #[cfg(feature = "fix")]
    pub(crate) fn unordered(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter()
    }

    /// Iterates over the entries in key order. Each call sorts them.
    #[must_use]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        let mut entries: Vec<_> = self.entries.iter().collect();
        entries.sort_unstable_by_key(|(key, _)| *key);
        entries.into_iter()
    }
}

impl<K: Value + Ord, V: Value> OrderedMap<K, V> {
    /// Iterates over the entries in key order.
    #[must_use]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.entries.iter()
    }

    /// Returns the entry with the lowest key.
    #[must_use]
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.entries.first_key_value()
    }

    /// Returns the entry with the highest key.
    #[must_use]
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.entries.last_key_value()
    }

    /// Iterates over the entries whose keys are in `range`, in order. `..` selects all.
    pub fn range(&self, range: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        use core::ops::Bound::{Excluded, Included};
        // The standard library panics on these, and the bounds may come from a client.
        let inverted = match (range.start_bound(), range.end_bound()) {
            (Excluded(start), Excluded(end)) => start >= end,
            (Included(start) | Excluded(start), Included(end) | Excluded(end)) => start > end,
            _ => false,
        };
        (!inverted).then(|| self.entries.range(range)).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_frees_all_but_the_reserved_room() {
        let mut map = Map::default();
        map.reserve(100);
        let reserved = map.entries.capacity();
        (0..5_000_u64).for_each(|key| map.insert(key, key));
        map.restore(None).unwrap();
        assert_eq!((map.entries.capacity(), map.undo.capacity()), (reserved, 0));
    }
}
