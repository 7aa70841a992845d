//! A replicated first-in, first-out queue.

use std::io::{self, Read, Write};

use super::chunks::Chunks;
use super::cleared::{Cleared, trim};
use super::encoded::{Decoder, write_sequence};
use super::hasher::hash;
use super::planted::is_planted;
use super::review::{Pending, Review, Unstorable, check, is_plain};
use super::schema::{Shape, Types};
use super::state::{Replicated, Value};
use quorate_base::mutants::Mutant;

/// A first-in, first-out queue.
#[derive(Clone, Debug)]
pub struct Queue<T> {
    items: Chunks<T>,
    cleared: Cleared<Chunks<T>>,
    /// The changes of the transaction: an item that was popped, or `None` for a push.
    undo: Vec<Option<T>>,
    now: Summary,
    kept: Summary,
    pending: Pending,
}

/// Items are numbered and hashed with their numbers, so that the hash covers their order.
/// The numbering restarts whenever the queue is empty.
#[derive(Clone, Copy, Debug, Default)]
struct Summary {
    front: u64,
    hash: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        let summary = Summary::default();
        let pending = Pending::default();
        Self {
            items: Chunks::default(),
            cleared: Cleared::default(),
            undo: Vec::new(),
            now: summary,
            kept: summary,
            pending,
        }
    }
}

impl<T: Value> Queue<T> {
    /// Returns the number of items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns whether the queue has no items.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns the oldest item.
    #[must_use]
    pub fn front(&self) -> Option<&T> {
        self.items.front()
    }

    /// Iterates over the items, oldest first.
    #[must_use]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.items.iter()
    }

    /// Appends an item.
    pub fn push_back(&mut self, item: T) {
        let number = self.now.front.wrapping_add(self.items.len() as u64);
        self.now.hash = self.now.hash.wrapping_add(self.pending.hash(&(number, &item)));
        self.items.push_back(item);
        self.undo.push(None);
    }

    /// Removes and returns the oldest item.
    pub fn pop_front(&mut self) -> Option<T> {
        let item = self.items.pop_front()?;
        self.now.hash = self.now.hash.wrapping_sub(hash(&(self.now.front, &item)));
        self.now.front = if self.items.is_empty() { 0 } else { self.now.front.wrapping_add(1) };
        self.undo.push(Some(item.clone()));
        Some(item)
    }

    /// Removes all items, and returns them oldest first.
    pub fn drain(&mut self) -> std::vec::IntoIter<T> {
        core::iter::from_fn(|| self.pop_front()).collect::<Vec<_>>().into_iter()
    }

    /// Removes all items, in constant time. The following commands free their memory.
    pub fn clear(&mut self) {
        if !self.items.is_empty() {
            self.cleared.push(self.undo.len(), core::mem::take(&mut self.items));
            self.now = Summary::default();
        }
    }

    /// Removes the items for which `keep` returns false. Takes time in proportion to the length.
    pub fn retain(&mut self, keep: impl FnMut(&T) -> bool) {
        let kept = self.drain().filter(keep);
        self.extend(kept);
    }

    fn review(&mut self, review: Review<'_>) -> Result<(), Unstorable> {
        let changes = self.pending.take::<T, T, _>(&self.undo, review);
        let pushed = changes.iter().filter(|change| change.is_none()).count();
        self.items.iter().rev().take(pushed).try_for_each(check::<T>)
    }
}

impl<T: Value> Extend<T> for Queue<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        for item in items {
            self.push_back(item);
        }
    }
}

impl<T: Value> Replicated for Queue<T> {
    #[inline]
    fn keep(&mut self) {
        self.cleared.keep(&mut self.undo);
        self.kept = self.now;
        if !is_plain::<T>() {
            self.pending.reset();
        }
    }
    fn roll_back(&mut self) {
        loop {
            while let Some(items) = self.cleared.take_back(self.undo.len()) {
                self.items = items;
            }
            match self.undo.pop() {
                Some(Some(popped)) if is_planted(Mutant::RollBackQueueAtBack) => {
                    self.items.push_back(popped);
                }
                Some(Some(popped)) => self.items.push_front(popped),
                Some(None) => drop(self.items.pop_back()),
                None => break,
            }
        }
        trim(&mut self.undo);
        self.now = self.kept;
        self.pending.reset();
    }
    #[inline(always)]
    fn review_changes(&mut self, review: Review<'_>) -> Result<(), Unstorable> {
        if is_plain::<T>() || self.undo.is_empty() { Ok(()) } else { self.review(review) }
    }
    fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
    fn state_hash(&self) -> u64 {
        self.now.hash
    }
    fn state_shape(types: &mut Types, _: Option<&Self>) -> Shape {
        Shape::Queue(types.stored::<T>().into())
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        let head = (self.now.front, self.items.len());
        write_sequence(writer, &head, || self.items.iter(), self.items.iter())
    }
    fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()> {
        *self = Self::default();
        let Some(reader) = reader else { return Ok(()) };
        let mut decoder = Decoder::of::<(u64, Vec<T>)>(reader)?;
        self.now.front = decoder.take()?;
        for _ in 0..decoder.take::<usize>()? {
            self.push_back(decoder.take()?);
            self.keep();
        }
        decoder.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_very_large_transaction_frees_its_undo_log() {
        for end in [Replicated::keep, Replicated::roll_back] {
            for (changes, is_freed) in [(1_000_u32, false), (40_000, true)] {
                let mut state = Queue::default();
                (0..changes).for_each(|n| state.push_back(n));
                end(&mut state);
                assert_eq!(state.undo.capacity() == 0, is_freed, "{changes} changes");
            }
        }
    }
}
