//! The hash table of a [`Map`](super::Map). It grows and shrinks a part at a time.
//!
//! This is extendible hashing. A small table is one ordinary hash table. Once that has reached
//! [`Table::PART_BUCKETS`], it splits in two instead of doubling, by one more bit of the hash, and so
//! does each part later. A directory maps those bits to the parts.

use core::borrow::Borrow;
use core::hash::{BuildHasher, Hash};
use core::sync::atomic::{AtomicU64, Ordering};

use hashbrown::{HashTable, hash_table};

use super::cleared::Shed;
use super::key_hasher::KeyHasher;

/// The directory uses the hash from this bit on. A part uses its lowest bits and its highest seven.
const DIRECTORY_SHIFT: u32 = 24;
/// The bits of a hash below those of the directory.
const BUCKET_BITS: u64 = (1 << DIRECTORY_SHIFT) - 1;
/// The directory stops doubling at this many slots for each part. Only a `Hash` that gives many keys
/// the same value gets there, and no split could separate those.
const SLOTS_PER_PART_MAX: usize = 16;
/// A part with no more room than this is not worth shrinking.
const SHRINK_ABOVE: usize = 64;
/// The buckets that a `u16` can tell apart.
const RUN_BUCKETS: usize = 1 << u16::BITS;
/// The most entries that one round of a merge takes from one part.
const ROUND_ENTRIES: usize = 32;

#[derive(Clone)]
pub(super) struct Table<K, V> {
    hasher: KeyHasher,
    len: usize,
    /// All entries, until the first split.
    whole: HashTable<(K, V)>,
    /// Indexes of `parts`. It is empty until the first split, and then its length is `mask + 1`.
    directory: Vec<u32>,
    mask: usize,
    parts: Vec<Part<K, V>>,
    /// The room for entries that the service has asked for.
    reserved: usize,
    found: Found,
}

/// Where the last lookup found its key, or 0: the hash, with the bucket in its [`BUCKET_BITS`]. A
/// service often writes the entry that it has just read.
///
/// The key in that bucket is compared before use, so no change of the table needs to reset this. It is
/// atomic only so that a map stays `Sync`.
#[derive(Default)]
struct Found(AtomicU64);

impl Clone for Found {
    fn clone(&self) -> Self {
        Self::default()
    }
}

#[derive(Clone)]
struct Part<K, V> {
    entries: HashTable<(K, V)>,
    /// Its keys agree in this many bits of their slots.
    depth: u32,
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self {
            hasher: KeyHasher::default(),
            len: 0,
            whole: HashTable::new(),
            directory: Vec::new(),
            mask: 0,
            parts: Vec::new(),
            reserved: 0,
            found: Found::default(),
        }
    }
}

#[inline(always)]
fn slot_of(hash: u64) -> usize {
    (hash >> DIRECTORY_SHIFT) as usize
}

/// One closure serves all callers, because `hashbrown` compiles its growth again for each closure.
#[inline(always)]
fn rehash<K: Hash, V>(hasher: &KeyHasher) -> impl Fn(&(K, V)) -> u64 {
    move |(key, _)| hasher.hash_one(key)
}

/// Sorts keys and their places, with the lowest key last. A sort is much code, and all maps with one
/// type of key share this one.
#[inline(never)]
fn sort_descending<K: Ord>(keys: &mut [(K, usize)]) {
    keys.sort_unstable_by(|(one, _), (other, _)| other.cmp(one));
}

impl<K, V> Table<K, V> {
    /// The buckets of a full-sized part: at most 64 KiB, unless the entries are very large.
    const PART_BUCKETS: usize = match (64 * 1024) / (size_of::<(K, V)>() + 1) {
        ..64 => 64,
        2048.. => 2048,
        fit => 1 << fit.ilog2(),
    };
    /// The entries that such a part holds.
    const PART_ENTRIES: usize = Self::PART_BUCKETS / 8 * 7;

    /// Whether a search costs so much more than a comparison that every lookup should try [`Found`] first.
    const HAS_LONG_KEYS: bool = size_of::<K>() >= 32;

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    fn tables(&self) -> impl Iterator<Item = &HashTable<(K, V)>> {
        core::iter::once(&self.whole).chain(self.parts.iter().map(|part| &part.entries))
    }

    /// The order differs between nodes.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.tables().flatten().map(|(key, value)| (key, value))
    }

    #[inline(always)]
    fn part(&self, hash: u64) -> &HashTable<(K, V)> {
        match self.directory.get(slot_of(hash) & self.mask) {
            None => &self.whole,
            Some(&index) => &self.parts[index as usize].entries,
        }
    }

    /// Also returns the number of entries, which the caller keeps right.
    #[inline(always)]
    fn part_mut(&mut self, hash: u64) -> (&mut HashTable<(K, V)>, &mut usize) {
        match self.directory.get(slot_of(hash) & self.mask) {
            None => (&mut self.whole, &mut self.len),
            Some(&index) => (&mut self.parts[index as usize].entries, &mut self.len),
        }
    }
}

impl<K: Ord + Hash, V> Table<K, V> {
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn get_key_value<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        if Self::HAS_LONG_KEYS {
            if self.len == 0 {
                return None;
            } else if let Some((key, value)) = self.found_again(key) {
                return Some((key, value));
            }
        }
        self.find(key)
    }

    #[inline]
    fn find<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let hash = self.hasher.hash_one(key);
        let part = self.part(hash);
        let bucket = part.find_bucket_index(hash, |(stored, _)| stored.borrow() == key)?;
        let (key, value) = part.get_bucket(bucket)?;
        self.found.0.store(hash & !BUCKET_BITS | bucket as u64, Ordering::Relaxed);
        Some((key, value))
    }

    #[inline(always)]
    fn found_again<Q: Eq + ?Sized>(&self, key: &Q) -> Option<&(K, V)>
    where
        K: Borrow<Q>,
    {
        let found = self.found.0.load(Ordering::Relaxed);
        let entry = self.part(found).get_bucket((found & BUCKET_BITS) as usize)?;
        (entry.0.borrow() == key).then_some(entry)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        if Self::HAS_LONG_KEYS && self.found_again(key).is_some() {
            let found = *self.found.0.get_mut();
            let entry = self.part_mut(found).0.get_bucket_mut((found & BUCKET_BITS) as usize);
            return entry.map(|(_, value)| value);
        }
        let hash = self.hasher.hash_one(key);
        Some(&mut self.part_mut(hash).0.find_mut(hash, |(stored, _)| stored == key)?.1)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        let found = core::mem::take(self.found.0.get_mut());
        let bucket = (found & BUCKET_BITS) as usize;
        if found != 0 && self.part(found).get_bucket(bucket).is_some_and(|it| it.0 == key) {
            let entry = self.part_mut(found).0.get_bucket_mut(bucket);
            return Entry::Occupied(Occupied(entry.expect("the bucket has the key")));
        }
        self.search(key)
    }

    #[inline]
    fn search(&mut self, key: K) -> Entry<'_, K, V> {
        let (hasher, hash) = (self.hasher, self.hasher.hash_one(&key));
        let part = self.part(hash);
        if part.len() == part.capacity() {
            self.make_room(hash);
        }
        let (part, len) = self.part_mut(hash);
        match part.entry(hash, |(stored, _)| *stored == key, rehash(&hasher)) {
            hash_table::Entry::Occupied(entry) => Entry::Occupied(Occupied(entry.into_mut())),
            hash_table::Entry::Vacant(entry) => Entry::Vacant(Vacant { key, entry, len }),
        }
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        match self.entry(key) {
            Entry::Occupied(mut entry) => drop(entry.insert(value)),
            Entry::Vacant(entry) => entry.insert(value),
        }
    }

    #[inline]
    pub(super) fn remove_entry(&mut self, key: &K) -> Option<(K, V)> {
        let hash = self.hasher.hash_one(key);
        let (part, len) = self.part_mut(hash);
        let (removed, _) = part.find_entry(hash, |(stored, _)| stored == key).ok()?.remove();
        *len -= 1;
        if part.len() < part.capacity() / 8 && !self.parts.is_empty() {
            self.shrink(hash);
        }
        Some(removed)
    }

    #[cold]
    fn shrink(&mut self, hash: u64) {
        let (hasher, least) = (self.hasher, self.reserved.div_ceil(self.parts.len()));
        let (part, _) = self.part_mut(hash);
        if part.capacity() > SHRINK_ABOVE {
            part.shrink_to(least.max(2 * part.len()), rehash(&hasher));
        }
    }

    /// Splits the full part of `hash` if it would otherwise outgrow its size. A part that is less than
    /// half full has run out through removals, and tidies itself in place.
    #[cold]
    fn make_room(&mut self, hash: u64) {
        let part = self.part(hash);
        if part.num_buckets() >= Self::PART_BUCKETS && part.len() >= Self::PART_ENTRIES / 2 {
            self.split(slot_of(hash));
        }
    }

    fn split(&mut self, slot: usize) {
        if self.parts.is_empty() {
            self.parts.push(Part { entries: core::mem::take(&mut self.whole), depth: 0 });
            self.directory.push(0);
        }
        let index = self.directory[slot & self.mask] as usize;
        let (bit, added) = (1 << self.parts[index].depth, self.parts.len());
        if bit == self.directory.len() {
            if bit >= SLOTS_PER_PART_MAX * added {
                return;
            }
            self.directory.extend_from_within(..);
            self.mask = self.directory.len() - 1;
        }
        let Part { entries, depth } = &mut self.parts[index];
        // The part keeps its memory. What a restore allocated on another thread would stay unused
        // once it is freed.
        let (hasher, mut high) = (self.hasher, HashTable::with_capacity(entries.len()));
        for entry in entries.drain().collect::<Vec<_>>() {
            let hash = hasher.hash_one(&entry.0);
            let half = if slot_of(hash) & bit == 0 { &mut *entries } else { &mut high };
            half.insert_unique(hash, entry, rehash(&hasher));
        }
        *depth += 1;
        let high = Part { entries: high, depth: *depth };
        self.parts.push(high);
        for taken in self.directory.iter_mut().skip(slot & (bit - 1) | bit).step_by(2 * bit) {
            *taken = added as u32;
        }
    }

    pub(super) fn reserve(&mut self, additional: usize) {
        self.reserved = self.reserved.max(self.len.saturating_add(additional));
        self.expect(additional);
    }

    /// Makes room for `additional` more entries, which removals and a release may free again.
    #[inline(never)]
    pub(super) fn expect(&mut self, additional: usize) {
        let (hasher, wanted) = (self.hasher, self.len.saturating_add(additional));
        if self.parts.is_empty() && wanted <= Self::PART_ENTRIES {
            return self.whole.reserve(additional, rehash(&hasher));
        }
        // The margin is for parts that get more than their share.
        let count = wanted.div_ceil(Self::PART_ENTRIES / 8 * 7).next_power_of_two();
        for slot in 1..count {
            // The slot has a part of its own once its highest bit is in use.
            let index = self.directory.get(slot & self.mask);
            if index.is_none_or(|&index| self.parts[index as usize].depth <= slot.ilog2()) {
                self.split(slot);
            }
        }
        for Part { entries, depth } in &mut self.parts {
            let share = ((wanted >> *depth) / 7 * 8).min(Self::PART_ENTRIES);
            entries.reserve(share.saturating_sub(entries.len()), rehash(&hasher));
        }
    }

    /// Takes all entries away. The table keeps its secrets and its reservation, but no memory.
    pub(super) fn take(&mut self) -> Self {
        let empty = Self { hasher: self.hasher, reserved: self.reserved, ..Self::default() };
        core::mem::replace(self, empty)
    }

    /// Removes all entries, and frees all but the reserved room.
    pub(super) fn release(&mut self) {
        drop(self.take());
        self.reserve(self.reserved);
    }

    /// Iterates in key order. It sorts each part and merges them, which needs two bytes for each entry.
    ///
    /// It merges in rounds, each of which takes the entries up to one key from all parts and sorts them.
    /// A heap would wait for a cache miss in a different part for each entry.
    pub(super) fn merged(&self) -> impl Iterator<Item = (&K, &V)>
    where
        K: Clone,
    {
        let mut runs = Vec::new();
        for table in self.tables() {
            for base in (0..table.num_buckets()).step_by(RUN_BUCKETS) {
                runs.push(Run::new(table, base));
            }
        }
        let mut round = Vec::new();
        // It has copies of the keys, because references would point to thousands of different pages.
        let mut order = Vec::new();
        core::iter::from_fn(move || {
            if order.is_empty() {
                round.clear();
                let end = runs.iter().filter_map(|run| run.key_after(ROUND_ENTRIES)).min();
                for run in &mut runs {
                    while let Some(entry) = run.take_below(end) {
                        order.push((entry.0.clone(), round.len()));
                        round.push(entry);
                    }
                }
                sort_descending(&mut order);
            }
            let (key, value) = round[order.pop()?.1];
            Some((key, value))
        })
    }
}

/// The sorted entries of up to [`RUN_BUCKETS`] consecutive buckets, which is usually a whole part.
struct Run<'a, K, V> {
    table: &'a HashTable<(K, V)>,
    base: usize,
    /// Buckets, counted from `base`. That of the lowest key is the last.
    left: Vec<u16>,
}

impl<'a, K: Ord, V> Run<'a, K, V> {
    fn new(table: &'a HashTable<(K, V)>, base: usize) -> Self {
        let mut run = Self { table, base, left: Vec::new() };
        let mut keys = Vec::with_capacity(table.len().min(RUN_BUCKETS));
        for bucket in table.iter_buckets() {
            if let Some(Ok(offset)) = bucket.checked_sub(base).map(u16::try_from) {
                keys.push((&run.at(offset).0, usize::from(offset)));
            }
        }
        run.left = sorted_offsets(&mut keys);
        run
    }

    fn at(&self, offset: u16) -> &'a (K, V) {
        let entry = self.table.get_bucket(self.base + usize::from(offset));
        entry.expect("the table has listed the bucket")
    }

    /// The key that follows the `count` lowest ones.
    fn key_after(&self, count: usize) -> Option<&'a K> {
        self.left.iter().nth_back(count).map(|offset| &self.at(*offset).0)
    }

    /// Takes the lowest entry, unless its key is `end` or higher.
    fn take_below(&mut self, end: Option<&K>) -> Option<&'a (K, V)> {
        let entry = self.at(*self.left.last()?);
        end.is_none_or(|end| entry.0 < *end).then(|| {
            self.left.pop();
            entry
        })
    }
}

#[inline(never)]
fn sorted_offsets<K: Ord>(keys: &mut [(&K, usize)]) -> Vec<u16> {
    sort_descending(keys);
    keys.iter().map(|(_, offset)| *offset as u16).collect()
}

impl<K, V> Shed for Table<K, V> {
    fn shed(&mut self) -> bool {
        self.parts.pop();
        self.parts.is_empty()
    }
}

/// As the entry of a standard map.
pub(super) enum Entry<'a, K, V> {
    Occupied(Occupied<'a, K, V>),
    Vacant(Vacant<'a, K, V>),
}

pub(super) struct Occupied<'a, K, V>(&'a mut (K, V));

impl<'a, K, V> Occupied<'a, K, V> {
    pub(super) fn key(&self) -> &K {
        &self.0.0
    }
    pub(super) fn get(&self) -> &V {
        &self.0.1
    }
    pub(super) fn insert(&mut self, value: V) -> V {
        core::mem::replace(&mut self.0.1, value)
    }
    pub(super) fn into_mut(self) -> &'a mut V {
        &mut self.0.1
    }
}

pub(super) struct Vacant<'a, K, V> {
    key: K,
    entry: hash_table::VacantEntry<'a, (K, V)>,
    len: &'a mut usize,
}

impl<K, V> Vacant<'_, K, V> {
    #[inline]
    pub(super) fn insert(self, value: V) {
        *self.len += 1;
        self.entry.insert((self.key, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room<K, V>(table: &Table<K, V>) -> usize {
        table.tables().map(HashTable::capacity).sum()
    }

    #[test]
    fn removals_give_the_memory_back() {
        let mut table = Table::default();
        (0..50_000_u64).for_each(|key| table.insert(key, key));
        (100..50_000).for_each(|key| _ = table.remove_entry(&key));
        assert!(room(&table) < 5_000, "{}", room(&table));
        assert!(table.merged().map(|(key, _)| *key).eq(0..100));
    }

    #[test]
    fn growth_frees_no_part() {
        let places = |table: &Table<u64, u64>| -> Vec<usize> {
            // The address of a part's first bucket, whichever buckets are in use.
            let first = |part: &Part<_, _>| {
                let bucket = part.entries.iter_buckets().next().unwrap();
                let entry = core::ptr::from_ref(part.entries.get_bucket(bucket).unwrap());
                entry.addr() + bucket * size_of::<(u64, u64)>()
            };
            table.parts.iter().map(first).collect()
        };
        let mut table = Table::default();
        (0..10_000).for_each(|key| table.insert(key, key));
        let before = places(&table);
        (10_000..40_000).for_each(|key| table.insert(key, key));
        assert!(places(&table).len() > before.len() && places(&table).starts_with(&before));
    }

    #[test]
    fn reserved_room_is_enough_and_is_all_that_a_release_keeps() {
        for count in [100, 3_000, 20_000_u64] {
            let mut table = Table { hasher: KeyHasher::fixed(), ..Table::default() };
            table.reserve(count as usize);
            let reserved = room(&table);
            (0..count).for_each(|key| table.insert(key, key));
            assert_eq!(room(&table), reserved, "{count}");
            (count..3 * count).for_each(|key| table.insert(key, key));
            table.reserve(0);
            assert!(table.merged().map(|(key, _)| *key).eq(0..3 * count));
            table.reserved = count as usize;
            table.release();
            assert_eq!((table.len(), room(&table)), (0, reserved));
        }
    }

    #[test]
    fn part_with_more_buckets_than_one_run_is_merged_whole() {
        let mut table =
            Table { whole: HashTable::with_capacity(2 * RUN_BUCKETS), ..Table::default() };
        (0..1_000_u64).for_each(|key| table.insert(key, key));
        assert!(table.parts.is_empty());
        assert!(table.merged().map(|(key, _)| *key).eq(0..1_000));
    }

    #[test]
    fn keys_with_one_hash_do_not_blow_up_the_directory() {
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
        struct Same(u32);
        impl Hash for Same {
            fn hash<H: core::hash::Hasher>(&self, _: &mut H) {}
        }
        let mut table = Table::default();
        (0..1_000).for_each(|key| table.insert(Same(key), [0_u8; 1024]));
        assert!(table.directory.len() <= 256, "{}", table.directory.len());
        assert!(table.merged().map(|(key, _)| key.0).eq(0..1_000));
    }
}
