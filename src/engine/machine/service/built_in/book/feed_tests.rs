//! What the book publishes.

use std::collections::BTreeMap;

use super::command::NOT_OWNER;
use super::describe::describe_published;
use super::feed::{FeedMessage, MARKET};
use super::{Book, BookLimits, Side};
use crate::service::built_in::generator::Generator;
use crate::service::{
    CloseReason, Context, OutputRecorder, Published, Rejection, Reply, Service, ServiceKind,
};
use quorate_base::frame::output::StreamName;
use quorate_base::limits::STREAMS_MAX;
use quorate_base::types::{ClientSequence, Sequence, SessionId, Timestamp};

const LIMITS: BookLimits =
    BookLimits { orders_max: 512, levels_max: 128, changes_max: 512, session_orders_max: 512 };
/// A session and its identity; an empty name is anonymous.
type Sender = (u64, &'static str);
const ALICE: Sender = (1, "alice");
const BOB: Sender = (2, "bob");
const ANONYMOUS: Sender = (3, "");

struct Exchange {
    book: Book,
    output: OutputRecorder,
}

fn context(output: &OutputRecorder, (session, name): Sender) -> Context<'_> {
    let context = Context::alone(Sequence(1), Timestamp(0), SessionId(session), ClientSequence(1));
    let context = context.with_output(output);
    name.parse().map_or(context, |name| context.with_identity(name))
}

fn lines(published: &[Published]) -> Vec<String> {
    let line = |it: &Published| format!("{} {}", it.stream, describe_published(&it.bytes).text);
    published.iter().map(line).collect()
}

impl Exchange {
    fn new() -> Self {
        Self { book: Book::new(LIMITS), output: OutputRecorder::new() }
    }

    fn apply(&mut self, sender: Sender, command: &[u8]) -> Result<(), Rejection> {
        let context = context(&self.output, sender);
        self.book.apply(&context, command, &mut Reply::new(&mut vec![0; 1 << 15]))
    }

    fn end(&mut self, result: Result<(), Rejection>) -> Result<Vec<Published>, Rejection> {
        if let Err(rejection) = result {
            self.book.roll_back();
            assert_eq!(self.output.roll_back(), []);
            return Err(rejection);
        }
        self.book.keep();
        Ok(self.output.keep())
    }

    fn apply_line(&mut self, sender: Sender, line: &str) -> Result<(), Rejection> {
        let mut command = Vec::new();
        ServiceKind::Book.encode(1, line.as_bytes(), &mut command).unwrap();
        self.apply(sender, &command)
    }

    fn send(&mut self, sender: Sender, line: &str) -> Result<Vec<String>, Rejection> {
        self.book.begin();
        let result = self.apply_line(sender, line);
        self.end(result).map(|published| lines(&published))
    }

    fn close(&mut self, sender: Sender) -> Vec<String> {
        self.book.session_closed(&context(&self.output, sender), CloseReason::Asked);
        lines(&self.output.keep())
    }

    fn restored(&self) -> Self {
        let (mut bytes, mut book) = (Vec::new(), Book::new(LIMITS));
        self.book.snapshot(&mut bytes).unwrap();
        book.restore(&mut &bytes[..]).unwrap();
        Self { book, output: self.output.clone() }
    }
}

#[test]
fn a_fill_reaches_both_owners_and_the_market() {
    let mut exchange = Exchange::new();
    let placed = exchange.send(ALICE, "new sell 100 @ 10.00 id 1").unwrap();
    assert_eq!(placed, ["market level sell 100 @ 10.00 orders 1"]);
    exchange.send(ANONYMOUS, "new sell 20 @ 10.00 id 2").unwrap();
    assert_eq!(
        exchange.send(BOB, "new buy 150 @ 10.50 id 3").unwrap(),
        [
            "market trade 1 buy 100 @ 10.00",
            "@alice fill id 1 sell 100 @ 10.00 left 0 maker trade 1",
            "@bob fill id 3 buy 100 @ 10.00 left 50 taker trade 1",
            "market trade 2 buy 20 @ 10.00",
            "@bob fill id 3 buy 20 @ 10.00 left 30 taker trade 2",
            "market level sell 0 @ 10.00 orders 0",
            "market level buy 30 @ 10.50 orders 1",
        ]
    );
}

#[test]
fn a_full_stream_table_rejects_only_orders_of_identities_without_a_stream() {
    let mut exchange = Exchange::new();
    exchange.send(ALICE, "new sell 100 @ 10.00 id 1").unwrap();
    for number in 1..STREAMS_MAX {
        let stream = StreamName::private(format!("trader{number}").parse().unwrap());
        context(&exchange.output, ANONYMOUS).publish(stream, b"").unwrap();
        exchange.output.keep();
    }
    for line in ["new sell 5 @ 9.00 id 2", "new buy 5 @ 10.00 id 2"] {
        assert_eq!(exchange.send(BOB, line), Err(Rejection::STREAMS_FULL), "{line}");
    }
    assert_eq!(
        exchange.send((4, "trader1"), "new buy 150 @ 10.00 id 3").unwrap(),
        [
            "market trade 1 buy 100 @ 10.00",
            "@trader1 fill id 3 buy 100 @ 10.00 left 50 taker trade 1",
            "market level sell 0 @ 10.00 orders 0",
            "market level buy 50 @ 10.00 orders 1",
        ]
    );
}

#[test]
fn an_order_keeps_its_identity_after_its_session_a_rollback_and_a_snapshot() {
    let mut exchange = Exchange::new();
    exchange.send(ALICE, "new sell 100 @ 10.00 id 1").unwrap();
    assert!(exchange.close(ALICE).is_empty());
    // Bob's order takes the slot of Alice's, and then the transaction fails.
    exchange.book.begin();
    exchange.apply_line(BOB, "new buy 150 @ 10.00 id 2").unwrap();
    exchange.end(Err(Rejection(1))).unwrap_err();
    let mut exchange = exchange.restored();
    assert_eq!(exchange.send(BOB, "delete id 1"), Err(NOT_OWNER));
    assert_eq!(exchange.send(ANONYMOUS, "delete id 1"), Err(NOT_OWNER));
    exchange.send((9, "alice"), "cancel 10 id 1").unwrap();
    let filled = exchange.send(ANONYMOUS, "new buy 40 @ 10.00 id 2").unwrap();
    assert_eq!(filled[1], "@alice fill id 1 sell 40 @ 10.00 left 50 maker trade 1");
}

#[test]
fn closing_a_session_publishes_the_same_after_a_snapshot() {
    let mut exchange = Exchange::new();
    for (id, price) in (1..).zip([7, 9, 8, 7]) {
        exchange.send(ALICE, &format!("new buy 1 @ {price}.00 id {id} cancel-on-close")).unwrap();
    }
    let expected = [7, 8, 9].map(|price| format!("market level buy 0 @ {price}.00 orders 0"));
    assert_eq!(exchange.restored().close(ALICE), expected);
    assert_eq!(exchange.close(ALICE), expected);
}

#[test]
fn the_market_stream_rebuilds_the_depth_and_the_volume() {
    let (mut exchange, mut depth, mut volume) = (Exchange::new(), BTreeMap::new(), 0);
    let mut generator = Generator::new(1);
    for _ in 0..2000 {
        exchange.book.begin();
        let result = exchange.apply(ALICE, generator.command());
        let published = exchange.end(result).unwrap_or_default();
        for message in published.iter().filter(|message| message.stream == MARKET) {
            match FeedMessage::parse(&message.bytes).unwrap() {
                FeedMessage::Level(level) => {
                    let state = (level.size.get(), level.orders.get());
                    depth.insert((level.side, level.price.get()), state);
                }
                FeedMessage::Trade(trade) => volume += u64::from(trade.size.get()),
                _ => {}
            }
        }
        depth.retain(|_, state| *state != (0, 0));
        let book = &exchange.book;
        let levels = [Side::Buy, Side::Sell].into_iter().flat_map(|side| {
            book.levels(side).map(move |at| ((side as u8, at.price), (at.size, at.orders)))
        });
        assert_eq!(depth, levels.collect());
        assert_eq!(volume, book.traded().1);
    }
    assert!(volume > 0);
}
