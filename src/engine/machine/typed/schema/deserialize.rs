//! Reads JSON into Rust types, by the same rules as [`Schema::encode`](super::Schema::encode).
//!
//! The types know more than their schema: their text forms, defaults and validation.

use core::any::type_name;
use core::fmt::{self, Display};
use std::collections::BTreeSet;
use std::vec;

use serde::Serialize;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};
use serde_json::value::RawValue;

use super::decode::DEPTH_MAX;
use super::equal_keys::{Collection, Pass};
use super::json::{self, Entries, read};
use super::printable;
use crate::typed::added::is_added;

/// Parses one value. The error names the place of what is wrong.
pub(crate) fn from_json<T: Serialize + DeserializeOwned>(text: &str) -> Result<T, String> {
    let json = json::parse(text)?;
    let read = |pass: &Pass| {
        let address = json.as_ptr().addr();
        T::deserialize(Reader { source: json, json, address, key: None, depth: 0, pass })
            .map_err(|error| error.to_string())
    };
    let first = Pass::default();
    let value = read(&first)?;
    first.find_loss(&value, |pass| read(pass).ok()).map_or(Ok(value), |failing| read(&failing))
}

#[derive(Debug)]
struct Error {
    path: String,
    reason: String,
}

impl Error {
    /// Prepends a step to the path.
    fn within(mut self, step: &str) -> Self {
        self.path.insert_str(0, step);
        self
    }

    fn at_member(name: &str, reason: &str) -> Self {
        Self { path: format!(".{name}"), reason: reason.to_owned() }
    }
}

impl From<String> for Error {
    fn from(reason: String) -> Self {
        Self { path: String::new(), reason }
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = printable(self.path.strip_prefix('.').unwrap_or(&self.path));
        write!(f, "{path}{}{}", if path.is_empty() { "" } else { ": " }, printable(&self.reason))
    }
}

impl core::error::Error for Error {}

impl de::Error for Error {
    fn custom<T: Display>(reason: T) -> Self {
        reason.to_string().into()
    }
    fn missing_field(name: &'static str) -> Self {
        Self::at_member(name, json::FIELD_MISSING)
    }
    fn duplicate_field(name: &'static str) -> Self {
        Self::at_member(name, json::FIELD_REPEATED)
    }
    fn unknown_variant(name: &str, names: &'static [&'static str]) -> Self {
        json::unknown("variant", name, names).into()
    }
}

/// One JSON value.
#[derive(Clone, Copy)]
struct Reader<'a, 'de> {
    /// The whole message. `json` is a part of it, except inside a key.
    source: &'de str,
    json: &'a str,
    /// The address of `json` in `source`, or of the key that contains it.
    address: usize,
    /// For the key of a map, the contents of the string.
    key: Option<&'a str>,
    depth: usize,
    pass: &'a Pass,
}

impl<'a, 'de> Reader<'a, 'de> {
    /// The JSON of a value that is not a string. In a key, it is written inside the string.
    fn unquoted(self) -> &'a str {
        self.key.and_then(|key| json::parse(key).ok()).unwrap_or(self.json)
    }

    fn deeper(self) -> Result<Self, Error> {
        if self.depth == DEPTH_MAX {
            return Err(format!("it nests deeper than {DEPTH_MAX} levels").into());
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }

    fn part(self, json: &'a str) -> Self {
        let is_in_source = self.source.as_bytes().as_ptr_range().contains(&json.as_ptr());
        let address = if is_in_source { json.as_ptr().addr() } else { self.address };
        Self { json, address, key: None, ..self }
    }

    /// Notes a map or set of the type `T`, and returns how many of its `length` entries to read.
    fn enter<T>(self, length: usize) -> Result<usize, String> {
        let Self { address, depth, .. } = self;
        self.pass.enter(Collection { size: (type_name::<T>(), length), address, depth })
    }

    /// Finds this string in the message, for a type that deserializes a `&str`.
    fn borrowed(self) -> Option<&'de str> {
        let text: &str = serde_json::from_str(self.json).ok()?;
        let start = text.as_ptr().addr().checked_sub(self.source.as_ptr().addr())?;
        self.source.get(start..start.checked_add(text.len())?)
    }

    fn array<V: Visitor<'de>>(self, length: Option<usize>, visitor: V) -> Result<V::Value, Error> {
        self.items(length, false, visitor)
    }

    fn items<V: Visitor<'de>>(
        self,
        length: Option<usize>,
        are_fields: bool,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut items = json::array(self.unquoted(), length)?;
        if type_name::<V::Value>().split('<').next().is_some_and(|name| name.ends_with("Set")) {
            items.truncate(self.enter::<V::Value>(items.len())?);
        }
        let count = items.len();
        let mut items =
            Items { are_fields, outer: self.deeper()?, rest: items.into_iter(), index: 0 };
        let value = visitor.visit_seq(&mut items)?;
        if items.index < count {
            return Err(format!("expected {} values, found {count}", items.index).into());
        }
        Ok(value)
    }

    /// Reads a struct with these `fields`, or else a map.
    fn object<V: Visitor<'de>>(
        self,
        fields: Option<&'static [&'static str]>,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut entries = read::<Entries<'a, &'a RawValue>>(self.unquoted(), "an object")?.0;
        if fields.is_none() {
            entries.truncate(self.enter::<V::Value>(entries.len())?);
        }
        let (outer, rest) = (self.deeper()?, entries.into_iter());
        visitor.visit_map(Members { outer, fields, rest, seen: BTreeSet::new(), current: None })
    }
}

/// Removes the position from an error of `serde_json`, which has seen only a part of the message.
fn without_position(error: &serde_json::Error) -> Error {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(&*text, |(reason, _)| reason).to_owned().into()
}

macro_rules! integers {
    ($($method:ident $visit:ident $type:ty),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(json::integer(self.json, [<$type>::MIN, <$type>::MAX])?)
        }
    )*};
}

/// The type decides what it accepts, so there is no rule to apply.
macro_rules! unchecked {
    ($($method:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let mut deserializer = serde_json::Deserializer::from_reader(self.json.as_bytes());
            (&mut deserializer).$method(visitor).map_err(|error| without_position(&error))
        }
    )*};
}

impl<'de> Deserializer<'de> for Reader<'_, 'de> {
    type Error = Error;

    integers! {
        deserialize_u8 visit_u8 u8, deserialize_u16 visit_u16 u16, deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64, deserialize_u128 visit_u128 u128,
        deserialize_i8 visit_i8 i8, deserialize_i16 visit_i16 i16, deserialize_i32 visit_i32 i32,
        deserialize_i64 visit_i64 i64, deserialize_i128 visit_i128 i128
    }

    unchecked!(deserialize_any, deserialize_bytes, deserialize_byte_buf, deserialize_ignored_any);

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(read(self.unquoted(), "true or false")?)
    }
    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f32(json::float(self.unquoted(), f32::is_finite)?)
    }
    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f64(json::float(self.unquoted(), f64::is_finite)?)
    }
    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_char(read(self.json, "one character")?)
    }
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.borrowed() {
            Some(text) => visitor.visit_borrowed_str(text),
            None => visitor.visit_string(json::string(self.json)?),
        }
    }
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.json == "null" { visitor.visit_none() } else { visitor.visit_some(self.deeper()?) }
    }
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        read::<()>(self.unquoted(), "null")?;
        visitor.visit_unit()
    }
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self.deeper()?)
    }
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.array(None, visitor)
    }
    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.array(Some(length), visitor)
    }
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.array(Some(length), visitor)
    }
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.object(None, visitor)
    }
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // An empty list of messages must not become one message whose fields all have defaults.
        let items = self.unquoted().strip_prefix('[');
        if items.is_some_and(|items| fields.is_empty() || items.trim() != "]") {
            self.items(None, true, visitor)
        } else {
            self.object(Some(fields), visitor)
        }
    }
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let json = Some(self.unquoted()).filter(|json| json.starts_with('{')).unwrap_or(self.json);
        let ((name, contents), outer) = (json::variant(json)?, self.deeper()?);
        // The type would read a misspelt name as its `#[serde(other)]` variant.
        if !variants.is_empty() && !variants.contains(&name.as_str()) {
            return Err(json::unknown("variant", &name, variants).into());
        }
        visitor.visit_enum(Variant { name, contents: contents.map(|json| outer.part(json)) })
    }
}

struct Items<'a, 'de> {
    /// They are the fields of a struct, and not the elements of a list.
    are_fields: bool,
    outer: Reader<'a, 'de>,
    rest: vec::IntoIter<&'a RawValue>,
    index: usize,
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(item) = self.rest.next() else {
            // A caller from before a version leaves out its fields.
            let is_omitted = self.are_fields && is_added::<S::Value>();
            return is_omitted.then(|| seed.deserialize(self.outer.part("null"))).transpose();
        };
        let value = seed.deserialize(self.outer.part(item.get()));
        self.index += 1;
        value.map(Some).map_err(|error| error.within(&format!("[{}]", self.index - 1)))
    }
}

struct Members<'a, 'de> {
    outer: Reader<'a, 'de>,
    /// The names and aliases of a struct's fields. `None` for a map.
    fields: Option<&'static [&'static str]>,
    rest: vec::IntoIter<(&'a RawValue, &'a RawValue)>,
    seen: BTreeSet<String>,
    /// The step to the value whose key was read last, and that value.
    current: Option<(String, &'a RawValue)>,
}

impl<'de> MapAccess<'de> for Members<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some((quoted, value)) = self.rest.next() else { return Ok(None) };
        let name: String = read(quoted.get(), "a Unicode string")?;
        let (step, repeated) = match self.fields {
            Some(fields) if !fields.contains(&name.as_str()) => {
                return Err(Error::at_member(&name, &json::unknown("field", &name, fields)));
            }
            Some(_) => (format!(".{name}"), json::FIELD_REPEATED),
            None => (format!("[{quoted}]"), json::KEY_REPEATED),
        };
        if !self.seen.insert(name.clone()) {
            return Err(Error { path: step, reason: repeated.to_owned() });
        }
        let key = seed.deserialize(Reader { key: Some(&name), ..self.outer.part(quoted.get()) });
        let key = key.map_err(|error| error.within(&step))?;
        self.current = Some((step, value));
        Ok(Some(key))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let no_key = || "the type reads a value before its key".to_owned();
        let (step, value) = self.current.take().ok_or_else(no_key)?;
        seed.deserialize(self.outer.part(value.get())).map_err(|error| error.within(&step))
    }
}

struct Variant<'a, 'de> {
    name: String,
    contents: Option<Reader<'a, 'de>>,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn read<T>(self, work: impl FnOnce(Reader<'a, 'de>) -> Result<T, Error>) -> Result<T, Error> {
        let missing = || Error::at_member(&self.name, json::VALUE_MISSING);
        work(self.contents.ok_or_else(missing)?)
            .map_err(|error| error.within(&format!(".{}", self.name)))
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let variant: Result<_, Error> = seed.deserialize(self.name.as_str().into_deserializer());
        Ok((variant?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.contents.is_none() { Ok(()) } else { self.read(|it| Ok(read(it.json, "null")?)) }
    }
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.read(|it| seed.deserialize(it))
    }
    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.read(|it| it.array(Some(length), visitor))
    }
    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.read(|it| it.deserialize_struct("", fields, visitor))
    }
}
