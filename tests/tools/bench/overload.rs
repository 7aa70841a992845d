//! `quorate-bench overload` as a program.

use std::process::Command;

use crate::stream::one_round;

#[test]
fn every_command_of_an_overload_is_applied_or_expires() {
    let told = one_round("overload", "--nodes 1 --seconds 0.16 --max-age 1ms --timeout 60");
    let count = |series: &str, key: &str| told[series][key].as_f64().unwrap() as i64;
    // Three commands in each millisecond, and the calm session's one in sixteen.
    let offered = 3 * 160 + 10;
    assert_eq!(count("without_deadline", "applied"), offered, "{told}");
    let expired = count("with_deadline", "expired");
    assert_eq!(count("with_deadline", "applied") + expired, offered, "{told}");
    assert!(expired > 0, "{told}");
    for series in ["without_deadline", "with_deadline"] {
        assert!(told[series]["applied_to_capacity"].as_f64().unwrap() <= 1.0, "{told}");
        assert!(told[series]["new_session_ms"].is_number(), "{told}");
    }
}

#[test]
fn mixed_loads_count_the_light_sessions_commands_for_each_delay() {
    let report =
        one_round("overload", "--mixed feed-singles,burst-idle --seconds 0.5 --timeout 60");
    let loads = report["mixed"].as_object().unwrap();
    let asked: Vec<_> = loads.iter().map(|(name, it)| format!("{name} {}", it["asked"])).collect();
    let expected = [
        "feed-singles_0ms 150.0",
        "feed-singles_20ms 150.0",
        "burst-idle_0ms 200.0",
        "burst-idle_20ms 200.0",
    ];
    assert_eq!(asked, expected, "{report}");
    for load in loads.values() {
        assert_eq!(load["answered"], load["asked"], "{report}");
        assert!(load["p50_ms"].is_number() && load["service_use"].is_number(), "{report}");
    }
}

#[test]
fn delay_without_followers_is_refused() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    let output = command.args(["overload", "--mixed", "--nodes", "1"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no follower to delay"));
}

#[test]
fn nodes_that_only_echo_are_refused() {
    for load in [&["--mixed", "feed-singles", "--follower-delays", "0"][..], &[]] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
        command.args(["overload", "--nodes", "1", "--seconds", "0.1", "--timeout", "60"]);
        command.args(["--idle", "park", "--node-program", env!("CARGO_BIN_EXE_quorate")]);
        let output = command.args(load).output().unwrap();
        let why = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && why.contains("--node-program"), "{why}");
    }
}
