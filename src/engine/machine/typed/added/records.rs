//! Writes the trailer of a Rust value, with a serializer that ignores everything but its [`Added`](super::Added) fields.

use core::fmt::Display;
use std::io::{self, Write};

use postcard::{Error, Result};
use serde::{Serialize, Serializer, ser};

use super::{ADDED, MessageWriter, trailer};

/// Counts bytes, and passes them on if it has a writer.
#[derive(Default)]
pub(super) struct Output<'a> {
    writer: Option<&'a mut dyn Write>,
    length: usize,
}

impl<'a> Output<'a> {
    pub(super) fn to(writer: &'a mut dyn Write) -> Self {
        Self { writer: Some(writer), length: 0 }
    }
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.length += bytes.len();
        self.writer.as_mut().map_or(Ok(()), |writer| writer.write_all(bytes)).map(|()| bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes nothing if no field is set.
pub(super) fn write_trailer<T: Serialize + ?Sized>(
    value: &T,
    output: &mut Output<'_>,
) -> Result<()> {
    let mut search = Records { version: 0, output: None };
    value.serialize(&mut search)?;
    if search.version == 0 {
        return Ok(());
    }
    trailer::write_head(search.version, &mut *output)?;
    value.serialize(&mut Records { version: search.version, output: Some(output) })
}

/// Writes the records up to `version`. Without an output, it finds the highest version of a field that is set.
pub(super) struct Records<'a, 'b> {
    version: u32,
    output: Option<&'a mut Output<'b>>,
}

impl Records<'_, '_> {
    fn record<T: Serialize + ?Sized>(&mut self, version: u32, value: &T) -> Result<()> {
        let Some(output) = self.output.as_deref_mut() else {
            self.version = self.version.max(version);
            return Ok(());
        };
        let mut own = Output::default();
        postcard::to_io(value, MessageWriter(&mut own))?;
        let mut nested = Output::default();
        write_trailer(value, &mut nested)?;
        trailer::write_record_head(version, Some([own.length, nested.length]), &mut *output)?;
        // Measuring again would double the work with each level of nesting.
        if output.writer.is_none() {
            output.length += own.length + nested.length;
            return Ok(());
        }
        postcard::to_io(value, MessageWriter(&mut *output))?;
        write_trailer(value, output)
    }
}

macro_rules! ignored {
    ($($method:ident($($type:ty),*))*) => {$(
        #[inline]
        fn $method(self, $(_: $type),*) -> Result<()> {
            Ok(())
        }
    )*};
}

macro_rules! entered {
    ($($method:ident($($type:ty),*))*) => {$(
        #[inline]
        fn $method(self, $(_: $type),*) -> Result<Self> {
            Ok(self)
        }
    )*};
}

type Name = &'static str;

impl Serializer for &mut Records<'_, '_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    ignored! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i128(i128) serialize_u128(u128) serialize_f32(f32) serialize_f64(f64)
        serialize_none() serialize_unit() serialize_unit_struct(Name)
    }
    entered! {
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(Name, usize) serialize_struct(Name, usize)
        serialize_tuple_variant(Name, u32, Name, usize)
        serialize_struct_variant(Name, u32, Name, usize)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<()> {
        value.serialize(self)
    }
    fn serialize_unit_variant(self, name: Name, version: u32, _: Name) -> Result<()> {
        match self.output.as_deref_mut().filter(|_| name == ADDED && version <= self.version) {
            Some(output) => trailer::write_record_head(version, None, output),
            None => Ok(()),
        }
    }
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        version: u32,
        _: Name,
        value: &T,
    ) -> Result<()> {
        if name == ADDED { self.record(version, value) } else { value.serialize(self) }
    }
    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<()> {
        Ok(())
    }
    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! parts {
    ($($trait:ident: $($method:ident($($key:ty)?))*;)*) => {$(
        impl ser::$trait for &mut Records<'_, '_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $key,)? value: &T) -> Result<()> {
                value.serialize(&mut **self)
            })*
            fn end(self) -> Result<()> {
                Ok(())
            }
        }
    )*};
}

parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key() serialize_value();
    SerializeStruct: serialize_field(Name);
    SerializeStructVariant: serialize_field(Name);
}
