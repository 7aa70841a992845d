//! Groups of real processes: the events of a quorum that is lost and regained, and leadership transfers that go wrong.

use std::thread;
use std::time::{Duration, Instant};

use crate::group::{CALM, Caller, Group, PATIENCE, SMALL, STEADY, err};
use serde_json::Value;

/// One leads with a quorum, and all others follow it.
fn whole(statuses: &[Value]) -> bool {
    let leads = |status: &&Value| status["role"] == "leader" && status["quorum"] == true;
    statuses.iter().filter(leads).count() == 1
        && statuses
            .iter()
            .all(|status| status["role"] != "none" && status["leader"] == statuses[0]["leader"])
}

fn leader(group: &mut Group) -> usize {
    let statuses = group.wait_until("one leads and the others follow it", whole);
    statuses[0]["leader"].as_u64().unwrap() as usize
}

/// Stops everything in order; each command is in the log once, as it was acknowledged.
fn finish(mut group: Group, mut caller: Caller) {
    caller.drain();
    caller.close();
    caller.assert_all_applied();
    group.settle();
    group.stop_all();
    let log = group.replay_all();
    log.assert_holds(&caller);
    assert_eq!(log.commands.len(), caller.done.len());
}

#[test]
fn that_the_quorum_is_lost_and_regained_is_an_event_each_time() {
    let mut group = Group::start(3, "echo", &[SMALL, STEADY].concat());
    let mut caller = group.client("load");
    caller.load(20, 64);
    let lead = leader(&mut group);
    let count = |group: &Group, code: &str| -> usize {
        (0..3).map(|node| group.events_with(node, code)).sum()
    };
    let (lost, regained) = (count(&group, "Q-1009"), count(&group, "Q-1101"));
    for round in 1..=2 {
        let lead = if round == 1 { lead } else { leader(&mut group) };
        let others: Vec<_> = (0..3).filter(|node| *node != lead).collect();
        for node in &others {
            group.kill(*node);
        }
        group.wait_until("it is lost", |statuses| statuses[0]["quorum"] == false);
        assert_eq!(count(&group, "Q-1009"), lost + round, "{}", group.events(lead));
        assert_eq!(count(&group, "Q-1101"), regained + round - 1);
        for node in &others {
            group.start_node(*node);
        }
        group.wait_until("all are back", whole);
        caller.load(20, 64);
        assert_eq!(count(&group, "Q-1101"), regained + round, "by whoever leads now");
    }
    finish(group, caller);
}

#[test]
fn a_target_that_dies_or_is_late_and_orders_that_overlap_cost_nothing_and_the_lead_goes_later() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    caller.load(50, 64);
    assert_eq!(leader(&mut group), 0);
    // A target that lags would fail for that reason instead.
    group.settle();
    // It stands still while the leader waits for it, and meanwhile the lead is to go there once more.
    group.signal(1, "STOP");
    let outputs = thread::scope(|scope| {
        let order = || scope.spawn(|| group.run(0, "transfer", &["--to", "1"]));
        [order(), order()].map(|order| order.join().unwrap())
    });
    assert!(outputs.iter().all(|output| output.status.code() == Some(1)), "{outputs:?}");
    let told = outputs.map(|output| err(&output));
    assert_eq!(
        told.iter().filter(|told| told.contains("this node remains leader")).count(),
        1,
        "{told:?}"
    );
    let busy = "a leadership transfer to node 1 is in progress";
    assert_eq!(told.iter().filter(|told| told.contains(busy)).count(), 1, "{told:?}");
    group.signal(1, "CONT");
    assert_eq!(leader(&mut group), 0);
    caller.load(20, 64);
    // One that joins late is given the lead once it has caught up.
    group.kill(1);
    caller.load(50, 64);
    group.start_node(1);
    let deadline = Instant::now() + PATIENCE;
    while !group.run(0, "transfer", &["--to", "1"]).status.success() {
        assert!(Instant::now() < deadline, "never");
        thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(leader(&mut group), 1);
    caller.load(20, 64);
    assert_eq!(caller.host.client.session(), Some(caller.session()));
    finish(group, caller);
}
