//! Several clients of one session: fencing, resent commands, and the replies of a takeover.

mod deadlines;
mod late_hellos;

use super::client_rig::{LOST, Library, Rig, Route, Start, User};
use super::runs::LOSSY;
use super::{Faults, address};
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::types::{ClientSequence, Nanos};
use quorate_client::{ClientState, Outcome, Takeover};
use quorate_machine::service::Rejection;

const MISMATCH: Outcome = Outcome::Rejected { code: Rejection::COMMAND_MISMATCH.0 };
const AFTER_MISMATCH: Outcome = Outcome::Rejected { code: Rejection::AFTER_MISMATCH.0 };
const ROUTES: [Route; 2] = [Route::Own, Route::Gateway];

#[test]
fn replaced_client_is_told_so_after_its_session_has_ended() {
    for route in [Route::Own, Route::Gateway] {
        let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
        let primary = rig.connect(route, Start::Open);
        rig.execute(primary, &[b"first"]);
        rig.users[primary].paused = true;
        let ticket = rig.users[primary].ticket();
        let standby = rig.connect(Route::Own, Start::TakeOver(ticket));
        let Library::Own(client) = &mut rig.users[standby].library else { unreachable!() };
        client.close(rig.world.now);
        rig.until(|rig| rig.world.nodes[0].core.state.sessions().info(ticket.session()).is_none());
        rig.fail_over();
        rig.users[primary].paused = false;
        rig.users[primary].send(b"late");
        assert_eq!(rig.outcomes(primary, 1), [Outcome::Unknown], "{route:?}");
        assert!(rig.users[primary].replaced, "{route:?}");
    }
}

#[test]
fn replaced_client_that_returns_after_a_failover_is_told_and_applies_nothing() {
    for (first, second) in ROUTES.into_iter().flat_map(|first| ROUTES.map(|next| (first, next))) {
        let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
        let primary = rig.connect(first, Start::Open);
        rig.execute(primary, &[b"first"]);
        rig.users[primary].paused = true;
        let standby = rig.connect(second, Start::Resume(rig.users[primary].ticket()));
        rig.users[standby].paused = true;
        rig.fail_over();
        rig.users[primary].paused = false;
        rig.users[primary].send(b"late");
        assert_eq!(rig.outcomes(primary, 1), [Outcome::Unknown], "{first:?} {second:?}");
        assert_eq!(rig.users[primary].state(), LOST);
        assert!(rig.users[primary].replaced);
        rig.users[standby].paused = false;
        assert_eq!(rig.execute(standby, &[b"second"]), [Outcome::Applied]);
        assert_eq!(rig.applied(), 2);
    }
}

#[test]
fn each_standby_with_the_same_stale_ticket_replaces_the_one_before() {
    for route in ROUTES {
        let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
        let mut holder = rig.connect(route, Start::Open);
        let ticket = rig.users[holder].ticket();
        for round in 0..3 {
            rig.users[holder].paused = true;
            if round == 1 {
                rig.fail_over();
            }
            let next = rig.connect(route, Start::Resume(ticket));
            rig.users[holder].paused = false;
            rig.users[holder].send(b"late");
            rig.until(|rig| rig.users[holder].state() == LOST);
            let outcomes = rig.execute(next, &[&b"same"[..]; 3][..=round]);
            assert!(!outcomes.contains(&MISMATCH) && outcomes[round] == Outcome::Applied);
            assert_eq!(rig.applied(), round as u64 + 1, "{route:?}");
            holder = next;
        }
    }
}

#[test]
fn standbys_with_a_stale_ticket_take_over_through_one_follower() {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    let primary = rig.connect(Route::Own, Start::Open);
    let start = Start::TakeOver(rig.users[primary].ticket());
    for client in 1001..=1003 {
        let parted = [0, 2].map(|node| [address(node), address(client)]);
        rig.world.wire.borrow_mut().parted.extend(parted);
        let standby = rig.connect(Route::Own, start);
        assert_eq!(rig.execute(standby, &[b"mine"]), [Outcome::Applied]);
    }
    assert_eq!(rig.applied(), 3);
}

#[test]
fn replaced_client_is_told_by_the_follower_that_forwards_for_its_successor() {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    for client in [1000, 1001] {
        let parted = [0, 2].map(|node| [address(node), address(client)]);
        rig.world.wire.borrow_mut().parted.extend(parted);
    }
    let primary = rig.connect(Route::Own, Start::Open);
    rig.users[primary].paused = true;
    let standby = rig.connect(Route::Own, Start::TakeOver(rig.users[primary].ticket()));
    rig.users[primary].paused = false;
    rig.users[primary].send(b"late");
    assert_eq!(rig.outcomes(primary, 1), [Outcome::Unknown]);
    assert!(rig.users[primary].replaced);
    assert_eq!(rig.execute(standby, &[b"mine"]), [Outcome::Applied]);
    assert_eq!(rig.applied(), 1);
}

#[test]
fn idle_client_is_told_at_once_that_it_was_replaced() {
    for route in [Route::Own, Route::Gateway] {
        let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
        let primary = rig.connect(route, Start::Open);
        let standby = rig.connect(route, Start::TakeOver(rig.users[primary].ticket()));
        assert_eq!(*rig.users[standby].takeover(), Takeover::default());
        let taken = rig.world.now;
        rig.until(|rig| rig.users[primary].replaced);
        assert!(rig.world.now.since(taken) < 50 * Nanos::MILLISECOND);
    }
}

#[test]
fn delayed_copy_of_a_claim_does_not_take_the_session_back() {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    let primary = rig.connect(Route::Own, Start::Open);
    let start = Start::TakeOver(rig.users[primary].ticket());
    let first = rig.add(Route::Own, start);
    let mut hellos = Vec::new();
    while rig.users[first].state() != ClientState::Open {
        rig.step();
        let wire = rig.world.wire.borrow();
        hellos.extend(wire.flying.iter().filter(|it| it.2 == address(1001)).cloned());
    }
    let second = rig.connect(Route::Own, start);
    rig.world.wire.borrow_mut().flying.extend(hellos);
    (0..100).for_each(|_| rig.step());
    assert_eq!(rig.execute(second, &[b"mine"]), [Outcome::Applied]);
    assert!(rig.users[first].replaced);
}

#[test]
fn standby_ignores_the_welcome_of_another_with_the_same_ticket() {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    let primary = rig.connect(Route::Own, Start::Open);
    let start = Start::Resume(rig.users[primary].ticket());
    let [first, second] = [(); 2].map(|()| rig.add(Route::Own, start));
    rig.world.wire.borrow_mut().cut_off.push(address(1002));
    while rig.users[first].state() != ClientState::Open {
        rig.step();
        let flying = &mut rig.world.wire.borrow_mut().flying;
        let copies: Vec<_> = flying.iter().filter(|it| it.3 == address(1001)).cloned().collect();
        flying.extend(copies.into_iter().map(|it| (it.0, it.1, it.2, address(1002), it.4)));
    }
    assert_eq!(rig.users[second].state(), ClientState::Connecting);
}

#[test]
fn new_leader_with_an_unapplied_takeover_gives_the_old_client_no_channel() {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    let primary = rig.connect(Route::Own, Start::Open);
    rig.until(|rig| rig.world.all_applied());
    // No leader commits before its own disk has the entry.
    rig.world.nodes.iter_mut().for_each(|node| node.stalled = true);
    rig.users[primary].paused = true;
    let standby = rig.add(Route::Own, Start::TakeOver(rig.users[primary].ticket()));
    (0..20).for_each(|_| rig.step());
    rig.term = 2;
    rig.world.led_by(1, 2);
    (rig.users[primary].paused, rig.users[standby].paused) = (false, true);
    rig.users[primary].send(b"late");
    (0..200).for_each(|_| rig.step());
    rig.world.nodes.iter_mut().for_each(|node| node.stalled = false);
    rig.users[standby].paused = false;
    rig.until(|rig| rig.users[primary].replaced && rig.users[standby].state() == ClientState::Open);
    assert_eq!(rig.applied(), 0);
}

#[test]
fn takeover_returns_the_stored_replies_and_continues_the_numbers() {
    for route in [Route::Own, Route::Gateway] {
        let mut rig = Rig::new(NEWEST_LEVEL, LOSSY);
        let primary = rig.connect(route, Start::Open);
        let ticket = rig.users[primary].ticket();
        rig.execute(primary, &[b"1", b"2"]);
        let commands: Vec<_> = (3..=40).map(|number| vec![number; 1500]).collect();
        for command in &commands {
            rig.users[primary].send(command);
        }
        rig.until(|rig| rig.applied() == 40);
        rig.users[primary].paused = true;
        let standby = rig.add(route, Start::TakeOver(ticket));
        (0..8).for_each(|_| rig.step());
        rig.fail_over();
        rig.until(|rig| rig.users[standby].state() == ClientState::Open);
        let Takeover { last_applied, replies, .. } = rig.users[standby].takeover().clone();
        assert_eq!(last_applied, ClientSequence(40));
        assert!(replies.iter().map(|reply| reply.number.0).eq(3..=40));
        assert!(replies.iter().map(|reply| &reply.reply).eq(&commands));
        assert!(replies.iter().all(|reply| reply.outcome == Outcome::Applied));
        assert_eq!(rig.users[standby].send(b"new"), ClientSequence(41));
        assert_eq!(rig.outcomes(standby, 1), [Outcome::Applied]);
        assert_eq!(rig.applied(), 41);
    }
}

#[test]
fn other_bytes_under_a_used_number_are_rejected_and_so_is_every_new_command() {
    for route in ROUTES {
        let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
        let primary = rig.connect(route, Start::Open);
        let ticket = rig.users[primary].ticket();
        rig.execute(primary, &[b"a", b"b", b"c"]);
        let standby = rig.connect(route, Start::Resume(ticket));
        // One at a time, so that no reply may be sent ahead of its command.
        assert_eq!(rig.execute(standby, &[b"a"]), [Outcome::Applied]);
        let outcomes = rig.execute(standby, &[b"x", b"c", b"d"]);
        assert_eq!(outcomes, [MISMATCH, Outcome::Applied, AFTER_MISMATCH], "{route:?}");
        assert_eq!(rig.users[standby].ticket().next(), ClientSequence(2));
        assert_eq!(rig.execute(standby, &[b"e"]), [AFTER_MISMATCH]);
        assert_eq!(rig.applied(), 3);
    }
}

#[test]
fn mismatch_still_stops_the_client_after_a_failover() {
    for route in ROUTES {
        let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
        let primary = rig.connect(route, Start::Open);
        let ticket = rig.users[primary].ticket();
        rig.execute(primary, &[b"buy"]);
        let standby = rig.connect(route, Start::Resume(ticket));
        assert_eq!(rig.execute(standby, &[b"cancel"]), [MISMATCH]);
        rig.fail_over();
        assert_eq!(rig.execute(standby, &[b"buy"]), [AFTER_MISMATCH]);
        let next = rig.connect(Route::Own, Start::TakeOver(ticket));
        assert_eq!(rig.execute(next, &[b"cancel"]), [Outcome::Applied]);
        assert_eq!(rig.applied(), 2);
    }
}

#[test]
fn command_whose_reply_is_gone_is_still_compared() {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    let primary = rig.connect(Route::Own, Start::Open);
    let ticket = rig.users[primary].ticket();
    let commands: Vec<_> = (0..100).map(|number| vec![number; usize::from(number)]).collect();
    let mut commands: Vec<&[u8]> = commands.iter().map(Vec::as_slice).collect();
    rig.execute(primary, &commands[..99]);
    rig.execute(primary, &commands[99..]);
    commands[7] = b"another";
    let standby = rig.connect(Route::Own, Start::Resume(ticket));
    let mut expected = vec![Outcome::Forgotten; 100];
    (expected[7], expected[99]) = (MISMATCH, Outcome::Applied);
    assert_eq!(rig.execute(standby, &commands), expected);
}

#[test]
fn batch_differs_from_a_command_with_its_bytes() {
    let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
    let primary = rig.connect(Route::Own, Start::Open);
    let ticket = rig.users[primary].ticket();
    (0..2).for_each(|_| rig.users[primary].send_batch(&[b"a"]));
    rig.outcomes(primary, 2);
    let standby = rig.connect(Route::Gateway, Start::Resume(ticket));
    rig.users[standby].send_batch(&[b"a"]);
    rig.users[standby].send(b"\x01\0\0\0a");
    assert_eq!(rig.outcomes(standby, 2), [Outcome::Applied, MISMATCH]);
}

#[test]
fn command_that_is_unapplied_at_the_takeover_is_compared() {
    for route in ROUTES {
        let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
        let primary = rig.connect(route, Start::Open);
        let ticket = rig.users[primary].ticket();
        rig.world.nodes[0].stalled = true;
        rig.users[primary].send(b"buy");
        (0..10).for_each(|_| rig.step());
        let standby = rig.add(route, Start::Resume(ticket));
        (0..20).for_each(|_| rig.step());
        rig.world.nodes[0].stalled = false;
        assert_eq!(rig.execute(standby, &[b"cancel"]), [MISMATCH], "{route:?}");
    }
}

#[test]
fn takeover_of_an_unknown_session_reports_its_loss() {
    for route in [Route::Own, Route::Gateway] {
        let mut rig = Rig::new(NEWEST_LEVEL, Faults::default());
        let user = rig.add(route, Start::TakeOver("63-1-1-1".parse().unwrap()));
        rig.until(|rig| rig.users[user].state() == LOST);
        assert_eq!((rig.users[user].obstacle, rig.users[user].replaced), (None, false));
    }
}
