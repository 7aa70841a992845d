//! Quorum sizes, and which nodes count towards a quorum.

use super::{Fault, Script};

/// Runs `of` nodes, with `nodes` (relative to the leader) down from 1 s to 3 s.
fn without(of: usize, nodes: core::ops::Range<usize>) -> super::Played {
    nodes.fold(Script::of(of), |script, node| script.at(1000, Fault::Crash, node, 2000)).play()
}

#[test]
fn commits_stop_without_a_quorum_and_resume_with_one() {
    let played = without(3, 1..3);
    assert!(played.outcome.coverage.of("quorum-lost") > 0);
    assert_eq!(played.answered(1200, 3000), 0);
    assert!(played.answered(3000, 6000) > 10);
}

#[test]
fn commands_under_way_while_the_majority_stops_three_times() {
    let mut script = Script::of(3);
    script.plan.in_flight = 16;
    script.plan.think_ns /= 5;
    for turn in 0..3 {
        let at = 800 + 900 * turn;
        script = script.at(at, Fault::Crash, 1, 300).at(at, Fault::Crash, 2, 300);
    }
    assert!(script.play().answered(3200, 6000) > 10, "nothing hangs, and all is answered");
}

#[test]
fn two_nodes_without_an_override_never_lead_alone() {
    let played = without(2, 1..2);
    assert_eq!(played.answered(1200, 3000), 0, "no command is answered without the peer");
    let played = without(2, 0..1);
    assert_eq!(played.answered(1001, 3000), 0, "the follower does not promote itself");
    assert!(played.leads().iter().all(|(at, _)| *at < 1000 || *at >= 3000));
}

#[test]
fn three_of_five_are_down_with_the_leader_and_come_back() {
    let played = without(5, 0..3);
    assert_eq!(played.answered(1001, 3000), 0);
    assert_eq!(played.leads().len(), 2);
}

#[test]
fn three_of_five_are_down_without_the_leader_and_come_back() {
    let played = without(5, 1..4);
    assert_eq!(played.answered(1200, 3000), 0);
}

#[test]
fn quorum_of_four_nodes_is_three() {
    assert!(without(4, 1..2).answered(1200, 3000) > 50);
    assert_eq!(without(4, 1..3).answered(1200, 3000), 0);
}

#[test]
fn quorum_of_six_nodes_is_four() {
    assert!(without(6, 1..3).answered(1200, 3000) > 50);
    assert_eq!(without(6, 1..4).answered(1200, 3000), 0);
}

/// The leader is partitioned off with all clients and keeps appending. Its successor has a shorter
/// log, and crashes.
fn longer_log() -> Script {
    let script = Script::of(3).priorities(&[2, 1, 1]).part_off(1000, 0b001, true, 600);
    script.on(1590, Fault::Crash, (1, 1), 1500)
}

#[test]
fn a_shorter_log_of_a_newer_term_beats_a_longer_one_that_nobody_acknowledged() {
    let played = longer_log().play();
    let nodes: Vec<_> = played.leads().iter().map(|(_, node)| *node).collect();
    assert_eq!(nodes, [0, 1, 2]);
    let cut = played.lines("node 0: Event(Cut {");
    assert!(cut.len() == 1 && cut[0].0 >= 1600, "what only it had is cut: {cut:?}");
}

#[test]
fn one_acknowledged_command_survives_a_leader_that_has_more() {
    // The old leader briefly appends commands that only it has. The others have all acknowledged ones.
    let played = Script::of(3).part(1000, 0b001, 1500).play();
    assert_eq!(played.leads().len(), 2);
    assert!(played.outcome.coverage.of("cut") > 0, "what only it had is cut");
}

#[test]
fn leadership_transfer_fails_in_a_minority_partition() {
    let script = Script::of(3).part(1000, 0b001, 1000);
    let played = script.at(1050, Fault::HandOver, 1, 0).play();
    assert!(!played.lines("TransferFailed").is_empty());
}

#[test]
fn isolated_leader_stops_before_its_successor_leads() {
    let played = Script::of(3).at(1000, Fault::Isolate, 0, 1500).play();
    let lost = played.lines("Quorum { present: false }")[0].0;
    assert!((1100..1250).contains(&lost), "the leader noticed the lost quorum at {lost} ms");
    let next = played.leads()[1].0;
    assert!(
        next >= lost && next < 1375,
        "the successor leads at {next} ms, the old leader stopped at {lost} ms"
    );
}

#[test]
fn a_blank_and_a_lagging_node_elect_nobody() {
    let script = Script::of(3).way(1000, Fault::Lag, (0, 2), 300).at(1100, Fault::Wipe, 1, 5);
    let played = script.at(1102, Fault::Crash, 0, 1500).play();
    assert!(played.leads().iter().all(|(at, _)| *at < 1100 || *at >= 2602), "{:?}", played.leads());
}

#[test]
fn after_a_power_loss_of_the_site_all_must_answer_and_then_it_comes_back_by_itself() {
    let mut script = Script::of(3);
    // All three nodes lose power at once.
    for (node, down) in [(0, 100), (1, 100), (2, 1800)] {
        script = script.at(1000, Fault::PowerLoss, node, down);
    }
    let played = script.play();
    assert_eq!(played.answered(1010, 2800), 0, "two of three may have forgotten something");
    assert!(played.leads().iter().any(|(at, _)| *at >= 2800));
}

#[test]
fn a_follower_that_diverges_stops_and_the_others_go_on() {
    let played = Script::of(3).at(1000, Fault::Diverge, 1, 0).play();
    assert!(played.outcome.coverage.of("halted") > 0);
    assert_eq!(played.leads().len(), 1);
    assert!(played.answered(1000, 2000) > 50);
}

#[test]
fn a_leader_that_diverges_stops_and_another_leads() {
    let played = Script::of(3).at(1000, Fault::Diverge, 0, 0).play();
    assert!(played.outcome.coverage.of("halted") > 0);
    assert_eq!(played.leads().len(), 2);
}

#[test]
fn power_loss_after_a_clean_restart_makes_a_node_provisional() {
    let script = Script::of(3).at(1000, Fault::Restart, 1, 0).at(1800, Fault::PowerLoss, 1, 20);
    let played = script.play();
    assert!(played.outcome.coverage.of("stopped in order") > 0);
    assert!(!played.lines("provisional: true").iter().all(|(at, _)| *at < 1800));
}

#[test]
fn memory_counts_only_where_the_node_state_says_that_it_may() {
    // Each follower loses power soon after it began to follow, and must know that it may have lost entries.
    let mut script = Script::of(3).at(1000, Fault::Crash, 0, 10);
    for node in 1..3 {
        script = script.at(1300 + 400 * node as u64, Fault::PowerLoss, node, 20);
    }
    let played = script.play();
    assert!(played.lines("provisional: true").iter().any(|(at, _)| *at > 1300));
}

/// The answer describes a shorter log of the same term. Accepting it would truncate entries that were acknowledged since.
#[test]
fn divergence_answer_for_an_earlier_process_is_ignored() {
    let script = Script::of(3).at(400, Fault::Crash, 1, 5).way(400, Fault::Lag, (0, 1), 300);
    let script =
        (0..60).fold(script, |script, turn| script.at(410 + 5 * turn, Fault::Replay, 1, 0));
    let played = script.play();
    assert!(played.lines("Diverged").is_empty());
    assert_eq!(played.outcome.coverage.of("cut"), 0);
}
