//! The price levels of one side, in the order of their prices.
//!
//! The best levels are a sorted array with the best one last. That is where a book is busy, so a change
//! there moves few entries. The levels of a deep book continue in full blocks. A change in one of those
//! moves entries within that block, and passes one entry on through each better block.

use std::collections::VecDeque;

/// The levels of a block. The array holds twice as many, which is the default limit.
const BLOCK: usize = if cfg!(test) { 32 } else { 2048 };

/// A level's place on its side: the greater the key, the better the price.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Rung {
    pub(super) key: u64,
    pub(super) level: u32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Ladder {
    /// It is empty only if no block is in use.
    best: Vec<Rung>,
    /// The first `used` are full, and the others empty. The worst level comes first.
    blocks: Vec<VecDeque<Rung>>,
    used: usize,
}

impl Ladder {
    pub(super) fn new(levels: usize) -> Self {
        let mut ladder = Self::default();
        ladder.reserve(levels);
        ladder
    }

    /// Allocates room for `levels` in all, which is no less than the room so far.
    pub(super) fn reserve(&mut self, levels: usize) {
        self.best.reserve_exact(levels.min(2 * BLOCK + 1) - self.best.len());
        if levels > 2 * BLOCK {
            self.blocks.resize_with(levels / BLOCK, VecDeque::new);
        }
        for block in &mut self.blocks {
            block.reserve_exact(BLOCK - block.len());
        }
    }

    pub(super) fn clear(&mut self) {
        self.best.clear();
        self.blocks.iter_mut().for_each(VecDeque::clear);
        self.used = 0;
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.used * BLOCK + self.best.len()
    }

    #[inline]
    pub(super) fn best(&self) -> Option<&Rung> {
        self.best.last()
    }

    /// Iterates from the best level to the worst.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Rung> {
        (0..self.len()).rev().map(|at| match at.checked_sub(self.used * BLOCK) {
            Some(at) => &self.best[at],
            None => &self.blocks[at / BLOCK][at % BLOCK],
        })
    }

    /// Returns the place of `key`, counted from the worst level, and its level if it has one.
    #[inline]
    pub(super) fn find(&self, key: u64) -> (usize, Option<u32>) {
        let level = |rung: Option<&Rung>| rung.filter(|it| it.key == key).map(|it| it.level);
        let at = self.best.partition_point(|rung| rung.key < key);
        if at == 0 {
            let used = &self.blocks[..self.used];
            let index = used.partition_point(|block| block[BLOCK - 1].key < key);
            if let Some(block) = used.get(index) {
                let at = block.partition_point(|rung| rung.key < key);
                return (index * BLOCK + at, level(block.get(at)));
            }
        }
        (self.used * BLOCK + at, level(self.best.get(at)))
    }

    /// Inserts a level at the place that [`Ladder::find`] has returned for its key.
    #[inline]
    pub(super) fn insert(&mut self, at: usize, rung: Rung) {
        let (at, rung) = match at.checked_sub(self.used * BLOCK) {
            Some(at) => (at, rung),
            None => (0, self.insert_deep(at, rung)),
        };
        moved(self.best.len() - at);
        self.best.insert(at, rung);
        if self.best.len() > 2 * BLOCK {
            self.spill();
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, at: usize) {
        let at = at.checked_sub(self.used * BLOCK).unwrap_or_else(|| {
            self.remove_deep(at);
            0
        });
        moved(self.best.len() - at);
        self.best.remove(at);
        if self.best.is_empty() && self.used > 0 {
            self.refill();
        }
    }

    /// Returns the best level of the blocks, for which they have no room left.
    #[cold]
    fn insert_deep(&mut self, at: usize, mut rung: Rung) -> Rung {
        let mut place = at % BLOCK;
        for block in &mut self.blocks[at / BLOCK..self.used] {
            let last = block.pop_back().expect("a block in use is full");
            moved(1 + place);
            block.insert(core::mem::take(&mut place), core::mem::replace(&mut rung, last));
        }
        rung
    }

    /// Fills the gap with a copy of the first entry of the array.
    #[cold]
    fn remove_deep(&mut self, at: usize) {
        let mut rung = self.best[0];
        for index in (at / BLOCK..self.used).rev() {
            let (block, place) = (&mut self.blocks[index], at.saturating_sub(index * BLOCK));
            let removed = block.remove(place).expect("a block in use is full");
            moved(1 + place);
            block.push_back(core::mem::replace(&mut rung, removed));
        }
    }

    #[cold]
    fn spill(&mut self) {
        moved(self.best.len());
        self.blocks[self.used].extend(self.best.drain(..BLOCK));
        self.used += 1;
    }

    #[cold]
    fn refill(&mut self) {
        moved(BLOCK);
        self.used -= 1;
        self.best.extend(self.blocks[self.used].drain(..));
    }
}

#[inline]
#[cfg_attr(not(test), allow(unused_variables))]
fn moved(entries: usize) {
    #[cfg(test)]
    crate::service::work::add(entries);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::service::work;
    use quorate_base::prng::Prng;

    #[test]
    fn deep_ladder_stays_sorted_in_its_own_memory_and_moves_few_entries() {
        const LEVELS: usize = 2000;
        let room = |ladder: &Ladder| {
            ladder.best.capacity() + ladder.blocks.iter().map(VecDeque::capacity).sum::<usize>()
        };
        let (mut ladder, mut model) = (Ladder::new(LEVELS), BTreeMap::new());
        let (before, mut random) = (room(&ladder), Prng::new(1));
        let keys = 0..LEVELS as u64;
        // Each key is added if it is missing, and removed otherwise.
        let ordered = keys.clone().rev().chain(keys.clone()).chain(keys.clone()).chain(keys.rev());
        let scattered = (0..20_000).map(|_| random.below(LEVELS as u64));
        for (level, key) in (0..).zip(ordered.chain(scattered)) {
            let (at, found) = ladder.find(key);
            assert_eq!(found, model.remove(&key));
            let work = work::of(|| match found {
                Some(_) => ladder.remove(at),
                None => ladder.insert(at, Rung { key, level }),
            });
            assert!(work < 300, "{work} entries moved among {}", ladder.len());
            model.extend(found.is_none().then_some((key, level)));
            assert_eq!(ladder.best().map(|rung| &rung.key), model.keys().next_back());
            if level % 100 == 0 {
                assert!(ladder.iter().map(|rung| (&rung.key, &rung.level)).eq(model.iter().rev()));
            }
        }
        assert_eq!(room(&ladder), before);
    }
}
