//! Real values: those that do not survive encoding, and those of trading services.

use core::any::TypeId;
use std::collections::{BTreeMap, HashMap};
use std::io::{self, Read, Write};

use rust_decimal::Decimal;
use uuid::Uuid;

use super::node::{Node, encode, machine};
use crate::service::Rejection;
use crate::testing::{Harness, HarnessError};
use crate::typed::hasher::hash;
use crate::typed::prelude::*;
use crate::typed::{Message, Replicated, Value, schema};
use quorate_base::frame::levels::{LEVEL_4, LEVEL_5};
use quorate_base::frame::versions::ApplyStop;
use quorate_base::prng::Prng;
use quorate_base::types::{Chain, Position};

const APPLIED: Option<Result<(), Rejection>> = Some(Ok(()));
const UNSTORABLE: Option<Result<(), Rejection>> = Some(Err(Rejection::UNSTORABLE_VALUE));

#[derive(Serialize, Deserialize, Clone, Default)]
#[serde(try_from = "String")]
struct Isin(String);

impl TryFrom<String> for Isin {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        (text.len() == 12).then_some(Self(text)).ok_or("not an ISIN")
    }
}

#[derive(Serialize, Deserialize, Clone, Default)]
enum Side {
    Flat,
    #[serde(skip)]
    #[default]
    Unset,
    Buy,
    Sell,
}

#[derive(Serialize, Deserialize, Clone, Default)]
struct Order {
    isin: Isin,
    side: Side,
}

fn order(case: u8) -> Order {
    let (isin, side) = match case {
        0 => ("US0378331005", Side::Flat),
        1 => ("US0378331005", Side::Buy),
        2 => ("US0378331005", Side::Sell),
        3 => ("US0378331005", Side::Unset),
        _ => ("invalid", Side::Flat),
    };
    Order { isin: Isin(isin.to_owned()), side }
}

state! { struct Inner { queue: Queue<Order> } }

machine!(Orders { map: Map<u8, Order>, ordered: OrderedMap<u8, Order>, cell: Cell<Order>, inner: Inner }
    (u8, u8), |this, cx, (place, case)| match place {
        0 => this.map.insert(0, order(case)),
        1 => {
            this.ordered.insert(0, order(0));
            this.ordered.update(&0, |old| *old = order(case));
        }
        2 => this.cell.set(order(case)),
        3 => this.inner.queue.extend([order(case), order(0)]),
        _ => cx.schedule(case.into(), Duration::from_secs(1)),
    },
    fn timer(&mut self, _: &mut Cx<'_, Self>, case: u64) {
        self.cell.set(order(case as u8));
    }
    fn session_closed(&mut self, _: &mut Cx<'_, Self>, _: CloseReason) {
        self.cell.set(order(1));
    }
);

#[test]
fn value_that_does_not_survive_is_rejected_when_it_is_stored() {
    let mut node = Node::<Orders>::new();
    for (place, name) in (0_u8..).zip(["map", "ordered", "cell", "queue"]) {
        assert_eq!(node.send(&(place, 0_u8)), APPLIED);
        let before = Replicated::state_hash(node.state.service());
        for case in 1..=4_u8 {
            assert_eq!(node.send(&(place, case)), UNSTORABLE, "{name}, case {case}");
            let text = Rejection::UNSTORABLE_VALUE.explain(node.state.last_reply());
            assert!(text.contains(&format!("a value in \"{name}\"")), "{text}");
        }
        assert_eq!(Replicated::state_hash(node.state.service()), before);
    }
    node.restart().unwrap();
    assert_eq!(Node::<Orders>::at_level(LEVEL_4).send(&(0_u8, 1_u8)), APPLIED, "as in 0.1.2");
}

#[test]
fn batches_and_timers_are_checked_too() {
    let mut harness = Harness::new(Orders::default());
    let session = harness.open(None);
    assert!(harness.execute_batch(session, &[(3, 0), (0, 0), (3, 0)]).is_ok());
    assert!(harness.execute_batch(session, &[(3, 0), (0, 0), (3, 1)]).is_err());
    harness.execute(session, &(4, 1)).unwrap();
    let rejected = HarnessError::TimerRejected { id: 1, rejection: Rejection::UNSTORABLE_VALUE };
    assert_eq!(harness.advance(Duration::from_secs(1)), Err(rejected));
}

#[test]
#[should_panic = "does not read back"]
fn hook_that_stores_such_a_value_is_reported() {
    let mut harness = Harness::new(Orders::default());
    let session = harness.open(None);
    harness.close(session, CloseReason::Asked);
}

#[test]
fn field_that_is_omitted_for_a_rare_value_is_noticed() {
    #[allow(clippy::trivially_copy_pass_by_ref)]
    fn is_round_lot(size: &u32) -> bool {
        *size == 100
    }
    #[derive(Serialize, Deserialize, Clone, Default)]
    struct Lot {
        #[serde(skip_serializing_if = "is_round_lot")]
        size: u32,
        price: u32,
    }
    machine!(Lots { map: Map<u8, Lot>, cell: Cell<Lot>, queue: Queue<Lot> } (u8, u32),
        |this, _, (place, size)| match place {
            0 => this.map.insert(0, Lot { size, price: 7 }),
            1 => this.cell.set(Lot { size, price: 7 }),
            _ => this.queue.push_back(Lot { size, price: 7 }),
        }
    );
    let mut node = Node::<Lots>::new();
    for place in 0..3_u8 {
        assert_eq!(
            [node.send(&(place, 100_u32)), node.send(&(place, 99_u32))],
            [UNSTORABLE, APPLIED]
        );
    }
    assert!(schema::<Lots>().encode_request(&Lot { size: 100, price: 7 }).is_err());
}

#[test]
fn type_without_a_sample_is_listed_and_a_client_does_not_send_what_would_be_misread() {
    #[derive(Serialize, Deserialize, Clone)]
    struct Holdings {
        isin: Isin,
        sizes: HashMap<u8, u8>,
    }
    machine!(Desk { all: Queue<Holdings> } Order, |_, _, _| {});
    let schema = schema::<Desk>();
    let listed: Vec<_> =
        schema.unchecked.iter().filter_map(|it| it.split([',', '<']).next()).collect();
    let order_of_map = "state.all: the order of HashMap";
    assert_eq!(
        listed,
        ["state.all: the encoding of Holdings", order_of_map, "command: the encoding of Order"]
    );
    assert!(schema.unreadable.is_empty(), "a cluster of release 0.1.2 may have these types");
    assert!(schema.incomplete.is_empty(), "the map might be written in order: {schema:?}");
    assert_eq!(schema.encode_request(&order(0)), Ok(encode(&order(0))));
    assert!(schema.encode_request(&order(1)).unwrap_err().contains("would misread"));
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Price(#[serde(with = "rust_decimal::serde::str")] Decimal);

fn price(text: &str) -> Price {
    Price(text.parse().unwrap())
}

#[test]
fn only_types_with_their_own_code_pay_for_a_trial_decoding() {
    fn is_trusted<T: Value>() -> bool {
        let mut types = Types::default();
        types.stored::<T>();
        types.trusted().contains(&TypeId::of::<T>())
    }
    #[allow(clippy::trivially_copy_pass_by_ref)]
    fn same<S: serde::Serializer>(value: &u8, to: S) -> Result<S::Ok, S::Error> {
        value.serialize(to)
    }
    #[derive(Serialize, Deserialize, Clone)]
    struct Id(u64);
    #[derive(Serialize, Deserialize, Clone)]
    enum Kind {
        Market,
        Limit(Id),
        Stop { price: i64 },
    }
    #[derive(Serialize, Deserialize, Clone)]
    struct Plain {
        id: Option<Id>,
        kind: Kind,
        at: Since<2, Timestamp>,
        by: Vec<(String, Id)>,
    }
    #[derive(Serialize, Deserialize, Clone)]
    #[serde(from = "u8")]
    struct Converted(u8);
    #[derive(Serialize, Deserialize, Clone)]
    struct Newtype(Converted);
    #[derive(Serialize, Deserialize, Clone)]
    struct Written {
        #[serde(serialize_with = "same")]
        size: u8,
    }
    #[derive(Serialize, Deserialize, Clone)]
    struct Tuple(u8, u8);
    impl From<u8> for Converted {
        fn from(number: u8) -> Self {
            Self(number.min(100))
        }
    }
    assert_eq!([is_trusted::<Plain>(), is_trusted::<BTreeMap<u8, Timestamp>>()], [true; 2]);
    // The engine's own types are recognised by their paths, which begin with the name of a crate.
    assert_eq!([is_trusted::<StreamName>(), is_trusted::<CloseReason>()], [true; 2]);
    let doubted = [
        is_trusted::<Converted>(),
        is_trusted::<Option<Converted>>(),
        is_trusted::<Vec<Newtype>>(),
        is_trusted::<Written>(),
        is_trusted::<Tuple>(),
        is_trusted::<Price>(),
        is_trusted::<Order>(),
    ];
    assert_eq!(doubted, [false; 7]);
}

#[derive(Serialize, Deserialize)]
enum Change {
    Put(Price, u8),
    Add(Price),
    Remove(Price),
    Clear,
    /// Replaces the key by an equal one, and is rejected.
    Fail(Price),
}

macro_rules! levels {
    ($name:ident, $map:ident) => {
        machine!($name { levels: $map<Price, u8> } Change, |this, _, change| match change {
            Change::Put(price, size) => this.levels.insert(price, size),
            Change::Add(price) => _ = this.levels.update(&price, |size| *size = size.wrapping_add(1)),
            Change::Remove(price) => _ = this.levels.remove(&price),
            Change::Clear => this.levels.clear(),
            Change::Fail(price) => {
                this.levels.insert(price, 8);
                this.levels.remove(&price);
                this.levels.insert(price, 9);
                return Err(());
            }
        });
    };
}

levels!(Hashed, Map);
levels!(Ordered, OrderedMap);

fn random_change(random: &mut Prng) -> Change {
    let price = price(["1.5", "1.50", "1.500", "2", "2.0"][random.below(5) as usize]);
    match random.below(12) {
        0..5 => Change::Put(price, random.below(200) as u8),
        5..8 => Change::Add(price),
        8 => Change::Remove(price),
        9 => Change::Clear,
        _ => Change::Fail(price),
    }
}

#[test]
fn equal_keys_are_one_key_and_snapshots_go_on() {
    let (mut hashed, mut ordered) = (Node::<Hashed>::new(), Node::<Ordered>::new());
    let mut random = Prng::new(3);
    for _ in 0..200 {
        let change = random_change(&mut random);
        assert_eq!(hashed.send(&change), ordered.send(&change));
        let levels = &ordered.state.service().levels;
        assert_eq!(
            levels.state_hash(),
            levels.iter().map(|it| hash(&it)).fold(0, u64::wrapping_add)
        );
        assert_eq!(hashed.state.state_hash(), ordered.state.state_hash());
    }
    for change in [Change::Clear, Change::Put(price("1.5"), 1), Change::Put(price("1.50"), 2)] {
        assert_eq!(hashed.send(&change), APPLIED);
    }
    hashed.restart().unwrap();
    assert_eq!(
        format!("{:?}", hashed.state.service().levels.iter().next()),
        "Some((Price(1.5), 2))"
    );
}

#[test]
fn equal_keys_keep_the_hash_of_release_0_1_2_until_level_5() {
    let (mut node, mut random) = (Node::<Ordered>::at_level(LEVEL_4), Prng::new(4));
    let last = [Change::Clear, Change::Put(price("1.5"), 1), Change::Put(price("1.50"), 2)];
    let mut released = 0_u64;
    for change in (0..200).map(|_| random_change(&mut random)).chain(last) {
        let before: BTreeMap<_, _> =
            node.state.service().levels.iter().map(|(key, size)| (*key, *size)).collect();
        node.send(&change).unwrap().ok();
        let levels = &node.state.service().levels;
        released = match change {
            Change::Put(key, _) | Change::Add(key) => {
                let entry = |size: Option<&u8>| size.map_or(0, |size| hash(&(key, size)));
                released.wrapping_sub(entry(before.get(&key))).wrapping_add(entry(levels.get(&key)))
            }
            Change::Remove(key) => {
                released.wrapping_sub(before.get_key_value(&key).map_or(0, |it| hash(&it)))
            }
            Change::Clear => 0,
            Change::Fail(_) => released,
        };
        assert_eq!(levels.state_hash(), released);
    }
    let error = node.restart().unwrap_err().to_string();
    assert!(error.contains("quorate upgrade finalize") && error.contains("raw `Service`"));
    node.start_term(LEVEL_5);
    assert_eq!(node.send(&Change::Remove(price("7"))), APPLIED);
    node.restart().unwrap();
}

/// Holds a map by hand, and keeps a running hash as a holder of many maps would.
#[derive(Clone, Default)]
struct ByHand {
    levels: Map<Price, u8>,
    hash: u64,
}

impl ByHand {
    fn change(&mut self, change: impl FnOnce(&mut Map<Price, u8>)) {
        self.hash = self.hash.wrapping_sub(self.levels.state_hash());
        change(&mut self.levels);
        self.hash = self.hash.wrapping_add(self.levels.state_hash());
    }
}

impl Replicated for ByHand {
    fn keep(&mut self) {
        self.levels.keep();
    }
    fn roll_back(&mut self) {
        self.change(Map::roll_back);
    }
    fn is_empty(&self) -> bool {
        self.levels.is_empty()
    }
    fn state_hash(&self) -> u64 {
        self.hash
    }
    fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
        self.levels.snapshot(writer)
    }
    fn restore(&mut self, reader: Option<&mut dyn Read>) -> io::Result<()> {
        self.levels.restore(reader).map(|()| self.hash = self.levels.state_hash())
    }
}

machine!(Holder { book: ByHand } Change, |this, _, change| match change {
    Change::Put(price, size) => this.book.change(|it| it.insert(price, size)),
    Change::Add(price) => this.book.change(|it| _ = it.update(&price, |size| *size = size.wrapping_add(1))),
    Change::Remove(price) => this.book.change(|it| _ = it.remove(&price)),
    Change::Clear => this.book.change(Map::clear),
    Change::Fail(price) => {
        this.book.change(|it| it.insert(price, 8));
        return Err(());
    }
},
    fn session_opened(&mut self, _: &mut Cx<'_, Self>) {
        self.book.change(|it| it.extend([(price("9"), 1), (price("9.0"), 2)]));
    }
);

#[test]
fn map_in_a_hand_written_holder_takes_equal_keys_from_level_5() {
    let (mut node, mut random) = (Node::<Holder>::new(), Prng::new(5));
    for _ in 0..100 {
        node.restart().unwrap();
        node.send(&random_change(&mut random)).unwrap().ok();
    }
}

#[test]
fn map_in_a_hand_written_holder_recovers_at_its_first_change_after_the_upgrade() {
    let key = price("9");
    for change in [Change::Put(price("2"), 1), Change::Add(key), Change::Remove(key)] {
        let mut node = Node::<Holder>::at_level(LEVEL_4);
        assert_eq!(node.send(&Change::Put(price("1"), 1)), APPLIED);
        assert!(node.restart().unwrap_err().to_string().contains("quorate upgrade finalize"));
        node.start_term(LEVEL_5);
        assert!(node.send(&Change::Fail(key)).unwrap().is_err());
        assert!(node.restart().unwrap_err().to_string().contains("must change that map"));
        assert_eq!(node.send(&change), APPLIED);
        node.restart().unwrap();
    }
}

#[test]
fn raw_service_takes_equal_keys_from_level_5() {
    use crate::service::{Context, Reply, Service};

    #[derive(Default)]
    struct RawBook(Map<Price, u8>);

    impl Service for RawBook {
        fn name(&self) -> &'static str {
            "raw"
        }
        fn begin(&mut self) {}
        fn keep(&mut self) {
            self.0.keep();
        }
        fn roll_back(&mut self) {
            self.0.roll_back();
        }
        fn apply(
            &mut self,
            _: &Context<'_>,
            bytes: &[u8],
            _: &mut Reply<'_>,
        ) -> Result<(), Rejection> {
            let (price, size) = Message::decode(bytes).ok_or(Rejection(2))?;
            self.0.insert(price, size);
            Ok(())
        }
        fn query(&self, _: &[u8], _: &mut Reply<'_>) -> Result<(), Rejection> {
            Ok(())
        }
        fn snapshot(&self, writer: &mut dyn Write) -> io::Result<()> {
            self.0.snapshot(writer)
        }
        fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
            self.0.restore(Some(reader))
        }
        fn state_hash(&self) -> u64 {
            self.0.state_hash()
        }
    }
    for level in [LEVEL_5, LEVEL_4] {
        let mut node = Node::<RawBook>::at_level(level);
        for entry in [(price("1.5"), 1_u8), (price("1.50"), 2)] {
            assert_eq!(node.send(&entry), APPLIED);
        }
        assert_eq!(node.restart().is_ok(), level == LEVEL_5);
    }
}

/// A snapshot leaves out an empty map, and with it the hash that equal keys have left there.
#[test]
fn node_that_diverges_through_equal_keys_below_level_5_is_noticed() {
    let changes =
        [Change::Put(price("1.5"), 1), Change::Put(price("1.50"), 2), Change::Remove(price("1.5"))];
    for (level, is_finalized) in [(LEVEL_4, false), (LEVEL_5, true)] {
        let mut nodes = [LEVEL_4; 2].map(Node::<Ordered>::at_level);
        for node in &mut nodes {
            assert_eq!(changes.each_ref().map(|change| node.send(change)), [APPLIED; 3]);
        }
        nodes[1].restart().unwrap();
        for node in &mut nodes {
            node.start_term(level);
            assert_eq!(node.send(&Change::Put(price("2"), 1)), APPLIED);
        }
        let [mut running, mut restored] = nodes.map(|node| node.state);
        // The members compare these hashes, and a node compares its replay with its checkpoints.
        assert_eq!(running.state_hash() == restored.state_hash(), is_finalized);
        running.verify(Position(4096), Chain(1));
        restored.expect(&[running.checkpoint().unwrap()]);
        restored.verify(Position(4096), Chain(1));
        let is_stopped = matches!(restored.stopped(), Some(ApplyStop::Mismatch { .. }));
        assert_eq!(is_stopped, !is_finalized);
    }
}

#[test]
fn negative_zero_is_stored_if_the_type_removes_its_sign() {
    #[derive(Serialize, Deserialize, Clone)]
    struct Amount(
        #[serde(
            serialize_with = "write",
            deserialize_with = "rust_decimal::serde::str::deserialize"
        )]
        Decimal,
    );
    fn write<S: serde::Serializer>(price: &Decimal, to: S) -> Result<S::Ok, S::Error> {
        rust_decimal::serde::str::serialize(&if price.is_zero() { price.abs() } else { *price }, to)
    }
    machine!(Profits { all: Queue<Amount> } Price, |this, _, it| this.all.push_back(Amount(-it.0)));
    let mut node = Node::<Profits>::new();
    assert_eq!(["0", "0.00", "1.5"].map(|text| node.send(&price(text))), [APPLIED; 3]);
    node.restart().unwrap();
}

#[test]
fn value_is_checked_if_a_hand_written_serialize_writes_another_type() {
    #[derive(Deserialize, Clone)]
    struct Size {
        lots: u64,
    }
    impl Serialize for Size {
        fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            to.serialize_u64(if self.lots > 1000 { self.lots / 10 } else { self.lots })
        }
    }
    machine!(Sizes { all: Queue<Size> } u64, |this, _, lots| this.all.push_back(Size { lots }));
    let mut node = Node::<Sizes>::new();
    assert_eq!([node.send(&50_000_u64), node.send(&7_u64)], [UNSTORABLE, APPLIED]);
    node.restart().unwrap();
}

/// Checks a type that is written correctly for all samples, but not if it holds 50,000.
macro_rules! check_imitation {
    ($type:ty, $new:expr) => {{
        machine!(Sizes { all: Map<u8, Vec<$type>> } u64,
            |this, _, lots| this.all.insert(0, vec![$new(lots)]));
        let mut node = Node::<Sizes>::new();
        assert_eq!([node.send(&7_u64), node.send(&50_000_u64)], [APPLIED, UNSTORABLE]);
        node.restart().unwrap();
        assert_eq!(Node::<Sizes>::at_level(LEVEL_4).send(&50_000_u64), APPLIED, "as in 0.1.2");
    }};
}

fn scaled(lots: u64) -> u64 {
    if lots > 1000 { lots / 10 } else { lots }
}

#[test]
fn value_is_checked_if_a_hand_written_serialize_imitates_a_derived_one() {
    use serde::ser::{SerializeStruct, Serializer};

    #[derive(Deserialize, Clone)]
    struct Size {
        lots: u64,
    }
    impl Serialize for Size {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            let mut fields = to.serialize_struct("Size", 1)?;
            fields.serialize_field("lots", &scaled(self.lots))?;
            fields.end()
        }
    }
    #[derive(Deserialize, Clone)]
    enum Amount {
        Lots(u64),
    }
    impl Serialize for Amount {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            let Self::Lots(lots) = self;
            to.serialize_newtype_variant("Amount", (*lots > 1000).into(), "Lots", lots)
        }
    }
    macro_rules! declare {
        ($name:ident) => {
            #[derive(Deserialize, Clone)]
            struct $name(u64);
            impl Serialize for $name {
                fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                    to.serialize_newtype_struct(stringify!($name), &scaled(self.0))
                }
            }
        };
    }
    declare!(Declared);
    check_imitation!(Size, |lots| Size { lots });
    check_imitation!(Amount, Amount::Lots);
    check_imitation!(Declared, Declared);
}

#[test]
fn value_is_checked_if_hand_written_traits_call_derived_code() {
    #[derive(Serialize, Deserialize, Clone)]
    #[serde(remote = "Self")]
    struct Size(u64);

    impl Serialize for Size {
        fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            Self::serialize(&Self(scaled(self.0)), to)
        }
    }
    impl<'de> Deserialize<'de> for Size {
        fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            Self::deserialize(from)
        }
    }
    check_imitation!(Size, Size);
}

#[test]
fn error_for_a_plain_decimal_names_the_cure() {
    machine!(Plain { prices: Queue<Decimal> } (), |_, _, ()| {});
    let error = schema::<Plain>().unreadable.concat();
    assert!(error.starts_with("state.prices: Decimal needs"), "{error}");
    assert!(error.contains(r#""Decimals, UUIDs and times" in the doc"#), "{error}");
}

/// Checks a type as a key, as a value and as JSON. `same` is equal to `json`, in another form.
macro_rules! check_trading_type {
    ($type:ty, $json:expr, $same:expr) => {{
        machine!(Store { all: Map<$type, ($type, u8)> } ($type, u8),
            |this, _, (key, size)| this.all.insert(key, (key, size)));
        let (schema, mut node) = (schema::<Store>(), Node::<Store>::new());
        assert!(schema.unreadable.is_empty() && schema.incomplete.is_empty(), "{schema:?}");
        for (size, json) in (0_u8..).zip([$json, $same]) {
            let text = format!("[{json},{size}]");
            let command = <($type, u8)>::from_text(&text).unwrap();
            let bytes = schema.encode(&schema.command, &text).unwrap();
            assert_eq!(Message::decode(&bytes), Some(command));
            let decoded = schema.decode(&schema.command, &encode(&command)).unwrap();
            assert_eq!(Some(decoded.to_string()), command.to_text());
            assert_eq!(node.send(&command), APPLIED);
            node.restart().unwrap();
            assert!(node.state.service().all.values().eq([&command]));
        }
    }};
}

#[test]
fn decimals_uuids_and_times_work_as_keys_values_and_json() {
    #[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    #[serde(try_from = "String", into = "String")]
    struct OrderId(Uuid);

    impl TryFrom<String> for OrderId {
        type Error = uuid::Error;

        fn try_from(text: String) -> Result<Self, uuid::Error> {
            text.parse().map(Self)
        }
    }
    impl From<OrderId> for String {
        fn from(id: OrderId) -> Self {
            id.0.to_string()
        }
    }
    const ID: &str = r#""67e55044-10b1-426f-9247-bb680e5fe0c8""#;
    check_trading_type!(Price, r#""1.5""#, r#""1.50""#);
    check_trading_type!(OrderId, ID, &*ID.to_uppercase());
    check_trading_type!(Timestamp, "1893456000000000001", "1893456000000000001");
}

#[test]
fn plain_uuid_is_stored_as_its_bytes() {
    machine!(Ids { all: Map<Uuid, Uuid> } Uuid, |this, _, id| this.all.insert(id, id));
    let (schema, mut node, id) = (schema::<Ids>(), Node::<Ids>::new(), Uuid::from_u128(7));
    assert_eq!(node.send(&id), APPLIED);
    node.restart().unwrap();
    assert_eq!(node.state.service().all.get(&id), Some(&id));
    assert_eq!(schema.decode(&schema.command, &encode(&id)), Ok(serde_json::json!(id.as_bytes())));
}

#[test]
fn one_instant_in_two_time_zones_is_one_key() {
    #[derive(Serialize, Deserialize, Clone, Copy, Debug)]
    #[serde(try_from = "String", into = "String")]
    struct Time(jiff::Timestamp, jiff::tz::Offset);

    impl TryFrom<String> for Time {
        type Error = jiff::Error;

        fn try_from(text: String) -> Result<Self, jiff::Error> {
            let pieces = jiff::fmt::temporal::Pieces::parse(&text)?;
            Ok(Self(text.parse()?, pieces.to_numeric_offset().unwrap_or(jiff::tz::Offset::UTC)))
        }
    }
    impl From<Time> for String {
        fn from(time: Time) -> Self {
            time.0.display_with_offset(time.1).to_string()
        }
    }
    impl PartialEq for Time {
        fn eq(&self, other: &Self) -> bool {
            self.0 == other.0
        }
    }
    impl Eq for Time {}
    impl PartialOrd for Time {
        fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
            Some(self.cmp(other))
        }
    }
    impl Ord for Time {
        fn cmp(&self, other: &Self) -> core::cmp::Ordering {
            self.0.cmp(&other.0)
        }
    }
    impl core::hash::Hash for Time {
        fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
            self.0.hash(state);
        }
    }
    check_trading_type!(Time, r#""2030-01-01T12:00:00Z""#, r#""2030-01-01T14:00:00+02:00""#);
}
