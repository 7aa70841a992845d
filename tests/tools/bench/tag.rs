//! `quorate-bench tag` as a program.

use std::process::{Command, Output};

use serde_json::Value;

fn bench(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.arg("tag").args(arguments).output().expect("the program starts")
}

#[test]
fn mac_cost_is_reported_with_an_unkeyed_baseline() {
    let output = bench(&["--sizes", "64,1408", "--batches", "200", "--json"]);
    let text = String::from_utf8(output.stdout).expect("text");
    let report: Value = serde_json::from_str(text.lines().last().expect("a report")).expect("JSON");
    let sizes = report["sizes"].as_array().expect("a list");
    assert_eq!(sizes.len(), 2, "{report}");
    for (one, bytes) in sizes.iter().zip([64, 1408]) {
        assert_eq!(one["datagram_bytes"], bytes);
        for series in ["sign_ns", "sign_no_keys_ns", "check_ns", "check_no_keys_ns"] {
            assert_eq!(one[series]["count"], 200, "{series}: {report}");
            assert!(one[series]["p50"].is_f64(), "{series}: {report}");
        }
    }
}

#[test]
fn invalid_flags_are_rejected_by_name() {
    for (arguments, name) in [
        (["--sizes", "63"], "--sizes 63 is not between 64 and"),
        (["--batches", "1"], "--batches 1 is not between 20 and"),
    ] {
        let output = bench(&arguments);
        let talk = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {talk}");
        assert!(talk.contains(name), "{arguments:?}: {talk}");
    }
}
