//! Types with serde's attributes, generated from a seed. Each is refused at the start, or each of its
//! values is rejected when it is stored or survives a snapshot.
//!
//! A [`Type`] describes the type, and the code below makes the calls that `serde_derive` would
//! generate for it.

use core::any::TypeId;
use core::cell::RefCell;
use core::fmt;
use std::rc::Rc;

use serde::de::{self, DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess};
use serde::ser::{self, SerializeStruct, SerializeTupleStruct};
use serde::{Deserializer, Serializer};

use super::node::{encode, machine};
use crate::service::{Context, Rejection, Reply, Service};
use crate::typed::hasher::inspect;
use crate::typed::prelude::*;
use quorate_base::prng::Prng;
use quorate_base::types::{ClientSequence, Sequence};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const ISIN: &str = "US0378331005";
/// The number for which a field is omitted. No sample has it.
const RARE: u64 = 77;

#[derive(Debug)]
enum Type {
    Number,
    /// `#[serde(try_from = "String")]`, which rejects every sample.
    Isin,
    /// `#[serde(from = "u64")]`, which changes large numbers.
    Clamped,
    /// `#[serde(deserialize_with = "…")]`, which reads a signed number.
    Mismatched,
    /// `#[serde(tag = "…")]`, `#[serde(untagged)]` or `#[serde(flatten)]`.
    SelfDescribing,
    Option(Box<Type>),
    List(Box<Type>),
    Struct(&'static str, Vec<(Attribute, Type)>),
    Tuple(&'static str, Vec<(Attribute, Type)>),
    /// Newtype variants, each perhaps with `#[serde(skip)]`.
    Enum(&'static str, Vec<(bool, Type)>),
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Attribute {
    None,
    SkipSerializing,
    SkipDeserializing,
    SkipSerializingIfRare,
    SkipSerializingIfEmpty,
}

#[derive(Clone, PartialEq, Debug)]
enum Value {
    Number(u64),
    Text(String),
    /// The contents of an option or a list.
    Items(Vec<Value>),
    Fields(Vec<Value>),
    Variant(usize, Box<Value>),
}

struct Generator {
    random: Prng,
    /// The one-sided attribute of this type. Both together would act as `#[serde(skip)]`.
    one_sided: Attribute,
    /// The type has an attribute that can lose a value.
    is_risky: bool,
}

impl Generator {
    fn takes_risk(&mut self, one_in: u64) -> bool {
        let takes = self.random.below(one_in) == 0;
        self.is_risky |= takes;
        takes
    }

    fn name(&mut self) -> &'static str {
        format!("T{:x}", self.random.next_u64()).leak()
    }

    fn fields(&mut self, least: u64, depth: u32) -> Vec<(Attribute, Type)> {
        let risky = [
            self.one_sided,
            Attribute::SkipSerializingIfEmpty,
            Attribute::SkipSerializingIfRare,
            Attribute::SkipSerializingIfRare,
        ];
        let count = least + self.random.below(3);
        let field = |index| {
            let has_attribute = index > 0 && self.takes_risk(4);
            let attribute = risky[self.random.below(4) as usize];
            (if has_attribute { attribute } else { Attribute::None }, self.any(depth))
        };
        (0..count).map(field).collect()
    }

    fn any(&mut self, depth: u32) -> Type {
        let Some(depth) = depth.checked_sub(1) else { return self.leaf() };
        match self.random.below(8) {
            0 => Type::Option(self.any(depth).into()),
            1 => Type::List(self.any(depth).into()),
            2 => Type::Struct(self.name(), self.fields(1, depth)),
            3 => Type::Tuple(self.name(), self.fields(2, depth)),
            4 => {
                let name = self.name();
                let variant = |index| (index != 1 && self.takes_risk(4), self.any(depth));
                Type::Enum(name, (0..3).map(variant).collect())
            }
            _ => self.leaf(),
        }
    }

    fn leaf(&mut self) -> Type {
        if !self.takes_risk(4) {
            return Type::Number;
        }
        match self.random.below(8) {
            0 => Type::SelfDescribing,
            1 => Type::Mismatched,
            2 | 3 => Type::Clamped,
            _ => Type::Isin,
        }
    }
}

impl Type {
    fn value(&self, random: &mut Prng) -> Value {
        match self {
            Self::Isin => Value::Text(if random.below(8) == 0 { "invalid" } else { ISIN }.into()),
            Self::Option(item) | Self::List(item) => {
                let count = random.below(if matches!(self, Self::List(_)) { 3 } else { 2 });
                Value::Items((0..count).map(|_| item.value(random)).collect())
            }
            Self::Struct(_, fields) | Self::Tuple(_, fields) => {
                Value::Fields(fields.iter().map(|field| field.1.value(random)).collect())
            }
            Self::Enum(_, variants) => {
                let index = random.below(variants.len() as u64) as usize;
                Value::Variant(index, variants[index].1.value(random).into())
            }
            _ => Value::Number([0, 1, 5, RARE, 70_000][random.below(5) as usize]),
        }
    }
}

struct Typed<'a>(&'a Type, &'a Value);

impl Attribute {
    fn omits(self, value: &Value) -> bool {
        match self {
            Self::SkipSerializingIfRare => *value == Value::Number(RARE),
            Self::SkipSerializingIfEmpty => *value == Value::Items(Vec::new()),
            _ => false,
        }
    }
}

impl Typed<'_> {
    #[track_caller]
    fn write<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match (self.0, self.1) {
            (_, Value::Number(number)) => number.serialize(to),
            (_, Value::Text(text)) => text.serialize(to),
            (Type::Option(item), Value::Items(items)) => {
                items.first().map(|value| Typed(item, value)).serialize(to)
            }
            (Type::List(item), Value::Items(items)) => {
                to.collect_seq(items.iter().map(|value| Typed(item, value)))
            }
            (Type::Struct(name, fields), Value::Fields(values)) => {
                let mut all = to.serialize_struct(name, fields.len())?;
                for (((attribute, field), value), name) in fields.iter().zip(values).zip(NAMES) {
                    if attribute.omits(value) {
                        all.skip_field(name)?;
                    } else if *attribute != Attribute::SkipSerializing {
                        all.serialize_field(name, &Typed(field, value))?;
                    }
                }
                all.end()
            }
            (Type::Tuple(name, fields), Value::Fields(values)) => {
                let mut all = to.serialize_tuple_struct(name, fields.len())?;
                for ((attribute, field), value) in fields.iter().zip(values) {
                    if !attribute.omits(value) && *attribute != Attribute::SkipSerializing {
                        all.serialize_field(&Typed(field, value))?;
                    }
                }
                all.end()
            }
            (Type::Enum(name, variants), Value::Variant(index, value)) => match &variants[*index] {
                (true, _) => Err(ser::Error::custom("the variant is skipped")),
                (false, inner) => to.serialize_newtype_variant(
                    name,
                    *index as u32,
                    NAMES[*index],
                    &Typed(inner, value),
                ),
            },
            _ => unreachable!("a value has the form of its type"),
        }
    }
}

/// Its name makes the tracer treat it as derived code, which it imitates.
#[derive(Clone, Copy)]
struct __Visitor<'a>(&'a Type);

fn read_fields(fields: &[(Attribute, Type)]) -> impl Iterator<Item = &Type> {
    fields.iter().filter(|field| field.0 != Attribute::SkipDeserializing).map(|field| &field.1)
}

macro_rules! imitate {
    (Serialize) => {
        impl Serialize for Typed<'_> {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                self.write(to)
            }
        }
    };
    (Deserialize) => {
        impl<'de> DeserializeSeed<'de> for __Visitor<'_> {
            type Value = Generated;

            fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Generated, D::Error> {
                self.read(from)
            }
        }
    };
}

// The tracer recognises derived traits by their locations on one line.
#[rustfmt::skip]
const _: () = { imitate!(Serialize); imitate!(Deserialize); };

impl __Visitor<'_> {
    #[track_caller]
    fn read<'de, D: Deserializer<'de>>(self, from: D) -> Result<Generated, D::Error> {
        match self.0 {
            Type::Number => from.deserialize_u64(self),
            Type::Isin => match String::deserialize(from)? {
                text if text == ISIN => Ok(Generated(Value::Text(text))),
                _ => Err(de::Error::custom("not an ISIN")),
            },
            Type::Clamped => Ok(Generated(Value::Number(u64::deserialize(from)?.min(1000)))),
            Type::Mismatched => {
                Ok(Generated(Value::Number(i64::deserialize(from)?.cast_unsigned())))
            }
            Type::SelfDescribing => from.deserialize_any(self),
            Type::Option(_) => from.deserialize_option(self),
            Type::List(_) => from.deserialize_seq(self),
            Type::Struct(name, fields) => {
                let names: &'static [&str] = &NAMES;
                from.deserialize_struct(name, &names[..read_fields(fields).count()], self)
            }
            Type::Tuple(name, fields) => {
                from.deserialize_tuple_struct(name, read_fields(fields).count(), self)
            }
            Type::Enum(name, variants) => {
                let names: &'static [&str] = &NAMES;
                from.deserialize_enum(
                    name,
                    &names[..variants.iter().filter(|it| !it.0).count()],
                    self,
                )
            }
        }
    }
}

impl<'de> de::Visitor<'de> for __Visitor<'_> {
    type Value = Generated;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a generated type")
    }
    fn visit_u64<E>(self, number: u64) -> Result<Generated, E> {
        Ok(Generated(Value::Number(number)))
    }
    fn visit_none<E>(self) -> Result<Generated, E> {
        Ok(Generated(Value::Items(Vec::new())))
    }
    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Generated, D::Error> {
        let Type::Option(item) = self.0 else { unreachable!("only an option asks for this") };
        Ok(Generated(Value::Items(vec![__Visitor(item).deserialize(from)?.0])))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Generated, A::Error> {
        let mut values = Vec::new();
        match self.0 {
            Type::List(item) => {
                while let Some(value) = from.next_element_seed(__Visitor(item))? {
                    values.push(value.0);
                }
                Ok(Generated(Value::Items(values)))
            }
            Type::Struct(_, fields) | Type::Tuple(_, fields) => {
                for (attribute, field) in fields {
                    values.push(if *attribute == Attribute::SkipDeserializing {
                        field.value(&mut Prng::new(0))
                    } else {
                        let value = from.next_element_seed(__Visitor(field))?;
                        value.ok_or_else(|| de::Error::custom("too short"))?.0
                    });
                }
                Ok(Generated(Value::Fields(values)))
            }
            _ => unreachable!("no other type asks for this"),
        }
    }
    /// Only the tracer passes fields by name, and only one.
    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Generated, A::Error> {
        let Type::Struct(_, fields) = self.0 else { unreachable!("only a struct asks for this") };
        let name = from.next_key::<String>()?.unwrap();
        let (field, _) = read_fields(fields).zip(NAMES).find(|it| it.1 == name).unwrap();
        from.next_value_seed(__Visitor(field)).and(Err(de::Error::custom("a field is missing")))
    }
    fn visit_enum<A: EnumAccess<'de>>(self, from: A) -> Result<Generated, A::Error> {
        let Type::Enum(_, variants) = self.0 else { unreachable!("only an enum asks for this") };
        let (number, contents) = from.variant::<u32>()?;
        let variant = variants.iter().enumerate().filter(|it| !it.1.0).nth(number as usize);
        let (index, (_, inner)) = variant.ok_or_else(|| de::Error::custom("no such variant"))?;
        let value = contents.newtype_variant_seed(__Visitor(inner))?.0;
        Ok(Generated(Value::Variant(index, value.into())))
    }
}

thread_local! {
    static TYPE: RefCell<Rc<Type>> = RefCell::new(Rc::new(Type::Number));
}

fn current() -> Rc<Type> {
    TYPE.with_borrow(Rc::clone)
}

/// A value of the current type.
#[derive(Clone, PartialEq, Debug)]
struct Generated(Value);

impl Generated {
    fn of(seed: u64) -> Self {
        Self(current().value(&mut Prng::new(seed)))
    }
}

impl Serialize for Generated {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Typed(&current(), &self.0).serialize(to)
    }
}

impl<'de> Deserialize<'de> for Generated {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        __Visitor(&current()).deserialize(from)
    }
}

// A machine's schema is derived only once, so the test traces each type itself.
machine!(Store { all: Queue<Generated> } u64, |this, _, seed| this.all.push_back(Generated::of(seed)),
    fn declare(types: &mut Types) {
        types.unchecked::<Generated>();
    }
);

#[test]
fn generated_type_is_refused_or_its_stored_values_survive_a_snapshot() {
    let context = Context::alone(Sequence(1), Timestamp(0), SessionId(1), ClientSequence(1));
    let (mut refused, mut trusted, mut with_rejections) = (0, 0, 0);
    for seed in 0..400 {
        let one_sided =
            [Attribute::SkipSerializing, Attribute::SkipDeserializing][seed as usize % 2];
        let mut generator = Generator { random: Prng::new(seed), one_sided, is_risky: false };
        let root = Rc::new(Type::Struct(generator.name(), generator.fields(1, 2)));
        TYPE.set(root.clone());
        let mut types = Types::default();
        types.stored::<Generated>();
        let is_trusted = types.trusted().contains(&TypeId::of::<Generated>());
        if !types.into_schema().unreadable.is_empty() {
            assert!(generator.is_risky, "seed {seed} refuses {root:?}");
            refused += 1;
            continue;
        }

        let (mut store, mut accepted) = (Store::default(), Vec::new());
        for value_seed in 0..24_u64 {
            let (value, command) = (Generated::of(value_seed), encode(&value_seed));
            match Service::apply(&mut store, &context, &command, &mut Reply::new(&mut [0; 16])) {
                Ok(()) => {
                    store.keep();
                    accepted.push(value);
                }
                Err(code) => {
                    store.roll_back();
                    assert_eq!((code, generator.is_risky), (Rejection::UNSTORABLE_VALUE, true));
                    assert!(!is_trusted || inspect(&value).1, "seed {seed} trusts {root:?}");
                }
            }
        }
        trusted += usize::from(is_trusted);
        with_rejections += usize::from(accepted.len() < 24);

        let (mut image, mut restored) = (Vec::new(), Store::default());
        let copied = store.snapshot(&mut image).and_then(|()| restored.restore(&mut &image[..]));
        assert!(copied.is_ok(), "seed {seed}: {copied:?} for {root:?}");
        assert!(restored.all.iter().eq(&accepted), "seed {seed} changes {root:?}");
        assert_eq!(restored.state_hash(), store.state_hash());
    }
    let counts = [refused, trusted, with_rejections];
    assert!(counts.iter().all(|count| *count >= 20), "each outcome occurs: {counts:?}");
}
