//! Split brains, diverged members, and the checks that prevent them.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

use crate::group::polling::every_ms;
use crate::group::{Group, SMALL, STEADY, err, out};
use crate::services::forced::{
    SOON, commit, leader, lost_commands, refused, succeeds, wait_without_quorum,
};

fn wait_for_problem(group: &Group, asked: usize, member: usize, problem: &str) {
    every_ms(100).get(|| {
        let text = out(&group.run(asked, "status", &["--cluster", "--json"]));
        let table: Value = serde_json::from_str(&text).unwrap();
        if table["members"][member]["problems"].to_string().contains(problem) {
            return Ok(());
        }
        Err(format!("no {problem:?} in {table}"))
    });
}

/// Stops the group of `node`, and returns the members that were left out.
fn stop_group(group: &mut Group, node: usize) -> Value {
    let output = group.run(node, "stop", &["--cluster", "--json"]);
    assert!(output.status.success() && err(&output).contains("was not stopped"), "{output:?}");
    assert!(group.wait_end(node).success());
    serde_json::from_str::<Value>(&out(&output)).unwrap()["left_out"].clone()
}

fn with_observer() -> Group {
    Group::start(2, "echo", &[SMALL, STEADY, &["members.1.observer=true"]].concat())
}

fn assert_refuses_reads(group: &Group, node: usize) {
    let input = group.path().join("query");
    std::fs::write(&input, "\n").unwrap();
    let output = group.run(node, "query", &["--input", input.to_str().unwrap()]);
    let text = out(&output) + &err(&output);
    assert!(!output.status.success() && text.contains("has diverged"), "{text}");
}

#[test]
fn old_leader_stops_for_good_even_if_the_new_one_has_removed_it() {
    crate::group::allow_forked_histories();
    let mut group = with_observer();
    commit(&group, 1);
    group.settle();
    group.stop_all();
    succeeds(&group, 1, "recover", &["--yes"]);
    group.start_node(1);
    leader(&mut group);
    succeeds(&group, 1, "member", &["remove", "0"]);
    group.stop(1);
    group.start_node(0);
    commit(&group, 1);
    group.start_node(1);
    group.wait_for_event(0, "Q-1181");
    assert_eq!(leader(&mut group), 1);

    group.kill(1);
    group.kill(0);
    group.start_node(0);
    group.wait_until("it remembers", |all| all[0]["histories"]["superseded"].is_string());
    let input = group.path().join("input");
    std::fs::write(&input, "\n").unwrap();
    let input = input.to_str().unwrap();
    for (command, args, why) in [
        ("health", &[][..], "has superseded this node's history"),
        ("send", &["--input", input, "--timeout", "1"], "another history has superseded"),
        ("query", &["--input", input], "has diverged"),
    ] {
        let output = group.run(0, command, args);
        let text = out(&output) + &err(&output);
        assert!(!output.status.success() && text.contains(why), "{command}: {text}");
    }
    assert!(out(&group.run(0, "status", &[])).starts_with("SUPERSEDED "));
}

/// Node 0 is forced last, and so has the higher generation.
#[test]
fn of_two_independent_recoveries_the_one_that_serves_goes_on_and_the_other_rejoins() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(2, "echo", &[SMALL, STEADY].concat());
    group.settle();
    group.stop_all();
    let [kept, _] = [(1, 20), (0, 3)].map(|(node, commands)| {
        succeeds(&group, node, "recover", &["--yes"]);
        group.start_node(node);
        let caller = commit(&group, commands);
        group.stop(node);
        caller
    });
    group.start_node(1);
    commit(&group, 1);
    group.start_node(0);
    group.wait_for_event(0, "Q-1422");
    refused(&group, 0, "rejoin", &[], "nothing was changed");
    succeeds(&group, 0, "rejoin", &["--yes"]);
    assert_eq!((leader(&mut group), lost_commands(&group, 0)), (1, 3));
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

/// Node 1 starts first, and has the higher generation. Neither is a reason to win.
#[test]
fn histories_that_both_have_commands_wait_until_a_recovery_chooses_one() {
    crate::group::allow_forked_histories();
    let mut group = with_observer();
    commit(&group, 1);
    group.settle();
    group.stop_all();
    assert!(out(&group.run(1, "recover", &["--yes"])).contains("quorate member remove 0"));
    let [_, kept] = [(1, 3), (0, 5)].map(|(node, commands)| {
        group.start_node(node);
        let caller = commit(&group, commands);
        group.stop(node);
        caller
    });
    group.start_node(1);
    leader(&mut group);
    group.start_node(0);
    let has = |status: &Value, key, text| status["histories"][key].to_string().contains(text);
    group.wait_until("both contest", |all| {
        all.iter().all(|it| has(it, "next", "`quorate recover` on this node, if this history"))
            && has(&all[0], "since_fork", "this node has up to 5 commands")
    });
    group.stop(0);
    succeeds(&group, 0, "recover", &["--yes"]);
    group.start_node(0);
    group.wait_for_event(1, "Q-1182");
    group.stop(1);
    let plan = out(&group.run(1, "rejoin", &["--yes"]));
    assert!(plan.contains("this node has up to 3 commands") && plan.contains("up to 5"), "{plan}");
    group.start_node(1);
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

#[test]
fn observer_of_a_test_cluster_waits_and_its_discard_warns_of_the_longer_log() {
    crate::group::allow_forked_histories();
    let mut group = with_observer();
    commit(&group, 50);
    group.settle();
    group.stop_all();
    std::fs::remove_dir_all(group.data(0)).unwrap();
    group.start_node_with(0, &["node.bootstrap=true"]);
    leader(&mut group);
    group.start_node(1);
    group.wait_until("the observer waits", |all| all[1]["histories"]["superseded"].is_string());
    assert_refuses_reads(&group, 1);
    let kept = commit(&group, 1);
    let plan = out(&group.run(1, "rejoin", &[]));
    assert!(plan.contains("warning: this node has a longer log"), "{plan}");
    succeeds(&group, 1, "rejoin", &["--yes"]);
    group.settle();
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

#[test]
fn node_that_was_forced_by_mistake_rejoins_after_a_discard_of_its_whole_log() {
    crate::group::allow_forked_histories();
    let mut group = with_observer();
    group.settle();
    group.stop_all();
    succeeds(&group, 1, "recover", &["--yes"]);
    group.start_node(0);
    let kept = commit(&group, 1);
    assert!(out(&group.run(1, "rejoin", &[])).contains("kept      nothing"));
    succeeds(&group, 1, "rejoin", &["--yes"]);
    group.start_node(1);
    group.settle();
    assert_eq!(leader(&mut group), 0);
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

#[test]
fn removed_member_refuses_reads_and_stops_nobody_even_if_it_is_forced() {
    crate::group::allow_forked_histories();
    let mut group = with_observer();
    group.settle();
    group.stop(1);
    succeeds(&group, 0, "member", &["remove", "1"]);
    group.start_node(1);
    group.wait_until("it knows", |all| all[1]["standing"] == "removed");
    assert_refuses_reads(&group, 1);
    group.stop(1);
    group.stop(0);
    succeeds(&group, 1, "recover", &["--yes"]);
    group.start_node(0);
    leader(&mut group);
    group.start_node(1);
    group.wait_for_event(1, "Q-1422");
    assert_eq!((leader(&mut group), group.events_with(0, "Q-1181")), (0, 0));
    commit(&group, 1);
}

/// Nodes with different settings accept nothing from each other, so neither side can give way.
#[test]
fn split_brain_between_different_settings_raises_the_alarm() {
    crate::group::allow_forked_histories();
    let mut group = with_observer();
    commit(&group, 1);
    group.settle();
    group.stop_all();
    succeeds(&group, 1, "recover", &["--yes"]);
    group.start_node(1);
    leader(&mut group);
    let http = group.free_address();
    group.start_node_with(0, &[&format!("http.listen={http}"), "group.state_hash_interval=77"]);
    for node in 0..2 {
        group.wait_for_event(node, "Q-1420");
        let health = group.run(node, "health", &[]);
        assert!(!health.status.success() && out(&health).contains("split brain"), "{health:?}");
    }
    wait_for_problem(&group, 0, 1, "another generation");
    let (mut stream, mut page) = (TcpStream::connect(http).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: q\r\nConnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut page).unwrap();
    assert!(page.contains("\nquorate_split_brain 1"), "{page}");

    assert_eq!(stop_group(&mut group, 0), json!([1]));
    group.wait_for_event(1, "Q-1421");
}

/// Without certificates, the leader cannot ask the members for their status.
#[test]
fn diverged_member_is_shown_and_does_not_block_a_group_stop() {
    crate::group::allow_forked_histories();
    let group = Group::found_with(3, "echo", SMALL, |init, _| {
        init.args(["--nodes", "3", "--no-keys"]);
        Vec::new()
    });
    let mut group = group.start_all();
    group.settle();
    group.stop(2);
    commit(&group, 3);
    group.settle();
    group.stop_all();
    succeeds(&group, 2, "recover", &["--yes"]);
    group.start_node(2);
    leader(&mut group);
    group.start_node_with(0, SOON);
    wait_for_problem(&group, 2, 0, "diverged");
    wait_for_problem(&group, 2, 2, "the only voter");
    assert_eq!(group.events_with(2, "Q-1420"), 0, "only one generation has a leader");
    assert_eq!(stop_group(&mut group, 2), json!([0, 1]));
}

#[test]
fn hung_member_does_not_count_as_down() {
    let mut group = Group::start(2, "echo", SMALL);
    group.settle();
    group.stop(1);
    group.signal(0, "STOP");
    refused(&group, 1, "recover", &["--yes"], "its catch-up port is open");
    succeeds(&group, 1, "recover", &["--yes", "--assume-down", "0"]);
    group.kill(0);
}

#[test]
fn running_survivor_makes_no_plan_while_a_member_hangs() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(2, "echo", &[SMALL, STEADY].concat());
    group.settle();
    group.stop(0);
    wait_without_quorum(&mut group);
    // The kernel of a hung node accepts connections, as this listener's does.
    let _hung = TcpListener::bind(group.nodes[0].settings.own().catch_up).unwrap();
    let output = group.run(1, "recover", &[]);
    assert!(err(&output).contains("its catch-up port is open"), "{output:?}");
    assert_eq!(out(&output), "");
    succeeds(&group, 1, "recover", &["--yes", "--assume-down", "0"]);
}
