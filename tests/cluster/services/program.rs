//! The ledger as a complete program and as an embedded engine, on a log whose start is deleted.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate::admin::{AdminError, GroupControl, MemberChange};
use quorate::config::ConfigBuilder;
use quorate::events::EventCode;
use quorate::service::{Echo, MessageKind};
use quorate::types::NodeId;
use quorate::{Ended, Engine, EngineError, NodeError, Service};
use serde_json::Value;

use crate::group::{Group, PATIENCE, SMALL, STEADY, err, out};
use crate::services::example::{Example, LEDGER};

use crate::group::polling::wait;
use crate::services::ledger;

const SEGMENT: u64 = 131_072;
const QUICK: &[&str] = &[
    "snapshot.bytes_per_second=1 GiB",
    "retention.size_bytes=524288",
    "retention.member_bytes=524288",
];
const OPEN: &str = r#"{"Open":{"account":1,"balance":100}}
{"Open":{"account":2,"balance":0}}
"#;
const TRANSFER: &str = r#"{"Transfer":{"from":1,"to":2,"amount":10}}"#;

/// A group with 100 in account 1.
fn start(nodes: u16, set: &[&str]) -> Group {
    let group = LEDGER.start(nodes, &[SMALL, QUICK, set].concat());
    assert_eq!(LEDGER.ok(&group, 0, &["send"], OPEN), "100\n0\n");
    group
}

/// Transfers 10, and returns what is left.
fn transfer(group: &Group, node: usize) -> u64 {
    LEDGER.ok(group, node, &["send", "--timeout", "40"], TRANSFER).trim().parse().unwrap()
}

/// Appends rejected commands until retention has deleted the log so far on all running nodes.
fn trim(group: &mut Group) {
    let end = group.settle()[0]["positions"]["tail"].as_u64().unwrap() + SEGMENT;
    let (mut caller, deadline) = (group.client("filler"), Instant::now() + 3 * PATIENCE);
    let running: Vec<_> = group.runs().collect();
    let first = |status: Value| status["retention"]["first"].as_u64().unwrap();
    while running.iter().any(|&node| first(group.status(node).unwrap()) <= end) {
        assert!(Instant::now() < deadline, "nothing is deleted: {:?}", group.status(running[0]));
        for _ in 0..8 {
            for _ in 0..12 {
                caller.send(&[0xFF; 4000]);
            }
            caller.drain();
            group.keep_together();
        }
        for &node in &running {
            LEDGER.ok(group, node, &["snapshot"], "");
        }
        std::thread::sleep(Duration::from_millis(600)); // retention runs twice a second
    }
    caller.close();
}

/// The content of every file in a node's data directory and hot tier.
fn files(group: &Group, node: usize) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut found, mut left) = (BTreeMap::new(), vec![group.data(node).into(), group.hot(node)]);
    while let Some(path) = left.pop() {
        left.extend(fs::read_dir(&path).into_iter().flatten().map(|entry| entry.unwrap().path()));
        let content = if path.is_file() { fs::read(&path).unwrap() } else { Vec::new() };
        found.insert(path, content);
    }
    found
}

#[track_caller]
fn assert_unchanged(group: &Group, node: usize, before: &BTreeMap<PathBuf, Vec<u8>>) {
    let after = files(group, node);
    let paths = before.keys().chain(after.keys());
    let changed: Vec<_> = paths.filter(|path| before.get(*path) != after.get(*path)).collect();
    assert!(changed.is_empty(), "changed: {changed:?}");
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, text: &str) {
    let said = out(output) + &err(output);
    assert!(output.status.code() == Some(code) && said.contains(text), "{}: {said}", output.status);
}

fn embed(file: &Path) -> Engine {
    Engine::node_of(ConfigBuilder::new().file(file)).open(ledger::Ledger::default()).unwrap()
}

fn engine_transfer(engine: &Engine) -> String {
    let ledger = ledger::Ledger::default();
    let form = ledger.text_form().unwrap();
    let command = form.parse(MessageKind::Command, TRANSFER).unwrap();
    form.describe(MessageKind::Reply, &engine.execute(&command, PATIENCE).unwrap().reply).unwrap()
}

#[test]
fn send_query_and_tail_use_the_text_form_and_the_stock_program_sends_bytes() {
    let mut group = start(1, &[]);
    assert!(fs::read_to_string(&group.nodes[0].file).unwrap().contains(r#"service = "ledger""#));
    let init = ["init", "--nodes", "1", "--service", "book", "--dir"];
    let refused = LEDGER.command().args(init).arg(group.path().join("other")).output().unwrap();
    assert_fails(&refused, 2, "its own service");

    let overdraft = LEDGER.run(&group, 0, &["send"], &TRANSFER.replace("10", "101"));
    assert_fails(&overdraft, 1, r#"rejected: {"Insufficient":{"available":100}}"#);
    assert_fails(&LEDGER.run(&group, 0, &["send"], "\n{\"Shut\":1}\n"), 2, "stdin: line 2: ");
    let misspelt = TRANSFER.replace("10", r#"10,"fee":1"#);
    assert_fails(&LEDGER.run(&group, 0, &["send"], &misspelt), 2, "Transfer.fee: unknown field");
    assert_eq!(LEDGER.ok(&group, 0, &["query"], "1\n9\n"), "100\nnull\n");
    assert_eq!(LEDGER.ok(&group, 0, &["query"], "[\n  1.0,\n  9\n]\n"), "100\nnull\n");
    assert_eq!(LEDGER.ok(&group, 0, &["send", "--query"], "2\n"), "0\n");
    let log = LEDGER.ok(&group, 0, &["tail", "--no-follow"], "");
    assert!(OPEN.lines().all(|command| log.contains(command)), "{log}");

    let ledger = ledger::Ledger::default();
    let bytes =
        ledger.text_form().unwrap().parse(MessageKind::Command, &TRANSFER.replace("10", "7"));
    let input = group.path().join("raw");
    fs::write(&input, bytes.unwrap()).unwrap();
    let raw = group.run(0, "send", &["--input", input.to_str().unwrap()]);
    assert!(raw.status.success(), "{}{}", out(&raw), err(&raw));
    assert_eq!(LEDGER.ok(&group, 0, &["query"], "2\n"), "7\n");
    group.signal(0, "TERM");
    assert!(group.wait_end(0).success());
}

#[test]
fn other_programs_refuse_the_data_and_change_nothing() {
    crate::group::allow_forked_histories();
    let refuse = |group: &Group| {
        let before = files(group, 0);
        let text = r#"belongs to service "ledger", but this program runs "echo""#;
        for args in [&["node"][..], &["recover", "--yes"], &["replay"]] {
            assert_fails(&group.run(0, args[0], &args[1..]), 3, text);
        }
        let log = |args: &[&str]| {
            let mut log = Command::new(env!("CARGO_BIN_EXE_quorate-log"));
            log.args(args).arg(group.data(0)).output().unwrap()
        };
        assert_fails(&log(&["replay", "--service", "echo"]), 3, text);
        assert!(log(&["dump"]).status.success());
        let engine =
            Engine::node_of(ConfigBuilder::new().file(&group.nodes[0].file)).open(Echo::new());
        assert!(matches!(engine, Err(EngineError::Node(NodeError::OtherService { .. }))));
        assert_unchanged(group, 0, &before);
    };
    let mut group = start(1, &[]);
    group.stop(0);
    refuse(&group); // there is no snapshot yet
    LEDGER.start_node(&mut group, 0);
    trim(&mut group);
    group.stop(0);
    // Release 0.1.0 recorded the name only in snapshots.
    fs::remove_file(group.data(0).join("snapshots/.service-name")).unwrap();
    refuse(&group);
    LEDGER.start_node(&mut group, 0);
    assert_eq!(transfer(&group, 0), 90);
}

#[test]
fn a_declined_recover_changes_no_file_and_a_confirmed_one_keeps_the_balances() {
    crate::group::allow_forked_histories();
    crate::group::allow_errors!(CORRUPTION_FOUND, REPAIR_FAILED);
    let mut group = start(3, &[]);
    trim(&mut group);
    assert_eq!(transfer(&group, 0), 90);
    group.settle();
    group.kill(2);
    // A start would move this corrupt snapshot to quarantine, and use the older one.
    let snapshots = fs::read_dir(group.data(2).join("snapshots")).unwrap();
    let newest = snapshots.map(|entry| entry.unwrap().path()).max().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&newest, bytes).unwrap();
    let before = files(&group, 2);
    group.wait_until("there is a leader", |all| all.iter().any(|status| status["quorum"] == true));
    assert!(LEDGER.ok(&group, 2, &["rejoin"], "").contains("nothing needs to be discarded"));
    group.kill(0);
    group.kill(1);
    assert_fails(&LEDGER.run(&group, 2, &["recover"], ""), 1, "nothing was changed");
    assert_unchanged(&group, 2, &before);

    LEDGER.ok(&group, 2, &["recover", "--yes"], "");
    assert!(!newest.exists());
    LEDGER.start_node(&mut group, 2);
    assert_eq!(transfer(&group, 2), 80);
}

#[test]
fn replay_rebuilds_the_state_at_any_entry() {
    let mut group = start(1, &[]);
    trim(&mut group);
    let json = |args: &[&str], input| -> Value {
        serde_json::from_str(&LEDGER.ok(&group, 0, &[args, &["--json"]].concat(), input)).unwrap()
    };
    let entries = [(); 2].map(|()| json(&["send"], TRANSFER)["sequence"].as_u64().unwrap());
    let snapshot = json(&["snapshot"], "");
    let at = |entry: u64| json(&["replay", "--to", &entry.to_string(), "--query", "1"], "");
    for (entry, balance) in [(entries[0] - 1, "100"), (entries[0], "90"), (entries[1], "80")] {
        let state = at(entry);
        assert_eq!(state["sequence"], entry);
        assert_eq!(state["answers"][0]["reply"]["text"], balance, "{state}");
    }
    assert_eq!(at(snapshot["sequence"].as_u64().unwrap())["state_hash"], snapshot["state_hash"]);
    group.stop(0);
    let before = files(&group, 0);
    assert!(LEDGER.ok(&group, 0, &["replay", "--query", "2"], "").ends_with("\n2: 20\n"));
    assert_fails(&LEDGER.run(&group, 0, &["replay", "--to", "3"], ""), 1, "deleted entry 3");
    assert_fails(&LEDGER.run(&group, 0, &["replay", "--to", "99999"], ""), 1, "beyond");
    assert_fails(&LEDGER.run(&group, 0, &["replay", "--query", "x"], ""), 2, "--query");
    assert_fails(&LEDGER.run(&group, 0, &["replay", "--from-start"], ""), 3, "cannot replay");
    assert_unchanged(&group, 0, &before);
}

#[test]
fn the_program_and_an_engine_install_a_snapshot_by_themselves() {
    let mut group = start(3, &[]);
    group.stop(2);
    assert_eq!(transfer(&group, 0), 90);
    trim(&mut group);
    LEDGER.start_node(&mut group, 2);
    wait("it is installed", || group.events(2).contains("installed another node's snapshot"));
    group.settle();
    assert_eq!(LEDGER.ok(&group, 2, &["query"], "1\n"), "90\n");

    group.stop(2);
    assert_eq!(transfer(&group, 0), 80);
    trim(&mut group);
    let (applied, end) = (group.word(0, "applied_sequence"), group.word(0, "applied"));
    let engine = embed(&group.nodes[2].file);
    let (words, events) = (engine.words(), engine.node_events());
    for code in [EventCode::SNAPSHOT_INSTALLED, EventCode::NODE_STOPPED, EventCode::NODE_STARTED] {
        while events.recv_timeout(PATIENCE).unwrap().code != code {}
    }
    wait("it has caught up", || words.applied_sequence.load(Ordering::Relaxed) >= applied);
    assert!(!engine.is_ended() && engine.status().applied_sequence.0 >= applied);
    assert_eq!(engine_transfer(&engine), "70");

    // A snapshot covers only synced entries.
    wait("it has synced the log", || group.word(2, "durable") >= end);
    let snapshot = engine.snapshot().unwrap();
    assert!(snapshot.sequence.0 >= applied);
    let replayed = LEDGER.ok(&group, 2, &["replay", "--to", &snapshot.sequence.to_string()], "");
    assert!(replayed.contains(&format!("{:016x}", snapshot.state_hash)), "{replayed}");
    assert!(matches!(engine.step_down(), Err(AdminError::Refused(_))));
    engine.transfer(NodeId(2)).unwrap();
    engine.set(GroupControl::Takeover, "manual").unwrap();
    assert!(matches!(engine.set_service_version(2), Err(AdminError::Refused(_))));
    engine.reload_keys().unwrap();
    wait("a follower takes over", || {
        engine.step_down().inspect(|successor| assert_ne!(*successor, NodeId(2))).is_ok()
    });
    wait("the group stops", || engine.stop_group().is_ok());
    assert_eq!(engine.wait(), Ended::Orderly);
    assert!(matches!(engine.members(), Err(AdminError::Unreachable { .. })));
    assert!(events.iter().any(|event| event.code == EventCode::NODE_STOPPED));
}

#[test]
fn the_program_and_an_engine_continue_alone_by_themselves() {
    crate::group::allow_forked_histories();
    let mut group = start(2, STEADY);
    trim(&mut group);
    LEDGER.ok(&group, 0, &["member", "solo", "0", "--after", "4s"], "");
    group.settle();
    group.kill(1);
    wait("it continues alone", || group.events(0).contains("Q-1185"));
    assert_eq!(transfer(&group, 0), 90);

    group.stop(0);
    let engine = embed(&group.nodes[0].file);
    let (words, events) = (engine.words(), engine.node_events());
    LEDGER.start_node(&mut group, 1);
    wait("both vote", || {
        let members = engine.members().unwrap().members;
        members.iter().all(|located| located.member.role.as_deref() == Some("voter"))
    });
    let solo = MemberChange::Solo(NodeId(0), Some(5));
    wait("the wait is changed", || engine.change_member(&solo, PATIENCE).is_ok());
    assert_eq!(engine_transfer(&engine), "80");
    let mut caller = group.client("before");
    let generation = words.generation.load(Ordering::Relaxed);
    group.kill(1);
    let unanswered = caller.send(&[0xFF]);
    caller.drain();
    assert!(matches!(caller.done[&unanswered].outcome, quorate::Outcome::Rejected { .. }));
    while events.recv_timeout(PATIENCE).unwrap().code != EventCode::SOLO_STARTED {}
    assert_eq!(engine_transfer(&engine), "70");
    assert!(words.generation.load(Ordering::Relaxed) > generation && engine.status().quorum);
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| engine.wait());
        engine.request_stop();
        assert_eq!(waiter.join().unwrap(), Ended::Orderly);
    });
}

#[test]
fn version_flag_prints_the_programs_own_version_before_the_release() {
    let release = env!("CARGO_PKG_VERSION");
    for (program, start) in [
        (Example("credit"), format!("credit 1.2.0 (quorate {release}, ")),
        (LEDGER, format!("ledger {release} (")),
    ] {
        let printed = out(&program.command().arg("--version").output().unwrap());
        assert!(printed.starts_with(&start) && printed.ends_with(")\n"), "{printed}");
    }
}
