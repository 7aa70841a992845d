//! Converts JSON to encoded messages, with a schema instead of the Rust types.

use core::fmt::{self, Display, Write};
use core::str::FromStr;
use std::collections::BTreeSet;

use serde::Serialize;

use super::decode::DEPTH_MAX;
use super::json::{self, Entries, Form, expected, parse, read};
use super::{Member, Schema, Shape, printable};
use crate::typed::added::trailer;
use crate::typed::changed::{Prefix, neither_form};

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
    /// A field of an `Option` type may be omitted, and an integer may be a decimal string or `10.0`.
    ///
    /// # Errors
    /// A value has the wrong type or is out of range; a field is unknown, repeated or missing; or
    /// the text exceeds 16 MiB or 128 levels of nesting.
    pub fn encode(&self, shape: &Shape, json: &str) -> Result<Vec<u8>, EncodeError> {
        self.encode_with(shape, json, false)
    }

    /// As [`Schema::encode`], but an integer of 2^53 or more must be a decimal string. As a number,
    /// JavaScript may have rounded it.
    #[doc(hidden)]
    pub fn encode_quoted(&self, shape: &Shape, json: &str) -> Result<Vec<u8>, EncodeError> {
        self.encode_with(shape, json, true)
    }

    fn encode_with(
        &self,
        shape: &Shape,
        json: &str,
        needs_quotes: bool,
    ) -> Result<Vec<u8>, EncodeError> {
        let mut encoder = Encoder {
            schema: self,
            bytes: Vec::new(),
            added: Vec::new(),
            path: String::new(),
            is_in_new_form: false,
            needs_quotes,
        };
        let result = parse(json).and_then(|json| encoder.apart(shape, json, 0));
        let path = encoder.path;
        result.map(|parts| parts.concat()).map_err(|reason| EncodeError {
            path: printable(path.strip_prefix('.').unwrap_or(&path)),
            reason: printable(&reason),
        })
    }
}

struct Encoder<'a> {
    schema: &'a Schema,
    bytes: Vec<u8>,
    /// The version of each `Added` field so far, with its bytes and its trailer if it is set.
    added: Vec<(u32, Option<[Vec<u8>; 2]>)>,
    /// The place of the current value. An error leaves it unchanged.
    path: String,
    is_in_new_form: bool,
    /// Integers that a 64-bit float may not hold must be strings.
    needs_quotes: bool,
}

type Encoded = Result<(), String>;

impl Encoder<'_> {
    fn put(&mut self, value: &impl Serialize) -> Encoded {
        if self.bytes.len() + size_of_val(&*self.added) > ENCODED_BYTES_MAX {
            return Err(format!("the message exceeds {} MiB", ENCODED_BYTES_MAX >> 20));
        }
        postcard::to_io(value, &mut self.bytes).map(drop).map_err(|error| error.to_string())
    }

    /// Returns the bytes of a value, and its trailer.
    fn apart(&mut self, shape: &Shape, json: &str, depth: usize) -> Result<[Vec<u8>; 2], String> {
        let outer_bytes = core::mem::take(&mut self.bytes);
        let outer_added = core::mem::take(&mut self.added);
        let encoded = self.value(shape, json, depth);
        let bytes = core::mem::replace(&mut self.bytes, outer_bytes);
        let added = core::mem::replace(&mut self.added, outer_added);
        encoded?;
        Ok([bytes, trailer_of(&added).map_err(|error| error.to_string())?])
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
                    Some((version, new, bytes)) => {
                        let prefix = Prefix { version: *version, bytes: *bytes };
                        self.changed(old, prefix, new, json, depth)
                    }
                }
            }
            Shape::Option(_) if json == "null" => self.put(&false),
            Shape::Option(inner) => self.put(&true).and_then(|()| self.value(inner, json, depth)),
            Shape::Since(_, inner) => self.value(inner, json, depth),
            Shape::Added(version, inner) => {
                let parts = (json != "null").then(|| self.apart(inner, json, depth)).transpose()?;
                self.added.push((*version, parts));
                self.put(&())
            }
            Shape::List(item) => self.array(None, |_| item, json, depth),
            Shape::Array(length, item) => self.array(Some(*length), |_| item, json, depth),
            Shape::Tuple(items) => self.array(Some(items.len()), |at| &items[at], json, depth),
            Shape::Struct(fields) => self.fields(fields, json, depth),
            Shape::Map(key, value) => self.map(key, value, json, depth),
            Shape::Enum(variants) => self.variant(variants, json, depth),
            _ => self.primitive(shape, json),
        }
    }

    /// Unless the JSON names a form, prefers the old one, which every service version reads.
    fn changed(
        &mut self,
        old: &Shape,
        prefix: Prefix,
        new: &Shape,
        json: &str,
        depth: usize,
    ) -> Encoded {
        // Only old forms nest. Otherwise a hostile schema could double the work at each level.
        if self.is_in_new_form {
            return Err("the new form of a changed message cannot be a changed message".to_owned());
        }
        match json::named_form(json, prefix.version)? {
            Form::Any => {}
            Form::Older => return self.value(old, json, depth),
            Form::New(json) => return self.new_form(prefix, new, json, depth),
        }
        let (start, place) = (self.bytes.len(), self.path.len());
        let added = self.added.len();
        self.value(old, json, depth).or_else(|reason| {
            self.bytes.truncate(start);
            self.added.truncate(added);
            let path = self.path.split_off(place);
            self.new_form(prefix, new, json, depth).map_err(|new| {
                if new == reason && self.path[place..] == path {
                    return new;
                }
                let path = path.trim_start_matches('.').to_owned();
                neither_form(new, prefix.version, &EncodeError { path, reason }.to_string())
            })
        })
    }

    fn new_form(&mut self, prefix: Prefix, shape: &Shape, json: &str, depth: usize) -> Encoded {
        prefix.write(&mut self.bytes).map_err(|error| error.to_string())?;
        self.is_in_new_form = true;
        let encoded = self.value(shape, json, depth);
        self.is_in_new_form = false;
        encoded
    }

    fn array<'s>(
        &mut self,
        length: Option<usize>,
        shape: impl Fn(usize) -> &'s Shape,
        json: &str,
        depth: usize,
    ) -> Encoded {
        let items = json::array(json, length)?;
        if length.is_none() {
            self.put(&items.len())?;
        }
        items.iter().enumerate().try_for_each(|(index, item)| {
            self.at(format_args!("[{index}]"), |it| it.value(shape(index), item.get(), depth))
        })
    }

    fn fields(&mut self, fields: &[Member], json: &str, depth: usize) -> Encoded {
        if json.starts_with('[') {
            // A caller from before a version leaves out its fields.
            let is_old = |field: &&Member| !matches!(field.shape, Shape::Added(..));
            let least = fields.iter().take_while(is_old).count();
            let length = json::array(json, None)?.len().clamp(least, fields.len());
            self.array(Some(length), |at| &fields[at].shape, json, depth)?;
            return fields[length..].iter().try_for_each(|it| self.value(&it.shape, "null", depth));
        }
        let mut values = vec![None; fields.len()];
        for (name, value) in read::<Entries<'_>>(json, "an object")?.0 {
            self.at(format_args!(".{name}"), |_| {
                let earlier = values[find(fields, &name, "field")?].replace(value.get());
                earlier.map_or(Ok(()), |_| Err(json::FIELD_REPEATED.to_owned()))
            })?;
        }
        fields.iter().zip(values).try_for_each(|(field, value)| {
            self.at(format_args!(".{}", field.name), |it| {
                let value = value.or(field.is_optional().then_some("null"));
                it.value(&field.shape, value.ok_or(json::FIELD_MISSING)?, depth)
            })
        })
    }

    fn map(&mut self, key: &Shape, value: &Shape, json: &str, depth: usize) -> Encoded {
        let (Entries(entries), mut keys) =
            (read::<Entries<'_>>(json, "an object")?, BTreeSet::new());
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
                    return Err(json::KEY_REPEATED.to_owned());
                }
                it.value(value, item.get(), depth)
            })
        })
    }

    fn variant(&mut self, variants: &[Member], json: &str, depth: usize) -> Encoded {
        let (name, contents) = json::variant(json)?;
        let index = find(variants, &name, "variant")?;
        self.put(&index)?;
        self.at(format_args!(".{name}"), |it| match (&variants[index].shape, contents) {
            (shape, Some(contents)) => it.value(shape, contents, depth),
            (Shape::Unit, None) => Ok(()),
            (_, None) => Err(json::VALUE_MISSING.to_owned()),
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
            Shape::F32 => self.put(&json::float(json, f32::is_finite)?),
            Shape::F64 => self.put(&json::float(json, f64::is_finite)?),
            Shape::Char => self.put(&read::<char>(json, "one character")?),
            Shape::String => self.put(&json::string(json)?),
            Shape::Raw(length) => {
                let wanted = format!("{length} bytes as a hexadecimal string");
                let bytes = hex::decode(read::<String>(json, &wanted)?).ok();
                let bytes = bytes.filter(|bytes| bytes.len() == *length);
                bytes.map(|bytes| self.bytes.extend(bytes)).ok_or_else(|| expected(&wanted, json))
            }
            _ => Err("the schema does not have the layout of this value".to_owned()),
        }
    }

    fn integer<T: FromStr + Display + Serialize>(&mut self, json: &str, range: [T; 2]) -> Encoded {
        let value = json::integer(json, range)?;
        if self.needs_quotes {
            json::require_quotes_if_large(json)?;
        }
        self.put(&value)
    }
}

fn trailer_of(added: &[(u32, Option<[Vec<u8>; 2]>)]) -> postcard::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let set = added.iter().filter(|(_, parts)| parts.is_some());
    let Some(newest) = set.map(|(version, _)| *version).max() else { return Ok(bytes) };
    trailer::write_head(newest, &mut bytes)?;
    for (version, parts) in added.iter().filter(|(version, _)| *version <= newest) {
        let lengths = parts.as_ref().map(|parts| parts.each_ref().map(Vec::len));
        trailer::write_record_head(*version, lengths, &mut bytes)?;
        bytes.extend(parts.iter().flatten().flatten());
    }
    Ok(bytes)
}

fn find(members: &[Member], name: &str, noun: &str) -> Result<usize, String> {
    let is_named = |it: &Member| it.name == name || it.aliases.iter().any(|alias| alias == name);
    members.iter().position(is_named).ok_or_else(|| {
        let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
        json::unknown(noun, name, &names)
    })
}
