//! Decodes a message with the fields in its trailer, or with a limit on its nesting. A recursive type would
//! otherwise let one request overflow the stack of every node.
//!
//! Only options, variants, lists and maps count as levels. Each takes at least one byte, and every
//! recursion passes through one of them.

use core::cell::Cell;
use core::fmt;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::added::ADDED;
use super::added::trailer::{Trailer, Unknown};

/// Returns `None` if the bytes are not exactly one message, or nest deeper than `levels`.
#[inline(never)]
pub(super) fn decode<T: DeserializeOwned>(
    bytes: &[u8],
    levels: usize,
    unknown: Unknown,
) -> Option<T> {
    match read(bytes, levels, Trailer::NONE)? {
        (value, []) => Some(value),
        (_, rest) => with_trailer(bytes, rest, levels, unknown),
    }
}

/// Decodes a message again, with `rest`, the bytes that follow its fields, as its trailer.
#[cold]
#[inline(never)]
pub(super) fn with_trailer<T: DeserializeOwned>(
    bytes: &[u8],
    rest: &[u8],
    levels: usize,
    unknown: Unknown,
) -> Option<T> {
    Some(read(bytes, levels, Trailer::new(rest, unknown)?)?.0)
}

fn read<'de, T: DeserializeOwned>(
    bytes: &'de [u8],
    levels: usize,
    trailer: Trailer<'de>,
) -> Option<(T, &'de [u8])> {
    let mut decoder = postcard::Deserializer::from_bytes(bytes);
    let trailer = Cell::new(trailer);
    let value = T::deserialize(Limited(&mut decoder, Scope { levels, trailer: &trailer })).ok()?;
    Some((value, decoder.finalize().ok()?)).filter(|_| trailer.get().is_understood())
}

#[derive(Clone, Copy)]
struct Scope<'a, 'de> {
    /// The levels that are left.
    levels: usize,
    trailer: &'a Cell<Trailer<'de>>,
}

impl<'de> Scope<'_, 'de> {
    /// Reads the next field that `version` has added, as a tuple with one element or none.
    fn added<V: Visitor<'de>>(self, version: u32, visitor: V) -> Option<V::Value> {
        let mut outer = self.trailer.get();
        let (bytes, trailer) = outer.field(version)?.unwrap_or((&[], Trailer::NONE));
        self.trailer.set(outer);
        let mut decoder = postcard::Deserializer::from_bytes(bytes);
        let trailer = Cell::new(trailer);
        let inner = Limited(&mut decoder, Scope { levels: self.levels, trailer: &trailer });
        let value = inner.deserialize_tuple(usize::from(!bytes.is_empty()), visitor).ok()?;
        (matches!(decoder.finalize(), Ok([])) && trailer.get().is_understood()).then_some(value)
    }
}

/// One of serde's decoding objects.
struct Limited<'a, 'de, T>(T, Scope<'a, 'de>);

/// Passes on methods that add this many levels.
macro_rules! nest {
    ($levels:literal: $($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(
            self,
            $($argument: $type,)*
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            let levels = self.1.levels.checked_sub($levels).ok_or_else(|| Error::custom("too deep"))?;
            self.0.$method($($argument,)* Limited(visitor, Scope { levels, ..self.1 }))
        }
    )*};
}

/// Passes on methods for values that contain no others.
macro_rules! forward {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(
            self,
            $($argument: $type,)*
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            self.0.$method($($argument,)* visitor)
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Limited<'_, 'de, D> {
    type Error = D::Error;

    nest! { 1:
        deserialize_option() deserialize_seq() deserialize_map()
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }
    nest! { 0:
        deserialize_newtype_struct(name: &'static str) deserialize_tuple(length: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
    }
    forward! {
        deserialize_any() deserialize_ignored_any() deserialize_identifier() deserialize_bool()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_f32() deserialize_f64() deserialize_char() deserialize_str()
        deserialize_string() deserialize_bytes() deserialize_byte_buf() deserialize_unit()
        deserialize_unit_struct(name: &'static str)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        if name == ADDED {
            return self
                .1
                .added(length as u32, visitor)
                .ok_or_else(|| Error::custom("bad trailer"));
        }
        self.0.deserialize_tuple_struct(name, length, Limited(visitor, self.1))
    }
    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Limited<'_, 'de, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }
    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }
    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(Limited(inner, self.1))
    }
    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(Limited(inner, self.1))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(Limited(items, self.1))
    }
    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Limited(entries, self.1))
    }
    fn visit_enum<A: EnumAccess<'de>>(self, variants: A) -> Result<V::Value, A::Error> {
        self.0.visit_enum(Limited(variants, self.1))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Limited<'_, 'de, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Limited(inner, self.1))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Limited<'_, 'de, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Limited(seed, self.1))
    }
    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Limited<'_, 'de, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(Limited(seed, self.1))
    }
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Limited(seed, self.1))
    }
    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Limited<'a, 'de, A> {
    type Error = A::Error;
    type Variant = Limited<'a, 'de, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        self.0.variant_seed(seed).map(|(index, contents)| (index, Limited(contents, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Limited<'_, 'de, A> {
    type Error = A::Error;

    nest! { 0: tuple_variant(length: usize) struct_variant(fields: &'static [&'static str]) }

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Limited(seed, self.1))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::*;
    use quorate_base::limits::NESTING_MAX;

    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
        super::decode(bytes, NESTING_MAX, Unknown::Skipped)
    }

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Wrapper(Box<Tree>);

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    enum Tree {
        Leaf,
        Newtype(Wrapper),
        Tuple(i128, Option<Box<Tree>>),
        Struct { text: String, list: Vec<(Tree, f64)> },
        Map(BTreeMap<char, Tree>),
    }

    #[test]
    fn every_kind_of_recursion_is_decoded_up_to_the_limit() {
        type Wrap = fn(Tree) -> Tree;
        let kinds: [(_, Wrap); 4] = [
            (1, |inner| Tree::Newtype(Wrapper(inner.into()))),
            (2, |inner| Tree::Tuple(-7, Some(inner.into()))),
            (2, |inner| Tree::Struct { text: "x".to_owned(), list: vec![(inner, 0.5)] }),
            (2, |inner| Tree::Map([('k', inner)].into())),
        ];
        for (levels, wrap) in kinds {
            let encode = |tree: &Tree| postcard::to_stdvec(tree).expect("a plain type");
            let deepest = (0..(NESTING_MAX - 1) / levels).fold(Tree::Leaf, |tree, _| wrap(tree));
            assert_eq!(decode::<Tree>(&encode(&deepest)).as_ref(), Some(&deepest));
            assert_eq!(decode::<Tree>(&[encode(&deepest), vec![0]].concat()), None);
            assert_eq!(decode::<Tree>(&encode(&wrap(deepest))), None);
        }
    }
}
