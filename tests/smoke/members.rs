//! The member list changes while real nodes run.

use super::start;
use crate::group::{CALM, Group, SMALL, err, out};
use serde_json::Value;

/// The node that leads.
fn leader(group: &mut Group) -> usize {
    let leads = |status: &Value| status["role"] == "leader" && status["quorum"] == true;
    let statuses = group.wait_until("somebody leads", |statuses| statuses.iter().any(leads));
    let leader = statuses.iter().find(|status| leads(status)).unwrap();
    leader["node"].as_u64().unwrap() as usize
}

/// `quorate member …` where the leader is; returns the list then.
fn change(group: &mut Group, args: &[&str]) -> Value {
    let leader = leader(group);
    let output = group.run(leader, "member", &[args, &["--json"]].concat());
    assert!(output.status.success(), "{args:?}: {}", err(&output));
    serde_json::from_str(&out(&output)).unwrap()
}

/// Adds a node to the running group and starts it.
fn join(group: &mut Group) -> usize {
    let folder = group.path().join("group");
    let (address, folder) = (group.free_address(), folder.to_str().unwrap().to_owned());
    let list = change(group, &["add", "--data", &address, "--dir", &folder]);
    let number = list["members"].as_array().unwrap().iter().map(|m| m["node"].as_u64().unwrap());
    let node = number.max().unwrap() as usize;
    group.add_node(node as u16);
    group.start_node(node);
    node
}

#[test]
fn a_group_of_three_grows_to_five_under_load_and_survives_two_losses() {
    let mut group = start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 500, 64);
    for node in [3, 4] {
        assert_eq!(join(&mut group), node);
        group.load(&mut caller, 100, 64);
        let list = change(&mut group, &["promote", &node.to_string()]);
        assert_eq!(list["members"][node]["role"], "voter", "{list}");
    }
    group.load(&mut caller, 100, 64);
    let statuses = group.settle();
    assert!(statuses.iter().all(|status| status["standing"] == "voter"), "{statuses:#?}");
    let leader = leader(&mut group);
    let lost: Vec<_> = (0..5).filter(|node| *node != leader).take(2).collect();
    for node in &lost {
        group.kill(*node);
    }
    caller.load(50, 64);
    caller.assert_all_applied();
    for node in &lost {
        group.start_node(*node);
    }
    group.settle();
    caller.close();
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&caller);
    // What the log says holds for all of them, whatever their configurations say.
    group = group.start_all();
    group.wait_until("all hear each other", |statuses| {
        statuses.iter().all(|status| status["present"].as_array().unwrap().len() == 5)
    });
    let lists: Vec<_> = (0..5).map(|node| out(&group.run(node, "members", &[]))).collect();
    assert!(lists.iter().all(|list| *list == lists[0] && list.lines().count() == 6), "{lists:#?}");
    group.stop_all();
}

/// Nobody has to wait for a time-out, whoever is asked.
#[test]
fn the_leader_itself_is_removed_and_hands_the_lead_over_first() {
    let mut group = start(4, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 50, 64);
    for asked_of_itself in [true, false] {
        let first = leader(&mut group);
        let running: Vec<_> = group.runs().collect();
        let other = running.into_iter().find(|node| *node != first).unwrap();
        let at = if asked_of_itself { first } else { other };
        // The cluster's start may have needed a transfer too.
        let earlier = group.events_with(first, "Q-1115");
        let output = group.run(at, "member", &["remove", &first.to_string()]);
        assert!(output.status.success(), "{}", err(&output));
        assert_eq!(
            group.events_with(first, "Q-1115"),
            earlier + 1,
            "as planned: {}",
            group.events(first)
        );
        group.stop(first);
        caller.load(50, 64);
    }
    caller.assert_all_applied();
    caller.close();
    let left = group.settle();
    assert!(left.len() == 2 && left.iter().all(|status| status["standing"] == "voter"));
}

/// Also checks: its log may never say so, as nobody sends it anything any more.
#[test]
fn a_node_that_is_removed_while_it_runs_is_told_so() {
    for transport in ["transport.kind=unicast", "transport.kind=auto"] {
        let mut group = start(3, "echo", &[SMALL, CALM, &[transport]].concat());
        let removed = (leader(&mut group) + 1) % 3;
        change(&mut group, &["remove", &removed.to_string()]);
        group.wait_until("it knows", |statuses| statuses[removed]["standing"] == "removed");
        assert_eq!(group.events_with(removed, "Q-1002"), 1, "{}", group.events(removed));
        let order = group.run(removed, "set", &["takeover", "automatic"]);
        assert!(err(&order).contains("was removed from the cluster"), "{}", err(&order));
        group.stop(removed);
        // Nor does it forget that it cannot come back by itself.
        group.start_node(removed);
        group.wait_until("it is told again", |statuses| statuses[removed]["standing"] == "removed");
    }
}

#[test]
fn a_dead_node_is_replaced_and_does_no_harm_when_it_comes_back() {
    let mut group = start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    group.load(&mut caller, 100, 64);
    let leader = leader(&mut group);
    let dead = (leader + 1) % 3;
    group.kill(dead);
    let list = change(&mut group, &["remove", &dead.to_string()]);
    let new = join(&mut group);
    assert_eq!(new, 3, "the number of the one that left is not given again: {list}");
    change(&mut group, &["promote", "3"]);
    group.load(&mut caller, 100, 64);
    let term = group.status(leader).unwrap()["term"].clone();
    // It knows nothing of it, and stands for its old group.
    group.start_node(dead);
    group.wait_until("it is refused", |_| true);
    while group.events_with(leader, "Q-1008") == 0 {
        caller.load(10, 64);
    }
    caller.load(100, 64);
    caller.assert_all_applied();
    let status = group.status(leader).unwrap();
    assert_eq!((&status["role"], &status["term"]), (&"leader".into(), &term), "undisturbed");
    assert_eq!(group.status(dead).unwrap()["role"], "none");
    group.kill(dead);
    caller.close();
    group.settle();
}
