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
use std::collections::{BTreeMap, BinaryHeap, btree_map};
use std::io::{self, Read, Write};

use super::cleared::{Cleared, trim};
use super::encoded::{Decoder, write_sequence};
use super::hasher::{Key, hash};
use super::planted::is_planted;
use super::repeats::{Repeats, is_large};
use super::review::{Pending, Review, Unstorable, check, is_plain};
use super::schema::{Shape, Types};
use super::state::{Replicated, Value};
use super::table::{self, Table};
use crate::service::level_scope::LevelScope;
use quorate_base::mutants::Mutant;

const DRIFT: &str = "a snapshot of a map that was changed through equal keys with different \
                     encodings, such as 1.5 and 1.50, needs a finalized upgrade (feature level 5); \
                     run `quorate upgrade finalize`, and then send any command. If a hand-written \
                     `Replicated` or a raw `Service` holds the map, the command must change that map";

/// A restore inserts this many entries in a row, so that their cache misses overlap.
const RESTORE_BATCH: usize = 256;

/// What the macro below needs of a [`BTreeMap`], under the names that a [`Table`] has.
trait LikeTable<K, V>: Sized {
    fn take(&mut self) -> Self;
    fn release(&mut self) {
        self.take();
    }
    fn merged(&self) -> btree_map::Iter<'_, K, V>;
}

impl<K, V> LikeTable<K, V> for BTreeMap<K, V> {
    fn take(&mut self) -> Self {
        core::mem::take(self)
    }
    fn merged(&self) -> btree_map::Iter<'_, K, V> {
        self.iter()
    }
}

trait Load {
    /// Fills an empty store from a snapshot. The count alone must not decide how much is allocated.
    fn load(&mut self, count: usize, decoder: &mut Decoder<'_>) -> io::Result<()>;
}

impl<K: Value + Ord + Hash, V: Value> Load for Table<K, V> {
    fn load(&mut self, count: usize, decoder: &mut Decoder<'_>) -> io::Result<()> {
        let mut batch = Vec::new();
        let mut room = 0;
        for read in 1..=count {
            batch.push(decoder.take::<(K, V)>()?);
            if batch.len() < RESTORE_BATCH && read < count {
                continue;
            }
            if read > room {
                room = count.min(read.saturating_mul(32));
                self.expect(room - self.len());
            }
            for (key, value) in batch.drain(..) {
                self.insert(key, value);
            }
        }
        Ok(())
    }
}

impl<K: Value + Ord, V: Value> Load for BTreeMap<K, V> {
    /// A tree that is built at once has full nodes. Together with the list, it takes about as much
    /// memory as the half-full nodes that single insertions leave.
    fn load(&mut self, count: usize, decoder: &mut Decoder<'_>) -> io::Result<()> {
        let mut entries = Vec::new();
        for _ in 0..count {
            entries.push(decoder.take::<(K, V)>()?);
        }
        if is_planted(Mutant::RestoreDropsLastKey) {
            entries.pop();
        }
        if entries.is_sorted_by(|one, next| one.0 < next.0) {
            *self = Self::from_iter(entries);
        } else {
            // This build orders the keys differently. Of two equal keys, the first must stay.
            self.extend(entries);
        }
        Ok(())
    }
}

/// Returns whether two equal keys have different encodings.
#[inline]
fn differ<K: Value>(given: &K, stored: &K) -> bool {
    !is_plain::<K>() && hash(given) != hash(stored)
}

/// The hash of an entry. A command often changes a large one several times in a row.
#[cfg_attr(not(debug_assertions), inline(always))]
fn hash_now<K: Value + Eq, V: Value>(
    undo: &[(K, Option<V>)],
    last: u64,
    key: &K,
    value: &V,
) -> u64 {
    let is_last = size_of::<V>() > 16 && undo.last().is_some_and(|(changed, _)| changed == key);
    if is_last { last } else { hash(&(Key(key), value)) }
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
            /// Its unhashed entries are missing from `hash`.
            repeats: Repeats<K>,
            /// The hash that the last change gave its entry, unless it removed that.
            last_hash: u64,
            /// Ending the transaction may have something to do. Most maps of a state have not.
            is_touched: bool,
            hash: u64,
            kept_hash: u64,
            drift: u64,
            kept_drift: u64,
            pending: Pending,
            cleared: Cleared<$store<K, V>>,
        }

        impl<K, V> Default for $name<K, V> {
            fn default() -> Self {
                Self {
                    entries: $store::default(),
                    undo: Vec::new(),
                    repeats: Repeats::default(),
                    last_hash: 0,
                    is_touched: false,
                    hash: 0,
                    kept_hash: 0,
                    drift: 0,
                    kept_drift: 0,
                    pending: Pending::default(),
                    cleared: Cleared::default(),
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
                self.entries.get_key_value(key).map(|(_, value)| value)
            }

            /// Returns whether the map has `key`.
            pub fn contains_key<Q: $($key)+ + ?Sized>(&self, key: &Q) -> bool where K: Borrow<Q> {
                self.entries.get_key_value(key).is_some()
            }

            /// Inserts an entry, or replaces its value. An existing entry keeps its key, which
            /// matters if equal keys differ in their form, as the decimals `1.5` and `1.50` do.
            pub fn insert(&mut self, key: K, value: V) {
                if let Some(old) = self.changed_again(&key) {
                    *old = value;
                    return;
                }
                let old = match self.entries.entry(key.clone()) {
                    $module::Entry::Vacant(entry) => {
                        self.last_hash = self.pending.hash(&(Key(&key), &value));
                        self.hash = self.hash.wrapping_add(self.last_hash);
                        entry.insert(value);
                        None
                    }
                    $module::Entry::Occupied(mut entry) => {
                        let (stored, old) = (entry.key(), entry.get());
                        let before = hash_now(&self.undo, self.last_hash, stored, old);
                        self.last_hash = self.pending.hash(&(Key(stored), &value));
                        self.hash = self.hash.wrapping_sub(before).wrapping_add(self.last_hash);
                        if differ(&key, stored) {
                            self.drift = self.drift.wrapping_sub(excess(&key, stored, old));
                            self.drift = self.drift.wrapping_add(excess(&key, stored, &value));
                        }
                        Some(entry.insert(value))
                    }
                };
                self.undo.push((key, old));
                self.end_change();
            }

            /// Removes an entry, and returns its value.
            pub fn remove(&mut self, key: &K) -> Option<V> {
                if is_large::<V>() && self.repeats.unmark(key) {
                    self.add_hash(key);
                }
                let (key, old) = self.entries.remove_entry(key)?;
                let removed = hash_now(&self.undo, self.last_hash, &key, &old);
                self.hash = self.hash.wrapping_sub(removed);
                self.undo.push((key, Some(old.clone())));
                self.end_change();
                Some(old)
            }

            /// Changes the value of `key` in place. Returns the result of `change`, or `None` if
            /// the map lacks the key. For a `&str`, use [`update_by`](Self::update_by).
            #[inline]
            pub fn update<R>(&mut self, key: &K, change: impl FnOnce(&mut V) -> R) -> Option<R> {
                if let Some(value) = self.changed_again(key) {
                    return Some(change(value));
                }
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
                let before = hash_now(&self.undo, self.last_hash, stored, value);
                if other_form.is_some() {
                    self.drift = self.drift.wrapping_sub(excess(key, stored, &*value));
                }
                self.undo.push((key.clone(), Some(value.clone())));
                let result = change(value);
                self.last_hash = self.pending.hash(&(Key(stored), &*value));
                self.hash = self.hash.wrapping_sub(before).wrapping_add(self.last_hash);
                if other_form.is_some() {
                    self.drift = self.drift.wrapping_add(excess(key, stored, &*value));
                }
                self.end_change();
                Some(result)
            }

            /// As [`update`](Self::update), with a borrowed form of the key, such as a `&str`.
            pub fn update_by<Q: $($key)+ + ?Sized, R>(
                &mut self,
                key: &Q,
                change: impl FnOnce(&mut V) -> R,
            ) -> Option<R> where K: Borrow<Q> {
                let key = self.entries.get_key_value(key)?.0.clone();
                self.update(&key, change)
            }

            /// As [`remove`](Self::remove), with a borrowed form of the key, such as a `&str`.
            pub fn remove_by<Q: $($key)+ + ?Sized>(&mut self, key: &Q) -> Option<V>
            where K: Borrow<Q> {
                let key = self.entries.get_key_value(key)?.0.clone();
                self.remove(&key)
            }

            /// The value of `key`, if it is large and this transaction has saved it already.
            #[cfg_attr(not(debug_assertions), inline(always))]
            fn changed_again(&mut self, key: &K) -> Option<&mut V> {
                if is_large::<V>() && !self.undo.is_empty() { self.unhash(key) } else { None }
            }

            #[inline(never)]
            fn unhash(&mut self, key: &K) -> Option<&mut V> {
                let (stored, value) = self.entries.get_key_value(key)?;
                let place = self.repeats.place(&self.undo, key)?;
                if differ(key, stored) {
                    // The drift depends on each single change.
                    if self.repeats.unmark(key) {
                        self.add_hash(key);
                    }
                    return None;
                }
                if self.repeats.mark(key) {
                    let before = hash_now(&self.undo, self.last_hash, stored, value);
                    self.hash = self.hash.wrapping_sub(before);
                    self.pending.reopen(place);
                }
                self.end_change();
                self.entries.get_mut(key)
            }

            /// Adds an entry that was unhashed to the map's hash.
            fn add_hash(&mut self, key: &K) {
                let Some(entry) = self.entries.get_key_value(key) else { return };
                let hash = self.pending.hash(&entry);
                self.hash = self.hash.wrapping_add(hash);
                if self.undo.last().is_some_and(|(changed, _)| changed == key) {
                    self.last_hash = hash;
                }
            }

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn hash_repeats(&mut self) {
                if is_large::<V>() && self.repeats.has_unhashed() {
                    while let Some(key) = self.repeats.pop() {
                        self.add_hash(&key);
                    }
                }
            }

            /// Ends a change. From feature level 5, the hash then covers only what is stored.
            #[inline]
            fn end_change(&mut self) {
                self.is_touched = true;
                if !is_plain::<K>() && self.drift != 0 && LevelScope::has_exact_hashes() {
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

            /// Returns the sum of `amount` over all entries. It visits each entry once, sorts nothing
            /// and does not allocate. The sum wraps around at the limits of an `i128`.
            ///
            /// The order of the visits is not defined, so `amount` must have no side effects.
            pub fn sum<N: Into<i128>>(&self, amount: impl Fn(&K, &V) -> N) -> i128 {
                let amounts = self.entries.iter().map(|(key, value)| amount(key, value).into());
                amounts.fold(0, i128::wrapping_add)
            }

            /// Returns the number of entries for which `matches` is true. It visits them as
            /// [`sum`](Self::sum) does.
            pub fn count(&self, matches: impl Fn(&K, &V) -> bool) -> usize {
                self.entries.iter().filter(|(key, value)| matches(key, value)).count()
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

            /// Removes all entries, in constant time. The following commands free their memory.
            pub fn clear(&mut self) {
                if !self.entries.is_empty() {
                    self.cleared.push(self.undo.len(), self.entries.take());
                }
                self.repeats.unmark_all();
                (self.hash, self.drift, self.is_touched) = (0, 0, true);
            }

            #[inline]
            fn commit(&mut self) {
                if is_large::<V>() {
                    self.hash_repeats();
                    self.repeats.forget_places();
                }
                self.cleared.keep(&mut self.undo);
                self.kept_hash = self.hash;
                if !is_plain::<K>() || !is_plain::<V>() {
                    self.kept_drift = self.drift;
                    self.pending.reset();
                }
                // A review may drop the drift without any change.
                self.is_touched = self.cleared.has_stores() || !is_plain::<K>() && self.drift != 0;
            }

            #[inline(never)]
            fn review(&mut self, review: Review<'_>) -> Result<(), Unstorable> {
                if !is_plain::<K>() && self.drift != 0 && review.is_enforced() {
                    self.drift = 0;
                }
                self.hash_repeats();
                let changes = self.pending.take::<K, V, _>(&self.undo, review);
                let mut entries = changes.iter().filter_map(|it| self.entries.get_key_value(&it.0));
                entries.try_for_each(|entry| check::<(K, V)>(&entry))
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
            #[cfg_attr(not(debug_assertions), inline(always))]
            fn keep(&mut self) {
                if self.is_touched {
                    self.commit();
                }
            }
            fn roll_back(&mut self) {
                loop {
                    while let Some(entries) = self.cleared.take_back(self.undo.len()) {
                        if !is_planted(Mutant::RollBackWithoutCleared) {
                            self.entries = entries;
                        }
                    }
                    match self.undo.pop() {
                        Some((key, Some(old))) => _ = self.entries.insert(key, old),
                        Some((key, None)) => _ = self.entries.remove_entry(&key),
                        None => break,
                    }
                }
                trim(&mut self.undo);
                if is_large::<V>() {
                    self.repeats.unmark_all();
                    self.repeats.forget_places();
                }
                (self.hash, self.drift) = (self.kept_hash, self.kept_drift);
                self.pending.reset();
            }
            #[cfg_attr(not(debug_assertions), inline(always))]
            fn review_changes(&mut self, review: Review<'_>) -> Result<(), Unstorable> {
                let is_due = self.is_touched && !(is_plain::<K>() && is_plain::<V>());
                if is_due { self.review(review) } else { Ok(()) }
            }
            fn is_empty(&self) -> bool {
                self.entries.is_empty()
            }
            fn state_hash(&self) -> u64 {
                let mut sum = self.hash;
                // A service may ask in the middle of a transaction.
                if is_large::<V>() && self.repeats.has_unhashed() {
                    let keys = self.repeats.unhashed();
                    let entries = keys.filter_map(|key| self.entries.get_key_value(key));
                    sum = entries.fold(sum, |sum, entry| sum.wrapping_add(hash(&entry)));
                }
                if is_plain::<K>() { sum } else { sum.wrapping_add(self.drift) }
            }
            fn state_shape(types: &mut Types, _: Option<&Self>) -> Shape {
                Shape::Map(types.stored::<K>().into(), types.stored::<V>().into())
            }
            fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
                if self.drift != 0 {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, DRIFT));
                }
                let entries = &self.entries;
                write_sequence(writer, &entries.len(), || entries.iter(), entries.merged())
            }
            fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()> {
                (self.undo, self.cleared) = (Vec::new(), Cleared::default());
                self.repeats = Repeats::default();
                self.entries.release();
                let read = reader.map_or(Ok(()), |reader| {
                    let mut decoder = Decoder::of::<Vec<(K, V)>>(reader)?;
                    let count = decoder.take()?;
                    self.entries.load(count, &mut decoder)?;
                    decoder.finish()
                });
                self.hash = 0;
                self.drift = 0;
                let entries = self.entries.iter();
                for entry in entries {
                    self.hash = self.hash.wrapping_add(hash(&entry));
                }
                self.commit();
                read
            }
        }
    };
}

map! {
    /// A hash map. It grows and shrinks in small steps, so no change takes long at any size.
    ///
    /// Iteration sorts all keys first, so that every node sees the same order. [`sum`](Map::sum),
    /// [`count`](Map::count) and [`page`](Map::page) do not sort, but still visit every entry. Use an
    /// [`OrderedMap`] to read a part of a large map.
    ///
    /// Keys are placed by a fast hash function with random secrets, which is not cryptographic. Only
    /// [`OrderedMap`] bounds the time of a lookup whatever keys the clients choose.
    Map, Table, table, Ord + Hash
}

map! {
    /// A map that is ordered by key.
    OrderedMap, BTreeMap, btree_map, Ord
}

impl<K: Value + Ord + Hash, V: Value> Map<K, V> {
    /// Allocates room for `additional` more entries, all at once. A map does not need this to grow
    /// without pauses.
    pub fn reserve(&mut self, additional: usize) {
        self.entries.reserve(additional);
    }

    /// Returns the first `limit` entries whose keys are above `after`, in key order. For the next page,
    /// pass the last key. It visits every entry once, and sorts only the page.
    #[must_use]
    pub fn page(&self, after: Option<&K>, limit: usize) -> Vec<(&K, &V)> {
        let mut lowest = BinaryHeap::new();
        for (key, _) in self.entries.iter().filter(|(key, _)| after < Some(*key)) {
            if lowest.len() < limit {
                lowest.push(key);
            } else if let Some(mut highest) = lowest.peek_mut().filter(|highest| key < **highest) {
                *highest = key;
            }
        }
        let keys = lowest.into_sorted_vec().into_iter();
        keys.filter_map(|key| self.entries.get_key_value(key)).collect()
    }

    /// Iterates without allocating. The order differs between nodes, so no result may depend on it.
    #[cfg(feature = "fix")]
    pub(crate) fn unordered(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter()
    }

    /// Iterates over the entries in key order. Each call sorts all of them, which takes about a second
    /// for a few million.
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

    /// Returns the first `limit` entries whose keys are above `after`, in key order. For the next page,
    /// pass the last key. It visits only the page.
    #[must_use]
    pub fn page(&self, after: Option<&K>, limit: usize) -> Vec<(&K, &V)> {
        use core::ops::Bound::{Excluded, Included, Unbounded};
        let bound = if is_planted(Mutant::PageRepeatsKey) { Included } else { Excluded };
        self.entries.range((after.map_or(Unbounded, bound), Unbounded)).take(limit).collect()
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
        (!inverted && !self.is_empty()).then(|| self.entries.range(range)).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_very_large_transaction_frees_its_undo_log() {
        for end in [Replicated::keep, Replicated::roll_back] {
            for (changes, is_freed) in [(1_000_u32, false), (40_000, true)] {
                let mut state = OrderedMap::default();
                (0..changes).for_each(|n| state.insert(n, ()));
                end(&mut state);
                assert_eq!(state.undo.capacity() == 0, is_freed, "{changes} changes");
            }
        }
    }
}
