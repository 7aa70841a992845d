//! 64-bit hashes of replicated state that are the same on every node and in every build.

/// Digits of the golden ratio and of the square root of two, made odd: no structure of their own.
const FOLD_A: u64 = 0x9E37_79B9_7F4A_7C15;
const FOLD_B: u64 = 0x6A09_E667_F3BC_C909;

/// Multiplies to 128 bits and folds the halves: every bit of the words reaches every bit of the result.
#[must_use]
pub const fn mix(left: u64, right: u64) -> u64 {
    let product = (left ^ FOLD_A) as u128 * (right ^ FOLD_B) as u128;
    (product as u64) ^ ((product >> 64) as u64)
}

/// Computes a 64-bit hash that is the same on every node and in every build.
///
/// To maintain [`Service::state_hash`](super::Service::state_hash) incrementally, add the hash of
/// each item that is inserted and subtract that of each item that is removed, with wrapping
/// arithmetic. The hash detects accidents and bugs. It is not cryptographic: chosen input can make
/// two states collide.
///
/// ```
/// use quorate::service::hash::Fingerprint;
/// let digest = Fingerprint::new(1).word(7).bytes(b"seven").finish();
/// assert_ne!(digest, Fingerprint::new(1).word(7).bytes(b"seve").word(u64::from(b'n')).finish());
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Starts a hash. Use a different `domain` for each kind of item, so that equal fields of
    /// different kinds hash differently.
    #[must_use]
    pub const fn new(domain: u64) -> Self {
        Self(mix(domain, 0))
    }
    /// Adds a 64-bit value.
    #[must_use]
    pub const fn word(self, word: u64) -> Self {
        Self(mix(self.0 ^ word, FOLD_A.rotate_left(32)))
    }
    /// Adds two values at the cost of one.
    #[must_use]
    pub const fn pair(self, first: u64, second: u64) -> Self {
        Self(mix(self.0 ^ first, second))
    }
    /// Adds a byte string and its length.
    #[must_use]
    #[inline]
    pub fn bytes(self, bytes: &[u8]) -> Self {
        let mut state = self.word(bytes.len() as u64);
        let (pairs, rest) = bytes.as_chunks::<16>();
        for pair in pairs {
            let (first, second) = words_of(pair);
            state = state.pair(first, second);
        }
        if !rest.is_empty() {
            state = match rest.split_first_chunk() {
                Some((first, second)) => {
                    state.pair(u64::from_le_bytes(*first), last_bytes(bytes, second.len()))
                }
                None => state.pair(last_bytes(bytes, rest.len()), 0),
            };
        }
        state
    }
    /// Like [`Fingerprint::bytes`], with another value. Four independent lanes make it faster on long input.
    #[inline(never)]
    pub(crate) fn long_bytes(self, bytes: &[u8]) -> Self {
        let (blocks, rest) = bytes.as_chunks::<64>();
        let mut lanes = [0, 1, 2, 3].map(|lane| self.pair(lane, bytes.len() as u64));
        for block in blocks {
            for (lane, pair) in lanes.iter_mut().zip(block.as_chunks().0) {
                let (first, second) = words_of(pair);
                *lane = lane.pair(first, second);
            }
        }
        lanes.iter().fold(self, |all, lane| all.word(lane.0)).bytes(rest)
    }
    /// Returns the hash.
    #[must_use]
    pub const fn finish(self) -> u64 {
        mix(self.0, self.0.rotate_left(29))
    }
}

/// The last `count` bytes, fewer than 8, as a little-endian word, without a copy through memory.
#[inline]
fn last_bytes(bytes: &[u8], count: usize) -> u64 {
    if let Some(last) = bytes.last_chunk() {
        // In two steps, because a shift by 64 overflows.
        return u64::from_le_bytes(*last) >> 8 >> (56 - 8 * count);
    }
    bytes.iter().rev().take(count).fold(0, |word, &byte| word << 8 | u64::from(byte))
}

#[inline]
fn words_of(pair: &[u8; 16]) -> (u64, u64) {
    let word = u128::from_le_bytes(*pair);
    (word as u64, (word >> 64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bit_of_the_input_moves_about_half_of_the_digest() {
        let base = [0x5Au8; 40];
        let digest = Fingerprint::new(3).bytes(&base).finish();
        for bit in 0..base.len() * 8 {
            let mut changed = base;
            changed[bit / 8] ^= 1 << (bit % 8);
            let moved = (Fingerprint::new(3).bytes(&changed).finish() ^ digest).count_ones();
            assert!((12..=52).contains(&moved), "bit {bit} moves {moved} bits");
        }
    }

    #[test]
    fn long_hash_covers_every_byte_and_its_place() {
        let mut digests: Vec<_> = (0..300)
            .map(|at| {
                let mut bytes = [0; 300];
                bytes[at] = 1;
                Fingerprint::new(0).long_bytes(&bytes).finish()
            })
            .collect();
        digests.sort_unstable();
        digests.dedup();
        assert_eq!(digests.len(), 300);
    }

    #[test]
    fn length_and_domain_count() {
        let zeros = [0; 33];
        let mut seen: Vec<u64> =
            (0..=33).map(|n| Fingerprint::new(0).bytes(&zeros[..n]).finish()).collect();
        seen.push(Fingerprint::new(1).bytes(&zeros).finish());
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), 35);
    }

    #[test]
    fn bytes_are_hashed_in_pairs_of_words_padded_with_zeros() {
        for length in 0..50_u8 {
            let mut bytes: Vec<u8> = (1..=length).collect();
            let found = Fingerprint::new(1).bytes(&bytes);
            bytes.resize(bytes.len().next_multiple_of(16), 0);
            let pairs = bytes.as_chunks().0.iter().map(words_of);
            let start = Fingerprint::new(1).word(length.into());
            assert_eq!(found, pairs.fold(start, |hash, (a, b)| hash.pair(a, b)), "{length}");
        }
    }

    /// The fingerprint is part of what nodes of different builds compare: its values are fixed.
    #[test]
    fn values_are_fixed() {
        assert_eq!(Fingerprint::new(0).finish(), 0x06A0_137A_4E0B_4372);
        let named = Fingerprint::new(1).word(2).bytes(b"quorate");
        assert_eq!(named.finish(), 0xDD32_9373_429E_9CF7);
    }
}
