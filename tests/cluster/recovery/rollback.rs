//! A node whose data directory went back in time must not form a quorum with a lagging node.

use std::fs;
use std::process::Command;

use crate::group::{Caller, Group};
use crate::recovery::faults::{
    all_vote, assert_nothing_lost, grown, reboot, segments, truncate, write,
};

/// Acknowledgements wait for the disk, so a reboot alone makes no node provisional.
const ON_DISK: &[&str] = &["group.durability.follower=disk"];

/// Nodes 0 and 2 acknowledge commands while node 1 is down. Then both are killed and rebooted.
fn acknowledged_without_node_1(group: &mut Group) -> Caller {
    group.stop(1);
    let caller = write(group, 5);
    group.settle();
    for node in [2, 0] {
        group.kill(node);
        reboot(group, node);
    }
    caller
}

/// Node 0 reports its rollback, and no leader is elected before node 2 is back.
fn assert_waits_for_node_2(mut group: Group, callers: &[&Caller]) {
    group.start_node(0);
    group.start_node(1);
    // Q-1112: node 0 has heard the opinion of node 1, and does not campaign.
    group.wait_for_event(0, "Q-1112");
    assert_eq!(group.events_with(0, "Q-1230"), 1, "{}", group.told(0));
    assert_eq!(group.status(0).unwrap()["standing"], "provisional");
    assert_eq!(group.status(1).unwrap()["role"], "none");
    group.start_node(2);
    all_vote(&mut group);
    assert_eq!(group.events_with(1, "Q-1230") + group.events_with(2, "Q-1230"), 0);
    assert_nothing_lost(group, callers);
}

#[test]
fn emptied_newest_segment_loses_no_acknowledged_command() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(CORRUPTION_FOUND, DATA_ROLLED_BACK, REPAIR_FAILED);
    let (mut group, first) = grown(3, ON_DISK);
    let second = acknowledged_without_node_1(&mut group);
    truncate(segments(&group, 0).last().unwrap(), 0);
    assert_waits_for_node_2(group, &[&first, &second]);
}

#[test]
fn old_copy_of_the_data_directory_loses_no_acknowledged_command() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(DATA_ROLLED_BACK);
    let (mut group, first) = grown(3, ON_DISK);
    if fs::metadata(group.data(0)).unwrap().created().is_err() {
        return eprintln!("skipped: this file system reports no creation times");
    }
    group.stop(0);
    let copy = group.path().join("copy");
    assert!(Command::new("cp").arg("-a").arg(group.data(0)).arg(&copy).status().unwrap().success());
    group.start_node(0);
    all_vote(&mut group);
    let second = acknowledged_without_node_1(&mut group);
    fs::remove_dir_all(group.data(0)).unwrap();
    fs::rename(&copy, group.data(0)).unwrap();
    assert_waits_for_node_2(group, &[&first, &second]);
}

#[test]
fn two_intact_nodes_elect_a_leader_after_a_reboot() {
    let (mut group, first) = grown(3, ON_DISK);
    let second = acknowledged_without_node_1(&mut group);
    group.start_node(0);
    group.start_node(1);
    assert_nothing_lost(group, &[&first, &second]);
}
