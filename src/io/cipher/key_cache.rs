//! The derived keys of recent senders, and the limit on derivations for forged datagrams.

use ring::aead::LessSafeKey;

use super::KeyName;
use crate::types::Nanos;

/// The slots in which one key may be stored.
const WAYS: usize = 4;
/// Derivations per millisecond whose datagram turns out to be forged. Each takes a few microseconds.
pub(super) const WASTED_MAX: u32 = 16;

/// A set-associative cache. An evicted key is derived again from its sender's next datagram.
pub(super) struct KeyCache {
    slots: Box<[Option<(KeyName, LessSafeKey)>]>,
    /// Keys stored so far. It picks the slot to evict.
    added: usize,
    window_end: Nanos,
    wasted: u32,
}

impl KeyCache {
    /// A cache for `keys` keys, rounded up to a power of two and to at least one set.
    pub(super) fn new(keys: usize) -> Self {
        let slots = (0..keys.max(WAYS).next_power_of_two()).map(|_| None).collect();
        Self { slots, added: 0, window_end: Nanos(0), wasted: 0 }
    }

    pub(super) fn clear(&mut self) {
        self.slots.fill_with(|| None);
    }

    #[inline]
    pub(super) fn get(&self, name: &KeyName) -> Option<&LessSafeKey> {
        let mut keys = self.slots[self.set_start(name)..][..WAYS].iter().flatten();
        keys.find(|(stored, _)| stored == name).map(|(_, key)| key)
    }

    /// Derives a key and returns whether it opens the datagram. Returns false without a derivation
    /// if too many were wasted in this millisecond.
    ///
    /// The key is stored either way, so that one captured envelope wastes only one derivation.
    #[cold]
    pub(super) fn add(
        &mut self,
        now: Nanos,
        name: KeyName,
        derive: impl FnOnce() -> LessSafeKey,
        open: impl FnOnce(&LessSafeKey) -> bool,
    ) -> bool {
        if now >= self.window_end {
            (self.window_end, self.wasted) = (now.plus(Nanos::MILLISECOND), 0);
        }
        if self.wasted >= WASTED_MAX {
            return false;
        }
        let (key, start) = (derive(), self.set_start(&name));
        let opens = open(&key);
        self.wasted += u32::from(!opens);
        self.added += 1;
        let set = &mut self.slots[start..][..WAYS];
        let way = set.iter().position(Option::is_none).unwrap_or(self.added % WAYS);
        set[way] = Some((name, key));
        opens
    }

    #[cfg(test)]
    pub(super) const fn derivations(&self) -> usize {
        self.added
    }

    /// The salt is random, so it needs no hashing.
    fn set_start(&self, name: &KeyName) -> usize {
        let hash = u128::from_le_bytes(name.salt) as usize ^ name.epoch as usize;
        hash.wrapping_mul(WAYS) & (self.slots.len() - 1)
    }
}
