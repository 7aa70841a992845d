//! The service's rules, without an engine.

use std::collections::BTreeMap;

use quorate::SessionId;
use quorate::service::Published;
use quorate::testing::{Harness, Rejected};
use quorate::typed::{Machine, Message};

use super::market::itch::Itch;
use super::market::ouch::{Report, Request, Symbol};
use super::market::wire::Wire;
use super::market::{Command, Error, Exchange, FEED};
use super::{DISPLAY, SYMBOL, TIME_IN_FORCE, audit, cancel, enter, number, replace, report, with};

const NOTHING: [&str; 0] = [];

struct Market {
    exchange: Harness<Exchange>,
    sessions: BTreeMap<String, SessionId>,
}

impl Market {
    fn open() -> Self {
        let mut market =
            Self { exchange: Harness::new(Exchange::default()), sessions: BTreeMap::new() };
        for symbol in ["ACME", "BOLT"] {
            market.apply("operator", &Command::List(symbol.into())).unwrap();
        }
        for name in ["alice", "bob"] {
            assert_eq!(market.apply(name, &Command::Login).unwrap(), [format!("@{name} event S")]);
        }
        market
    }

    /// Returns what the command published, as text.
    fn apply(&mut self, sender: &str, command: &Command) -> Result<Vec<String>, Error> {
        let session = self.sessions.entry(sender.to_owned());
        let session = *session.or_insert_with(|| self.exchange.open(Some(sender)));
        let before = self.exchange.messages().len();
        self.exchange.execute(session, command).map_err(|rejected| match rejected {
            Rejected::Service(error) => error,
            other => panic!("{other}"),
        })?;
        let published = &self.exchange.messages()[before..];
        let text = |it: &Published| {
            if it.stream == FEED {
                feed(&it.bytes)
            } else {
                format!("{} {}", it.stream, report(&it.bytes))
            }
        };
        Ok(published.iter().map(text).collect())
    }

    fn send(&mut self, sender: &str, message: &[u8]) -> Vec<String> {
        self.apply(sender, &Command::Ouch(Request::read(message).unwrap())).unwrap()
    }
}

fn encode(command: &Command) -> Vec<u8> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes).unwrap();
    bytes
}

/// An ITCH message as text.
fn feed(bytes: &[u8]) -> String {
    let n = |at: usize, size: usize| number(&bytes[at..at + size]);
    let added = || format!("add #{} {} {}@{}", n(11, 8), char::from(bytes[19]), n(20, 4), n(32, 4));
    match (bytes[0], bytes.len()) {
        (b'S', 12) => format!("event {}", char::from(bytes[11])),
        (b'R', 39) => format!("directory {}", n(1, 2)),
        (b'H', 25) => format!("state {}", char::from(bytes[19])),
        (b'A', 36) => added(),
        (b'F', 40) => format!("{} by {}", added(), bytes[36..].escape_ascii()),
        (b'E', 31) => format!("execute #{} {} trade {}", n(11, 8), n(19, 4), n(23, 8)),
        (b'X', 23) => format!("reduce #{} {}", n(11, 8), n(19, 4)),
        (b'D', 19) => format!("delete #{}", n(11, 8)),
        (b'U', 35) => format!("replace #{} by #{} {}@{}", n(11, 8), n(19, 8), n(27, 4), n(31, 4)),
        _ => panic!("not an ITCH message: {bytes:?}"),
    }
}

#[test]
fn orders_trade_by_price_then_time_at_the_resting_price() {
    for (rests, takes, [worse, better, limit], shown) in
        [('T', 'B', [12, 11, 13], 'B'), ('B', 'E', [12, 13, 11], 'S')]
    {
        let mut market = Market::open();
        market.send("alice", &enter("a", rests, 100, worse));
        market.send("alice", &enter("b", rests, 100, better));
        market.send("alice", &enter("c", rests, 100, better));
        market.send("alice", &with(enter("other symbol", rests, 100, better), SYMBOL, b"BOLT"));
        let mut expected = vec![format!("@bob accepted a 350@{limit} #5 L")];
        for (trade, token, reference, price) in
            [(1, "b", 2, better), (2, "c", 3, better), (3, "a", 1, worse)]
        {
            expected.push(format!("@alice executed {token} 100@{price} A trade {trade}"));
            expected.push(format!("@bob executed a 100@{price} R trade {trade}"));
            expected.push(format!("execute #{reference} 100 trade {trade}"));
        }
        expected.push(format!("add #5 {shown} 50@{limit}"));
        assert_eq!(market.send("bob", &enter("a", takes, 350, limit)), expected);
    }
}

#[test]
fn used_token_is_ignored_even_after_a_rejection_or_a_new_login() {
    let mut market = Market::open();
    assert_eq!(market.send("alice", &enter("a", 'B', 100, 10)).len(), 2);
    assert_eq!(market.send("alice", &enter("b", 'B', 100, 0)), ["@alice rejected b X"]);
    assert_eq!(market.apply("alice", &Command::Login).unwrap(), NOTHING);
    for message in
        [enter("a", 'S', 1, 1), enter("b", 'B', 1, 1), replace("a", "b", 1, 1), cancel("b", 0)]
    {
        assert_eq!(market.send("alice", &message), NOTHING);
    }
    assert_eq!(market.send("bob", &cancel("a", 0)), NOTHING);
    assert_eq!(market.send("alice", &enter("A", 'B', 1, 1))[0], "@alice accepted A 1@1 #2 L");
}

#[test]
fn cancel_sets_the_intended_size_and_keeps_priority() {
    let mut market = Market::open();
    market.send("alice", &enter("a", 'B', 500, 10));
    market.send("alice", &enter("b", 'B', 500, 10));
    market.send("bob", &enter("s", 'S', 100, 10));
    assert_eq!(
        market.send("alice", &cancel("a", 300)),
        ["@alice canceled a 200 U", "reduce #1 200"]
    );
    assert_eq!(market.send("alice", &cancel("a", 300)), NOTHING);
    assert_eq!(market.send("bob", &enter("t", 'S', 50, 10))[3], "execute #1 50 trade 2");
    assert_eq!(market.send("alice", &cancel("a", 0)), ["@alice canceled a 150 U", "delete #1"]);
}

#[test]
fn replace_counts_executed_shares_and_loses_priority() {
    let mut market = Market::open();
    market.send("alice", &enter("a", 'B', 500, 10));
    market.send("alice", &enter("b", 'B', 10, 10));
    market.send("bob", &enter("s", 'S', 100, 10));
    let replaced = ["@alice replaced a by c 400@10 #4 L", "replace #1 by #4 400@10"];
    assert_eq!(market.send("alice", &replace("a", "c", 500, 10)), replaced);
    assert_eq!(market.send("alice", &replace("a", "d", 500, 10)), NOTHING);
    assert_eq!(market.send("bob", &enter("t", 'S', 10, 10))[3], "execute #2 10 trade 2");
    assert_eq!(
        market.send("alice", &replace("c", "d", 100, 10)),
        ["@alice replaced c by d 0@10 #6 D", "delete #4"]
    );
}

#[test]
fn replacement_that_crosses_or_changes_attribution_is_added_anew() {
    let mut market = Market::open();
    market.send("bob", &enter("s", 'S', 30, 11));
    assert_eq!(
        market.send("alice", &with(enter("a", 'B', 100, 10), DISPLAY, b"A"))[1],
        "add #2 B 100@10 by FIRM"
    );
    assert_eq!(
        market.send("alice", &replace("a", "b", 100, 10))[1..],
        ["delete #2", "add #3 B 100@10"]
    );
    let mut crossing = market.send("alice", &replace("b", "c", 100, 11));
    crossing.retain(|line| !line.starts_with('@'));
    assert_eq!(crossing, ["delete #3", "execute #1 30 trade 1", "add #4 B 70@11"]);
}

#[test]
fn invalid_replacement_cancels_the_order_and_leaves_its_token_free() {
    let mut market = Market::open();
    market.send("alice", &enter("a", 'B', 100, 10));
    assert_eq!(
        market.send("alice", &replace("a", "b", 100, 0)),
        ["@alice canceled a 100 U", "delete #1"]
    );
    assert_eq!(market.send("alice", &enter("b", 'B', 1, 1))[0], "@alice accepted b 1@1 #2 L");
}

#[test]
fn immediate_order_never_rests() {
    let mut market = Market::open();
    let immediate = |token| with(enter(token, 'B', 100, 10), TIME_IN_FORCE, &[0; 4]);
    assert_eq!(market.send("alice", &immediate("a")), ["@alice accepted a 100@10 #1 D"]);
    market.send("bob", &enter("s", 'S', 30, 10));
    assert_eq!(
        market.send("alice", &immediate("b"))[3..],
        ["execute #2 30 trade 1", "@alice canceled b 70 I"]
    );
}

#[test]
fn unprintable_firm_does_not_reach_the_feed() {
    let mut market = Market::open();
    let mut request = Request::read(&with(enter("a", 'B', 100, 10), DISPLAY, b"A")).unwrap();
    let Request::Enter { terms, .. } = &mut request else { panic!("{request:?}") };
    terms.firm.0 = [0x1b; 4];
    assert_eq!(market.apply("alice", &Command::Ouch(request)).unwrap(), ["@alice rejected a O"]);
}

#[test]
fn each_invalid_field_has_its_rejection_reason() {
    let mut market = Market::open();
    let cases: [(usize, &[u8], char); 10] = [
        (15, b"?", 'O'),
        (16, &[0; 4], 'O'),
        (16, &1_000_000_u32.to_be_bytes(), 'Z'),
        (SYMBOL, b"NONE", 'S'),
        (28, &[0; 4], 'X'),
        (28, &1_999_999_901_u32.to_be_bytes(), 'X'),
        (DISPLAY, b"N", 'D'),
        (42, b"?", 'O'),
        (43, &[0, 0, 0, 1], 'N'),
        (47, b"O", 'O'),
    ];
    for (token, (offset, bytes, reason)) in cases.into_iter().enumerate() {
        let order = with(enter(&token.to_string(), 'B', 100, 10), offset, bytes);
        assert_eq!(market.send("alice", &order), [format!("@alice rejected {token} {reason}")]);
    }
    let largest = &enter("largest", 'B', 999_999, 1_999_999_900)[..48];
    assert_eq!(market.send("alice", largest)[1], "add #1 B 999999@1999999900");
}

#[test]
fn resting_orders_of_an_account_and_trades_of_an_order_are_limited() {
    let mut market = Market::open();
    for token in 0..10_000 {
        assert_eq!(market.send("alice", &enter(&token.to_string(), 'S', 1, 10)).len(), 2);
    }
    assert_eq!(market.send("alice", &enter("more", 'S', 1, 10)), ["@alice rejected more O"]);
    let sweep = market.send("bob", &enter("b", 'B', 5000, 10));
    assert_eq!((sweep.len(), &*sweep[sweep.len() - 1]), (2 + 3 * 4096, "@bob canceled b 904 Z"));
    assert_eq!(market.send("alice", &enter("again", 'S', 1, 10)).len(), 2);
}

#[test]
fn only_the_operator_lists_and_closes() {
    let mut market = Market::open();
    let list = |symbol: &str| Command::List(symbol.into());
    let order = Command::Ouch(Request::read(&enter("a", 'B', 100, 10)).unwrap());
    assert_eq!(market.apply("carol", &order), Err(Error::LoginRequired));
    assert_eq!(market.apply("alice", &list("NEW")), Err(Error::OperatorRequired));
    assert_eq!(market.apply("alice", &Command::Close), Err(Error::OperatorRequired));
    assert_eq!(market.apply("operator", &list("ACME")), Err(Error::AlreadyListed));
    for symbol in ["", "new", "A B", "NINECHARS", "É"] {
        assert_eq!(market.apply("operator", &list(symbol)), Err(Error::InvalidSymbol));
    }
    assert_eq!(market.apply("operator", &list("NEW")).unwrap(), ["directory 3", "state T"]);
    market.apply("alice", &order).unwrap();
    assert_eq!(
        market.apply("operator", &Command::Close).unwrap(),
        [
            "event M",
            "@alice canceled a 100 T",
            "delete #1",
            "@alice event E",
            "@bob event E",
            "event E",
            "event C"
        ]
    );
    assert_eq!(market.send("alice", &enter("late", 'B', 100, 10)), ["@alice rejected late C"]);
    assert_eq!(market.apply("operator", &list("LATE")), Err(Error::MarketNotOpen));
}

#[test]
fn service_conforms() {
    let mut commands: Vec<_> = (0..3).map(|_| encode(&Command::Login)).collect();
    for n in 0..60_u32 {
        let (token, earlier) = (n.to_string(), n.saturating_sub(3).to_string());
        let message = match n % 7 {
            5 => cancel(&earlier, 20),
            6 => replace(&earlier, &token, 70, 11),
            3 => with(enter(&token, 'B', 40, 9), TIME_IN_FORCE, &[0, 0, 0, 1]),
            _ => enter(&token, if n % 2 == 0 { 'B' } else { 'S' }, 10 + n, 9 + n % 4),
        };
        commands.push(encode(&Command::Ouch(Request::read(&message).unwrap())));
    }
    let open = Market::open().exchange.state().clone();
    let passed = quorate::conformance::service::check(|| open.clone(), &commands).unwrap();
    assert!(passed.applied >= 40 && passed.rejected > 0, "{passed:?}");
}

#[test]
fn audit_of_the_demo_notices_any_missing_or_repeated_trade_and_a_wrong_book() {
    let mut market = Market::open();
    market.send("alice", &enter("a", 'B', 500, 10));
    market.send("bob", &enter("s", 'S', 100, 10));
    let quotes = Machine::query(market.exchange.state(), "ACME".into()).unwrap();
    let book: audit::Book =
        quotes.iter().map(|it| (it.reference, (Symbol::new("ACME").unwrap(), *it))).collect();
    market.apply("operator", &Command::Close).unwrap();
    let check = |published: &[Published], book: &audit::Book| {
        let of =
            |stream: &'static str| published.iter().filter(move |it| it.stream.as_str() == stream);
        let reports =
            |stream| of(stream).map(|it| Report::parse(&it.bytes).unwrap()).collect::<Vec<_>>();
        let feed: Vec<_> = of("itch").map(|it| Itch::parse(&it.bytes).unwrap()).collect();
        audit::check(&[&reports("@alice"), &reports("@bob")], &feed, book).ok()
    };
    assert_eq!(check(market.exchange.messages(), &book), Some(1));
    assert_eq!(check(market.exchange.messages(), &audit::Book::new()), None);
    let executions: Vec<_> = market
        .exchange
        .messages()
        .iter()
        .enumerate()
        .filter(|(_, it)| it.bytes[0] == b'E')
        .collect();
    assert_eq!(executions.len(), 3);
    for (index, execution) in executions {
        let (mut missing, mut repeated) =
            (market.exchange.messages().to_vec(), market.exchange.messages().to_vec());
        missing.remove(index);
        repeated.insert(index, execution.clone());
        assert_eq!((check(&missing, &book), check(&repeated, &book)), (None, None));
    }
}
