//! The rules for operators' commands, in a harness.

use std::time::Duration;

use quorate::SessionId;
use quorate::fix::{self, BusinessReject, message_text, tag};
use quorate::service::fix_acceptor::{Action, Ending, Operation, Row, Ticket, Who};
use quorate::service::{IdentityName, Rejection};
use quorate::testing::Harness;
use quorate::typed::prelude::*;

use super::{LOGON, TIME, assert_has, input_at, order};

/// Declares a service that acknowledges each order, with further methods of `fix::Application`.
macro_rules! service {
    ($name:ident { $($method:item)* }) => {
        state! {
            struct $name {
                sessions: fix::Sessions,
                orders: Cell<u64>,
            }
        }

        impl Machine for $name {
            const NAME: &'static str = "desk";
            type Command = fix::Input;
            type Reply = ();
            type Error = ();
            type Query = ();
            type Answer = ();
            type Event = ();

            fn apply(&mut self, cx: &mut Cx<'_, Self>, input: fix::Input) -> Result<(), ()> {
                fix::apply(self, cx, &input);
                Ok(())
            }

            fn query(&self, (): ()) {}
        }

        impl fix::Application for $name {
            fn command(input: fix::Input) -> fix::Input {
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
                self.orders.update(|count| *count += 1);
                let mut report = fix::Outgoing::new("8");
                self.sessions.send(cx, from, report.field(tag::CL_ORD_ID, order.get(tag::CL_ORD_ID)));
                Ok(())
            }

            $($method)*
        }
    };
}

service!(NeverCancels {});
service!(Cancels {
    fn cancel_orders(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName) {
        self.orders.set(0);
        self.sessions.send(cx, party, fix::Outgoing::new("8").field(tag::EXEC_TYPE, '4'));
    }
});
service!(CancelsTooMuch {
    fn cancel_orders(&mut self, cx: &mut Cx<'_, Self>, party: IdentityName) {
        self.orders.set(0);
        let text = "x".repeat(30_000);
        for _ in 0..150 {
            self.sessions.send_transient(cx, party, fix::Outgoing::new("8").field(tag::TEXT, &text));
        }
    }
});

fn alice() -> IdentityName {
    "alice".parse().unwrap()
}

struct Desk<S> {
    harness: Harness<S>,
    connection: SessionId,
    read: usize,
}

impl<S: fix::Application<Command = fix::Input> + Clone + Default> Desk<S> {
    fn new() -> Self {
        let mut harness = Harness::new(S::default());
        let connection = harness.open(Some("alice"));
        Self { harness, connection, read: 0 }
    }

    /// Alice has logged on, and has the reports 2 and 3 for her orders 2 and 3.
    fn trading() -> Self {
        let mut desk = Self::new();
        desk.log_on(1, &["35=A|34=1"]);
        desk.send("D", 2, &order("a", 1, 5, "1"), &["34=2|11=a"]);
        desk.send("D", 3, &order("b", 1, 5, "1"), &["34=3|11=b"]);
        desk
    }

    #[track_caller]
    fn log_on(&mut self, number: u64, answers: &[&str]) {
        self.connection = self.harness.open(Some("alice"));
        self.send("A", number, LOGON, &[&["#open*"], answers].concat());
    }

    #[track_caller]
    fn send(&mut self, kind: &str, number: u64, fields: &str, answers: &[&str]) {
        let input = input_at(TIME, kind, number, fields).at_level_5();
        assert!(self.harness.execute(self.connection, &input).is_ok());
        self.expect(answers);
    }

    /// The operation that an operator would send now.
    fn draft(&mut self, action: Action) -> Operation {
        let row = self.harness.fix_session(alice());
        let (revision, next_inbound) = row.map_or((0, 1), |row| (row.revision, row.next_inbound));
        let ticket = Ticket { id: 100 + revision, revision, next_inbound };
        Operation { party: alice(), action, ticket, by: Who::new(b"ann") }
    }

    #[track_caller]
    fn operate(&mut self, action: Action, ending: Ending, records: &[&str]) -> Row {
        let operation = self.draft(action);
        let row = self.harness.operate_fix_session(&operation).unwrap();
        assert_eq!(row.last, (operation.ticket.id, ending));
        self.expect(records);
        row
    }

    /// Leaves out each TestRequest, which only asks for confirmation.
    #[track_caller]
    fn expect(&mut self, patterns: &[&str]) {
        let new = self.harness.messages()[self.read..].iter();
        let mut found: Vec<_> = new.map(|it| message_text(&it.bytes).unwrap()).collect();
        found.retain(|text| !text.starts_with("35=1|"));
        assert_eq!(found.len(), patterns.len(), "{found:#?}");
        found.iter().zip(patterns).for_each(|(text, pattern)| assert_has(text, pattern));
        self.read = self.harness.messages().len();
    }
}

const SUSPENDED: &str = "35=5|58=The session is suspended*";
/// The refusal of a Logon while reports wait. It uses no sequence number.
const TURNED_AWAY: &str = "35=B|34=0|58=The session is suspended*";

#[test]
fn suspension_rejects_orders_in_flight_and_refuses_logons_until_it_is_resumed() {
    let mut desk = Desk::<NeverCancels>::trading();
    let row = desk.operate(Action::Suspend, Ending::Done, &[SUSPENDED, "#ending*"]);
    assert_eq!((row.suspension.unwrap().1.to_string(), row.backlog), ("ann".to_owned(), 2));
    desk.send("D", 4, &order("c", 1, 5, "1"), &["35=j|379=c|380=6"]);
    desk.send("5", 5, "", &["#close*"]);
    desk.harness.restart().unwrap();
    desk.log_on(6, &[TURNED_AWAY, "#close*"]);
    // The Logon of a gateway of release 0.1.2.
    let old = desk.harness.open(Some("alice"));
    desk.harness.execute(old, &input_at(TIME, "A", 6, LOGON)).unwrap();
    desk.expect(&["#open*", TURNED_AWAY, "#close*"]);
    assert_eq!(*desk.harness.state().orders.get(), 2);
    desk.operate(Action::Resume, Ending::Done, &[]);
    desk.log_on(6, &["35=A"]);
}

#[test]
fn order_that_an_engine_kept_during_a_suspension_is_rejected() {
    const STALE: &str = "35=j|380=6|58=The message was first sent before the suspension ended";
    // The harness starts in 2030, and the suspension lasts for its first hour.
    let resent = |time| format!("43=Y|122={time}|{}", order("c", 1, 5, "1"));
    let send = |desk: &mut Desk<NeverCancels>, kind, number, fields: &str, answer| {
        let input = input_at("20300101-02:00:00", kind, number, fields);
        desk.harness.execute(desk.connection, &input).unwrap();
        desk.expect(&[answer]);
    };
    // A lower inbound number asks for the orders from before the suspension.
    for (inbound, earlier_order) in [(5, STALE), (2, "35=8")] {
        let mut desk = Desk::<NeverCancels>::trading();
        desk.operate(Action::Suspend, Ending::Done, &[SUSPENDED, "#ending*"]);
        desk.send("5", 4, "", &["#close*"]);
        desk.operate(Action::SetNumbers { inbound, outbound: 0 }, Ending::Done, &[]);
        desk.harness.advance(Duration::from_secs(3600)).unwrap();
        desk.operate(Action::Resume, Ending::Done, &[]);
        desk.log_on(9, &["35=A", "35=2"]);
        let cancel = format!("43=Y|122=20300101-00:30:00|11=d|41=a|55=ACME|54=1|60={TIME}");
        send(&mut desk, "D", inbound, &resent("20291231-23:59:59"), earlier_order);
        send(&mut desk, "D", inbound + 1, &resent("20300101-00:30:00"), STALE);
        send(&mut desk, "F", inbound + 2, &cancel, "35=8");
        send(&mut desk, "D", inbound + 3, &resent("20300101-01:00:01"), "35=8");
    }
}

#[test]
fn identity_can_be_suspended_before_its_first_logon() {
    let mut desk = Desk::<NeverCancels>::new();
    desk.operate(Action::LogOut, Ending::NotLoggedOn, &[]);
    desk.operate(Action::Suspend, Ending::Done, &[]);
    desk.log_on(1, &[SUSPENDED, "#close*"]);
}

#[test]
fn repeated_or_delayed_operation_has_no_effect() {
    let mut desk = Desk::<Cancels>::trading();
    let (cancel, resume) = (desk.draft(Action::Cancel), desk.draft(Action::Resume));
    desk.harness.operate_fix_session(&cancel);
    desk.harness.operate_fix_session(&cancel);
    desk.expect(&["150=4"]);
    let suspended = desk.operate(Action::Suspend, Ending::Done, &[SUSPENDED, "#ending*"]);
    assert_eq!(desk.harness.operate_fix_session(&resume), Some(suspended));

    let late = desk.draft(Action::SetNumbers { inbound: 2, outbound: 0 });
    desk.send("5", 4, "", &["#close*", "150=4"]);
    let row = desk.harness.operate_fix_session(&late).unwrap();
    assert_eq!((row.last.1, row.next_inbound), (Ending::NumbersMoved, 5));
}

#[test]
fn kill_cancels_and_suspends_in_one_entry() {
    let mut desk = Desk::<Cancels>::trading();
    desk.operate(Action::Kill, Ending::Done, &["150=4", SUSPENDED, "#ending*"]);
    desk.send("D", 4, &order("c", 1, 5, "1"), &["35=j|379=c"]);
    assert_eq!(*desk.harness.state().orders.get(), 0);
}

#[test]
fn kill_that_cannot_cancel_says_so_and_still_suspends() {
    let mut desk = Desk::<NeverCancels>::trading();
    desk.operate(Action::Cancel, Ending::CannotCancel, &[]);
    let row = desk.operate(Action::Kill, Ending::CannotCancel, &[SUSPENDED, "#ending*"]);
    assert!(row.suspension.is_some());

    let mut desk = Desk::<CancelsTooMuch>::trading();
    let failed = Ending::Failed(Rejection::OUTPUT_FULL.0);
    let row = desk.operate(Action::Kill, failed, &["35=5|34=4", "#close*"]);
    assert!(row.suspension.is_some() && !row.is_logged_on);
    assert_eq!(*desk.harness.state().orders.get(), 2);
}

#[test]
fn numbers_can_be_set_before_the_first_logon() {
    let mut desk = Desk::<NeverCancels>::new();
    desk.operate(Action::SetNumbers { inbound: 70, outbound: 80 }, Ending::Done, &["#close 0*"]);
    desk.log_on(70, &["35=A|34=80"]);
    desk.send("2", 71, "7=1|16=0", &["35=4|34=1|36=80", "#resend*"]);
}

#[test]
fn engine_that_misses_a_lower_outbound_number_gets_its_reports_at_each_logon() {
    let mut desk = Desk::<NeverCancels>::trading();
    desk.send("5", 4, "", &["35=5", "#close*"]);
    desk.operate(Action::SetNumbers { inbound: 0, outbound: 1 }, Ending::Done, &[]);
    desk.log_on(5, &["35=A|34=1", "97=Y|11=a", "97=Y|11=b"]);
    desk.send("5", 6, "58=MsgSeqNum too low", &["35=5", "#close*"]);
    desk.log_on(7, &["35=A|34=5", "97=Y|11=a", "97=Y|11=b"]);
}

#[test]
fn new_outbound_number_carries_unconfirmed_reports_and_resends_only_later_messages() {
    for next in [2, 3, 900] {
        let mut desk = Desk::<NeverCancels>::trading();
        let numbers = Action::SetNumbers { inbound: 50, outbound: next };
        desk.operate(numbers, Ending::LoggedOn, &[]);
        desk.send("5", 4, "", &["35=5", "#close*"]);
        let row = desk.operate(numbers, Ending::Done, &[]);
        assert_eq!((row.next_inbound, row.next_outbound, row.backlog), (50, next, 2));
        let marker = desk.harness.messages().last().unwrap().number;
        let [logon, a, b] = [(0, "35=A"), (1, "97=Y|11=a"), (2, "97=Y|11=b")]
            .map(|(step, fields)| format!("34={}|{fields}", next + step));
        desk.log_on(50, &[&logon, &a, &b]);
        let fill = format!("35=4|34=1|43=Y|36={next}|123=Y");
        desk.send("2", 51, "7=1|16=0", &[&fill, "#resend*"]);

        // The gateway starts to read after the change, and not later than at the first new message.
        let resend = message_text(&desk.harness.messages().last().unwrap().bytes).unwrap();
        let words: Vec<u64> = resend.split(' ').skip(2).map(|it| it.parse().unwrap()).collect();
        let start = words[0] + words[1] - words.get(3).unwrap_or(&0);
        assert_eq!((words[1], start), (next, marker + 1), "{resend}");

        // A reset ends the change.
        desk.send("A", 1, &format!("{LOGON}|141=Y"), &["35=A|34=1", "11=a", "11=b"]);
        desk.send("2", 2, "7=1|16=0", &["#resend*"]);
    }
}
