//! Data directories that are not what they seem: set back without a trace, or in memory.

use std::path::Path;
use std::process::Command;

use crate::group::{Group, SMALL, err, quorate};

/// Overwrites existing files in place, which keeps their creation times, and deletes the others.
fn put_back(copy: &Path, data: &Path) {
    assert!(Command::new("cp").arg("-aT").args([copy, data]).status().unwrap().success());
    for entry in std::fs::read_dir(data).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_file() && !copy.join(entry.file_name()).exists() {
            std::fs::remove_file(entry.path()).unwrap();
        }
    }
}

#[test]
fn default_cluster_waits_rather_than_trust_a_volume_that_was_set_back() {
    crate::group::allow_errors!(DATA_ROLLED_BACK);
    let mut group = Group::start(3, "echo", &[]);
    group.lead(0);
    assert_eq!(group.status(0).unwrap()["controls"]["durability"]["value"], "disk/disk");
    group.client("early").load(1, 64);
    group.settle();
    let copy = group.path().join("copy");
    group.stop(1);
    assert!(Command::new("cp").arg("-aT").args([group.data(1), &copy]).status().unwrap().success());
    group.start_node(1);
    group.settle();
    group.stop(2);
    let mut caller = group.client("paid");
    caller.load(100, 64);
    group.kill(0);
    group.kill(1);
    std::fs::remove_dir_all(group.hot(1)).unwrap();
    put_back(&copy, group.data(1));

    group.start_node(1);
    group.start_node(2);
    group.wait_for_text(1, "node 2 has seen this node further than its disk has come");
    group.wait("node 1 is provisional", || {
        group.status(1).is_some_and(|it| it["standing"] == "provisional")
    });
    assert!(!group.run(2, "health", &[]).status.success());
    group.start_node(0);
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&caller);
}

#[test]
fn setting_disk_allow_tmpfs() {
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let data = format!("node.data_dir={}/data", memory.path().display());
    let socket = format!("node.admin_socket={}/socket", memory.path().display());
    let mut group = Group::found(1, "echo", &[SMALL, &[&data, &socket]].concat());
    for subcommand in [&["node"][..], &["config", "check"]] {
        let refused =
            quorate().args(subcommand).arg("--config").arg(&group.nodes[0].file).output().unwrap();
        assert!(
            !refused.status.success() && err(&refused).contains("is in memory (tmpfs)"),
            "{}",
            err(&refused)
        );
    }
    assert!(!memory.path().join("data").exists());

    group.start_node_with(0, &["group.durability.leader=memory"]);
    group.client("first").load(1, 64);
    let raised = group.run(0, "set", &["durability", "disk"]);
    assert!(err(&raised).contains("is in memory"), "{}", err(&raised));
    group.stop(0);
    group.start_node_with(0, &["disk.allow_tmpfs=true"]);
    group.client("second").load(1, 64);
    assert!(group.run(0, "set", &["durability", "disk"]).status.success());
}
