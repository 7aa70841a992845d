//! Converts encoded messages to JSON, with a schema instead of the Rust types.

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{Member, Schema, Shape, printable};
use crate::typed::added::trailer::{Trailer, Unknown};

/// The deepest nesting of shapes in one message.
pub(super) const DEPTH_MAX: usize = 128;
/// The most memory that one decoded message may take, roughly.
const DECODED_BYTES_MAX: usize = 128 << 20;

const TOO_LONG: &str = "the message is longer than its type";

/// Why bytes are not a message of the given shape.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("cannot decode the message at byte {offset}: {reason}")]
pub struct DecodeError {
    offset: usize,
    reason: String,
}

impl Schema {
    /// Decodes a message whose layout is `shape`, such as `&schema.command`.
    ///
    /// The result is what `serde_json` gives for derived types. Integers beyond 64 bits become
    /// decimal strings, a `Raw` message a hexadecimal string, and compound map keys JSON text.
    /// Floats that JSON lacks become `"NaN"`, `"Infinity"` and `"-Infinity"`. The new form of a `Changed`
    /// message is `{"@v2": …}`.
    ///
    /// # Errors
    /// The bytes do not match, have a field that a later version has added, contain a value of unknown layout,
    /// nest deeper than 128 levels, or would take more than 128 MiB.
    /// Neither the schema nor the bytes need to be trusted.
    pub fn decode(&self, shape: &Shape, bytes: &[u8]) -> Result<Value, DecodeError> {
        self.decode_with(shape, bytes, |_| None)
    }

    /// As [`Schema::decode`], but a list or an array of bytes becomes the string that `as_text` has for it.
    #[doc(hidden)]
    pub fn decode_with(
        &self,
        shape: &Shape,
        bytes: &[u8],
        as_text: fn(&[u8]) -> Option<String>,
    ) -> Result<Value, DecodeError> {
        Decoder { as_text, ..Decoder::new(self, bytes) }.message(shape)
    }

    /// As [`Schema::decode`], but every integer of a 64-bit or 128-bit type becomes a decimal string,
    /// which JavaScript does not round.
    #[doc(hidden)]
    pub fn decode_quoted(&self, shape: &Shape, bytes: &[u8]) -> Result<Value, DecodeError> {
        Decoder { quotes_wide_integers: true, ..Decoder::new(self, bytes) }.message(shape)
    }

    /// As [`Schema::decode`], but leaves out the fields that a later version has added.
    #[doc(hidden)]
    pub fn decode_known(&self, shape: &Shape, bytes: &[u8]) -> Result<Value, DecodeError> {
        Decoder { unknown: Unknown::Skipped, ..Decoder::new(self, bytes) }.message(shape)
    }

    /// Decodes the stored value at the start of `bytes`, and advances past it. Snapshots leave out
    /// the fields that a version above `layout` has added.
    pub(super) fn decode_stored(&self, shape: &Shape, layout: u32, bytes: &mut &[u8]) -> Decoded {
        let mut decoder = Decoder { layout: Some(layout), ..Decoder::new(self, bytes) };
        let value = decoder.value(shape, 0).map_err(|reason| printable(&reason))?;
        *bytes = &bytes[bytes.len() - decoder.rest.len()..];
        Ok(value)
    }
}

/// The error becomes the reason of a [`DecodeError`].
type Decoded = Result<Value, String>;

#[derive(Clone, Copy)]
struct Decoder<'a> {
    schema: &'a Schema,
    rest: &'a [u8],
    room: usize,
    /// That of a stored value. A message has none.
    layout: Option<u32>,
    trailer: Trailer<'a>,
    unknown: Unknown,
    as_text: fn(&[u8]) -> Option<String>,
    quotes_wide_integers: bool,
}

impl<'a> Decoder<'a> {
    fn new(schema: &'a Schema, rest: &'a [u8]) -> Self {
        Self {
            schema,
            rest,
            room: DECODED_BYTES_MAX,
            layout: None,
            trailer: Trailer::NONE,
            unknown: Unknown::Refused(u32::MAX),
            as_text: |_| None,
            quotes_wide_integers: false,
        }
    }

    /// Decodes all the bytes as one value.
    fn message(mut self, shape: &Shape) -> Result<Value, DecodeError> {
        let start = self;
        let decoded = self.value(shape, 0).and_then(|value| {
            if self.rest.is_empty() {
                return Ok(value);
            }
            let trailer = Trailer::new(self.rest, self.unknown).ok_or(TOO_LONG)?;
            let rest = &start.rest[..start.rest.len() - self.rest.len()];
            Self { rest, trailer, ..start }.whole(shape, 0)
        });
        let offset = start.rest.len() - self.rest.len();
        decoded.map_err(|reason| DecodeError { offset, reason: printable(&reason) })
    }

    /// Decodes a value that uses up the bytes and their trailer.
    fn whole(&mut self, shape: &Shape, depth: usize) -> Decoded {
        let value = self.value(shape, depth)?;
        if !self.rest.is_empty() {
            return Err(TOO_LONG.to_owned());
        }
        let unknown = || "it has a field that a later version has added".to_owned();
        self.trailer.is_understood().then_some(value).ok_or_else(unknown)
    }

    fn added(&mut self, version: u32, shape: &Shape, depth: usize) -> Decoded {
        let field = self.trailer.field(version).ok_or("the added fields are malformed")?;
        let Some((rest, trailer)) = field else { return Ok(Value::Null) };
        let mut inner = Self { rest, trailer, ..*self };
        let value = inner.whole(shape, depth);
        self.room = inner.room;
        value
    }

    fn take<T: Deserialize<'a>>(&mut self) -> Result<T, String> {
        let (value, rest) = postcard::take_from_bytes(self.rest).map_err(|e| e.to_string())?;
        self.rest = rest;
        Ok(value)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        let too_large = || format!("the result exceeds {} MiB", DECODED_BYTES_MAX >> 20);
        self.room = self.room.checked_sub(bytes).ok_or_else(too_large)?;
        Ok(())
    }

    fn text(&mut self, text: &str) -> Result<String, String> {
        self.spend(size_of::<String>() + text.len()).map(|()| text.to_owned())
    }

    fn value(&mut self, shape: &Shape, depth: usize) -> Decoded {
        if depth == DEPTH_MAX {
            return Err(format!("it nests deeper than {DEPTH_MAX} levels"));
        }
        self.spend(size_of::<Value>())?;
        let depth = depth + 1;
        match shape {
            Shape::Type(key) => {
                self.spend(key.len())?;
                if let Some((shape, rest)) = self.schema.new_form(key, self.rest) {
                    self.rest = rest;
                    let name = self.text(&format!("@v{}", self.schema.changed[key].0))?;
                    return Ok([(name, self.value(shape, depth)?)].into_iter().collect());
                }
                let undefined = || format!("the type {key} is not defined");
                self.value(self.schema.types.get(key).ok_or_else(undefined)?, depth)
            }
            Shape::Added(version, inner) if self.layout.is_none() => {
                self.added(*version, inner, depth)
            }
            Shape::Since(version, _) | Shape::Added(version, _)
                if self.layout.is_some_and(|layout| *version > layout) =>
            {
                Ok(Value::Null)
            }
            Shape::Option(_) if !self.take::<bool>()? => Ok(Value::Null),
            Shape::Option(inner) | Shape::Since(_, inner) | Shape::Added(_, inner) => {
                self.value(inner, depth)
            }
            Shape::List(item) => {
                let length = self.take()?;
                self.items(length, item, depth)
            }
            Shape::Array(length, item) => self.items(*length, item, depth),
            Shape::Tuple(items) => items.iter().map(|item| self.value(item, depth)).collect(),
            Shape::Struct(fields) => self.fields(fields, depth),
            Shape::Map(key, value) => {
                let mut entries = Map::new();
                for _ in 0..self.take::<u64>()? {
                    let key = match self.value(key, depth)? {
                        Value::String(text) => text,
                        other => self.text(&other.to_string())?,
                    };
                    entries.insert(key, self.value(value, depth)?);
                }
                Ok(entries.into())
            }
            Shape::Enum(variants) => {
                let index = self.take::<u32>()? as usize;
                let variant = variants.get(index).ok_or_else(|| format!("no variant {index}"))?;
                let name = self.text(&variant.name)?;
                match &variant.shape {
                    Shape::Unit => Ok(name.into()),
                    shape => Ok([(name, self.value(shape, depth)?)].into_iter().collect()),
                }
            }
            Shape::U64 | Shape::I64 | Shape::U128 | Shape::I128 if self.quotes_wide_integers => {
                match self.primitive(shape)? {
                    Value::Number(number) => Ok(self.text(&number.to_string())?.into()),
                    quoted => Ok(quoted),
                }
            }
            _ => self.primitive(shape),
        }
    }

    /// Leaves out an empty `Added` field, so that an old message has the same JSON in every build.
    fn fields(&mut self, fields: &[Member], depth: usize) -> Decoded {
        let mut object = Map::new();
        for field in fields {
            let name = self.text(&field.name)?;
            let value = self.value(&field.shape, depth)?;
            if !(value.is_null() && matches!(field.shape, Shape::Added(..))) {
                object.insert(name, value);
            }
        }
        Ok(object.into())
    }

    fn items(&mut self, length: usize, item: &Shape, depth: usize) -> Decoded {
        if *item == Shape::U8
            && let Some((bytes, rest)) = self.rest.split_at_checked(length)
            && let Some(text) = (self.as_text)(bytes)
        {
            self.rest = rest;
            return Ok(text.into());
        }
        (0..length).map(|_| self.value(item, depth)).collect()
    }

    fn primitive(&mut self, shape: &Shape) -> Decoded {
        Ok(match shape {
            Shape::Unit => Value::Null,
            Shape::Bool => self.take::<bool>()?.into(),
            Shape::U8 => self.take::<u8>()?.into(),
            Shape::U16 => self.take::<u16>()?.into(),
            Shape::U32 => self.take::<u32>()?.into(),
            Shape::U64 => self.take::<u64>()?.into(),
            Shape::U128 => wide(&self.take::<u128>()?),
            Shape::I8 => self.take::<i8>()?.into(),
            Shape::I16 => self.take::<i16>()?.into(),
            Shape::I32 => self.take::<i32>()?.into(),
            Shape::I64 => self.take::<i64>()?.into(),
            Shape::I128 => wide(&self.take::<i128>()?),
            // Through text, so that 0.1 does not become 0.10000000149011612.
            Shape::F32 => float(self.take::<f32>()?.to_string().parse().unwrap_or(f64::NAN)),
            Shape::F64 => float(self.take()?),
            Shape::Char => self.take::<char>()?.to_string().into(),
            Shape::String => self.take().and_then(|text| self.text(text))?.into(),
            Shape::Raw(length) => {
                let short = || format!("expected {length} bytes");
                let (bytes, rest) = self.rest.split_at_checked(*length).ok_or_else(short)?;
                self.rest = rest;
                self.text(&hex::encode(bytes))?.into()
            }
            _ => return Err("the schema does not have the layout of this value".to_owned()),
        })
    }
}

fn wide(number: &(impl serde::Serialize + ToString)) -> Value {
    serde_json::to_value(number).unwrap_or_else(|_| number.to_string().into())
}

fn float(number: f64) -> Value {
    match number {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        _ if number.is_nan() => "NaN".into(),
        _ => number.into(),
    }
}
