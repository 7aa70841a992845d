//! The life of a node among others, and what each of them tells of it.

use std::fs;

use crate::group::{CALM, Group, SMALL, err};
use serde_json::Value;

/// All running nodes know who leads, and miss nobody of `members`.
fn whole(group: &mut Group, members: usize) -> usize {
    let statuses = group.wait_until("all know each other", |statuses| {
        let leader = &statuses[0]["leader"];
        !leader.is_null()
            && statuses.iter().all(|status| {
                let present = status["present"].as_array().map_or(0, Vec::len);
                status["leader"] == *leader && present == members
            })
    });
    statuses[0]["leader"].as_u64().unwrap() as usize
}

/// Events of a code on each node.
fn told(group: &Group, code: &str) -> Vec<usize> {
    (0..group.nodes.len()).map(|node| group.events_with(node, code)).collect()
}

/// Also checks: that it was made is told, and nobody answers for it while it is stopped.
#[test]
fn a_node_is_stopped_deleted_and_made_again_from_nothing() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let node = (whole(&mut group, 3) + 1) % 3;
    let mut caller = group.client("load");
    caller.load(50, 64);
    group.settle();
    assert_eq!(told(&group, "Q-1001"), [1, 1, 1]);
    let stopped = group.run(node, "stop", &[]);
    assert!(stopped.status.success(), "{}", err(&stopped));
    assert!(group.wait_end(node).success());
    let asked = group.run(node, "status", &[]);
    assert_eq!(asked.status.code(), Some(1));
    assert!(err(&asked).contains("the node is not running"), "{}", err(&asked));
    fs::remove_dir_all(group.data(node)).unwrap();
    caller.load(50, 64);
    group.start_node(node);
    group.wait_until("it votes again", |statuses| {
        statuses.iter().all(|status| status["standing"] == "voter")
    });
    assert_eq!(told(&group, "Q-1001"), [1, 1, 1], "the new directory has its own");
    caller.close();
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&caller);
}

/// Also checks: that it is back is told, and each node says who is there and who leads.
#[test]
fn that_a_member_left_is_told_by_the_others_once() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let leader = whole(&mut group, 3);
    let node = (leader + 1) % 3;
    for round in 1..=2 {
        let (left, joined) = (told(&group, "Q-1006"), told(&group, "Q-1005"));
        group.kill(node);
        assert_eq!(whole(&mut group, 2), leader, "round {round}");
        group.start_node(node);
        assert_eq!(whole(&mut group, 3), leader);
        for other in (0..3).filter(|other| *other != node) {
            let events = group.events(other);
            assert_eq!(group.events_with(other, "Q-1006"), left[other] + 1, "{events}");
            assert_eq!(group.events_with(other, "Q-1005"), joined[other] + 1, "{events}");
        }
    }
}

/// Also checks: who takes a role says so.
#[test]
fn a_hand_over_is_told_when_it_is_asked_for_and_when_it_is_over() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let old = whole(&mut group, 3);
    let new = (old + 1) % 3;
    let roles = told(&group, "Q-1010");
    let order = |group: &Group, from: usize, to: usize| {
        group.run(from, "transfer", &["--to", &to.to_string()])
    };
    // If another node won the first election, the start has made a transfer already.
    let events = ["Q-1007", "Q-1115", "Q-1116"];
    let earlier = events.map(|code| told(&group, code));
    let added = |group: &Group, node: usize| {
        [0, 1, 2].map(|at| group.events_with(node, events[at]) - earlier[at][node])
    };
    assert!(order(&group, old, new).status.success());
    assert_eq!(whole(&mut group, 3), new);
    assert_eq!(added(&group, old), [1, 1, 0]);
    for (node, before) in roles.into_iter().enumerate() {
        assert!(group.events_with(node, "Q-1010") > before, "{}", group.events(node));
    }
    // One that does not take over.
    group.signal(old, "STOP");
    let refused = order(&group, new, old);
    group.signal(old, "CONT");
    assert_eq!(refused.status.code(), Some(1));
    assert_eq!(added(&group, new), [1, 0, 1], "{}", group.events(new));
    assert_eq!(whole(&mut group, 3), new);
}

/// Also checks: it never serves.
#[test]
fn a_node_that_does_not_belong_is_told_refused_and_harms_nobody() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let leader = whole(&mut group, 3);
    let node = (leader + 1) % 3;
    let mut caller = group.client("load");
    caller.load(20, 64);
    group.kill(node);
    assert_eq!(whole(&mut group, 2), leader);
    group.start_node_with(node, &["group.sessions_max=77"]);
    let deadline = std::time::Instant::now() + crate::group::PATIENCE;
    while told(&group, "Q-1008").iter().enumerate().any(|(other, n)| other != node && *n == 0) {
        assert!(std::time::Instant::now() < deadline, "{}", group.events(leader));
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    assert!(group.events(leader).contains("group.sessions_max"), "{}", group.events(leader));
    caller.load(50, 64);
    let status = group.status(node).unwrap();
    assert_eq!((&status["role"], &status["quorum"]), (&"none".into(), &Value::Bool(false)));
    assert_eq!(group.status(leader).unwrap()["role"], "leader");
    group.kill(node);
    group.start_node(node);
    assert_eq!(whole(&mut group, 3), leader);
    caller.load(20, 64);
    caller.assert_all_applied();
}

#[test]
fn first_signal_during_a_stop_does_not_abort_it() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    for node in 0..3 {
        group.ask_to_stop(node);
        group.signal(node, "TERM");
        let status = group.wait_end(node);
        assert!(status.success(), "node {node}: {status}");
    }
}
