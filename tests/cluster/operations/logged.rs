//! The log overrides the nodes' files.

use std::net::TcpStream;
use std::path::Path;

use quorate::runtime::config::{ConfigBuilder, joining_file};
use quorate::types::NodeId;
use serde_json::json;

use crate::group::{Group, SMALL, STEADY, err, out, quorate};
use crate::services::forced::{commit, refused, succeeds, wait_until_whole};

#[test]
fn promoted_observer_keeps_its_vote_across_a_restart_and_can_recover() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(2, "echo", &[SMALL, &["members.1.observer=true"]].concat());
    succeeds(&group, 0, "member", &["promote", "1"]);
    wait_until_whole(&mut group);
    group.stop_all();
    group.start_node(1);
    group.wait_until("it is an intact voter", |all| all[0]["standing"] == "voter");
    succeeds(&group, 1, "recover", &["--yes"]);
    commit(&group, 1);
}

#[test]
fn file_may_follow_a_logged_change_of_the_durability() {
    let mut group = Group::start(2, "echo", &[SMALL, &["members.1.observer=true"]].concat());
    group.stop(1);
    let set = group.run(0, "set", &["durability", "disk"]);
    assert!(set.status.success() && err(&set).contains("means disk/disk"), "{set:?}");
    group.start_node_with(1, &["group.durability.leader=disk", "group.durability.follower=disk"]);
    group.settle();
}

#[test]
fn always_slave_process_is_never_left_as_the_only_possible_leader() {
    crate::group::allow_forked_histories();
    let mut group =
        Group::found(3, "echo", &[SMALL, STEADY, &["members.2.priority=never"]].concat());
    let slave = || {
        let mut command = quorate();
        command.env("DELTACONTROL_ALWAYS_SLAVE", "YES");
        command
    };
    group.start_node(0);
    group.start_node_as(1, slave(), &[]);
    group.start_node(2);
    wait_until_whole(&mut group);
    for change in [&["priority", "0", "never"][..], &["solo", "1"]] {
        refused(&group, 0, "member", change, "DELTACONTROL_ALWAYS_SLAVE");
    }
    group.stop_all();
    let output =
        slave().args(["recover", "--yes", "--config"]).arg(&group.nodes[1].file).output().unwrap();
    assert!(!output.status.success() && err(&output).contains("ALWAYS_SLAVE"), "{output:?}");
}

#[test]
fn added_member_serves_streams_and_replaces_the_old_one_in_client_files() {
    let mut group = Group::found(1, "echo", SMALL);
    let old = group.nodes[0].settings.own().data;
    let output = format!("output.listen=127.0.0.1:{}", old.port() + 2);
    group.start_node_with(0, &[&output]);
    commit(&group, 1);
    let (data, folder) = (group.free_address(), group.path().join("group"));
    let add = ["add", "--data", &data, "--dir", folder.to_str().unwrap(), "--set", &output];
    succeeds(&group, 0, "member", &add);
    group.add_node(1);
    group.start_node(1);
    group.settle();
    let streams = format!("127.0.0.1:{}", group.nodes[1].settings.own().data.port() + 2);
    TcpStream::connect(&streams).unwrap();
    // Forwarding uses the catch-up port of node 0, whose file lists no other member.
    succeeds(&group, 1, "member", &["promote", "1"]);
    let client = |group: &Group, node: usize| {
        let mut command = quorate();
        command.args(["config", "client", "--set", &output, "--config"]);
        command.arg(&group.nodes[node].file).output().unwrap()
    };
    let file = client(&group, 0);
    assert!(out(&file).contains(&data) && out(&file).contains(&streams), "{file:?}");
    assert_eq!(err(&file), "");

    group.lead(1);
    succeeds(&group, 1, "member", &["remove", "0"]);
    group.stop_all();
    let file = client(&group, 1);
    assert!(!out(&file).contains("\"0=") && err(&file).contains("the stored log"), "{file:?}");
}

#[test]
fn file_of_an_added_member_has_the_paths_and_ports_of_its_host() {
    let like = r#"
        group.id = "00000000000000aa"
        node = { id = 0, data_dir = "/var/lib/q", hot_dir = "/hot/node-0", admin_socket = "/run/q" }
        output.listen = "0.0.0.0:7100"
        http.listen = "192.0.2.1:7200"
        members = [{ data = "192.0.2.1:7000", control = "192.0.2.1:7001" }]
    "#;
    let member = |node: u16, host: &str, port: u16| {
        let [data, control] = [port, port + 1].map(|port| format!("{host}:{port}"));
        json!({"node": node, "name": data, "priority": 1, "data": data, "control": control, "catch_up": control})
    };
    for (host, expected) in [
        ("192.0.2.2", ["/var/lib/q", "/hot/node-1", "/run/q", "0.0.0.0:7100", "192.0.2.2:7200"]),
        (
            "192.0.2.1",
            ["/var/lib/q-1", "/hot/node-1", "/run/q-1", "0.0.0.0:7110", "192.0.2.1:7210"],
        ),
    ] {
        let list = json!({"members": [member(0, "192.0.2.1", 7000), member(1, host, 7010)]});
        let like = ConfigBuilder::new().text(Path::new("/etc/q/node-0.toml"), like);
        let text = joining_file(like, Path::new("/new"), NodeId(1), &list).unwrap();
        for value in expected {
            assert!(text.contains(&format!("= \"{value}\"")), "no {value} in:\n{text}");
        }
    }
}
