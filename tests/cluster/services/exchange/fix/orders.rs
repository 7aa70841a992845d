//! The exchange's FIX orders.

#[rustfmt::skip]
#[allow(warnings, clippy::all, clippy::pedantic)] // frozen, so it cannot follow new lints
#[path = "../../../../compat/64d6fc3b/examples/exchange/market/mod.rs"]
mod released;

use std::time::Duration;

use quorate::fix::{Dictionary, Input, message_text};
use quorate::testing::{Harness, Rejected};

use super::super::enter;
use super::super::market::ouch::Request;
use super::super::market::{Command, Error, Exchange};
use super::session::Market;
use super::{LOGON, TIME, XML, body, input_at, order, value};

fn cancel(id: &str, old: &str) -> String {
    format!("11={id}|41={old}|55=ACME|54=1|60={TIME}")
}

/// A field of the last message to Alice.
fn last_field(market: &Market, tag: &str) -> String {
    let mut messages = market.exchange.messages().iter();
    let last = messages.rfind(|message| message.stream.as_str() == "@alice").unwrap();
    value(&message_text(&last.bytes).unwrap(), tag).unwrap().to_owned()
}

#[test]
fn history_that_replaces_a_lost_one_has_other_ids() {
    let [lost, later] = [1, 5].map(|seconds| {
        let mut market = Market::open();
        market.exchange.advance(Duration::from_secs(seconds)).unwrap();
        market.send("D", 2, &order("a", 1, 5, "1"), &["150=0"]);
        ["17", "37"].map(|tag| last_field(&market, tag))
    });
    assert!(lost.iter().all(|id| !later.contains(id)), "{lost:?} {later:?}");
}

#[test]
fn fix_order_trades_with_ouch_and_is_replaced_and_canceled() {
    let mut market = Market::open();
    let bob = market.exchange.open(Some("bob"));
    market.exchange.execute(bob, &Command::Login).unwrap();
    for (token, price) in [("x", 100_000), ("y", 102_500)] {
        let request = Request::read(&enter(token, 'S', 10, price)).unwrap();
        market.exchange.execute(bob, &Command::Ouch(request)).unwrap();
    }
    market.send("D", 2, &order("a", 1, 50, "10.0"), &["150=0|151=50", "150=F|39=1|32=10|31=10"]);
    let id = last_field(&market, "37");
    let replace = |quantity, price| format!("41=a|{}", order("b", 1, quantity, price));
    market.send("G", 3, &replace(1_000_000, "11"), &["35=9|434=2|102=99|39=1"]);
    market.send("G", 4, &replace(30, "0"), &["35=9|102=99"]);
    let replaced = format!("150=5|11=b|41=a|37={id}|151=20");
    let reports = [&replaced, "150=F|11=b|31=10.25|14=20|151=10|6=10.125"];
    market.send("G", 5, &replace(30, "11"), &reports);
    market.send("F", 6, &cancel("c", "a"), &["35=9|434=1|102=99"]);
    market.send("F", 7, &cancel("c", "b"), &["150=4|39=4|11=c|41=b|14=20|151=0"]);
    market.send("F", 8, &cancel("d", "b"), &[&format!("35=9|102=0|39=4|37={id}")]);
    market.send("F", 9, &cancel("d", "z"), &["35=9|102=1|39=8|37=NONE"]);
    assert_eq!(market.exchange.query(bob, &"ACME".into()), Ok(Some(Vec::new())));

    let logon = Command::Fix(input_at(TIME, "A", 1, LOGON));
    for (session, login) in [(bob, logon), (market.connection, Command::Login)] {
        assert_eq!(
            market.exchange.execute(session, &login),
            Err(Rejected::Service(Error::OtherProtocol))
        );
    }
}

#[test]
fn every_order_gets_a_final_report() {
    let mut market = Market::open();
    market.send("D", 2, &order("a", 1, 5, "1"), &["150=0"]);
    let long = format!("11={}", "x".repeat(41));
    let cases: [(_, _, &[_]); 10] = [
        ("11=b", "11=a", &["150=8|103=6"]),
        ("11=b", "97=Y|11=a", &["150=I|39=0"]),
        ("11=b", &long, &["150=8|103=99"]),
        ("ACME", "NONE", &["150=8|103=1"]),
        ("38=5", "38=5.5", &["150=8|103=13"]),
        ("38=5", "38=4294967301", &["150=8|103=13"]),
        ("44=1", "44=1.00001", &["150=8|103=99"]),
        ("44=1", "44=-1", &["150=8|103=99"]),
        ("40=2", "40=1", &["150=8|103=11"]),
        ("40=2", "40=2|59=3", &["150=0", "150=4|151=0"]),
    ];
    for (number, (old, new, reports)) in (3..).zip(cases) {
        market.send("D", number, &order("b", 1, 5, "1").replace(old, new), reports);
    }
    let operator = market.exchange.open(Some("operator"));
    market.exchange.execute(operator, &Command::Close).unwrap();
    market.expect(&["11=a|150=3|39=3"]);
}

/// Sends a request with one more field, which a fuller dictionary admits.
fn send_with(market: &mut Market, kind: &str, number: u64, request: &str, field: &str) {
    let tag = field.split_once('=').unwrap().0;
    let xml = XML.replace(r#""Order">"#, r#""Order"><field name="Extra" required="N"/>"#).replace(
        "<fields>",
        &format!(r#"<fields><field number="{tag}" name="Extra" type="STRING"/>"#),
    );
    let body = body("ALICE", TIME, kind, number, &format!("{request}|{field}"));
    let input = Input::from_body(&Dictionary::parse(&xml).unwrap(), body.as_bytes()).unwrap();
    market.exchange.execute(market.connection, &Command::Fix(input)).unwrap();
}

#[test]
fn terms_that_only_a_fuller_dictionary_admits_are_refused() {
    let mut market = Market::open();
    let refused = "15=EUR 18=6 48=X 63=1 65=WI 99=1 111=1 114=Y 126=1 167=OPT 423=9 854=1 9999=1";
    let mut numbers = 2..;
    let mut number = || numbers.next().unwrap();
    for field in ["15=USD", "167=CS", "423=2", "854=0", "63=0", "114=N", "461=ESXXXX", "526=mine"] {
        let id = field.split_once('=').unwrap().0;
        send_with(&mut market, "D", number(), &order(id, 1, 5, "1"), field);
        market.expect(&["150=0"]);
    }
    for field in refused.split(' ') {
        send_with(&mut market, "D", number(), &order("a", 1, 5, "1"), field);
        market.expect(&["150=8|103=11"]);
        let tag = field.split_once('=').unwrap().0;
        assert_eq!(last_field(&market, "58"), format!("Unsupported field or value: tag {tag}"));
        send_with(&mut market, "G", number(), &format!("41=15|{}", order("a", 1, 5, "1")), field);
        market.expect(&["35=9|102=99|39=0"]);
    }
}

#[test]
fn order_id_must_name_the_same_order_as_orig_cl_ord_id() {
    let mut market = Market::open();
    let [first, second] = [(2, "a"), (3, "b")].map(|(number, id)| {
        market.send("D", number, &order(id, 1, 5, "1"), &["150=0"]);
        last_field(&market, "37")
    });
    let replace = |id: &str| format!("37={id}|41=a|{}", order("c", 1, 9, "1"));
    market.send("G", 4, &replace(&second), &["35=9|434=2|102=99|39=0"]);
    market.send("F", 5, &format!("37=x|{}", cancel("c", "a")), &["35=9|434=1|102=99|39=0"]);
    market.send("G", 6, &replace(&first), &["150=5|151=9"]);
}

#[test]
fn released_book_takes_fix_orders_after_the_upgrade() {
    let mut old = Harness::new(released::Exchange::default());
    let operator = old.open(Some("operator"));
    let sell = released::ouch::Request::read(&enter("x", 'S', 5, 10_000)).unwrap();
    for command in [
        released::Command::List("ACME".into()),
        released::Command::Login,
        released::Command::Ouch(sell),
    ] {
        old.execute(operator, &command).unwrap();
    }
    let mut new = old.restart_with(Exchange::default()).unwrap();
    let alice = new.open(Some("alice"));
    assert!(new.execute(alice, &Command::Fix(input_at(TIME, "A", 1, LOGON))).is_err());
    new.upgrade(2).unwrap();
    Market::of(new).send("D", 2, &order("a", 1, 5, "1"), &["150=0", "150=F|39=2"]);
}
