//! What protects a counterparty with an ordinary engine, under the rules of feature level 6.

use std::time::Duration;

use quorate::SessionId;
use quorate::fix::input::Request;
use quorate::fix::{Input, message_text};
use quorate::testing::Harness;

use super::super::market::ouch::Request as Ouch;
use super::super::market::{Command, Exchange};
use super::super::{EXCHANGE, enter};
use super::venue::{PATIENT, Venue};
use super::{DUPLICATE, LOGON, TIME, assert_has, input_at, order, value};

const RESET: &str = "98=0|108=0|141=Y";
const CANCEL_ALL: &str = "11=stop|530=7|60=20260102-03:04:05";

struct Market {
    exchange: Harness<Exchange>,
    connection: SessionId,
    seller: SessionId,
    cancels_orders: bool,
    read: usize,
}

impl Market {
    /// Alice has logged on, and her message 2 has entered a bid for 300 shares. Its report is message 2.
    fn with_bid(cancels_orders: bool) -> Self {
        let mut exchange = Harness::new(Exchange::default());
        let [operator, seller] = ["operator", "seller"].map(|name| exchange.open(Some(name)));
        exchange.execute(operator, &Command::List("ACME".into())).unwrap();
        exchange.execute(seller, &Command::Login).unwrap();
        let mut market = Self { exchange, connection: seller, seller, cancels_orders, read: 0 };
        market.log_on(1, LOGON, &["#open*", "35=A|34=1"]);
        market.send("D", 2, &order("a", 1, 300, "10"), &["34=2|150=0"]);
        market
    }

    /// Returns the new records of Alice's stream.
    fn take(&mut self) -> Vec<String> {
        let from = std::mem::replace(&mut self.read, self.exchange.messages().len());
        let own =
            self.exchange.messages()[from..].iter().filter(|it| it.stream.as_str() == "@alice");
        own.map(|it| message_text(&it.bytes).unwrap()).collect()
    }

    #[track_caller]
    fn expect(&mut self, patterns: &[&str]) -> Vec<String> {
        let found = self.take();
        assert_eq!(found.len(), patterns.len(), "expected {patterns:?}, got {found:#?}");
        found.iter().zip(patterns).for_each(|(record, pattern)| assert_has(record, pattern));
        found
    }

    fn submit(&mut self, mut input: Input) {
        if let Request::Start(_, terms, options) = &mut input.request {
            terms.policy.cancel_on_disconnect = self.cancels_orders;
            options.cluster_timeout_ms = Some(5000);
        }
        self.exchange.execute(self.connection, &Command::Fix(input)).unwrap();
    }

    #[track_caller]
    fn request(&mut self, request: Request, patterns: &[&str]) -> Vec<String> {
        self.submit(Input { request, transmitted: 0 });
        self.expect(patterns)
    }

    #[track_caller]
    fn send(&mut self, kind: &str, number: u64, fields: &str, patterns: &[&str]) -> Vec<String> {
        self.submit(input_at(TIME, kind, number, fields).at_level_6());
        self.expect(patterns)
    }

    #[track_caller]
    fn log_on(&mut self, number: u64, fields: &str, patterns: &[&str]) -> Vec<String> {
        self.connection = self.exchange.open(Some("alice"));
        self.send("A", number, fields, patterns)
    }

    #[track_caller]
    fn sell(&mut self, shares: u32, patterns: &[&str]) -> Vec<String> {
        let order = Ouch::read(&enter(&shares.to_string(), 'S', shares, 100_000)).unwrap();
        self.exchange.execute(self.seller, &Command::Ouch(order)).unwrap();
        self.expect(patterns)
    }

    fn wait(&mut self, ms: u64) {
        self.exchange.advance(Duration::from_millis(ms)).unwrap();
    }

    /// Repeats a Logon as a gateway does, and returns the first records that are not a `#retry`.
    fn insist(&mut self) -> Vec<String> {
        for _ in 0..20 {
            self.wait(250);
            self.submit(input_at(TIME, "A", 1, RESET).at_level_6());
            let found = self.take();
            if !found[0].starts_with("#retry") {
                return found;
            }
        }
        panic!("the probe does not end");
    }
}

fn echo(request: &str) -> String {
    format!("112={}", value(request, "112").unwrap())
}

#[test]
fn logout_is_confirmed_after_the_evidence_and_a_reset_then_brings_nothing() {
    let mut market = Market::with_bid(false);
    let asked = market.send("5", 3, "", &["#ending*", "35=1", "#wake*"]);
    market.sell(300, &["150=F"]);
    let asked = market.send("0", 4, &echo(&asked[1]), &["35=1"]);
    market.send("0", 5, &echo(&asked[0]), &["35=5", "#close*"]);
    market.log_on(1, RESET, &["#open*", "35=A"]);
}

#[test]
fn orders_are_canceled_before_a_logout_waits_and_it_waits_only_a_second() {
    let mut market = Market::with_bid(true);
    market.send("5", 3, "", &["#ending*", "150=4", "35=1", "#wake*"]);
    market.send("D", 4, &order("b", 1, 1, "10"), &["35=j"]);
    market.request(Request::CheckSchedule, &[]);
    market.wait(1000);
    market.request(Request::CheckSchedule, &["35=5", "#close*"]);
}

#[test]
fn reset_names_the_fill_that_may_have_arrived_and_delivers_the_one_that_has_not() {
    let mut market = Market::with_bid(false);
    market.send("0", 3, "369=2", &[]);
    let id = value(&market.sell(100, &["150=F"])[0], "17").unwrap().to_owned();
    market.request(Request::Disconnect, &["#close*"]);
    market.sell(40, &["32=40"]);
    let found =
        market.log_on(1, RESET, &["#open*", "35=A", "34=2|32=40", "#lost*", "35=B", "35=1"]);
    assert_eq!(value(&found[2], "97"), None);
    for notice in &found[3..5] {
        assert!(notice.contains(&format!("In doubt: ExecID {id}. ")), "{notice}");
    }
}

#[test]
fn second_logon_is_refused_if_the_first_connection_answers_and_replaces_it_otherwise() {
    let mut market = Market::with_bid(true);
    market.send("0", 3, "369=2", &[]);
    let first = market.connection;
    market.log_on(1, RESET, &["#retry*"]);
    let probe = market.insist();
    let second = std::mem::replace(&mut market.connection, first);
    market.send("0", 4, &echo(&probe[0]), &[]);
    market.connection = second;
    market.send("A", 1, RESET, &[&format!("#close {} *", second.0)]);

    market.log_on(1, RESET, &["#retry*"]);
    assert_has(&market.insist()[0], "35=1");
    // One stall does not use up the time for the answer.
    market.wait(4000);
    market.send("A", 1, RESET, &["#retry*"]);
    let found = market.insist();
    let expected = [&format!("#close {} *", first.0), "#open*", "35=A|34=1", "150=4"];
    found.iter().zip(expected).for_each(|(record, pattern)| assert_has(record, pattern));
    assert_eq!(found.len(), expected.len());
}

#[test]
fn outage_cancels_orders_before_any_command_and_a_short_failover_does_not() {
    let mut market = Market::with_bid(true);
    for _ in 0..3 {
        market.wait(4900);
        market.exchange.start_term(false);
        market.request(Request::CheckSchedule, &[]);
    }
    for patterns in [&[][..], &["#close*", "150=4"]] {
        market.wait(3000);
        market.exchange.start_term(false);
        market.expect(patterns);
    }
    market.sell(300, &[]);

    // A leader that has only stalled starts no term.
    let mut market = Market::with_bid(true);
    market.wait(5000);
    market.log_on(3, LOGON, &["#close*", "150=4", "#open*", "35=A"]);
}

#[test]
fn resent_flood_is_rejected_and_the_cancel_in_it_is_applied() {
    let mut market = Market::with_bid(false);
    market.request(Request::Flood, &["35=5", "#close*"]);
    market.log_on(5, LOGON, &["#open*", "35=A", "35=2|7=3"]);
    let resent = format!("{DUPLICATE}|{}", order("b", 1, 1, "10"));
    market.send("D", 3, &resent, &["35=j|379=b|58=Throttle limit exceeded"]);
    market.send("q", 4, &format!("{DUPLICATE}|{CANCEL_ALL}"), &["35=r", "11=a|150=4"]);
    market.send("D", 6, &order("c", 1, 1, "10"), &["150=0"]);
}

#[test]
fn session_continues_after_a_recovery_and_its_resent_orders_are_rejected() {
    let mut market = Market::with_bid(false);
    market.exchange.start_term(true);
    market.expect(&["#close*"]);
    market.sell(100, &["34=3|150=F"]);
    let found = market.log_on(4, LOGON, &["#open*", "35=A|34=4", "35=2", "#lost*", "35=B", "35=1"]);
    let resent = format!("{DUPLICATE}|{}", order("b", 1, 1, "10"));
    market.send("D", 3, &resent, &["35=j|379=b"]);
    // She has not requested the fill, because she has seen a lost message with its number.
    market.send("0", 5, &echo(&found[5]), &["150=F|32=100"]);
}

#[test]
fn session_needs_a_reset_once_its_numbers_have_shown_a_loss() {
    let refusal = ["#open*", "#lost*", "35=5", "#close*"];
    for states_number in [true, false] {
        let mut market = Market::with_bid(false);
        market.send("0", 3, "369=2", &[]);
        market.exchange.start_term(true);
        market.take();
        if states_number {
            market.log_on(4, &format!("{LOGON}|789=4"), &refusal);
        } else {
            market.log_on(4, LOGON, &["#open*", "35=A", "#lost*", "35=B", "35=1"]);
            market.send("5", 5, "58=MsgSeqNum too low, expecting 4 but received 3", &refusal[1..]);
        }
        market.log_on(6, &format!("{LOGON}|789=4"), &refusal);
        market.connection = market.exchange.open(Some("alice"));
        market.submit(input_at(TIME, "A", 1, RESET).at_level_6());
        assert_has(&market.take()[1], "35=A|34=1");
    }
}

#[test]
fn trade_id_of_a_lost_entry_is_not_used_again() {
    let trade = |recoveries: u64| {
        let mut market = Market::with_bid(false);
        for _ in 0..recoveries {
            market.wait(1);
            market.exchange.start_term(true);
        }
        market.take();
        value(&market.sell(100, &["150=F"])[0], "527").unwrap().parse::<u64>().unwrap()
    };
    assert!(trade(0) == 1 && trade(1) > 1 && trade(2) > trade(1));
}

#[test]
fn gateway_closes_a_second_connection_without_a_message_while_the_first_answers() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "cancel_on_disconnect = true");
    let mut first = gateway.log_on("ALICE", 1, LOGON);
    first.send("D", &order("a", 1, 5, "1"));
    first.expect(&["35=A", "150=0"]);
    let second = gateway.log_on("ALICE", 1, RESET);
    let probe = first.receive().unwrap();
    first.send("0", &echo(&probe));
    second.expect_end(&[]);
    venue.wait_for_event("Q-1542", "which is alive");
    first.send("H", "11=a|55=ACME|54=1");
    first.expect(&["150=I|39=0"]);
}

#[test]
fn second_connection_that_hangs_up_leaves_a_silent_first_one_alone() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "cancel_on_disconnect = true");
    let mut first = gateway.log_on("ALICE", 1, LOGON);
    first.send("D", &order("a", 1, 5, "1"));
    first.expect(&["35=A", "150=0"]);
    let second = gateway.log_on("ALICE", 1, RESET);
    second.stream.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
    second.expect_end(&[]);
    venue.wait_for_event("Q-1542", "hung up while another connection had the session");
    first.send("H", "11=a|55=ACME|54=1");
    first.expect_report("150=I|39=0");
}

#[test]
fn mass_cancel_behind_a_flood_of_orders_and_cancels_is_applied_before_the_logout() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, "throttle_rate = 1");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.expect(&["35=A"]);
    let mut flood = String::new();
    for id in 0..110 {
        flood += &alice.message("F", &format!("11=c{id}|41=none|55=ACME|54=1|60={TIME}|38=5"));
    }
    flood.extend((0..120).map(|id| alice.message("D", &order(&id.to_string(), 1, 5, "1"))));
    flood += &alice.message("q", CANCEL_ALL);
    alice.write(&flood);
    while value(&alice.receive().unwrap(), "35") != Some("r") {}
    assert_eq!(EXCHANGE.ok(&venue.group, 0, &["query"], "\"ACME\"\n").trim(), "[]");
}

#[test]
fn orders_survive_a_quiet_market_and_are_gone_when_the_cluster_returns_from_an_outage() {
    let mut venue = Venue::open(1, &[]);
    let gateway = venue.gateway("cluster_timeout_s = 4", "cancel_on_disconnect = true");
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    alice.expect(&["35=A", "150=0"]);
    std::thread::sleep(Duration::from_millis(4500));
    alice.send("H", "11=a|55=ACME|54=1");
    alice.expect(&["150=I|39=0"]);

    venue.group.kill(0);
    alice.expect_end(&[]);
    // The gateway must not be the one that reports the disconnection.
    drop(gateway);
    venue.start_node(0);
    venue.group.settle();
    assert_eq!(EXCHANGE.ok(&venue.group, 0, &["query"], "\"ACME\"\n").trim(), "[]");
}
