//! Hashes any `Serialize` value, independently of the platform and the compiler.
//!
//! The hashes are part of the state hash of stored logs, so this mapping must never change.

use core::any::Any;
use core::fmt::Error;

use serde::ser::{self, Serialize};

use crate::service::{Fingerprint, IdentityName};

/// A key with the same hash as `K`. An identity's name skips the check that it is UTF-8.
pub(super) struct Key<'a, K>(pub(super) &'a K);

impl<K: Serialize + 'static> Serialize for Key<'_, K> {
    #[inline(always)]
    fn serialize<S: ser::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Some((name, number)) = (self.0 as &dyn Any).downcast_ref::<(IdentityName, u64)>() {
            return (Name(name), number).serialize(serializer);
        }
        match (self.0 as &dyn Any).downcast_ref::<IdentityName>() {
            Some(name) => Name(name).serialize(serializer),
            None => self.0.serialize(serializer),
        }
    }
}

struct Name<'a>(&'a IdentityName);

impl Serialize for Name<'_> {
    #[inline(always)]
    fn serialize<S: ser::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0.as_bytes())
    }
}

/// Returns the hash of `value`.
#[inline]
pub(super) fn hash(value: &impl Serialize) -> u64 {
    inspect(value).0
}

/// Returns the hash of `value`, and whether it has left out a field or has failed to serialize.
/// Both happen in the same way on every node.
#[inline]
pub(super) fn inspect(value: &impl Serialize) -> (u64, bool) {
    run::<false>(value)
}

/// Like [`inspect`], with a hash that also covers where each compound value ends. It tells values
/// apart whose parts have only moved between fields. It is not stored, and may change.
pub(super) fn inspect_structure(value: &impl Serialize) -> (u64, bool) {
    run::<true>(value)
}

#[inline]
fn run<const MARKS_ENDS: bool>(value: &impl Serialize) -> (u64, bool) {
    let mut hasher = Hasher::<MARKS_ENDS> { hash: Fingerprint::new(0x7E9D), has_omitted: false };
    let has_failed = value.serialize(&mut hasher).is_err();
    (hasher.hash.finish(), has_failed || hasher.has_omitted)
}

pub(super) struct Hasher<const MARKS_ENDS: bool = false> {
    hash: Fingerprint,
    has_omitted: bool,
}

impl<const MARKS_ENDS: bool> Hasher<MARKS_ENDS> {
    #[inline]
    #[allow(clippy::unnecessary_wraps)] // every caller returns a `Result`
    fn word(&mut self, word: u64) -> Result<&mut Self, Error> {
        self.hash = self.hash.word(word);
        Ok(self)
    }

    #[inline]
    fn length(&mut self, length: Option<usize>) -> Result<&mut Self, Error> {
        self.word(length.ok_or(Error)? as u64)
    }
}

macro_rules! words {
    ($($method:ident($value:ident: $type:ty) => $word:expr;)*) => {$(
        #[inline]
        fn $method(self, $value: $type) -> Result<(), Error> {
            self.word($word).map(drop)
        }
    )*};
}

impl<const MARKS_ENDS: bool> ser::Serializer for &mut Hasher<MARKS_ENDS> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    words! {
        serialize_bool(value: bool) => value.into();
        serialize_char(value: char) => value.into();
        serialize_u8(value: u8) => value.into();
        serialize_u16(value: u16) => value.into();
        serialize_u32(value: u32) => value.into();
        serialize_u64(value: u64) => value;
        serialize_i8(value: i8) => i64::from(value).cast_unsigned();
        serialize_i16(value: i16) => i64::from(value).cast_unsigned();
        serialize_i32(value: i32) => i64::from(value).cast_unsigned();
        serialize_i64(value: i64) => value.cast_unsigned();
        serialize_f32(value: f32) => value.to_bits().into();
        serialize_f64(value: f64) => value.to_bits();
    }

    fn serialize_u128(self, value: u128) -> Result<(), Error> {
        self.word(value as u64)?.serialize_u64((value >> 64) as u64)
    }
    fn serialize_i128(self, value: i128) -> Result<(), Error> {
        self.serialize_u128(value.cast_unsigned())
    }
    fn serialize_str(self, value: &str) -> Result<(), Error> {
        self.serialize_bytes(value.as_bytes())
    }
    #[inline]
    fn serialize_bytes(self, value: &[u8]) -> Result<(), Error> {
        self.hash = self.hash.bytes(value);
        Ok(())
    }
    fn serialize_none(self) -> Result<(), Error> {
        self.serialize_u64(0)
    }
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self.word(1)?)
    }
    fn serialize_unit(self) -> Result<(), Error> {
        Ok(())
    }
    fn serialize_unit_struct(self, _: &str) -> Result<(), Error> {
        Ok(())
    }
    fn serialize_unit_variant(self, _: &str, index: u32, _: &str) -> Result<(), Error> {
        self.serialize_u32(index)
    }
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        index: u32,
        _: &str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self.word(index.into())?)
    }
    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Error> {
        self.length(length)
    }
    fn serialize_map(self, length: Option<usize>) -> Result<Self, Error> {
        self.length(length)
    }
    #[inline]
    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }
    #[inline]
    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }
    #[inline]
    fn serialize_struct(self, _: &str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }
    fn serialize_tuple_variant(
        self,
        _: &str,
        index: u32,
        _: &str,
        _: usize,
    ) -> Result<Self, Error> {
        self.word(index.into())
    }
    fn serialize_struct_variant(
        self,
        _: &str,
        index: u32,
        _: &str,
        _: usize,
    ) -> Result<Self, Error> {
        self.word(index.into())
    }
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Compound values hash their parts in order.
macro_rules! compounds {
    ($($trait:ident { $($method:ident($($name:ty)?))+ $(; $skip:ident)? })*) => {$(
        impl<const MARKS_ENDS: bool> ser::$trait for &mut Hasher<MARKS_ENDS> {
            type Ok = ();
            type Error = Error;
            $(
                #[inline]
                fn $method<T>(&mut self, $(_: $name,)? value: &T) -> Result<(), Error>
                where
                    T: Serialize + ?Sized,
                {
                    value.serialize(&mut **self)
                }
            )+
            $(
                #[inline]
                fn $skip(&mut self, _: &str) -> Result<(), Error> {
                    self.has_omitted = true;
                    Ok(())
                }
            )?
            #[inline]
            fn end(self) -> Result<(), Error> {
                if MARKS_ENDS {
                    self.hash = self.hash.pair(u64::MAX, 1);
                }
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
    SerializeStruct { serialize_field(&str); skip_field }
    SerializeStructVariant { serialize_field(&str); skip_field }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{IdentityName, Key, hash};

    #[test]
    fn key_with_a_name_has_the_hash_of_its_type() {
        let name: IdentityName = "venue".parse().unwrap();
        assert_eq!(hash(&Key(&name)), hash(&name));
        assert_eq!(hash(&Key(&(name, 7_u64))), hash(&(name, 7_u64)));
    }

    #[test]
    fn every_bit_of_every_integer_type_shows_in_the_hash() {
        macro_rules! check {
            ($($type:ty)*) => {$(
                let single_bits = (0..<$type>::BITS).map(|bit| <$type>::from(true) << bit);
                let hashes: BTreeSet<u64> = single_bits.chain([0]).map(|it| hash(&it)).collect();
                assert_eq!(hashes.len(), <$type>::BITS as usize + 1, stringify!($type));
            )*};
        }
        check!(u8 u16 u32 u64 u128 i8 i16 i32 i64 i128);
    }
}
