//! Groups of real processes: what becomes of them, and of what they acknowledged, when nodes die, stop, freeze and return.

use std::process::Command;
use std::time::Duration;

use crate::group::{BRISK, CALM, Caller, Group, SMALL, STEADY, err, numbered, out};
use serde_json::Value;

/// Stops everything in order, and compares the logs with each other and with what the client was told.
fn finish(mut group: Group, mut caller: Caller, commands: usize) {
    caller.drain();
    caller.close();
    group.settle();
    group.stop_all();
    caller.assert_all_applied();
    assert_eq!(caller.done.len(), commands);
    let log = group.replay_all();
    log.assert_holds(&caller);
    assert_eq!(log.commands.len(), commands);
}

/// Leaves commands unanswered.
fn send_without_waiting(caller: &mut Caller, commands: u64) {
    for number in 0..commands {
        caller.send(&numbered(1 << 32 | number, 64));
    }
}

/// The node that leads, once all running nodes say the same.
fn leader(group: &mut Group) -> usize {
    let statuses = group.wait_until("one leads and the others follow it", |statuses| {
        let leads = |status: &&Value| status["role"] == "leader";
        statuses.iter().filter(leads).count() == 1
            && statuses
                .iter()
                .all(|status| status["role"] != "none" && status["leader"] == statuses[0]["leader"])
    });
    statuses[0]["leader"].as_u64().unwrap() as usize
}

#[test]
fn the_leader_is_killed_again_and_again_and_every_command_is_applied_once() {
    let mut group = Group::start(3, "echo", &[SMALL, BRISK].concat());
    let mut caller = group.client("load");
    caller.load(300, 64);
    for _ in 0..5 {
        send_without_waiting(&mut caller, 60);
        caller.turn();
        let dead = leader(&mut group);
        group.kill(dead);
        // However many of the first were answered in time: of these none is.
        send_without_waiting(&mut caller, 10);
        caller.drain();
        assert_ne!(leader(&mut group), dead, "two are enough");
        group.start_node(dead);
        group.settle();
    }
    assert!(caller.host.client.counters().lanes >= 5, "it came back by itself");
    finish(group, caller, 300 + 5 * 70);
}

#[test]
fn a_leader_that_slept_follows_when_it_wakes_and_nothing_is_lost() {
    let mut group = Group::start(3, "echo", &[SMALL, STEADY].concat());
    let mut caller = group.client("load");
    caller.load(200, 64);
    for _ in 0..3 {
        let asleep = leader(&mut group);
        send_without_waiting(&mut caller, 60);
        caller.turn();
        group.signal(asleep, "STOP");
        send_without_waiting(&mut caller, 10);
        caller.drain();
        group.signal(asleep, "CONT");
        caller.load(20, 64);
        assert_ne!(leader(&mut group), asleep);
        group.settle();
    }
    finish(group, caller, 200 + 3 * 90);
}

#[test]
fn all_nodes_are_killed_and_nothing_acknowledged_is_lost() {
    let mut group = Group::start(3, "echo", SMALL);
    let mut caller = group.client("load");
    for _ in 0..2 {
        caller.load(300, 64);
        send_without_waiting(&mut caller, 50);
        caller.turn();
        for node in 0..3 {
            group.kill(node);
        }
        for node in 0..3 {
            group.start_node(node);
        }
        caller.drain();
    }
    finish(group, caller, 700);
}

#[test]
fn a_group_stopped_in_order_goes_on_where_it_was() {
    let mut group = Group::start(3, "echo", SMALL);
    let mut caller = group.client("load");
    caller.load(300, 100);
    let before = group.settle();
    group.stop_all();
    // As the page for operators says: after an orderly stop nothing depends on the hot segments. Node 2 keeps its own.
    for node in [0, 1] {
        let path = std::fs::read_to_string(group.data(node).join("hot.path")).unwrap();
        let tier = std::path::Path::new(path.lines().next().unwrap());
        assert!(tier.join("hot.id").is_file(), "left behind: {}", tier.display());
        std::fs::remove_dir_all(tier).unwrap();
    }
    for node in 0..3 {
        group.start_node(node);
    }
    caller.load(100, 100);
    let after = group.settle();
    assert!(after[0]["sequence"].as_u64() > before[0]["sequence"].as_u64());
    assert_eq!(after[0]["generation"], before[0]["generation"]);
    for node in 0..3 {
        let told = group.told(node);
        let start = told.lines().rfind(|line| line.contains("started")).unwrap();
        assert!(start.contains("clean_start=true"), "{start}");
        assert!(start.contains("provisional=false"), "{start}");
    }
    finish(group, caller, 400);
}

#[test]
fn a_group_with_faults_outlives_the_restart_of_a_follower() {
    let faults = ["faults.loss=0.02", "faults.duplicate=0.02", "faults.reorder_ms=3"];
    let mut group = Group::start(3, "echo", &[SMALL, &faults].concat());
    let mut caller = group.client("load");
    caller.load(200, 200);
    group.kill(1);
    caller.load(100, 200);
    group.start_node(1);
    caller.load(200, 200);
    group.settle();
    let repairs: u64 = (0..3).map(|node| group.word(node, "repairs_sent")).sum();
    assert!(repairs > 0, "the faults are really there");
    finish(group, caller, 500);
}

#[test]
fn a_gap_shorter_than_the_leader_timeout_causes_no_election() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let term = group.term();
    let mut caller = group.client("load");
    caller.load(100, 64);
    for node in [1, 2] {
        group.signal(node, "STOP");
    }
    send_without_waiting(&mut caller, 20);
    std::thread::sleep(Duration::from_millis(400));
    for node in [1, 2] {
        group.signal(node, "CONT");
    }
    caller.drain();
    let statuses = group.settle();
    assert!(statuses.iter().all(|status| status["term"] == term), "{statuses:?}");
    finish(group, caller, 120);
}

#[test]
fn numbers_are_the_logs_own_and_the_same_everywhere() {
    let mut group = Group::start(3, "sequencer", &[SMALL, CALM].concat());
    let mut callers = ["one", "two", "three"].map(|name| group.client(name));
    let mut seen = Vec::new();
    for round in 0..60 {
        for caller in &mut callers {
            caller.send(&numbered(round, 40));
        }
    }
    for caller in &mut callers {
        caller.drain();
        for done in caller.done.values() {
            assert_eq!(done.reply, done.sequence.0.to_le_bytes(), "the reply is the log's number");
            seen.push(done.sequence);
        }
        let own: Vec<_> = caller.done.values().map(|done| done.sequence).collect();
        assert!(own.is_sorted(), "one client's commands keep their order");
        caller.close();
    }
    seen.sort_unstable();
    let all = seen.len();
    seen.dedup();
    assert_eq!((all, seen.len()), (180, 180), "no number twice");
    let tail = group.settle()[0]["sequence"].clone();
    // Nodes are asked by way of another which frames their logs have.
    let tool = |verb: &str, more: &[&str]| {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
        let told = tool.arg(verb).arg(group.data(0)).args(more).output().unwrap();
        assert!(told.status.success(), "{}", err(&told));
        out(&told)
    };
    let same: Value = serde_json::from_str(&tool("diff", &["--node", "2", "--json"])).unwrap();
    assert!(same["verdict"] == "same" && same["sequence"] == tail, "{same}");
    let traced = tool("trace", &[&seen[50].0.to_string(), "--nodes"]);
    assert_eq!(traced.matches("committed there, too").count(), 2, "{traced}");
    group.stop_all();
    let log = group.replay_all();
    for caller in &callers {
        log.assert_holds(caller);
    }
}

#[test]
fn each_node_lists_itself_and_one_node_alone_is_a_group() {
    let mut three = Group::start(3, "echo", SMALL);
    let present = three.wait_until("all know each other", |statuses| {
        statuses.iter().all(|status| status["present"] == serde_json::json!([0, 1, 2]))
    });
    assert_eq!(present.len(), 3);
    assert_eq!(three.events_with(0, "Q-1008"), 0, "{}", three.events(0));
    let mut one = Group::start(1, "echo", SMALL);
    let mut caller = one.client("alone");
    assert_eq!(caller.call(b"hello").reply, b"hello");
    assert_eq!(one.status(0).unwrap()["present"], serde_json::json!([0]));
    caller.load(50, 64);
    one.kill(0);
    one.start_node(0);
    caller.load(50, 64);
    one.settle();
    finish(one, caller, 101);
}

#[test]
fn hot_segments_are_retired_once_durable_and_pile_up_nowhere() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("load");
    let mut most = [0; 3];
    for _ in 0..20 {
        group.load(&mut caller, 60, 3000);
        for (node, most) in most.iter_mut().enumerate() {
            *most = (*most).max(segments(&group.hot(node)));
        }
    }
    group.settle();
    let hot_base = group.word(0, "hot_base");
    assert!(hot_base > 10 * 131_072, "{hot_base}");
    for (node, most) in most.into_iter().enumerate() {
        let durable = segments(group.data(node));
        assert!(durable >= 28, "node {node}: {durable} durable segments");
        assert!(most <= 10, "node {node}: {most} hot segments at once, of {durable}");
    }
    finish(group, caller, 1200);
}

fn segments(directory: &std::path::Path) -> usize {
    let names = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().ends_with(".qlog")).count()
}
