//! Finds the commands that this build can decode, but the build that the log describes cannot.
//!
//! It runs for each command while the two builds differ, so it does not allocate.

use serde::Deserialize;

use super::streams::RecordedStreams;
use super::{Schema, Shape};
use crate::service::schema::RecordedLimits;
use crate::typed::added::trailer::{Trailer, Unknown};
use quorate_base::limits::NESTING_MAX;

/// The deepest nesting of shapes. Structs and named types lie between a command's levels.
const DEPTH_MAX: usize = 8 * NESTING_MAX;

#[derive(Debug)]
pub(super) struct Limits {
    pub(super) recorded: Schema,
    pub(super) own: Schema,
    pub(super) streams: RecordedStreams,
}

impl Limits {
    pub(super) fn new(recorded: Schema, own: Schema) -> Self {
        Self { streams: RecordedStreams::new(&recorded), recorded, own }
    }
}

impl RecordedLimits for Limits {
    fn admits(&self, version: u32, command: &[u8]) -> bool {
        // The recorded schema says nothing about a later version, which all members can run.
        if version > self.recorded.version {
            return true;
        }
        let has_form = |schema: &Schema, key: &str| schema.new_form(key, command).is_some();
        let mut forms = self.own.changed.keys().filter(|key| key.starts_with("command@"));
        if forms.any(|key| has_form(&self.own, key) && !has_form(&self.recorded, key)) {
            return false;
        }
        // A variant that both builds lack is left to the type, which may have a `#[serde(other)]`.
        unknown_variant(&self.recorded, command)
            .is_none_or(|place| unknown_variant(&self.own, command) == Some(place))
    }

    fn undecided(&self) -> Option<&str> {
        self.streams.undecided()
    }
}

/// Finds the first variant in `command` that `schema` lacks. Returns the address after it.
fn unknown_variant(schema: &Schema, command: &[u8]) -> Option<usize> {
    let mut scan = Scan { schema, rest: command, trailer: Trailer::NONE, found: None };
    if scan.value(&schema.command, 0).is_some() && !scan.rest.is_empty() {
        scan = Scan { rest: command, trailer: Trailer::new(scan.rest, Unknown::Skipped)?, ..scan };
        scan.value(&schema.command, 0);
    }
    scan.found
}

/// Its methods return `None` at an unknown variant, at invalid bytes and at an unknown layout.
struct Scan<'a> {
    schema: &'a Schema,
    rest: &'a [u8],
    trailer: Trailer<'a>,
    found: Option<usize>,
}

impl<'a> Scan<'a> {
    fn take<T: Deserialize<'a>>(&mut self) -> Option<T> {
        let (value, rest) = postcard::take_from_bytes(self.rest).ok()?;
        self.rest = rest;
        Some(value)
    }

    fn value(&mut self, shape: &Shape, depth: usize) -> Option<()> {
        let depth = Some(depth + 1).filter(|depth| *depth <= DEPTH_MAX)?;
        let schema = self.schema;
        match shape {
            Shape::Type(key) => {
                let (shape, rest) = schema
                    .new_form(key, self.rest)
                    .or_else(|| Some((schema.types.get(key)?, self.rest)))?;
                self.rest = rest;
                self.value(shape, depth)
            }
            Shape::Option(_) if !self.take::<bool>()? => Some(()),
            Shape::Option(inner) | Shape::Since(_, inner) => self.value(inner, depth),
            Shape::Added(version, inner) => {
                let Some((rest, trailer)) = self.trailer.field(*version)? else { return Some(()) };
                let mut scan = Scan { schema, rest, trailer, found: None };
                let scanned = scan.value(inner, depth);
                self.found = scan.found;
                scanned
            }
            Shape::List(item) => self.repeat(None, &[&**item], depth),
            Shape::Array(length, item) => self.repeat(Some(*length), &[&**item], depth),
            Shape::Map(key, value) => self.repeat(None, &[&**key, &**value], depth),
            Shape::Tuple(items) => items.iter().try_for_each(|item| self.value(item, depth)),
            Shape::Struct(fields) => fields.iter().try_for_each(|it| self.value(&it.shape, depth)),
            Shape::Enum(variants) => {
                let Some(variant) = variants.get(self.take::<u32>()? as usize) else {
                    self.found = Some(self.rest.as_ptr().addr());
                    return None;
                };
                self.value(&variant.shape, depth)
            }
            _ => self.primitive(shape),
        }
    }

    /// Without `count`, the bytes start with it.
    fn repeat(&mut self, count: Option<usize>, shapes: &[&Shape], depth: usize) -> Option<()> {
        for _ in 0..count.or_else(|| self.take())? {
            let before = self.rest.len();
            for shape in shapes {
                self.value(shape, depth)?;
            }
            if self.rest.len() == before {
                break; // the elements are empty, and a client may claim any number of them
            }
        }
        Some(())
    }

    #[inline(never)]
    fn primitive(&mut self, shape: &Shape) -> Option<()> {
        match shape {
            Shape::Unit => Some(()),
            Shape::Bool | Shape::U8 | Shape::I8 => self.take::<u8>().map(drop),
            Shape::U16 | Shape::U32 | Shape::U64 | Shape::I16 | Shape::I32 | Shape::I64 => {
                self.take::<u64>().map(drop)
            }
            Shape::U128 | Shape::I128 => self.take::<u128>().map(drop),
            Shape::F32 => self.take::<f32>().map(drop),
            Shape::F64 => self.take::<f64>().map(drop),
            Shape::Char | Shape::String => self.take::<&[u8]>().map(drop),
            _ => None,
        }
    }
}
