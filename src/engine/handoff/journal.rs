//! The edge's outbox: items for the cluster, sent one at a time and kept until it has decided on each.

use std::collections::VecDeque;

/// The capacity of the outbox. A full outbox rejects new items and never drops old ones.
pub const JOURNAL_MAX: usize = 256;

/// An ordered outbox. The caller persists its contents on the edge's disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Journal<T> {
    kept: VecDeque<T>,
    /// The oldest item has been sent on the current connection.
    sent: bool,
}

impl<T> Default for Journal<T> {
    fn default() -> Self {
        Self { kept: VecDeque::new(), sent: false }
    }
}

impl<T> Journal<T> {
    /// Resumes with the items that an earlier run persisted.
    pub fn new(kept: impl IntoIterator<Item = T>) -> Self {
        Self { kept: kept.into_iter().collect(), sent: false }
    }

    /// All items, oldest first.
    pub fn all(&self) -> impl Iterator<Item = &T> + '_ {
        self.kept.iter()
    }

    /// Appends an item. Returns false if the outbox is full.
    pub fn add(&mut self, one: T) -> bool {
        let fits = self.kept.len() < JOURNAL_MAX;
        if fits {
            self.kept.push_back(one);
        }
        fits
    }

    /// Removes the newest item, after it could not be persisted.
    pub fn forget_last(&mut self) {
        self.kept.pop_back();
    }

    /// Handles a new connection: the oldest item will be sent again.
    pub const fn connected(&mut self) {
        self.sent = false;
    }

    /// The item to send now: the oldest, once per connection.
    pub fn send(&mut self) -> Option<&T> {
        if core::mem::replace(&mut self.sent, true) {
            return None;
        }
        self.sent = !self.kept.is_empty();
        self.kept.front()
    }

    /// Removes the oldest item after the cluster's decision, if it matches `is_it`. `None` for a duplicate reply.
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
    use crate::random::Random;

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

    /// The cluster deduplicates, as its log does. The connection can break and the edge restart at any step.
    #[test]
    fn items_are_delivered_in_order_and_applied_once() {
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
