//! The items of a [`Queue`](super::Queue), in chunks, so that growing never moves many of them.

use std::collections::VecDeque;

use super::cleared::Shed;

#[derive(Clone, Debug)]
pub(super) struct Chunks<T> {
    /// It is empty only if there are no others. A short queue needs only this one.
    first: VecDeque<T>,
    /// None of them is empty.
    later: VecDeque<VecDeque<T>>,
    len: usize,
}

impl<T> Default for Chunks<T> {
    fn default() -> Self {
        Self { first: VecDeque::new(), later: VecDeque::new(), len: 0 }
    }
}

impl<T> Chunks<T> {
    /// The items of a chunk: at most 64 KiB, unless they are very large.
    const ITEMS: usize = match (64 * 1024) / (size_of::<T>() + 1) {
        ..16 => 16,
        2048.. => 2048,
        fit => 1 << fit.ilog2(),
    };

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn front(&self) -> Option<&T> {
        self.first.front()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.first.iter().chain(self.later.iter().flatten())
    }

    pub(super) fn push_back(&mut self, item: T) {
        if self.later.back().unwrap_or(&self.first).len() == Self::ITEMS {
            self.later.push_back(VecDeque::with_capacity(Self::ITEMS));
        }
        self.later.back_mut().unwrap_or(&mut self.first).push_back(item);
        self.len += 1;
    }

    pub(super) fn push_front(&mut self, item: T) {
        if self.first.len() == Self::ITEMS {
            self.later.push_front(core::mem::take(&mut self.first));
        }
        self.first.push_front(item);
        self.len += 1;
    }

    pub(super) fn pop_front(&mut self) -> Option<T> {
        let item = self.first.pop_front()?;
        if self.first.is_empty()
            && let Some(next) = self.later.pop_front()
        {
            self.first = next;
        }
        self.len -= 1;
        Some(item)
    }

    pub(super) fn pop_back(&mut self) -> Option<T> {
        let item = self.later.back_mut().unwrap_or(&mut self.first).pop_back()?;
        if self.later.back().is_some_and(VecDeque::is_empty) {
            self.later.pop_back();
        }
        self.len -= 1;
        Some(item)
    }
}

impl<T> Shed for Chunks<T> {
    fn shed(&mut self) -> bool {
        self.later.pop_back();
        self.later.is_empty()
    }
}
