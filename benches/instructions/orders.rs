//! Orders of the exchange example. Eight bids rest, and then eight offers each trade with one of them.

use quorate::fix::{Dictionary, Input};
use quorate::frame::levels::{LEVEL_5, LEVEL_6};
use quorate::frame::{FrameHeader, Kind};
use quorate::limits::FRAME_HEADER_BYTES;
use quorate::service::Service;
use quorate::session::{Answer, Outcome, State, StateLimits};
use quorate::typed::Message;
use quorate::types::{Generation, SessionId, Term, Timestamp};
use quorate_machine::testing::entries::{self, Draft};

use crate::counted;
use crate::market::ouch::Request;
use crate::market::{Command, Exchange, OPERATOR};

pub(crate) const START: Timestamp = Timestamp(1_893_456_000_000_000_000);
/// The cluster time between two entries, in nanoseconds.
pub(crate) const STEP_NS: u64 = 200_000;
pub(crate) const TIME: &str = "20300101-00:00:00.000";

struct Market {
    state: State<Exchange>,
    trader: SessionId,
    published: usize,
}

impl Market {
    fn open() -> Self {
        let state = State::new(Exchange::default(), StateLimits::default());
        let mut market = Self { state, trader: SessionId(0), published: 0 };
        market.apply(&entries::bootstrap(Exchange::default().version(), LEVEL_5), false);
        market.apply(&entries::raise_level(LEVEL_6, Generation::from_u64(0)), false);
        market.state.record_schema_in_place();
        market.log_in(1, OPERATOR);
        market.execute(&Command::List("ACME".to_owned()), false);
        market.log_in(2, "trader");
        market
    }

    fn apply(&mut self, (kind, payload): &Draft, counts: bool) -> Outcome {
        let (sequence, length) = (self.state.sequence().next(), FRAME_HEADER_BYTES + payload.len());
        let time = Timestamp(START.0 + sequence.0 * STEP_NS);
        let header = FrameHeader::new(length as u32, *kind, Term(1), sequence, time);
        let mut apply = || self.state.apply_frame(*kind, &header, payload).outcome;
        if counts { counted(apply) } else { apply() }
    }

    fn log_in(&mut self, nonce: u64, name: &str) {
        let name = name.parse().expect("it is a name");
        self.apply(&entries::issue(name), false);
        match self.apply(&entries::open(nonce, Some(name)), false) {
            Outcome::SessionOpened { id, .. } => self.trader = id,
            other => panic!("not opened: {other:?}"),
        }
    }

    fn execute(&mut self, command: &Command, counts: bool) {
        let mut bytes = Vec::new();
        command.encode(&mut bytes).expect("it fits a vector");
        let session = self.state.sessions().info(self.trader).expect("it is open");
        let outcome = self.apply(&entries::command(Kind::Command, &session, &bytes), counts);
        assert!(matches!(outcome, Outcome::Replied { answer: Answer::Applied, .. }), "{outcome:?}");
        self.published += if counts { self.state.output().messages().count() } else { 0 };
    }

    /// `order` gets an order's number, whether it buys, and its cents above 100.
    fn trade(&mut self, times: u64, order: impl Fn(u64, bool, u32) -> Command) {
        for number in 0..times {
            let buys = number % 16 < 8;
            self.execute(&order(number, buys, if buys { number as u32 % 8 } else { 0 }), true);
        }
        // A bid has an acknowledgement and a message on the feed, and an offer also has two fills.
        assert!(self.published as u64 >= 3 * times - 16, "{} messages", self.published);
    }
}

pub(crate) fn ouch(times: u64) {
    let mut market = Market::open();
    market.execute(&Command::Login, false);
    market.trade(times, |number, buys, cents| {
        let start = format!("O{number:014X}{}", if buys { 'B' } else { 'S' });
        let [shares, price, day] = [100, 1_000_000 + 100 * cents, 99_999].map(u32::to_be_bytes);
        let parts = [start.as_bytes(), &shares, b"ACME    ", &price, &day, b"FIRMYAN\0\0\0\0N"];
        Command::Ouch(Request::read(&parts.concat()).expect("it is an order"))
    });
}

pub(crate) fn fix(times: u64) {
    let dictionary = Dictionary::parse(include_str!("../../tools/examples/exchange/fix.xml"));
    let (dictionary, mut market) = (dictionary.expect("it is valid"), Market::open());
    let message = |kind: &str, number: u64, fields: &str| {
        let body = format!("35={kind}|34={number}|49=TRADER|52={TIME}|56=VENUE|{fields}|");
        let input = Input::from_body(&dictionary, body.replace('|', "\x01").as_bytes());
        Command::Fix(input.expect("it is well formed").at_level_6())
    };
    market.execute(&message("A", 1, "98=0|108=30"), false);
    market.trade(times, |number, buys, cents| {
        let side = if buys { 1 } else { 2 };
        let order = format!("11={number:014X}|55=ACME|54={side}|60={TIME}|38=100|40=2");
        message("D", number + 2, &format!("{order}|44=100.{cents:02}"))
    });
}
