//! A replicated first-in, first-out queue.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use super::hasher::hash;
use super::review::{Pending, Review, Unstorable, check, is_plain};
use super::schema::{Shape, Types};
use super::state::{Replicated, Value, read_value, write_value};

/// A first-in, first-out queue.
#[derive(Clone, Debug)]
pub struct Queue<T> {
    items: VecDeque<T>,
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
        Self { items: VecDeque::new(), undo: Vec::new(), now: summary, kept: summary, pending }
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

    /// Removes all items.
    pub fn clear(&mut self) {
        while self.pop_front().is_some() {}
    }

    /// Removes the items for which `keep` returns false. Takes time in proportion to the length.
    pub fn retain(&mut self, keep: impl FnMut(&T) -> bool) {
        let kept = self.drain().filter(keep);
        self.extend(kept);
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
        self.undo.clear();
        self.kept = self.now;
        if !is_plain::<T>() {
            self.pending.reset();
        }
    }
    fn roll_back(&mut self) {
        while let Some(change) = self.undo.pop() {
            match change {
                Some(popped) => self.items.push_front(popped),
                None => drop(self.items.pop_back()),
            }
        }
        self.now = self.kept;
        self.pending.reset();
    }
    #[inline]
    fn review_changes(&mut self, review: Review<'_>) -> Result<(), Unstorable> {
        if is_plain::<T>() {
            return Ok(());
        }
        let changes = self.pending.take::<T, T, _>(&self.undo, review);
        let pushed = changes.iter().filter(|change| change.is_none()).count();
        self.items.iter().rev().take(pushed).try_for_each(check::<T>)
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
        write_value(writer, &(self.now.front, &self.items))
    }
    fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()> {
        let (front, items): (u64, Vec<T>) = reader.map(read_value).transpose()?.unwrap_or_default();
        *self = Self { now: Summary { front, hash: 0 }, ..Self::default() };
        for item in items {
            self.push_back(item);
            self.keep();
        }
        Ok(())
    }
}
