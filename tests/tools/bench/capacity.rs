//! `quorate-bench capacity` and `sustain` as programs.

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
fn capacity_is_compared_with_the_batched_baseline() {
    let told = one_round("capacity", "--payloads 32,65536 --seconds 0.5");
    for case in told["cases"].as_array().unwrap() {
        if case["floor_skipped"].as_str().is_some_and(|why| why.contains("rmem_max")) {
            println!("SKIPPED: {}", case["floor_skipped"]);
            return;
        }
        let [own, floor, ratio] =
            ["per_second", "floor_per_second", "floor_ratio"].map(|key| case[key].as_f64());
        assert!(floor > Some(1.0), "{case}");
        assert!((own.unwrap() / floor.unwrap() - ratio.unwrap()).abs() < 1e-6, "{case}");
    }
    let told = one_round("capacity", "--nodes 1 --seconds 0.05 --no-floor");
    assert!(told["cases"][0]["floor_ratio"].is_null(), "{told}");
}

#[test]
fn capacity_compares_an_encrypting_group_with_the_default() {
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
