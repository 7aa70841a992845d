//! Which histories an operator has replaced by that of this node.
//!
//! A forced generation replaces the one whose log it continues. It also replaces those whose
//! counters it has skipped, which it does for a generation that its node has heard of, and for an
//! overwrite. A bootstrap or a restore replaces nothing.

use quorate_base::frame::lineage::Succession;
use quorate_base::types::Generation;

/// The most changes of generation that are remembered.
const SUCCESSIONS_MAX: usize = 64;

/// The changes of generation in a node's log, oldest first.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Ancestry(Vec<Succession>);

impl Ancestry {
    pub fn add(&mut self, succession: Succession) {
        if !self.0.contains(&succession) {
            if self.0.len() == SUCCESSIONS_MAX {
                self.0.remove(0);
            }
            self.0.push(succession);
        }
    }

    /// Whether an operator has put the history of `own` in the place of `other`.
    #[must_use]
    pub fn replaces(&self, own: Generation, other: Generation) -> bool {
        // The log does not show the origin below feature level 4, or after very many terms.
        let is_unknown = own.is_forced() && self.0.iter().all(|known| known.to != own);
        own.outranks(other) && (is_unknown || self.0.iter().any(|it| ends(it, other)))
    }

    /// The generation before the newest one.
    pub(crate) fn last_replaced(&self) -> Option<Generation> {
        self.0.last().map(|it| it.from)
    }

    /// Whether the operator has replaced `other` whatever it holds, which a skipped counter records.
    #[must_use]
    pub fn overwrites(&self, other: Generation) -> bool {
        self.0.iter().any(|it| ends(it, other) && it.to.counter - 1 > it.from.counter)
    }
}

fn ends(Succession { from, to }: &Succession, other: Generation) -> bool {
    let is_skipped = from.counter < other.counter && other.counter < to.counter;
    to.is_forced() && (*from == other || is_skipped)
}

impl FromIterator<Succession> for Ancestry {
    fn from_iter<I: IntoIterator<Item = Succession>>(successions: I) -> Self {
        let mut ancestry = Self::default();
        successions.into_iter().for_each(|succession| ancestry.add(succession));
        ancestry
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::generations::{chosen, restored};
    use quorate_base::types::{NodeId, Timestamp};

    fn forced(counter: u32, node: u16) -> Generation {
        Generation { counter, random: chosen(NodeId(node), Timestamp(0), 7) }
    }

    fn ancestry(generations: &[Generation]) -> Ancestry {
        Succession::between(generations.iter().copied()).collect()
    }

    #[test]
    fn forced_generation_replaces_only_what_it_came_from_or_has_skipped() {
        let (first, unrelated) = (forced(1, 0), forced(1, 1));
        let (second, sibling, own) = (forced(2, 3), forced(2, 4), forced(4, 0));
        let known = ancestry(&[first, first, second, own]);
        let others = [first, second, forced(3, 5), unrelated, sibling, forced(5, 0)];
        let found = others.map(|other| known.replaces(own, other));
        assert_eq!(found, [true, true, true, false, false, false]);
        assert!(Ancestry::default().replaces(own, unrelated), "its origin is unknown");
    }

    #[test]
    fn only_a_generation_that_skips_a_counter_overwrites() {
        let first = forced(1, 0);
        let second = forced(2, 3);
        let known = ancestry(&[first, second, forced(4, 0)]);
        let others = [first, second, forced(3, 5), forced(5, 0)];
        assert_eq!(others.map(|other| known.overwrites(other)), [false, true, true, false]);
    }

    #[test]
    fn restore_replaces_nothing_but_keeps_earlier_decisions() {
        let (first, second) = (forced(1, 0), forced(2, 3));
        for drawn in [0, 1, 1 << 16, u32::MAX] {
            let own = Generation { counter: 3, random: restored(Timestamp(0), drawn) };
            let known = ancestry(&[first, second, own]);
            assert_eq!([known.replaces(own, first), known.replaces(own, second)], [true, false]);
            assert!(!Ancestry::default().replaces(own, second));
        }
    }
}
