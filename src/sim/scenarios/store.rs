//! What is asked of a store under a group: followers that take nothing in by themselves, nodes that forgot, a state fetched
//! whole; and then everything at once.

use super::rules::busy;
use super::{Fault, Played, Script};
use crate::sim::{Plan, run};
use crate::types::Nanos;

#[test]
fn a_follower_that_clients_reach_alone_takes_nothing_in_by_itself() {
    // One follower and all clients are parted from the others.
    let played = Script::of(3).part_off(1_000, 0b010, true, 1_000).play();
    assert_eq!(played.leads().len(), 1);
    assert_eq!(played.answered(1_020, 2_000), 0);
    assert_eq!(played.outcome.coverage.of("cut"), 0, "it wrote nothing that had to go");
    assert!(played.answered(2_000, 4_000) > 100, "and nobody is left hanging");
}

#[test]
fn what_a_leader_had_alone_is_gone_from_its_state_when_it_leads_again() {
    // With a client, it goes on with commands that nobody else gets; then the lead comes back to it.
    let script = busy(Script::of(3)).part_off(1_000, 0b001, true, 600);
    let played = script.at(2_500, Fault::Crash, 0, 300).play();
    let nodes: Vec<_> = played.leads().iter().map(|(_, node)| *node).collect();
    assert!(nodes.len() > 2 && nodes[2..].contains(&0), "{nodes:?}");
    assert!(played.outcome.coverage.of("cut") > 0, "{:?}", played.outcome.coverage);
}

/// A follower loses something, and before it is back the leader dies for a second: who leads meanwhile?
fn after(fault: Fault) -> Played {
    Script::of(3).at(1_000, fault, 1, 5).at(1_002, Fault::Crash, 0, 1_000).play()
}

fn nobody_led(played: &Played) {
    let leads = played.leads();
    assert!(leads.iter().all(|(at, _)| *at < 1_000 || *at >= 2_002), "{leads:?}");
    assert!(played.answered(2_002, 4_000) > 100);
}

#[test]
fn who_acknowledged_from_memory_and_lost_it_does_not_vote() {
    let played = after(Fault::PowerLoss);
    assert!(!played.lines("provisional: true").is_empty());
    nobody_led(&played);
    // Where the process alone died, nothing was forgotten.
    let leads = after(Fault::Crash).leads();
    assert!(leads.iter().any(|(at, _)| (1_002..2_002).contains(at)), "{leads:?}");
}

#[test]
fn who_lost_its_disk_does_not_vote() {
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
fn random_faults_break_no_promise() {
    // A few of many: `quorate simulate` plays as many as there is time for.
    for seed in 9_000..9_002 {
        let outcome = run(&Plan::draw(seed, None), false);
        assert!(outcome.violation.is_none(), "{seed}: {:?}", outcome.violation);
    }
}
