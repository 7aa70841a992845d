//! Which nodes create a cluster.

use std::fs;

use crate::group::{Group, SMALL, err, out};

/// Stops all nodes, and moves their data directories away or back.
fn swap_disks(group: &mut Group, away: bool) {
    group.stop_all();
    for node in 0..group.nodes.len() {
        let data = group.data(node).to_owned();
        let aside = data.with_extension("unmounted");
        if away {
            fs::rename(&data, &aside).unwrap();
        } else {
            fs::remove_dir_all(&data).unwrap();
            fs::rename(&aside, &data).unwrap();
        }
        let _ = fs::remove_dir_all(group.hot(node));
    }
}

fn assert_waits(group: &mut Group) {
    (0..group.nodes.len()).for_each(|node| group.start_node(node));
    for node in 0..group.nodes.len() {
        group.wait_for_text(node, "quorate bootstrap");
        assert_eq!(group.events_with(node, "Q-1113"), 0, "{}", group.told(node));
        assert!(!group.run(node, "health", &[]).status.success());
    }
}

#[test]
fn hosts_without_their_disks_create_no_second_cluster() {
    let mut group = Group::start(3, "echo", SMALL);
    group.client("first").load(10, 64);
    group.settle();
    let applied = group.word(0, "applied_sequence");
    swap_disks(&mut group, true);
    assert_waits(&mut group);
    swap_disks(&mut group, false);
    group.start_and_elect();
    group.settle();
    assert!(group.word(0, "applied_sequence") > applied);
}

#[test]
fn copied_configuration_needs_the_command_bootstrap_once() {
    let mut group = Group::found(3, "echo", SMALL);
    let permit = group.nodes[0].file.with_file_name(".new-cluster");
    fs::copy(&permit, group.path().join("copy")).unwrap();
    fs::rename(group.path().join("copy"), &permit).unwrap();
    assert_waits(&mut group);

    let first = group.run(2, "bootstrap", &[]);
    assert!(out(&first).contains("the cluster has started"), "{}", err(&first));
    group.client("first").load(1, 64);
    let again = group.run(0, "bootstrap", &[]);
    assert_eq!(again.status.code(), Some(1));
    assert!(err(&again).contains("exists already"), "{}", err(&again));
}

#[test]
fn setting_node_bootstrap() {
    let mut group = Group::start(1, "echo", SMALL);
    assert!(!out(&group.run(0, "doctor", &[])).contains("node.bootstrap"));
    swap_disks(&mut group, true);
    group.start_node_with(0, &["node.bootstrap=true"]);
    group.client("first").load(1, 64);
    assert_eq!(group.word(0, "founding_level"), group.word(0, "feature_level"));
}
