//! The register's limits and deadlines, and what it takes over in an upgrade. `venues` draws the rest.

use super::super::super::dialling::initiator::COPIES_MAX;
use super::level_9::line;
use super::{Command, Line};
use crate::service::fix_acceptor::Action;

const UNKNOWN: &str = "35=9|11=c|41=X|39=8|434=1|102=1";
pub(super) const TOO_LATE: &str = "35=9|11=c|41=X|39=8|434=1|102=0";

impl Line {
    pub(super) fn rest(&mut self, id: &str, fields: &str) {
        self.send(&[&format!("35=D|11={id}|55=A|54=1{fields}")]);
        self.receive_next(&format!("35=8|11={id}|37=V{id}|150=0|39=0"));
    }

    pub(super) fn cancel_x(&mut self) {
        self.tell(&Command::CancelWith("35=F|11=c|41=X|55=A|54=1".into()));
        self.operate(Action::Cancel);
    }
}

#[test]
fn done_for_the_day_ends_only_an_order_of_one_day() {
    for (time_in_force, report, succeeds) in [
        ("", "150=3|39=3|151=100", true),
        ("", "150=3|39=3|151=0|59=1", false),
        ("|59=1", "150=3|39=3|151=0", false),
        ("|432=20310101", "150=3|39=3|151=0", false),
        ("|59=1", "150=4|39=3|151=0", true),
    ] {
        let mut line = line(10, None);
        line.rest("X", time_in_force);
        line.cancel_x();
        line.receive_next(&format!("35=8|11=X|{report}"));
        assert_eq!(line.has_succeeded(), succeeds, "{time_in_force} {report}");
    }
}

#[test]
fn refusal_without_a_proof_leads_to_a_status_request_that_the_service_does_not_see() {
    for (answer, open) in [
        ("35=8|11=X|150=I|39=4", ""),
        ("35=8|11=X|150=I|39=0", "X"),
        ("35=j|372=H|379=X|380=3", "X"),
    ] {
        let mut line = line(10, None);
        line.rest("X", "");
        line.cancel_x();
        assert!(line.receive_next(TOO_LATE).contains("|55=A|54=1|37=VX|11=X"));
        assert_eq!(line.open_cancels(), ("X".into(), 0));
        line.cluster.restart().unwrap();
        let seen = line.fills_and_interruptions();
        line.receive_next(answer);
        assert_eq!(line.open_cancels(), (open.into(), open.len() as u64));
        assert_eq!(line.fills_and_interruptions(), seen);
    }
}

#[test]
fn unanswered_order_counts_as_unknown_only_after_the_time_for_an_answer() {
    let mut line = line(10, None);
    line.send(&["35=D|11=X"]);
    line.cancel_x();
    line.receive_next(UNKNOWN);
    assert!(!line.wait(29_000).contains("35=H") && !line.has_succeeded());
    assert!(line.wait(1000).contains("35=H"));
    line.receive_next("35=8|11=X|150=I|39=8|103=5");
    assert!(line.has_succeeded());
}

#[test]
fn live_status_does_not_refuse_a_cancel_that_the_venue_has_yet_to_answer() {
    let mut line = line(10, None);
    line.rest("X", "");
    line.cancel_x();
    assert!(line.wait(30_000).contains("35=H"));
    line.receive_next("35=8|11=X|150=I|39=0");
    assert_eq!(line.open_cancels(), ("X".into(), 0));
    line.receive_next("35=8|11=c|41=X|150=4|39=4");
    assert!(line.has_succeeded());
}

#[test]
fn kill_repeats_a_cancel_that_did_not_fit_into_a_resend() {
    let mut line = line(10, None);
    line.rest("X", "");
    line.tell(&Command::CancelWith("35=F|11=c|41=X|55=A|54=1".into()));
    line.operate(Action::Kill);
    for _ in 0..400 {
        line.send(&[&format!("35=F|41=Y|58={}", "x".repeat(3000))]);
    }
    line.receive_next("35=2|7=1|16=0");
    assert_eq!(line.ids(), "Xcc");
    line.receive_next("35=8|11=Y|150=4|39=4");
    line.receive_next("35=8|11=c|41=X|150=4|39=4");
    assert!(line.has_succeeded());
}

#[test]
fn reused_id_does_not_inherit_the_end_of_its_earlier_order() {
    let mut line = line(10, None);
    line.rest("X", "");
    line.receive_next("35=8|11=X|37=VX|150=F|39=2");
    line.send(&["35=D|11=X"]);
    line.receive_next("35=8|11=X|37=new|150=0|39=0");
    line.cancel_x();
    line.receive_next("35=8|11=X|37=VX|150=G|39=2");
    assert!(!line.has_succeeded());
    line.receive_next("35=8|11=X|37=new|150=4|39=4");
    assert!(line.has_succeeded());
}

#[test]
fn full_register_forgets_the_oldest_order_and_still_needs_its_proof() {
    let mut line = line(10, None);
    line.rest("X", "");
    for id in 0..COPIES_MAX {
        line.rest(&id.to_string(), "");
        if id % 100 == 0 {
            line.confirm_all();
        }
    }
    line.cancel_x();
    assert!(line.receive_next(TOO_LATE).contains("|54=1|11=X"), "the OrderID is forgotten");
    assert!(!line.has_succeeded());
    line.receive_next("35=8|11=X|150=I|39=4");
    assert!(line.has_succeeded());
}

#[test]
fn order_with_more_replace_requests_than_the_register_holds_needs_a_confirmed_cancel() {
    let mut line = line(10, None);
    line.rest("X", "");
    for id in 0..20 {
        line.send(&[&format!("35=G|11={id}|41=X")]);
    }
    line.cancel_x();
    for id in 1..20 {
        line.receive_next(&format!("35=9|11={id}|41=X|39=8|434=2|102=2"));
    }
    line.receive_next(UNKNOWN);
    assert!(!line.has_succeeded(), "the first replacement may be live");
    line.cancel_x();
    line.receive_next("35=8|11=c|41=X|150=4|39=4");
    assert!(line.has_succeeded());
}

#[test]
fn upgrade_keeps_the_replacements_and_the_cancels_of_confirmed_requests() {
    let mut line = line(9, None);
    line.rest("X", "");
    line.send(&["35=G|11=Y|41=X"]);
    line.cancel_x();
    line.confirm_all();
    line.cluster.raise_level(10);
    assert_eq!(line.open_cancels(), ("X".into(), 0));
    line.receive_next(UNKNOWN);
    assert_eq!(line.open_cancels(), ("Y".into(), 0));
    line.receive_next("35=8|11=Y|150=F|39=2");
    assert!(line.has_succeeded());
}
