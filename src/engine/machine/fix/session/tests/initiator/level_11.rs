//! The answers that the register reads differently from level 10, and the fields of its status requests.

use super::level_9::line;
use super::level_10::TOO_LATE;
use super::{Command, Line, message};
use crate::fix::input::Request;
use crate::fix::terms::Terms;
use crate::service::fix_acceptor::Action;
use crate::typed::Replicated;

/// Whether the command has succeeded after `play`, at the levels 10 and 11.
fn successes(play: impl Fn(&mut Line)) -> [bool; 2] {
    [10, 11].map(|level| {
        let mut line = line(level, None);
        play(&mut line);
        line.has_succeeded()
    })
}

#[test]
fn only_the_reason_tells_an_unknown_order_from_a_refused_status_request() {
    for (answer, expected) in [
        ("35=8|11=X|150=I|39=8|103=5", [true, true]),
        ("35=8|11=X|150=I|39=8", [true, true]),
        ("35=8|11=X|150=I|39=8|103=0", [true, false]),
        ("35=8|11=X|20=3|150=8|39=8|103=99", [true, false]),
        ("35=j|372=H|379=X|380=1", [false, true]),
        ("35=j|372=H|379=X|380=4", [false, false]),
        ("35=j|372=G|379=X|380=1", [false, false]),
    ] {
        let found = successes(|line| {
            line.rest("X", "");
            line.cancel_x();
            line.receive_next(TOO_LATE);
            line.receive_next(answer);
        });
        assert_eq!(found, expected, "{answer}");
    }
}

#[test]
fn business_reject_of_a_cancel_for_an_unknown_id_ends_the_order() {
    let found = successes(|line| {
        line.rest("X", "");
        line.cancel_x();
        line.receive_next("35=j|372=F|379=c|380=1");
    });
    assert_eq!(found, [false, true]);
}

#[test]
fn lost_order_does_not_fail_the_cancel_of_a_later_one_with_its_id() {
    let found = successes(|line| {
        line.send(&["35=D|11=X|55=A|54=1"]);
        line.wait(30_000);
        line.rest("X", "");
        line.cancel_x();
        line.receive_next("35=8|11=c|41=X|37=VX|150=4|39=4");
    });
    assert_eq!(found, [false, true]);
}

#[test]
fn answer_to_the_services_own_status_request_counts_once_no_risk_check_can_hold_the_order() {
    for (waited_ms, expected) in [(29_000, [false, false]), (30_000, [false, true])] {
        let found = successes(|line| {
            line.send(&["35=D|11=X|55=A|54=1"]);
            line.cancel_x();
            line.wait(waited_ms / 2);
            // A cancel that is still unanswered postpones the register's own request.
            line.cancel_x();
            line.wait(waited_ms / 2);
            line.send(&["35=H|11=X|55=A|54=1"]);
            line.receive_next("35=8|11=X|150=I|39=8|103=5");
        });
        assert_eq!(found, expected, "{waited_ms}");
    }
}

/// The register's status request after a refusal of `cancel`, whose order it has not seen.
fn status_request(line: &mut Line, cancel: &str) -> String {
    line.tell(&Command::CancelWith(cancel.into()));
    line.operate(Action::Cancel);
    line.receive_next("35=9|11=c|39=8|434=1|102=0")
}

#[test]
fn status_request_has_the_whole_instrument_one_side_and_the_required_id() {
    for (cancel, request) in [
        (
            "35=F|11=c|41=X|55=A|461=OC|200=203101|205=17|206=L|54=1|38=5",
            "|55=A|461=OC|200=203101|205=17|206=L|54=1|11=X",
        ),
        ("35=u|552=2|54=1|41=X|11=c|1=a|54=2|41=Y|11=d|1=b|55=A", "|54=1|1=a|55=A|11=X"),
        ("35=F|11=c|41=NONE|37=V|55=A|54=1", "|55=A|54=1|11=NONE|37=V"),
        ("35=F|11=c|37=V|55=A|54=1", "|55=A|54=1|37=V"),
    ] {
        let sent = status_request(&mut line(11, None), cancel);
        assert!(sent.contains(request), "{sent}");
    }
}

#[test]
fn placeholder_that_the_venue_does_not_know_proves_nothing() {
    for (answer, succeeds) in [("39=8|103=5", false), ("39=4", true)] {
        let mut line = line(11, None);
        status_request(&mut line, "35=F|11=c|41=NONE|37=V|55=A|54=1");
        line.receive_next(&format!("35=8|11=NONE|37=V|150=I|{answer}"));
        assert_eq!(line.has_succeeded(), succeeds, "{answer}");
    }
}

const PLACEHOLDER_CANCEL: &str = "35=F|11=c|41=NONE|37=V|55=A|54=1";
const UNKNOWN_PLACEHOLDER: &str = "35=8|11=NONE|37=V|150=I|39=8|103=5";

#[test]
fn unknown_placeholder_leads_to_a_request_with_only_the_order_id() {
    for (answer, succeeds) in [("39=8|103=5", true), ("39=4", true), ("39=0", false)] {
        let mut line = line(11, None);
        status_request(&mut line, PLACEHOLDER_CANCEL);
        let sent = line.receive_next(UNKNOWN_PLACEHOLDER);
        assert!(sent.contains("|55=A|54=1|37=V") && !sent.contains("|11="), "{sent}");
        line.receive_next(&format!("35=8|37=V|150=I|{answer}"));
        assert_eq!(line.has_succeeded(), succeeds, "{answer}");
    }
}

#[test]
fn repeated_command_does_not_ask_with_a_placeholder_twice_at_once() {
    let mut line = line(11, None);
    assert!(status_request(&mut line, PLACEHOLDER_CANCEL).contains("35=H"));
    assert!(!status_request(&mut line, PLACEHOLDER_CANCEL).contains("35=H"));
    assert!(line.wait(30_000).contains("|11=NONE|37=V"));
}

#[test]
fn report_of_an_order_also_ends_its_copy_that_a_cancel_named_only_by_the_order_id() {
    for (report, succeeds) in [("150=F|39=2", true), ("150=F|39=1", false)] {
        let mut line = line(11, None);
        line.send(&["35=D|11=X|55=A|54=1"]);
        line.tell(&Command::CancelWith("35=F|11=c|37=V|55=A|54=1".into()));
        line.operate(Action::Cancel);
        line.receive_next("35=8|11=X|37=V|150=0|39=0");
        line.receive_next(&format!("35=8|11=X|37=V|{report}"));
        assert_eq!(line.has_succeeded(), succeeds, "{report}");
    }
}

#[test]
fn counterparty_that_is_no_longer_dialled_leaves_nothing_of_its_line_behind() {
    for level in [9, 10, 11] {
        let mut line = line(level, None);
        line.rest("X", "");
        line.rest("Y", "");
        line.cancel_x();
        line.receive_next(TOO_LATE);
        line.confirm_all();
        line.request(Request::Disconnect);
        assert!(!line.cluster.state().sessions.initiator.is_empty());
        line.gateway = line.cluster.open(Some("venue"));
        line.request(Request::Open(message("35=A|34=1|108=30|141=Y"), Terms::default()));
        assert!(line.cluster.state().sessions.initiator.is_empty(), "level {level}");
    }
}
