//! The output files of real nodes, as `quorate-log` shows them.

use std::fs;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::group::{Group, SMALL, err, out};

fn tool(group: &Group, node: usize, subcommand: &str, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
    command.args([subcommand, "--hurry"]).arg(group.data(node)).args(args).output().unwrap()
}

/// Waits until the node's line of the stream `commands` is as wanted.
pub(super) fn listed(group: &Group, node: usize, wanted: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let output = tool(group, node, "streams", &["--json"]);
        let line = serde_json::from_str(&out(&output)).unwrap_or(Value::Null);
        if wanted(&line) {
            return line;
        }
        assert!(Instant::now() < deadline, "{line} {}\n{}", err(&output), group.told(node));
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn outputs_are_equal_on_all_nodes_and_rebuilt_after_a_crash_corruption_or_deletion() {
    crate::group::allow_errors!(OUTPUT_CORRUPT);
    let mut group = Group::start(3, "sequencer", &[]);
    let mut client = group.client("publisher");
    for number in 1..=50 {
        client.call(format!("order {number}").as_bytes());
    }
    let expected: Vec<_> = (1..=50).map(|number| format!("{number} order {number}\n")).collect();
    let assert_whole = |group: &Group, node| {
        let line = listed(group, node, |line| line["last"] == 50);
        assert_eq!((&line["first"], &line["holes"]), (&json!(1), &json!([])));
        assert_eq!(out(&tool(group, node, "messages", &["commands"])), expected.concat());
        assert!(out(&tool(group, node, "streams", &["--verify"])).starts_with("streams: good"));
    };
    (0..3).for_each(|node| assert_whole(&group, node));
    let part = tool(&group, 0, "messages", &["commands", "--from", "7", "-n", "1", "--json"]);
    let line: Value = serde_json::from_str(&out(&part)).unwrap();
    assert_eq!((&line["number"], &line["text"]), (&json!(7), &json!("order 7")));
    assert_eq!(tool(&group, 0, "messages", &["@nobody"]).status.code(), Some(1));
    assert_eq!(tool(&group, 0, "messages", &["No Name"]).status.code(), Some(2));

    assert!(group.run(2, "snapshot", &[]).status.success());
    group.kill(2);
    let segment = group.data(2).join("output/0000000000000000.qout");
    let mut bytes = fs::read(&segment).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&segment, bytes).unwrap();
    let verified = tool(&group, 2, "streams", &["--verify"]);
    assert_eq!(verified.status.code(), Some(3));
    assert!(out(&verified).contains("0000000000000000.qout at offset"), "{}", out(&verified));
    group.start_node(2);
    group.wait_for_event(2, "Q-1323");
    assert_whole(&group, 2);

    group.stop(2);
    fs::remove_dir_all(group.data(2).join("output")).unwrap();
    group.start_node(2);
    assert_whole(&group, 2);
}

#[test]
fn a_node_fetches_the_messages_that_no_log_has() {
    crate::group::allow_errors!(OUTPUT_CORRUPT);
    let trim = ["retention.size_bytes=262144"];
    let mut group = Group::start(3, "sequencer", &[SMALL, &trim].concat());
    let mut client = group.client("publisher");
    for _ in 0..2 {
        group.load(&mut client, 400, 1000);
        group.take_snapshots();
    }
    for node in 0..3 {
        group.wait_for_event(node, "Q-1150");
    }
    group.stop(2);
    fs::remove_dir_all(group.data(2).join("output")).unwrap();
    group.start_node(2);
    listed(&group, 2, |line| line["first"] == 1 && line["messages"] == 800);
    let messages = |node| out(&tool(&group, node, "messages", &["commands"]));
    assert!(messages(2) == messages(0) && group.events(2).contains("Q-1324"));
    let status: Value = serde_json::from_str(&out(&group.run(2, "status", &["--json"]))).unwrap();
    assert!(status["output_history"]["state"].is_string(), "{status}");
}

#[test]
fn health_and_backup_warn_of_missing_messages() {
    crate::group::allow_errors!(OUTPUT_CORRUPT);
    let trim = ["retention.size_bytes=262144"];
    let mut group = Group::start(1, "sequencer", &[SMALL, &trim].concat());
    let mut client = group.client("publisher");
    for _ in 0..2 {
        group.load(&mut client, 400, 1000);
        group.take_snapshots();
    }
    group.wait_for_event(0, "Q-1150");
    let warnings = |group: &Group, backup: &str| {
        let to = group.path().join(backup);
        [("health", ["--wait", "60"]), ("backup", ["--to", to.to_str().unwrap()])].map(
            |(name, flags)| {
                let output = group.run(0, name, &flags);
                assert!(output.status.success(), "{output:?}");
                err(&output).contains("the node lacks")
            },
        )
    };
    assert_eq!(warnings(&group, "whole"), [false; 2]);
    group.stop(0);
    fs::remove_dir_all(group.data(0).join("output")).unwrap();
    group.start_node(0);
    assert_eq!(warnings(&group, "partial"), [true; 2]);

    group.client("publisher").call(b"after the hole");
    listed(&group, 0, |line| line["last"] == 801);
    let assert_one_warning = |group: &Group, backup: &str| {
        let to = group.path().join(backup);
        let text = err(&group.run(0, "backup", &["--to", to.to_str().unwrap()]));
        assert!(
            text.matches("output/").count() == 1 && text.contains("warning: output/"),
            "{text}"
        );
    };
    assert_one_warning(&group, "running");
    group.stop(0);
    assert_one_warning(&group, "stopped");
}

#[test]
fn setting_output_retention_bytes() {
    let mut group = Group::start(1, "sequencer", &["output.retention_bytes=65536"]);
    let mut client = group.client("publisher");
    for _ in 0..10 {
        group.load(&mut client, 20, 1000);
    }
    group.wait_for_event(0, "Q-1325");
    listed(&group, 0, |line| line["last"] == 200 && line["bytes"].as_u64() <= Some(65_536));
    let old = tool(&group, 0, "messages", &["commands", "--from", "1", "-n", "1"]);
    assert_eq!(old.status.code(), Some(1));
    assert!(out(&old).starts_with("! messages 1 to "), "{}", out(&old));
}

#[test]
fn setting_output_retention_age_s() {
    let group = Group::start(1, "sequencer", &["output.retention_age_s=1"]);
    group.client("publisher").call(b"soon deleted");
    listed(&group, 0, |line| line["last"] == 1 && line["messages"] == 0);
}

#[test]
fn backup_keeps_the_log_that_rebuilds_its_missing_messages_or_warns() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(OUTPUT_CORRUPT);
    for is_trimmed in [false, true] {
        let trim: &[&str] = if is_trimmed { &["retention.size_bytes=262144"] } else { &[] };
        let mut group = Group::start(1, "sequencer", &[SMALL, trim].concat());
        let mut client = group.client("publisher");
        for _ in 0..2 {
            group.load(&mut client, 400, 1000);
            assert!(group.run(0, "snapshot", &[]).status.success());
        }
        if is_trimmed {
            group.wait_for_event(0, "Q-1150");
        }
        group.stop(0);
        fs::remove_dir_all(group.data(0).join("output")).unwrap();
        let to = group.path().join("backup");
        let taken = group.run(0, "backup", &["--json", "--to", to.to_str().unwrap()]);
        let report: Value = serde_json::from_str(&out(&taken)).unwrap();
        assert_eq!(err(&taken).contains("400 messages are missing"), is_trimmed, "{taken:?}");
        assert_eq!(report["first"] == 0, !is_trimmed, "{report}");
        let mut verify = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
        let verified = verify.arg("verify").arg(&to).output().unwrap();
        assert_eq!(verified.status.code(), Some(is_trimmed.into()), "{verified:?}");
        assert_eq!(out(&verified).contains("400 messages are missing"), is_trimmed);
        let new = Group::found(1, "sequencer", SMALL);
        let restored =
            new.run(0, "recover", &["--yes", "--as-new-cluster", "--from", to.to_str().unwrap()]);
        assert!(restored.status.success(), "{restored:?}");
        assert_eq!(err(&restored).contains("400 messages are missing"), is_trimmed);
        if !is_trimmed {
            listed(&new.start_all(), 0, |line| line["first"] == 1 && line["messages"] == 800);
        }
    }
}
