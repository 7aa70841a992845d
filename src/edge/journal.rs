//! What happens at an edge and its group must hear of: kept in order until the group has judged it, one after the other.

use std::collections::VecDeque;

/// What an edge keeps at most. When it is full nothing more is taken: what is older is never given up for it.
pub const JOURNAL_MAX: usize = 256;

/// A journal. What is in it is on the edge's disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Journal<T> {
    kept: VecDeque<T>,
    /// The oldest was sent on this link.
    sent: bool,
}

impl<T> Default for Journal<T> {
    fn default() -> Self {
        Self { kept: VecDeque::new(), sent: false }
    }
}

impl<T> Journal<T> {
    /// Goes on with what an earlier start has kept.
    pub fn new(kept: impl IntoIterator<Item = T>) -> Self {
        Self { kept: kept.into_iter().collect(), sent: false }
    }

    /// All that is kept, the oldest first.
    pub fn all(&self) -> impl Iterator<Item = &T> + '_ {
        self.kept.iter()
    }

    /// Takes one more. False: there is no room.
    pub fn add(&mut self, one: T) -> bool {
        let fits = self.kept.len() < JOURNAL_MAX;
        if fits {
            self.kept.push_back(one);
        }
        fits
    }

    /// Gives the newest up: it could not be written down.
    pub fn forget_last(&mut self) {
        self.kept.pop_back();
    }

    /// There is a new link: what was not judged is sent again.
    pub const fn connected(&mut self) {
        self.sent = false;
    }

    /// What is to be sent now: the oldest, once on each link.
    pub fn send(&mut self) -> Option<&T> {
        if core::mem::replace(&mut self.sent, true) {
            return None;
        }
        self.sent = !self.kept.is_empty();
        self.kept.front()
    }

    /// The group has judged the one that `is_it`: it is kept no longer. None: it was judged before.
    pub fn judged(&mut self, is_it: impl FnOnce(&T) -> bool) -> Option<T> {
        if !self.kept.front().is_some_and(is_it) {
            return None;
        }
        self.sent = false;
        self.kept.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edge::random::Random;

    #[test]
    fn a_full_journal_refuses_what_is_new_and_keeps_the_oldest() {
        let mut journal = Journal::default();
        let taken = (0..JOURNAL_MAX + 9).filter(|number| journal.add(*number)).count();
        assert_eq!(taken, JOURNAL_MAX);
        assert!(journal.all().copied().eq(0..JOURNAL_MAX));
        assert_eq!(journal.send(), Some(&0));
        assert_eq!(journal.judged(|number| *number == 0), Some(0));
        assert!(journal.add(7) && !journal.add(8), "there is room for one");
    }

    /// A group that knows what it has done, as a log does; links that break between any two steps, and edges that start again.
    #[test]
    fn it_drains_in_order_and_each_is_done_once() {
        for seed in 0..2000 {
            let mut random = Random(seed * 2 + 1);
            let (mut journal, mut log) = (Journal::default(), Vec::new());
            let (mut there, mut back) = (VecDeque::new(), VecDeque::new());
            let mut next = 0;
            for step in 0..600 {
                match random.below(if step < 400 { 12 } else { 9 }) {
                    0..=2 => there.extend(journal.send().copied()),
                    3..=5 => {
                        let Some(number) = there.pop_front() else { continue };
                        if !log.contains(&number) {
                            log.push(number);
                        }
                        back.push_back(number);
                    }
                    6..=8 => {
                        let Some(number) = back.pop_front() else { continue };
                        journal.judged(|first| *first == number);
                    }
                    9 | 10 => {
                        next += u64::from(journal.add(next));
                    }
                    _ => {
                        (there, back) = (VecDeque::new(), VecDeque::new());
                        journal.connected();
                        if random.below(2) == 0 {
                            journal = Journal::new(journal.all().copied().collect::<Vec<_>>());
                        }
                    }
                }
            }
            let rest = journal.all().filter(|number| !log.contains(number)).copied();
            let all: Vec<u64> = log.iter().copied().chain(rest.collect::<Vec<_>>()).collect();
            assert!(all.iter().copied().eq(0..next), "seed {seed}: {all:?}");
        }
    }
}
