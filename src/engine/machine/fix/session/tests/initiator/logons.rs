//! Failed Logons from feature level 8.

use super::Line;
use crate::fix::input::Request;
use crate::fix::terms::{LineTerms, VenueTerms};
use crate::service::fix_acceptor::Action;

/// It has sent its second Logon. The venue's next number is 2.
fn logging_on(terms: LineTerms) -> Line {
    let mut line = Line::logged_on_with(Some(LineTerms { resend_request_max: 8, ..terms }));
    line.level_8 = Some(VenueTerms::default());
    line.request(Request::Disconnect);
    line.redial();
    line
}

#[test]
fn failed_logons_pause_for_twenty_seconds_unless_the_file_asks_for_more() {
    for (reconnect_min_s, reconnect_max_s, is_killed, pauses) in [
        (None, None, false, [5, 20, 20, 20, 20]),
        (None, Some(1), false, [5, 20, 20, 20, 20]),
        (Some(30), None, false, [30; 5]),
        (None, Some(60), false, [5, 10, 20, 40, 60]),
        (None, Some(60), true, [5, 20, 20, 20, 20]),
    ] {
        let mut line =
            logging_on(LineTerms { reconnect_min_s, reconnect_max_s, ..LineTerms::default() });
        if is_killed {
            line.operate(Action::Kill);
        }
        for pause in pauses {
            line.request(Request::Disconnect);
            assert_eq!(line.redial().0, pause, "{pauses:?}");
        }
    }
}

#[test]
fn repeated_commands_cause_neither_five_failed_logons_in_a_minute_nor_a_long_pause() {
    let mut line = logging_on(LineTerms::default());
    for pause in [1, 21, 20, 20, 2, 20, 20, 20] {
        line.receive("35=5|34=1|58=Wrong password");
        line.operate(Action::Resume);
        assert_eq!(line.redial().0, pause);
    }
}

#[test]
fn logons_that_are_accepted_and_logged_out_cost_no_fill() {
    let mut line = logging_on(LineTerms::default());
    for number in (3..19).step_by(2) {
        line.receive(&format!("35=A|34={number}"));
        line.receive(&format!("35=5|34={}", number + 1));
        line.request(Request::Disconnect);
        assert!(line.redial().0 >= 5);
    }
    assert!(!line.receive("35=A|34=19").contains("35=2|"));
    assert!(line.wait(10_000).contains("|7=2|16=9|"));
    line.receive("35=8|34=2|43=Y");
    assert_eq!(line.fills_and_interruptions(), (1, 0));

    line.receive("35=4|34=3|43=Y|123=Y|36=19");
    line.request(Request::Disconnect);
    line.redial();
    assert!(line.receive("35=A|34=21").contains("|7=20|"), "the next gap does not wait");
}

#[test]
fn gap_is_given_up_if_the_venue_logs_out_at_each_request() {
    let mut line = logging_on(LineTerms::default());
    for number in (3..19).step_by(2) {
        let is_requested = line.receive(&format!("35=A|34={number}")).contains("35=2|");
        if !is_requested && !line.wait(10_000).contains("35=2|") {
            break;
        }
        line.receive(&format!("35=5|34={}|58=No resends", number + 1));
        line.request(Request::Disconnect);
        line.redial();
    }
    assert_eq!(line.fills_and_interruptions(), (0, 1));
}

#[test]
fn number_in_tag_789_of_a_logout_is_reported_but_not_adopted_without_a_loss() {
    let mut line = logging_on(LineTerms::default());
    assert!(line.receive("35=5|34=2|789=500|58=No").contains("expects MsgSeqNum 500: No"));
    assert!(!line.redial().1.contains("|34=500|"));
}
