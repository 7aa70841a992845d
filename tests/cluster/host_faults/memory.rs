//! A memory file system that is small, or is emptied under a running node.

use std::fs;
use std::path::Path;

use quorate::client::Outcome;
use quorate::io::memory::hot_tier::{MEMORY_DIRECTORY, told_tier};

use crate::group::{CALM, Group, SMALL};
use crate::host_faults::support::{Mount, assert_serves, log_tool, with_private_mounts};

/// The `/dev/shm` of a Docker or Kubernetes container.
fn container_memory() -> Mount {
    Mount::memory("64m", Path::new(MEMORY_DIRECTORY))
}

fn is_in_memory(group: &Group, node: usize) -> bool {
    told_tier(group.data(node)).unwrap().starts_with(MEMORY_DIRECTORY)
}

#[test]
fn removed_hot_folder_is_recreated_and_survives_a_later_crash() {
    let mut group = Group::start(1, "echo", SMALL);
    let mut caller = group.client("one");
    caller.load(10, 1000);
    fs::rename(group.hot(0), group.hot(0).with_extension("removed")).unwrap();
    fs::remove_dir_all(group.hot(0).with_extension("removed")).unwrap();
    group.wait_for_event(0, "Q-1241");
    caller.load(1000, 1000);
    caller.assert_all_applied();
    log_tool("verify", group.data(0), &[]);
    group.kill(0);
    let mut group = group.start_all();
    assert_serves(&group);
    group.stop(0);
    group.replay(0).assert_holds(&caller);
}

#[test]
fn crash_soon_after_the_hot_folder_was_removed_makes_the_node_provisional() {
    let memory = ["group.durability.leader=memory", "group.durability.follower=memory"];
    let mut group = Group::start(3, "echo", &[SMALL, &memory].concat());
    assert_serves(&group);
    group.settle();
    fs::rename(group.hot(2), group.hot(2).with_extension("removed")).unwrap();
    group.wait_for_event(2, "Q-1241");
    (0..3).for_each(|node| group.kill(node));
    group.start_node(2);
    let statuses = group.wait_until("the node answers", |_| true);
    assert_eq!(statuses[0]["standing"], "provisional");
}

#[test]
fn default_segments_cycle_within_the_memory_of_a_container() {
    with_private_mounts(|| {
        let _memory = container_memory();
        let group = Group::start(1, "sequencer", CALM);
        assert!(is_in_memory(&group, 0), "{}", group.told(0));
        assert_eq!(group.nodes[0].settings.group.segment_bytes, 16 << 20);
        let mut caller = group.client("one");
        // Reaches the fifth segment, so memory has been recycled twice.
        let command = vec![7; 250_000];
        for _ in 0..280 {
            caller.send(&command);
        }
        caller.drain();
        assert!(caller.done.values().all(|done| done.outcome == Outcome::Applied));
        assert!(group.word(0, "commit") > 64 << 20);
        assert!(!group.told(0).contains("cannot allocate the"), "{}", group.told(0));
    });
}

#[test]
fn only_one_of_three_nodes_takes_the_memory_of_a_container() {
    with_private_mounts(|| {
        let _memory = container_memory();
        let group = Group::start(3, "echo", CALM);
        assert_serves(&group);
        assert_eq!((0..3).filter(|node| is_in_memory(&group, *node)).count(), 1);
    });
}
