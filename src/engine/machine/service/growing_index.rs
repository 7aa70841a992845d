//! A map from 64-bit keys to 32-bit values that grows by one bucket at a time, within reserved memory.
//!
//! An [`Index`](super::index::Index) touches all its memory at the start. This one suits a limit that most
//! services never come near. It uses linear hashing: each bucket is a chain of nodes, and an insertion
//! splits at most one bucket. The buckets take their turns in order.

use super::hash::mix;

/// The end of a chain.
const NONE: u32 = u32::MAX;

#[derive(Clone, Debug)]
pub(crate) struct GrowingIndex {
    /// The first node of each chain. There is at least one bucket, and at least one for each node.
    buckets: Vec<u32>,
    nodes: Vec<Node>,
    /// The chain of the nodes whose keys were removed.
    vacant: u32,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    key: u64,
    value: u32,
    next: u32,
}

impl GrowingIndex {
    pub(crate) fn new() -> Self {
        Self { buckets: vec![NONE], nodes: Vec::new(), vacant: NONE }
    }

    /// Reserves untouched memory for `keys` in all. Up to that many, no other method allocates.
    pub(crate) fn reserve(&mut self, keys: usize) {
        self.buckets.reserve_exact(keys.saturating_sub(self.buckets.len()));
        self.nodes.reserve_exact(keys.saturating_sub(self.nodes.len()));
    }

    pub(crate) fn get(&self, key: u64) -> Option<u32> {
        self.find(key).map(|(_, at)| self.nodes[at].value)
    }

    pub(crate) fn set(&mut self, key: u64, value: u32) {
        if let Some((_, at)) = self.find(key) {
            self.nodes[at].value = value;
            return;
        }
        let (at, node) = (self.vacant, Node { key, value, next: NONE });
        if let Some(vacant) = self.nodes.get_mut(at as usize) {
            self.vacant = core::mem::replace(vacant, node).next;
            return self.link(at);
        }
        self.nodes.push(node);
        self.link(self.nodes.len() as u32 - 1);
        if self.nodes.len() > self.buckets.len() {
            self.split();
        }
    }

    pub(crate) fn remove(&mut self, key: u64) -> Option<u32> {
        let (before, at) = self.find(key)?;
        let Node { value, next, .. } = self.nodes[at];
        if let Some(before) = self.nodes.get_mut(before as usize) {
            before.next = next;
        } else {
            let bucket = self.bucket(key);
            self.buckets[bucket] = next;
        }
        self.nodes[at].next = core::mem::replace(&mut self.vacant, at as u32);
        Some(value)
    }

    /// Removes all keys, in constant time.
    pub(crate) fn clear(&mut self) {
        self.nodes.clear();
        self.buckets.truncate(1);
        (self.buckets[0], self.vacant) = (NONE, NONE);
    }

    /// A bucket that has had its turn uses one more bit of the hash than the others.
    #[inline]
    fn bucket(&self, key: u64) -> usize {
        #[cfg(test)]
        super::work::add(1);
        let span = self.buckets.len().next_power_of_two();
        let bucket = mix(mix(key, 0), 0) as usize & (span - 1);
        if bucket < self.buckets.len() { bucket } else { bucket - span / 2 }
    }

    /// The node before that of `key`, which may be [`NONE`], and the node of `key`.
    #[inline]
    fn find(&self, key: u64) -> Option<(u32, usize)> {
        let (mut before, mut at) = (NONE, self.buckets[self.bucket(key)]);
        loop {
            let node = self.nodes.get(at as usize)?;
            if node.key == key {
                return Some((before, at as usize));
            }
            (before, at) = (at, node.next);
            #[cfg(test)]
            super::work::add(1);
        }
    }

    fn link(&mut self, at: u32) {
        let bucket = self.bucket(self.nodes[at as usize].key);
        self.nodes[at as usize].next = core::mem::replace(&mut self.buckets[bucket], at);
    }

    /// Adds a bucket, which takes about half of the nodes of the bucket whose turn it is.
    fn split(&mut self) {
        let added = self.buckets.len();
        self.buckets.push(NONE);
        let mut at = core::mem::replace(&mut self.buckets[added - (1 << added.ilog2())], NONE);
        while let Some(&Node { next, .. }) = self.nodes.get(at as usize) {
            self.link(at);
            at = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::service::work;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn behaves_like_a_map(steps in prop::collection::vec((0..200_u64, 0..100_u32), 0..600)) {
            let (mut index, mut model) = (GrowingIndex::new(), BTreeMap::new());
            for (key, value) in steps {
                match value {
                    0 => {
                        index.clear();
                        model.clear();
                    }
                    1..35 => prop_assert_eq!(index.remove(key), model.remove(&key)),
                    _ => {
                        index.set(key, value);
                        model.insert(key, value);
                    }
                }
            }
            prop_assert!((0..200).all(|key| index.get(key) == model.get(&key).copied()));
        }
    }

    #[test]
    fn insertions_stay_short_and_within_the_reserved_memory() {
        const KEYS: u64 = 20_000;
        for step in [1, 3, 1000, 1 << 32] {
            let mut index = GrowingIndex::new();
            index.reserve(KEYS as usize);
            let room = (index.buckets.capacity(), index.nodes.capacity());
            for n in 0..2 * KEYS {
                index.remove(n.wrapping_sub(KEYS).wrapping_mul(step));
                let work = work::of(|| index.set(n * step, 0));
                assert!(work < 32, "{work} for key {n} with a step of {step}");
            }
            assert_eq!((index.buckets.capacity(), index.nodes.capacity()), room);
        }
    }
}
