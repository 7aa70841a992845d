//! `quorate-bench failover` as a program: a real group whose leaders are killed, paused, and hand over.

use std::fs;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

fn bench(folder: &TempDir, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.arg("failover").args(arguments).arg("--dir").arg(folder.path());
    command.arg("--program").arg(env!("CARGO_BIN_EXE_quorate"));
    command.output().expect("the program starts")
}

#[test]
fn cluster_recovers_from_each_fault_and_the_outage_is_reported() {
    let folder = TempDir::new().unwrap();
    let output = bench(
        &folder,
        &[
            "--kinds=kill,stop,pause,transfer,calm",
            "--lag-ms=100",
            "--rounds=1",
            "--rate=300",
            "--json",
        ],
    );
    let talk = String::from_utf8_lossy(&output.stderr).into_owned();
    let text = String::from_utf8_lossy(&output.stdout);
    let last = text.lines().last().unwrap_or_else(|| panic!("nothing was printed: {talk}"));
    let report: Value = serde_json::from_str(last).unwrap_or_else(|why| panic!("{why}: {last}"));
    assert_eq!(report["outages_ms"]["count"], 1, "{report}");
    for kind in ["kill", "stop", "pause", "transfer", "calm"] {
        let each = report["kinds"][kind]["each_ms"].as_array().expect("a list");
        assert_eq!(each.len(), 1, "{report}");
        assert!(each[0].as_f64() > Some(0.0), "{report}");
    }
    let [kill, pause] = ["kill", "pause"].map(|kind| report["kinds"][kind]["each_ms"][0].as_f64());
    let ratio = report["kill_to_pause"]["p50"].as_f64().expect("a ratio");
    assert!((kill.unwrap() / pause.unwrap() / ratio - 1.0).abs() < 0.05, "{report}");
    let counts = &report["counts"];
    assert!(counts["sent"].as_u64() > Some(300), "{report}");
    assert_eq!((&counts["answered"], &counts["failed"]), (&counts["sent"], &0.into()), "{report}");
    assert_eq!(report["sync_ms"]["count"], 100);
    let valid = report["valid"].as_bool().expect("yes or no");
    assert_eq!(output.status.code(), Some(i32::from(!valid)));
    assert_eq!(fs::read_dir(folder.path()).expect("our own folder").count(), 0, "nothing is left");
}

#[test]
fn cluster_recovers_from_a_partitioned_leader() {
    if !crate::programs::installed("ip") {
        return;
    }
    let folder = TempDir::new().unwrap();
    let kinds = ["partition", "deaf", "mute"];
    let arguments = ["--kinds", "partition,deaf,mute", "--rounds", "1", "--rate", "300", "--json"];
    let output = bench(&folder, &arguments);
    let text = String::from_utf8_lossy(&output.stdout);
    if text.contains("skipped, cannot create") {
        assert!(kinds.iter().all(|kind| text.contains(&format!("{kind}: left out"))), "{text}");
        return println!("SKIPPED: {text}");
    }
    let talk = String::from_utf8_lossy(&output.stderr).into_owned();
    let last = text.lines().last().unwrap_or_else(|| panic!("nothing was printed: {talk}"));
    let report: Value = serde_json::from_str(last).unwrap_or_else(|why| panic!("{why}: {last}"));
    for kind in kinds {
        // The run waits for another leader each time: without a cut there would be none.
        let outage = report["kinds"][kind]["each_ms"][0].as_f64();
        assert!(outage > Some(0.0), "{kind}: {report}");
    }
    let counts = &report["counts"];
    assert_eq!((&counts["answered"], &counts["failed"]), (&counts["sent"], &0.into()), "{report}");
    assert_eq!(report["settings"]["transport"], "unicast");
    assert_eq!(fs::read_dir(folder.path()).expect("our own folder").count(), 0, "nothing is left");
}

#[test]
fn invalid_flags_are_rejected_by_name() {
    let folder = TempDir::new().unwrap();
    for wrong in [
        &["--kinds", "flood"][..],
        &["--kinds", "kill,calm,kill"],
        &["--nodes", "2"],
        &["--rate", "0"],
    ] {
        let output = bench(&folder, wrong);
        assert_eq!(output.status.code(), Some(2), "{wrong:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(wrong[0]), "{wrong:?}");
    }
}
