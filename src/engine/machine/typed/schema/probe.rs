//! A deserializer that follows one path into a type, and reports what the type asks for there.
//!
//! Values that lie before the path, such as a map's key, are made up. If a type rejects such a
//! value, the run is repeated with another sample or variant. Those choices only ever advance, so
//! the repetitions end.
//!
//! Each user's type gets its own copy of a generic function here, so those only call plain ones.
//! Speed does not matter, and inlining would copy those into each field of each type again.

use core::any::type_name;
use core::marker::PhantomData;
use core::panic::Location;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::alloc::Layout;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, Visitor};

use super::Shape;
use crate::typed::added::ADDED;
use crate::typed::since::SINCE;

/// Samples for types that validate their input: a number, a text and a length in bytes.
const SAMPLES: [(u8, &str, usize); 10] = [
    (0, "", 0),
    (1, "a", 16),
    (2, "1", 32),
    (10, "USD", 1),
    (100, "2000-01-01T00:00:00Z", 4),
    (b'A', "2000-01-01", 8),
    (b'B', "00:00:00", 12),
    (b'1', "2000-01-01T00:00:00", 20),
    (5, "00000000-0000-0000-0000-000000000000", 64),
    (8, "https://example.com/", 2),
];
/// The deepest nesting of a made-up value.
const DEPTH_MAX: usize = 256;

/// The types with a text form of their own whose bytes `trace` can derive from that text.
const KNOWN_TEXTS: [&str; 2] = ["uuid::Uuid", "quorate_machine::fix::message::Fields"];

type Names = &'static [&'static str];

/// One step into a type.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// To the element or variant with this index.
    Index(usize),
    /// To a struct's field.
    Field(usize, &'static str),
    /// To the identifier of the field or variant with this name.
    Identify(&'static str),
}

/// How a run follows its path.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Mode {
    /// Enters a struct's field by its name, which needs no values for the fields before it.
    #[default]
    ByName,
    /// Passes the fields in order, as the encoding does.
    InOrder,
    /// As [`Mode::ByName`], and also learns the Rust type inside a final option or newtype.
    Unwrapping,
    /// Builds a whole value that contains the path, starting with this sample.
    Build(usize),
}

/// What a type asked for.
#[derive(Debug)]
pub(super) enum Request {
    Plain(Shape),
    Option,
    List,
    Map,
    Newtype,
    Tuple(usize),
    Array(usize),
    Since(u32),
    Added(u32),
    Struct(Names),
    Enum(Names),
    /// Equal for all names of one field or variant.
    Identity(String),
    /// Something that only a self-describing format provides.
    SelfDescribing,
    /// The type is declared as unchecked.
    Exempt,
}

/// What a run found at the end of its path.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) request: Request,
    /// The name that the type gave, or empty.
    pub(super) name: &'static str,
    /// The Rust names of the visitor and its value, which tell generic instances apart.
    pub(super) visitor: [&'static str; 2],
    /// The memory layout of the visitor's value.
    pub(super) layout: Layout,
    /// For a type with a name, the code that made the request.
    pub(super) caller: &'static Location<'static>,
}

/// Why a run ends without a value.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("{self:?}")]
enum Stop {
    /// The end of the path was reached, or a choice has advanced.
    Done,
    /// A type rejected a sample.
    Rejected,
    /// No sample helps, but another variant may.
    Blocked,
}

impl de::Error for Stop {
    fn custom<T: core::fmt::Display>(_: T) -> Self {
        Self::Rejected
    }
}

/// The state of a run, and the choices that earlier runs have made.
#[derive(Debug, Default)]
pub(super) struct Prober {
    /// The Rust names of the types that are not entered.
    pub(super) exempt: BTreeSet<&'static str>,
    pub(super) found: Option<Found>,
    /// The Rust name and layout of the type at the end of the path.
    pub(super) target: Option<(&'static str, Layout)>,
    /// Whether a type has asked if the format is text, and its text form is not known.
    pub(super) has_own_text: bool,
    /// How many types have asked that since the last request. A `Cell` would take `Sync` from `Types`.
    text_questions: AtomicUsize,
    /// How many values of this run have asked that, and have a known text form.
    pub(super) known_texts: usize,
    mode: Mode,
    /// By type and position in its parent: how many samples it has rejected.
    samples: BTreeMap<(&'static str, usize), usize>,
    /// By enum: the variant to make up.
    variants: BTreeMap<&'static str, usize>,
    /// The enums that are being made up.
    open: Vec<&'static str>,
    advanced: bool,
}

impl Prober {
    #[inline(never)]
    fn start<'a>(&'a mut self, path: &'a [Step], mode: Mode) -> Probe<'a> {
        self.mode = mode;
        self.found = None;
        self.target = None;
        self.advanced = false;
        self.known_texts = 0;
        self.open.clear();
        let sample = if let Mode::Build(sample) = mode { sample } else { 0 };
        Probe { prober: self, path: Some(path), sample, depth: 0 }
    }

    /// Returns the variant to make up, unless the enum would contain itself.
    #[inline(never)]
    fn enter_enum(&mut self, key: &'static str) -> Result<usize, Stop> {
        if self.open.contains(&key) {
            return Err(Stop::Blocked);
        }
        self.open.push(key);
        Ok(self.variants.get(key).copied().unwrap_or(0))
    }

    /// Ends the run if the next one is to try another variant.
    #[inline(never)]
    fn leave_enum(&mut self, key: &'static str, next_variant: Option<usize>) -> Result<(), Stop> {
        self.open.pop();
        let Some(index) = next_variant else { return Ok(()) };
        self.variants.insert(key, index);
        self.advanced = true;
        Err(Stop::Done)
    }

    /// Follows `path` into `T`. Only [`Mode::Build`] returns a value.
    pub(super) fn run<T: DeserializeOwned>(&mut self, path: &[Step], mode: Mode) -> Option<T> {
        loop {
            let value = self.start(path, mode).feed(0, PhantomData).ok();
            if value.is_some() || !self.advanced {
                return value;
            }
        }
    }
}

struct Probe<'a> {
    prober: &'a mut Prober,
    /// The rest of the path, or `None` beside it.
    path: Option<&'a [Step]>,
    sample: usize,
    depth: usize,
}

impl Probe<'_> {
    fn step(&self) -> Option<Step> {
        self.path?.first().copied()
    }

    #[inline(never)]
    fn child(&mut self, index: usize) -> Probe<'_> {
        let path = match self.path {
            Some([Step::Index(next) | Step::Field(next, _), rest @ ..]) if *next == index => {
                Some(rest)
            }
            _ => None,
        };
        Probe { prober: self.prober, path, sample: self.sample, depth: self.depth + 1 }
    }

    /// Whether the path ends just inside this value, and the run wants the Rust type there.
    fn unwraps(&self) -> bool {
        self.prober.mode == Mode::Unwrapping && matches!(self.path, Some([_]))
    }

    fn sample(&self) -> (u8, &'static str, usize) {
        SAMPLES[self.sample % SAMPLES.len()]
    }

    /// Ends the run if the path ends here.
    #[track_caller]
    fn report<V, T>(&mut self, name: &'static str, request: Request) -> Result<(), Stop> {
        self.report_type([type_name::<V>(), type_name::<T>()], Layout::new::<T>(), name, request)
    }

    #[track_caller]
    #[inline(never)]
    fn report_type(
        &mut self,
        visitor: [&'static str; 2],
        layout: Layout,
        name: &'static str,
        request: Request,
    ) -> Result<(), Stop> {
        let has_known_text = KNOWN_TEXTS.contains(&visitor[1]);
        let is_known = has_known_text || matches!(request, Request::Since(_) | Request::Added(_));
        let questions = core::mem::take(self.prober.text_questions.get_mut());
        self.prober.has_own_text |= questions > usize::from(is_known);
        self.prober.known_texts += usize::from(has_known_text && questions > 0);
        if self.depth > DEPTH_MAX {
            return Err(Stop::Blocked);
        }
        if !matches!(self.path, Some([])) || matches!(self.prober.mode, Mode::Build(_)) {
            return Ok(());
        }

        let caller = Location::caller();
        self.prober.found.get_or_insert(Found { request, name, visitor, layout, caller });
        Err(Stop::Done)
    }

    /// Deserializes one value, and advances its sample if it rejects this one.
    #[inline(never)]
    fn feed<'de, S: DeserializeSeed<'de>>(
        self,
        position: usize,
        seed: S,
    ) -> Result<S::Value, Stop> {
        let mut seed = Some(seed);
        let mut value = None;
        self.feed_type(
            (type_name::<S::Value>(), position),
            Layout::new::<S::Value>(),
            &mut |probe| {
                if let Some(seed) = seed.take() {
                    value = Some(seed.deserialize(probe)?);
                }
                Ok(())
            },
        )?;
        value.ok_or(Stop::Blocked)
    }

    #[inline(never)]
    fn feed_type(
        mut self,
        key: (&'static str, usize),
        layout: Layout,
        deserialize: &mut dyn FnMut(Probe<'_>) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        if matches!(self.path, Some([])) {
            self.prober.target = Some((key.0, layout));
        }
        self.check_exempt_type(key.0, layout)?;
        let Self { prober, path, sample, depth } = self;
        let rejected = prober.samples.get(&key).copied().unwrap_or(0);
        let sample = if rejected > 0 { rejected } else { sample };
        let probe = Probe { prober, path, sample, depth };
        // A conversion may unwrap, because it expects only what its own type has written.
        let result = catch_unwind(AssertUnwindSafe(|| deserialize(probe)));
        let makes_up = path.is_none() || matches!(prober.mode, Mode::Build(_));
        match result.unwrap_or(Err(Stop::Rejected)) {
            Err(Stop::Rejected) if makes_up && rejected < SAMPLES.len() => {
                let count = prober.samples.entry(key).or_default();
                (*count, prober.advanced) = (*count + 1, true);
                Err(Stop::Done)
            }
            Err(Stop::Rejected) => Err(Stop::Blocked),
            result => result,
        }
    }

    fn check_exempt<T>(&mut self) -> Result<(), Stop> {
        self.check_exempt_type(type_name::<T>(), Layout::new::<T>())
    }

    #[inline(never)]
    fn check_exempt_type(&mut self, name: &'static str, layout: Layout) -> Result<(), Stop> {
        if !self.prober.exempt.contains(name) {
            return Ok(());
        }
        self.report_type([name; 2], layout, "", Request::Exempt).and(Err(Stop::Blocked))
    }

    /// Reports which field or variant `name` stands for. Serde lists aliases among the names, and
    /// its derived identifier is an enum with one variant for each field or variant.
    fn identify<'de, S: DeserializeSeed<'de>>(&mut self, name: &'static str, seed: S) -> Stop {
        let identifier: Result<_, Stop> = seed.deserialize(name.into_deserializer());
        if let Ok(identifier) = identifier
            && type_name::<S::Value>().ends_with("__Field")
        {
            self.report_identity(&core::mem::discriminant(&identifier));
        }
        Stop::Done
    }

    #[inline(never)]
    fn report_identity(&mut self, identity: &dyn core::fmt::Debug) {
        self.path = Some(&[]);
        let _ = self.report::<(), ()>("", Request::Identity(format!("{identity:?}")));
    }
}

macro_rules! plain {
    ($($method:ident $visit:ident $shape:expr, $sample:pat => $value:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Stop> {
            self.report::<V, V::Value>("", Request::Plain($shape))?;
            let $sample = self.sample();
            visitor.$visit($value)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for Probe<'_> {
    type Error = Stop;

    plain! {
        deserialize_bool visit_bool Shape::Bool, (n, ..) => n > 0;
        deserialize_u8 visit_u8 Shape::U8, (n, ..) => n;
        deserialize_u16 visit_u16 Shape::U16, (n, ..) => n.into();
        deserialize_u32 visit_u32 Shape::U32, (n, ..) => n.into();
        deserialize_u64 visit_u64 Shape::U64, (n, ..) => n.into();
        deserialize_u128 visit_u128 Shape::U128, (n, ..) => n.into();
        deserialize_i8 visit_i8 Shape::I8, (n, ..) => n.cast_signed();
        deserialize_i16 visit_i16 Shape::I16, (n, ..) => n.into();
        deserialize_i32 visit_i32 Shape::I32, (n, ..) => n.into();
        deserialize_i64 visit_i64 Shape::I64, (n, ..) => n.into();
        deserialize_i128 visit_i128 Shape::I128, (n, ..) => n.into();
        deserialize_f32 visit_f32 Shape::F32, (n, ..) => n.into();
        deserialize_f64 visit_f64 Shape::F64, (n, ..) => n.into();
        deserialize_char visit_char Shape::Char, (n, ..) => n.into();
        deserialize_str visit_borrowed_str Shape::String, (_, text, _) => text;
        deserialize_string visit_borrowed_str Shape::String, (_, text, _) => text;
        deserialize_bytes visit_borrowed_bytes Shape::List(Shape::U8.into()), (.., n) => zeros(n);
    }

    serde::forward_to_deserialize_any!(identifier ignored_any);

    fn deserialize_any<V: Visitor<'de>>(mut self, _: V) -> Result<V::Value, Stop> {
        self.report::<V, V::Value>("", Request::SelfDescribing).and(Err(Stop::Blocked))
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Stop> {
        self.report::<V, V::Value>("", Request::Plain(Shape::Unit))?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Stop> {
        self.report::<V, V::Value>("", Request::Option)?;
        if self.unwraps() {
            let inner = type_name::<V::Value>().strip_prefix("core::option::Option<");
            let inner = inner.and_then(|name| name.strip_suffix('>')).unwrap_or_default();
            self.prober.target = Some((inner, Layout::new::<()>()));
        }
        if self.step().is_some() { visitor.visit_some(self.child(0)) } else { visitor.visit_none() }
    }

    #[track_caller]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.check_exempt::<V::Value>()?;
        self.report::<V, V::Value>(name, Request::Newtype)?;
        if self.unwraps() {
            return visitor.visit_seq(Parts { indexes: 0..1, probe: self });
        }
        visitor.visit_newtype_struct(self.child(0))
    }

    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Stop> {
        self.report::<V, V::Value>("", Request::List)?;
        visitor.visit_seq(Parts { indexes: 0..self.step().is_some().into(), probe: self })
    }

    fn deserialize_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Stop> {
        self.report::<V, V::Value>("", Request::Map)?;
        visitor.visit_map(Parts { indexes: 0..self.step().is_some().into(), probe: self })
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.deserialize_tuple_struct("", length, visitor)
    }

    #[track_caller]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.check_exempt::<V::Value>()?;
        let (name, request) = match name {
            SINCE => ("", Request::Since(length as u32)),
            ADDED => ("", Request::Added(length as u32)),
            "" if length > 0 && type_name::<V::Value>().starts_with('[') => {
                ("", Request::Array(length))
            }
            _ => (name, Request::Tuple(length)),
        };
        self.report::<V, V::Value>(name, request)?;
        visitor.visit_seq(Parts { indexes: 0..length, probe: self })
    }

    #[track_caller]
    fn deserialize_struct<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.check_exempt::<V::Value>()?;
        self.report::<V, V::Value>(name, Request::Struct(fields))?;
        if self.step().is_some() && matches!(self.prober.mode, Mode::ByName | Mode::Unwrapping) {
            visitor.visit_map(Parts { indexes: 0..1, probe: self })
        } else {
            visitor.visit_seq(Parts { indexes: 0..fields.len(), probe: self })
        }
    }

    #[track_caller]
    fn deserialize_enum<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.check_exempt::<V::Value>()?;
        self.report::<V, V::Value>(name, Request::Enum(variants))?;
        match self.step() {
            Some(Step::Index(index)) => {
                return visitor.visit_enum(Variant(index, self.child(index)));
            }
            Some(_) => return visitor.visit_enum(Variant(usize::MAX, self)),
            None => {}
        }
        let key = type_name::<V::Value>();
        let index = self.prober.enter_enum(key)?;
        let result = visitor.visit_enum(Variant(index, self.child(index)));
        let has_failed = matches!(result, Err(Stop::Blocked | Stop::Rejected));
        self.prober
            .leave_enum(key, (has_failed && index + 1 < variants.len()).then_some(index + 1))?;
        result
    }

    fn is_human_readable(&self) -> bool {
        self.prober.text_questions.fetch_add(1, Relaxed);
        false
    }
}

fn zeros(length: usize) -> &'static [u8] {
    &[0; 64][..length]
}

/// The elements of a sequence, or at most one entry of a map or field of a struct.
struct Parts<'a> {
    indexes: core::ops::Range<usize>,
    probe: Probe<'a>,
}

impl<'de> de::SeqAccess<'de> for Parts<'_> {
    type Error = Stop;

    #[inline(never)]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        self.indexes.next().map(|index| self.probe.child(index).feed(index, seed)).transpose()
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        let key = self.indexes.next().map(|_| match self.probe.step() {
            Some(Step::Identify(name)) => Err(self.probe.identify(name, seed)),
            Some(Step::Field(_, name)) => seed.deserialize(name.into_deserializer()),
            _ => self.probe.child(0).feed(0, seed),
        });
        key.transpose()
    }

    #[inline(never)]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Stop> {
        let index = if let Some(Step::Field(index, _)) = self.probe.step() { index } else { 1 };
        self.probe.child(index).feed(index, seed)
    }
}

/// A variant's index and the probe of its contents, or `usize::MAX` and the probe of the enum for
/// [`Step::Identify`].
struct Variant<'a>(usize, Probe<'a>);

impl<'de> de::EnumAccess<'de> for Variant<'_> {
    type Error = Stop;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<(S::Value, Self), Stop> {
        if let (usize::MAX, Some(Step::Identify(name))) = (self.0, self.1.step()) {
            return Err(self.1.identify(name, seed));
        }
        seed.deserialize((self.0 as u32).into_deserializer()).map(|variant| (variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_> {
    type Error = Stop;

    fn unit_variant(mut self) -> Result<(), Stop> {
        self.1.report::<(), ()>("", Request::Plain(Shape::Unit))
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Stop> {
        self.1.feed(self.0, seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Stop> {
        de::Deserializer::deserialize_tuple(self.1, length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Stop> {
        de::Deserializer::deserialize_struct(self.1, "", fields, visitor)
    }
}
