//! The queue, the kill switch, inbound gaps and the retry clock.

use core::time::Duration;

use super::{Command, Line, venue};
use crate::fix::input::Request;
use crate::fix::record::Stored;
use crate::fix::terms::LineTerms;
use crate::fix::wire::find_field;
use crate::service::fix_acceptor::{Action, Ending, Operation, Ticket, Who};

pub(super) fn line(terms: LineTerms) -> Line {
    Line::logged_on_with(Some(LineTerms { resend_request_max: 8, ..terms }))
}

impl Line {
    pub(super) fn send(&mut self, texts: &[&str]) {
        for &text in texts {
            assert!(self.cluster.execute(self.gateway, &Command::Send(text.into())).is_ok());
        }
    }

    pub(super) fn wait(&mut self, ms: u64) -> String {
        self.cluster.advance(Duration::from_millis(ms)).unwrap();
        self.request(Request::CheckSchedule)
    }

    /// The `ClOrdID` of each message that has left the queue.
    pub(super) fn ids(&self) -> String {
        let sent = self.cluster.messages().iter().filter_map(|it| Stored::read(&it.bytes));
        sent.filter_map(|it| str::from_utf8(find_field(it.fields, 11)?).ok()).collect()
    }

    /// Dials from a new gateway each second. Returns the pause, and the records of the attempt.
    pub(super) fn redial(&mut self) -> (u64, String) {
        for seconds in 0..400 {
            let records = self.dial();
            if records.contains("35=A") {
                return (seconds, records);
            }
            self.wait(1000);
        }
        panic!("no gateway may dial");
    }

    pub(super) fn operate(&mut self, action: Action) {
        let row = self.cluster.fix_session(venue()).unwrap();
        let ticket = Ticket { id: 1, revision: row.revision, next_inbound: row.next_inbound };
        let operation = Operation { party: venue(), action, ticket, by: Who::new(b"ann") };
        self.cluster.operate_fix_session(&operation).unwrap();
    }

    pub(super) fn open_cancels(&mut self) -> (String, u64) {
        let open = self.cluster.state().sessions.initiator.open_cancels(venue()).unwrap();
        let (_, ending) = self.cluster.fix_session(venue()).unwrap().last;
        assert_eq!(ending == Ending::Done, open.count == 0);
        (open.ids().collect(), open.refused)
    }

    pub(super) fn fills_and_interruptions(&self) -> (u32, u32) {
        (*self.cluster.state().fills.get(), *self.cluster.state().interruptions.get())
    }
}

#[test]
fn cancels_go_first_within_the_rate_but_never_before_their_orders() {
    let mut line = line(LineTerms { rate: Some(1), ..LineTerms::default() });
    line.send(&["35=H|11=s", "35=H|11=s", "35=H|11=t", "35=D|11=a", "35=D|11=b"]);
    line.send(&["35=q|11=q", "35=F|11=x|41=a", "35=F|11=y|41=old"]);
    for count in 0..7 {
        assert_eq!(line.ids().len(), count);
        line.wait(1050);
    }
    line.wait(5000);
    assert_eq!(line.ids(), "ysaxtbq");
}

#[test]
fn queue_and_failed_logon_use_no_number_after_a_reset() {
    let mut line = line(LineTerms::default());
    line.request(Request::Disconnect);
    line.wait(3_601_000);
    line.send(&["35=D|11=a"]);
    assert!(line.dial().contains("35=A|34=1|"));
    line.receive("35=5|34=1|58=Closed");
    assert!(line.redial().1.contains("35=A|34=1|"));
    assert!(line.receive("35=A|34=1").contains("35=D|34=2|"));
}

#[test]
fn fill_from_before_our_reset_is_applied_after_a_counted_logon() {
    let mut line = line(LineTerms::default());
    line.request(Request::Disconnect);
    line.wait(3_601_000);
    line.dial();
    line.receive("35=5|34=2|58=MsgSeqNum too low, expecting 2 but received 1");
    assert!(line.redial().1.contains("35=A|34=2|"));
    line.receive("35=A|34=3");
    line.receive("35=8|34=1|43=Y|122=20300101-00:59:00");
    assert_eq!(line.fills_and_interruptions().0, 1);
}

#[test]
fn kill_dials_again_and_ends_only_when_the_venue_has_ended_the_orders() {
    let mut line = line(LineTerms::default());
    line.request(Request::Disconnect);
    line.send(&["35=D|11=c"]);
    line.operate(Action::Kill);
    line.redial();
    line.receive("35=A|34=2");
    line.send(&["35=D|11=d"]);
    assert_eq!(line.ids(), "xy");
    line.receive("35=8|34=3|11=x|41=a|39=6");
    line.receive("35=9|34=4|11=y|41=b|39=8|58=Throttled");
    assert_eq!(line.open_cancels(), ("ab".into(), 1));
    assert!(!line.receive("35=8|34=5|11=x|39=4").contains("35=5"));
    assert!(line.receive("35=8|34=6|11=b|39=2").contains("35=5"));
    assert_eq!(line.open_cancels(), (String::new(), 0));
}

#[test]
fn kill_cancels_again_after_a_reset_has_lost_its_cancels() {
    let mut line = line(LineTerms::default());
    line.operate(Action::Kill);
    line.request(Request::Disconnect);
    line.terms.terms.policy.reset_on_logon = true;
    line.redial();
    line.receive("35=A|34=1|141=Y");
    let request = line.request(Request::Confirm);
    line.receive(&format!("35=0|34=2|112={}", request.split_once("112=").unwrap().1));
    assert_eq!(line.ids(), "xyxy");
}

#[test]
fn gap_is_requested_in_chunks_and_holds_orders_but_not_cancels() {
    let mut line = line(LineTerms::default());
    assert!(line.receive("35=8|34=20").contains("|7=2|16=9|"));
    line.receive("35=3|34=21|45=3");
    assert!(line.wait(1000).contains("|7=2|16=3|"));
    line.send(&["35=D|11=a", "35=F|11=x|41=old"]);
    line.receive("35=8|34=2|43=Y");
    assert!(line.receive("35=8|34=3|43=Y").contains("|7=4|16=5|"));
    assert_eq!(line.ids(), "x");
    assert!(line.receive("35=4|34=4|36=30").contains("#lost"));
    assert_eq!(line.ids(), "xa");
    assert_eq!(line.fills_and_interruptions(), (3, 1));
}

#[test]
fn gap_is_given_up_only_if_the_venue_is_alive() {
    let mut line = line(LineTerms::default());
    line.receive("35=8|34=3");
    (0..5).for_each(|_| assert!(line.wait(10_000).contains("35=2|")));
    for number in 4..7 {
        assert_eq!(line.fills_and_interruptions(), (0, 0));
        line.receive(&format!("35=0|34={number}"));
        line.wait(10_000);
    }
    assert_eq!(line.fills_and_interruptions(), (1, 1));
}

#[test]
fn refused_logons_back_off_from_the_minimum_at_all_gateways() {
    for (reconnect_min_s, pauses) in [(None, [1, 5, 10, 20]), (Some(30), [30, 30, 60, 120])] {
        let mut line = line(LineTerms { reconnect_min_s, ..LineTerms::default() });
        line.request(Request::Disconnect);
        for pause in pauses {
            assert_eq!(line.redial().0, pause);
            line.receive("35=5|34=1|58=Wrong password");
        }
        line.operate(Action::Resume);
        let (pause, records) = line.redial();
        assert!(pause == pauses[0] && records.contains("Wrong password"), "{records}");
    }
}

#[test]
fn kill_behind_a_gap_cancels_again_once_the_gap_is_closed() {
    let mut line = line(LineTerms::default());
    line.receive("35=0|34=3");
    line.operate(Action::Kill);
    line.receive("35=8|34=4|11=a|39=4");
    line.receive("35=8|34=5|11=b|39=4");
    assert!(!line.receive("35=8|34=2|43=Y|11=c|39=0").contains("35=5"));
    assert!(!line.wait(0).contains("35=5"));
    assert_eq!(line.ids(), "xyxy");
}

#[test]
fn logout_right_after_the_logon_is_a_refusal() {
    let mut line = line(LineTerms { reconnect_max_s: Some(1), ..LineTerms::default() });
    for (number, pause) in [(2, 5), (4, 10)] {
        line.receive(&format!("35=5|34={number}|58=Wrong password"));
        assert_eq!(line.redial().0, pause);
        line.receive(&format!("35=A|34={}", number + 1));
    }
}

#[test]
fn answer_that_is_too_long_blocks_no_later_message() {
    let mut line = line(LineTerms::default());
    line.receive(&format!("35=1|34=2|112={}", "x".repeat(65_530)));
    line.receive("35=8|34=3");
    assert_eq!(line.fills_and_interruptions(), (1, 0));
}

#[test]
fn kill_waits_for_an_unanswered_cancel_that_the_service_does_not_repeat() {
    let mut line = line(LineTerms::default());
    line.send(&["35=F|11=u|41=c", "35=F|11=v|41=d", "35=F|11=w|41=e", "35=Z|117=f"]);
    line.receive("35=8|34=2|11=v|41=d|39=4");
    line.receive("35=9|34=3|11=w|41=e|39=0");
    line.operate(Action::Kill);
    line.receive("35=8|34=4|11=a|39=4");
    line.receive("35=8|34=5|11=b|39=4");
    assert_eq!(line.open_cancels(), ("c".into(), 0));
    assert!(line.receive("35=8|34=6|11=u|39=4").contains("35=5"));
}

#[test]
fn fills_behind_a_gap_survive_a_venue_that_never_resends() {
    let mut line = line(LineTerms::default());
    for number in 3..603 {
        line.receive(&format!("35=8|34={number}"));
        line.wait(if number % 200 == 2 { 10_000 } else { 0 });
    }
    line.send(&["35=D|11=a"]);
    assert_eq!(line.ids(), "");
    assert!((0..200).any(|_| !line.wait(0).contains("#wake")));
    assert_eq!(line.fills_and_interruptions(), (600, 1));
    assert_eq!(line.ids(), "a");
}

#[test]
fn old_password_is_tried_again_until_the_new_one_has_worked() {
    // For each Logon after the one that asks for the change: whether it has the new password, and is accepted.
    let ignored = [(true, false), (false, true), (false, true)];
    let changed = [(true, true), (true, false), (true, true)];
    for logons in [ignored, changed] {
        let mut line = line(LineTerms { new_password: Some(7), ..LineTerms::default() });
        line.terms.terms.policy.reset_on_logon = true;
        for (is_new, is_accepted) in logons {
            line.request(Request::Disconnect);
            let (_, records) = line.redial();
            let attempt = records.lines().find(|it| it.contains("#attempt")).unwrap();
            assert_eq!(attempt.ends_with(" 1"), is_new, "{records}");
            line.receive(if is_accepted { "35=A|34=1|141=Y" } else { "35=5|34=1|58=No" });
        }
    }
}

#[test]
fn pending_cancel_outlasts_a_second_cancel_and_a_resume_but_not_a_reset() {
    let mut line = line(LineTerms::default());
    line.send(&["35=F|11=u|41=c", "35=F|11=v|41=c"]);
    line.receive("35=9|34=2|11=v|41=c|39=0|102=3");
    for _ in 0..2 {
        line.operate(Action::Kill);
        assert_eq!(line.open_cancels(), ("abc".into(), 0));
        line.operate(Action::Resume);
    }
    line.request(Request::Disconnect);
    line.terms.terms.policy.reset_on_logon = true;
    line.redial();
    line.receive("35=A|34=1|141=Y");
    line.operate(Action::Kill);
    assert_eq!(line.open_cancels(), ("ab".into(), 0));
}

#[test]
fn cancel_of_a_refused_replacement_is_no_success() {
    for (action, open) in [(Action::Kill, ("ab".into(), 0)), (Action::Cancel, ("c".into(), 1))] {
        let mut line = line(LineTerms::default());
        line.send(&["35=G|11=b|41=c"]);
        line.operate(action);
        line.receive("35=9|34=2|11=b|41=c|39=0|434=2");
        line.receive("35=8|34=3|11=a|39=4");
        line.receive("35=9|34=4|11=y|41=b|39=8|434=1|102=1");
        assert_eq!(line.open_cancels(), open);
    }
}
