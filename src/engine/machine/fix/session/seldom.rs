//! State that most services never change, and that therefore costs each transaction only one check.

use core::ops::{Deref, DerefMut};
use std::io::{self, Read, Write};

use crate::typed::schema::Shape;
use crate::typed::state::{Review, Unstorable};
use crate::typed::{Replicated, Types};

/// It has the snapshot, the hash and the schema of `T`.
#[derive(Clone, Default)]
pub(super) struct Seldom<T> {
    state: T,
    is_touched: bool,
}

impl<T> Deref for Seldom<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.state
    }
}

impl<T> DerefMut for Seldom<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.is_touched = true;
        &mut self.state
    }
}

impl<T: Replicated> Replicated for Seldom<T> {
    #[inline]
    fn keep(&mut self) {
        if self.is_touched {
            self.is_touched = false;
            self.state.keep();
        }
    }

    fn roll_back(&mut self) {
        self.state.roll_back();
    }

    #[inline]
    fn review_changes(&mut self, review: Review<'_>) -> Result<(), Unstorable> {
        if self.is_touched { self.state.review_changes(review) } else { Ok(()) }
    }

    fn is_empty(&self) -> bool {
        self.state.is_empty()
    }

    fn state_hash(&self) -> u64 {
        self.state.state_hash()
    }

    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        self.state.snapshot(writer)
    }

    fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()> {
        self.is_touched = true;
        self.state.restore(reader)
    }

    fn field_named(&self, name: &str) -> Option<&dyn Replicated> {
        self.state.field_named(name)
    }

    fn state_shape(types: &mut Types, used: Option<&Self>) -> Shape {
        T::state_shape(types, used.map(|it| &it.state))
    }
}
