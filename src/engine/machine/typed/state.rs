//! Replicated state: the trait of the collections, and structs made of them.
//!
//! A struct's snapshot is `count u64`, then for each field that is not empty its name and its
//! contents. Empty fields are left out of the snapshot and the
//! hash, so a build that adds a field agrees with the older build until it uses the field.

use std::io::{self, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoded::invalid;
pub use super::encoded::read_encoded;
#[cfg(feature = "fix")]
pub(crate) use super::encoded::{Decoder, write_sequence};
pub(crate) use super::encoded::{read_value, write_value};
pub use super::review::{Review, Unstorable};
use super::schema::{Member, Shape, Types};
use crate::service::{Fingerprint, read_words, write_words};

/// What a collection can store. It is implemented for every type with these bounds.
pub trait Value: Clone + Serialize + DeserializeOwned + Send + 'static {}

impl<T: Clone + Serialize + DeserializeOwned + Send + 'static> Value for T {}

/// State that rolls back, keeps a running hash and snapshots itself. The collections implement it,
/// and [`state!`](crate::state) implements it for a struct of them.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not replicated state",
    label = "this type does not roll back, hash or snapshot itself",
    note = "a field of `state!` is a `Cell`, `Map`, `OrderedMap`, `Queue` or another `state!` struct; \
            for a single value, write `Cell<{Self}>`"
)]
pub trait Replicated: Send + 'static {
    /// Commits the changes since the last `keep` or `roll_back`.
    fn keep(&mut self);
    /// Undoes the changes since the last `keep` or `roll_back`.
    fn roll_back(&mut self);
    /// Returns whether this is the initial state.
    fn is_empty(&self) -> bool;
    /// Returns the hash of the contents in constant time. It is 0 for the initial state.
    fn state_hash(&self) -> u64;
    /// Writes the contents.
    ///
    /// # Errors
    /// The writer's errors, and those of serializing a value.
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()>;
    /// Replaces the contents with what `snapshot` wrote, or with the initial state for `None`.
    ///
    /// # Errors
    /// The reader's errors, and `InvalidData` if the bytes do not match the type.
    fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()>;
    /// A function of the service's own crate that overflows when it is given `u8::MAX`.
    #[doc(hidden)]
    #[must_use]
    fn overflow_probe() -> Option<fn(u8) -> u8>
    where
        Self: Sized,
    {
        None
    }
    // `state!` uses each field only as `<Field as Replicated>::…`. For a field of a wrong type, all
    // the errors are then equal, and the compiler prints one.
    #[doc(hidden)]
    #[inline]
    fn as_field(this: &Self) -> &dyn Replicated
    where
        Self: Sized,
    {
        this
    }
    #[doc(hidden)]
    #[inline]
    fn as_field_mut(this: &mut Self) -> &mut dyn Replicated
    where
        Self: Sized,
    {
        this
    }
    /// Of a `state!` struct: the field with this name.
    #[doc(hidden)]
    fn field_named(&self, _name: &str) -> Option<&dyn Replicated> {
        None
    }
    #[doc(hidden)]
    fn field_shape(types: &mut Types, name: &str, used: Option<&Self>) -> Member
    where
        Self: Sized,
    {
        types.field(name, used)
    }
    /// Returns the layout of the snapshot, without the collections that are empty in `used`. By
    /// default it is unknown, and changes are not detected.
    fn state_shape(types: &mut Types, _used: Option<&Self>) -> Shape
    where
        Self: Sized,
    {
        types.opaque::<Self>(Shape::Unknown)
    }
    /// Checks the values that the service has just stored, before they are committed.
    #[doc(hidden)]
    #[allow(clippy::missing_errors_doc)]
    fn review_changes(&mut self, _review: Review<'_>) -> Result<(), Unstorable> {
        Ok(())
    }
}

/// Declares a struct of replicated collections, and implements `Clone`, `Default` and
/// [`Replicated`](crate::typed::Replicated) for it. A field may be another such struct.
///
/// Fields are identified by name in snapshots and in the state hash. A newer build may add or
/// reorder fields. It may not rename one or change its type: add a field instead, and move the data
/// in [`Machine::upgrade`](crate::typed::Machine::upgrade). A stored type gains a field with
/// [`Added`](crate::typed::Added).
///
/// A plain value is not a collection, so put it into a [`Cell`](crate::typed::Cell):
///
/// ```compile_fail,E0277
/// quorate::state! {
///     struct Counter {
///         total: u64,
///     }
/// }
/// ```
#[macro_export]
macro_rules! state {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field_visibility:vis $field:ident: $type:ty),+ $(,)?
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Default)]
        $visibility struct $name {
            $($(#[$field_attribute])* $field_visibility $field: $type),+
        }

        impl $crate::typed::Replicated for $name {
            #[inline]
            fn keep(&mut self) {
                $(<$type as $crate::typed::Replicated>::keep(&mut self.$field);)+
            }
            fn overflow_probe() -> ::core::option::Option<fn(u8) -> u8> {
                // Inlined into another crate, it would follow the setting of that one.
                #[inline(never)]
                #[allow(clippy::arithmetic_side_effects)]
                fn next(number: u8) -> u8 {
                    number + 1
                }
                ::core::option::Option::Some(next)
            }
            fn roll_back(&mut self) {
                $(<$type as $crate::typed::Replicated>::roll_back(&mut self.$field);)+
            }
            #[cfg_attr(not(debug_assertions), inline(always))]
            fn review_changes(
                &mut self,
                review: $crate::typed::state::Review<'_>,
            ) -> ::core::result::Result<(), $crate::typed::state::Unstorable> {
                $(<$type as $crate::typed::Replicated>::review_changes(&mut self.$field, review)
                    .map_err(|value| value.within(stringify!($field)))?;)+
                ::core::result::Result::Ok(())
            }
            fn is_empty(&self) -> bool {
                $(<$type as $crate::typed::Replicated>::is_empty(&self.$field))&&+
            }
            fn state_hash(&self) -> u64 {
                $crate::typed::state::hash_fields(&[$((
                    stringify!($field),
                    <$type as $crate::typed::Replicated>::as_field(&self.$field),
                )),+])
            }
            fn snapshot(&self, writer: &mut dyn ::std::io::Write) -> ::std::io::Result<()> {
                $crate::typed::state::write_fields(writer, &[$((
                    stringify!($field),
                    <$type as $crate::typed::Replicated>::as_field(&self.$field),
                )),+])
            }
            fn restore(
                &mut self,
                reader: ::core::option::Option<&mut dyn ::std::io::Read>,
            ) -> ::std::io::Result<()> {
                $crate::typed::state::read_fields(reader, &mut [$((
                    stringify!($field),
                    <$type as $crate::typed::Replicated>::as_field_mut(&mut self.$field),
                )),+])
            }
            fn field_named(
                &self,
                name: &str,
            ) -> ::core::option::Option<&dyn $crate::typed::Replicated> {
                $crate::typed::state::find_field(name, &[$((
                    stringify!($field),
                    <$type as $crate::typed::Replicated>::as_field(&self.$field),
                )),+])
            }
            fn state_shape(
                types: &mut $crate::typed::Types,
                used: ::core::option::Option<&Self>,
            ) -> $crate::typed::schema::Shape {
                $crate::typed::schema::Shape::State(::std::vec![
                    $(<$type as $crate::typed::Replicated>::field_shape(
                        types,
                        stringify!($field),
                        used.map(|state| &state.$field),
                    )),+
                ])
            }
        }

        $crate::typed::schema::registry::submit! {
            $crate::typed::schema::registry::Entry {
                id: ::core::any::TypeId::of::<$name>,
                schema: || {
                    #[allow(unused_imports)]
                    use $crate::typed::schema::registry::{MachineSchema as _, NoSchema as _};
                    (&::core::marker::PhantomData::<$name>).schema()
                },
            }
        }

        $crate::typed::schema::registry::submit! {
            $crate::typed::schema::registry::AcceptorEntry {
                id: ::core::any::TypeId::of::<$name>,
                cast: |state| {
                    #[allow(unused_imports)]
                    use $crate::typed::schema::registry::{Acceptor as _, NoAcceptor as _};
                    (&::core::marker::PhantomData::<$name>).cast_acceptor(state)
                },
            }
        }
    };
}

#[must_use]
pub fn hash_fields(fields: &[(&str, &dyn Replicated)]) -> u64 {
    let used = fields.iter().filter(|(_, field)| !field.is_empty());
    used.map(|(name, field)| Fingerprint::new(field.state_hash()).bytes(name.as_bytes()).finish())
        .fold(0, u64::wrapping_add)
}

#[must_use]
pub fn find_field<'a>(
    name: &str,
    fields: &[(&str, &'a dyn Replicated)],
) -> Option<&'a dyn Replicated> {
    fields.iter().find(|(known, _)| *known == name).map(|(_, field)| *field)
}

pub fn write_fields(writer: &mut dyn Write, fields: &[(&str, &dyn Replicated)]) -> io::Result<()> {
    let mut used: Vec<_> = fields.iter().filter(|(_, field)| !field.is_empty()).collect();
    used.sort_by_key(|(name, _)| *name);
    write_words(writer, &[used.len() as u64])?;
    used.into_iter().try_for_each(|(name, field)| {
        write_value(writer, name)?;
        field.snapshot(writer)
    })
}

pub fn read_fields(
    reader: Option<&mut dyn Read>,
    fields: &mut [(&str, &mut dyn Replicated)],
) -> io::Result<()> {
    fields.iter_mut().try_for_each(|(_, field)| field.restore(None))?;
    let Some(reader) = reader else { return Ok(()) };
    let [count] = read_words(reader)?;
    for _ in 0..count {
        let name: String = read_value(reader)?;
        let place =
            || format!("field {} of the snapshot", quorate_base::text::escape::quoted(&name));
        let Some((_, field)) = fields.iter_mut().find(|(known, _)| *known == name) else {
            return Err(invalid(format!("{} does not exist in this build", place())));
        };
        let restored = field.restore(Some(reader));
        restored.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", place())))?;
    }
    Ok(())
}
