//! `quorate-bench sweep` as a program: a real group at rising rates.

use std::fs;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

fn bench(arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.args(arguments.split(' ')).args(["--program", env!("CARGO_BIN_EXE_quorate")]);
    command.output().expect("the program starts")
}

#[test]
fn sweep_stops_at_saturation() {
    let folder = TempDir::new().unwrap();
    let run = folder.path().join("run");
    // No machine answers ten million commands a second; how far it comes is not for a test to say.
    let line = format!(
        "sweep --payloads 32,288 --rates 10000000,2000 --rounds 1 --seconds 0.5 --warm-up-ms 50 --dir {} --out {} --json",
        folder.path().display(),
        run.display()
    );
    let output = bench(&line);
    let text = String::from_utf8_lossy(&output.stdout);
    let last = text.lines().last().unwrap_or_default();
    let report: Value =
        serde_json::from_str(last).unwrap_or_else(|why| panic!("{why}: {output:?}"));
    let valid = report["valid"].as_bool().expect("yes or no");
    assert_eq!(output.status.code(), Some(i32::from(!valid)), "{text}");

    let ladder = report["ladder"].as_array().expect("a list");
    let reach = report["reach"].as_array().expect("a list");
    for payload in [32, 288] {
        let of_group = |one: &&Value| one["subject"] == "commit" && one["payload_bytes"] == payload;
        let rungs: Vec<_> = ladder.iter().filter(of_group).collect();
        let rates: Vec<_> = rungs.iter().map(|rung| rung["rate_per_second"].as_u64()).collect();
        assert_eq!(rates[0], Some(2_000), "the lowest comes first: {text}");
        let kept = rungs.iter().map(|rung| rung["keeps_up"].as_bool().expect("yes or no"));
        let kept: Vec<_> = kept.collect();
        assert_eq!(kept.iter().position(|kept| !kept), Some(kept.len() - 1), "{text}");
        let reach = reach.iter().find(of_group).expect("one for each size");
        assert!(reach["most_per_second"].as_f64() < Some(10_000_000.0), "{reach}");
        assert_eq!(reach["highest_per_second"].as_u64(), (kept.len() == 2).then_some(2_000));
    }
    let page = folder.path().join("page.html");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    let drawn = command.arg("report").arg(&run).arg("--html").arg(&page).output().expect("it runs");
    assert!(drawn.status.code() < Some(2), "{}", String::from_utf8_lossy(&drawn.stderr));
    let page = fs::read_to_string(page).expect("a page");
    for title in ["32-byte commands: by rate", "288-byte commands: by rate"] {
        assert!(page.contains(title), "{title}");
    }
}

#[test]
fn invalid_flags_are_rejected_by_name() {
    for (arguments, says) in [
        ("sweep --rates 0", "--rates 0 is not between 1 and"),
        ("sweep --rates 1000,5000,1000", "--rates lists 1000 twice"),
        ("sweep --payloads 70000000", "--payloads 70000000 is not between 0 and"),
        ("sweep --rates 100", "--rates 100: only 300 samples, but p99 needs 1000"),
        ("sweep --nodes 0", "--nodes 0 is not between"),
    ] {
        let output = bench(arguments);
        let talk = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments}: {talk}");
        assert!(talk.contains(says), "{arguments}: {talk}");
    }
}
