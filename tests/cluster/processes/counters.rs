//! What a node shares: read while it runs, when it is dead, and again and again with rates.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::group::{CALM, Group, SMALL, err, out, quorate};
use serde_json::Value;

fn counters(group: &Group, node: usize) -> Value {
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    let output = program.arg("counters").arg(group.data(node)).arg("--json").output().unwrap();
    assert!(output.status.success(), "{}", err(&output));
    serde_json::from_str(&out(&output)).unwrap()
}

#[test]
fn counters_tell_what_followers_threads_and_events_did_and_outlive_the_node() {
    let mut group = Group::start(3, "echo", &[SMALL, CALM].concat());
    let mut caller = group.client("one");
    group.load(&mut caller, 200, 100);
    let statuses = group.settle();
    let leader = statuses.iter().position(|status| status["role"] == "leader").unwrap();
    let tail = statuses[leader]["positions"]["tail"].as_u64();
    // The followers say how far they are with their next heartbeat at the latest.
    group.wait_until("the leader knows that the others hold everything", |statuses| {
        let followers = statuses[leader]["followers"].as_array().unwrap();
        let whole = |follower: &Value| {
            let names = ["received", "verified", "durable", "promised"];
            follower["node"] != leader && names.iter().all(|name| follower[*name].as_u64() == tail)
        };
        followers.len() == 2 && followers.iter().all(whole)
    });
    // Each shows itself after its first round.
    group.wait_until("every thread has gone round", |statuses| {
        statuses[leader]["threads"].as_array().unwrap().len() == 5
    });
    let alive = counters(&group, leader);
    assert_eq!(alive["running"], true);
    for follower in alive["followers"].as_array().unwrap() {
        assert!(follower["behind"] == 0 && follower["silent_ms"].is_u64(), "{follower}");
    }
    let threads = alive["threads"].as_array().unwrap();
    let names: Vec<_> = threads.iter().map(|thread| thread["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["core", "control", "sync", "keeper", "snapshot"]);
    for thread in threads {
        let [cycles, busy, long] =
            ["cycles", "busy", "over_100us"].map(|name| thread[name].as_u64().unwrap());
        assert!(cycles > 0 && busy <= cycles && long <= cycles, "{thread}");
        assert_eq!(long > 0, thread["longest_ns"].as_u64() > Some(100_000), "{thread}");
    }
    let founded =
        alive["events"].as_array().unwrap().iter().find(|event| event["code"] == "Q-1113");
    let founded = founded.expect("the group was founded since the node started");
    assert_eq!(founded["count"], 1);
    assert!(founded["text"].as_str().unwrap().contains("cluster bootstrapped"), "{founded}");
    assert_eq!(founded["first"], founded["last"]);
    let follower = counters(&group, (leader + 1) % 3);
    assert_eq!(follower["followers"], serde_json::json!([]), "nobody follows a follower");

    group.kill(leader);
    let dead = counters(&group, leader);
    assert_eq!(dead["running"], false);
    assert_eq!(dead["words"]["role"], 2, "what it said last");
    assert_eq!(dead["words"]["verified"].as_u64(), tail);
    assert_eq!(dead["followers"].as_array().unwrap().len(), 2);
    group.stop_all();
    caller.assert_all_applied();
}

#[test]
fn a_watched_node_tells_rates_a_line_each() {
    let mut group = Group::start(1, "echo", SMALL);
    let mut status = quorate();
    status.args(["status", "--watch", "--json", "--config"]).arg(&group.nodes[0].file);
    let mut log = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    log.args(["counters", "--watch", "--json"]).arg(group.data(0));
    for mut command in [status, log] {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let lines: Vec<Value> =
            lines.take(3).map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect();
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(lines[0]["per_second"], serde_json::json!({}), "nothing to compare with");
        for pair in lines.windows(2) {
            // An idle node of one: nothing but its snapshots' thread and control go round.
            let rates = pair[1]["per_second"].as_object().unwrap();
            assert!(rates["verified"].is_number() && !rates.contains_key("term"), "{rates:?}");
            assert!(pair[1]["words"]["time"].as_u64() > pair[0]["words"]["time"].as_u64());
        }
    }
    group.stop_all();
}
