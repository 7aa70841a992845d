//! Evidence of delivery, resets and the Logout protocol, under the rules of feature level 5.

use std::time::Duration;

use quorate::fix::{self, BusinessReject, Input, Outgoing, message_text, tag};
use quorate::service::IdentityName;
use quorate::testing::Harness;
use quorate::typed::prelude::*;

use super::venue::{PATIENT, REPEATS, Venue};
use super::{DUPLICATE, LOGON, TIME, assert_has, input_at, order, value};
use crate::group::send_signal;

const RESET: &str = "98=0|108=0|141=Y";
/// The variant of a gateway's request for a Logout, in the log's encoding.
const LOGOUT: u8 = 6;

state! {
    /// Answers an order with `OrderQty` reports, whose ids count from 1.
    struct Desk {
        sessions: fix::Sessions,
        reports: Cell<u64>,
    }
}

impl Machine for Desk {
    const NAME: &'static str = "desk";
    type Command = Input;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = ();
    type Event = ();

    fn apply(&mut self, cx: &mut Cx<'_, Self>, input: Input) -> Result<(), ()> {
        fix::apply(self, cx, &input);
        Ok(())
    }

    fn query(&self, (): ()) {}
}

impl fix::Application for Desk {
    fn command(input: Input) -> Input {
        input
    }

    fn sessions(&mut self) -> &mut fix::Sessions {
        &mut self.sessions
    }

    fn message(
        &mut self,
        cx: &mut Cx<'_, Self>,
        from: IdentityName,
        order: fix::Message<'_>,
    ) -> Result<(), BusinessReject> {
        let id = order.get(tag::CL_ORD_ID);
        if id == Some(b"bad") {
            return Err(BusinessReject::UNSUPPORTED);
        }
        for _ in 0..order.number(tag::ORDER_QTY).unwrap() {
            self.reports.update(|count| *count += 1);
            let mut report = Outgoing::new("8");
            report.field(tag::EXEC_ID, *self.reports.get()).field(tag::CL_ORD_ID, id);
            self.sessions.send(cx, from, &report);
        }
        Ok(())
    }
}

struct Alice {
    desk: Harness<Desk>,
    connection: SessionId,
    read: usize,
}

impl Alice {
    /// She has logged on with message 1, and her message 2 has caused report 1.
    fn with_report() -> Self {
        let mut desk = Harness::new(Desk::default());
        let mut alice = Self { connection: desk.open(Some("alice")), desk, read: 0 };
        alice.send("A", 1, LOGON, &["#open*", "35=A|34=1"]);
        alice.send("D", 2, &order("a", 1, 1, "1"), &["34=2|17=1"]);
        alice
    }

    fn answers(&mut self, input: &Input) -> Vec<String> {
        self.desk.execute(self.connection, input).unwrap();
        self.take()
    }

    fn take(&mut self) -> Vec<String> {
        let from = std::mem::replace(&mut self.read, self.desk.messages().len());
        self.desk.messages()[from..].iter().map(|it| message_text(&it.bytes).unwrap()).collect()
    }

    #[track_caller]
    fn send(&mut self, kind: &str, number: u64, fields: &str, patterns: &[&str]) -> Vec<String> {
        let found = self.answers(&input_at(TIME, kind, number, fields).at_level_5());
        assert_all(&found, patterns);
        found
    }

    /// Has the venue log her out. Returns the echo of the TestRequest before the Logout.
    fn be_logged_out(&mut self) -> String {
        self.desk.execute_raw(self.connection, &[LOGOUT, 1, b'x', 0]).unwrap();
        let found = self.take();
        assert_all(&found, &["35=1", "35=5|58=x", "#ending*"]);
        echo(&found[0])
    }

    /// Logs on again with a reset, and expects these messages after the answer.
    #[track_caller]
    fn reset(&mut self, patterns: &[&str]) -> Vec<String> {
        self.send("A", 1, RESET, &[&["#open*", "35=A|34=1"], patterns].concat())
    }
}

#[track_caller]
fn assert_all(found: &[String], patterns: &[&str]) {
    assert_eq!(found.len(), patterns.len(), "{found:#?}");
    found.iter().zip(patterns).for_each(|(message, pattern)| assert_has(message, pattern));
}

fn echo(request: &str) -> String {
    format!("112={}", value(request, "112").unwrap())
}

#[test]
fn logout_of_the_counterparty_confirms_nothing_so_its_reports_are_carried() {
    let mut alice = Alice::with_report();
    alice.send("D", 3, &order("bad", 1, 1, "1"), &["35=j|45=3"]);
    for number in [4, 2] {
        alice.send("5", number, "", &["35=5", "#close*"]);
        alice.desk.restart().unwrap();
        let found = alice.reset(&["34=2|97=Y|17=1", "35=j|34=3|97=Y|379=bad"]);
        assert_eq!((found[2].matches("|97=").count(), value(&found[3], "45")), (1, None));
    }
}

#[test]
fn echo_of_a_test_request_confirms_only_the_reports_before_it() {
    let mut alice = Alice::with_report();
    let echo = alice.be_logged_out();
    alice.send("D", 3, &order("late", 1, 1, "1"), &["17=2"]);
    alice.send("0", 4, &echo, &[]);
    alice.send("5", 5, "", &["#close*"]);
    alice.reset(&["34=2|97=Y|17=2"]);
}

#[test]
fn echo_after_a_resend_request_confirms_nothing() {
    let mut alice = Alice::with_report();
    let echo = alice.be_logged_out();
    alice.send("2", 3, "7=2|16=0", &["#resend*"]);
    alice.send("0", 4, &echo, &[]);
    alice.send("5", 5, "", &["#close*"]);
    alice.reset(&["34=2|97=Y|17=1"]);
}

#[test]
fn report_that_an_engine_skips_because_of_a_logout_is_sent_again() {
    let mut alice = Alice::with_report();
    alice.be_logged_out();
    alice.send("2", 3, "7=2|16=0", &["#resend*"]);
    alice.send("5", 4, "", &["#close*"]);
    alice.send("A", 5, LOGON, &["#open*", "35=A|34=5"]);
    alice.send("2", 6, "7=3|16=0", &["#resend*"]);
    alice.send("0", 7, "369=5", &["34=6|97=Y|17=1"]);
    alice.send("5", 8, "369=6", &["35=5", "#close*"]);
    alice.reset(&[]);
}

#[test]
fn report_is_sent_again_if_the_answer_to_a_logout_may_have_taken_its_place() {
    // The report is message 2, and the answer is message 3.
    for (expected, repeated) in [(2, &[][..]), (3, &["97=Y|17=1"][..]), (4, &[][..])] {
        let mut alice = Alice::with_report();
        alice.send("5", 3, "", &["35=5|34=3", "#close*"]);
        alice.send("A", 4, LOGON, &["#open*", "35=A|34=4"]);
        alice.send("2", 5, &format!("7={expected}|16=0"), &["#resend*"]);
        alice.send("0", 6, "369=4", repeated);
    }
}

#[test]
fn report_of_an_earlier_connection_is_sent_again_if_a_logout_may_have_taken_its_place() {
    let interruptions: [fn(&mut Alice); 3] = [
        |alice| drop(alice.send("A", 4, "98=0|108=9999", &["#open*", "35=5", "#close*"])),
        |alice| {
            alice.send("A", 4, LOGON, &["#open*", "35=A"]);
            alice.send("0", 1, "", &["35=5", "#close*"]);
        },
        |alice| {
            alice.send("A", 4, LOGON, &["#open*", "35=A"]);
            alice.be_logged_out();
            alice.send("5", 5, "", &["#close*"]);
        },
    ];
    for interrupt in interruptions {
        for (first, repeated) in [(3, &["97=Y|17=1"][..]), (2, &[][..])] {
            let mut alice = Alice::with_report();
            alice.send("5", 3, "", &["35=5", "#close*"]);
            interrupt(&mut alice);
            let next = alice.desk.state().sessions.next_inbound("alice".parse().unwrap());
            alice.send("A", next, LOGON, &["#open*", "35=A"]);
            alice.send("2", next + 1, &format!("7={first}|16=0"), &["#resend*"]);
            alice.send("0", next + 2, "369=4", repeated);
        }
    }
}

#[test]
fn stated_numbers_confirm_reports() {
    let mut alice = Alice::with_report();
    alice.send("5", 3, "369=2", &["35=5", "#close*"]);
    alice.reset(&[]);

    let mut alice = Alice::with_report();
    alice.send("5", 3, "", &["35=5", "#close*"]);
    alice.send("A", 4, &format!("{LOGON}|789=4"), &["#open*", "35=A"]);
    alice.send("A", 1, RESET, &["35=A|34=1"]);
}

#[test]
fn number_in_the_answer_to_a_logout_confirms_nothing() {
    let mut alice = Alice::with_report();
    alice.be_logged_out();
    alice.send("5", 3, "369=4", &["#close*"]);
    alice.reset(&["34=2|97=Y|17=1"]);
}

#[test]
fn logout_after_a_gap_is_confirmed_when_the_gap_is_filled() {
    let mut alice = Alice::with_report();
    alice.send("5", 4, "", &["#ending*", "35=2|7=3"]);
    let resent = format!("{DUPLICATE}|{}", order("b", 1, 1, "1"));
    alice.send("D", 3, &resent, &["17=2", "35=5", "#close*"]);
    alice.send("A", 5, LOGON, &["#open*", "35=A"]);
}

#[test]
fn reset_names_the_inbound_messages_that_were_not_processed() {
    let mut alice = Alice::with_report();
    alice.send("0", 3, "369=2", &[]);
    alice.send("D", 6, &order("b", 1, 1, "1"), &["35=2|7=4"]);
    let news = "35=B|58=Inbound messages 4 to 6 were not processed*";
    alice.send("A", 1, RESET, &["35=A", "#lost*", news, "35=1"]);
}

#[test]
fn no_message_is_handled_after_the_deadline_of_a_logout() {
    let mut alice = Alice::with_report();
    alice.be_logged_out();
    alice.desk.advance(Duration::from_secs(15)).unwrap();
    alice.send("D", 3, &order("late", 1, 1, "1"), &["#close*"]);
}

#[test]
fn reports_beyond_the_limit_are_named_to_both_sides_until_the_notice_is_confirmed() {
    let mut alice = Alice::with_report();
    let found = alice.answers(&input_at(TIME, "D", 3, &order("b", 1, 4098, "1")));
    assert_eq!(found.iter().filter(|it| it.starts_with("35=1|")).count(), 2);
    let mut last = String::new();
    for _ in 0..2 {
        let mut found = alice.answers(&input_at(TIME, "A", 1, RESET));
        last = found.pop().unwrap();
        for notice in [&found[1], found.last().unwrap()] {
            assert!(notice.contains("Outbound messages 2 to 4 "), "{notice}");
            assert!(notice.contains("first has ExecID 1. The last has ExecID 3."), "{notice}");
        }
        assert_all(&found[..3], &["35=A", "#lost*", "34=2|97=Y|17=4"]);
        assert_eq!(found.iter().filter(|it| it.starts_with("35=8|")).count(), 4096);
    }
    alice.send("0", 2, &echo(&last), &[]);
    alice.send("A", 1, RESET, &["35=A"]);
}

#[test]
fn confirmation_is_requested_before_large_reports_exceed_the_limit() {
    let mut alice = Alice::with_report();
    let large = order(&"x".repeat(1000), 1, 1500, "1");
    let found = alice.answers(&input_at(TIME, "D", 3, &large));
    let request = found.iter().rfind(|it| it.starts_with("35=1|")).unwrap();
    alice.send("0", 4, &echo(request), &[]);
    let found = alice.answers(&input_at(TIME, "A", 1, RESET));
    assert!(found[1].starts_with("35=8|"), "{}", found[1]);
}

#[test]
fn change_between_gateways_of_two_releases_hides_no_loss() {
    let mut alice = Alice::with_report();
    alice.send("5", 3, "", &["35=5", "#close*"]);
    let found = alice.answers(&input_at(TIME, "A", 1, RESET));
    assert_all(&found, &["#open*", "35=A", "#lost*", "35=B"]);
    alice.send("D", 2, &order("b", 1, 1, "1"), &["34=3|17=2"]);
    alice.connection = alice.desk.open(Some("alice"));
    let news = "35=B|58=Outbound messages 1 to 3 *";
    alice.send("A", 1, RESET, &["#close*", "#open*", "35=A", "#lost*", news, "35=1"]);
}

#[test]
fn gateway_carries_an_unread_fill_and_handles_an_order_that_crosses_its_logout() {
    let venue = Venue::open(1, &[]);
    let gateway = venue.gateway(PATIENT, REPEATS);
    let mut alice = gateway.log_on("ALICE", 1, LOGON);
    alice.send("D", &order("a", 1, 5, "1"));
    alice.send("5", "");
    alice.expect_end(&["35=A", "150=0", "35=1", "35=5"]);

    let mut alice = gateway.log_on("ALICE", 1, RESET);
    alice.expect(&["35=A|34=1", "34=2|97=Y|11=a|150=0"]);
    send_signal(gateway.process.0.id(), "TERM");
    let request = alice.receive().unwrap();
    alice.expect(&["35=5|58=The gateway is stopping"]);
    let rest = [
        alice.message("0", &echo(&request)),
        alice.message("D", &order("b", 1, 5, "1")),
        alice.message("5", ""),
    ];
    alice.write(&rest.concat());
    alice.expect_end(&["11=b|150=0"]);

    let gateway = venue.gateway(PATIENT, REPEATS);
    let mut alice = gateway.log_on("ALICE", 1, RESET);
    alice.send("1", "112=x");
    alice.expect(&["35=A|34=1", "34=2|97=Y|11=b|150=0", "35=0|112=x"]);
    assert!(!venue.events().contains("Q-1543"));
}
