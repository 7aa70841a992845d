//! `quorate-bench rtt` as a program: a real group beside the floors.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::group::polling::every_ms;

fn bench(dir: &Path, arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.arg("rtt").args(arguments.split(' ')).arg("--dir").arg(dir);
    // Built for this test, and beside the other program.
    command.arg("--program").arg(env!("CARGO_BIN_EXE_quorate"));
    command
}

fn entries(folder: &TempDir) -> usize {
    fs::read_dir(folder).expect("our own folder").count()
}

fn report(output: &Output) -> Value {
    let text = String::from_utf8_lossy(&output.stdout);
    let talk = String::from_utf8_lossy(&output.stderr);
    let last = text.lines().last().unwrap_or_else(|| panic!("nothing was printed: {talk}"));
    serde_json::from_str(last).unwrap_or_else(|error| panic!("{error}: {last}, {talk}"))
}

#[test]
fn commit_latency_is_reported_with_its_baselines() {
    let folder = TempDir::new().unwrap();
    let load = "--rounds 2 --seconds 0.3 --warm-up-ms 100 --rate 500 --json";
    let output = bench(folder.path(), load).output().expect("the program starts");
    let report = report(&output);
    for name in ["commit", "skeleton", "raw_udp"] {
        let distribution = &report[format!("{name}_us")];
        assert_eq!(distribution["count"], 300, "{report}");
        assert!(distribution["p50"].as_f64().expect("enough samples") > 0.5, "{report}");
        assert_eq!(report["counts"][name]["lost"], 0, "{report}");
    }
    for pair in ["commit_to_skeleton", "skeleton_to_raw_udp"] {
        assert!(report["ratios"][pair]["p50"].as_f64().expect("a ratio") > 0.0, "{report}");
    }
    assert_eq!(report["settings"]["durability"], "memory");
    let valid = report["valid"].as_bool().expect("yes or no");
    assert_eq!(output.status.code(), Some(i32::from(!valid)));
    assert_eq!(entries(&folder), 0, "nothing is left behind");
}

/// Two groups' worth of confusion, and what it costs beside the same group in peace.
#[test]
fn latency_under_foreign_traffic_is_reported_separately() {
    let folder = TempDir::new().unwrap();
    let load = "--rounds 1 --seconds 0.5 --warm-up-ms 100 --rate 500 --strangers 2000 --json";
    let output = bench(folder.path(), load).output().expect("the program starts");
    let report = report(&output);
    for name in ["beset", "commit"] {
        assert_eq!(report[format!("{name}_us")]["count"], 250, "{report}");
        assert_eq!(report["counts"][name]["lost"], 0, "{report}");
    }
    assert!(report["ratios"]["beset_to_commit"]["p50"].is_number(), "{report}");
    assert_eq!(report["settings"]["strangers"], 2000);
}

#[test]
fn shared_memory_client_is_compared_with_the_udp_client() {
    let folder = TempDir::new().unwrap();
    let load = "--rounds 1 --seconds 0.3 --warm-up-ms 200 --rate 500 --shared-memory --json";
    let report = report(&bench(folder.path(), load).output().expect("the program starts"));
    assert_eq!(report["shm_commit_us"]["count"], 150, "{report}");
    assert!(report["ratios"]["shm_commit_to_commit"]["p50"].is_number(), "{report}");
}

#[test]
fn large_commands_go_through_in_a_closed_loop() {
    let folder = TempDir::new().unwrap();
    let load = "--rounds 1 --seconds 0.3 --warm-up-ms 50 --payload 100000 --json";
    let output = bench(folder.path(), load).output().expect("the program starts");
    let report = report(&output);
    assert!(report["commit_us"]["count"].as_u64() > Some(0), "{report}");
    assert_eq!(report["settings"]["payload_bytes"], 100_000);
}

#[test]
fn startup_failure_shows_the_nodes_error() {
    let folder = TempDir::new().unwrap();
    let run = |program: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
        command.args(["rtt", "--rounds", "1", "--seconds", "0.05", "--warm-up-ms", "0"]);
        command.arg("--dir").arg(folder.path()).args(["--program", program]);
        let output = command.output().expect("the program starts");
        assert_eq!(output.status.code(), Some(3));
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let talk = run("/nowhere/quorate");
    assert!(talk.contains("starting quorate init failed: No such file"), "{talk}");
    let talk = run("false");
    assert!(talk.contains("quorate init failed"), "{talk}");
    assert_eq!(entries(&folder), 0, "nothing is left behind");
}

#[test]
fn nodes_end_with_a_run_that_is_killed() {
    let folder = TempDir::new().unwrap();
    let mut parent = bench(folder.path(), "--rounds 100 --seconds 0.05 --warm-up-ms 0")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the program starts");
    let nodes = within(|| Some(nodes_of(parent.id())).filter(|them| them.len() == 3));
    parent.kill().expect("it is ours");
    parent.wait().expect("it was killed");
    let nodes = nodes.expect("three nodes were started");
    let gone = within(|| nodes.iter().all(|id| !runs(*id)).then_some(()));
    assert!(gone.is_some(), "{nodes:?} outlived the run");

    // Nobody could clean up; the next run does, also where hot segments were.
    assert_eq!(entries(&folder), 1);
    let mut next = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    next.args(["rtt", "--rounds", "1", "--seconds", "0.05", "--warm-up-ms", "0"]);
    next.args(["--program", "false"]).arg("--dir").arg(folder.path());
    assert_eq!(next.output().expect("the program starts").status.code(), Some(3));
    assert_eq!(entries(&folder), 0);
}

fn within<T>(mut look: impl FnMut() -> Option<T>) -> Option<T> {
    every_ms(2).within(Duration::from_secs(30)).retry(|| look().ok_or(())).ok()
}

/// Children that have become `quorate`.
fn nodes_of(parent: u32) -> Vec<u32> {
    let processes = fs::read_dir("/proc").expect("a proc file system");
    let ids = processes.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    ids.filter(|id: &u32| {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        stat.contains(" (quorate) ") && stat.split(' ').nth(3) == Some(&parent.to_string())
    })
    .collect()
}

/// A zombie whose new parent has not looked yet runs no more.
fn runs(id: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, behind)| !behind.starts_with(['Z', 'X']))
}
