//! Nodes whose wall clocks are wrong. Needs libfaketime.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate::io::clock::wall_time;
use quorate::types::Nanos;

use crate::group::{Group, SMALL, err, out, quorate};
use crate::services::forced::{commit, succeeds};

const DAY_NS: u64 = 86_400 * Nanos::SECOND;

fn libfaketime() -> Option<PathBuf> {
    let folders = fs::read_dir("/usr/lib").ok()?.flatten();
    folders
        .map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"))
        .find(|path| path.exists())
}

fn set_clock(group: &Group, node: usize, offset: &str) {
    let new = group.path().join("clock.new");
    fs::write(&new, offset).unwrap();
    fs::rename(new, group.path().join(format!("clock-{node}"))).unwrap();
}

/// The time of the last committed entry, in whole days ahead of the true time.
fn days_ahead(group: &Group, node: usize) -> u64 {
    let lines = out(&group.run(node, "tail", &["--no-follow", "--json"]));
    let last: serde_json::Value = serde_json::from_str(lines.lines().last().unwrap()).unwrap();
    (last["timestamp"].as_u64().unwrap() + DAY_NS / 2 - wall_time().0) / DAY_NS
}

/// The program, with the clock of `node`.
fn with_clock(group: &Group, node: usize, library: &Path) -> Command {
    let mut command = quorate();
    command.env("LD_PRELOAD", library);
    command.env("FAKETIME_TIMESTAMP_FILE", group.path().join(format!("clock-{node}")));
    command.env("FAKETIME_NO_CACHE", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    command
}

fn start_node(group: &mut Group, node: usize, library: &Path) {
    group.start_node_as(node, with_clock(group, node, library), &[]);
}

/// Three nodes whose clocks can be set. `None` without libfaketime.
fn start(service: &str, set: &[&str]) -> Option<(Group, PathBuf)> {
    let Some(library) = libfaketime() else {
        crate::programs::missing("libfaketime");
        return None;
    };
    let mut group = Group::found(3, service, set);
    for node in 0..3 {
        set_clock(&group, node, "+0");
        start_node(&mut group, node, &library);
    }
    Some((group, library))
}

#[test]
fn retention_by_age_needs_a_majority_of_clocks() {
    let ages = ["retention.age_s=3600", "output.retention_age_s=3600"];
    let Some((mut group, library)) = start("sequencer", &[SMALL, &ages].concat()) else { return };
    let mut caller = group.client("clock");
    for _ in 0..2 {
        group.load(&mut caller, 300, 1000);
        group.settle();
        assert!(group.run(2, "snapshot", &[]).status.success());
    }
    let purges = ["Q-1150", "Q-1325"];
    set_clock(&group, 2, "+365d");
    group.wait_for_event(2, "Q-1250");
    group.stop(2);
    start_node(&mut group, 2, &library);
    group.wait_until("it disputes its clock again", |all| all[2]["clock"]["skew_ms"].is_i64());
    assert_eq!(purges.map(|code| group.events_with(2, code)), [0; 2]);

    (0..2).for_each(|node| set_clock(&group, node, "+365d"));
    group.wait_for_event(2, "Q-1251");
    group.client("later").call(b"closes the output segment");
    for code in purges {
        group.wait_for_event(2, code);
    }
}

#[test]
fn only_a_majority_of_clocks_moves_cluster_time() {
    let Some((mut group, _)) = start("echo", &[]) else { return };
    let leader = group.settle().iter().position(|status| status["role"] == "leader").unwrap();
    let mut caller = group.client("clock");

    set_clock(&group, leader, "+365d");
    group.wait_for_event(leader, "Q-1250");
    assert!(out(&group.run(leader, "status", &[])).contains("clock_skew   +3153"));
    caller.call(b"one clock is wrong");
    assert_eq!(days_ahead(&group, leader), 0);

    (0..3).for_each(|node| set_clock(&group, node, "+365d"));
    group.wait_for_event(leader, "Q-1251");
    caller.call(b"all clocks agree");
    assert_eq!(days_ahead(&group, leader), 365);

    (0..3).for_each(|node| set_clock(&group, node, "+0"));
    group.wait_for_event(leader, "Q-1252");
    assert!(group.status(leader).unwrap()["clock"]["cluster_time_ahead_ms"].is_u64());
    caller.assert_all_applied();
}

#[test]
fn plan_from_a_fast_clock_does_not_give_up_the_serving_history() {
    crate::group::allow_forked_histories();
    let Some((mut group, library)) = start("echo", SMALL) else { return };
    commit(&group, 1);
    group.settle();
    let backup = group.path().join("backup");
    succeeds(&group, 0, "backup", &["--to", backup.to_str().unwrap()]);
    group.stop_all();
    set_clock(&group, 1, "+1h");
    let mut recover = with_clock(&group, 1, &library);
    recover.args(["recover", "--yes", "--config"]).arg(&group.nodes[1].file);
    let recovered = recover.arg("--from").arg(&backup).output().unwrap();
    assert!(recovered.status.success(), "{}", err(&recovered));
    group.start_node(0);
    group.start_node(2);
    commit(&group, 3);
    group.settle();
    let plan = out(&group.run(1, "rejoin", &[]));
    assert!(plan.contains("has up to 3 commands") && !plan.contains("given up"), "{plan}");
}
