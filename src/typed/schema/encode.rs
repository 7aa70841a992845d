//! Converts JSON to encoded messages, with a schema instead of the Rust types.
//!
//! Values stay JSON text until their type is known, so no number passes through a float.

use core::fmt::{self, Display, Write};
use core::str::FromStr;
use std::collections::BTreeSet;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::decode::DEPTH_MAX;
use super::{Member, Schema, Shape, printable};
use crate::typed::changed::marker;

const JSON_BYTES_MAX: usize = 16 << 20;
/// Omitted fields make a message longer than its JSON.
const ENCODED_BYTES_MAX: usize = 64 << 20;

/// Why JSON is not a message of the given shape.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{path}{}{reason}", if path.is_empty() { "" } else { ": " })]
pub struct EncodeError {
    path: String,
    reason: String,
}

impl EncodeError {
    /// Returns the place of the wrong value, such as `Transfer.legs[2].amount`. It is empty for the
    /// message as a whole.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }
}

impl Schema {
    /// Encodes JSON as a message whose layout is `shape`. This is the inverse of [`Schema::decode`].
    /// A field of an `Option` type may be omitted, and an integer may be a decimal string.
    ///
    /// # Errors
    /// A value has the wrong type or is out of range; a field is unknown, repeated or missing; or
    /// the text exceeds 16 MiB or 128 levels of nesting.
    pub fn encode(&self, shape: &Shape, json: &str) -> Result<Vec<u8>, EncodeError> {
        let mut encoder =
            Encoder { schema: self, bytes: Vec::new(), path: String::new(), is_in_new_form: false };
        let result = if json.len() > JSON_BYTES_MAX {
            Err(format!("the JSON has {} bytes; the limit is {JSON_BYTES_MAX}", json.len()))
        } else {
            parse(json).and_then(|json| encoder.value(shape, json, 0))
        };
        let Encoder { bytes, path, .. } = encoder;
        result.map(|()| bytes).map_err(|reason| EncodeError {
            path: printable(path.strip_prefix('.').unwrap_or(&path)),
            reason: printable(&reason),
        })
    }
}

/// Checks the syntax, and removes the surrounding white space.
fn parse(json: &str) -> Result<&str, String> {
    serde_json::from_str(json).map(RawValue::get).map_err(|error| {
        format!("expected JSON: {error}").replace(" at line 1 column ", " at column ")
    })
}

struct Encoder<'a> {
    schema: &'a Schema,
    bytes: Vec<u8>,
    /// The place of the current value. An error leaves it unchanged.
    path: String,
    is_in_new_form: bool,
}

type Encoded = Result<(), String>;

impl Encoder<'_> {
    fn put(&mut self, value: &impl Serialize) -> Encoded {
        if self.bytes.len() > ENCODED_BYTES_MAX {
            return Err(format!("the message exceeds {} MiB", ENCODED_BYTES_MAX >> 20));
        }
        postcard::to_io(value, &mut self.bytes).map(drop).map_err(|error| error.to_string())
    }

    fn at(&mut self, step: fmt::Arguments<'_>, work: impl FnOnce(&mut Self) -> Encoded) -> Encoded {
        let length = self.path.len();
        self.path.write_fmt(step).map_err(|error| error.to_string())?;
        work(self).map(|()| self.path.truncate(length))
    }

    fn value(&mut self, shape: &Shape, json: &str, depth: usize) -> Encoded {
        if depth == DEPTH_MAX {
            return Err(format!("it nests deeper than {DEPTH_MAX} levels"));
        }
        let depth = depth + 1;
        match shape {
            Shape::Type(key) => {
                let undefined = || format!("the type {key} is not defined");
                let old = self.schema.types.get(key).ok_or_else(undefined)?;
                match self.schema.changed.get(key) {
                    None => self.value(old, json, depth),
                    Some((version, new)) => self.changed(old, *version, new, json, depth),
                }
            }
            Shape::Option(_) if json == "null" => self.put(&false),
            Shape::Option(inner) => self.put(&true).and_then(|()| self.value(inner, json, depth)),
            Shape::Since(_, inner) => self.value(inner, json, depth),
            Shape::List(item) => self.array(None, |_| item, json, depth),
            Shape::Array(length, item) => self.array(Some(*length), |_| item, json, depth),
            Shape::Tuple(items) => self.array(Some(items.len()), |at| &items[at], json, depth),
            Shape::Struct(fields) => self.fields(fields, json, depth),
            Shape::Map(key, value) => self.map(key, value, json, depth),
            Shape::Enum(variants) => self.variant(variants, json, depth),
            _ => self.primitive(shape, json),
        }
    }

    /// Prefers the old form, which every service version reads.
    fn changed(
        &mut self,
        old: &Shape,
        version: u32,
        new: &Shape,
        json: &str,
        depth: usize,
    ) -> Encoded {
        // Only old forms nest. Otherwise a hostile schema could double the work at each level.
        if self.is_in_new_form {
            return Err("the new form of a changed message cannot be a changed message".to_owned());
        }
        let (start, place) = (self.bytes.len(), self.path.len());
        self.value(old, json, depth).or_else(|_| {
            self.bytes.truncate(start);
            self.path.truncate(place);
            self.bytes.extend(marker(version));
            self.is_in_new_form = true;
            let encoded = self.value(new, json, depth);
            self.is_in_new_form = false;
            encoded
        })
    }

    fn array<'s>(
        &mut self,
        length: Option<usize>,
        shape: impl Fn(usize) -> &'s Shape,
        json: &str,
        depth: usize,
    ) -> Encoded {
        let items: Vec<&RawValue> = read(json, "an array")?;
        match length {
            None => self.put(&items.len())?,
            Some(length) if length == items.len() => {}
            Some(length) => return Err(format!("expected {length} values, found {}", items.len())),
        }
        items.iter().enumerate().try_for_each(|(index, item)| {
            self.at(format_args!("[{index}]"), |it| it.value(shape(index), item.get(), depth))
        })
    }

    fn fields(&mut self, fields: &[Member], json: &str, depth: usize) -> Encoded {
        let mut values = vec![None; fields.len()];
        for (name, value) in read::<Entries<'_>>(json, "an object")?.0 {
            self.at(format_args!(".{name}"), |_| {
                let earlier = values[find(fields, &name, "field")?].replace(value.get());
                earlier.map_or(Ok(()), |_| Err("the field is repeated".to_owned()))
            })?;
        }
        fields.iter().zip(values).try_for_each(|(field, value)| {
            let is_optional = matches!(field.shape, Shape::Option(_) | Shape::Since(..));
            self.at(format_args!(".{}", field.name), |it| {
                let value = value.or(is_optional.then_some("null"));
                it.value(&field.shape, value.ok_or("the field is missing")?, depth)
            })
        })
    }

    fn map(&mut self, key: &Shape, value: &Shape, json: &str, depth: usize) -> Encoded {
        let (Entries(entries), mut keys) = (read(json, "an object")?, BTreeSet::new());
        self.put(&entries.len())?;
        entries.iter().try_for_each(|(name, item)| {
            let quoted = serde_json::Value::from(name.as_str()).to_string();
            self.at(format_args!("[{quoted}]"), |it| {
                let (start, place) = (it.bytes.len(), it.path.len());
                // A key that is not a string is JSON inside the string.
                if let Err(reason) = it.value(key, &quoted, depth) {
                    it.bytes.truncate(start);
                    it.path.truncate(place);
                    it.value(key, parse(name).map_err(|_| reason)?, depth)?;
                }
                if !keys.insert(it.bytes[start..].to_vec()) {
                    return Err("the key is repeated".to_owned());
                }
                it.value(value, item.get(), depth)
            })
        })
    }

    fn variant(&mut self, variants: &[Member], json: &str, depth: usize) -> Encoded {
        let wanted = "a variant's name, or an object with that name as its only key";
        let (name, contents) = if json.starts_with('"') {
            (read(json, wanted)?, None)
        } else {
            let entries = <[_; 1]>::try_from(read::<Entries<'_>>(json, wanted)?.0);
            let [(name, contents)] = entries.map_err(|_| expected(wanted, json))?;
            (name, Some(contents.get()))
        };
        let index = find(variants, &name, "variant")?;
        self.put(&index)?;
        self.at(format_args!(".{name}"), |it| match (&variants[index].shape, contents) {
            (shape, Some(contents)) => it.value(shape, contents, depth),
            (Shape::Unit, None) => Ok(()),
            (_, None) => Err("the variant's value is missing".to_owned()),
        })
    }

    fn primitive(&mut self, shape: &Shape, json: &str) -> Encoded {
        match shape {
            Shape::Unit => read(json, "null"),
            Shape::Bool => self.put(&read::<bool>(json, "true or false")?),
            Shape::U8 => self.integer(json, [0, u8::MAX]),
            Shape::U16 => self.integer(json, [0, u16::MAX]),
            Shape::U32 => self.integer(json, [0, u32::MAX]),
            Shape::U64 => self.integer(json, [0, u64::MAX]),
            Shape::U128 => self.integer(json, [0, u128::MAX]),
            Shape::I8 => self.integer(json, [i8::MIN, i8::MAX]),
            Shape::I16 => self.integer(json, [i16::MIN, i16::MAX]),
            Shape::I32 => self.integer(json, [i32::MIN, i32::MAX]),
            Shape::I64 => self.integer(json, [i64::MIN, i64::MAX]),
            Shape::I128 => self.integer(json, [i128::MIN, i128::MAX]),
            Shape::F32 => self.float(json, f32::is_finite),
            Shape::F64 => self.float(json, f64::is_finite),
            Shape::Char => self.put(&read::<char>(json, "one character")?),
            Shape::String => self.put(&read::<String>(json, "a Unicode string")?),
            Shape::Raw(length) => {
                let wanted = format!("{length} bytes as a hexadecimal string");
                let bytes = hex::decode(read::<String>(json, &wanted)?).ok();
                let bytes = bytes.filter(|bytes| bytes.len() == *length);
                bytes.map(|bytes| self.bytes.extend(bytes)).ok_or_else(|| expected(&wanted, json))
            }
            _ => Err("the schema does not have the layout of this value".to_owned()),
        }
    }

    fn integer<T>(&mut self, json: &str, [min, max]: [T; 2]) -> Encoded
    where
        T: FromStr + Display + Serialize,
    {
        let wrong = |_| expected(&format!("an integer from {min} to {max}"), json);
        self.put(&json.trim_matches('"').parse::<T>().map_err(wrong)?)
    }

    fn float<T: FromStr + Serialize + Copy>(
        &mut self,
        json: &str,
        finite: fn(T) -> bool,
    ) -> Encoded {
        let number = match json.trim_matches('"') {
            word @ ("NaN" | "Infinity" | "-Infinity") => word.parse().ok(),
            _ => json.parse().ok().filter(|number| finite(*number)),
        };
        let wrong = || expected(&format!("a {}-bit float", 8 * size_of::<T>()), json);
        self.put(&number.ok_or_else(wrong)?)
    }
}

fn read<'a, T: Deserialize<'a>>(json: &'a str, wanted: &str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|_| expected(wanted, json))
}

fn expected(wanted: &str, json: &str) -> String {
    format!("expected {wanted}, found {json:.60}")
}

fn find(members: &[Member], name: &str, noun: &str) -> Result<usize, String> {
    let is_named = |it: &Member| it.name == name || it.aliases.iter().any(|alias| alias == name);
    members.iter().position(is_named).ok_or_else(|| {
        let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
        format!("unknown {noun} \"{name:.60}\"; expected one of {}", names.join(", "))
    })
}

/// An object's entries in order. A map would hide repeated keys.
struct Entries<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Deserialize<'a> for Entries<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a> Visitor<'a> for Entries<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(entry) = map.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}
