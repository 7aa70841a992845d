//! The session layer's rules, in a harness.

use std::time::Duration;

use quorate::fix::message_text;
use quorate::testing::Harness;
use quorate::{CloseReason, SessionId};

use super::super::market::{Command, Exchange};
use super::{DUPLICATE, LOGON, TIME, assert_has, input_at, order};

const LOSS: &[&str] = &["#lost*", "35=B|34=2"];

pub(super) struct Market {
    pub(super) exchange: Harness<Exchange>,
    pub(super) connection: SessionId,
    time: &'static str,
    read: usize,
}

impl Market {
    /// Alice has logged on with message 1.
    pub(super) fn open() -> Self {
        let mut exchange = Harness::new(Exchange::default());
        let operator = exchange.open(Some("operator"));
        exchange.execute(operator, &Command::List("ACME".into())).unwrap();
        Self::of(exchange)
    }

    pub(super) fn of(mut exchange: Harness<Exchange>) -> Self {
        let connection = exchange.open(Some("alice"));
        let mut market = Self { exchange, connection, time: TIME, read: 0 };
        market.send("A", 1, LOGON, &["#open*", "35=A|34=1"]);
        market
    }

    /// Alice has sent order 2. Message 3 reports its expiry, which she did not ask for.
    fn with_unsolicited_report() -> Self {
        let mut market = Self::open();
        market.send("D", 2, &order("a", 1, 5, "1"), &["150=0"]);
        let operator = market.exchange.open(Some("operator"));
        market.exchange.execute(operator, &Command::Close).unwrap();
        market.expect(&["34=3|150=3"]);
        market
    }

    /// Replaces the connection by one that resets the sequences.
    #[track_caller]
    fn reset(&mut self, notices: &[&str]) {
        self.reconnect();
        let answers = [&["#close*", "#open*", "35=A|34=1"], notices].concat();
        self.send("A", 1, &format!("{LOGON}|141=Y"), &answers);
    }

    fn heartbeat_later(&mut self, number: u64) {
        self.exchange.advance(Duration::from_secs(10)).unwrap();
        self.send("0", number, "", &[]);
    }

    /// Returns the previous connection.
    fn reconnect(&mut self) -> SessionId {
        std::mem::replace(&mut self.connection, self.exchange.open(Some("alice")))
    }

    #[track_caller]
    pub(super) fn send(&mut self, kind: &str, number: u64, fields: &str, answers: &[&str]) {
        let input = input_at(self.time, kind, number, fields);
        self.exchange.execute(self.connection, &Command::Fix(input)).unwrap();
        self.expect(answers);
    }

    #[track_caller]
    pub(super) fn expect(&mut self, patterns: &[&str]) {
        let new = self.exchange.messages()[self.read..]
            .iter()
            .filter(|it| it.stream.as_str() == "@alice");
        let found: Vec<_> = new.map(|it| message_text(&it.bytes).unwrap()).collect();
        assert_eq!(found.len(), patterns.len(), "{found:#?}");
        for (message, pattern) in found.iter().zip(patterns) {
            assert_has(message, pattern);
        }
        self.read = self.exchange.messages().len();
    }
}

#[test]
fn orders_after_a_gap_wait_through_a_restart_and_apply_once() {
    let mut market = Market::open();
    market.send("D", 4, &order("b", 1, 5, "1"), &["35=2|7=2|16=0"]);
    market.send("2", 5, "7=1|16=0", &["#resend*"]);
    market.exchange.restart().unwrap();
    market.send("D", 2, &format!("{DUPLICATE}|{}", order("a", 1, 5, "1")), &["11=a|150=0"]);
    market.send("4", 3, "43=Y|123=Y|36=4", &["11=b|150=0"]);
    market.send("D", 4, &format!("{DUPLICATE}|{}", order("b", 1, 5, "1")), &[]);
    market.send("4", 0, "36=5", &["35=3|371=36|373=5"]);
    market.send("D", 6, "50=desk|11=c", &["35=3|57=desk|45=6|373=1"]);
    market.send("2", 7, "7=50|16=0", &["35=3|371=7"]);
    market.send("0", 7, "", &["35=5|58=MsgSeqNum too low*", "#close*", "11=a|150=4", "11=b|150=4"]);
}

#[test]
fn ignored_resend_request_is_repeated_and_the_queue_is_bounded() {
    let mut market = Market::open();
    market.send("0", 3, "", &["35=2|7=2"]);
    (4..200).for_each(|number| market.send("0", number, "", &[]));
    market.exchange.advance(Duration::from_secs(10)).unwrap();
    market.send("0", 200, "", &["35=2|7=2"]);
    market.send("0", 2, "", &[]);
    market.exchange.advance(Duration::from_secs(10)).unwrap();
    market.send("0", 201, "", &["35=2|7=131"]);
}

#[test]
fn only_a_valid_and_newer_logon_fences_the_connection() {
    let mut market = Market::open();
    market.send("D", 2, &order("a", 1, 5, "1"), &["150=0"]);
    let old = market.reconnect();
    market.send("A", 2, LOGON, &["#busy*"]);
    market.time = "20260101-00:00:00";
    market.send("A", 1, &format!("{LOGON}|141=Y"), &["#busy*"]);
    market.time = TIME;
    market.send("A", 3, LOGON, &["#close*", "#open*", "35=A|34=3", "11=a|150=4"]);
    let new = std::mem::replace(&mut market.connection, old);
    market.send("D", 4, &order("late", 1, 5, "1"), &[]);
    market.exchange.close(old, CloseReason::Silent);
    market.connection = new;
    market.send("1", 4, "112=x", &["35=0|112=x"]);
}

#[test]
fn next_expected_number_replaces_resend_requests() {
    let mut market = Market::open();
    market.send("5", 2, "", &["35=5|34=2", "#close*"]);
    market.send("A", 3, &format!("{LOGON}|789=4"), &["#open*", "35=5|58=NextExpected*", "#close*"]);
    let resend = format!("#resend {} 0 2 4", market.connection.0);
    market.send("A", 4, &format!("{LOGON}|789=2"), &["#open*", "35=A|34=4|789=3", &resend]);
    market.send("4", 3, "43=Y|123=Y|36=5", &[]);
    market.send("1", 5, "112=x", &["35=0|34=5"]);
}

#[test]
fn reset_that_discards_undelivered_reports_says_so() {
    let (mut market, reset) = (Market::open(), format!("{LOGON}|141=Y"));
    market.send("D", 2, &order("a", 1, 5, "1"), &["150=0"]);
    let dead = market.reconnect();
    market.exchange.close(dead, CloseReason::Silent);
    market.expect(&["#close*", "150=4"]);
    market.send("A", 1, &reset, &["#open*", "35=A|34=1|141=Y", "#lost*", "35=B|34=2"]);
    market.send("A", 1, &reset, &["35=A|34=1|141=Y"]);
}

#[test]
fn reset_announces_answers_that_may_not_have_been_transmitted() {
    for is_confirmed in [false, true] {
        let mut market = Market::open();
        market.send("D", 2, &format!("{}|59=3", order("a", 1, 5, "1")), &["150=0", "150=4"]);
        if is_confirmed {
            market.heartbeat_later(3);
        }
        market.reset(if is_confirmed { &[] } else { LOSS });
    }
}

#[test]
fn reset_announces_inbound_messages_that_never_arrived() {
    let mut market = Market::open();
    market.send("5", 5, "", &["35=5", "#close*"]);
    market.send("A", 1, &format!("{LOGON}|141=Y"), &["#open*", "35=A", "#lost*", "35=B"]);

    for is_filled in [false, true] {
        let mut market = Market::open();
        market.send("0", 3, "", &["35=2|7=2"]);
        if is_filled {
            market.send("0", 2, DUPLICATE, &[]);
        }
        market.reset(if is_filled { &[] } else { LOSS });
    }
}

#[test]
fn reset_announces_reports_in_transit_until_the_notice_has_arrived() {
    let mut market = Market::with_unsolicited_report();
    market.send("0", 3, "", &[]);
    market.exchange.advance(Duration::from_secs(20)).unwrap();
    market.exchange.restart().unwrap();
    market.reset(LOSS);
    market.reset(LOSS);
    market.heartbeat_later(2);
    market.reset(&[]);
}

#[test]
fn missed_reports_are_delivered_by_a_resend_and_not_by_a_logon() {
    for (range, notices) in [("7=1|16=3", LOSS), ("7=4|16=0", &[])] {
        let mut market = Market::open();
        market.send("D", 2, &order("a", 1, 5, "1"), &["150=0"]);
        market.send("5", 3, "", &["35=5", "#close*", "34=4|150=4"]);
        market.send("A", 4, LOGON, &["#open*", "35=A|34=5"]);
        market.send("2", 5, range, &["#resend*"]);
        market.heartbeat_later(6);
        market.reset(notices);
    }
}

#[test]
fn logout_and_next_expected_number_confirm_reports() {
    let mut market = Market::with_unsolicited_report();
    market.send("5", 3, "", &["35=5", "#close*"]);
    market.send("A", 1, &format!("{LOGON}|141=Y"), &["#open*", "35=A"]);

    let mut market = Market::with_unsolicited_report();
    market.reconnect();
    market.send("A", 3, &format!("{LOGON}|789=4"), &["#close*", "#open*", "35=A"]);
    market.reset(&[]);
}

#[test]
fn counterparty_cannot_confirm_a_report_that_no_gateway_has_transmitted() {
    let reset = format!("{LOGON}|141=Y");
    for (kind, fields) in [("5", ""), ("0", ""), ("A", reset.as_str())] {
        let mut market = Market::with_unsolicited_report();
        market.exchange.advance(Duration::from_secs(20)).unwrap();
        let first = (market.connection, kind, if kind == "A" { 1 } else { 3 }, fields);
        let second = (market.exchange.open(Some("alice")), "A", 1, reset.as_str());
        for (connection, kind, number, fields) in [first, second] {
            let input = input_at(TIME, kind, number, fields).without_transmission();
            market.exchange.execute(connection, &Command::Fix(input)).unwrap();
        }
        let last = market.exchange.messages().last().unwrap();
        assert_has(&message_text(&last.bytes).unwrap(), "35=B|148=Messages lost");
    }
}
