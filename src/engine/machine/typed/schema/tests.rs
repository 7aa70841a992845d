#![allow(dead_code)]

use core::num::NonZeroU64;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde::de::DeserializeOwned;
use serde_json::json;

use super::{Schema, Shape, Types, registry, schema};
use crate::service::{Context, IdentityName};
use crate::typed::Replicated;
use crate::typed::prelude::*;

/// Declares items with the usual derives.
macro_rules! types {
    ($($item:item)*) => { $(#[derive(Serialize, Deserialize, Clone)] $item)* };
}

/// The schema of a service whose command is the type after the items.
macro_rules! command {
    ({$($item:item)*} $type:ty) => {{
        types!($($item)*);
        of_command::<$type>()
    }};
}

/// The schema of a service with these collections.
macro_rules! stored {
    ($version:literal {$($item:item)*} $($field:ident: $type:ty),*) => {{
        types!($($item)*);
        state! { struct State { $($field: $type),* } }
        let mut types = Types::default().restart("state");
        Schema { version: $version, state: State::state_shape(&mut types, None), ..types.schema }
    }};
}

pub(super) fn of_command<T: Serialize + DeserializeOwned>() -> Schema {
    let mut types = Types::default().restart("command");
    Schema { command: types.of::<T>(), ..types.schema }
}

#[track_caller]
fn assert_refused(old: &Schema, new: &Schema, start: &str) {
    let change = new.can_read(old).unwrap_err().to_string();
    assert!(change.starts_with(start), "{change}");
}

#[test]
fn number_that_becomes_a_struct_is_refused_with_the_cure() {
    let new = command!({ struct Balance { total: u64, held: u64 } } Balance);
    let text = "command: was u64, and is now a struct; keep the old type, and use Changed<";
    assert_refused(&of_command::<u64>(), &new, text);
}

#[test]
fn changed_message_is_refused_with_the_type_and_the_change() {
    macro_rules! order {
        ($sides:tt $fields:tt) => {
            command!({ enum Side $sides struct Order $fields enum C { Ping, Place(u8, Vec<Option<Order>>) } } C)
        };
    }
    let old = order!({ Buy, Sell } { side: Side, price: u64 });
    for (new, text) in [
        (
            order!({ Sell, Buy } { side: Side, price: u64 }),
            "Side: variant 0 was Buy, and is now Sell",
        ),
        (
            order!({ Buy, Short, Sell } { side: Side, price: u64 }),
            "Side: variant 1 was Sell, and is now Short",
        ),
        (
            order!({ Buy } { side: Side, price: u64 }),
            "Side: variant 1 was Sell, and is now missing",
        ),
        (
            order!({ Buy, Sell(u8) } { side: Side, price: u64 }),
            "Side::Sell: was unit, and is now u8",
        ),
        (
            order!({ Buy, Sell } { price: u64, side: Side }),
            "Order: field 0 was side, and is now price",
        ),
        (order!({ Buy, Sell } { side: Side, price: i64 }), "Order.price: was u64, and is now i64"),
        (
            order!({ #[serde(alias = "Sell")] Ask, Buy } { side: Side, price: u64 }),
            "Side: variant 0 was Buy, and is now Ask/Sell",
        ),
        (order!({ Buy, Sell } { side: Side }), "Order: field price was removed"),
        (
            order!({ Buy, Sell } { side: Side, price: u64, id: Since<2, u8> }),
            "Order: field id was added",
        ),
    ] {
        assert_refused(&old, &new, text);
    }
    let appended = order!({ Buy, Sell, Short } { side: Side, price: u64 });
    let renamed = order!({ #[serde(alias = "Buy")] Bid, Sell } { #[serde(alias = "side")] way: Side, price: u64 });
    for new in [appended, renamed] {
        assert_eq!(
            [new.can_read(&old), new.can_call(&old), old.can_call(&new)],
            [Ok(()), Ok(()), Ok(())]
        );
    }
}

#[test]
fn types_may_be_renamed_and_wrapped_but_not_swapped() {
    let old = command!({
        struct Price(u64);
        struct Size(u64);
    }(Price, Size));
    assert_eq!(
        command!({ struct Ticks(u64); struct Pair { a: Ticks, b: u64 } } Pair).can_read(&old),
        Ok(())
    );
    let swapped = command!({
        struct Price(u64);
        struct Size(u64);
    }(Size, Price));
    assert_refused(&old, &swapped, "command.0: was Price, and is now Size");
}

#[test]
fn changed_state_is_refused_and_additions_are_accepted() {
    let old = stored!(1 {} holds: Map<u64, u64>, count: Cell<u8>);
    let grown = stored!(2 { struct Hold { at: Since<2, u8>, sum: u64 } }
        new: Queue<u8>, count: Cell<u8>, holds: OrderedMap<u64, Hold>);
    assert_eq!(grown.can_read(&old), Ok(()));
    let late = stored!(2 {} holds: Map<u64, (u64, Since<2, u8>)>, count: Cell<u8>);
    assert_refused(&Schema { version: 2, ..old.clone() }, &late, "state.holds: was u64");
    let renamed = stored!(1 {} held: Map<u64, u64>, count: Cell<u8>);
    assert_refused(&old, &renamed, "state: field holds was renamed to held");
    assert_refused(&old, &stored!(1 {} holds: Queue<u64>), "state.holds: was a map");
    assert_refused(&old, &stored!(1 {} count: Cell<u8>), "state: field holds was removed");
    assert_refused(
        &stored!(1 { #[derive(Default)] enum Phase { #[default] Shut, Open } } phase: Cell<Phase>),
        &stored!(1 { #[derive(Default)] enum Phase { Shut, #[default] Open } } phase: Cell<Phase>),
        "state.phase: the default value has changed",
    );
}

#[test]
fn since_and_added_replace_each_other_only_in_the_state_and_for_the_same_version() {
    macro_rules! holds {
        ($time:ty) => {
            stored!(3 { struct Hold { sum: u64, at: $time } } holds: Map<u64, Hold>)
        };
    }
    macro_rules! order {
        ($time:ty) => {
            Schema { version: 3, ..command!({ struct Order { sum: u64, at: $time } } Order) }
        };
    }
    assert_eq!(holds!(Added<2, u8>).can_read(&holds!(Since<2, u8>)), Ok(()));
    assert_eq!(holds!(Since<2, u8>).can_read(&holds!(Added<2, u8>)), Ok(()));
    assert_refused(&holds!(Since<2, u8>), &holds!(Added<3, u8>), "Hold.at: was ");
    assert_refused(&holds!(Since<2, u8>), &holds!(Since<3, u8>), "Hold.at: was ");
    assert_refused(&holds!(Since<2, u8>), &holds!(Added<2, i8>), "Hold.at: was u8, and is now i8");
    assert_refused(&order!(Since<2, u8>), &order!(Added<2, u8>), "Order.at: was ");
}

#[test]
fn types_that_cannot_be_read_back_are_named() {
    types! {
        struct Note { #[serde(skip_serializing_if = "Option::is_none")] text: Option<u8>, id: u8 }
    }
    for (schema, start) in [
        (
            command!({ #[serde(tag = "t")] enum T { A } enum C { A, B(T) } } C),
            "C::B: T needs a self-describing",
        ),
        (command!({ #[serde(untagged)] enum U { A(u8) } struct S { u: U } } S), "S.u: U needs"),
        (
            command!({ struct I { a: u8 } struct F { #[serde(flatten)] i: I } } F),
            "command: F needs",
        ),
        (command!({} Vec<serde_json::Value>), "command: Value needs"),
        (command!({ enum C { A, B(Vec<Note>) } } C), "Note.text has #[serde(skip_serializing_if)]"),
        (
            command!({ struct S { #[serde(skip_serializing)] a: u8 } } Vec<S>),
            "command: S does not read",
        ),
        (
            command!({ struct S { #[serde(skip_deserializing)] a: u8 } } S),
            "command: S does not read",
        ),
        (command!({ enum E { #[serde(skip)] A, B } } E), "command: E does not read"),
        (command!({ #[serde(tag = "t", content = "c")] enum E { A { a: u8 } } } E), "E."),
    ] {
        assert!(
            schema.unreadable.first().is_some_and(|text| text.starts_with(start)),
            "{schema:?}"
        );
    }
}

#[test]
fn type_that_reads_back_another_value_is_named() {
    fn signed<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        i64::deserialize(from).map(i64::cast_unsigned)
    }
    let schema = command!({ struct S { #[serde(deserialize_with = "signed")] a: u64 } } Vec<S>);
    assert!(schema.unreadable.concat().starts_with("command: S does not read"), "{schema:?}");
}

#[test]
fn hash_order_is_reported_unless_it_is_sorted_or_harmless() {
    fn sorted<S: serde::Serializer>(set: &HashSet<u8>, to: S) -> Result<S::Ok, S::Error> {
        set.iter().collect::<BTreeSet<_>>().serialize(to)
    }
    let schema = stored!(1 {
        enum Account { Closed, Open(Vec<HashMap<u8, u8>>) }
        struct Sorted(#[serde(serialize_with = "sorted")] HashSet<u8>);
    } accounts: Queue<Account>, sorted: Queue<Sorted>, ids: Map<u8, HashSet<u8>>);
    let places: Vec<_> = schema.incomplete.iter().filter_map(|it| it.split('<').next()).collect();
    assert_eq!(places, ["state.accounts: HashMap", "state.ids: HashSet"]);
    assert!(schema.unreadable.is_empty());
    for (place, faults) in [("command", 0), ("answer", 0), ("reply", 1), ("stream fills", 1)] {
        let mut types = Types::default().restart(place);
        types.of::<HashSet<u8>>();
        assert_eq!(types.schema.incomplete.len(), faults, "{place}");
    }
}

#[test]
fn skipped_field_is_noticed_and_padding_is_not() {
    let schema = stored!(1 {
        struct Cached { price: u64, #[serde(skip)] cache: u8 }
        struct Packed { a: u8, b: u64, c: u8, time: Duration }
        #[repr(C)] struct Ordered(u8, u64, u8);
    } all: Queue<(Packed, Cached, Ordered)>);
    assert_eq!(schema.incomplete.len(), 1, "{schema:?}");
    assert!(schema.incomplete[0].starts_with("state.all: Cached has a #[serde(skip)] field"));
}

#[test]
fn type_that_rejects_every_sample_hides_only_what_follows_it_in_a_tuple() {
    types!(
        #[serde(try_from = "String")]
        struct Isin(String);
    );
    impl TryFrom<String> for Isin {
        type Error = &'static str;
        fn try_from(text: String) -> Result<Self, Self::Error> {
            assert!(!text.is_empty(), "a conversion may also panic");
            Err("invalid")
        }
    }
    let old = command!({ struct S { isin: Isin, pair: (Isin, u8), size: u8 } } S);
    let untried = "command: the encoding of S, for lack of a valid sample";
    assert_eq!(old.unchecked, [untried, "S.pair: part of (Isin, u8)"]);
    assert!(old.unreadable.is_empty());
    assert_refused(
        &old,
        &command!({ struct S { isin: Isin, pair: (Isin, i8), size: i8 } } S),
        "S.size",
    );
}

#[test]
fn decoding_by_the_schema_gives_the_json_of_the_type() {
    types! {
        enum Tree { Pair(Box<Tree>, Box<Tree>), Named { inner: Vec<Tree> }, Leaf(i16), Empty }
        struct All {
            validated: (NonZeroU64, IdentityName, Tree, u8),
            results: (Result<u8, String>, Result<bool, char>),
            map: BTreeMap<u32, Option<f32>>,
            array: [[i8; 2]; 2],
            rest: (Duration, Timestamp, u128, f64, (), Since<2, u8>),
        }
    }
    let tree = Tree::Pair(Tree::Leaf(-300).into(), Tree::Named { inner: vec![Tree::Empty] }.into());
    let value = All {
        validated: (NonZeroU64::MAX, "alice".parse().unwrap(), tree, 200),
        results: (Err("é\n".into()), Err('ß')),
        map: [(70_000, Some(0.1)), (1, None)].into(),
        array: [[-1, 2], [3, 4]],
        rest: (Duration::from_millis(1500), Timestamp(9), 5, 2.5, (), Since::new(&at(2), 7)),
    };
    let schema = Schema::from_json(of_command::<All>().to_json().as_bytes()).unwrap();
    assert!(schema.unchecked.is_empty() && schema.unreadable.is_empty(), "{schema:?}");
    let mut bytes = postcard::to_stdvec(&value).unwrap();
    let decoded = schema.decode(&schema.command, &bytes).unwrap();
    assert_eq!(decoded.to_string(), serde_json::to_string(&value).unwrap());
    assert!((0..bytes.len()).all(|end| schema.decode(&schema.command, &bytes[..end]).is_err()));
    assert!(schema.decode(&schema.command, &[&bytes[..], &[0]].concat()).is_err());
    for index in 0..bytes.len() {
        bytes[index] ^= 0x81;
        let is_valid = matches!(postcard::take_from_bytes::<All>(&bytes), Ok((_, [])));
        assert!(schema.decode(&schema.command, &bytes).is_ok() || !is_valid);
        bytes[index] ^= 0x81;
    }
    let wide = postcard::to_stdvec(&u128::MAX).unwrap();
    assert_eq!(schema.decode(&Shape::U128, &wide), Ok(json!(u128::MAX.to_string())));
}

#[test]
fn hostile_schemas_and_messages_meet_a_limit() {
    let cycle = Shape::Type("\x1b".into());
    let schema = Schema {
        command: cycle.clone(),
        types: [("\x1b".into(), cycle)].into(),
        ..Schema::default()
    };
    let error =
        |schema: &Schema, shape, bytes| schema.decode(shape, bytes).unwrap_err().to_string();
    assert!(error(&schema, &schema.command, &[]).contains("deeper than 128"));
    assert!(!error(&Schema::default(), &schema.command, &[]).contains('\x1b'));
    let units = Shape::List(Shape::Unit.into());
    assert!(error(&schema, &units, &[0xFF, 0xFF, 0xFF, 0xFF, 0x7F]).contains("exceeds 128 MiB"));
    assert_eq!(schema.can_read(&schema), Ok(()));
    let deep = format!(r#"{{"command":{}"#, r#"{"list":"#.repeat(50_000));
    assert!(Schema::from_json(deep.as_bytes()).unwrap_err().to_string().contains("recursion"));
}

#[test]
fn machine_declares_streams_and_unchecked_types() {
    state! { struct Inner { count: Cell<u8> } }
    state! { struct Venue { inner: Inner } }
    impl Machine for Venue {
        const NAME: &'static str = "venue";
        type Command = Raw<u32>;
        type Reply = Option<serde_json::Value>;
        type Error = ();
        type Query = ();
        type Answer = ();
        type Event = ();
        fn declare(types: &mut Types) {
            types.unchecked::<Self::Reply>();
            types.stream::<u16>("@*");
        }
        fn apply(&mut self, _: &mut Cx<'_, Self>, _: Raw<u32>) -> Result<Self::Reply, ()> {
            Err(())
        }
        fn query(&self, (): ()) {}
    }
    let new = schema::<Venue>();
    assert_eq!((registry::find::<Venue>(), registry::find::<Inner>()), (Some(new), None));
    assert_eq!(new.unchecked, ["command: Raw<u32>", "reply: Option<Value>"]);
    assert!(new.unreadable.is_empty());
    let old = Schema { streams: [("@ann".into(), Shape::I16)].into(), ..new.clone() };
    assert_refused(&old, new, "stream @ann: was i16, and is now u16");
    assert_refused(
        &Schema { command: Shape::Raw(8), ..new.clone() },
        new,
        "command: was a Raw message of 8",
    );
}

fn at(version: u32) -> Context<'static> {
    use quorate_base::types::{ClientSequence, Sequence};
    Context::alone(Sequence(1), Timestamp(0), SessionId(1), ClientSequence(1)).with_version(version)
}

#[test]
fn added_field_changes_neither_snapshot_nor_hash_before_its_version() {
    fn stored(state: &impl Replicated) -> (u64, Vec<u8>) {
        let mut bytes = Vec::new();
        state.snapshot(&mut bytes).unwrap();
        (state.state_hash(), bytes)
    }
    let (mut first, mut second, mut third) = (Map::default(), Map::default(), Map::default());
    for version in 1..=3 {
        let (two, three) =
            (Since::<2, _>::new(&at(version), 2_u8), Since::<3, _>::new(&at(version), 3_u8));
        first.insert(version, 1_u8);
        second.insert(version, (two, 1_u8));
        third.insert(version, (three, two, 1_u8));
        let (hash, bytes) = stored(&third);
        assert_eq!(
            (stored(&first).0 == hash, stored(&first).1 == bytes),
            (version < 2, version < 2)
        );
        assert_eq!(
            (stored(&second).0 == hash, stored(&second).1 == bytes),
            (version < 3, version < 3)
        );
        third.restore(Some(&mut &bytes[..])).unwrap();
        assert_eq!((third.state_hash(), third.get(&version)), (hash, Some(&(three, two, 1))));
    }
}

#[test]
#[should_panic = "cannot declare the stream"]
fn stream_with_an_invalid_name_cannot_be_declared() {
    Types::default().stream::<u8>("name-too-long");
}

#[test]
fn type_with_its_own_text_form_is_noticed() {
    type Plain = (u64, String, Option<uuid::Uuid>, Since<2, u8>);
    #[cfg(feature = "fix")]
    assert!(!Types::default().has_own_text::<crate::fix::Input>());
    assert!(!Types::default().has_own_text::<Plain>());
    assert!(Types::default().has_own_text::<(Plain, Option<core::net::Ipv4Addr>)>());
}

#[test]
fn text_form_that_is_only_written_is_noticed() {
    #[derive(serde::Deserialize)]
    struct Ticket(u64);

    impl Serialize for Ticket {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            if serializer.is_human_readable() {
                return serializer.collect_str(&format_args!("T-{}", self.0));
            }
            serializer.serialize_u64(self.0)
        }
    }

    assert!(Types::default().has_own_text::<(uuid::Uuid, Result<u8, Vec<Option<Ticket>>>)>());
}
