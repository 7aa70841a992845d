//! Decodes postcard, with short varints read inline.
//!
//! Postcard's own varint reader is too large to be inlined, so each integer would cost a call. This
//! decoder walks the compound values and reads varints of up to three bytes. It leaves every other
//! value to postcard. Logged commands depend on both accepting exactly the same bytes.

use postcard::de_flavors::Flavor;
use postcard::{Error, Result};
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::added::ADDED;

/// The bytes that are not decoded yet. It leaves the fields in a message's trailer empty.
#[derive(Clone, Copy)]
pub(super) struct Input<'de>(pub(super) &'de [u8]);

impl<'de> Input<'de> {
    /// Also returns the rest after an error, because a type may ignore that and read on.
    #[inline]
    fn through_postcard<T>(
        self,
        read: impl FnOnce(&mut postcard::Deserializer<'de, Self>) -> Result<T>,
    ) -> (Result<T>, Self) {
        let mut decoder = postcard::Deserializer::from_flavor(self);
        (read(&mut decoder), decoder.finalize().unwrap_or(self))
    }

    /// `T` is an unsigned integer of at least 16 bits.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn varint<T: Deserialize<'de> + TryFrom<u32>>(&mut self) -> Result<T> {
        let bits = |byte: &u8| u32::from(*byte & 0x7F);
        let (value, rest) = match self.0 {
            [low @ ..0x80, rest @ ..] => (bits(low), rest),
            [low, high @ ..0x80, rest @ ..] => (bits(low) | bits(high) << 7, rest),
            [low, middle, high @ ..0x80, rest @ ..] => {
                (bits(low) | bits(middle) << 7 | bits(high) << 14, rest)
            }
            _ => {
                let (value, rest) = self.long_varint();
                *self = rest;
                return value;
            }
        };
        self.0 = rest;
        T::try_from(value).map_err(|_| Error::DeserializeBadVarint)
    }

    /// It takes no reference, so that its caller can keep the input in registers.
    #[inline(never)]
    fn long_varint<T: Deserialize<'de>>(self) -> (Result<T>, Self) {
        self.through_postcard(|decoder| T::deserialize(decoder))
    }
}

impl<'de> Flavor<'de> for Input<'de> {
    type Remainder = Self;
    type Source = &'de [u8];

    #[inline]
    fn pop(&mut self) -> Result<u8> {
        self.0.split_off_first().copied().ok_or(Error::DeserializeUnexpectedEnd)
    }
    #[inline]
    fn try_take_n(&mut self, count: usize) -> Result<&'de [u8]> {
        self.0.split_off(..count).ok_or(Error::DeserializeUnexpectedEnd)
    }
    #[inline]
    fn finalize(self) -> Result<Self> {
        Ok(self)
    }
}

/// Methods for values that contain no others.
macro_rules! left_to_postcard {
    ($($method:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let (value, rest) = self.through_postcard(|decoder| decoder.$method(visitor));
            *self = rest;
            value
        }
    )*};
}

/// Methods for integers. A signed one is stored as the given unsigned type, with its sign in the lowest bit.
macro_rules! varints {
    ($($method:ident => $visit:ident $(from $unsigned:ty)?;)*) => {$(
        #[cfg_attr(not(debug_assertions), inline(always))]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let value $(: $unsigned)? = self.varint()?;
            $(let value = <$unsigned>::cast_signed((value >> 1) ^ (value & 1).wrapping_neg());)?
            visitor.$visit(value)
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de> Deserializer<'de> for &mut Input<'de> {
    type Error = Error;

    varints! {
        deserialize_u16 => visit_u16;
        deserialize_u32 => visit_u32;
        deserialize_u64 => visit_u64;
        deserialize_i16 => visit_i16 from u16;
        deserialize_i32 => visit_i32 from u32;
        deserialize_i64 => visit_i64 from u64;
    }
    left_to_postcard! {
        deserialize_any deserialize_ignored_any deserialize_identifier deserialize_unit
        deserialize_bool deserialize_u8 deserialize_i8 deserialize_u128 deserialize_i128
        deserialize_f32 deserialize_f64 deserialize_char deserialize_str deserialize_string
        deserialize_bytes deserialize_byte_buf
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.pop()? {
            0 => visitor.visit_none(),
            1 => visitor.visit_some(self),
            _ => Err(Error::DeserializeBadOption),
        }
    }
    #[inline]
    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }
    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }
    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Items { left: self.varint()?, input: self })
    }
    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(Items { left: self.varint()?, input: self })
    }
    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Items { left: length, input: self })
    }
    #[inline]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(if name == ADDED { 0 } else { length }, visitor)
    }
    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }
    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: Names, visitor: V) -> Result<V::Value> {
        visitor.visit_enum(self)
    }
    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The elements of a list or a tuple, or the entries of a map.
struct Items<'a, 'de> {
    left: usize,
    input: &'a mut Input<'de>,
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        Ok(Some(seed.deserialize(&mut *self.input)?))
    }
    /// A length that the input cannot hold must not decide how much is allocated.
    #[inline]
    fn size_hint(&self) -> Option<usize> {
        (self.left <= self.input.0.len()).then_some(self.left)
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next_element_seed(seed)
    }
    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.input)
    }
    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> EnumAccess<'de> for &mut Input<'de> {
    type Error = Error;
    type Variant = Self;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        let index = self.varint::<u32>()?;
        seed.deserialize(index.into_deserializer()).map(|variant| (variant, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Input<'de> {
    type Error = Error;

    #[inline]
    fn unit_variant(self) -> Result<()> {
        Ok(())
    }
    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self)
    }
    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(length, visitor)
    }
    #[inline]
    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::net::Ipv4Addr;

    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    use super::Input;

    const EDGES: [u8; 10] = [0, 1, 2, 3, 4, 0x0F, 0x10, 0x7F, 0x80, 0xFF];

    /// Compares the value or the error, and the bytes that are left.
    fn assert_as_postcard<T: DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
        let mut ours = Input(bytes);
        let mut theirs = postcard::Deserializer::from_bytes(bytes);
        assert_eq!(T::deserialize(&mut ours), T::deserialize(&mut theirs), "{bytes:?}");
        assert_eq!(Ok(ours.0), theirs.finalize(), "{bytes:?}");
    }

    #[test]
    fn varints_of_every_length_are_read_as_postcard_reads_them() {
        for length in 0..12 {
            for start in [[0x80; 12], [0xFF; 12], core::array::from_fn(|at| 0x92 + at as u8)] {
                for last in EDGES {
                    let bytes = [&start[..length], &[last]].concat();
                    assert_as_postcard::<u16>(&bytes);
                    assert_as_postcard::<u32>(&bytes);
                    assert_as_postcard::<u64>(&bytes);
                    assert_as_postcard::<i16>(&bytes);
                    assert_as_postcard::<i32>(&bytes);
                    assert_as_postcard::<i64>(&bytes);
                    assert_as_postcard::<Vec<u8>>(&bytes);
                }
            }
        }
    }

    #[test]
    fn whole_and_damaged_values_are_read_as_postcard_reads_them() {
        #[derive(Serialize, Deserialize, PartialEq, Debug)]
        struct Unit;
        #[derive(Serialize, Deserialize, PartialEq, Debug)]
        struct Pair(i128, Ipv4Addr);
        #[derive(Serialize, Deserialize, PartialEq, Debug)]
        struct Fields {
            unit: Unit,
            pair: Pair,
        }
        #[derive(Serialize, Deserialize, PartialEq, Debug)]
        struct Wrapper(Fields);
        #[derive(Serialize, Deserialize, PartialEq, Debug)]
        enum Form {
            Unit,
            Newtype(Wrapper),
            Tuple(Option<i64>, Option<u16>, (bool, f64)),
            Struct { text: String, map: BTreeMap<char, u32> },
        }
        let forms = vec![
            Form::Unit,
            Form::Newtype(Wrapper(Fields { unit: Unit, pair: Pair(-9, Ipv4Addr::LOCALHOST) })),
            Form::Tuple(Some(-70_000), None, (true, 2.0)),
            Form::Struct { text: "text".to_owned(), map: [('a', 300), ('é', 1 << 30)].into() },
        ];
        let bytes = postcard::to_stdvec(&forms).unwrap();
        assert_eq!(Vec::<Form>::deserialize(&mut Input(&bytes)), Ok(forms));
        for at in 0..bytes.len() {
            assert_as_postcard::<Vec<Form>>(&bytes[..at]);
            for byte in EDGES {
                assert_as_postcard::<Vec<Form>>(
                    &[&bytes[..at], &[byte], &bytes[at + 1..]].concat(),
                );
            }
        }
    }
}
