//! The bytes by which a value shows in a message. A search decodes only the messages that have them.

use std::collections::BTreeSet;

use memchr::memmem::{self, Finder};

use quorate_machine::typed::Schema;
use quorate_machine::typed::schema::Shape;

use super::term::Term;

const UUID_BYTES: usize = 16;

#[derive(Clone, Default)]
pub(super) struct Encodings(Vec<Finder<'static>>);

impl Encodings {
    /// The value as text, as a UUID, and as an integer of postcard or of a fixed width.
    pub(super) fn usual(value: &str) -> Self {
        let mut all = Self::default();
        all.add(value.as_bytes());
        all.add_each([uuid(value), signed(value), value.parse().ok().map(varint)]);
        if let Ok(number) = value.parse::<u128>() {
            let length = number.max(1).ilog2() as usize / 8 + 1;
            all.add(&number.to_le_bytes()[..length]);
            all.add(&number.to_be_bytes()[size_of::<u128>() - length..]);
        }
        all
    }

    /// Adds the forms of `term` in a command that is printed as text or in hexadecimal.
    /// Returns whether it has no others.
    pub(super) fn add_undecoded(&mut self, term: &Term) -> bool {
        self.add(term.shortest().as_bytes());
        self.add_each([hex::decode(&term.value).ok().filter(|_| term.may_be_named(""))]);
        !term.value.contains('\\')
    }

    /// Adds the forms of `term` in a command of `schema`. Returns whether it has no others.
    pub(super) fn add_typed(&mut self, term: &Term, schema: &Schema) -> bool {
        let value = term.shortest();
        // Text names its own fields, as FIX does. A command that does not decode may be text too.
        self.add(value.as_bytes());
        self.add_each([uuid(value)]);
        // A compound key of a map is printed as JSON.
        let mut is_complete = !value.starts_with(['[', '{']);
        let mut seen = BTreeSet::new();
        // Each shape has the name of its field, or `None` if that can be any.
        let mut open: Vec<(&Shape, Option<&str>)> = vec![(&schema.command, None)];
        while let Some((shape, name)) = open.pop() {
            let is_wanted = name.is_none_or(|name| term.may_be_named(name));
            match shape {
                Shape::Type(key) => {
                    let is_new = seen.insert((key, is_wanted));
                    if is_new {
                        open.extend(schema.types.get(key).map(|old| (old, name)));
                        open.extend(schema.changed.get(key).map(|(_, new, _)| (new, name)));
                    }
                }
                Shape::Option(inner)
                | Shape::List(inner)
                | Shape::Array(_, inner)
                | Shape::Added(_, inner)
                | Shape::Since(_, inner) => open.push((&**inner, name)),
                Shape::Tuple(items) => open.extend(items.iter().map(|item| (item, name))),
                Shape::Map(key, item) => open.extend([(&**key, None), (&**item, None)]),
                Shape::Struct(members) | Shape::Enum(members) => {
                    if members.iter().any(|member| term.is_word_of(&member.name)) {
                        self.admit_all();
                    }
                    open.extend(members.iter().map(|it| (&it.shape, Some(&*it.name))));
                }
                Shape::Unknown | Shape::Raw(_) => is_complete = false,
                _ if is_wanted => is_complete &= self.add_primitive(shape, value),
                _ => {}
            }
        }
        is_complete
    }

    fn add_primitive(&mut self, shape: &Shape, value: &str) -> bool {
        let bytes = match shape {
            Shape::Unit | Shape::Char | Shape::String => None,
            Shape::Bool => value.parse::<bool>().ok().map(|flag| vec![u8::from(flag)]),
            Shape::U8 => value.parse::<u8>().ok().map(|byte| vec![byte]),
            Shape::I8 => value.parse::<i8>().ok().map(|byte| vec![byte.cast_unsigned()]),
            Shape::U16 | Shape::U32 | Shape::U64 | Shape::U128 => value.parse().ok().map(varint),
            Shape::I16 | Shape::I32 | Shape::I64 | Shape::I128 => signed(value),
            // NaN has many encodings.
            Shape::F32 if value != "NaN" => {
                value.parse::<f32>().ok().map(|it| it.to_le_bytes().to_vec())
            }
            Shape::F64 if value != "NaN" => {
                value.parse::<f64>().ok().map(|it| it.to_le_bytes().to_vec())
            }
            _ => return false,
        };
        self.add_each([bytes]);
        true
    }

    /// For a value that has no bytes of its own, such as the name of a field.
    pub(super) fn admit_all(&mut self) {
        self.add(&[]);
    }

    pub(super) fn admits_all(&self) -> bool {
        self.occur_in(&[])
    }

    pub(super) fn include(&mut self, other: &Self) {
        for finder in &other.0 {
            self.add(finder.needle());
        }
    }

    pub(super) fn occur_in(&self, bytes: &[u8]) -> bool {
        self.0.iter().any(|finder| finder.find(bytes).is_some())
    }

    fn add_each(&mut self, forms: impl IntoIterator<Item = Option<Vec<u8>>>) {
        for bytes in forms.into_iter().flatten() {
            self.add(&bytes);
        }
    }

    /// Each encoding costs a scan, so none is kept that contains another.
    fn add(&mut self, bytes: &[u8]) {
        if !self.occur_in(bytes) {
            self.0.retain(|longer| memmem::find(longer.needle(), bytes).is_none());
            self.0.push(Finder::new(bytes).into_owned());
        }
    }
}

fn uuid(value: &str) -> Option<Vec<u8>> {
    hex::decode(value.replace('-', "")).ok().filter(|bytes| bytes.len() == UUID_BYTES)
}

fn signed(value: &str) -> Option<Vec<u8>> {
    let number: i128 = value.parse().ok()?;
    Some(varint(((number << 1) ^ (number >> 127)).cast_unsigned()))
}

fn varint(mut number: u128) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Its command has the one field `it`, in a type that may contain itself.
    fn schema(field: &Value) -> Schema {
        let mut schema = Schema::default();
        let order = json!({"struct": [{"name": "it", "shape": field}]});
        schema.types.insert("Order".to_owned(), serde_json::from_value(order).unwrap());
        schema.command = Shape::Type("Order".to_owned());
        schema
    }

    fn complete(text: &str, schema: &Schema) -> Option<Encodings> {
        let mut encodings = Encodings::default();
        encodings.add_typed(&Term::parse(text, None), schema).then_some(encodings)
    }

    #[test]
    fn value_of_each_shape_passes_the_filter_and_another_does_not() {
        for (shape, value, present, absent) in [
            (json!("u8"), "200", "200", "201"),
            (json!("i8"), "-3", "it=-3", "3"),
            (json!("u64"), "4242", "it=4242.0", "other=4242"),
            (json!("i32"), "300", "300", "600"),
            (json!("f32"), "0.1", "0.10", "0.2"),
            (json!({"option": "f64"}), "100.0", "it=100", "101"),
            (json!("bool"), "true", "it=true", "false"),
            (json!("string"), r#""35=D|11=A7|""#, "11=A7", "A8"),
            (json!({"map": ["u16", "i64"]}), r#"{"700":-900}"#, "700=-900", "900"),
            (json!({"enum": [{"name": "Buy", "shape": "unit"}]}), r#""Buy""#, "it=Buy", "Sell"),
            (json!({"tuple": ["u32", {"list": {"type": "Order"}}]}), "[999,[]]", "it=999", "998"),
        ] {
            let schema = schema(&shape);
            let bytes = schema.encode(&schema.command, &format!(r#"{{"it":{value}}}"#)).unwrap();
            let decoded = schema.decode(&schema.command, &bytes).unwrap();
            assert!(Term::parse(present, None).is_in(&decoded), "{shape}");
            let passes =
                [present, absent].map(|it| complete(it, &schema).unwrap().occur_in(&bytes));
            assert_eq!(passes, [true, false], "{shape}");
        }
    }

    #[test]
    fn unknown_layout_may_hold_any_field() {
        assert!(complete("other=5", &schema(&json!("unknown"))).is_none());
        assert!(complete("NaN", &schema(&json!("f64"))).is_none());
    }
}
