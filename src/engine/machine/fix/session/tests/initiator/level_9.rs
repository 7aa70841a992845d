//! Mass cancels, repeated commands, refused Logons, and connections that outlive an upgrade. Most
//! cases also show the result at level 8, by which stored logs replay.

use super::{Command, Line, level_7, venue};
use crate::fix::input::Request;
use crate::fix::terms::{LineTerms, VenueTerms};
use crate::service::fix_acceptor::Action;

/// The venue is logged on, under a gateway of the newest release.
pub(super) fn line(level: u64, rate: Option<u32>) -> Line {
    let mut line = level_7::line(LineTerms { rate, ..LineTerms::default() });
    line.cluster.raise_level(level);
    line.reconnect_with(&[]);
    line
}

#[test]
fn answer_about_many_orders_must_state_a_success() {
    for (request, answer, succeeds) in [
        ("35=q|11=q|530=7", "35=r|11=q|531=7", true),
        ("35=q|11=q|530=1|55=A", "35=r|11=q|530=1|531=1", true),
        ("35=q|11=q|530=10", "35=r|11=q|530=10|531=10", true),
        ("35=q|11=q|530=7", "35=r|11=q|532=1", false),
        ("35=q|11=q|530=7", "35=r|11=q|531=1", false),
        ("35=q|11=q|530=7", "35=r|11=q|531=N", false),
        ("35=Z|117=z|298=4", "35=AI|117=z|297=4", true),
        ("35=Z|117=z|298=4", "35=b|117=z|297=0|298=4", true),
        ("35=Z|117=z|298=4", "35=b|117=z|297=0", false),
        ("35=Z|117=z|298=4", "35=AI|117=z|297=10", false),
        ("35=Z|117=z|298=4", "35=AI|117=z", false),
    ] {
        for level in [8, 9] {
            let mut line = line(level, None);
            line.tell(&Command::CancelWith(request.into()));
            line.operate(Action::Kill);
            line.receive_next(answer);
            assert_eq!(line.has_succeeded(), succeeds || level == 8, "{answer} at {level}");
        }
    }
}

#[test]
fn killed_session_stays_connected_while_the_reports_of_a_mass_cancel_arrive() {
    let mut line = line(9, None);
    line.tell(&Command::CancelWith("35=q|11=q|530=7".into()));
    line.operate(Action::Kill);
    assert!(line.receive_next("35=r|11=q|531=7").contains("#wake"));
    assert!(line.has_succeeded() && line.shown().is_only_accepted);
    for _ in 0..3 {
        line.wait(4000);
        line.receive_next("35=8|11=a|150=4|39=4");
        assert!(!line.has_sent_logout());
    }
    line.wait(5000);
    assert!(line.has_succeeded() && line.has_sent_logout());
}

#[test]
fn count_of_the_service_confirms_a_mass_cancel() {
    let mut line = line(9, None);
    line.tell(&Command::CancelWith("35=q|11=q|530=7".into()));
    line.tell(&Command::Count(1));
    line.operate(Action::Kill);
    line.receive_next("35=r|11=q|531=7");
    line.tell(&Command::Count(0));
    line.receive_next("35=8|11=a|150=4|39=4");
    assert!(line.has_succeeded() && !line.shown().is_only_accepted && line.has_sent_logout());
}

#[test]
fn standard_request_that_cancels_nothing_fails_no_command() {
    for (kind, succeeds) in [("AN", true), ("V", true), ("CA", false), ("U4", false), ("MM", false)]
    {
        for level in [8, 9] {
            let mut line = line(level, None);
            line.tell(&Command::CancelWith(format!("35={kind}|710=p")));
            for action in [Action::Cancel, Action::Kill] {
                line.operate(action);
                assert_eq!(line.has_succeeded(), succeeds && level == 9, "{kind} at {level}");
            }
        }
    }
    let mut line = line(9, None);
    line.reconnect_with(&["AN"]);
    line.tell(&Command::CancelWith("35=AN|710=p".into()));
    line.operate(Action::Kill);
    assert!(line.has_succeeded(), "declaring it does no harm");
}

#[test]
fn repeated_command_queues_no_cancel_twice() {
    for (level, sent) in [(8, "xyxyxy"), (9, "xy")] {
        let mut line = line(level, None);
        line.request(Request::Disconnect);
        for action in [Action::Cancel, Action::Kill, Action::Kill] {
            line.operate(action);
        }
        line.redial();
        line.receive_next("35=A");
        assert_eq!(line.ids(), sent);
        line.operate(Action::Kill);
        assert_eq!(line.ids(), format!("{sent}xy"), "a transmitted cancel is sent again");
        line.end_both_orders();
        assert!(line.has_succeeded());
    }
}

#[test]
fn logons_that_a_logout_refuses_pause_for_up_to_five_minutes() {
    for (answer, is_killed, pauses) in [
        (Some("58=Wrong password"), false, [5, 10, 20, 40, 80, 160, 300]),
        (Some("58=Wrong password"), true, [5, 20, 20, 20, 20, 20, 20]),
        (Some("1409=7"), false, [5, 20, 20, 20, 20, 20, 20]),
        (None, false, [5, 20, 20, 20, 20, 20, 20]),
    ] {
        let mut line = line(9, None);
        line.request(Request::Disconnect);
        if is_killed {
            line.operate(Action::Kill);
        }
        line.redial();
        for pause in pauses {
            match answer {
                Some(fields) => line.receive(&format!("35=5|34=1|{fields}")),
                None => line.request(Request::Disconnect),
            };
            assert_eq!(line.redial().0, pause, "{answer:?}");
        }
    }
}

#[test]
fn loss_that_an_earlier_release_has_left_to_the_service_fails_no_kill() {
    for has_logged_on in [true, false] {
        let mut line = level_7::line(LineTerms::default());
        line.cluster.start_term(true);
        if has_logged_on {
            line.redial();
            line.receive_next("35=A");
        }
        line.cluster.raise_level(9);
        assert_eq!(line.shown().is_unreconciled, !has_logged_on);
        line.reconnect_with(&[]);
        line.operate(Action::Kill);
        line.end_both_orders();
        assert_eq!(line.has_succeeded(), has_logged_on);
    }
}

#[test]
fn connection_that_outlives_the_upgrade_gets_the_rules_and_the_cancel_types() {
    for earlier in [None, Some(LineTerms::default())] {
        let mut line = Line::logged_on_with(earlier);
        line.tell(&Command::CancelWith("35=U4|11=x".into()));
        line.cluster.raise_level(9);
        if earlier.is_some() {
            line.operate(Action::Kill);
            assert!(!line.has_succeeded() && line.shown().undeclared_type.is_some());
            line.operate(Action::Resume);
            line.receive_next("35=5");
            line.redial();
            line.receive_next("35=A");
        }
        let venue_terms = VenueTerms { cancel_types: vec!["U4".into()] };
        let request = Request::Acquire(line.terms.clone(), LineTerms::default(), venue_terms);
        assert!(!line.request(request).contains("#busy"));
        line.operate(Action::Kill);
        assert!(line.ids() == "x" && line.is_logged_on());
    }
}

#[test]
fn reset_or_refused_resend_after_a_loss_shows_that_fills_are_missing() {
    for resets in [false, true] {
        let mut line = line(9, None);
        line.terms.terms.policy.reset_on_logon = resets;
        line.cluster.start_term(true);
        line.reconnect_with(&[]);
        assert_eq!(line.cluster.state().sessions.may_lack_fills(venue()), resets);
        line.operate(Action::RECONCILED);
        line.reconnect_with(&[]);
        assert!(!line.cluster.state().sessions.may_lack_fills(venue()));
    }
    let mut line = line(9, None);
    line.cluster.start_term(true);
    line.redial();
    line.receive("35=A|34=9");
    line.receive("35=4|34=10|36=11");
    assert!(line.cluster.state().sessions.may_lack_fills(venue()));
}

#[test]
fn report_that_leaves_the_order_a_future_ends_no_kill() {
    for (report, succeeds) in [
        ("150=3|39=3|151=0", true),
        ("150=3|39=3|151=0|432=20280101", false),
        ("150=3|39=3|151=0|59=1", false),
        ("150=5|39=4|151=0", false),
    ] {
        let mut line = line(9, None);
        line.tell(&Command::CancelWith("35=F|11=kill|41=X".into()));
        line.operate(Action::Kill);
        line.receive_next(&format!("35=8|11=X|{report}"));
        assert_eq!(line.has_succeeded(), succeeds, "{report}");
    }
}
