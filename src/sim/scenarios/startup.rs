//! Cluster start-up, the choice of leader among equal logs, and observers.

use super::{Fault, Played, Script};
use quorate_base::mutants::Mutant;

/// One node starts 1.5 s after the others.
fn one_is_late() -> Script {
    Script::of(3).on(55, Fault::Crash, (2, 2), 1500)
}

#[test]
fn new_cluster_serves_only_after_all_nodes_have_started() {
    let played = one_is_late().play();
    assert!(played.leads()[0].0 >= 1555, "{:?}", played.leads());
    assert_eq!(played.answered(0, 1555), 0);
    assert!(played.answered(1555, 4000) > 50);
}

/// All nodes crash at 1 s, and restart one after the other.
fn all_come_back() -> Script {
    let script = Script::of(3).on(1000, Fault::Crash, (0, 0), 100);
    script.on(1000, Fault::Crash, (1, 1), 300).on(1000, Fault::Crash, (2, 2), 600)
}

#[test]
fn restarted_cluster_waits_a_limited_time_for_its_last_node() {
    let leads = all_come_back().play().leads();
    assert!(leads.len() == 2 && (1600..2000).contains(&leads[1].0), "{leads:?}");
    // Without the start wait, the first majority elects a leader at once.
    let mut script = all_come_back();
    script.plan.start_wait_ns = 0;
    let leads = script.play().leads();
    assert!((1300..1600).contains(&leads[1].0), "{leads:?}");
    let script = Script::of(3).on(1000, Fault::Crash, (0, 0), 100);
    let script = script.on(1000, Fault::Crash, (1, 1), 100).on(1000, Fault::Crash, (2, 2), 2900);
    let leads = script.play().leads();
    assert!((2000..2500).contains(&leads[1].0), "two are a quorum: {leads:?}");
}

#[test]
fn planted_stateless_votes_count_is_detected() {
    let noticed = one_is_late().without(Mutant::StatelessVotesCount).noticed();
    assert_eq!(noticed, Some("elected"));
}

/// Crashes all nodes while their logs are equal and the last member leads. Returns the leaders.
fn equal_logs(priorities: &[u8]) -> Vec<(u64, usize)> {
    let mut script = Script::of(priorities.len()).priorities(priorities);
    script.plan.commands = 20;
    let nodes = priorities.len();
    let mut script = script.on(1500, Fault::HandOver, (nodes - 1, nodes - 1), 0);
    for node in 0..nodes {
        // The first member restarts last.
        script = script.on(2500, Fault::Crash, (node, node), 100 + 50 * (nodes - node) as u64);
    }
    let played = script.play();
    assert_eq!(played.answered(1400, 3400), 0, "nothing is under way");
    played.leads()
}

#[test]
fn of_equal_logs_the_first_line_of_the_list_leads() {
    for nodes in [2, 3, 5] {
        let leads: Vec<_> = equal_logs(&vec![1; nodes]).into_iter().map(|(_, node)| node).collect();
        assert_eq!(leads, [0, nodes - 1, 0], "{nodes} nodes");
    }
    // Among equal logs, priority comes before the order of the member list.
    let leads: Vec<_> = equal_logs(&[1, 2, 1]).into_iter().map(|(_, node)| node).collect();
    assert_eq!(leads, [1, 2, 1]);
}

/// Two voters, and a third node that is an observer if `observes`.
fn with_a_third(observes: bool) -> Script {
    let mut script = Script::of(3);
    script.plan.observers = vec![false, false, observes];
    script
}

fn by_the_third(played: &Played) -> usize {
    played.leads().iter().filter(|(_, node)| *node == 2).count()
}

#[test]
fn observer_replicates_but_never_leads_or_counts_in_a_quorum() {
    // One voter crashes, then both, then all nodes. An observer never completes a majority.
    let script = || {
        |observes| {
            let script = with_a_third(observes).on(1000, Fault::Crash, (0, 0), 900);
            let script = script.on(1500, Fault::Crash, (1, 1), 400);
            script.on(1550, Fault::Crash, (2, 2), 100)
        }
    };
    let played = script()(true).play();
    assert!(played.answered(500, 1000) > 20);
    assert_eq!(played.answered(1010, 1900), 0, "one of two voters is none");
    assert_eq!(by_the_third(&played), 0);
    assert!(played.leads().iter().all(|(at, _)| *at < 1000 || *at >= 1900));
    // The last phase checks that the observer's log converges. It also follows during normal operation.
    assert!(played.outcome.coverage.of("observer-follows") > 100);
    // As a voter, the third node completes the majority.
    let played = script()(false).play();
    assert!(played.answered(1400, 1500) > 2);
}

#[test]
fn an_observer_with_the_newest_log_does_not_lead_either() {
    // Only the third node has the leader's last entries when the leader is isolated.
    for observes in [true, false] {
        let script = with_a_third(observes).on(1000, Fault::Lag, (0, 1), 900);
        let played = script.on(1100, Fault::Isolate, (0, 0), 800).play();
        assert_eq!(by_the_third(&played), usize::from(!observes), "{:?}", played.leads());
    }
}
