//! The controls of Qpid Broker-J: priorities, the required number of nodes, and operating solo.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate::io::net::peer::Peer;
use quorate::runtime::ask_value;
use serde_json::Value;

use crate::group::{Group, PATIENCE, PREFERRED_WINS, SMALL, STEADY, err, out, quorate_at};
use crate::services::forced::{
    commit, leader, lost_commands, refused, succeeds, wait_until_whole, wait_without_quorum,
};

/// Repeats an admin command until the node gives a final answer.
fn admin(group: &Group, node: usize, line: &str) -> Value {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match ask_value(&group.nodes[node].settings.node.admin_socket, line) {
            Ok(answer) if answer["waits"] != true && answer["state"] != "running" => return answer,
            other => assert!(Instant::now() < deadline, "{line}: {other:?}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn the_running_survivor_of_three_continues_and_the_others_report_their_loss() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", SMALL);
    let kept = commit(&group, 10);
    wait_until_whole(&mut group);
    refused(&group, 2, "recover", &["--yes", "--overwrite"], "the cluster has a quorum");
    group.stop(2);
    commit(&group, 6);
    group.settle();
    group.stop_all();
    group.start_node_with(2, STEADY);
    wait_without_quorum(&mut group);

    let asked = group.run(2, "recover", &[]);
    assert!(out(&asked).contains("lost ") && err(&asked).contains("nothing was changed"));
    assert_eq!(group.events_with(2, "Q-1180"), 0);
    succeeds(&group, 2, "recover", &["--required-nodes", "1", "--yes"]);
    assert_eq!(leader(&mut group), 2);
    assert_eq!(group.events_with(2, "Q-1180"), 1);
    assert!(group.events(2).contains("recover confirm"), "audited: {}", group.events(2));
    assert!(!group.events(2).contains("(site take-over)"), "{}", group.events(2));
    commit(&group, 5);

    // Unlike after a start-up overwrite, acknowledged entries wait for the operator.
    for node in [0, 1] {
        group.start_node(node);
    }
    for node in [0, 1] {
        group.wait_for_event(node, "Q-1182");
        group.stop(node);
        succeeds(&group, node, "rejoin", &["--yes"]);
        assert_eq!(lost_commands(&group, node), 6);
        group.start_node(node);
        succeeds(&group, 2, "member", &["promote", &node.to_string(), "--priority", "normal"]);
    }
    wait_until_whole(&mut group);
    group.stop_all();
    group.replay_all().assert_holds(&kept);

    group.start_node(2);
    wait_without_quorum(&mut group);
    // The quorum was not lowered for good: a sole voter would refuse to plan.
    assert!(admin(&group, 2, "recover plan")["plan"].is_string());
}

#[test]
fn one_of_two_operates_solo_by_admin_commands_unless_the_other_has_returned() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(SOLO_REFUSED);
    let mut group = Group::start(2, "echo", &[SMALL, STEADY].concat());
    let kept = commit(&group, 10);
    wait_until_whole(&mut group);
    let lead = leader(&mut group);
    let survivor = 1 - lead;
    group.kill(lead);
    wait_without_quorum(&mut group);
    refused(&group, survivor, "member", &["solo", &survivor.to_string()], "quorate recover");
    let confirm = |group: &Group, plan: &Value| {
        admin(group, survivor, &format!("recover confirm {}", plan["plan"].as_str().unwrap()))
    };
    let stale = admin(&group, survivor, "recover plan");
    assert_eq!(admin(&group, survivor, "recover confirm 0")["refused"], true);
    for invalid in [r#"recover plan {"required":0}"#, r#"recover plan {"x":1}"#, "recover"] {
        assert!(admin(&group, survivor, invalid)["error"].is_string(), "{invalid}");
    }
    group.start_node(lead);
    wait_until_whole(&mut group);
    assert_eq!(confirm(&group, &stale)["refused"], true);

    group.kill(lead);
    wait_without_quorum(&mut group);
    let used = confirm(&group, &stale);
    assert!(used["error"].as_str().unwrap().contains("unknown, used or expired"), "{used}");
    let plan = admin(&group, survivor, "recover plan");
    assert_eq!(plan["members"][lead]["answers"], false, "{plan}");
    assert!(plan["text"].as_str().unwrap().contains("kept "), "{plan}");
    assert_eq!(confirm(&group, &plan)["recovering"], true);
    let result = admin(&group, survivor, "recover result");
    assert!(result["state"] == "done" && result["opened"] != plan["generation"], "{result}");
    assert_eq!(leader(&mut group), survivor);
    assert_eq!(confirm(&group, &plan)["refused"], true);
    commit(&group, 5);

    // The other node cannot be made solo as well.
    group.start_node(lead);
    group.wait_until("it runs", |_| true);
    refused(&group, lead, "recover", &["--yes", "--overwrite"], "in contact with a leader");
    group.kill(lead); // it may be restarting to join the new generation
    group.stop_all();
    group.replay(survivor).assert_holds(&kept);
}

#[test]
fn two_required_survivors_of_four_both_vote_again() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(4, "echo", &[SMALL, STEADY].concat());
    let kept = commit(&group, 10);
    wait_until_whole(&mut group);
    group.stop_all();
    group.start_node(2);
    group.start_node(3);
    wait_without_quorum(&mut group);
    let tail = |node| group.status(node).unwrap()["positions"]["tail"].as_u64();
    let newest = if tail(3) > tail(2) { 3 } else { 2 };
    refused(&group, newest, "recover", &["--required-nodes", "3", "--yes"], "only 2 of the voters");
    succeeds(&group, newest, "recover", &["--required-nodes", "2", "--yes"]);
    wait_until_whole(&mut group);
    commit(&group, 5);
    group.kill(5 - newest);
    wait_without_quorum(&mut group);
    group.stop_all();
    group.replay(newest).assert_holds(&kept);
}

#[test]
fn recovery_needs_the_unsafe_role() {
    crate::group::allow_forked_histories();
    if Peer::own().user != 0 {
        println!("SKIPPED: only root can run a command as another user");
        return;
    }
    let roles = ["access.operate=4002", "access.unsafe=4003"];
    let group = Group::start(1, "echo", &[SMALL, &roles].concat());
    // Other users may be unable to reach the build directory.
    let (built, program) = (env!("CARGO_BIN_EXE_quorate"), group.path().join("quorate"));
    if std::fs::hard_link(built, &program).is_err() {
        assert!(Command::new("cp").arg(built).arg(&program).status().unwrap().success());
    }
    for (user, why) in [(4002, "recover needs the role unsafe"), (4003, "has a quorum")] {
        let mut command = quorate_at(&program);
        command.args(["recover", "--yes", "--config"]).arg(&group.nodes[0].file);
        let output = command.uid(user).gid(user).current_dir("/").output().unwrap();
        assert!(err(&output).contains(why), "{}", err(&output));
    }
}

#[test]
fn named_priorities_break_ties_and_a_leader_set_to_never_hands_over() {
    let priorities = ["members.1.priority=high", "members.2.priority=highest"];
    let mut group = Group::found(3, "echo", &[SMALL, PREFERRED_WINS, &priorities].concat());
    assert_eq!(group.start_and_elect(), 2);
    let mut caller = group.client("load");
    group.load(&mut caller, 10, 64);
    succeeds(&group, 2, "member", &["priority", "2", "never"]);
    group.wait_until("node 1 leads", |all| all.iter().all(|status| status["leader"] == 1));
    group.load(&mut caller, 10, 64);
    caller.assert_all_applied();

    let output = group.run(1, "member", &["priority", "0", "low"]);
    assert!(output.status.code() == Some(2) && err(&output).contains("never, normal, high"));
    let change = r#"member {"do":"priority","node":0,"priority":"Highest","wait_ms":30000}"#;
    assert_eq!(admin(&group, 1, change)["node"], 0);
    let deadline = Instant::now() + PATIENCE;
    while admin(&group, 1, "members")["members"][0]["priority"] != 3 {
        assert!(Instant::now() < deadline, "{}", group.told(1));
    }
}
