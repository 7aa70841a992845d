//! Crash hints. The rig's leader timeout is 150 ms and its heartbeat interval 10 ms.

use crate::election::Input;
use crate::election::rig::{Rig, TIMEOUT_NS};
use crate::message::Message;
use quorate_base::frame::members::DesignatedPrimary;
use quorate_base::link::CoreToControl;
use quorate_base::types::{Nanos, NodeId, Sequence};

/// A settled group that node 0 leads.
fn group(priorities: &[u8]) -> Rig {
    let mut rig = Rig::lived(priorities);
    assert_eq!(rig.settle(), 0);
    rig.run(20);
    rig.sent.clear();
    rig
}

fn hint(rig: &mut Rig, nodes: &[usize]) {
    for &node in nodes {
        rig.nodes[node].machine.crash_hint(rig.now, NodeId(0));
    }
}

/// Milliseconds until another node leads.
fn failover_ms(rig: &mut Rig) -> u64 {
    rig.until(1000, |rig| rig.leader().is_some_and(|node| node != 0)).expect("a new leader")
}

fn suspects(rig: &Rig, node: usize) -> bool {
    rig.nodes[node].machine.suspected_leader().is_some()
}

#[test]
fn hinted_voters_elect_after_two_silent_heartbeat_intervals() {
    for priorities in [&[1, 1, 1][..], &[1, 0, 1], &[1; 5]] {
        let mut rig = group(priorities);
        rig.kill(0);
        hint(&mut rig, &(1..priorities.len()).collect::<Vec<_>>());
        rig.run(19);
        let canvasses =
            rig.sent.iter().filter(|(_, it)| matches!(it.message, Message::Canvass { .. }));
        let asked: Vec<_> = canvasses.map(|(to, _)| to.0).collect();
        assert!(!asked.is_empty() && asked.iter().all(|to| *to == 0), "only probes: {asked:?}");
        assert!(failover_ms(&mut rig) <= 7, "{priorities:?}");
    }
}

#[test]
fn late_hint_still_gives_the_probe_one_heartbeat_interval() {
    let mut rig = group(&[1; 3]);
    rig.kill(0);
    rig.run(50);
    hint(&mut rig, &[1]);
    assert_eq!(rig.until(100, |rig| suspects(rig, 1)), Some(10));
}

#[test]
fn best_candidate_asks_again_as_soon_as_a_later_voter_suspects() {
    let mut rig = group(&[1; 3]);
    rig.kill(0);
    hint(&mut rig, &[1]);
    rig.run(32);
    hint(&mut rig, &[2]);
    assert!(failover_ms(&mut rig) <= 16);
    assert_eq!(rig.leader(), Some(1));
}

#[test]
fn voter_without_its_own_hint_waits_for_the_timeout() {
    for hinted in [1, 2] {
        let mut rig = group(&[1; 3]);
        rig.kill(0);
        hint(&mut rig, &[hinted]);
        assert!((150..175).contains(&failover_ms(&mut rig)));
    }
}

#[test]
fn false_hints_change_nothing_while_the_leader_answers() {
    let mut rig = group(&[1; 3]);
    for _ in 0..300 {
        hint(&mut rig, &[1, 2]);
        rig.step();
        assert!(!suspects(&rig, 1) && !suspects(&rig, 2));
    }
    assert_eq!(rig.leaders.len(), 1);
}

#[test]
fn answered_probe_restores_the_full_timeout() {
    let mut rig = group(&[1; 3]);
    hint(&mut rig, &[1, 2]);
    rig.run(4);
    rig.nodes[0].paused = true;
    assert!(failover_ms(&mut rig) >= 150);
}

#[test]
fn message_sent_before_the_crash_only_restarts_the_silence() {
    let mut rig = group(&[1; 3]);
    let term = rig.nodes[0].machine.promised().term.0;
    rig.kill(0);
    hint(&mut rig, &[1, 2]);
    rig.run(5);
    rig.deliver(1, 0, term, Message::StateHash { sequence: Sequence(1), hash: 1 });
    assert_eq!(rig.until(100, |rig| suspects(rig, 1)), Some(20));
}

#[test]
fn voter_follows_again_when_the_suspected_leader_speaks() {
    let mut rig = group(&[1; 3]);
    rig.nodes[0].paused = true;
    hint(&mut rig, &[1]);
    rig.run(30);
    assert!(suspects(&rig, 1));
    rig.nodes[0].paused = false;
    rig.step();
    assert!(!suspects(&rig, 1) && rig.nodes[1].machine.is_led_by(NodeId(0)));
}

#[test]
fn hint_about_another_node_is_ignored() {
    let mut rig = group(&[1; 3]);
    rig.kill(0);
    rig.nodes[1].machine.crash_hint(rig.now, NodeId(2));
    assert_eq!(rig.until(100, |rig| suspects(rig, 1)), None);
}

#[test]
fn hint_is_ignored_while_the_group_stops() {
    let mut rig = group(&[1; 3]);
    let position = rig.nodes[1].recency.tail.0;
    let stops = CoreToControl::GroupStops { position, sequence: Sequence(9), leads: false };
    rig.nodes[1].machine.handle(rig.now, Input::Core(stops));
    rig.kill(0);
    hint(&mut rig, &[1]);
    assert_eq!(rig.until(100, |rig| suspects(rig, 1)), None);
}

#[test]
fn hint_does_not_shorten_the_solo_wait() {
    let goes_alone_ms = |hinted: &[usize]| {
        let mut rig = group(&[1; 2]);
        let primary =
            DesignatedPrimary { alone: NodeId(1), other: NodeId(0), parted: false, wait_s: 1 };
        rig.nodes[1].machine.agree(Some(primary), Nanos::SECOND);
        rig.kill(0);
        hint(&mut rig, hinted);
        rig.run(30);
        assert_eq!(suspects(&rig, 1), !hinted.is_empty());
        rig.until(2000, |rig| !rig.nodes[1].up).expect("it continues alone")
    };
    assert_eq!(goes_alone_ms(&[1]), goes_alone_ms(&[]));
}

#[test]
fn hint_does_not_shorten_the_edge_waits() {
    let mut rig = group(&[1; 3]);
    let crash = rig.now;
    assert_eq!(rig.nodes[0].machine.edge_waits_start(crash), crash, "no predecessor");
    rig.kill(0);
    hint(&mut rig, &[1, 2]);
    assert!(failover_ms(&mut rig) < 30);
    assert!(rig.nodes[1].machine.edge_waits_start(rig.now) >= crash.plus(TIMEOUT_NS));
}
