//! The files and modes of KX Delta Control, following docs/edges/migrate-from-delta-control.md.

use std::fs;

use crate::group::{Folder, Group, PREFERRED_WINS, SMALL, STEADY, err, quorate};
use crate::services::forced::{
    SOON, commit, leader, lost_commands, refused, succeeds, wait_until_whole,
};

const ALWAYS: &str = "DELTACONTROL_ALWAYS_SLAVE=YES\n";
const OVERWRITE: &str = "DELTACONTROL_SLAVE_STARTUPOVERWRITE=YES\n";
const USED: &str = "Q-1371";
const IGNORED: &str = "Q-1372";

fn start_with_profile(group: &mut Group, node: usize, profile: &str, set: &[&str]) {
    let directory = group.path().join(format!("delta-{node}"));
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("delta.profile"), profile).unwrap();
    let mut command = quorate();
    command.env("DELTA_CONFIG", directory);
    group.start_node_as(node, command, set);
}

#[test]
fn failover_csv_founds_a_group_and_a_later_edit_is_reported() {
    let ports = Group::found(1, "echo", SMALL);
    let lines = [(); 2].map(|()| ports.free_address().replace(':', ",") + "\r\n");
    let config = Folder::new();
    config.write("failover.csv", lines.concat());
    let mut init = quorate();
    init.args(["init", "--dir"]).arg(config.path()).env("DELTA_CONFIG", config.path());
    let output = init.output().unwrap();
    assert!(output.status.success(), "{}", err(&output));
    assert!(err(&output).contains("two voters cannot fail over unaided"), "{}", err(&output));

    let mut group = Group::found_with(2, "echo", &[SMALL, PREFERRED_WINS].concat(), |init, _| {
        init.env("DELTA_CONFIG", config.path());
        Vec::new()
    });
    let node = || {
        let mut command = quorate();
        command.env("DELTA_CONFIG", config.path());
        command
    };
    group.start_node_as(0, node(), &[]);
    group.wait_until("node 0 runs", |_| true);
    config.write("failover.csv", &lines[0]);
    group.start_node_as(1, node(), &[]);
    assert_eq!(leader(&mut group), 0, "the first line is preferred");
    commit(&group, 5);
    assert!(!group.told(0).contains("failover.csv"), "{}", group.told(0));
    assert!(group.told(1).contains("failover.csv lists"), "{}", group.told(1));

    group.stop(1);
    start_with_profile(&mut group, 1, "\nDELTACONTROL_ALWAYS_SLAVE=maybe\n", &[]);
    assert_eq!(group.wait_end(1).code(), Some(2));
    assert!(group.told(1).contains("delta.profile:2: "), "{}", group.told(1));
}

#[test]
fn always_slave_processes_never_lead_and_no_quorum_needs_them() {
    crate::group::allow_forked_histories();
    let priorities = ["members.2.priority=highest", "members.3.priority=high"];
    let mut group = Group::found(4, "echo", &[SMALL, STEADY, &priorities].concat());
    (0..2).for_each(|node| group.start_node(node));
    start_with_profile(&mut group, 2, ALWAYS, &[]);
    let mut command = quorate();
    command.env("DELTACONTROL_ALWAYS_SLAVE", "YES");
    group.start_node_as(3, command, &[]);
    assert!(leader(&mut group) < 2);
    group.wait_until("one tie-breaker is left", |all| all[3]["standing"] == "observer");
    group.settle();
    refused(&group, 0, "transfer", &["--to", "2"], "DELTACONTROL_ALWAYS_SLAVE");
    refused(&group, 0, "member", &["promote", "3"], "DELTACONTROL_ALWAYS_SLAVE");
    (2..4).for_each(|node| group.kill(node));
    commit(&group, 1);

    // Node 1 misses commands that only the tie-breaker still has when node 0 dies.
    start_with_profile(&mut group, 2, ALWAYS, &[]);
    group.settle();
    group.wait_until("the tie-breaker votes", |all| all[2]["standing"] == "voter");
    group.settle();
    group.stop(1);
    let caller = commit(&group, 20);
    group.kill(0);
    group.wait_until("no quorum", |all| all[0]["quorum"] == false);
    refused(&group, 2, "recover", &["--yes"], "DELTACONTROL_ALWAYS_SLAVE");
    group.start_node(1);
    assert_eq!(leader(&mut group), 1);
    assert!(group.events_with(1, "Q-1118") > 0, "{}", group.told(1));

    // Without the mode, node 3 gets its vote back, and three main voters need no tie-breaker.
    group.start_node(0);
    group.start_node(3);
    group.wait_until("the main nodes vote", |all| {
        all[2]["standing"] == "observer" && all[3]["standing"] == "voter"
    });
    group.settle();
    group.stop_all();
    group.replay(1).assert_holds(&caller);
}

/// The followers stop first and the leader continues. The followers then restart without it.
#[test]
fn a_late_leader_overwrites_a_running_group_once() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", SMALL);
    commit(&group, 5);
    group.settle();
    group.stop_all();
    succeeds(&group, 0, "recover", &["--yes"]);
    group.start_node(0);
    let kept = commit(&group, 30);
    group.stop(0);
    group.start_node(1);
    group.start_node(2);
    commit(&group, 7);
    group.settle();

    start_with_profile(&mut group, 0, OVERWRITE, &[]);
    group.wait_for_event(0, USED);
    for node in [1, 2] {
        group.wait_for_event(node, "Q-1122");
    }
    wait_until_whole(&mut group);
    assert_eq!([0, 1, 2].map(|node| lost_commands(&group, node)), [0, 7, 7]);

    // The group fails over again, and the variable is spent until a start without it.
    group.stop(0);
    commit(&group, 5);
    let marker = group.data(0).join("startup-overwrite-used");
    start_with_profile(&mut group, 0, OVERWRITE, &[]);
    group.wait_for_event(0, IGNORED);
    group.stop(0);
    assert!(marker.exists());
    group.start_node(0);
    group.wait_until("it runs", |_| true);
    assert!(!marker.exists());
    group.stop(0);
    // A node that can join does so.
    start_with_profile(&mut group, 0, OVERWRITE, &[]);
    wait_until_whole(&mut group);
    assert_eq!([USED, IGNORED].map(|code| group.events_with(0, code)), [1, 1]);
    assert!(!marker.exists());
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

#[test]
fn a_node_that_refuses_to_join_overwrites_unless_it_is_always_slave_or_has_done_so() {
    crate::group::allow_forked_histories();
    let mut group = Group::start(3, "echo", SMALL);
    group.settle();
    group.stop(2);
    let kept = commit(&group, 20);
    group.settle();
    group.stop_all();
    succeeds(&group, 2, "recover", &["--yes"]);
    group.start_node(2);
    commit(&group, 9);

    let refusals = |group: &mut Group, count| {
        group.wait_until("node 0 refuses", |all| all[0]["standing"] == "diverged");
        assert_eq!([USED, IGNORED].map(|code| group.events_with(0, code)), [0, count]);
        group.stop(0);
    };
    start_with_profile(&mut group, 0, &[OVERWRITE, ALWAYS].concat(), SOON);
    refusals(&mut group, 1);
    // As after a crash right after the use was recorded.
    let marker = group.data(0).join("startup-overwrite-used");
    fs::write(&marker, "").unwrap();
    start_with_profile(&mut group, 0, OVERWRITE, SOON);
    refusals(&mut group, 2);
    fs::remove_file(marker).unwrap();

    start_with_profile(&mut group, 0, OVERWRITE, &[]);
    group.wait_for_event(2, "Q-1373");
    wait_until_whole(&mut group);
    assert_eq!(lost_commands(&group, 2), 9);
    // A node that was down follows too, and does not overwrite in turn.
    start_with_profile(&mut group, 1, OVERWRITE, &[]);
    wait_until_whole(&mut group);
    assert_eq!(group.events_with(1, USED), 0);
    group.stop_all();
    group.replay_all().assert_holds(&kept);
}

/// The files name voters 0 and 1, and the log 0, 2 and 3.
#[test]
fn former_voters_come_from_the_log() {
    crate::group::allow_forked_histories();
    let observers = ["members.2.observer=true", "members.3.observer=true"];
    let mut group = Group::start(4, "echo", &[SMALL, &observers].concat());
    group.settle();
    for change in [["promote", "2"], ["promote", "3"], ["demote", "1"]] {
        succeeds(&group, 0, "member", &change);
    }
    group.settle();
    group.stop_all();
    succeeds(&group, 0, "recover", &["--yes"]);
    group.start_node(0);
    group.wait_for_event(0, "Q-1183");
    assert!(group.events(0).contains("only 1 of 3 "), "{}", group.events(0));
    group.stop(0);
    for node in 1..4 {
        group.start_node(node);
    }
    commit(&group, 1);

    start_with_profile(&mut group, 0, OVERWRITE, &[]);
    group.wait_for_event(0, USED);
    group.wait_until("the log's voters vote again", |all| {
        let votes = all.iter().map(|status| status["standing"] == "voter");
        all.iter().all(|status| status["generation"] == all[0]["generation"])
            && votes.eq([true, false, true, true])
    });
    group.settle();
    refused(&group, 0, "member", &["demote", "1"], "already has this role");
}
