//! Maps a session id to its channel: a fixed-size hash table with linear probing and a fixed hash.

/// Marks an empty slot. Session ids are log sequences, which start at 1.
const EMPTY: u64 = 0;

/// The table. Never allocates after construction; at most half full.
#[derive(Clone, Debug)]
pub(crate) struct SessionIndex {
    slots: Box<[(u64, u32)]>,
}

impl SessionIndex {
    /// Creates a table for up to `sessions` entries.
    pub(crate) fn new(sessions: usize) -> Self {
        let slots = (2 * sessions.max(1)).next_power_of_two();
        Self { slots: vec![(EMPTY, 0); slots].into_boxed_slice() }
    }
    #[inline]
    pub(crate) fn find(&self, session: u64) -> Option<u32> {
        let slot = self.slots[self.locate(session)];
        (slot.0 == session && session != EMPTY).then_some(slot.1)
    }
    /// The caller must stay within the capacity. An existing entry for `session` is replaced.
    pub(crate) fn insert(&mut self, session: u64, channel: u32) {
        assert!(session != EMPTY, "no session has number 0");
        let at = self.locate(session);
        self.slots[at] = (session, channel);
    }
    pub(crate) fn remove(&mut self, session: u64) {
        let mut free = self.locate(session);
        if self.slots[free].0 != session || session == EMPTY {
            return;
        }
        // Backward-shift deletion: move up each later entry whose probe path crosses the free slot.
        let mask = self.slots.len() - 1;
        let mut at = free;
        loop {
            at = (at + 1) & mask;
            let moving = self.slots[at];
            if moving.0 == EMPTY {
                break;
            }
            let home = self.home(moving.0);
            if (at.wrapping_sub(home) & mask) >= (at.wrapping_sub(free) & mask) {
                self.slots[free] = moving;
                free = at;
            }
        }
        self.slots[free] = (EMPTY, 0);
    }

    /// The slot that holds `session`, or the empty slot where it would go.
    #[inline]
    fn locate(&self, session: u64) -> usize {
        let mask = self.slots.len() - 1;
        let mut at = self.home(session);
        while self.slots[at].0 != session && self.slots[at].0 != EMPTY {
            at = (at + 1) & mask;
        }
        at
    }
    #[inline]
    fn home(&self, session: u64) -> usize {
        let mixed = session.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed >> 32) as usize & (self.slots.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn behaves_like_a_map(acts in prop::collection::vec((0_u64..60, any::<bool>()), 1..300)) {
            let mut index = SessionIndex::new(32);
            let mut model = BTreeMap::new();
            for (number, (session, insert)) in acts.into_iter().enumerate() {
                if insert && session > 0 && (model.len() < 32 || model.contains_key(&session)) {
                    index.insert(session, number as u32);
                    model.insert(session, number as u32);
                } else {
                    index.remove(session);
                    model.remove(&session);
                }
                for session in 0..60 {
                    prop_assert_eq!(index.find(session), model.get(&session).copied());
                }
            }
        }
    }
}
