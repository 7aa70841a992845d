//! `recover` and `rejoin`, and the situations in which nodes wait for them.

use std::fs;

use crate::group::{Group, SMALL, STEADY, out};
use crate::processes::backup::set_aside;
use crate::services::forced::{commit, leader, refused, succeeds, wait_until_whole};

fn three() -> Group {
    Group::start(3, "echo", &[SMALL, STEADY].concat())
}

fn wait_for_advice(group: &mut Group, node: usize, advice: &str) {
    // Until a node has heard all others, it advises starting them, and mentions a recovery too.
    let is_wanted = |next: &str| next.contains(advice) && !next.starts_with("start ");
    group.wait_until(advice, |all| {
        let own = all.iter().find(|it| it["node"] == node);
        own.and_then(|it| it["histories"]["next"].as_str()).is_some_and(is_wanted)
    });
    let text = out(&group.run(node, "status", &[]));
    assert!(text.lines().last().unwrap().starts_with("next "), "{text}");
}

#[test]
fn late_master_waits_also_while_the_majority_is_down() {
    crate::group::allow_forked_histories();
    let mut group = three();
    group.settle();
    group.stop_all();
    let plan = out(&group.run(0, "recover", &["--yes"]));
    assert!(plan.contains("[1, 2] are a majority"), "{plan}");
    group.start_node(0);
    commit(&group, 30);
    group.stop(0);
    (1..3).for_each(|node| group.start_node(node));
    let kept = commit(&group, 3);
    group.start_node(0);
    wait_for_advice(&mut group, 0, "`quorate rejoin` on this node");
    wait_for_advice(&mut group, 1, "`quorate rejoin` on node 0");
    let text = out(&group.run(0, "status", &[]));
    assert!(text.contains("holds generation 1.") && text.contains("holds generation 2."), "{text}");
    // The advice comes before the stored verdict. A follower also stores a wait for a moment, if it meets
    // node 0 before its leader has announced the new commands.
    let waits = [0, 1, 2].map(|node| group.data(node).join("snapshots/.awaited-history"));
    group.wait_until("only node 0 has stored a wait", |_| {
        waits.iter().map(|file| file.exists()).eq([true, false, false])
    });
    group.stop_all();

    refused(&group, 0, "rejoin", &["--yes"], "may be the only copy");
    group.start_node(0);
    wait_for_advice(&mut group, 0, "only if the other history is lost");
    group.stop(0);
    (1..3).for_each(|node| group.start_node(node));
    // The two still wait for node 0 before their first election, and its member list has no vote for them.
    group.wait_until("both answer", |all| all.len() == 2);
    refused(&group, 0, "recover", &["--yes"], "stop its nodes first");
    let leads = leader(&mut group);
    succeeds(&group, 0, "rejoin", &["--yes"]);
    group.start_node(0);
    group.wait_for_event(leads, "Q-1424");
    assert!(group.events(leads).contains("with 30 commands"));
    wait_until_whole(&mut group);
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

#[test]
fn abandoned_restore_discards_no_later_command() {
    crate::group::allow_forked_histories();
    let mut group =
        Group::start(2, "echo", &[SMALL, STEADY, &["members.1.observer=true"]].concat());
    group.settle();
    group.stop_all();
    let backup = group.path().join("backup").display().to_string();
    succeeds(&group, 1, "backup", &["--to", &backup]);
    succeeds(&group, 1, "recover", &["--from", &backup, "--yes"]);
    group.start_node(0);
    let kept = commit(&group, 3);
    group.stop(0);
    group.start_node(1);
    leader(&mut group);
    group.start_node(0);
    wait_for_advice(&mut group, 1, "`quorate rejoin` on this node");
    succeeds(&group, 1, "rejoin", &["--yes"]);
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

#[test]
fn replaced_host_stops_although_it_knows_no_member_that_is_left() {
    crate::group::allow_forked_histories();
    let mut group =
        Group::start(2, "echo", &[SMALL, STEADY, &["members.1.observer=true"]].concat());
    group.settle();
    group.stop_all();
    succeeds(&group, 1, "recover", &["--yes"]);
    group.start_node(1);
    leader(&mut group);
    succeeds(&group, 1, "member", &["remove", "0"]);
    let folder = group.path().join("group").display().to_string();
    succeeds(&group, 1, "member", &["add", "--data", &group.free_address(), "--dir", &folder]);
    group.add_node(2);
    group.start_node(2);
    succeeds(&group, 1, "member", &["promote", "2"]);
    group.lead(2);
    succeeds(&group, 2, "member", &["remove", "1"]);
    group.stop(1);
    group.start_node(0);
    group.wait_for_event(0, "Q-1181");
    assert_eq!(leader(&mut group), 2);
}

#[test]
fn last_copy_is_protected_and_an_old_disk_brings_the_cluster_back() {
    crate::group::allow_forked_histories();
    let mut group = three();
    let kept = commit(&group, 20);
    group.settle();
    group.stop_all();
    for node in [1, 2] {
        refused(&group, node, "rejoin", &["--yes"], "may be the only copy");
        set_aside(&group, node);
    }
    (0..3).for_each(|node| group.start_node(node));
    wait_for_advice(&mut group, 1, "`quorate recover` on node 0");
    group.wait_for_event(1, "Q-1423");
    group.stop(0);
    refused(&group, 0, "rejoin", &["--yes"], "may be the only copy");
    fs::remove_dir_all(group.data(0)).unwrap();
    let old = group.data(1).join(".set-aside-1").display().to_string();
    succeeds(&group, 0, "recover", &["--from", &old, "--yes"]);
    group.start_node(0);
    wait_until_whole(&mut group);
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

#[test]
fn restore_of_one_node_never_rolls_the_cluster_back_and_a_recovery_does_without_a_host() {
    crate::group::allow_forked_histories();
    let mut group = three();
    let kept = commit(&group, 5);
    group.settle();
    group.stop(1);
    let backup = group.path().join("backup").display().to_string();
    succeeds(&group, 1, "backup", &["--to", &backup]);
    commit(&group, 50);
    let from = ["--from", &backup, "--yes"];
    refused(&group, 1, "recover", &from, "still serving");
    let plan = out(&group.run(1, "rejoin", &from[..2]));
    assert!(plan.contains("Leave the other nodes as they are"), "{plan}");
    succeeds(&group, 1, "rejoin", &from);
    group.stop_all();
    group.start_node(1);
    wait_for_advice(&mut group, 1, "only if the other history is lost");
    group.stop(1);

    succeeds(&group, 1, "recover", &from);
    (0..2).for_each(|node| group.start_node(node));
    wait_until_whole(&mut group);
    group.wait_for_event(1, "Q-1424");
    group.start_node(2);
    group.wait_for_event(2, "Q-1373");
    wait_until_whole(&mut group);

    // A node whose data cannot be opened rejoins too.
    group.stop(2);
    fs::write(group.data(2).join("snapshots/.awaited-history"), "damaged").unwrap();
    succeeds(&group, 2, "rejoin", &["--yes"]);
    group.start_node(2);
    wait_until_whole(&mut group);
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}
