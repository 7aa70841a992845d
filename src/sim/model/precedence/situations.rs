//! Situations that operators meet, each with the outcome that they expect.

use quorate_base::generations::RestoredPoint;
use quorate_base::types::Sequence;

use super::Step::{Announce, Command, Elect, Receive, Restart};
use super::{Meetings, Model, Origin, Step};

const CLUSTER: [bool; 2] = [true, false];
const OTHER: [bool; 2] = [false, true];
const BOTH: [bool; 2] = [true, true];

/// Which sides lead, if the network is healthy after these steps. The other side elects first.
fn leaders(cluster: Origin, other: Origin, steps: &[Step]) -> [bool; 2] {
    let model = Meetings::new(&[cluster, other], 2, None);
    let mut state =
        steps.iter().fold(model.begin(), |state, step| model.after(state, *step).unwrap());
    let meet = [Announce(0, 1), Announce(1, 0), Receive(0, 1), Receive(1, 0)];
    for step in [&meet[..], &[Elect(1)], &meet, &[Elect(0)], &meet].concat() {
        state = model.after(state, step).unwrap_or(state);
    }
    assert_eq!(model.broken(&state), None);
    [0, 1].map(|side| state.sides[side].leads())
}

#[test]
fn forgotten_host_of_a_rehearsal_stops_nobody() {
    assert_eq!(leaders(Origin::First, Origin::ForgottenHost, &[]), CLUSTER);
}

#[test]
fn rehearsed_take_over_that_keeps_its_quorum_is_a_real_one() {
    assert_eq!(leaders(Origin::First, Origin::TakeOver, &[]), OTHER);
}

#[test]
fn leftover_of_a_test_cluster_waits() {
    assert_eq!(leaders(Origin::First, Origin::Emptied, &[]), CLUSTER);
}

#[test]
fn take_over_in_a_test_cluster_does_not_stop_the_new_one() {
    assert_eq!(leaders(Origin::First, Origin::StaleTakeOver, &[]), CLUSTER);
}

#[test]
fn site_that_is_rebuilt_from_a_backup_stops() {
    assert_eq!(leaders(Origin::TakeOver, Origin::Restored, &[Elect(1), Command(1)]), CLUSTER);
}

#[test]
fn empty_site_stops_after_a_take_over() {
    assert_eq!(leaders(Origin::TakeOver, Origin::Emptied, &[Elect(1), Command(1)]), CLUSTER);
}

#[test]
fn empty_site_stops_after_a_switch() {
    assert_eq!(leaders(Origin::Switched, Origin::Emptied, &[Elect(1), Command(1)]), CLUSTER);
}

#[test]
fn old_site_stops_although_the_new_one_has_restarted() {
    assert_eq!(
        leaders(Origin::TakeOver, Origin::First, &[Elect(1), Command(1), Restart(0)]),
        CLUSTER
    );
}

#[test]
fn node_of_an_unfinished_take_over_waits_beside_the_second_one() {
    assert_eq!(leaders(Origin::TakeOver, Origin::SecondRecovery, &[]), CLUSTER);
}

#[test]
fn node_with_acknowledged_entries_gives_way_to_the_survivor() {
    assert_eq!(leaders(Origin::Recovered, Origin::First, &[]), CLUSTER);
}

#[test]
fn old_majority_stops_when_it_meets_the_survivor() {
    assert_eq!(leaders(Origin::Recovered, Origin::First, &[Elect(1), Command(1)]), CLUSTER);
}

#[test]
fn removed_member_stops_nobody() {
    assert_eq!(leaders(Origin::Shrunk, Origin::SecondRecovery, &[Elect(1), Command(1)]), CLUSTER);
}

#[test]
fn replaced_hosts_stop_although_the_survivor_has_rebooted() {
    assert_eq!(
        leaders(Origin::Replaced, Origin::First, &[Restart(0), Elect(1), Command(1)]),
        CLUSTER
    );
}

#[test]
fn restored_nodes_wait_beside_the_cluster() {
    assert_eq!(leaders(Origin::First, Origin::Restored, &[]), CLUSTER);
}

#[test]
fn late_master_waits() {
    assert_eq!(
        leaders(Origin::First, Origin::Recovered, &[Elect(1), Command(1), Restart(1)]),
        CLUSTER
    );
}

#[test]
fn late_master_waits_although_its_link_comes_up_late() {
    assert_eq!(leaders(Origin::First, Origin::Recovered, &[Elect(1)]), CLUSTER);
}

#[test]
fn late_master_keeps_waiting_while_the_majority_restarts() {
    assert_eq!(
        leaders(
            Origin::First,
            Origin::Recovered,
            &[Announce(0, 1), Receive(0, 1), Restart(0), Restart(1)]
        ),
        CLUSTER
    );
}

#[test]
fn force_flag_lets_the_late_master_or_a_restored_point_win() {
    assert_eq!(leaders(Origin::First, Origin::Overwrite, &[]), OTHER);
}

#[test]
fn two_recoveries_that_both_have_clients_are_a_split_brain() {
    assert_eq!(leaders(Origin::TakeOver, Origin::SecondRecovery, &[Elect(1), Command(1)]), BOTH);
}

#[test]
fn node_that_is_restored_to_a_point_follows_only_a_history_that_can_have_begun_there() {
    let point = RestoredPoint { kept: Sequence(8), ended: [Origin::First.history().generation; 3] };
    for origin in [Origin::First, Origin::Emptied, Origin::TakeOver, Origin::Restored] {
        assert_eq!(point.excludes(origin.history().generation), origin != Origin::Restored);
    }
    let earlier = Origin::Restored.history().generation;
    assert!(RestoredPoint { ended: [earlier; 3], ..point }.excludes(earlier));
}
