//! What a schema consists of, and its JSON form.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::typed::changed::Prefix;
use quorate_base::limits::SCHEMA_BYTES_MAX;

/// The layout of a service's messages and stored state.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Schema {
    /// The service's name.
    pub service: String,
    /// The newest service version of the build.
    pub version: u32,
    /// The layout of `Machine::Command`.
    pub command: Shape,
    /// The layout of `Machine::Reply`.
    pub reply: Shape,
    /// The layout of `Machine::Error`.
    pub error: Shape,
    /// The layout of `Machine::Query`.
    pub query: Shape,
    /// The layout of `Machine::Answer`.
    pub answer: Shape,
    /// The layout of `Machine::Event`.
    pub event: Shape,
    /// The declared messages of output streams, by stream name or by a prefix that ends in `*`.
    pub streams: BTreeMap<String, Shape>,
    /// The stored state.
    pub state: Shape,
    /// The targets of [`Shape::Type`]. Types that share a name are numbered: `Result#2`.
    pub types: BTreeMap<String, Shape>,
    /// The entries of [`Schema::types`] that are the old form of a [`Changed`](crate::typed::Changed)
    /// message, each with the version, the layout and the prefix length of its new form.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub changed: BTreeMap<String, (u32, Shape, u16)>,
    /// The name and the start value of each of `Machine::LIMITS`, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<(String, u64)>,
    /// The types that the encoding can write but not read, each with the reason.
    pub unreadable: Vec<String>,
    /// The types that a restart does not reproduce: a stored field is skipped, or a `HashMap` or
    /// `HashSet` is written in its own order.
    pub incomplete: Vec<String>,
    /// The places in which a change is not detected, or whose encoding could not be tried.
    pub unchecked: Vec<String>,
}

/// The layout of one value. The variants without a description are Rust's primitive types.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[allow(missing_docs)]
pub enum Shape {
    #[default]
    Unit,
    Bool,
    U8,
    U16,
    U32,
    U64,
    U128,
    I8,
    I16,
    I32,
    I64,
    I128,
    F32,
    F64,
    Char,
    String,
    /// A value that may be absent.
    Option(Box<Shape>),
    /// Any number of values.
    List(Box<Shape>),
    /// This many values.
    Array(usize, Box<Shape>),
    /// Any number of keys, each with a value.
    Map(Box<Shape>, Box<Shape>),
    /// Unnamed fields, in order.
    Tuple(Vec<Shape>),
    /// Named fields, in order.
    Struct(Vec<Member>),
    /// Variants, in order.
    Enum(Vec<Member>),
    /// An entry of [`Schema::types`].
    Type(String),
    /// An optional field that this service version added.
    Since(u32, Box<Shape>),
    /// The same, but a message has it in its trailer.
    Added(u32, Box<Shape>),
    /// A `Raw` message of this many bytes.
    Raw(usize),
    /// The collections of a `state!` struct. They are identified by name.
    State(Vec<Member>),
    /// A `Cell`, and the hash of its default value, which snapshots leave out.
    Cell(Box<Shape>, String),
    /// A `Queue`.
    Queue(Box<Shape>),
    /// A layout that could not be derived. It is compatible with every other.
    Unknown,
}

/// A field or a variant.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// The name under which it is serialized.
    pub name: String,
    /// Its other names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The layout of its contents.
    pub shape: Shape,
}

impl Member {
    /// Whether JSON may leave this field out.
    pub(super) fn is_optional(&self) -> bool {
        matches!(self.shape, Shape::Option(_) | Shape::Since(..) | Shape::Added(..))
    }

    pub(super) fn new(name: &str, shape: Shape) -> Self {
        Self { name: name.to_owned(), aliases: Vec::new(), shape }
    }

    pub(super) fn shares_a_name_with(&self, other: &Self) -> bool {
        let mut names = self.aliases.iter().chain([&self.name]);
        names.any(|name| *name == other.name || other.aliases.contains(name))
    }
}

/// Why bytes are not a schema.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid schema: {0}")]
pub struct InvalidSchema(String);

impl Schema {
    /// Returns the schema as one line of JSON.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }

    /// Parses what [`Schema::to_json`] returned.
    ///
    /// # Errors
    /// The text exceeds 512 KiB or 128 levels of nesting, or is not a schema.
    pub fn from_json(json: &[u8]) -> Result<Self, InvalidSchema> {
        if json.len() > SCHEMA_BYTES_MAX {
            let length = json.len();
            return Err(InvalidSchema(format!("{length} bytes; the limit is {SCHEMA_BYTES_MAX}")));
        }
        serde_json::from_slice(json)
            .map_err(|error| InvalidSchema(super::printable(&error.to_string())))
    }

    /// The names of the query's variants, in order.
    #[doc(hidden)]
    #[must_use]
    pub fn query_names(&self) -> Vec<String> {
        let named = if let Shape::Type(key) = &self.query { self.types.get(key) } else { None };
        let Shape::Enum(variants) = named.unwrap_or(&self.query) else { return Vec::new() };
        variants.iter().map(|variant| variant.name.clone()).collect()
    }

    /// If the type `key` has a new form and `bytes` are in it, returns its layout and its bytes.
    pub(super) fn new_form<'a>(&self, key: &str, bytes: &'a [u8]) -> Option<(&Shape, &'a [u8])> {
        let (version, shape, prefix) = self.changed.get(key)?;
        Some((shape, Prefix { version: *version, bytes: *prefix }.strip(bytes)?))
    }

    /// Returns the layout of a stream's messages, if it is declared. The longest match counts.
    #[must_use]
    pub fn stream(&self, name: &str) -> Option<&Shape> {
        self.declaration(name).map(|(_, shape)| shape)
    }

    /// Returns the entry of [`Schema::streams`] that applies to the stream `name`.
    pub(super) fn declaration(&self, name: &str) -> Option<(&String, &Shape)> {
        let covers = |key: &str| key.strip_suffix('*').is_some_and(|start| name.starts_with(start));
        let patterns = self.streams.iter().filter(|(key, _)| covers(key));
        self.streams.get_key_value(name).or_else(|| patterns.max_by_key(|(key, _)| key.len()))
    }
}
