//! Places the keys of a [`Map`](super::Map) in its table. No result depends on these hashes.
//!
//! The standard hasher costs more than all the rest of a typical command. This one needs one
//! multiplication for each word of a key. Each map has its own random secrets, so clients cannot
//! prepare colliding keys in advance.

use core::hash::{BuildHasher, Hasher};
use std::collections::hash_map::RandomState;

use crate::service::hash::mix;

/// The hasher, and the initial state that each key starts from.
#[derive(Clone, Copy)]
pub(super) struct KeyHasher {
    state: u64,
    factor: u64,
}

impl Default for KeyHasher {
    fn default() -> Self {
        let random = RandomState::new();
        Self { state: random.hash_one(0_u8), factor: random.hash_one(1_u8) }
    }
}

#[cfg(test)]
impl KeyHasher {
    pub(super) fn fixed() -> Self {
        Self { state: mix(1, 1), factor: mix(1, 2) }
    }
}

impl BuildHasher for KeyHasher {
    type Hasher = Self;

    #[inline]
    fn build_hasher(&self) -> Self {
        *self
    }
}

impl Hasher for KeyHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        // The leading 1 tells the lengths apart.
        self.write_u64(rest.iter().fold(1, |word, &byte| word << 8 | u64::from(byte)));
    }
    #[inline]
    fn write_u8(&mut self, value: u8) {
        self.write_u64(value.into());
    }
    #[inline]
    fn write_u16(&mut self, value: u16) {
        self.write_u64(value.into());
    }
    #[inline]
    fn write_u32(&mut self, value: u32) {
        self.write_u64(value.into());
    }
    #[inline]
    fn write_u64(&mut self, value: u64) {
        self.state = mix(self.state ^ value, self.factor);
    }
    #[inline]
    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }
    /// A fixed factor spreads consecutive keys also where the random one happens to be poor.
    #[inline]
    fn finish(&self) -> u64 {
        mix(self.state, 0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Random hashes would fill about 2,590 of the 4,096 buckets.
    fn assert_spread<K: core::hash::Hash>(key: impl Fn(u64) -> K) {
        for seed in 0..8 {
            let hasher = KeyHasher { state: mix(seed, 1), factor: mix(seed, 2) };
            let buckets: BTreeSet<_> = (0..4096).map(|n| hasher.hash_one(key(n)) % 4096).collect();
            assert!(buckets.len() > 2400, "{} buckets with seed {seed}", buckets.len());
        }
    }

    #[test]
    fn regular_keys_spread_over_the_table() {
        assert_spread(|n| n);
        assert_spread(|n| n << 40);
        assert_spread(|n| ((n / 64) as u32, (n % 64) as u8));
        assert_spread(|n| format!("order-{n}"));
        assert_spread(|n| "\0".repeat(n as usize / 64) + &"a".repeat(n as usize % 64));
    }

    #[test]
    fn each_map_has_its_own_secrets() {
        let [first, second] = [(); 2].map(|()| KeyHasher::default());
        assert_ne!((first.state, first.factor), (second.state, second.factor));
    }
}
