//! A receiver's missing ranges: a sorted, disjoint list of bounded length.

use quorate_base::types::{Nanos, Position};

/// One missing range and its NAK state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Gap {
    /// First missing byte.
    pub(crate) from: Position,
    /// End of the range, exclusive. The next gap may start here.
    pub(crate) to: Position,
    /// When the next NAK is due.
    pub(crate) due: Nanos,
    /// When the first NAK was sent. Valid only if `asked` is above 0.
    pub(crate) first_asked: Nanos,
    /// When the last NAK was sent, until its retransmission has timed out.
    pub(crate) awaited_since: Option<Nanos>,
    /// NAKs sent for it. Partial progress lowers this to 2, which resets the backoff.
    pub(crate) asked: u32,
}

impl Gap {
    /// A newly detected gap whose first NAK is due at `due`.
    pub(crate) fn seen(from: Position, to: Position, due: Nanos) -> Self {
        Self { from, to, due, first_asked: Nanos(0), awaited_since: None, asked: 0 }
    }
    pub(crate) fn bytes(&self) -> u64 {
        self.to.since(self.from)
    }
}

/// The gaps. Never allocates after construction.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Gaps {
    list: Vec<Gap>,
    capacity: usize,
}

impl Gaps {
    pub(crate) fn new(capacity: usize) -> Self {
        assert!(capacity > 0, "a receiver that cannot remember a gap cannot repair it");
        Self { list: Vec::with_capacity(capacity), capacity }
    }
    pub(crate) fn clear(&mut self) {
        self.list.clear();
    }
    pub(crate) fn is_full(&self) -> bool {
        self.list.len() == self.capacity
    }
    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
    pub(crate) fn first(&self) -> Option<&Gap> {
        self.list.first()
    }
    pub(crate) fn last_mut(&mut self) -> Option<&mut Gap> {
        self.list.last_mut()
    }
    pub(crate) fn get(&self, index: usize) -> Option<&Gap> {
        self.list.get(index)
    }
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut Gap> {
        self.list.get_mut(index)
    }
    #[cfg(test)]
    pub(crate) fn iter(&self) -> core::slice::Iter<'_, Gap> {
        self.list.iter()
    }
    pub(crate) fn iter_mut(&mut self) -> core::slice::IterMut<'_, Gap> {
        self.list.iter_mut()
    }

    /// Whether filling `from..to` would split a gap in two.
    pub(crate) fn splits(&self, from: Position, to: Position) -> bool {
        let gap = self.list.get(self.first_behind(from));
        gap.is_some_and(|gap| gap.from < from && to < gap.to)
    }

    /// Adds a gap, which must not overlap another. Returns false if the list is full.
    pub(crate) fn insert(&mut self, gap: Gap) -> bool {
        assert!(gap.from < gap.to);
        if self.is_full() {
            return false;
        }
        let index = self.first_behind(gap.from);
        assert!(self.list.get(index).is_none_or(|next| gap.to <= next.from));
        self.list.insert(index, gap);
        true
    }

    /// Splits the gap at `index` at `at`, which is strictly inside it. Returns false if the list is full.
    pub(crate) fn split(&mut self, index: usize, at: Position) -> bool {
        if self.is_full() {
            return false;
        }
        let behind = Gap { from: at, ..self.list[index] };
        assert!(self.list[index].from < at && at < behind.to);
        self.list[index].to = at;
        self.list.insert(index + 1, behind);
        true
    }

    /// Removes `from..to` from the set, and calls `missing` with each part that was missing and its
    /// gap. If this splits a gap, the list must not be full.
    pub(crate) fn fill(
        &mut self,
        from: Position,
        to: Position,
        mut missing: impl FnMut(Position, Position, &Gap),
    ) {
        let mut index = self.first_behind(from);
        // Fully covered gaps are adjacent in the list, so one `drain` removes them.
        let mut covered = index..index;
        while let Some(gap) = self.list.get_mut(index).filter(|gap| gap.from < to) {
            let (start, end) = (gap.from.max(from), gap.to.min(to));
            missing(start, end, gap);
            // Data is getting through, so reset the backoff for the rest of the gap.
            gap.asked = gap.asked.min(2);
            match (gap.from < start, end < gap.to) {
                (false, false) => covered.end = index + 1,
                (true, false) => {
                    gap.to = start;
                    covered = index + 1..index + 1;
                }
                (false, true) => gap.from = end,
                (true, true) => {
                    let split = self.split(index, end);
                    self.list[index].to = start;
                    assert!(split, "the caller made sure of the room");
                    return;
                }
            }
            index += 1;
        }
        if !covered.is_empty() {
            self.list.drain(covered);
        }
    }

    /// Index of the first gap that ends after `position`.
    fn first_behind(&self, position: Position) -> usize {
        // Data arrives mostly in order, so the answer is usually 0.
        match self.list.first() {
            None => 0,
            Some(first) if first.to > position => 0,
            Some(_) => self.list.partition_point(|gap| gap.to <= position),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn gap(from: u64, to: u64) -> Gap {
        Gap::seen(Position(from), Position(to), Nanos(0))
    }
    fn ranges(gaps: &Gaps) -> Vec<(u64, u64)> {
        gaps.iter().map(|gap| (gap.from.0, gap.to.0)).collect()
    }

    #[test]
    fn filling_shrinks_splits_and_removes() {
        let mut gaps = Gaps::new(8);
        for (from, to) in [(10, 20), (30, 40), (50, 60), (70, 80)] {
            assert!(gaps.insert(gap(from, to)));
        }
        let mut parts = Vec::new();
        gaps.fill(Position(15), Position(55), |from, to, _| parts.push((from.0, to.0)));
        assert_eq!(parts, [(15, 20), (30, 40), (50, 55)]);
        assert_eq!(ranges(&gaps), [(10, 15), (55, 60), (70, 80)]);
        gaps.fill(Position(72), Position(74), |_, _, _| {});
        assert_eq!(ranges(&gaps), [(10, 15), (55, 60), (70, 72), (74, 80)]);
        gaps.fill(Position(0), Position(100), |_, _, _| {});
        assert!(gaps.is_empty());
    }

    #[test]
    fn full_set_refuses_inserts_and_only_an_interior_fill_splits() {
        let mut gaps = Gaps::new(1);
        assert!(gaps.insert(gap(10, 20)));
        assert!(gaps.is_full() && !gaps.insert(gap(30, 40)));
        assert!(gaps.splits(Position(12), Position(14)));
        assert!(!gaps.splits(Position(10), Position(14)));
        assert!(!gaps.splits(Position(12), Position(20)));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn behaves_like_a_bitmap(fills in prop::collection::vec((0_u64..200, 1_u64..40), 1..60)) {
            let mut gaps = Gaps::new(256);
            gaps.insert(gap(0, 100));
            gaps.insert(gap(100, 150));
            gaps.insert(gap(160, 200));
            let mut missing: Vec<bool> = (0..240).map(|at| at < 150 || (160..200).contains(&at)).collect();
            for (from, length) in fills {
                let to = from + length;
                let mut called = vec![false; 240];
                gaps.fill(Position(from), Position(to), |from, to, _| {
                    for at in from.0..to.0 {
                        assert!(!std::mem::replace(&mut called[at as usize], true));
                    }
                });
                for at in from..to {
                    assert_eq!(called[at as usize], missing[at as usize]);
                    missing[at as usize] = false;
                }
                let mut left = vec![false; 240];
                for gap in gaps.iter() {
                    assert!(gap.from < gap.to);
                    left[gap.from.0 as usize..gap.to.0 as usize].fill(true);
                }
                assert_eq!(left, missing);
            }
        }
    }
}
