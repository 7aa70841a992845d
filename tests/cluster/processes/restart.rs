//! `quorate restart`, and what a node does when it stops.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Output;

use quorate::io::memory::hot_tier::told_tier;
use quorate::log::{LogReader, ReadOptions};
use serde_json::{Value, json};

use crate::group::{Group, SMALL, err, out, quorate, quorate_at};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// The path from which a node is started.
fn program(group: &Group, node: usize) -> PathBuf {
    group.path().join(format!("program-{node}"))
}

/// Node 0 leads, and each node has its own link to the program.
fn start(nodes: u16) -> Group {
    let mut group = Group::found(nodes, "echo", SMALL);
    for node in 0..nodes.into() {
        symlink(QUORATE, program(&group, node)).unwrap();
        group.start_node_as(node, quorate_at(&program(&group, node)), &[]);
    }
    group.lead(0);
    group
}

/// Replaces a node's program with a shell script, in which `$Q` is the real one.
fn install(group: &Group, node: usize, script: &str) {
    let path = program(group, node);
    fs::remove_file(&path).unwrap();
    fs::write(&path, format!("#!/bin/sh\nQ={QUORATE}\n{script}\nexec $Q \"$@\"\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

fn edit(group: &Group, node: usize, change: impl Fn(String) -> String) {
    let file = &group.nodes[node].file;
    fs::write(file, change(fs::read_to_string(file).unwrap())).unwrap();
}

fn instances(group: &mut Group) -> Vec<Value> {
    let statuses = group.wait_until("all answer", |_| true);
    statuses.iter().map(|status| status["restart"]["instance"].clone()).collect()
}

fn assert_refused(output: &Output, text: &str) {
    assert!(err(output).contains(text), "{text}: {}", err(output));
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn cluster_restarts_followers_first_with_the_new_program_and_raises_a_limit() {
    let mut group = start(3);
    let (before, marker) = (instances(&mut group), group.path().join("started"));
    let mut caller = group.client("load");
    caller.load(20, 64);
    for node in 0..3 {
        let note = format!("echo {node} $$ >> {}", marker.display());
        install(&group, node, &format!("case $* in *--with-parent*) {note};; esac"));
        edit(&group, node, |text| format!("{text}\n[capacity]\nsessions_max = {}\n", 100 + node));
    }
    let output = std::thread::scope(|scope| {
        let restart = scope.spawn(|| group.run(1, "restart", &["--cluster", "--json"]));
        while !restart.is_finished() {
            caller.call(b"command");
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        restart.join().unwrap()
    });
    assert!(output.status.success(), "{}", err(&output));
    let result: Value = serde_json::from_str(&out(&output)).unwrap();
    assert_eq!(result, json!({"restarted": [2, 0, 1], "raised": {"sessions_max": 100}}));
    assert!(err(&output).contains("not 102, because node 0 has no more room"), "{}", err(&output));
    caller.assert_all_applied();
    let started = [2, 0, 1].map(|node| format!("{node} {}\n", group.process(node)));
    assert_eq!(fs::read_to_string(marker).unwrap(), started.concat(), "the process ids stay");
    assert!(instances(&mut group).iter().all(|instance| !before.contains(instance)));
    assert!(group.events_with(0, "Q-1007") > 0, "{}", group.told(0));
}

#[test]
fn mistake_on_any_node_restarts_none() {
    let mut group = start(3);
    let (before, good) = (instances(&mut group), fs::read_to_string(&group.nodes[0].file).unwrap());
    let refuses = |text: &str| {
        let output = group.run(1, "restart", &["--cluster"]);
        assert_refused(&output, text);
        assert_refused(&output, "restarted: none");
    };
    for (from, to, text) in [
        ("[node]\n", "[node]\nauto_finalise = true\n", "auto_finalise"),
        ("sessions_max = 64", "sessions_max = 65", "set sessions_max under [capacity]"),
        ("service = \"echo\"", "service = \"sequencer\"", "the cluster runs \"echo\""),
    ] {
        assert!(good.contains(from), "{good}");
        edit(&group, 0, |_| good.replace(from, to));
        refuses(text);
    }
    edit(&group, 0, |_| good.clone());
    install(&group, 0, "[ $1 = node ] && exit 2");
    refuses("it does not describe a node");
    fs::remove_file(program(&group, 0)).unwrap();
    refuses("cannot run it");
    assert_eq!(instances(&mut group), before);
}

#[test]
fn restart_ends_at_a_node_that_does_not_come_back_and_keeps_the_quorum() {
    let mut group = start(3);
    let before = instances(&mut group);
    install(&group, 1, "case $* in *--with-parent*) exit 9;; esac");
    let output = group.run(0, "restart", &["--cluster", "--wait", "3"]);
    assert_refused(&output, "node 1 has not come back");
    assert_refused(&output, "not restarted: node 0, node 2");
    assert_eq!(group.wait_end(1).code(), Some(9));
    assert_refused(&group.run(0, "restart", &["--cluster", "--wait", "0"]), "node 1 is not synced");
    assert_refused(&group.run(2, "restart", &["--wait", "0"]), "would have no quorum");
    assert_eq!(instances(&mut group), [before[0].clone(), before[2].clone()]);
}

#[test]
fn restart_waits_while_another_command_has_claimed_a_node() {
    let mut group = start(3);
    let before = instances(&mut group);
    let ask = |line| {
        let mut socket = UnixStream::connect(&group.nodes[2].settings.node.admin_socket).unwrap();
        writeln!(socket, "{line}").unwrap();
        BufReader::new(socket).read_line(&mut String::new()).unwrap();
    };
    std::thread::scope(|scope| {
        let restart = scope.spawn(|| {
            while group.status(2).unwrap()["restart"]["claimed"] != true {}
            group.run(1, "restart", &["--wait", "2"])
        });
        while !restart.is_finished() {
            ask("restart claim 2");
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        assert_refused(&restart.join().unwrap(), "another command is restarting node 2");
    });
    ask("restart release 2");
    assert_eq!(group.status(1).unwrap()["restart"]["instance"], before[1]);
    let output = group.run(1, "restart", &[]);
    assert!(output.status.success(), "{}", err(&output));
}

#[test]
fn only_member_restarts_and_a_failed_command_is_reported() {
    let mut group = start(1);
    let before = instances(&mut group);
    assert_refused(&group.run(0, "restart", &["--with", "exit $((NODE_ID + 7))"]), "status: 7");
    assert_refused(&group.run(0, "restart", &["--with", "true", "--wait", "1"]), "not stopped");
    let output = group.run(0, "restart", &[]);
    assert!(output.status.success(), "{}", err(&output));
    assert_ne!(instances(&mut group), before);
}

#[test]
fn stopped_leader_transfers_to_a_follower_that_is_alive() {
    let mut group = Group::start(5, "echo", SMALL);
    // The leader still counts its preferred successor as present.
    group.kill(1);
    group.signal(0, "TERM");
    assert!(group.wait_end(0).success());
    let transferred = |group: &Group, node| group.told(node).contains("Q-1007");
    assert!(transferred(&group, 0), "{}", group.told(0));
    let statuses = group.wait_until("one leads", |all| all.iter().any(|it| it["role"] == "leader"));
    let leader = statuses.iter().find(|status| status["role"] == "leader").unwrap();
    assert_eq!(group.events_with(2, "Q-1305") + group.events_with(3, "Q-1305"), 0);

    let leader = leader["node"].as_u64().unwrap() as usize;
    group.start_node(0);
    group.settle();
    assert!(group.run(leader, "stop", &[]).status.success());
    assert!(group.wait_end(leader).success());
    assert!(transferred(&group, leader), "{}", group.told(leader));
}

#[test]
fn leader_stops_although_no_follower_answers() {
    let mut group = Group::start(2, "echo", SMALL);
    group.signal(1, "STOP");
    group.signal(0, "TERM");
    assert!(group.wait_end(0).success());
}

#[test]
fn clean_stop_frees_the_hot_tier_except_for_the_counters_and_a_crash_keeps_it() {
    let mut group = Group::found(1, "echo", SMALL);
    group.start_node_with(0, &["node.hot_dir=auto"]);
    group.client("one").load(10, 100);
    let (tier, applied) = (told_tier(group.data(0)).unwrap(), group.word(0, "applied_sequence"));
    group.kill(0);
    assert!(tier.join("hot.id").exists());
    for _ in 0..2 {
        group.start_node_with(0, &["node.hot_dir=auto"]);
        group.wait_until("it has replayed", |all| all[0]["sequence"].as_u64() >= Some(applied));
        assert!(group.run(0, "stop", &[]).status.success());
        assert!(group.wait_end(0).success());
        let left: Vec<_> = fs::read_dir(&tier).unwrap().map(|it| it.unwrap().file_name()).collect();
        assert_eq!(left, ["shared.words"]);
        for report in ["counters", "info"] {
            let mut log = std::process::Command::new(env!("CARGO_BIN_EXE_quorate-log"));
            let output = log.args([report, "--json"]).arg(group.data(0)).output().unwrap();
            assert!(out(&output).contains(r#""running":false"#), "{output:?}");
        }
    }
    assert_eq!(group.replay(0).commands.len(), 10);
    fs::remove_dir_all(tier).unwrap();
}

#[test]
fn reader_that_sleeps_through_a_clean_restart_gets_the_later_entries() {
    let mut group = Group::found(1, "echo", SMALL);
    let mut reader = None;
    for command in [b"first", b"later"] {
        group.start_node_with(0, &["node.hot_dir=auto"]);
        group.client("one").call(command);
        group.settle();
        let open = || LogReader::open(group.data(0), ReadOptions::default()).unwrap();
        let reader = reader.get_or_insert_with(open);
        reader.keep_up().unwrap();
        while !reader.next_frame().unwrap().unwrap().payload.ends_with(command) {}
        group.stop(0);
    }
    fs::remove_dir_all(told_tier(group.data(0)).unwrap()).unwrap();
}

#[test]
fn lines_have_a_priority_only_if_stderr_is_the_journal() {
    let stream = |path: &Path| {
        let file = File::options().create(true).append(true).open(path).unwrap();
        let file = file.metadata().unwrap();
        format!("{}:{}", file.dev(), file.ino())
    };
    let mut group = Group::found(2, "echo", SMALL);
    let journal = stream(&group.path().join("node-0.err"));
    for node in 0..2 {
        let mut program = quorate();
        program.env("JOURNAL_STREAM", &journal);
        // The host refuses this CPU, which is a warning.
        group.start_node_as(node, program, &["threads.background.cpus=1000"]);
    }
    group.wait_for_event(0, "Q-1192");
    group.wait_for_event(1, "Q-1192");
    group.stop(0);
    let mut program = quorate();
    program.env("JOURNAL_STREAM", &journal);
    group.start_node_as(0, program, &["no.such=key"]);
    group.wait_end(0);
    let told = group.told(0);
    let priority = |text| &told.lines().find(|line| line.contains(text)).unwrap()[..3];
    assert_eq!(["started", "Q-1192", "no.such"].map(priority), ["<6>", "<4>", "<3>"]);
    assert!(group.told(1).lines().all(|line| !line.starts_with('<')));
}
