//! The declared types of streams, and whether a message may be published on one.

use core::any::{Any, TypeId, type_name};
use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use super::build::Build;
use super::cache::Cache;
use super::compare::plain;
use super::limits::Limits;
use super::{Schema, Shape, Types, printable, short};
use crate::service::schema::RecordedLimits;
use crate::service::{Context, StreamName};
use crate::typed::{Machine, Message};

const NAME_BYTES: usize = size_of::<StreamName>();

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
    /// The padded name or prefix, and the bits of a name that must equal it.
    name: [u128; 2],
    mask: [u128; 2],
}

impl Declared {
    fn new(pattern: String, id: TypeId) -> Self {
        let prefix = pattern.strip_suffix('*');
        let text = prefix.unwrap_or(&pattern).as_bytes();
        let (mut name, mut mask) = ([0; NAME_BYTES], [u8::MAX; NAME_BYTES]);
        // A longer prefix leaves a name of zeros, which no stream has.
        if let Some(start) = name.get_mut(..text.len()) {
            start.copy_from_slice(text);
            if prefix.is_some() {
                mask[text.len()..].fill(0);
            }
        }
        Self { pattern, id, name: halves(&name), mask: halves(&mask) }
    }

    /// Sorts the declarations so that the first match is the one of [`Schema::stream`].
    pub(super) fn in_order(streams: BTreeMap<String, TypeId>) -> Vec<Self> {
        let mut all: Vec<_> =
            streams.into_iter().map(|(pattern, id)| Self::new(pattern, id)).collect();
        all.sort_by_key(|it| (it.pattern.ends_with('*'), Reverse(it.pattern.len())));
        all
    }

    /// `name` is padded with zeros.
    #[inline]
    fn covers(&self, name: &[u8; NAME_BYTES]) -> bool {
        let [front, back] = halves(name);
        [front & self.mask[0], back & self.mask[1]] == self.name
    }
}

#[inline]
fn halves(name: &[u8; NAME_BYTES]) -> [u128; 2] {
    let (halves, _) = name.as_chunks();
    [u128::from_le_bytes(halves[0]), u128::from_le_bytes(halves[1])]
}

/// Whether `M` may publish a `T` on `stream`. The declarations that the log has recorded decide, so
/// that builds with different declarations agree.
#[inline]
pub(crate) fn may_publish<M: Machine, T: Message>(
    context: &Context<'_>,
    stream: StreamName,
) -> bool {
    let check = || fits_own::<M, T>(stream);
    context.with_type_rules(|rules| match &rules.limits {
        _ if rules.are_relaxed => true,
        Some(limits) => fits_recorded::<M, T>(&**limits, stream),
        None => match context.borrow_output() {
            Some(mut output) => output.fits(TypeId::of::<(M, T)>(), stream, check),
            None => check(),
        },
    })
}

/// Whether the subscribers of `stream` read a `T` as what it is, or `M` declares no type for it.
fn fits_own<M: Machine, T: Message>(stream: StreamName) -> bool {
    static VERDICTS: Cache<(TypeId, usize, TypeId), Fit> = Cache::new();
    let (build, name, id) = (Build::of::<M>(), stream.to_bytes(), TypeId::of::<T>());
    let Some(index) = build.streams.iter().position(|it| it.covers(&name)) else { return true };
    let Declared { pattern, id: declared, .. } = &build.streams[index];
    let compare = || fit::<M, T>(&build.schema, pattern);
    *declared == id || *VERDICTS.get((TypeId::of::<M>(), index, id), compare) == Fit::Same
}

/// As [`fits_own`], while the log has recorded the schema of another build.
#[inline(never)]
fn fits_recorded<M: Machine, T: Message>(limits: &dyn RecordedLimits, stream: StreamName) -> bool {
    let Some(Limits { recorded, own, streams }) = (limits as &dyn Any).downcast_ref::<Limits>()
    else {
        return fits_own::<M, T>(stream);
    };
    let Some((pattern, _)) = recorded.declaration(stream.as_str()) else { return true };
    // The two declarations have been compared, so this one has this build's names for the same type.
    if own.declaration(stream.as_str()).is_some_and(|(own, _)| own == pattern) {
        return fits_own::<M, T>(stream);
    }
    let verdicts = &streams.verdicts[pattern];
    let verdict = *verdicts.get(TypeId::of::<T>(), || fit::<M, T>(recorded, pattern));
    if verdict == Fit::OtherNames {
        streams.undecided.get_or_init(|| {
            printable(&format!(
                "stream {pattern}: this build lacks the recorded declaration, and publishes {}, \
                 which has the declared layout but other names",
                short(type_name::<T>())
            ))
        });
    }
    verdict == Fit::Same
}

/// What a build has found out about the recorded declarations that it lacks.
#[derive(Debug)]
pub(super) struct RecordedStreams {
    /// By the declared name, and then by the published type.
    verdicts: BTreeMap<String, Cache<TypeId, Fit>>,
    undecided: OnceLock<String>,
}

impl RecordedStreams {
    pub(super) fn new(recorded: &Schema) -> Self {
        let verdicts = recorded.streams.keys().map(|name| (name.clone(), Cache::new())).collect();
        Self { verdicts, undecided: OnceLock::new() }
    }

    pub(super) fn undecided(&self) -> Option<&str> {
        self.undecided.get().map(String::as_str)
    }
}

/// How a published type compares with a declared one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Fit {
    Same,
    /// Within one build, this is another type. Between two builds, it may also be a renamed one.
    OtherNames,
    OtherLayout,
}

/// Compares `T` with the type that `schema` declares for `pattern`.
#[cold]
fn fit<M: Machine, T: Message>(schema: &Schema, pattern: &str) -> Fit {
    let mut types = Types::default();
    M::declare(&mut types);
    let mut types = types.restart("");
    types.schema.version = *M::VERSIONS.end();
    let shape = types.message::<T>(&format!("stream {pattern}"));
    fit_of_forms(&types.schema, &shape, schema, &schema.streams[pattern])
}

/// Returns the worst fit among the forms of a message.
fn fit_of_forms(traced: &Schema, shape: &Shape, schema: &Schema, declared: &Shape) -> Fit {
    let fit_of = |ours: &Shape, theirs: &Shape| {
        let (ours, theirs) = (only(traced, ours), only(schema, theirs));
        if is_equivalent(&ours, &theirs) {
            Fit::Same
        } else if without_names(ours).can_call(&without_names(theirs)).is_ok() {
            Fit::OtherNames
        } else {
            Fit::OtherLayout
        }
    };
    let new_forms = traced.changed.iter().map(|(key, (_, ours, prefix))| {
        let theirs = schema.changed.get(key).filter(|form| form.2 == *prefix);
        theirs.map_or(Fit::OtherLayout, |form| fit_of(ours, &form.1))
    });
    new_forms.fold(fit_of(shape, declared), Fit::max)
}

/// Returns a schema whose command is `shape`, with only the types that it uses. A wrapper that the
/// service also uses elsewhere would look like a swap of two types.
fn only(schema: &Schema, shape: &Shape) -> Schema {
    let mut changed = schema.changed.clone();
    changed.retain(|key, _| key.starts_with("stream"));
    let (used, mut types) = (all_names(schema, shape), schema.types.clone());
    types.retain(|key, _| used.contains(plain(key)) || changed.contains_key(key));
    Schema { command: shape.clone(), types, changed, version: schema.version, ..Schema::default() }
}

/// Gives all fields and variants the same name.
fn without_names(mut schema: Schema) -> Schema {
    let mut pending: Vec<_> = schema.types.values_mut().chain([&mut schema.command]).collect();
    while let Some(shape) = pending.pop() {
        match shape {
            Shape::Option(inner)
            | Shape::List(inner)
            | Shape::Array(_, inner)
            | Shape::Added(_, inner)
            | Shape::Since(_, inner) => pending.push(&mut **inner),
            Shape::Map(key, value) => pending.extend([&mut **key, &mut **value]),
            Shape::Tuple(items) => pending.extend(items),
            Shape::Struct(members) | Shape::Enum(members) => {
                for member in members {
                    member.name.clear();
                    pending.push(&mut member.shape);
                }
            }
            _ => {}
        }
    }
    schema
}

/// Whether the command of `published` is that of `declared` in another guise: boxed, wrapped in a
/// newtype, or a tuple of the same fields. Two types that merely have the same layout are not.
fn is_equivalent(published: &Schema, declared: &Schema) -> bool {
    // `Vec<Cancel>` is not a `Vec<Fill>`, and `Sold(Size)` is not a `Bought(Size)`.
    let (ours, theirs) =
        (all_names(published, &published.command), all_names(declared, &declared.command));
    if !ours.is_subset(&theirs) && !theirs.is_subset(&ours) {
        return false;
    }
    // A bare `u64` is not a `Fill(u64)`.
    let is_exempt = matches!(published.command, Shape::Tuple(_) | Shape::Raw(_) | Shape::Unknown);
    if ours.is_empty() && !theirs.is_empty() && !is_exempt {
        return false;
    }
    let (ours, theirs) = (names(published), names(declared));
    let is_namesake =
        ours.is_empty() || theirs.is_empty() || ours.iter().any(|name| theirs.contains(name));
    is_namesake && published.can_call(declared).is_ok()
}

/// The names of the schema's command type and of the types that it wraps.
fn names(schema: &Schema) -> Vec<&str> {
    let (mut names, mut shape) = (Vec::new(), &schema.command);
    // The bound ends a newtype that contains itself.
    while let Shape::Type(key) = shape
        && let Some(inner) = schema.types.get(key)
        && names.len() < schema.types.len()
    {
        names.push(plain(key));
        shape = inner;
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
            | Shape::Added(_, inner)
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
    named.map(plain).collect()
}
