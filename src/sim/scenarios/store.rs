//! Guarantees of a replicated store: followers accept no writes, nodes that lost state do not vote, and
//! snapshot transfers complete. The last test runs random faults.

use super::rules::busy;
use super::{Fault, Played, Script};
use crate::{Plan, run};
use quorate_base::types::Nanos;

#[test]
fn partitioned_follower_accepts_no_commands() {
    // One follower and all clients are partitioned from the rest.
    let played = Script::of(3).part_off(1_000, 0b010, true, 1_000).play();
    assert_eq!(played.leads().len(), 1);
    assert_eq!(played.answered(1_020, 2_000), 0);
    assert_eq!(played.outcome.coverage.of("cut"), 0, "it wrote nothing that had to go");
    assert!(played.answered(2_000, 4_000) > 100, "and nobody is left hanging");
}

#[test]
fn re_elected_leader_has_dropped_its_uncommitted_entries() {
    // The partitioned leader appends commands that no follower gets. Later it is elected again.
    let script = busy(Script::of(3)).part_off(1_000, 0b001, true, 600);
    let played = script.at(2_500, Fault::Crash, 0, 300).play();
    let nodes: Vec<_> = played.leads().iter().map(|(_, node)| *node).collect();
    assert!(nodes.len() > 2 && nodes[2..].contains(&0), "{nodes:?}");
    assert!(played.outcome.coverage.of("cut") > 0, "{:?}", played.outcome.coverage);
}

/// Injects `fault` on a follower, and crashes the leader for a second before that follower is back.
fn after(fault: Fault) -> Played {
    Script::of(3).at(1_000, fault, 1, 5).at(1_002, Fault::Crash, 0, 1_000).play()
}

fn nobody_led(played: &Played) {
    let leads = played.leads();
    assert!(leads.iter().all(|(at, _)| *at < 1_000 || *at >= 2_002), "{leads:?}");
    assert!(played.answered(2_002, 4_000) > 100);
}

#[test]
fn provisional_node_does_not_complete_a_majority() {
    let played = after(Fault::PowerLoss);
    assert!(!played.lines("provisional: true").is_empty());
    nobody_led(&played);
    // A process crash loses nothing, so the follower can vote.
    let leads = after(Fault::Crash).leads();
    assert!(leads.iter().any(|(at, _)| (1_002..2_002).contains(at)), "{leads:?}");
}

#[test]
fn stateless_node_does_not_complete_a_majority() {
    nobody_led(&after(Fault::Wipe));
}

#[test]
fn a_node_gets_the_whole_state_whatever_happens_meanwhile() {
    let away = || super::retention::trimming(3).at(300, Fault::Isolate, 1, 2_000);
    let cases = [
        ("alone", away()),
        ("interrupted", away().at(2_310, Fault::Crash, 1, 60).at(2_420, Fault::Crash, 1, 60)),
        ("the leader dies", away().at(2_310, Fault::Crash, 0, 1_500)),
        ("of one node, which does not lead", away().way(2_300, Fault::Lag, (0, 1), 1_000)),
        ("with much to do", {
            let mut script = away();
            (script.plan.in_flight, script.plan.commands) = (32, 3_000);
            script
        }),
    ];
    for (what, mut script) in cases {
        script.plan.chaos_ns = 5 * Nanos::SECOND;
        let coverage = script.play().outcome.coverage;
        assert!(coverage.of("snapshot-installed") > 0, "{what}: {coverage:?}");
    }
}

#[test]
fn random_faults_cause_no_violation() {
    // Only a sample: `quorate simulate` runs larger campaigns.
    for seed in 9_000..9_002 {
        let outcome = run(&Plan::draw(seed, None), false);
        assert!(outcome.violation.is_none(), "{seed}: {:?}", outcome.violation);
    }
}
