//! Declared cancel types, the service's count, lost entries, and cancels in the queue.

use super::{Command, Line, level_7, venue};
use crate::fix::input::Request;
use crate::fix::record::Stored;
use crate::fix::terms::{LineTerms, VenueTerms};
use crate::service::fix_acceptor::{Action, Ending, OpenCancels};

const BATCH: &str = "35=U4|11=x|41=a|11=y|41=b";

fn line(rate: Option<u32>, cancel_types: &[&str]) -> Line {
    let mut line = level_7::line(LineTerms { rate, ..LineTerms::default() });
    line.reconnect_with(cancel_types);
    line
}

impl Line {
    pub(super) fn reconnect_with(&mut self, cancel_types: &[&str]) {
        let cancel_types = cancel_types.iter().map(|&it| it.to_owned()).collect();
        self.level_8 = Some(VenueTerms { cancel_types });
        self.request(Request::Disconnect);
        self.redial();
        self.receive_next("35=A");
    }

    pub(super) fn receive_next(&mut self, text: &str) -> String {
        let number = self.cluster.state().sessions.next_inbound(venue());
        self.receive(&format!("{text}|34={number}"))
    }

    pub(super) fn confirm_all(&mut self) {
        let request = self.request(Request::Confirm);
        let id = request.split_once("112=").unwrap().1.split('|').next().unwrap();
        self.receive_next(&format!("35=0|112={id}"));
    }

    pub(super) fn tell(&mut self, command: &Command) {
        assert!(self.cluster.execute(self.gateway, command).is_ok());
    }

    pub(super) fn has_succeeded(&mut self) -> bool {
        self.cluster.fix_session(venue()).unwrap().last.1 == Ending::Done
    }

    pub(super) fn has_sent_logout(&self) -> bool {
        let mut sent = self.cluster.messages().iter().filter_map(|it| Stored::read(&it.bytes));
        sent.next_back().is_some_and(|it| it.kind == b"5")
    }

    pub(super) fn shown(&self) -> OpenCancels {
        self.cluster.state().sessions.initiator.open_cancels(venue()).unwrap()
    }

    fn returned(&self) -> &str {
        self.cluster.state().returned.get()
    }

    pub(super) fn end_both_orders(&mut self) {
        self.receive_next("35=8|11=x|41=a|39=4");
        self.receive_next("35=8|11=y|41=b|39=4");
    }

    fn drain_queue(&mut self) {
        for _ in 0..12 {
            self.wait(1050);
        }
    }
}

#[test]
fn batch_cancel_passes_a_suspension_and_ends_by_the_services_count() {
    let mut line = line(None, &["U4"]);
    line.tell(&Command::CancelWith(BATCH.into()));
    line.tell(&Command::Count(2));
    line.operate(Action::Kill);
    assert_eq!((line.ids(), line.shown().count), ("x".into(), 2));
    assert!(line.wait(1000).contains("#wake"), "the service is asked again");
    line.tell(&Command::Count(0));
    line.receive("35=0|34=4");
    assert!(!line.has_succeeded() && !line.has_sent_logout(), "a gap is open");
    line.receive_next("35=0");
    assert!(line.has_succeeded() && line.has_sent_logout());
}

#[test]
fn service_with_many_orders_is_not_asked_at_each_report() {
    let mut line = line(None, &[]);
    line.tell(&Command::Count(10_000));
    line.operate(Action::Kill);
    line.tell(&Command::Count(0));
    assert!(line.receive_next("35=8").contains("#wake"));
    assert_eq!(line.shown().count, 10_000);
    line.wait(500);
    assert!(line.has_succeeded());
}

#[test]
fn answer_about_one_order_does_not_end_a_batch_cancel() {
    let mut line = line(None, &["U4"]);
    line.tell(&Command::CancelWith(BATCH.into()));
    line.operate(Action::Kill);
    line.receive_next("35=9|11=x|41=a|39=8|102=1");
    assert_eq!(line.open_cancels(), ("35=U4".into(), 0));
}

#[test]
fn undeclared_cancel_fails_the_command_and_is_repeated_once_it_is_declared() {
    let mut line = line(None, &[]);
    line.tell(&Command::CancelWith("35=D|11=closing".into()));
    line.operate(Action::Cancel);
    assert!(line.has_succeeded());
    line.tell(&Command::CancelWith(BATCH.into()));
    for action in [Action::Cancel, Action::Kill] {
        line.operate(action);
        assert!(!line.has_succeeded());
        assert!(line.shown().undeclared_type.unwrap().starts_with(b"U4\0"));
    }
    assert_eq!(line.ids(), "closingx");
    line.reconnect_with(&["U4"]);
    assert_eq!((line.ids(), line.shown().undeclared_type), ("closingxx".into(), None));
}

#[test]
fn declared_cancel_that_an_older_gateway_withholds_is_sent_again() {
    let mut line = line(None, &["U4"]);
    line.level_8 = None;
    line.request(Request::Disconnect);
    line.redial();
    line.receive_next("35=A");
    line.tell(&Command::CancelWith(BATCH.into()));
    let record = line.cluster.messages().len() as u64 + 1;
    let number = line.cluster.state().sessions.next_outbound(venue());
    line.operate(Action::Kill);
    line.request(Request::Withheld { record, number });
    line.confirm_all();
    assert_eq!(line.ids(), "xx");
    assert!(!line.has_succeeded());
}

#[test]
fn unknown_replacement_ends_a_cancel_only_if_its_original_cannot_be_live() {
    for (queued, open) in [
        (&["35=G|11=d|41=c", "35=G|11=b|41=d"], "c"),
        (&["35=G|11=d|41=a", "35=G|11=b|41=d"], ""),
        (&["35=D|11=c", "35=G|11=b|41=c"], ""),
    ] {
        let mut line = line(Some(1), &[]);
        line.send(queued);
        line.operate(Action::Cancel);
        line.drain_queue();
        line.receive_next("35=8|11=x|41=a|39=4");
        line.receive_next("35=9|11=y|41=b|39=8|434=1|102=1");
        assert_eq!((line.ids(), line.open_cancels().0), ("xy".into(), open.into()));
    }
}

#[test]
fn unknown_order_may_be_live_under_a_transmitted_replacement() {
    for (answer, open) in [
        ("35=8|11=c|41=b|150=5|39=0", "c"),
        ("35=0", "c"),
        ("35=9|11=c|41=b|39=8|434=2", ""),
        ("35=8|11=c|39=2", ""),
    ] {
        let mut line = line(None, &[]);
        line.send(&["35=G|11=c|41=b"]);
        line.operate(Action::Cancel);
        line.receive_next(answer);
        line.receive_next("35=8|11=x|41=a|39=4");
        line.receive_next("35=9|11=y|41=b|39=8|434=1|102=1");
        assert_eq!(line.open_cancels().0, open, "{answer}");
    }
}

#[test]
fn kill_after_lost_entries_fails_until_it_has_been_repeated_after_a_reconciliation() {
    let mut line = line(None, &[]);
    line.cluster.start_term(false);
    assert!(!line.shown().is_unreconciled);
    line.cluster.start_term(true);
    assert!(line.shown().is_unreconciled);
    line.reconnect_with(&[]);
    line.operate(Action::Kill);
    line.end_both_orders();
    assert!(!line.has_succeeded() && line.has_sent_logout());
    line.receive_next("35=5");
    line.operate(Action::RECONCILED);
    line.reconnect_with(&[]);
    assert_eq!(line.ids(), "xyxy");
    line.operate(Action::Kill);
    line.end_both_orders();
    assert!(line.has_succeeded());
}

#[test]
fn accepted_cancel_of_all_orders_covers_the_lost_ones() {
    for (scope, flags, succeeds) in [("", "", true), ("|54=1", "", false), ("", "|43=Y", false)] {
        let mut line = line(None, &[]);
        line.tell(&Command::CancelWith(format!("35=q|11=q|530=7{scope}")));
        line.cluster.start_term(true);
        line.reconnect_with(&[]);
        line.operate(Action::Kill);
        line.receive_next(&format!("35=r|11=q|531=7{flags}"));
        assert_eq!(line.has_succeeded(), succeeds);
        assert!(line.shown().is_unreconciled);
    }
}

#[test]
fn loss_from_before_the_upgrade_sets_the_mark_but_costs_no_order() {
    let mut line = level_7::line(LineTerms::default());
    line.cluster.start_term(true);
    line.redial();
    line.receive_next("35=A");
    line.request(Request::Disconnect);
    line.send(&["35=D|11=a"]);
    line.reconnect_with(&[]);
    assert!(line.shown().is_unreconciled && line.ids() == "a");
}

#[test]
fn connection_from_before_the_upgrade_does_not_hide_a_loss() {
    let mut line = level_7::line(LineTerms::default());
    line.cluster.start_term(true);
    line.redial();
    line.receive_next("35=A");
    line.cluster.raise_level(8);
    line.operate(Action::Kill);
    line.end_both_orders();
    assert!(line.shown().is_unreconciled && !line.has_succeeded());
}

#[test]
fn service_that_counts_keeps_its_connection_until_it_is_reconciled() {
    let mut line = line(None, &[]);
    line.tell(&Command::Count(0));
    line.cluster.start_term(true);
    line.reconnect_with(&[]);
    line.operate(Action::Kill);
    line.end_both_orders();
    assert!(!line.has_succeeded() && !line.has_sent_logout());
    line.operate(Action::RECONCILED);
    assert!(line.ids() == "xyxy" && line.has_sent_logout());
}

#[test]
fn order_that_is_cancelled_in_the_queue_comes_back_before_its_cancel() {
    let mut line = line(Some(1), &[]);
    line.send(&["35=D|11=a", "35=D|11=b", "35=G|11=c|41=b", "35=D|11=d", "35=G|11=e|41=old"]);
    line.send(&["35=F|11=x|41=a", "35=F|11=y|41=c", "35=F|11=z|41=e"]);
    line.drain_queue();
    assert_eq!((line.ids(), line.returned()), ("dez".into(), "axbcy"));
}

#[test]
fn mass_cancel_of_an_operator_or_after_a_withdrawal_waits_for_no_order() {
    let mut line = line(Some(1), &[]);
    line.tell(&Command::CancelWith("35=q|11=p".into()));
    line.send(&["35=D|11=a"]);
    line.tell(&Command::Withdraw);
    line.send(&["35=q|11=q", "35=D|11=b"]);
    line.wait(0);
    assert_eq!(line.returned(), "a");
    line.operate(Action::Cancel);
    line.send(&["35=D|11=c"]);
    line.drain_queue();
    assert_eq!((line.ids(), line.returned()), ("qpc".into(), "ab"));
}

#[test]
fn order_behind_a_gap_is_given_up_only_after_lost_entries() {
    for (has_lost, sent) in [(false, "ab"), (true, "b")] {
        let mut line = line(None, &[]);
        line.request(Request::Disconnect);
        line.cluster.start_term(has_lost);
        line.redial();
        line.receive("35=A|34=4");
        line.send(&["35=D|11=a"]);
        line.receive_next("35=8|43=Y");
        line.wait(0);
        line.send(&["35=D|11=b"]);
        assert_eq!(line.ids(), sent);
    }
}
