//! A field that a later version adds: in Rust types, and in drawn pairs of schemas.

use serde_json::{Value, json};

use super::node::{Node, encode, machine};
use crate::typed::prelude::*;
use crate::typed::schema::Shape;
use crate::typed::{Message, Schema, UNKNOWN_MESSAGE, schema};
use quorate_base::prng::Prng;

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct OldTrade {
    price: u64,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct Trade {
    price: u64,
    venue: Added<2, String>,
}

fn trades(version: u32) -> (Vec<Trade>, u8) {
    let venue = Added::at(version, "XETR".to_owned());
    (vec![Trade { price: 1, venue: Added::default() }, Trade { price: 2, venue }], 9)
}

fn old_trades() -> (Vec<OldTrade>, u8) {
    (vec![OldTrade { price: 1 }, OldTrade { price: 2 }], 9)
}

machine!(Older { all: Queue<(Vec<OldTrade>, u8)> } (Vec<OldTrade>, u8), |this, _, it| this.all.push_back(it));
machine!(Newer { all: Queue<(Vec<Trade>, u8)> } (Vec<Trade>, u8), |this, _, it| this.all.push_back(it),
    const VERSIONS: RangeInclusive<u32> = 1..=2;);
machine!(Unversioned { all: Queue<(Vec<Trade>, u8)> } (Vec<Trade>, u8), |this, _, it| this.all.push_back(it));

#[test]
fn each_build_reads_the_other_inside_a_list() {
    assert_eq!(encode(&trades(1)), encode(&old_trades()));
    assert_eq!(Message::decode(&encode(&old_trades())), Some(trades(1)));
    let bytes = encode(&trades(2));
    assert_eq!(Message::decode(&bytes), Some(trades(2)));
    assert_eq!(Message::decode(&bytes), Some(old_trades()));

    let schema = schema::<Newer>();
    let text = r#"[[{"price":1},{"price":2,"venue":"XETR"}],9]"#;
    assert_eq!(schema.decode(&schema.command, &bytes).unwrap(), text.parse::<Value>().unwrap());
    assert_eq!(schema.encode(&schema.command, text).unwrap(), bytes);
    assert_eq!(Message::from_text(text), Ok(trades(2)));
    let empty = schema.encode(&schema.command, r#"[[{"price":1,"venue":null},{"price":2}],9]"#);
    assert_eq!(empty.unwrap(), encode(&old_trades()));
}

#[test]
fn old_message_has_the_same_json_in_both_builds() {
    let bytes = encode(&old_trades());
    let json = |schema: &Schema| schema.decode(&schema.command, &bytes).unwrap();
    assert_eq!(json(schema::<Newer>()), json(schema::<Older>()));
}

#[test]
fn nothing_changes_until_the_version_is_raised() {
    let mut old = Node::<Older>::new();
    let mut new = Node::<Newer>::new();
    old.record::<Older>();
    new.record::<Older>();
    for (version, result) in [(1, Ok(())), (2, Err(UNKNOWN_MESSAGE))] {
        assert_eq!([old.send(&trades(version)), new.send(&trades(version))], [Some(result); 2]);
        assert_eq!(old.state.state_hash(), new.state.state_hash());
    }
    new.raise_version(2);
    assert_eq!(new.send(&trades(2)), Some(Ok(())));
    let hash = new.state.state_hash();
    new.restart().unwrap();
    assert_eq!(new.state.state_hash(), hash);
}

#[test]
fn field_needs_a_new_version() {
    assert_eq!(schema::<Newer>().can_read(schema::<Older>()), Ok(()));
    assert!(schema::<Unversioned>().unreadable[0].contains("include it in VERSIONS"));
}

/// The shape of a message in version 3. [`Type::shape`] gives that of an earlier one.
enum Type {
    Number,
    Text,
    List(Box<Type>),
    Variant(Box<Type>),
    /// Each field with the version that adds it.
    Struct(Vec<(u32, Type)>),
}

impl Type {
    fn draw(random: &mut Prng, depth: u64) -> Self {
        match random.below(if depth == 0 { 2 } else { 7 }) {
            0 => Self::Number,
            1 => Self::Text,
            2 => Self::List(Self::draw(random, depth - 1).into()),
            3 => Self::Variant(Self::draw(random, depth - 1).into()),
            _ => {
                let mut versions = vec![1];
                versions.extend((0..random.below(4)).map(|_| 1 + random.below(3) as u32));
                versions.sort_unstable();
                Self::Struct(
                    versions.iter().map(|it| (*it, Self::draw(random, depth - 1))).collect(),
                )
            }
        }
    }

    /// With `is_careless`, the fields of version 3 are plain ones.
    fn shape(&self, version: u32, is_careless: bool) -> Value {
        match self {
            Self::Number => json!("u32"),
            Self::Text => json!("string"),
            Self::List(item) => json!({ "list": item.shape(version, is_careless) }),
            Self::Variant(inner) => json!({ "enum": [
                { "name": "Empty", "shape": "unit" },
                { "name": "Full", "shape": inner.shape(version, is_careless) },
            ] }),
            Self::Struct(fields) => {
                let known = fields.iter().enumerate().filter(|(_, (since, _))| *since <= version);
                let members = known.map(|(index, (since, field))| {
                    let shape = match (since, field.shape(version, is_careless)) {
                        (1, shape) => shape,
                        (3, shape) if is_careless => json!({ "option": shape }),
                        (_, shape) => json!({ "added": [since, { "option": shape }] }),
                    };
                    json!({ "name": format!("f{index}"), "shape": shape })
                });
                json!({ "struct": members.collect::<Vec<_>>() })
            }
        }
    }

    fn schema(&self, version: u32, is_careless: bool) -> Schema {
        let command: Shape = serde_json::from_value(self.shape(version, is_careless)).unwrap();
        Schema { version, command, ..Schema::default() }
    }

    fn value(&self, random: &mut Prng) -> Value {
        match self {
            Self::Number => json!(random.next_u64() as u32 >> random.below(32)),
            Self::Text => json!("é".repeat(random.below(3) as usize)),
            Self::List(item) => (0..random.below(3)).map(|_| item.value(random)).collect(),
            Self::Variant(_) if random.below(3) == 0 => json!("Empty"),
            Self::Variant(inner) => json!({ "Full": inner.value(random) }),
            Self::Struct(fields) => Value::Object(
                (fields.iter().enumerate())
                    .map(|(index, (since, field))| {
                        let is_set = *since == 1 || random.below(3) > 0;
                        (
                            format!("f{index}"),
                            if is_set { field.value(random) } else { Value::Null },
                        )
                    })
                    .collect(),
            ),
        }
    }

    /// What a reader of one version sees of `value`, when a writer of another has sent it.
    fn seen(&self, value: &Value, writer: u32, reader: u32) -> Value {
        match (self, value) {
            (Self::List(item), Value::Array(items)) => {
                items.iter().map(|it| item.seen(it, writer, reader)).collect()
            }
            (Self::Variant(inner), Value::Object(_)) => {
                json!({ "Full": inner.seen(&value["Full"], writer, reader) })
            }
            (Self::Struct(fields), Value::Object(_)) => Value::Object(
                (fields.iter().enumerate().filter(|(_, (since, _))| *since <= reader))
                    .map(|(index, (since, field))| {
                        let name = format!("f{index}");
                        let own = if *since <= writer { &value[&name] } else { &Value::Null };
                        (name, field.seen(own, writer, reader))
                    })
                    .filter(|(_, field)| !field.is_null())
                    .collect(),
            ),
            _ => value.clone(),
        }
    }
}

#[test]
fn each_side_of_an_accepted_upgrade_reads_rightly_or_refuses() {
    let mut random = Prng::new(1);
    let mut refusals = [0; 2];
    for _ in 0..1500 {
        let drawn = Type::draw(&mut random, 3);
        let is_careless = random.below(5) == 0;
        let schemas = [1, 2, 3].map(|version| drawn.schema(version, is_careless));
        if schemas[2].can_read(&schemas[1]).is_err() {
            assert!(is_careless, "{}", drawn.shape(3, false));
            refusals[0] += 1;
            continue;
        }
        assert_eq!(schemas[2].can_read(&schemas[0]), Ok(()));
        let value = drawn.value(&mut random);
        for writer in &schemas {
            let sent = drawn.seen(&value, writer.version, writer.version);
            let bytes = writer.encode(&writer.command, &sent.to_string()).unwrap();
            for reader in &schemas {
                let right = drawn.seen(&value, writer.version, reader.version);
                assert_eq!(reader.decode_known(&reader.command, &bytes).as_ref(), Ok(&right));
                // A strict reader refuses exactly the messages of which it would drop a field.
                let is_whole = drawn.seen(&right, reader.version, writer.version) == sent;
                let strict = reader.decode(&reader.command, &bytes).ok();
                assert_eq!(strict, is_whole.then_some(right));
                refusals[1] += usize::from(!is_whole);
            }
        }
    }
    assert!(refusals[0] > 50 && refusals[1] > 500, "{refusals:?}");
}
