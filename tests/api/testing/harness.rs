use std::time::Duration;

use quorate::service::StreamName;
use quorate::testing::{Harness, HarnessError, Rejected};
use quorate::typed::UNKNOWN_MESSAGE;
use quorate::{CloseReason, Rejection, SessionId};

use super::venue::Command::{Announce, Echo, Emit, EmitAfter, Place};
use super::venue::Report::{Expired, Left, Placed, Refused};
use super::venue::{ANNOUNCEMENTS, EMISSIONS, FEED, Report, Venue};
use crate::{first, second};

const DAY: Duration = Duration::from_secs(86_400);

fn open() -> (Harness<Venue>, SessionId) {
    let mut venue = Harness::new(Venue::default());
    let alice = venue.open(Some("alice"));
    (venue, alice)
}

#[test]
fn timers_fire_in_order_at_their_due_time_across_a_restart() {
    let (mut venue, alice) = open();
    let due = venue.now() + Duration::from_millis(300);
    venue.execute_batch(alice, &[Place(300), Place(200)]).unwrap();
    venue.restart().unwrap();
    venue.advance(Duration::from_millis(199)).unwrap();
    assert_eq!((venue.pending_timers(), venue.scheduled(1)), (2, Some(due)));
    venue.advance(DAY).unwrap();
    assert_eq!(venue.published::<Report>(FEED), [Placed(1), Placed(2), Expired(2), Expired(1)]);
    assert_eq!((venue.last_step().time, venue.state().orders.len()), (due, 0));
    assert_eq!((venue.take_events(), venue.take_events()), (vec![1, 2], vec![]));
}

#[test]
fn sessions_have_identities_until_they_close() {
    let (mut venue, alice) = open();
    let (again, anonymous) = (venue.open(Some("alice")), venue.open(None));
    venue.close(alice, CloseReason::Silent);
    let private = StreamName::private("alice".parse().unwrap());
    assert_eq!(venue.published::<Report>(private), [Left(CloseReason::Silent)]);
    assert!(matches!(venue.execute(alice, &Place(1)), Err(Rejected::NotSent(_))));
    assert_eq!(venue.execute(again, &Place(1)).unwrap(), "alice");
    assert_eq!(venue.execute(anonymous, &Place(1)).unwrap(), "");
    assert_eq!(venue.query(anonymous, &()), Ok((None, 2)));
    assert_eq!(venue.query(again, &()), Ok((Some("alice".to_owned()), 2)));
}

#[test]
fn rejected_batch_leaves_only_its_rejection_message() {
    let (mut venue, alice) = open();
    let result = venue.execute_batch(alice, &[Place(5), Place(0)]);
    assert_eq!(result, Err(Rejected::Service("no lifetime".to_owned())));
    assert_eq!(venue.published::<Report>(FEED), [Refused]);
    assert_eq!((venue.pending_timers(), venue.state().orders.len()), (0, 0));
}

#[test]
fn engine_limits_apply() {
    let (mut venue, alice) = open();
    let code = |code| Err(Rejected::Code(code, Vec::new()));
    venue.execute(alice, &Emit(65_536)).unwrap();
    assert_eq!(venue.execute(alice, &Place(1)), code(Rejection::EVENTS_FULL));
    venue.raise_limit("events_max", 600_000);
    venue.execute(alice, &Place(1)).unwrap();
    assert_eq!(venue.take_events().len(), 65_537);
    venue.execute(alice, &Place(1)).unwrap();
    let mut echo = |bytes| venue.execute(alice, &Echo("x".repeat(bytes)));
    assert_eq!(echo(100_000).unwrap().len(), 1_000_000);
    assert!(matches!(echo(110_000), Err(Rejected::Code(Rejection::REPLY_TOO_LONG, _))));
    assert!(matches!(echo(1 << 20), Err(Rejected::NotSent(_))));
}

#[test]
fn raised_event_queue_is_at_least_that_of_a_cluster() {
    let (mut venue, alice) = open();
    venue.raise_limit("events_max", 70_000);
    venue.execute(alice, &Emit(70_001)).unwrap();
}

#[test]
fn timer_that_finds_the_event_queue_full_keeps_its_place() {
    let (mut venue, alice) = open();
    venue.execute_batch(alice, &[EmitAfter(1000), Place(1001), Emit(65_535)]).unwrap();
    let id = EMISSIONS + 1000;
    let due = venue.scheduled(id);
    let full = HarnessError::TimerRejected { id, rejection: Rejection::EVENTS_FULL };
    assert_eq!(venue.advance(DAY), Err(full));
    assert_eq!(venue.scheduled(id), due);
    venue.take_events();
    venue.advance(Duration::ZERO).unwrap();
    assert_eq!((venue.take_events(), venue.state().orders.len()), (vec![id], 1));
}

#[test]
fn rejected_or_endless_timer_is_an_error() {
    let (id, rejection) = (ANNOUNCEMENTS + 40_000, Rejection::MESSAGE_TOO_LONG);
    for (bytes, error) in [
        (40_000, HarnessError::TimerRejected { id, rejection }),
        (0, HarnessError::TimerLoop(ANNOUNCEMENTS)),
    ] {
        let (mut venue, alice) = open();
        venue.execute(alice, &Announce(bytes)).unwrap();
        assert_eq!(venue.advance(DAY), Err(error));
    }
}

#[test]
fn new_build_runs_the_old_version_until_the_upgrade() {
    let mut ledger = Harness::new(first::Ledger::default());
    let session = ledger.open(None);
    ledger.execute(session, &first::Command::Open { account: 0, balance: 9 }).unwrap();
    let mut ledger = ledger.restart_with(second::Ledger::default()).unwrap();
    let freeze = second::Command::Freeze { account: 0 };
    assert!(matches!(ledger.execute(session, &freeze), Err(Rejected::Code(UNKNOWN_MESSAGE, _))));
    assert_eq!(ledger.upgrade(3), Err(HarnessError::Version(3)));
    ledger.upgrade(2).unwrap();
    let transfer = second::Command::Transfer { from: 0, to: 0, amount: 1 };
    assert_eq!(
        ledger.execute(session, &transfer),
        Err(Rejected::Service(second::Reject::Frozen(0)))
    );
    let error = ledger.restart_with(first::Ledger::default()).unwrap_err().to_string();
    assert!(error.contains("version 2 is in force"), "{error}");
}
