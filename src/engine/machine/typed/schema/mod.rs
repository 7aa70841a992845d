//! The layout of a typed service's messages and state, derived from their `serde` implementations.
//!
//! The leader records the schema in the log. Nodes and clients that would read the same bytes
//! differently are refused. [`schema`] returns it for your own tests and tools.

pub(crate) mod build;
mod cache;
mod compare;
#[cfg(test)]
mod conformance_tests;
mod decode;
mod deserialize;
mod encode;
mod equal_keys;
mod json;
mod json_schema;
#[cfg(test)]
mod json_tests;
mod limits;
mod prefix;
mod probe;
#[doc(hidden)]
pub mod registry;
mod rows;
mod search;
mod shape;
mod streams;
#[cfg(test)]
mod tests;
mod trace;

pub use build::schema;
pub use compare::SchemaChange;
pub use decode::DecodeError;
pub(super) use deserialize::from_json;
pub use encode::EncodeError;
pub(super) use json::{Form, named_form};
#[doc(hidden)]
pub use rows::Row;
pub(super) use search::unordered_collection;
pub use shape::{InvalidSchema, Member, Schema, Shape};
pub(super) use streams::may_publish;
pub use trace::Types;
#[doc(hidden)]
pub use trace::UNORDERED;
pub(super) use trace::short;

/// Shortens and escapes a text that may contain names from another program's schema.
fn printable(text: &str) -> String {
    quorate_base::text::escape::text(&text.chars().take(400).collect::<String>()).into_owned()
}
