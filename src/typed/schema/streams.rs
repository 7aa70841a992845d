//! The declared types of streams, and whether a message may be published on one.

use core::any::TypeId;
use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::build::Build;
use super::cache::Cache;
use super::{Schema, Shape, Types};
use crate::service::StreamName;
use crate::typed::{Machine, Message};

impl Types {
    /// Declares that the service publishes `T` on the stream `name`. A name that ends in `*` is a
    /// prefix: `@*` stands for all private streams.
    ///
    /// # Panics
    /// If no stream can have this name. The node then fails at its start, not at the first message.
    pub fn stream<T: Message>(&mut self, name: &str) {
        if let Err(why) = name.parse::<StreamName>() {
            assert!(name.ends_with('*'), "cannot declare the stream {name:?}: {why}");
        }
        // A later declaration replaces an earlier one.
        self.schema.changed.retain(|key, _| !key.starts_with(&format!("stream {name}@")));
        let shape = self.message::<T>(&format!("stream {name}"));
        self.schema.streams.insert(name.to_owned(), shape);
        self.streams.insert(name.to_owned(), TypeId::of::<T>());
    }
}

/// One call of [`Types::stream`].
#[derive(Debug)]
pub(super) struct Declared {
    pattern: String,
    id: TypeId,
}

impl Declared {
    /// Sorts the declarations so that the first match is the one of [`Schema::stream`].
    pub(super) fn in_order(streams: BTreeMap<String, TypeId>) -> Vec<Self> {
        let mut all: Vec<_> =
            streams.into_iter().map(|(pattern, id)| Self { pattern, id }).collect();
        all.sort_by_key(|it| (it.pattern.ends_with('*'), Reverse(it.pattern.len())));
        all
    }

    /// `name` is padded with zeros.
    #[inline]
    fn covers(&self, name: &[u8]) -> bool {
        let pattern = self.pattern.as_bytes();
        let same = pattern.iter().zip(name).take_while(|(left, right)| left == right).count();
        match pattern[same..] {
            [] => name.get(same).is_none_or(|next| *next == 0),
            [b'*'] => true,
            _ => false,
        }
    }
}

impl Build {
    /// Whether the subscribers of `stream` read a `T` as what it is, or `M` declares no type for it.
    pub(crate) fn may_publish<M: Machine, T: Message>(stream: StreamName) -> bool {
        static VERDICTS: Cache<(TypeId, usize, TypeId), bool> = Cache::new();
        let (build, name, id) = (Self::of::<M>(), stream.to_bytes(), TypeId::of::<T>());
        let Some(index) = build.streams.iter().position(|it| it.covers(&name)) else { return true };
        let Declared { pattern, id: declared } = &build.streams[index];
        *declared == id
            || *VERDICTS.get((TypeId::of::<M>(), index, id), || {
                is_equivalent::<M, T>(&build.schema, &build.schema.streams[pattern])
            })
    }
}

/// Whether `T` is the declared type in another guise: boxed, wrapped in a newtype, or a tuple of the
/// same fields. Two types that merely have the same layout are not equivalent.
#[cold]
fn is_equivalent<M: Machine, T: Message>(schema: &Schema, declared: &Shape) -> bool {
    let mut types = Types::default();
    M::declare(&mut types);
    let mut types = types.restart("");
    let published = Schema { command: types.message::<T>("message"), ..types.schema };
    // `Vec<Cancel>` is not a `Vec<Fill>`, and `Sold(Size)` is not a `Bought(Size)`.
    let (ours, theirs) = (all_names(&published, &published.command), all_names(schema, declared));
    if !ours.is_subset(&theirs) && !theirs.is_subset(&ours) {
        return false;
    }
    // A bare `u64` is not a `Fill(u64)`.
    let is_exempt = matches!(published.command, Shape::Tuple(_) | Shape::Raw(_) | Shape::Unknown);
    if ours.is_empty() && !theirs.is_empty() && !is_exempt {
        return false;
    }
    // A wrapper that the service also uses elsewhere would look like a swap of two types.
    let mut types = schema.types.clone();
    types.retain(|key, _| {
        theirs.contains(super::compare::plain(key)) || schema.changed.contains_key(key)
    });
    let declared = Schema { command: declared.clone(), types, ..Schema::default() };
    let (ours, theirs) = (names(&published), names(&declared));
    let is_namesake =
        ours.is_empty() || theirs.is_empty() || ours.iter().any(|name| theirs.contains(name));
    is_namesake && published.changed.is_empty() && published.can_call(&declared).is_ok()
}

/// The names of the schema's command type and of the types that it wraps.
fn names(schema: &Schema) -> Vec<&str> {
    let (mut names, mut shape) = (Vec::new(), &schema.command);
    // The bound ends a newtype that contains itself.
    while let Shape::Type(key) = shape
        && names.len() < schema.types.len()
    {
        names.push(super::compare::plain(key));
        shape = &schema.types[key];
    }
    names
}

/// The names of all the Rust types in `shape`. Of a `Changed`, only the old form counts.
fn all_names<'a>(schema: &'a Schema, shape: &'a Shape) -> BTreeSet<&'a str> {
    let (mut keys, mut pending) = (BTreeSet::new(), vec![shape]);
    while let Some(shape) = pending.pop() {
        match shape {
            Shape::Type(key) if keys.insert(key.as_str()) => pending.extend(schema.types.get(key)),
            Shape::Option(inner)
            | Shape::List(inner)
            | Shape::Array(_, inner)
            | Shape::Since(_, inner) => pending.push(inner),
            Shape::Map(key, value) => pending.extend([&**key, &**value]),
            Shape::Tuple(items) => pending.extend(items),
            Shape::Struct(members) | Shape::Enum(members) => {
                pending.extend(members.iter().map(|member| &member.shape));
            }
            _ => {}
        }
    }
    let named = keys.into_iter().filter(|key| !schema.changed.contains_key(*key));
    named.map(super::compare::plain).collect()
}
