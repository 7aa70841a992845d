//! `quorate-bench overload` as a program.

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
