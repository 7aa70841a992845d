//! An operator's command for more orders than one transaction follows.

use super::super::super::dialling::initiator::COPIES_MAX;
use super::super::super::outbound::intake::STEP_MESSAGES;
use super::level_9::line;
use super::{Command, Line, venue};
use crate::fix::input::Request;
use crate::fix::record::Stored;
use crate::fix::wire::find_field;
use crate::service::fix_acceptor::Action;

const ORDERS: usize = 41;

impl Line {
    fn cancel_with_one_each(&mut self, orders: usize) {
        let cancels: Vec<_> = (0..orders).map(|id| format!("35=F|11=c{id}|41={id}")).collect();
        self.tell(&Command::CancelWith(cancels.join("\n")));
    }

    /// The `ClOrdID` of each cancel that has left.
    fn sent_cancels(&self) -> Vec<String> {
        let sent = self.cluster.messages().iter().filter_map(|it| Stored::read(&it.bytes));
        let ids = sent.filter(|it| it.kind == b"F").filter_map(|it| find_field(it.fields, 11));
        ids.map(|id| id.escape_ascii().to_string()).collect()
    }

    /// The cancels that have entered the register, and those that have left.
    fn work(&self) -> usize {
        let awaited = self.cluster.state().sessions.initiator.register.awaited(venue());
        awaited.unwrap().0 as usize + self.sent_cancels().len()
    }

    /// Does what a gateway does while the cluster asks to be woken at once. Returns the most work of one entry.
    fn follow_wakes(&mut self) -> usize {
        let mut most = 0;
        while let Some(line) = self.cluster.state().sessions.initiator.line(venue())
            && line.wake_at.is_some_and(|time| time <= self.cluster.now())
        {
            let before = self.work();
            self.request(Request::CheckSchedule);
            most = most.max(self.work().saturating_sub(before));
        }
        most
    }

    fn end_order(&mut self, id: usize) {
        self.receive_next(&format!("35=8|11=c{id}|41={id}|150=4|39=4"));
    }
}

fn all_cancels(orders: usize) -> Vec<String> {
    (0..orders).map(|id| format!("c{id}")).collect()
}

#[test]
fn no_entry_of_a_kill_follows_more_than_a_step_of_cancels() {
    for (level, cancels_max) in [(10, ORDERS), (11, STEP_MESSAGES)] {
        let mut line = line(level, None);
        (0..ORDERS).for_each(|id| line.rest(&id.to_string(), ""));
        line.cancel_with_one_each(ORDERS);
        line.operate(Action::Kill);
        assert_eq!(line.shown().count, ORDERS as u64);
        line.cluster.restart().unwrap();
        assert_eq!(line.work().max(line.follow_wakes()), 2 * cancels_max);
        assert_eq!(line.sent_cancels(), all_cancels(ORDERS));
        for id in 0..ORDERS {
            assert!(!line.has_succeeded() && !line.has_sent_logout());
            line.end_order(id);
        }
        assert!(line.has_succeeded() && line.has_sent_logout());
    }
}

#[test]
fn repeated_kill_asks_about_the_refused_orders_in_steps() {
    let mut line = line(11, None);
    line.cancel_with_one_each(ORDERS);
    line.operate(Action::Kill);
    line.follow_wakes();
    for id in 0..ORDERS {
        line.receive_next(&format!("35=9|11=c{id}|41={id}|39=0|434=1"));
    }
    assert_eq!(line.shown().refused, ORDERS as u64);
    // The service does not repeat its cancels.
    line.cancel_with_one_each(0);
    let asked = |line: &Line| {
        let sent = line.cluster.messages().iter().filter_map(|it| Stored::read(&it.bytes));
        sent.filter(|it| it.kind == b"H" && !it.fields.is_empty()).count()
    };
    line.operate(Action::Kill);
    assert_eq!((asked(&line), line.shown().refused), (STEP_MESSAGES, 0));
    line.follow_wakes();
    assert_eq!(asked(&line), ORDERS);
    for id in 0..ORDERS {
        assert!(!line.has_succeeded());
        line.receive_next(&format!("35=8|11={id}|150=I|39=4"));
    }
    assert!(line.has_succeeded());
}

#[test]
fn command_does_not_succeed_while_cancels_are_stored() {
    for count in [None, Some(0)] {
        let mut line = line(11, None);
        line.cancel_with_one_each(ORDERS);
        if let Some(count) = count {
            line.tell(&Command::Count(count));
        }
        line.operate(Action::Cancel);
        (0..STEP_MESSAGES).for_each(|id| line.end_order(id));
        assert!(!line.has_succeeded(), "{count:?}");
        line.follow_wakes();
        assert_eq!(line.has_succeeded(), count.is_some());
        (STEP_MESSAGES..ORDERS).for_each(|id| line.end_order(id));
        assert!(line.has_succeeded(), "{count:?}");
    }
}

#[test]
fn later_order_leaves_after_the_stored_cancels_even_if_one_names_its_id() {
    let mut line = line(11, None);
    line.cancel_with_one_each(5);
    line.operate(Action::Cancel);
    line.send(&["35=D|11=4"]);
    line.follow_wakes();
    assert_eq!(line.ids(), "c0c1c2c3c44");
}

#[test]
fn kill_that_is_repeated_without_a_connection_stores_its_cancels_once() {
    let mut line = line(11, None);
    line.request(Request::Disconnect);
    line.cancel_with_one_each(ORDERS);
    let before = line.cluster.state().sessions.unconfirmed(venue());
    (0..5).for_each(|_| line.operate(Action::Kill));
    assert_eq!(line.cluster.state().sessions.unconfirmed(venue()) - before, ORDERS as u64);
    line.redial();
    line.receive_next("35=A");
    line.follow_wakes();
    assert_eq!(line.sent_cancels(), all_cancels(ORDERS));
}

#[test]
fn resume_ends_the_wait_but_the_stored_cancels_still_leave() {
    let mut line = line(11, None);
    line.cancel_with_one_each(ORDERS);
    line.operate(Action::Kill);
    line.operate(Action::Resume);
    line.follow_wakes();
    assert_eq!((line.shown().count, line.sent_cancels()), (0, all_cancels(ORDERS)));
}

#[test]
fn stored_cancels_wait_for_room_in_the_backlog() {
    let orders = 2 * COPIES_MAX as usize;
    let mut line = line(11, None);
    line.cancel_with_one_each(orders);
    line.operate(Action::Kill);
    line.follow_wakes();
    assert!(line.sent_cancels().len() < orders);
    line.confirm_all();
    line.follow_wakes();
    assert_eq!(line.sent_cancels(), all_cancels(orders));
}

#[test]
fn recovery_hands_the_stored_cancels_back() {
    let mut line = line(11, None);
    line.confirm_all();
    line.cancel_with_one_each(5);
    line.operate(Action::Cancel);
    line.cluster.start_term(true);
    line.redial();
    line.receive_next("35=A");
    line.follow_wakes();
    assert_eq!(line.cluster.state().returned.get().matches('c').count(), 5);
    assert!(!line.has_succeeded());
}
