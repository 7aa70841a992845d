//! Decodes commands as Simple Binary Encoding (SBE) messages, using a schema that is loaded at run time.

mod charset;
mod primitive;
mod schema;
#[cfg(test)]
mod tests;
mod xml;

use serde_json::{Map, Value, json};

use quorate::text::escape;

use self::charset::Charset;
use self::primitive::{Primitive, Scalar};
pub(crate) use self::schema::Schema;
use self::schema::{Body, Field, Group, Shape, Type};
use crate::decoder::SchemaFile;
use crate::render::{hex, pair};
use quorate::cli::failure::Failure;
use quorate::runtime::terminal::complain;

/// The most fields and group entries in one message. Constants take no bytes, so the message's size is no bound.
const VALUES_MAX: usize = 1 << 20;
/// The JSON key of the message's name.
const NAME_KEY: &str = "message";
/// The JSON key of the number of bytes after the last known field.
const TRAILING_KEY: &str = "more_bytes";

/// Why a command is not a message of the schema.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
enum DecodeError {
    #[error("{what} at byte {at} needs {needed} bytes, but only {left} remain")]
    Truncated { what: String, at: usize, needed: usize, left: usize },
    #[error("the schema id is {found}, expected {expected}")]
    Schema { found: u64, expected: u64 },
    #[error("no message has the template id {0}")]
    Template(u64),
    #[error("the message has more than {VALUES_MAX} values")]
    TooManyValues,
}

type Object = Map<String, Value>;
type Result<T> = core::result::Result<T, DecodeError>;

/// A decoded message.
struct Decoded<'a> {
    name: &'a str,
    fields: Object,
    trailing_bytes: usize,
}

impl Schema {
    /// Decodes a command into a JSON object. If it is not a message of this schema, the object has the reason and the bytes.
    pub(crate) fn json(&self, command: &[u8]) -> Value {
        let Decoded { name, fields, trailing_bytes } = match self.decode(command) {
            Ok(decoded) => decoded,
            Err(error) => return json!({ "misfit": error.to_string(), "bytes": hex(command) }),
        };
        // An SBE name cannot contain a dot, so the new key is free.
        let fields = fields.into_iter().map(|(key, value)| match key.as_str() {
            NAME_KEY | TRAILING_KEY => (format!("field.{key}"), value),
            _ => (key, value),
        });
        let trailing = (trailing_bytes > 0).then(|| (TRAILING_KEY.into(), json!(trailing_bytes)));
        [(NAME_KEY.into(), json!(name))]
            .into_iter()
            .chain(fields)
            .chain(trailing)
            .collect::<Object>()
            .into()
    }

    /// Decodes a command into `Name field=value ...`. The text is not yet escaped for a terminal.
    pub(crate) fn text(&self, command: &[u8]) -> String {
        match self.decode(command) {
            Ok(Decoded { name, fields, trailing_bytes }) => {
                let mut words = vec![name.to_owned()];
                words.extend(fields.iter().map(|(key, value)| pair(key, value)));
                words.extend(
                    (trailing_bytes > 0).then(|| format!("{TRAILING_KEY}={trailing_bytes}")),
                );
                words.join(" ")
            }
            Err(error) => format!("({error}) {}", hex(command)),
        }
    }

    fn decode(&self, bytes: &[u8]) -> Result<Decoded<'_>> {
        let big_endian = self.big_endian;
        let mut reader = Reader { bytes, at: 0, big_endian, version: 0, values_left: VALUES_MAX };
        let header = reader.take("the message header", self.header.bytes)?;
        let [block_length, template, schema, version] =
            ["blockLength", "templateId", "schemaId", "version"]
                .map(|name| reader.counter(&self.header, name, header));
        if schema != self.id {
            return Err(DecodeError::Schema { found: schema, expected: self.id });
        }
        let message = self.messages.get(&template).ok_or(DecodeError::Template(template))?;
        reader.version = version;
        let fields = reader.body(&message.name, &message.body, block_length as usize)?;
        Ok(Decoded { name: &message.name, fields, trailing_bytes: bytes.len() - reader.at })
    }
}

/// A cursor over one message.
struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
    big_endian: bool,
    /// The schema version that encoded the message.
    version: u64,
    values_left: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, what: &str, needed: usize) -> Result<&'a [u8]> {
        let (at, rest) = (self.at, &self.bytes[self.at..]);
        let truncated =
            || DecodeError::Truncated { what: what.into(), at, needed, left: rest.len() };
        let taken = rest.get(..needed).ok_or_else(truncated)?;
        self.at += needed;
        Ok(taken)
    }

    fn body(&mut self, name: &str, body: &Body, block_length: usize) -> Result<Object> {
        let values = 1 + body.fields.iter().map(|field| field.of.values).sum::<usize>();
        self.values_left =
            self.values_left.checked_sub(values).ok_or(DecodeError::TooManyValues)?;
        let (block, version) = (self.take(name, block_length)?, self.version);
        let mut object = self.fields(&body.fields, block);
        for group in body.groups.iter().filter(|group| group.since_version <= version) {
            object.insert(group.name.clone(), self.group(group)?);
        }
        for data in body.data.iter().filter(|data| data.since_version <= version) {
            object.insert(data.name.clone(), self.data(data)?);
        }
        Ok(object)
    }

    fn group(&mut self, group: &Group) -> Result<Value> {
        let dimension = self.take(&group.name, group.dimension.bytes)?;
        let [block_length, entries] = ["blockLength", "numInGroup"]
            .map(|name| self.counter(&group.dimension, name, dimension));
        (0..entries).map(|_| self.body(&group.name, &group.body, block_length as usize)).collect()
    }

    fn data(&mut self, data: &Field) -> Result<Value> {
        let content = data.of.member("varData").expect("checked when the schema was read");
        let prefix = self.take(&data.name, content.offset)?;
        let bytes = self.take(&data.name, self.counter(&data.of, "length", prefix) as usize)?;
        let charset = match content.of.shape {
            Shape::Simple { charset, .. } => charset,
            _ => None,
        };
        Ok(string(bytes, charset))
    }

    /// Reads a length, count or id from a composite. A negative one becomes `u64::MAX`, which fits no message.
    fn counter(&self, composite: &Type, name: &str, bytes: &[u8]) -> u64 {
        let value = composite.member(name).and_then(|member| match &member.of.shape {
            Shape::Constant(value) => value.as_u64(),
            Shape::Simple { primitive, .. } | Shape::Enum { primitive, .. } => {
                primitive.read(&bytes[member.offset..], self.big_endian).json().as_u64()
            }
            _ => None,
        });
        value.unwrap_or(u64::MAX)
    }

    /// The fields of a block or composite. Those that an older message lacks are null.
    fn fields(&self, fields: &[Field], block: &[u8]) -> Object {
        let value = |field: &Field| {
            // A constant takes no bytes, so its offset may lie past the block.
            let start = if field.of.bytes == 0 { 0 } else { field.offset };
            match block.get(start..start + field.of.bytes) {
                Some(bytes) if field.since_version <= self.version => self.value(&field.of, bytes),
                _ => Value::Null,
            }
        };
        fields.iter().map(|field| (field.name.clone(), value(field))).collect()
    }

    fn value(&self, of: &Type, bytes: &[u8]) -> Value {
        let read = |primitive: Primitive, bytes| primitive.read(bytes, self.big_endian);
        // Schemas write `nullValue="0"` for a char whose null is NUL, so NUL is always null in an optional char.
        let is_null = |primitive, value| {
            of.null.is_some_and(|null| {
                value == null || (primitive == Primitive::Char && value == Scalar::Unsigned(0))
            })
        };
        let number = |primitive, value: Scalar| {
            if is_null(primitive, value) { Value::Null } else { value.json() }
        };
        match of.shape {
            Shape::Constant(ref value) => value.clone(),
            Shape::Simple { primitive, length, charset }
                if primitive == Primitive::Char
                    || (primitive == Primitive::Uint8 && charset.is_some() && length > 1) =>
            {
                let absent = match bytes {
                    [_] => is_null(primitive, read(primitive, bytes)),
                    _ => of.null.is_some() && bytes.iter().all(|&byte| byte == 0),
                };
                if absent {
                    return Value::Null;
                }
                let unit = charset.map_or(1, Charset::unit_bytes);
                let nul = bytes.chunks(unit).position(|unit| unit.iter().all(|&byte| byte == 0));
                string(&bytes[..nul.map_or(bytes.len(), |units| units * unit)], charset)
            }
            Shape::Simple { primitive, length: 1, .. } => number(primitive, read(primitive, bytes)),
            Shape::Simple { primitive, .. } => {
                let elements = bytes.chunks(primitive.bytes());
                elements.map(|element| number(primitive, read(primitive, element))).collect()
            }
            Shape::Enum { primitive, ref names } => {
                let value = read(primitive, bytes);
                let name = names.iter().find(|(known, _)| *known == value);
                name.map_or_else(|| number(primitive, value), |(_, name)| json!(name))
            }
            Shape::Set { primitive, ref names } => {
                let bits = match read(primitive, bytes) {
                    Scalar::Unsigned(bits) => bits,
                    Scalar::Signed(bits) => bits.cast_unsigned(),
                    Scalar::Float(_) | Scalar::Double(_) => 0,
                };
                let set = names.iter().filter(|(bit, _)| bits >> bit & 1 == 1);
                set.map(|(_, name)| json!(name)).collect()
            }
            Shape::Composite(ref members) => self.fields(members, bytes).into(),
        }
    }
}

/// Text in its declared encoding, or printable UTF-8 if none is declared. Anything else becomes `0x` and hexadecimal digits.
fn string(bytes: &[u8], charset: Option<Charset>) -> Value {
    let text = match charset {
        Some(charset) => charset.decode(bytes),
        None => escape::printable(bytes).map(str::to_owned),
    };
    text.unwrap_or_else(|| format!("0x{}", hex(bytes))).into()
}

/// Reads the file of `--sbe`, and prints its warnings.
pub(crate) fn load(file: &std::path::Path) -> core::result::Result<Box<dyn SchemaFile>, Failure> {
    let schema = Schema::read(file).map_err(Failure::usage)?;
    for warning in &schema.warnings {
        complain(warning);
    }
    Ok(Box::new(schema))
}

impl SchemaFile for Schema {
    fn command_text(&self, command: &[u8]) -> String {
        self.text(command)
    }

    fn command_json(&self, command: &[u8]) -> Value {
        self.json(command)
    }
}
