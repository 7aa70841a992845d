//! `quorate-bench capacity` and `sustain` as programs.

use std::process::Command;

use crate::stream::one_round;

#[test]
fn capacity_reports_throughput_and_cost_per_command() {
    let told =
        one_round("capacity", "--sessions 70 --active 2 --in-flight 3 --nodes 1 --durability disk");
    let case = &told["cases"][0];
    assert_eq!((&case["sessions"], &case["under_way"]), (&70.into(), &6.into()), "{told}");
    for key in ["per_second", "leader_datagrams", "memory_mib", "bare_disk_ratio"] {
        assert!(case[key].as_f64() > Some(0.0), "{key}: {case}");
    }
    assert!(case["follower_ns"].is_null(), "there is none: {case}");
}

#[test]
fn gateway_shares_datagrams_among_a_thousand_sessions() {
    let load = "--sessions 1000 --active 1000 --in-flight 1 --gateway";
    let report = one_round("capacity", &format!("{load} --nodes 1 --seconds 2 --no-floor"));
    let datagrams = report["cases"][0]["client_datagrams"].as_f64().unwrap();
    assert!(datagrams > 0.0 && datagrams < 1.0, "separate sockets need two: {report}");
}

#[test]
fn capacity_is_compared_with_the_batched_baseline() {
    let told = one_round("capacity", "--payloads 32,65536 --seconds 0.5");
    for case in told["cases"].as_array().unwrap() {
        if case["floor_skipped"].as_str().is_some_and(|why| why.contains("rmem_max")) {
            println!("SKIPPED: {}", case["floor_skipped"]);
            return;
        }
        for keys in [
            ["per_second", "floor_per_second", "floor_ratio"],
            ["per_second", "packed_floor_per_second", "packed_floor_ratio"],
        ] {
            let [own, floor, ratio] = keys.map(|key| case[key].as_f64());
            assert!(floor > Some(1.0), "{case}");
            assert!((own.unwrap() / floor.unwrap() - ratio.unwrap()).abs() < 1e-6, "{case}");
        }
        assert_eq!(case["under_way"], if case["payload_bytes"] == 32 { 16_384 } else { 1_024 });
        let is_packed = case["floor_per_second"] != case["packed_floor_per_second"];
        assert_eq!(is_packed, case["payload_bytes"] == 32, "{case}");
    }
    let told = one_round("capacity", "--nodes 1 --seconds 0.05 --no-floor");
    assert!(told["cases"][0]["floor_ratio"].is_null(), "{told}");
}

#[test]
fn capacity_runs_on_namespace_hosts_that_all_sync() {
    let may_create = Command::new("unshare").args(["-nm", "true"]).output();
    if !crate::programs::installed("ip") || !may_create.is_ok_and(|output| output.status.success())
    {
        return println!("SKIPPED: cannot create network namespaces");
    }
    let gro = if crate::programs::installed("ethtool") { " --gro" } else { "" };
    let report = one_round(
        "capacity",
        &format!("--namespaces{gro} --durability disk/disk --in-flight 8 --seconds 2"),
    );
    let case = &report["cases"][0];
    assert!(case["per_second"].as_f64() > Some(0.0), "{report}");
    assert!(case["bare_disk_ratio"].is_number() && case["floor_ratio"].is_null(), "{report}");
}

#[test]
fn capacity_compares_an_encrypting_cluster_with_a_plain_one() {
    let told = one_round("capacity", "--nodes 1 --seconds 2 --no-floor --encryption");
    let [plain, encrypted, ratio] = ["per_second", "encrypted_per_second", "encrypted_ratio"]
        .map(|key| told["cases"][0][key].as_f64().unwrap());
    assert!(encrypted > 0.0 && (encrypted / plain - ratio).abs() < 1e-6, "{told}");
}

#[test]
fn sustained_run_that_ends_before_retention_starts_is_invalid() {
    let told = one_round("sustain", "--nodes 1 --long-seconds 2 --retain 100000");
    for key in ["short_per_second", "long_to_short", "peak_disk_mib", "peak_memory_mib"] {
        assert!(told[key].as_f64() > Some(0.0), "{key}: {told}");
    }
    assert_eq!(told["each_second"].as_array().unwrap().len(), 2, "{told}");
    assert!(told["why"].to_string().contains("retention deleted nothing on node 0"), "{told}");
}

#[test]
fn round_that_was_to_include_retention_and_did_not_is_invalid() {
    let load = "--nodes 1 --seconds 0.05 --in-flight 8 --no-floor --credential --retain 100000";
    let report = one_round("capacity", load);
    assert!(report["cases"][0]["per_second"].as_f64() > Some(0.0), "{report}");
    assert!(report["why"].to_string().contains("retention deleted nothing"), "{report}");
}
