//! `quorate-bench drive` against clusters that it did not start.

use std::fs;
use std::process::{Child, Command, Stdio};

use quorate::client::ClientConfig;
use serde_json::{Value, json};

use crate::group::{Group, STEADY, err, out, send_signal};

pub(crate) fn client_file(group: &Group) -> String {
    let settings = &group.nodes[0].settings;
    let key = settings.keys.file.as_ref().unwrap().to_str();
    ClientConfig::of(settings).to_toml(key)
}

fn start(group: &Group, arguments: &str) -> Child {
    fs::write(group.path().join("client.toml"), client_file(group)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.args("drive --client client.toml --warm-up-ms 0 --timeout 40 --json".split(' '));
    command.args(arguments.split(' ')).current_dir(group.path());
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// The result of the last rate, and why the run is invalid.
fn finish(bench: Child) -> (Value, String) {
    let output = bench.wait_with_output().unwrap();
    let report = serde_json::from_str(out(&output).lines().last().unwrap_or_default());
    let report: Value = report.unwrap_or_else(|_| panic!("{}", err(&output)));
    assert_eq!(output.status.code(), Some(i32::from(report["valid"] == false)));
    let last = report["rates"].as_array().unwrap().last().unwrap().clone();
    let counts = ["applied", "rejected", "unanswered", "unsent"].map(|key| last[key].as_u64());
    assert_eq!(last["us"]["count"].as_u64(), counts.into_iter().sum(), "{last}");
    (last, report["why"].to_string())
}

/// Waits until 100 kB more are in the log, and returns the leader.
fn wait_for_load(group: &mut Group) -> usize {
    let commit = |all: &[Value]| {
        all.iter().map(|one| one["positions"]["commit"].as_u64().unwrap()).max().unwrap()
    };
    let before = commit(&group.wait_until("the nodes answer", |_| true));
    let all = group.wait_until("commands arrive", |all| {
        commit(all) > before + 100_000 && all[0]["leader"].is_u64()
    });
    all[0]["leader"].as_u64().unwrap() as usize
}

#[test]
fn input_continues_across_rates_and_rejections_are_reported() {
    let group = Group::start(1, "book", &[]);
    let orders: Vec<_> = (1..=50).map(|id| format!("new buy 1 @ 5 id {id}\r\n")).collect();
    fs::write(group.path().join("orders"), orders.concat()).unwrap();
    let load = "--rates 100,200 --seconds 0.2 --sessions 3 --input orders --format book";
    // Twenty orders, and then forty of which ten repeat an id.
    let (last, why) = finish(start(&group, load));
    assert_eq!(json!([last["applied"], last["rejected"]]), json!([30, 10]), "{last}");
    assert!(why.contains("200/s: 10 commands were rejected with code"), "{why}");

    let again = format!("{load} --allow-rejections --no-gather --out run");
    let (last, why) = finish(start(&group, &again));
    assert!(last["rejected"] == 40 && !why.contains("rejected"), "{last} {why}");
    assert!(group.path().join("run/commit_200.hgrm").is_file());
}

#[test]
fn command_that_waits_in_the_generator_expires() {
    let mut group = Group::start(1, "echo", &["faults.delay_ms=10"]);
    group.wait_until("deadlines are enabled", |all| {
        all[0]["words"]["feature_level"].as_u64() >= Some(8)
    });
    // Each command takes a round trip of its own, so the last is sent over 400 ms after it was due.
    let load = "--rates 1000 --seconds 0.05 --in-flight 1 --max-age 200ms --allow-rejections";
    let (last, why) = finish(start(&group, load));
    assert!(last["expired"].as_u64() > Some(0) && last["expired"] == last["rejected"], "{last}");
    assert!(!why.contains("expired") && !why.contains("rejected"), "{why}");
}

#[test]
fn failover_is_charged_to_the_commands_that_it_delayed() {
    let mut group = Group::start(3, "echo", STEADY);
    let bench = start(&group, "--rates 500 --payload 1000 --seconds 600");
    let leader = wait_for_load(&mut group);
    // Followers replace a suspended leader only after their timeout of 800 ms.
    group.signal(leader, "STOP");
    group.client("after the election").call(b"command");
    group.kill(leader);
    wait_for_load(&mut group);
    send_signal(bench.id(), "INT");
    let (last, why) = finish(bench);
    assert!(last["reconnects"].as_u64() > Some(0), "{last}");
    assert!(last["us"]["max"].as_f64() > Some(400_000.0), "{last}");
    assert!(why.contains("interrupted"), "{why}");
}

#[test]
fn cluster_that_stops_ends_the_run_and_its_backlog_is_counted() {
    let mut group = Group::start(1, "echo", &[]);
    let bench = start(
        &group,
        "--rates 500,600 --payload 1000 --seconds 600 --timeout 5 --in-flight 7 --out run",
    );
    wait_for_load(&mut group);
    group.kill(0);
    let (last, why) = finish(bench);
    assert!(last["unsent"].as_u64() > Some(2_000) && last["keeps_up"] == false, "{last}");
    assert!(last["unanswered"].as_u64() <= Some(7), "{last}");
    assert!(last["us"]["p99"].as_f64() > Some(4e6), "{last}");
    let mut report = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    let report = out(&report.arg("report").arg(group.path().join("run")).output().unwrap());
    let p99 = report.lines().find_map(|line| line.strip_prefix("  99 %")).expect(&report);
    let p99: f64 = p99.split_whitespace().next().unwrap().parse().unwrap();
    assert!((p99 - last["us"]["p99"].as_f64().unwrap()).abs() < 0.11, "{last}\n{report}");
    for text in ["waited over 5 s", "lower bounds", "600/s: not measured"] {
        assert!(why.contains(text), "{why}");
    }
}

#[test]
fn bad_input_and_an_unreachable_cluster_are_errors() {
    let group = Group::found(1, "echo", &[]);
    fs::write(group.path().join("commands"), "0x00 ff\n\nabc\n").unwrap();
    for (arguments, code, text) in [
        ("--timeout 1", 3, "connecting failed"),
        ("--rates 0", 2, "--rates 0 is not between"),
        ("--client commands", 2, "commands: line 1"),
        ("--input commands --format hex", 2, "commands: line 3: expected hexadecimal"),
        ("--input /dev/null", 2, "contains no command"),
        ("--payload-file /dev/zero", 2, "exceeds the limit"),
    ] {
        let output = start(&group, arguments).wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{}", err(&output));
        assert!(err(&output).contains(text) && output.stdout.is_empty(), "{}", err(&output));
    }
}
