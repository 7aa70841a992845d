//! Two builds of one service apply the same log.

use serde_json::json;

use super::node::{Node, encode, machine};
use crate::service::Rejection;
use crate::testing::{Harness, Rejected};
use crate::typed::prelude::*;
use crate::typed::{Message, Schema, UNKNOWN_MESSAGE, schema};
use quorate_base::frame::levels::{LEVEL_4, LEVEL_5};

const APPLIED: Option<Result<(), Rejection>> = Some(Ok(()));
const UNKNOWN: Option<Result<(), Rejection>> = Some(Err(UNKNOWN_MESSAGE));

#[derive(Serialize, Deserialize, Clone)]
enum Two {
    Buy,
    Sell,
}

#[derive(Serialize, Deserialize, Clone)]
enum Three {
    Buy,
    Sell,
    Short,
}

/// The variant follows values of several layouts.
type Order<Side> = (String, i64, Vec<(f32, Option<Side>)>);

fn order(side: Three) -> Order<Three> {
    ("é".to_owned(), i64::MIN, vec![(0.5, None), (1.5, Some(Three::Buy)), (2.5, Some(side))])
}

machine!(Older { all: Queue<Order<Two>> } Order<Two>, |this, _, it| this.all.push_back(it));
machine!(Newer { all: Queue<Order<Three>> } Order<Three>, |this, _, it| this.all.push_back(it));
machine!(Versioned { all: Queue<Order<Three>> } Order<Three>, |this, _, it| this.all.push_back(it),
    const VERSIONS: RangeInclusive<u32> = 1..=3;);

#[test]
fn new_variant_is_rejected_by_every_build_until_the_log_records_it() {
    let (mut old, mut new) = (Node::<Older>::new(), Node::<Newer>::new());
    old.record::<Older>();
    new.record::<Older>();
    new.restart().unwrap();
    for (side, result) in [(Three::Short, UNKNOWN), (Three::Sell, APPLIED)] {
        let order = order(side);
        assert_eq!([old.send(&order), new.send(&order)], [result; 2]);
        assert_eq!(old.state.state_hash(), new.state.state_hash());
    }
    new.record::<Newer>();
    assert_eq!(new.send(&order(Three::Short)), APPLIED);
    new.record::<Older>();
    assert_eq!(new.send(&order(Three::Short)), UNKNOWN);
}

#[test]
fn old_leader_stops_instead_of_rejecting_what_the_recorded_schema_admits() {
    let mut old = Node::<Older>::new();
    old.record::<Newer>();
    old.start_term(LEVEL_5);
    assert_eq!(old.send(&order(Three::Short)), None);
    assert!(old.state.stopped().unwrap().to_string().contains("was Short"));
}

#[test]
fn new_variant_without_introduced_in_waits_for_the_version() {
    let mut node = Node::<Versioned>::new();
    node.record::<Older>();
    assert_eq!(node.send(&order(Three::Short)), UNKNOWN);
    // A leader whose build also runs version 3 records no schema at version 2.
    node.raise_version(2);
    assert_eq!(node.send(&order(Three::Short)), APPLIED);
}

#[test]
fn new_variant_is_applied_as_in_release_0_1_2_below_level_5() {
    let mut node = Node::<Newer>::at_level(LEVEL_4);
    node.record::<Older>();
    assert_eq!(node.send(&order(Three::Short)), APPLIED);
    node.start_term(LEVEL_5);
    assert_eq!(node.send(&order(Three::Short)), UNKNOWN);
}

#[test]
fn harness_admits_a_new_variant_when_a_cluster_would() {
    let (short, unknown) = (order(Three::Short), Err(Rejected::Code(UNKNOWN_MESSAGE, Vec::new())));
    let start = || {
        let mut older = Harness::new(Older::default());
        let session = older.open(None);
        // The schema takes no entry, so tests keep the numbers that they saw in release 0.1.2.
        assert_eq!(session, SessionId(2));
        (older, session)
    };
    let (older, session) = start();
    assert_eq!(older.restart_with(Newer::default()).unwrap().execute(session, &short), Ok(()));

    for version in [2, 3] {
        let mut versioned = start().0.restart_with(Versioned::default()).unwrap();
        assert_eq!(versioned.execute(session, &short), unknown);
        versioned.restart().unwrap();
        assert_eq!(versioned.execute(session, &short), unknown);
        assert_eq!(versioned.execute(session, &order(Three::Sell)), Ok(()));
        versioned.upgrade(version).unwrap();
        assert_eq!(versioned.execute(session, &short), Ok(()));
    }
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct Deposit {
    amount: u64,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct Noted {
    amount: u64,
    note: Option<String>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
struct Balance {
    total: u64,
    limit: u64,
}

const DEPOSITS: StreamName = StreamName::public("deposits");

state! { struct First { total: Cell<u64> } }

impl Machine for First {
    const NAME: &'static str = "bank";
    type Command = Deposit;
    type Reply = u64;
    type Error = ();
    type Query = u64;
    type Answer = u64;
    type Event = ();

    fn declare(types: &mut Types) {
        types.stream::<Deposit>("deposits");
    }
    fn apply(&mut self, cx: &mut Cx<'_, Self>, deposit: Deposit) -> Result<u64, ()> {
        cx.publish(DEPOSITS, &deposit);
        self.total.update(|total| *total += deposit.amount);
        Ok(*self.total.get())
    }
    fn query(&self, _: u64) -> u64 {
        *self.total.get()
    }
}

type Request = Changed<2, Deposit, Noted>;
type Total = Changed<2, u64, Balance>;

state! { struct Second { total: Cell<u64> } }

impl Second {
    fn total(&self, is_new: bool) -> Total {
        let total = *self.total.get();
        if is_new { Changed::New(Balance { total, limit: 9 }) } else { Changed::Old(total) }
    }
}

impl Machine for Second {
    const NAME: &'static str = "bank";
    const VERSIONS: RangeInclusive<u32> = 1..=2;
    type Command = Request;
    type Reply = Total;
    type Error = ();
    type Query = Changed<2, u64, (u64, bool)>;
    type Answer = Total;
    type Event = ();

    fn declare(types: &mut Types) {
        types.stream::<Request>("deposits");
    }
    fn apply(&mut self, cx: &mut Cx<'_, Self>, request: Request) -> Result<Total, ()> {
        let (is_new, noted) = match request {
            Changed::Old(Deposit { amount }) => (false, Noted { amount, note: None }),
            Changed::New(noted) => (true, noted),
        };
        let amount = noted.amount;
        cx.publish(DEPOSITS, &Request::at(cx.version(), Deposit { amount }, noted));
        self.total.update(|total| *total += amount);
        Ok(self.total(is_new))
    }
    fn query(&self, query: Self::Query) -> Total {
        self.total(matches!(query, Changed::New(_)))
    }
}

fn noted() -> Request {
    Changed::New(Noted { amount: 1, note: Some("gift".to_owned()) })
}

#[test]
fn changed_messages_serve_old_and_new_clients_across_the_version() {
    let mut first = Harness::new(First::default());
    let session = first.open(None);
    assert_eq!(first.execute(session, &Deposit { amount: 5 }), Ok(5));
    let is_unknown = |error: Rejected| matches!(error, Rejected::Code(UNKNOWN_MESSAGE, _));
    let (command, query) = (encode(&noted()), <Second as Machine>::Query::New((0, true)));
    assert!(first.execute_raw(session, &command).is_err_and(is_unknown));

    let mut second = first.restart_with(Second::default()).unwrap();
    assert!(second.execute_raw(session, &command).is_err_and(is_unknown));
    assert!(second.query_raw(session, &encode(&query)).is_err_and(is_unknown));
    second.upgrade(2).unwrap();
    let balance = |total| Ok(Changed::New(Balance { total, limit: 9 }));
    assert_eq!(second.execute(session, &noted()), balance(6));
    assert_eq!(second.query(session, &query), balance(6));
    assert_eq!(second.execute_raw(session, &encode(&Deposit { amount: 2 })), Ok(encode(&8_u64)));
    assert_eq!(second.query_raw(session, &encode(&0_u64)), Ok(encode(&8_u64)));

    let last = Changed::New(Noted { amount: 2, note: None });
    let all = [Changed::Old(Deposit { amount: 5 }), noted(), last];
    assert_eq!(second.published::<Request>(DEPOSITS), all);
    let read_by_old = second.messages().iter().map(|it| Deposit::decode(&it.bytes).is_some());
    assert!(read_by_old.eq([true, false, false]));
}

#[test]
fn changed_messages_are_in_the_schema_and_release_0_1_2_sees_the_old_forms() {
    let (first, second) = (schema::<First>(), schema::<Second>());
    assert_eq!(Schema::from_json(second.to_json().as_bytes()).as_ref(), Ok(second));
    assert!(!first.to_json().contains("changed"));
    let seen_by_old = Schema { changed: [].into(), ..second.clone() };
    for new in [second, &seen_by_old] {
        let results = [new.can_read(first), new.can_call(first), first.can_call(new)];
        assert_eq!(results, [Ok(()), Ok(()), Ok(())]);
    }
    let dropped = seen_by_old.can_read(second).unwrap_err().to_string();
    assert!(dropped.contains("the form of version 2 is missing"), "{dropped}");
    for key in ["reply@2", "stream deposits@2"] {
        let mut edited = second.clone();
        edited.changed.get_mut(key).unwrap().1 = schema::Shape::Bool;
        assert!(edited.can_read(second).unwrap_err().to_string().starts_with(key));
    }
}

#[test]
fn json_of_a_changed_message_takes_the_old_form_if_that_has_all_its_fields() {
    let schema = schema::<Second>();
    for (json, request) in [
        (json!({"amount": 1}), Changed::Old(Deposit { amount: 1 })),
        (json!({"amount": 1, "note": "gift"}), noted()),
    ] {
        let (text, bytes) = (json.to_string(), encode(&request));
        assert_eq!(schema.encode(&schema.command, &text).as_ref(), Ok(&bytes));
        let printed =
            if matches!(request, Changed::New(_)) { json!({ "@v2": json }) } else { json };
        assert_eq!(Request::from_text(&text), Ok(request));
        assert_eq!(schema.decode(schema.stream("deposits").unwrap(), &bytes), Ok(printed));
    }
}

#[test]
fn json_that_fits_neither_form_gets_the_error_of_each() {
    let (schema, text) = (schema::<Second>(), r#"{"amount":1,"nte":""}"#);
    let error = Request::from_text(text).unwrap_err();
    assert!(error.contains("amount, note; in the form before version 2, nte: unknown"), "{error}");
    assert_eq!(schema.encode(&schema.command, text).unwrap_err().to_string(), error);
    assert_eq!(Request::from_text("{}").unwrap_err(), "amount: the field is missing");
}

#[test]
fn message_can_change_again() {
    type Thrice = Changed<3, Changed<2, u8, u16>, String>;
    let mut types = Types::default();
    let shape = Thrice::message_shape(&mut types);
    let schema = types.into_schema();
    for (json, message) in [
        (json!(7), Thrice::Old(Changed::Old(7))),
        (json!(700), Thrice::Old(Changed::New(700))),
        (json!("seven"), Thrice::New("seven".to_owned())),
    ] {
        let bytes = schema.encode(&shape, &json.to_string()).unwrap();
        let json = match message {
            Changed::Old(Changed::Old(_)) => json,
            Changed::Old(Changed::New(_)) => json!({ "@v2": json }),
            Changed::New(_) => json!({ "@v3": json }),
        };
        assert_eq!(
            (Thrice::decode(&bytes), schema.decode(&shape, &bytes)),
            (Some(message), Ok(json))
        );
    }
}

/// Returns the faults of the message `C`, and whether a reader of `Old` accepts one of its new forms.
fn old_reader_check<Old: Message, C: Message>(new: impl Fn(Vec<u8>) -> C) -> (String, bool) {
    let mut types = Types::default();
    let shape = C::message_shape(&mut types);
    let (schema, mut is_misread) = (types.into_schema(), false);
    for length in 0..300 {
        let bytes = encode(&new(vec![1; length]));
        let json = json!({ "@v2": vec![1; length] });
        assert_eq!(schema.decode(&shape, &bytes), Ok(json));
        assert_eq!(C::decode(&bytes).map(|read| encode(&read)).as_ref(), Some(&bytes));
        is_misread |= Old::decode(&bytes).is_some();
    }
    (schema.unreadable.concat(), is_misread)
}

#[test]
fn old_type_that_could_misread_the_new_form_is_refused_with_a_prefix_that_suffices() {
    macro_rules! check {
        ($old:ty, $needed:literal) => {
            let (fault, is_misread) =
                old_reader_check::<$old, Changed<2, $old, Vec<u8>>>(Changed::New);
            let cure = concat!("Changed<2, Old, New, ", $needed, ">");
            assert!(is_misread && fault.ends_with(cure), "{}: {fault}", stringify!($old));
            let cured = old_reader_check::<$old, Changed<2, $old, Vec<u8>, $needed>>(Changed::New);
            assert_eq!(cured, (String::new(), false), "{}", stringify!($old));
        };
    }
    check!((u128, Vec<u8>), 25);
    check!(([u8; 16], Vec<u8>), 32);
    check!((f64, f64, u64), 32);
    check!([f32; 5], 21);
    check!(Raw<[u8; 100]>, 101);
}

#[test]
fn usual_old_types_need_no_longer_prefix() {
    macro_rules! check {
        ($($old:ty),*) => {$(
            let found = old_reader_check::<$old, Changed<2, $old, Vec<u8>>>(Changed::New);
            assert_eq!(found, (String::new(), false), "{}", stringify!($old));
        )*};
    }
    check!((), u8, u64, f64, String, Noted, Two, (f64, bool), Option<u128>, Raw<[u8; 15]>);
}

#[test]
fn prefix_is_in_the_schema_and_cannot_change() {
    let mut types = Types::default();
    let shape = Changed::<2, u8, String, 90>::message_shape(&mut types);
    let bytes = encode(&Changed::<2, u8, String, 90>::New("a".to_owned()));
    assert_eq!((bytes.len(), types.into_schema().encode(&shape, r#""a""#)), (92, Ok(bytes)));

    let (second, mut edited) = (schema::<Second>(), schema::<Second>().clone());
    edited.changed.get_mut("reply@2").unwrap().2 = 20;
    for result in [edited.can_read(second), edited.can_call(second)] {
        assert_eq!(
            result.unwrap_err().to_string(),
            "reply@2: the prefix had 16 bytes, and now has 20"
        );
    }
}

#[test]
fn readers_get_the_recorded_schema_from_a_node_with_another_build() {
    use crate::service::schema::{RECORDED_SCHEMA_QUERY, SCHEMA_ANSWER};
    let mut new = Node::<Newer>::new();
    new.record::<Older>();
    let recorded = schema::<Older>().to_json();
    let mut buffer = vec![0; 1 << 16];
    let mut reply = crate::service::Reply::new(&mut buffer);
    new.state.query(RECORDED_SCHEMA_QUERY, &mut reply).unwrap();
    assert_eq!(reply.written().strip_prefix(SCHEMA_ANSWER), Some(recorded.as_bytes()));
    assert_eq!(new.state.schema().for_readers(), recorded.as_bytes());
}
