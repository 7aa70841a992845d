//! Derives the shapes of Rust types by probing each place in them.

use core::any::{TypeId, type_name};
use core::cell::Cell;
use std::alloc::Layout;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::probe::{Found, Mode, Prober, Request, Step};
use super::search::{Goal, find};
use super::{Member, Schema, Shape};
use crate::typed::changed::Prefix;
use crate::typed::encoded::to_bytes;
use crate::typed::{Message, Replicated, Value};

/// The end of a fault that names a `HashMap` or `HashSet`.
pub const UNORDERED: &str = "has a different order on each node; use a BTreeMap or BTreeSet";
/// The longest path into a type.
const PATH_MAX: usize = 96;
/// How deeply options, lists, maps and tuples may nest without a named type between them.
const UNNAMED_DEPTH_MAX: usize = 12;

/// Collects the types of a service for its [`Schema`].
#[derive(Debug, Default)]
pub struct Types {
    pub(super) schema: Schema,
    /// The part of the service that is being traced, for messages.
    pub(super) place: String,
    /// The elements of `schema.incomplete` that are about the order of a collection.
    pub(super) unordered: Vec<String>,
    prober: Prober,
    /// The types whose skipped fields are caches.
    caches: BTreeSet<&'static str>,
    /// The keys in `schema.types`, by the identity of the Rust type.
    keys: BTreeMap<String, String>,
    /// The Rust types of the declared streams.
    pub(super) streams: BTreeMap<String, TypeId>,
    /// The stored types whose values need no trial decoding.
    pub(super) trusted: Vec<TypeId>,
    /// Counts the places at which samples do not show that every value survives encoding.
    doubts: usize,
    /// The keys of the named types without such a place.
    trusted_keys: BTreeSet<String>,
    /// The highest version of an `Added` field, and its place.
    newest_added: (u32, String),
}

impl Types {
    /// Leaves `T` out of all checks, wherever it occurs. Call this before [`Types::stream`].
    ///
    /// Use it for a change that you know to be safe, or for a type that aborts the process when
    /// it is deserialized from made-up values.
    pub fn unchecked<T>(&mut self) {
        self.prober.exempt.insert(type_name::<T>());
    }

    /// Declares that the `#[serde(skip)]` fields of `T` are caches: no result depends on whether a
    /// restart has reset them. A node otherwise refuses a stored type with such a field.
    pub fn cache<T>(&mut self) {
        self.caches.insert(type_name::<T>());
    }

    /// Returns the shape of a `serde` type, and records the named types in it.
    pub fn of<T: Serialize + DeserializeOwned>(&mut self) -> Shape {
        self.walk(type_name::<T>(), make::<T>)
    }

    #[inline(never)]
    fn walk(&mut self, name: &'static str, make: Make<'_>) -> Shape {
        let place = self.place.clone();
        let mut walk =
            Walk { types: self, make, path: Vec::new(), has_failed: false, is_in_untried: false };
        walk.shape(&place, name, 0).0
    }

    /// As [`Types::of`], for the contents of a collection.
    pub(crate) fn stored<T: Value>(&mut self) -> Shape {
        let doubts = self.doubts;
        let shape = self.of::<T>();
        if self.doubts == doubts {
            self.trusted.push(TypeId::of::<T>());
        }
        shape
    }

    /// Returns the shape of a message that a version changes from `Old` to `New`. To a reader that
    /// does not know [`Schema::changed`], it is a newtype around `Old`.
    pub(in crate::typed) fn changed<Old: Message, New: Message>(
        &mut self,
        prefix: Prefix,
    ) -> Shape {
        let Prefix { version, bytes } = prefix;
        let key = format!("{}@{version}", self.place);
        let (old, new) = (Old::message_shape(self), New::message_shape(self));
        let is_changed = matches!(&new, Shape::Type(key) if self.schema.changed.contains_key(key));
        if is_changed || self.schema.changed.contains_key(&key) {
            let why = "only the old form of a Changed may be another Changed, of another version";
            note(&mut self.schema.unreadable, format!("{}: {why}", self.place));
            return old;
        }
        match self.schema.prefix_needed(&old) {
            Some(needed) if needed > bytes.into() => {
                let text = format!(
                    "{}: a reader of {} could misread the new form; lengthen its prefix with \
                     Changed<{version}, Old, New, {needed}>",
                    self.place,
                    short(type_name::<Old>())
                );
                note(&mut self.schema.unreadable, text);
            }
            Some(_) => {}
            None => {
                let what = format!("whether the old type rejects the form of version {version}");
                note(&mut self.schema.unchecked, format!("{}: {what}", self.place));
            }
        }
        self.schema.types.insert(key.clone(), old);
        self.schema.changed.insert(key.clone(), (version, new, bytes));
        Shape::Type(key)
    }

    /// Forgets everything but the unchecked types and the caches, and goes to `place`.
    pub(super) fn restart(self, place: &str) -> Self {
        Self {
            place: place.to_owned(),
            prober: self.prober,
            caches: self.caches,
            ..Self::default()
        }
    }

    /// Whether a part of `T` has one form for text and another for the encoding, as an IP address does.
    pub(in crate::typed) fn has_own_text<T: Message>(self) -> bool {
        let mut types = self.restart("command");
        types.prober.has_own_text = false;
        T::message_shape(&mut types);
        types.prober.has_own_text
    }

    pub(super) fn has_found_own_text(&self) -> bool {
        self.prober.has_own_text
    }

    /// A comparison leaves out the fields of later versions, so a build must run the versions of all its fields.
    pub(super) fn check_added_versions(&mut self) {
        let (version, place) = &self.newest_added;
        if *version > self.schema.version {
            let text =
                format!("{place}: version {version} adds this field; include it in VERSIONS");
            note(&mut self.schema.unreadable, text);
        }
    }

    /// Traces one collection of a `state!` struct.
    #[doc(hidden)]
    pub fn field<T: Replicated>(&mut self, name: &str, used: Option<&T>) -> Member {
        if used.is_some_and(T::is_empty) {
            return Member::new(name, Shape::Unknown);
        }
        self.member(name, &|types| T::state_shape(types, used))
    }

    #[inline(never)]
    fn member(&mut self, name: &str, shape: &dyn Fn(&mut Self) -> Shape) -> Member {
        let inner = format!("{}.{name}", self.place);
        let outer = core::mem::replace(&mut self.place, inner);
        let member = Member::new(name, shape(self));
        self.place = outer;
        member
    }

    /// Records that the inside of `T` is not checked. Returns `shape`, unless `T` is exempt.
    pub(crate) fn opaque<T>(&mut self, shape: Shape) -> Shape {
        note(&mut self.schema.unchecked, format!("{}: {}", self.place, short(type_name::<T>())));
        if self.prober.exempt.contains(type_name::<T>()) { Shape::Unknown } else { shape }
    }
}

#[cfg(test)]
impl Types {
    pub(crate) fn trusted(&self) -> &[TypeId] {
        &self.trusted
    }

    pub(crate) fn into_schema(self) -> Schema {
        self.schema
    }
}

/// Why a value does not survive encoding and decoding, or why another value might not.
enum Loss {
    /// No value could be made up or written.
    Untried,
    /// This value survives, but the service's own function has written it.
    CustomWriter,
    /// This field is written only sometimes.
    Omitted(String),
    /// A collection of this type is written in a different order by each process.
    Unordered(String),
    Other,
}

/// A made-up value. Only these methods and [`make`] are compiled for each type.
trait Sample {
    fn search(&self, goal: Goal<'_>) -> Option<String>;
    fn encode(&self) -> Option<Vec<u8>>;
    /// Decodes another value of this type from all of `bytes`.
    fn decode(&self, bytes: &[u8]) -> Option<Box<dyn Sample + '_>>;
}

impl<T: Serialize + DeserializeOwned> Sample for T {
    fn search(&self, goal: Goal<'_>) -> Option<String> {
        find(self, goal)
    }

    fn encode(&self) -> Option<Vec<u8>> {
        to_bytes(self).ok()
    }

    fn decode(&self, bytes: &[u8]) -> Option<Box<dyn Sample + '_>> {
        let Ok((read, [])) = postcard::take_from_bytes::<T>(bytes) else { return None };
        Some(Box::new(read))
    }
}

type Make<'a> = fn(&mut Prober, &[Step], Mode) -> Option<Box<dyn Sample + 'a>>;

fn make<'a, T: Serialize + DeserializeOwned + 'a>(
    prober: &mut Prober,
    path: &[Step],
    mode: Mode,
) -> Option<Box<dyn Sample + 'a>> {
    Some(Box::new(prober.run::<T>(path, mode)?))
}

/// Checks that a value that contains the end of the path survives encoding and decoding.
fn round_trip(make: Make<'_>, prober: &mut Prober, path: &[Step], sample: usize) -> Option<Loss> {
    let Some(value) = make(prober, path, Mode::Build(sample)) else { return Some(Loss::Untried) };
    let check = || {
        if let Some(field) = value.search(Goal::Omitted) {
            return Some(Loss::Omitted(field));
        }
        // A type may have a text form that it writes, but never reads.
        let questions = Cell::new(0);
        value.search(Goal::TextQuestions(&questions));
        prober.has_own_text |= questions.get() > prober.known_texts;
        let Some(bytes) = value.encode() else { return Some(Loss::Untried) };
        let Some(read) = value.decode(&bytes) else { return Some(Loss::Other) };
        // A made-up collection has at most one element, so its order cannot differ.
        match read.encode() {
            None => Some(Loss::Untried),
            Some(again) if again != bytes => Some(Loss::Other),
            Some(_) => value
                .search(Goal::Unordered)
                .map(Loss::Unordered)
                .or_else(|| value.search(Goal::CustomWriter).map(|_| Loss::CustomWriter)),
        }
    };
    // A made-up value may break an invariant that the type's `Serialize` asserts.
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(check)).unwrap_or(Some(Loss::Untried))
}

/// Whether writing a value that contains the end of the path shows `goal`.
fn writes(make: Make<'_>, prober: &mut Prober, path: &[Step], goal: Goal<'_>) -> bool {
    make(prober, path, Mode::Build(1)).is_some_and(|value| {
        let search = std::panic::AssertUnwindSafe(|| value.search(goal).is_some());
        std::panic::catch_unwind(search).unwrap_or(false)
    })
}

/// A walk through one type.
struct Walk<'a> {
    types: &'a mut Types,
    make: Make<'a>,
    path: Vec<Step>,
    /// A [`Loss::Other`] was reported. Other values would fail for the same reason.
    has_failed: bool,
    /// A type around the end of the path is listed as untried, which covers its parts.
    is_in_untried: bool,
}

impl Walk<'_> {
    fn probe(&mut self, mode: Mode) -> Option<Found> {
        (self.make)(&mut self.types.prober, &self.path, mode);
        self.types.prober.found.take()
    }

    fn find(&mut self) -> Option<Found> {
        let is_refused = |found: &Found| matches!(found.request, Request::SelfDescribing);
        match self.probe(Mode::ByName) {
            // A field whose type depends on an earlier field is buffered if it comes first.
            Some(found) if is_refused(&found) => {
                self.probe(Mode::InOrder).as_ref().is_none_or(is_refused).then_some(found)
            }
            Some(found) => Some(found),
            None => self.probe(Mode::InOrder),
        }
    }

    /// Returns the shape at the end of the path, and its layout in memory. `outer` is the Rust
    /// type around it.
    fn shape(&mut self, place: &str, outer: &'static str, depth: usize) -> (Shape, Option<Layout>) {
        let within_limits = depth <= UNNAMED_DEPTH_MAX && self.path.len() <= PATH_MAX;
        let Some(found) = within_limits.then(|| self.find()).flatten() else {
            note(&mut self.types.schema.unchecked, format!("{place}: part of {}", short(outer)));
            self.types.doubts += 1;
            return (Shape::Unknown, None);
        };
        let (rust, layout) = self.types.prober.target.unzip();
        let rust = rust.filter(|name| !name.contains("::__")).unwrap_or(outer);
        let was_in_untried = self.is_in_untried;
        if !self.check_round_trip(place, rust) {
            self.note_untried(&found, place, rust);
        }
        self.types.doubts += usize::from(!self.is_mechanical(&found));
        let shape = if found.name.is_empty() {
            self.contents(&found, place, rust, depth + 1)
        } else {
            self.named(&found, rust)
        };
        self.is_in_untried = was_in_untried;
        (shape, layout)
    }

    /// Lists a type of which no value could be made up. That must not refuse it, because clusters
    /// of earlier releases run such types.
    fn note_untried(&mut self, found: &Found, place: &str, rust: &str) {
        // These are listed for their own reasons.
        if matches!(found.request, Request::SelfDescribing | Request::Exempt) {
            return;
        }
        // Only a value could rule out a text form that is written but never read.
        self.types.prober.has_own_text = true;
        if !core::mem::replace(&mut self.is_in_untried, true) {
            let text =
                format!("{place}: the encoding of {}, for lack of a valid sample", short(rust));
            note(&mut self.types.schema.unchecked, text);
        }
        if self.order_matters() && rust.starts_with("std::collections::hash::") {
            // Without a value, there is no telling whether a `serialize_with` function sorts it.
            let why = "which differs between nodes unless a serialize_with function sorts it";
            let text = format!("{}: the order of {}, {why}", self.types.place, short(rust));
            note(&mut self.types.schema.unchecked, text);
        }
    }

    /// Whether only serde's own or derived code reads and writes the value at the end of the path.
    /// Such code treats all values alike, so that a sample stands for them.
    fn is_mechanical(&mut self, found: &Found) -> bool {
        const OURS: [&str; 7] = [
            "quorate_machine::fix::session::kill_switch::register::key::Text",
            "quorate_machine::fix::session::outbound::unconfirmed::Bytes",
            "quorate_base::types::",
            "quorate_base::frame::",
            "quorate_machine::service::",
            "quorate_machine::typed::since::",
            "quorate_machine::typed::added::",
        ];
        let [visitor, value] = found.visitor;
        if self.probe(Mode::Unwrapping).is_none() {
            return false;
        }
        // A conversion or a `with` function yields another type than the visitor does.
        let target = self.types.prober.target.map_or(value, |target| target.0);
        if OURS.iter().any(|module| target.starts_with(module)) {
            return true;
        }
        let is_derived = visitor.contains("::__Visitor") && !visitor.starts_with("serde");
        let is_serde =
            visitor == "()" || ["serde::", "serde_core::"].iter().any(|it| visitor.starts_with(it));
        // A serializer is not told when a tuple struct or variant leaves out a field.
        let may_omit = is_derived && matches!(found.request, Request::Tuple(_));
        target == value && !may_omit && if is_derived { self.derives_both(found) } else { is_serde }
    }

    /// Whether a type with a derived visitor also derives `Serialize`. A hand-written one may make the
    /// same calls for every sample, and other calls for real values.
    fn derives_both(&mut self, found: &Found) -> bool {
        // `#[serde(remote = "Self")]` derives inherent functions, which hand-written traits call.
        let is_remote = found.visitor[0].contains("<impl ") && !found.visitor[0].contains(" for ");
        let goal = Goal::Derived(found.name, found.caller);
        // The fields of a variant have no name, and are written by their enum.
        !is_remote
            && (found.name.is_empty()
                || writes(self.make, &mut self.types.prober, &self.path, goal))
    }

    /// Whether nodes must agree on the bytes of the part that is being traced.
    fn order_matters(&self) -> bool {
        !matches!(&*self.types.place, "command" | "query" | "answer")
    }

    fn named(&mut self, found: &Found, rust: &'static str) -> Shape {
        let identity = format!("{} {:?} {:?}", found.name, found.visitor, found.request);
        if let Some(key) = self.types.keys.get(&identity) {
            self.types.doubts += usize::from(!self.types.trusted_keys.contains(key));
            return Shape::Type(key.clone());
        }
        let (mut key, mut number) = (found.name.to_owned(), 1);
        while self.types.schema.types.contains_key(&key) {
            number += 1;
            key = format!("{}#{number}", found.name);
        }
        self.types.keys.insert(identity, key.clone());
        self.types.schema.types.insert(key.clone(), Shape::Unknown);
        let doubts = self.types.doubts;
        let shape = self.contents(found, found.name, rust, 0);
        if self.types.doubts == doubts {
            self.types.trusted_keys.insert(key.clone());
        }
        self.types.schema.types.insert(key.clone(), shape);
        Shape::Type(key)
    }

    fn contents(&mut self, found: &Found, place: &str, rust: &'static str, depth: usize) -> Shape {
        let mut layouts = Vec::new();
        let mut inner = |walk: &mut Self, step, place: &str| {
            walk.path.push(step);
            let (shape, layout) = walk.shape(place, rust, depth);
            walk.path.pop();
            layouts.push(layout);
            shape
        };
        let mut part = |index| inner(self, Step::Index(index), place);
        let shape = match found.request {
            Request::Plain(ref shape) => shape.clone(),
            Request::Newtype => part(0),
            Request::Option => Shape::Option(part(0).into()),
            Request::List => Shape::List(part(0).into()),
            Request::Array(length) => Shape::Array(length, part(0).into()),
            Request::Since(version) => Shape::Since(version, part(0).into()),
            Request::Added(version) => Shape::Added(version, part(0).into()),
            Request::Map => Shape::Map(part(0).into(), part(1).into()),
            Request::Tuple(length) => Shape::Tuple((0..length).map(part).collect()),
            Request::Struct(names) => {
                Shape::Struct(self.members(found.name, names, |walk, index, name| {
                    inner(walk, Step::Field(index, name), &format!("{place}.{name}"))
                }))
            }
            Request::Enum(names) => {
                Shape::Enum(self.members(found.name, names, |walk, index, name| {
                    inner(walk, Step::Index(index), &format!("{place}::{name}"))
                }))
            }
            Request::SelfDescribing => {
                let why = if found.visitor[0].starts_with("rust_decimal::") {
                    "needs a self-describing format; enable the feature `serde-with-str` of \
                     rust_decimal, and store it as text, as `Price` does under \"Decimals, UUIDs \
                     and times\" in the documentation of quorate::typed"
                } else {
                    "needs a self-describing format, as #[serde(tag)], #[serde(untagged)], \
                     #[serde(flatten)] and serde_json::Value do"
                };
                note(&mut self.types.schema.unreadable, format!("{place}: {} {why}", short(rust)));
                Shape::Unknown
            }
            Request::Exempt | Request::Identity(_) => {
                note(&mut self.types.schema.unchecked, format!("{place}: {}", short(rust)));
                Shape::Unknown
            }
        };
        self.check_added(&shape, place);
        if self.types.place.starts_with("state")
            && !self.types.caches.contains(rust)
            && has_hidden_field(found, &layouts)
        {
            let why = "has a #[serde(skip)] field, which is reset when a snapshot is restored";
            let text = format!("{}: {} {why}", self.types.place, found.name);
            note(&mut self.types.schema.incomplete, text);
        }
        shape
    }

    /// JSON may list a struct's fields by position, so a new field must come last.
    fn check_added(&mut self, shape: &Shape, place: &str) {
        let version =
            |shape: &Shape| if let Shape::Added(version, _) = shape { *version } else { 0 };
        if version(shape) > self.types.newest_added.0 {
            self.types.newest_added = (version(shape), place.to_owned());
        }
        if let Shape::Struct(fields) = shape
            && !fields.is_sorted_by_key(|field| version(&field.shape))
        {
            let why = "put its Added fields after all others, in the order of their versions";
            note(&mut self.types.schema.unreadable, format!("{place}: {why}"));
        }
    }

    /// Groups the names of fields or variants with their aliases.
    fn members(
        &mut self,
        owner: &'static str,
        names: &[&'static str],
        mut shape: impl FnMut(&mut Self, usize, &'static str) -> Shape,
    ) -> Vec<Member> {
        let (mut groups, mut last) = (Vec::<Vec<_>>::new(), None);
        for &name in names {
            self.path.push(Step::Identify(name));
            let identity = match self.probe(Mode::ByName) {
                Some(Found { request: Request::Identity(identity), .. }) => Some(identity),
                _ => None,
            };
            self.path.pop();
            match groups.last_mut().filter(|_| identity.is_some() && identity == last) {
                Some(group) => group.push(name),
                None => groups.push(vec![name]),
            }
            last = identity;
        }
        let members = groups.into_iter().enumerate().map(|(index, mut names)| {
            // Serde sorts a member's names, so only serializing shows which one is not an alias.
            let path = [&self.path[..], &[Step::Index(index)]].concat();
            let is_written = |at: &usize| {
                writes(self.make, &mut self.types.prober, &path, Goal::Member(owner, names[*at]))
            };
            let written = (1..names.len()).find(is_written).unwrap_or(0);
            let name = names.remove(written);
            let aliases = names.into_iter().map(str::to_owned).collect();
            Member { aliases, ..Member::new(name, shape(self, index, name)) }
        });
        members.collect()
    }

    /// Encodes and decodes values that contain the end of the path. Returns whether there was one.
    fn check_round_trip(&mut self, place: &str, rust: &str) -> bool {
        let (order_matters, mut is_tried) = (self.order_matters(), false);
        for sample in 0..2 {
            let loss = round_trip(self.make, &mut self.types.prober, &self.path, sample);
            is_tried |= !matches!(loss, Some(Loss::Untried));
            self.types.doubts += usize::from(loss.is_some());
            match loss {
                Some(Loss::Omitted(field)) => {
                    let why = "has #[serde(skip_serializing_if)], but fields are read by position";
                    note(&mut self.types.schema.unreadable, format!("{field} {why}"));
                }
                Some(Loss::Unordered(name)) if order_matters => {
                    let text = format!("{}: {name} {UNORDERED}", self.types.place);
                    note(&mut self.types.unordered, text.clone());
                    note(&mut self.types.schema.incomplete, text);
                }
                Some(Loss::Other) if !self.has_failed => {
                    self.has_failed = true;
                    let why = "does not read what it writes; look in it for a skipped variant, \
                               #[serde(skip_serializing)], #[serde(skip_deserializing)], or a \
                               serialize_with and deserialize_with that do not match";
                    let text = format!("{place}: {} {why}", short(rust));
                    note(&mut self.types.schema.unreadable, text);
                }
                _ => {}
            }
        }
        is_tried
    }
}

/// Whether a derived struct is larger than the fields that it deserializes. Serde shows no other
/// trace of a skipped field, so one that fits into padding is missed.
fn has_hidden_field(found: &Found, fields: &[Option<Layout>]) -> bool {
    let is_struct = matches!(found.request, Request::Struct(_) | Request::Tuple(_));
    if !is_struct || found.name.is_empty() || !found.visitor[0].contains("::__Visitor") {
        return false;
    }
    // The compiler packs the fields, unless `repr(C)` keeps their order.
    let (mut packed, mut ordered) = (0_usize, 0_usize);
    for field in fields {
        let Some(field) = field else { return false };
        packed += field.size();
        ordered = ordered.next_multiple_of(field.align()) + field.size();
    }
    let (size, align) = (found.layout.size(), found.layout.align());
    size > packed.next_multiple_of(align) && size != ordered.next_multiple_of(align)
}

fn note(list: &mut Vec<String>, text: String) {
    if !list.contains(&text) {
        list.push(text);
    }
}

/// Removes the module paths from the name of a Rust type.
pub(crate) fn short(name: &str) -> String {
    let pieces = name.split_inclusive(['<', '(', '[', ' ', '&']);
    pieces.map(|piece| piece.rsplit("::").next().unwrap_or(piece)).collect()
}
