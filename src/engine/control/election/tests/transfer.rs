//! Leadership transfers: what is durable before the leader stops, and what a reservation permits.

use crate::election::rig::{Rig, Role, TIMEOUT_NS, leadership, member, recency};
use crate::event::{Event, TransferFailure};
use crate::message::{Message, VoterStatus};
use quorate_base::link::{ControlToCore, Recency};
use quorate_base::types::{Nanos, NodeId, Tail, Term};

const TIMEOUT_MS: u64 = TIMEOUT_NS / Nanos::MILLISECOND;
const TO: NodeId = NodeId(1);
const RESERVE: Message = Message::Reserve { term: Term(3), candidate: TO };

/// Node 0 leads term 2 and has heard from every member.
fn led(nodes: usize) -> Rig {
    let mut rig = Rig::lived(&vec![1; nodes]);
    assert_eq!(rig.settle(), 0);
    rig.run(600);
    rig
}

/// Node 0 transfers to node 1, and its core has stopped accepting commands.
fn stopped(nodes: usize) -> Rig {
    let mut rig = led(nodes);
    rig.nodes[0].machine.transfer(rig.now, TO).expect("begun");
    rig.execute(0);
    assert!(rig.until(20, stops).is_some());
    rig
}

fn stops(rig: &Rig) -> bool {
    rig.nodes[0].reported.contains(&ControlToCore::HandOver { to: TO })
}

fn writes(rig: &Rig) -> usize {
    rig.nodes.iter().map(|node| node.writes).sum()
}

/// How many votes `from` granted to node 1 in `term`.
fn grants(rig: &Rig, from: u16, term: u32) -> usize {
    let grant = |(to, sent): &&(NodeId, crate::message::Envelope)| {
        (*to, sent.from, sent.leadership) == (TO, NodeId(from), leadership(term))
            && matches!(sent.message, Message::Vote { granted: true, .. })
    };
    rig.sent.iter().filter(grant).count()
}

#[test]
fn transfer_writes_no_hard_state_while_commands_are_stopped() {
    for nodes in [2, 3, 5] {
        let mut rig = led(nodes);
        let before = writes(&rig);
        rig.nodes[0].machine.transfer(rig.now, TO).expect("begun");
        rig.execute(0);
        assert!(rig.until(20, stops).is_some());
        assert_eq!(writes(&rig), before + nodes, "each has kept its vote");
        assert!(
            rig.nodes
                .iter()
                .all(|node| !node.reported.contains(&ControlToCore::Fence(leadership(3)))),
            "and the old leadership went on"
        );
        assert!(rig.until(50, |rig| rig.leader() == Some(1) && rig.settled()).is_some());
        assert_eq!(writes(&rig), before + nodes, "nobody waited for a disk");
        assert_eq!(rig.nodes[1].role, Role::Leads(leadership(3)));
        for node in &rig.nodes {
            let reported = |order| node.reported.iter().position(|reported| *reported == order);
            let fenced =
                reported(ControlToCore::Fence(leadership(3))).expect("fenced before the vote");
            let lead = reported(ControlToCore::Lead(leadership(3)));
            assert!(lead.is_none_or(|lead| lead > fenced));
        }
        assert!(rig.nodes[0].events.contains(&Event::Transferred { to: TO }));
    }
}

#[test]
fn leader_serves_and_resends_while_a_reservation_is_missing() {
    let mut rig = led(3);
    rig.nodes[1].paused = true;
    rig.nodes[0].machine.transfer(rig.now, TO).expect("begun");
    rig.execute(0);
    rig.run(50);
    assert!(!stops(&rig), "its target has kept nothing yet");
    rig.nodes[1].paused = false;
    assert!(rig.until(30, |rig| rig.leader() == Some(1)).is_some());
}

#[test]
fn transfer_waits_only_briefly_for_voters_beyond_a_quorum() {
    let mut rig = led(3);
    rig.nodes[2].paused = true;
    rig.nodes[0].machine.transfer(rig.now, TO).expect("begun");
    rig.execute(0);
    let passed = rig.until(TIMEOUT_MS, |rig| rig.leader() == Some(1)).expect("handed over");
    assert!(passed < TIMEOUT_MS / 2, "{passed} ms");
}

#[test]
fn failed_transfer_leaves_a_working_leader() {
    let mut rig = stopped(3);
    rig.kill(1);
    rig.run(2 * TIMEOUT_MS);
    let why = TransferFailure::TooSlow;
    assert!(rig.nodes[0].events.contains(&Event::TransferFailed { to: TO, why }));
    rig.run(2000);
    assert_eq!(rig.leaders, [(leadership(2), NodeId(0))], "no term was raised");
    assert_eq!(rig.nodes[2].role, Role::Follows(leadership(2), NodeId(0)));
    // A restarted node reports the reserved term, so the leader campaigns above it.
    rig.restart(1);
    rig.run(600);
    assert_eq!(rig.settle(), 0);
    assert_eq!(rig.nodes[1].role, Role::Follows(leadership(4), NodeId(0)));
    // The next transfer works as usual.
    rig.run(600);
    rig.nodes[0].machine.transfer(rig.now, TO).expect("begun");
    rig.execute(0);
    assert!(rig.until(50, |rig| rig.leader() == Some(1)).is_some());
}

#[test]
fn reservations_do_not_delay_failover() {
    let mut rig = stopped(3);
    rig.cut = vec![(0, 1), (0, 2)]; // the request to campaign is lost
    rig.run(2);
    rig.kill(0);
    let passed = rig.until(1000, |rig| rig.leader().is_some()).expect("another leads");
    assert!(passed < 5 * TIMEOUT_MS / 2, "{passed} ms");
    rig.cut.clear();
    rig.restart(0);
    assert_ne!(rig.settle(), 0);
}

#[test]
fn reserved_vote_is_refused_to_other_candidates() {
    let mut rig = led(3);
    for node in [0, 2] {
        rig.deliver(2, 0, 2, RESERVE);
        assert_eq!(rig.nodes[2].settings.vote, Some(TO));
        let request = Message::VoteRequest {
            recency: recency(9, 4096),
            instance: 7,
            transfer: true,
            asked: 0,
        };
        rig.deliver(2, node, 3, request);
        assert_eq!(rig.nodes[2].settings.vote, Some(TO));
    }
    let granted = rig.sent.iter().filter(|(_, sent)| {
        sent.from == NodeId(2)
            && sent.leadership == leadership(3)
            && matches!(sent.message, Message::Vote { granted: true, .. })
    });
    assert_eq!(granted.count(), 0);
}

#[test]
fn reserved_vote_is_refused_to_an_older_log_even_after_a_restart() {
    let behind =
        Message::VoteRequest { recency: recency(2, 64), instance: 7, transfer: true, asked: 0 };
    let level =
        Message::VoteRequest { recency: recency(2, 128), instance: 7, transfer: true, asked: 0 };
    for restarts in [false, true] {
        let mut rig = led(3);
        rig.deliver(2, 0, 2, RESERVE);
        rig.nodes[2].recency = recency(2, 128);
        if restarts {
            rig.kill(2);
            rig.restart(2);
        }
        rig.deliver(2, 1, 3, behind);
        assert_eq!(grants(&rig, 2, 3), 0, "restarted: {restarts}");
        rig.deliver(2, 1, 3, behind);
        assert_eq!(grants(&rig, 2, 3), 0, "nor when it is asked again");
        rig.deliver(2, 1, 3, level);
        rig.deliver(2, 1, 3, level);
        assert_eq!(grants(&rig, 2, 3), 2, "the same answer, again");
    }
}

#[test]
fn only_clean_followers_reserve_and_only_for_their_leader() {
    let mut rig = led(3);
    for (from, term) in [(1, 2), (0, 1), (0, 3)] {
        rig.deliver(2, from, term, RESERVE);
    }
    let unknown = Message::Reserve { term: Term(3), candidate: NodeId(9) };
    rig.deliver(2, 0, 2, unknown);
    rig.deliver(2, 0, 2, Message::Reserve { term: Term(2), candidate: TO });
    assert_eq!(rig.nodes[2].settings.promised, leadership(2));
    let mut rig = Rig::new((0..3).map(|node| member(node, &[1; 3], 1)));
    rig.nodes[2].settings.standing = VoterStatus::Provisional;
    rig.restart(2);
    rig.settle();
    rig.deliver(2, 0, 2, RESERVE);
    assert_eq!(rig.nodes[2].settings.promised, leadership(2));
}

#[test]
fn a_vote_counts_for_no_log_that_is_shorter_than_the_one_it_was_granted_to() {
    for (longer, leads) in [(0, true), (32, false)] {
        let mut rig = led(3);
        rig.cut = vec![(1, 0), (1, 2)];
        rig.deliver(1, 0, 2, RESERVE);
        let Recency { last, tail } = rig.nodes[1].recency;
        let least = Recency { last, tail: Tail(tail.0.plus(longer)) };
        let (instance, standing) = (rig.nodes[1].settings.instance, VoterStatus::Clean);
        let incarnation = rig.nodes[2].settings.incarnation;
        let vote =
            Message::Vote { granted: true, instance, standing, incarnation, least, led: false };
        rig.deliver(1, 0, 2, Message::Stand);
        rig.deliver(1, 2, 3, vote);
        assert_eq!(rig.nodes[1].role == Role::Leads(leadership(3)), leads);
    }
}

#[test]
fn repeated_vote_names_the_log_it_was_granted_to() {
    let mut rig = led(3);
    rig.deliver(2, 0, 2, RESERVE);
    let ask = |tail, instance| Message::VoteRequest {
        recency: recency(2, tail),
        instance,
        transfer: true,
        asked: 0,
    };
    // The candidate restarted with a shorter log, and campaigns in the same term.
    rig.deliver(2, 1, 3, ask(4096, 7));
    rig.deliver(2, 1, 3, ask(64, 8));
    let granted = rig.sent.iter().filter_map(|(_, sent)| match sent.message {
        Message::Vote { granted: true, instance, least, .. } if sent.from == NodeId(2) => {
            (sent.leadership == leadership(3)).then_some((instance, least))
        }
        _ => None,
    });
    let to = recency(2, 4096);
    assert_eq!(granted.collect::<Vec<_>>(), [(7, to), (8, to)]);
}

#[test]
fn leader_that_gives_up_stops_its_core_although_reserved_voters_still_follow() {
    let mut rig = led(3);
    // Both followers reserve a vote, and their confirmations are lost.
    rig.cut = vec![(1, 0), (2, 0)];
    for follower in [1, 2] {
        rig.deliver(follower, 0, 2, RESERVE);
    }
    rig.run(2);
    rig.cut.clear();
    for follower in [1, 2] {
        rig.deliver(0, follower, 3, Message::Canvass { round: 1 });
    }
    let leads_again = |rig: &Rig| {
        let leads = |role| matches!(role, Role::Leads(of) if of > leadership(2));
        rig.nodes.iter().any(|node| leads(node.role) && node.machine.leads())
    };
    assert!(rig.until(10 * TIMEOUT_MS, leads_again).is_some());
}

#[test]
fn leader_of_a_term_below_the_reserved_one_is_not_followed() {
    let mut rig = led(3);
    rig.deliver(2, 0, 2, Message::Reserve { term: Term(4), candidate: TO });
    rig.deliver(2, 1, 3, Message::Lead { founder: None, covers: false });
    assert_eq!(rig.nodes[2].settings.promised, leadership(4));
    assert_eq!(rig.nodes[2].role, Role::Follows(leadership(2), NodeId(0)));
}

#[test]
fn log_sync_from_a_term_below_the_reserved_one_keeps_the_reservation() {
    let mut rig = Rig::lived(&[2, 1, 0]);
    assert_eq!(rig.settle(), 0);
    rig.run(600);
    rig.deliver(1, 0, 2, Message::Reserve { term: Term(4), candidate: TO });
    rig.nodes[2].recency = recency(3, 4096);
    rig.kill(0);
    assert!(rig.until(2000, |rig| !rig.nodes[1].pulls.is_empty()).is_some());
    assert!(rig.nodes[1].settings.promised >= leadership(4));
}
