//! Stores the unfinished events in the order of their numbers, and never moves one.
//!
//! The slots form a linked list. Events finish in any order, so a reader may ask for the successor of
//! a number that is gone. A crit-bit tree finds it: each branch divides its numbers at the highest bit
//! in which they differ. Such a tree needs no balancing, and is at most 64 levels deep.

use super::Slot;

/// The end of a list, or an empty tree.
const NONE: u32 = u32::MAX;
/// Marks a child that is an index into the leaves, and not into the branches.
const LEAF: u32 = 1 << 31;

#[derive(Clone, Copy, Debug)]
struct Leaf {
    previous: u32,
    /// In a vacant leaf, the next vacant one.
    next: u32,
    slot: Slot,
}

#[derive(Clone, Copy, Debug)]
struct Branch {
    /// The bits that its numbers share, followed by a one and zeros. Lower numbers are in the first child.
    split: u64,
    /// In a vacant branch, the first is the next vacant one.
    children: [u32; 2],
}

impl Branch {
    fn side(&self, number: u64) -> usize {
        #[cfg(test)]
        crate::service::work::add(1);
        usize::from(number >= self.split)
    }

    fn covers(&self, number: u64) -> bool {
        (number ^ self.split) >> self.split.trailing_zeros() <= 1
    }
}

#[derive(Debug)]
pub(super) struct Slots {
    leaves: Vec<Leaf>,
    branches: Vec<Branch>,
    root: u32,
    first: u32,
    last: u32,
    vacant_leaf: u32,
    vacant_branch: u32,
    count: usize,
}

impl Slots {
    /// Reserves untouched memory. Up to `room` events, no other method allocates.
    pub(super) fn new(room: usize) -> Self {
        Self {
            leaves: Vec::with_capacity(room),
            branches: Vec::with_capacity(room),
            root: NONE,
            first: NONE,
            last: NONE,
            vacant_leaf: NONE,
            vacant_branch: NONE,
            count: 0,
        }
    }

    pub(super) fn copy_with_room(&self, room: usize) -> Self {
        let Self { mut leaves, mut branches, .. } = Self::new(room);
        leaves.extend_from_slice(&self.leaves);
        branches.extend_from_slice(&self.branches);
        Self { leaves, branches, ..*self }
    }

    #[cfg(test)]
    pub(super) fn reserved(&self) -> [usize; 2] {
        [self.leaves.capacity(), self.branches.capacity()]
    }

    #[inline]
    pub(super) fn count(&self) -> usize {
        self.count
    }

    #[inline]
    fn slot(&self, at: u32) -> Option<&Slot> {
        self.leaves.get(at as usize).map(|leaf| &leaf.slot)
    }

    #[inline]
    pub(super) fn first(&self) -> Option<&Slot> {
        self.slot(self.first)
    }

    pub(super) fn last(&self) -> Option<&Slot> {
        self.slot(self.last)
    }

    /// The first leaf with at least this number, or [`NONE`].
    fn seek(&self, number: u64) -> u32 {
        if self.last().is_none_or(|last| last.number < number) {
            return NONE;
        }
        let mut child = self.root;
        while child < LEAF {
            let branch = &self.branches[child as usize];
            child = branch.children[branch.side(number)];
        }
        let leaf = &self.leaves[(child - LEAF) as usize];
        if leaf.slot.number < number { leaf.next } else { child - LEAF }
    }

    pub(super) fn get(&self, number: u64) -> Option<&Slot> {
        self.slot(self.seek(number)).filter(|slot| slot.number == number)
    }

    /// The events with at least this number, in order.
    pub(super) fn starting_at(&self, number: u64) -> impl Iterator<Item = &Slot> {
        let first = self.leaves.get(self.seek(number) as usize);
        core::iter::successors(first, |leaf| self.leaves.get(leaf.next as usize))
            .map(|leaf| &leaf.slot)
    }

    /// Visits the events with these numbers in order, and removes those for which `keeps` is false.
    pub(super) fn retain(
        &mut self,
        numbers: &core::ops::RangeInclusive<u64>,
        mut keeps: impl FnMut(&mut Slot) -> bool,
    ) {
        let mut at = self.seek(*numbers.start());
        while let Some(leaf) = self.leaves.get_mut(at as usize)
            && leaf.slot.number <= *numbers.end()
        {
            let next = leaf.next;
            if !keeps(&mut leaf.slot) {
                self.remove(at);
            }
            at = next;
        }
    }

    /// Adds an event whose number no other has.
    pub(super) fn insert(&mut self, slot: &Slot) {
        let next = self.seek(slot.number);
        let previous = *self.link_before(next);
        let leaf = Leaf { previous, next, slot: *slot };
        let mut at = self.vacant_leaf;
        if let Some(vacant) = self.leaves.get_mut(at as usize) {
            self.vacant_leaf = vacant.next;
            *vacant = leaf;
        } else {
            at = self.leaves.len() as u32;
            self.leaves.push(leaf);
        }
        *self.link_after(previous) = at;
        *self.link_before(next) = at;
        self.count += 1;
        if self.count == 1 {
            self.root = at + LEAF;
        } else {
            self.add_branch(slot.number, at + LEAF);
        }
    }

    fn add_branch(&mut self, number: u64, leaf: u32) {
        let mut parent = NONE;
        let mut sibling = self.root;
        let neighbour = loop {
            if sibling >= LEAF {
                break self.leaves[(sibling - LEAF) as usize].slot.number;
            }
            let branch = &self.branches[sibling as usize];
            if !branch.covers(number) {
                break branch.split;
            }
            parent = sibling;
            sibling = branch.children[branch.side(number)];
        };
        let split = number.max(neighbour) & (u64::MAX << (number ^ neighbour).ilog2());
        let children = if number < split { [leaf, sibling] } else { [sibling, leaf] };
        let branch = Branch { split, children };
        let mut at = self.vacant_branch;
        if let Some(vacant) = self.branches.get_mut(at as usize) {
            self.vacant_branch = core::mem::replace(vacant, branch).children[0];
        } else {
            at = self.branches.len() as u32;
            self.branches.push(branch);
        }
        *self.child_toward(parent, number) = at;
    }

    fn remove(&mut self, at: u32) {
        if self.count == 1 {
            return self.clear();
        }
        self.count -= 1;
        let leaf = &mut self.leaves[at as usize];
        let number = leaf.slot.number;
        let previous = leaf.previous;
        let next = core::mem::replace(&mut leaf.next, self.vacant_leaf);
        self.vacant_leaf = at;
        *self.link_after(previous) = next;
        *self.link_before(next) = previous;

        let mut grandparent = NONE;
        let mut parent = self.root;
        let sibling = loop {
            let branch = &self.branches[parent as usize];
            let side = branch.side(number);
            if branch.children[side] >= LEAF {
                break branch.children[1 - side];
            }
            grandparent = parent;
            parent = branch.children[side];
        };
        *self.child_toward(grandparent, number) = sibling;
        self.branches[parent as usize].children[0] = self.vacant_branch;
        self.vacant_branch = parent;
    }

    /// Returns to the start of the memory, so that the next events are neighbours there.
    fn clear(&mut self) {
        self.leaves.clear();
        self.branches.clear();
        [self.root, self.first, self.last, self.vacant_leaf, self.vacant_branch] = [NONE; 5];
        self.count = 0;
    }

    fn link_after(&mut self, at: u32) -> &mut u32 {
        self.leaves.get_mut(at as usize).map_or(&mut self.first, |leaf| &mut leaf.next)
    }

    fn link_before(&mut self, at: u32) -> &mut u32 {
        self.leaves.get_mut(at as usize).map_or(&mut self.last, |leaf| &mut leaf.previous)
    }

    fn child_toward(&mut self, parent: u32, number: u64) -> &mut u32 {
        let Some(branch) = self.branches.get_mut(parent as usize) else { return &mut self.root };
        let side = branch.side(number);
        &mut branch.children[side]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::service::work;
    use quorate_base::prng::Prng;

    #[test]
    fn slots_behave_like_an_ordered_set_within_their_room() {
        let mut random = Prng::new(1);
        for (room, stride) in [(3, 1), (64, 1), (64, 1000), (64, u64::MAX / 63)] {
            let mut slots = Slots::new(room as usize);
            let mut model = BTreeSet::new();
            for _ in 0..3000 {
                let number = random.below(room) * stride;
                if model.insert(number) {
                    slots.insert(&Slot::zeroed(number, 0, 0));
                } else {
                    let numbers = number..=number.saturating_add(random.below(4) * stride);
                    slots.retain(&numbers, |_| false);
                    model.retain(|number| !numbers.contains(number));
                }
                let from = random.below(room) * stride;
                assert!(slots.starting_at(from).map(|slot| &slot.number).eq(model.range(from..)));
                assert_eq!(slots.get(from).is_some(), model.contains(&from));
                assert_eq!(slots.first().map(|slot| &slot.number), model.first());
                assert_eq!(slots.count(), model.len());
            }
            assert_eq!(slots.reserved(), [room as usize; 2]);
        }
    }

    #[test]
    fn work_in_the_middle_of_a_long_queue_is_logarithmic() {
        let mut slots = Slots::new(0);
        (1..1 << 14).for_each(|number| slots.insert(&Slot::zeroed(number, 0, 0)));
        slots.retain(&(4000..=9000), |_| false);
        let steps = work::of(|| {
            slots.retain(&(9001..=9001), |_| false);
            assert_eq!(slots.starting_at(4000).next().unwrap().number, 9002);
            slots.insert(&Slot::zeroed(9001, 0, 0));
        });
        assert!(steps <= 5 * 15, "{steps}");
    }
}
