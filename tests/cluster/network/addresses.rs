//! Bind addresses, and a group that moves to other addresses.

use std::fs;

use quorate::runtime::config::ConfigBuilder;

use crate::group::{Group, SMALL, err, out};
use crate::network::lab::{commit, in_lab};
use crate::programs::installed;

#[test]
fn setting_node_bind() {
    if !installed("nft") {
        return;
    }
    in_lab(3, |lab| {
        let members = lab.route().replace("10.78.2.2", "10.88.0.2");
        lab.on_switch(
            "nft 'table ip nat {
                chain pre { type nat hook prerouting priority -100; ip daddr 10.88.0.2 dnat to 10.78.2.2; }
                chain post { type nat hook postrouting priority 100; ip saddr 10.78.2.2 snat to 10.88.0.2; }
            }'",
        );
        let mut group = lab.init(&members, "echo", SMALL);
        group.start_node(2);
        assert!(!group.wait_end(2).success());
        assert!(group.told(2).contains("set node.bind"), "{}", group.told(2));

        group.start_node(0);
        group.start_node_with(1, &["node.bind=0.0.0.0"]);
        group.start_node_with(2, &["node.bind=10.78.2.2"]);
        commit(&mut group, 10, 100);
        // Catch-up over TCP crosses the NAT too.
        group.stop(2);
        let mut caller = group.client("load");
        group.load(&mut caller, 400, 2000);
        group.start_node_with(2, &["node.bind=0.0.0.0"]);
        group.settle();
        group.stop(1);
        commit(&mut group, 10, 100);
    });
}

pub(super) fn reload_settings(group: &mut Group) {
    for node in &mut group.nodes {
        node.settings = ConfigBuilder::new().file(&node.file).check().unwrap();
    }
}

#[test]
fn readdress_moves_a_stopped_group_and_the_log_records_it() {
    in_lab(3, |lab| {
        let mut group = lab.start(&[]);
        commit(&mut group, 1, 100);
        // Node 2 lags: it receives the list with the old addresses only after the move.
        group.stop(2);
        assert!(group.run(0, "member", &["priority", "0", "5"]).status.success());
        let mut caller = group.client("load");
        caller.load(10, 100);
        let list = group.path().join("new.csv");
        fs::write(&list, "10.78.0.2,9100\n10.78.1.2,9100\n10.78.2.2,9100\n").unwrap();
        let args = ["--members", list.to_str().unwrap()];
        let before = fs::read_to_string(&group.nodes[0].file).unwrap();
        assert_eq!(group.run(0, "readdress", &args).status.code(), Some(3), "the node is running");
        assert_eq!(fs::read_to_string(&group.nodes[0].file).unwrap(), before);
        group.settle();
        group.stop_all();

        lab.route();
        for node in 0..3 {
            let moved = group.run(node, "readdress", &args);
            assert!(out(&moved).contains("data 10.78.2.2:9100"), "{}", err(&moved));
        }
        reload_settings(&mut group);
        let mut group = group.start_all();
        commit(&mut group, 10, 100);
        (0..3).for_each(|node| group.wait_for_text(node, "the new member addresses are committed"));
        group.stop_all();

        let mut group = group.start_all();
        commit(&mut group, 10, 100);
        assert!(out(&group.run(2, "members", &[])).contains("10.78.1.2:9100"));
        assert_eq!(group.events_with(0, "Q-1208"), 0);
        group.stop_all();
        group.replay(2).assert_holds(&caller);
    });
}

#[test]
fn node_with_a_new_disk_joins_from_a_snapshot_with_old_addresses() {
    in_lab(3, |lab| {
        let short_log = ["snapshot.interval_bytes=262144", "retention.size_bytes=524288"];
        let mut group = lab.start(&[SMALL, &short_log].concat());
        assert!(group.run(0, "member", &["priority", "0", "5"]).status.success());
        let mut caller = group.client("load");
        for _ in 0..2 {
            group.load(&mut caller, 300, 2000);
            group.take_snapshots();
        }
        (0..3).for_each(|node| group.wait_for_event(node, "Q-1150"));
        group.stop_all();

        let list = group.path().join("new.csv");
        fs::write(&list, "10.78.0.2,9100\n10.78.1.2,9100\n10.78.2.2,9100\n").unwrap();
        lab.route();
        for node in 0..3 {
            let moved = group.run(node, "readdress", &["--members", list.to_str().unwrap()]);
            assert!(moved.status.success(), "{}", err(&moved));
        }
        reload_settings(&mut group);
        let mut group = group.start_all();
        (0..3).for_each(|node| group.wait_for_text(node, "the new member addresses are committed"));

        group.stop(2);
        fs::remove_dir_all(group.data(2)).unwrap();
        group.start_node(2);
        commit(&mut group, 10, 100);
        group.settle();
        assert!(out(&group.run(2, "members", &[])).contains("10.78.1.2:9100"));
    });
}

#[test]
fn a_configuration_that_disagrees_with_the_log_is_reported() {
    let mut group = Group::start(2, "echo", &[]);
    assert!(group.run(0, "member", &["priority", "0", "5"]).status.success());
    group.settle();
    group.stop(1);
    let elsewhere = group.free_address();
    group.start_node_with(1, &[&format!("members.0.data={elsewhere}")]);
    group.wait_for_text(1, &format!("node 0 is at {elsewhere}"));
    assert!(group.told(1).contains("quorate readdress"));
    commit(&mut group, 1, 100);
}

#[test]
fn readdress_refuses_a_file_that_lacks_a_logged_member() {
    let mut group = Group::start(1, "echo", &[]);
    assert!(group.run(0, "member", &["add", "--data", &group.free_address()]).status.success());
    group.stop(0);
    let refused = group.run(0, "readdress", &[]);
    assert!(err(&refused).contains("the log has node 1, which"), "{}", err(&refused));
    assert!(!refused.status.success() && !group.data(0).join("readdress-pending").exists());
    // The file need not list the new member for a start.
    group.start_node(0);
    group.settle();
    group.stop(0);
    assert_eq!(group.events_with(0, "Q-1208"), 0);
}

#[test]
fn a_late_node_does_not_override_an_address_that_has_changed_again() {
    let mut group = Group::start(3, "echo", &["members.1.priority=0", "members.2.priority=0"]);
    assert!(group.run(0, "member", &["priority", "0", "5"]).status.success());
    group.settle();
    group.stop(2);
    assert!(group.run(2, "readdress", &[]).status.success());
    // Its file is wrong about node 1, as it would be after a later move of that node.
    group.start_node_with(2, &[&format!("members.1.data={}", group.free_address())]);
    group.wait_for_text(2, "Q-1208");
    group.wait_for_text(2, "the new member addresses are committed");
}
