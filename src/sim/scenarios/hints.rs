//! Crash hints, and the client's search for a new leader.

use super::rules::busy;
use super::{Fault, MS, Played, Script};
use quorate_base::mutants::Mutant;

fn hinted(nodes: usize) -> Script {
    let mut script = busy(Script::of(nodes));
    (script.plan.crash_hints, script.plan.chaos_ns) = (true, 1500 * MS);
    script
}

/// The longest time without a reply to any client around a fault at 1 s, in milliseconds.
fn outage_ms(played: &Played) -> u64 {
    let replies = played.lines("reported: Placed");
    let times: Vec<_> = replies.iter().map(|(at, _)| *at).filter(|at| *at >= 950).collect();
    times.windows(2).filter(|pair| pair[0] < 1300).map(|pair| pair[1] - pair[0]).max().unwrap()
}

#[test]
fn false_hints_never_depose_a_healthy_leader() {
    for nodes in [2, 3, 5] {
        let played = hinted(nodes).play();
        assert!(played.outcome.coverage.of("false-hint") > 0);
        assert_eq!(played.outcome.coverage.of("hint-confirmed"), 0);
        assert_eq!(played.leads().len(), 1);
    }
}

#[test]
fn planted_trust_crash_hint_is_detected() {
    assert_eq!(hinted(3).without(Mutant::TrustCrashHint).noticed(), Some("heard_leader_deposed"));
}

#[test]
fn hints_end_the_outage_after_a_crash_long_before_the_timeout() {
    let played = hinted(5).at(1000, Fault::Crash, 0, 400).play();
    assert!(played.outcome.coverage.of("hint-confirmed") >= 3);
    assert!((20..50).contains(&outage_ms(&played)), "{}", outage_ms(&played));
}

#[test]
fn clients_follow_a_short_leader_timeout() {
    let mut script = busy(Script::of(3));
    script.plan.leader_timeout_ns = 50 * MS;
    let played = script.at(1000, Fault::Pause, 0, 400).play();
    assert!((40..90).contains(&outage_ms(&played)), "{}", outage_ms(&played));
}
