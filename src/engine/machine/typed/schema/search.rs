//! Finds the properties of a type that show only when a value is serialized.

use core::any::type_name;
use core::cell::{Cell, RefCell};
use core::panic::Location;

use serde::ser::{self, Serialize};

/// Returns the first place at which serializing the value shows `goal`.
#[inline(never)]
pub(super) fn find(value: &impl Serialize, goal: Goal<'_>) -> Option<String> {
    value.serialize(Search("", "", goal)).err()?.0
}

/// Returns the type of the first `HashMap` or `HashSet` that is written in its own order. One that
/// a `serialize_with` function sorts does not count.
pub(crate) fn unordered_collection(value: &impl Serialize) -> Option<String> {
    find(value, Goal::Unordered)
}

/// The Rust type of a list, set or map, and its length.
pub(super) type Size = (Name, usize);

/// Returns the size of each collection in the value.
pub(super) fn collection_sizes(value: &impl Serialize) -> Vec<Size> {
    let sizes = RefCell::default();
    let _ = value.serialize(Search("", "", Goal::Sizes(&sizes))); // encoding reports a failure
    sizes.into_inner()
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Goal<'a> {
    /// A `serialize_with` function writes part of the value.
    CustomWriter,
    /// The type of this name derives `Serialize` beside the `Deserialize` at this location.
    Derived(Name, &'static Location<'static>),
    /// A field or variant of the type of the first name is written under the second. The fields of
    /// a variant have an empty first name.
    Member(Name, Name),
    /// A field is left out. Its place is `Type.field`.
    Omitted,
    Sizes(&'a RefCell<Vec<Size>>),
    /// Counts the parts that ask whether they are written as text.
    TextQuestions(&'a Cell<usize>),
    Unordered,
}

/// The enclosing struct, or the enclosing enum and variant; then what to find.
#[derive(Clone, Copy)]
struct Search<'a>(Name, Name, Goal<'a>);

impl Search<'_> {
    #[track_caller]
    fn check_name(self, owner: Name, name: Name) -> Result<Self, End> {
        let is_found = match self.2 {
            Goal::Derived(of, reader) => of == owner && is_one_derive(Location::caller(), reader),
            goal => goal == Goal::Member(owner, name),
        };
        if is_found { Err(End(Some(name.to_owned()))) } else { Ok(self) }
    }

    fn check_writer<T: ?Sized>(self) -> Result<Self, End> {
        let is_found = self.2 == Goal::CustomWriter && type_name::<T>().contains("__SerializeWith");
        if is_found { Err(End(Some(String::new()))) } else { Ok(self) }
    }

    fn check_order(self, name: Name) -> Result<(), End> {
        if self.2 == Goal::Unordered && name.starts_with("std::collections::hash::") {
            return Err(End(Some(super::short(name))));
        }
        Ok(())
    }
}

/// Derived code has the location of the trait's name in `#[derive(Serialize, Deserialize)]`.
/// Everything in a macro has the location of the macro's call, so equal locations prove nothing.
fn is_one_derive(writer: &Location<'_>, reader: &Location<'_>) -> bool {
    (writer.file(), writer.line()) == (reader.file(), reader.line())
        && writer.column() != reader.column()
}

#[derive(Debug, thiserror::Error)]
#[error("{0:?}")]
struct End(Option<String>);

impl ser::Error for End {
    fn custom<T: core::fmt::Display>(_: T) -> Self {
        Self(None)
    }
}

type Name = &'static str;

macro_rules! leaves {
    ($($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<(), End> {
            Ok(())
        }
    )*};
}

macro_rules! sequences {
    ($($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<Self, End> {
            Ok(self)
        }
    )*};
}

impl ser::Serializer for Search<'_> {
    type Ok = ();
    type Error = End;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    leaves! {
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u128(u128) serialize_i128(i128) serialize_f32(f32) serialize_f64(f64)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_none() serialize_unit() serialize_unit_struct(Name)
    }
    sequences! {
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), End> {
        value.serialize(self.check_writer::<T>()?)
    }
    #[track_caller]
    fn serialize_newtype_struct<T>(self, name: Name, value: &T) -> Result<(), End>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self.check_name(name, "")?.check_writer::<T>()?)
    }
    #[track_caller]
    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Self, End> {
        self.check_name(name, "")
    }
    #[track_caller]
    fn serialize_struct(self, name: Name, _: usize) -> Result<Self, End> {
        Self(name, "", self.2).check_name(name, "")
    }
    #[track_caller]
    fn serialize_struct_variant(self, of: Name, _: u32, name: Name, _: usize) -> Result<Self, End> {
        Self(of, name, self.2).check_name(of, name)
    }
    #[track_caller]
    fn serialize_tuple_variant(self, of: Name, _: u32, name: Name, _: usize) -> Result<Self, End> {
        self.check_name(of, name)
    }
    #[track_caller]
    fn serialize_unit_variant(self, of: Name, _: u32, name: Name) -> Result<(), End> {
        self.check_name(of, name).map(drop)
    }
    #[track_caller]
    fn serialize_newtype_variant<T>(self, of: Name, _: u32, name: Name, it: &T) -> Result<(), End>
    where
        T: Serialize + ?Sized,
    {
        it.serialize(self.check_name(of, name)?.check_writer::<T>()?)
    }
    fn collect_seq<I>(self, items: I) -> Result<(), End>
    where
        I: IntoIterator,
        I::Item: Serialize,
    {
        let (name, mut length) = (type_name::<I>().trim_start_matches('&'), 0);
        self.check_order(name)?;
        items.into_iter().try_for_each(|item| item.serialize(self).map(|()| length += 1))?;
        if let Goal::Sizes(sizes) = self.2 {
            sizes.borrow_mut().push((name, length));
        }
        Ok(())
    }
    fn collect_map<K, V, I>(self, entries: I) -> Result<(), End>
    where
        K: Serialize,
        V: Serialize,
        I: IntoIterator<Item = (K, V)>,
    {
        self.collect_seq(entries)
    }
    fn is_human_readable(&self) -> bool {
        if let Goal::TextQuestions(count) = self.2 {
            count.set(count.get() + 1);
        }
        false
    }
}

macro_rules! compounds {
    ($($trait:ident { $($method:ident($($name:ident)?))+ $(; $skip:ident)? })*) => {$(
        impl ser::$trait for Search<'_> {
            type Ok = ();
            type Error = End;
            $(
                fn $method<T>(&mut self, $($name: Name,)? value: &T) -> Result<(), End>
                where
                    T: Serialize + ?Sized,
                {
                    $(self.check_name(if self.1.is_empty() { self.0 } else { "" }, $name)?;)?
                    value.serialize(self.check_writer::<T>()?)
                }
            )+
            $(
                fn $skip(&mut self, field: Name) -> Result<(), End> {
                    if self.2 != Goal::Omitted {
                        return Ok(());
                    }
                    let separator = if self.1.is_empty() { "" } else { "::" };
                    Err(End(Some(format!("{}{separator}{}.{field}", self.0, self.1))))
                }
            )?
            fn end(self) -> Result<(), End> {
                Ok(())
            }
        }
    )*};
}

compounds! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(name); skip_field }
    SerializeStructVariant { serialize_field(name); skip_field }
}
