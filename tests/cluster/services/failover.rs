//! Crash hints between real processes. The leader timeout is longer than any wait in these tests,
//! so only a hint can start an election.

use crate::group::{Group, PATIENCE};

const LEADER_PROCESS_GONE: &str = "Q-1305";

fn leader(group: &mut Group) -> usize {
    let statuses = group.wait_until("all nodes follow one leader", |statuses| {
        let roles = |role| statuses.iter().filter(|status| status["role"] == role).count();
        roles("leader") == 1 && roles("follower") == statuses.len() - 1
    });
    let place = statuses.iter().position(|status| status["role"] == "leader").unwrap();
    group.runs().nth(place).unwrap()
}

#[test]
fn killed_leader_is_replaced_before_the_timeout_and_a_stopped_one_is_not() {
    assert!(PATIENCE.as_secs() < 60);
    let timing = ["timing.leader_timeout_ms=60000", "timing.session_timeout_min_ms=120000"];
    let mut group = Group::start(3, "echo", &timing);
    let mut caller = group.client("failover");
    caller.call(b"before");
    group.settle();
    let first = leader(&mut group);
    let others: Vec<_> = group.runs().filter(|node| *node != first).collect();

    group.signal(first, "STOP");
    std::thread::sleep(std::time::Duration::from_millis(300));
    group.signal(first, "CONT");
    caller.call(b"paused");
    group.settle();
    assert_eq!(leader(&mut group), first);
    assert!(others.iter().all(|node| group.events_with(*node, LEADER_PROCESS_GONE) == 0));

    group.kill(first);
    caller.call(b"after");
    caller.assert_all_applied();
    for node in others {
        assert_eq!(group.events_with(node, LEADER_PROCESS_GONE), 1, "{}", group.told(node));
    }
}
