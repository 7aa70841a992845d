//! A field that a later service version adds to a stored type.
//!
//! A collection's snapshot has a *layout*: the highest version of any [`Since`] field that is set in
//! it, or 0. Fields up to that version are written as options, and later ones not at all. Serde has
//! no way to pass an argument to a nested value, so the layout is in a thread-local variable.

use core::any::type_name;
use core::cell::Cell;
use core::fmt;
use core::marker::PhantomData;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::hasher::Hasher;
use crate::service::Context;

/// The name by which the schema recognises a [`Since`].
pub(super) const SINCE: &str = "quorate::Since";

thread_local! {
    /// Outside snapshots, every field is present.
    static LAYOUT: Cell<u32> = const { Cell::new(u32::MAX) };
    /// The highest version of a field that was set, but is not in the layout.
    static NEEDED: Cell<u32> = const { Cell::new(0) };
}

/// Encodes or decodes in `layout`. Also returns the layout that holds all fields that were set.
pub(super) fn in_layout<R>(layout: u32, work: impl FnOnce() -> R) -> (R, u32) {
    struct Reset(u32);

    impl Drop for Reset {
        fn drop(&mut self) {
            LAYOUT.set(self.0);
        }
    }

    let _reset = Reset(LAYOUT.replace(layout));
    NEEDED.set(layout);
    (work(), NEEDED.get())
}

/// A field that service version `VERSION` adds to a stored struct, tuple or variant.
///
/// It is empty in values from before that version. An empty field changes neither snapshots nor the
/// state hash, so one set of types and rules serves both versions.
///
/// ```
/// # use quorate::typed::prelude::*;
/// #[derive(Serialize, Deserialize, Clone)]
/// struct Hold {
///     amount: u64,
///     placed: Since<2, Timestamp>,
/// }
/// # fn hold(cx: &quorate::Context<'_>, amount: u64) -> Hold {
/// Hold { amount, placed: Since::new(cx, cx.time) }
/// # }
/// ```
///
/// In a message it is encoded as an `Option`, so it cannot be added to an existing message. [`Added`](super::Added) can.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Since<const VERSION: u32, T>(pub(super) Option<T>);

impl<const VERSION: u32, T> Since<VERSION, T> {
    /// Holds `value` if `VERSION` or a later version is in force, and is empty otherwise.
    pub fn new(context: &Context<'_>, value: T) -> Self {
        Self((context.version() >= VERSION).then_some(value))
    }

    /// Returns the value, unless the field is empty.
    pub fn get(&self) -> Option<&T> {
        self.0.as_ref()
    }

    /// Returns the value for a change in place, unless the field is empty.
    pub fn get_mut(&mut self) -> Option<&mut T> {
        self.0.as_mut()
    }
}

impl<const VERSION: u32, T> Default for Since<VERSION, T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<const VERSION: u32, T: Serialize> Serialize for Since<VERSION, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_hashed = type_name::<S>() == type_name::<&mut Hasher>();
        match &self.0 {
            Some(value) if is_hashed => (VERSION, value).serialize(serializer),
            value if !is_hashed && VERSION <= LAYOUT.get() => value.serialize(serializer),
            Some(_) => {
                NEEDED.set(NEEDED.get().max(VERSION));
                serializer.serialize_unit()
            }
            None => serializer.serialize_unit(),
        }
    }
}

impl<'de, const VERSION: u32, T: Deserialize<'de>> Deserialize<'de> for Since<VERSION, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize_as(SINCE, deserializer)
    }
}

impl<'de, const VERSION: u32, T: Deserialize<'de>> Since<VERSION, T> {
    pub(super) fn deserialize_as<D: Deserializer<'de>>(
        name: &'static str,
        deserializer: D,
    ) -> Result<Self, D::Error> {
        const { assert!(VERSION > 0, "version 0 cannot add a field") };
        if deserializer.is_human_readable() {
            return Option::deserialize(deserializer).map(Self);
        }
        if VERSION > LAYOUT.get() {
            return Ok(Self(None));
        }
        // The encoding does not store a tuple's length, so that can carry the version to the schema.
        deserializer.deserialize_tuple_struct(name, VERSION as usize, First(PhantomData)).map(Self)
    }
}

/// Reads the first element of a tuple, if it has one.
struct First<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for First<T> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an optional field")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Option<T>, A::Error> {
        elements.next_element().map(Option::flatten)
    }
}
