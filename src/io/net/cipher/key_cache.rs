//! The derived keys of recent senders, and the limits on derivations.
//!
//! Someone without a key can replay captured envelopes. That must neither keep the receiver busy
//! deriving keys nor cut off a sender that it already hears. So a key in use is never evicted, and
//! the limits do not apply when a known sender moves to its next key.

use ring::aead::LessSafeKey;

use super::KeyName;
use quorate_base::types::Nanos;

/// The slots in which one sender's keys may be stored.
const WAYS: usize = 4;
/// Derivations per millisecond. Each takes about a microsecond.
pub(super) const DERIVED_MAX: u32 = 128;
/// How many of those may be for a datagram that turns out to be forged.
pub(super) const WASTED_MAX: u32 = 16;
/// The least length of a round, in nanoseconds. Members send at least twice a second.
const ROUND_NS: u64 = Nanos::SECOND;

struct Slot {
    name: KeyName,
    key: LessSafeKey,
    /// The first round in which the key may be evicted.
    kept_until: u64,
}

/// A set-associative cache. A key that finds no slot is derived again for each datagram.
pub(super) struct KeyCache {
    slots: Box<[Option<Slot>]>,
    /// A coarse clock that only misses advance, so that hits need not read the time.
    round: u64,
    round_end: Nanos,
    /// The end of the current millisecond, and the counts in it.
    window_end: Nanos,
    derived: u32,
    wasted: u32,
}

impl KeyCache {
    /// A cache for `keys` keys, rounded up to a power of two and to at least one set.
    pub(super) fn new(keys: usize) -> Self {
        let slots = (0..keys.max(WAYS).next_power_of_two()).map(|_| None).collect();
        Self { slots, round: 0, round_end: Nanos(0), window_end: Nanos(0), derived: 0, wasted: 0 }
    }

    pub(super) fn clear(&mut self) {
        self.slots.fill_with(|| None);
    }

    /// Returns whether the cached key opens the datagram; `None` if the key is not cached.
    #[inline]
    pub(super) fn open_cached(
        &mut self,
        name: &KeyName,
        open: impl FnOnce(&LessSafeKey) -> bool,
    ) -> Option<bool> {
        let start = self.set_start(name);
        let mut set = self.slots[start..][..WAYS].iter_mut().flatten();
        let slot = set.find(|slot| slot.name == *name)?;
        let opens = open(&slot.key);
        if opens {
            slot.kept_until = self.round + 2;
        }
        Some(opens)
    }

    /// Derives a key and returns whether it opens the datagram. Returns false without a derivation
    /// if a limit is reached. The caller has checked that a holder of the shared key chose `name`.
    #[cold]
    pub(super) fn open_new(
        &mut self,
        now: Nanos,
        name: KeyName,
        derive: impl FnOnce() -> LessSafeKey,
        open: impl FnOnce(&LessSafeKey) -> bool,
    ) -> bool {
        if now >= self.round_end {
            (self.round_end, self.round) = (now.plus(ROUND_NS), self.round + 1);
        }
        if now >= self.window_end {
            (self.window_end, self.derived, self.wasted) = (now.plus(Nanos::MILLISECOND), 0, 0);
        }
        let (start, round) = (self.set_start(&name), self.round);
        let set = &mut self.slots[start..][..WAYS];
        let epoch_at = |way: usize| {
            let stored = set[way].as_ref()?.name;
            ((stored.salt, stored.key_id) == (name.salt, name.key_id)).then_some(stored.epoch)
        };
        let own = || (0..WAYS).filter_map(|way| Some((epoch_at(way)?, way)));
        let is_successor = own().max().is_some_and(|(newest, _)| newest < name.epoch);
        if !is_successor && (self.derived >= DERIVED_MAX || self.wasted >= WASTED_MAX) {
            return false;
        }
        let is_unused =
            |slot: &Option<Slot>| slot.as_ref().is_some_and(|it| it.kept_until <= round);
        let way = set.iter().position(Option::is_none).or_else(|| set.iter().position(is_unused));
        let way = way.or_else(|| own().min().filter(|_| is_successor).map(|(_, way)| way));
        let key = derive();
        let opens = open(&key);
        self.derived += 1;
        self.wasted += u32::from(!opens);
        if let Some(way) = way {
            let kept_until = if opens || is_successor { round + 2 } else { 0 };
            set[way] = Some(Slot { name, key, kept_until });
        }
        opens
    }

    /// In the current millisecond.
    #[cfg(test)]
    pub(super) const fn derivations(&self) -> u32 {
        self.derived
    }

    /// The salt is random, so it needs no hashing.
    fn set_start(&self, name: &KeyName) -> usize {
        (u128::from_le_bytes(name.salt) as usize).wrapping_mul(WAYS) & (self.slots.len() - 1)
    }
}
