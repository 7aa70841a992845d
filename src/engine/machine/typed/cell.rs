//! A single replicated value.

use std::io::{self, Read, Write};

use super::hasher::{hash, inspect};
use super::review::{Review, Trust, Unstorable, check, is_plain};
use super::schema::{Shape, Types};
use super::state::{Replicated, Value, read_value, write_value};

/// A single value, initially `T::default()`.
///
/// It is hashed as a whole each time the state hash is taken, so keep it small.
#[derive(Clone, Debug, Default)]
pub struct Cell<T> {
    value: T,
    /// The value before the transaction, if the transaction changed it.
    kept: Option<T>,
    trust: Trust,
}

impl<T: Value> Cell<T> {
    /// Returns the value.
    pub fn get(&self) -> &T {
        &self.value
    }

    /// Replaces the value.
    pub fn set(&mut self, value: T) {
        let old = core::mem::replace(&mut self.value, value);
        self.kept.get_or_insert(old);
    }

    /// Changes the value in place, and returns the result of `change`.
    pub fn update<R>(&mut self, change: impl FnOnce(&mut T) -> R) -> R {
        self.kept.get_or_insert_with(|| self.value.clone());
        change(&mut self.value)
    }
}

impl<T: Value + Default> Replicated for Cell<T> {
    #[inline]
    fn keep(&mut self) {
        self.kept = None;
    }
    fn roll_back(&mut self) {
        if let Some(kept) = self.kept.take() {
            self.value = kept;
        }
    }
    #[inline]
    fn review_changes(&mut self, review: Review<'_>) -> Result<(), Unstorable> {
        if is_plain::<T>() || self.kept.is_none() {
            return Ok(());
        }
        let is_due = !self.trust.covers::<T, T>(review) || inspect(&self.value).1;
        // Snapshots leave out the default value.
        if is_due && review.is_enforced() {
            return check::<T>(&self.value).or_else(|it| self.is_empty().then_some(()).ok_or(it));
        }
        Ok(())
    }
    fn is_empty(&self) -> bool {
        self.state_hash() == 0
    }
    fn state_hash(&self) -> u64 {
        hash(&self.value).wrapping_sub(hash(&T::default()))
    }
    fn state_shape(types: &mut Types, _: Option<&Self>) -> Shape {
        Shape::Cell(types.stored::<T>().into(), format!("{:016x}", hash(&T::default())))
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        write_value(writer, &self.value)
    }
    fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()> {
        let value = reader.map(read_value).transpose()?.unwrap_or_default();
        *self = Self { value, kept: None, trust: self.trust };
        Ok(())
    }
}
