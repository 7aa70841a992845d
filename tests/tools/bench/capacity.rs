//! `quorate-bench capacity` as a program.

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
