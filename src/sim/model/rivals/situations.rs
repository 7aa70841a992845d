//! Situations that operators meet. Each begins with `A` serving, and ends with a meeting.

use super::checks::{meetings, winners};
use super::world::Act::{
    Bootstrap, Command, Elect, Fork, ForkBehind, GoSolo, Hear, LoseQuorum, Poll, Recall, Remove,
    Restart,
};
use super::world::Verb::{Overwrite, Recover, RecoverFrom, Restore, TakeOver};
use super::world::{Step, World};
use super::{Flaw, Rivals};

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const RECOVERED: &[Step] = &[(A, Restart), (B, Fork(Recover, A)), (B, Command), (B, Restart)];
const TAKEN_OVER: &[Step] = &[(B, Fork(TakeOver, A))];

/// In every start order, exactly the sides `expected` continue.
#[track_caller]
fn continues(start: &[Step], rest: &[Step], expected: &[usize]) {
    continues_with_clocks([0; 3], start, rest, expected);
}

#[track_caller]
fn continues_with_clocks(clocks: [u64; 3], start: &[Step], rest: &[Step], expected: &[usize]) {
    let model = Rivals { clocks, ..Rivals::new(3, 0, 0) };
    let steps = start.iter().chain(rest);
    let world = steps.fold(World::new(&model), |world, step| world.after(&model, *step).unwrap());
    for result in meetings(&model, &world.sides) {
        assert_eq!(winners(&result), expected);
    }
}

#[test]
fn repaired_hosts_lose_although_they_start_first() {
    continues(RECOVERED, &[(A, Elect)], &[B]);
}

#[test]
fn old_hosts_that_take_a_command_win_unless_they_were_removed() {
    continues(RECOVERED, &[(A, Command)], &[A]);
    continues(RECOVERED, &[(B, Remove(A)), (B, Restart), (A, Command)], &[B]);
}

#[test]
fn late_master_that_starts_with_the_others_wins_only_by_an_overwrite() {
    continues(RECOVERED, &[(A, Command), (A, Restart)], &[]);
    continues(RECOVERED, &[(A, Command), (B, Fork(Overwrite, B)), (A, Command)], &[B]);
}

#[test]
fn old_majority_stops_beside_a_survivor_that_serves() {
    continues(RECOVERED, &[(B, Command), (A, Command)], &[B]);
}

#[test]
fn restore_to_a_point_wins_unless_it_was_abandoned() {
    let restored = &[(A, Command), (A, Restart), (B, ForkBehind(RecoverFrom, A))];
    continues(restored, &[], &[B]);
    continues(restored, &[(A, Command)], &[A]);
    continues(restored, &[(A, Command), (A, Restart)], &[A]);
}

#[test]
fn later_restore_beats_two_earlier_tries() {
    let tries = &[(A, LoseQuorum), (B, Fork(RecoverFrom, A)), (B, Fork(RecoverFrom, B))];
    continues(tries, &[(C, ForkBehind(RecoverFrom, A)), (C, Command)], &[C]);
}

#[test]
fn lossy_recovery_beats_the_returning_majority() {
    continues(&[(A, Command), (A, Restart)], &[(B, ForkBehind(Recover, A)), (B, Elect)], &[B]);
}

#[test]
fn leftover_without_a_quorum_stops_nobody() {
    continues(TAKEN_OVER, &[(B, LoseQuorum), (A, Command)], &[A]);
    continues(&[(A, LoseQuorum)], &[(B, Bootstrap), (B, Command)], &[B]);
}

#[test]
fn old_site_stops_however_it_returns() {
    continues(TAKEN_OVER, &[(A, Command), (B, Restart)], &[B]);
    continues(TAKEN_OVER, &[(A, GoSolo), (A, GoSolo), (A, Command), (B, Restart)], &[B]);
    continues(TAKEN_OVER, &[(B, Command), (A, Fork(Restore, A)), (A, Elect)], &[B]);
    continues(TAKEN_OVER, &[(A, Bootstrap), (A, Elect)], &[B]);
    continues(TAKEN_OVER, &[(A, Bootstrap), (A, Command)], &[B]);
}

#[test]
fn second_take_over_beats_an_unused_one() {
    continues(TAKEN_OVER, &[(B, Restart), (C, Fork(TakeOver, A)), (A, LoseQuorum)], &[C]);
}

#[test]
fn leftover_of_a_test_cluster_waits() {
    continues(TAKEN_OVER, &[(B, Command), (B, Restart), (A, Bootstrap), (A, Command)], &[A]);
}

#[test]
fn recall_of_a_site_gives_up_only_the_commands_before_it() {
    let recalled = &[(B, Bootstrap), (B, Command), (A, Hear(B)), (A, Recall(B))];
    continues(recalled, &[(A, Restart)], &[A]);
    continues(recalled, &[(B, Command)], &[A, B]);
}

#[test]
fn overwrite_beats_a_recovery_that_it_names_whatever_the_clocks_say() {
    continues_with_clocks([0, 1000, 0], RECOVERED, &[(A, Poll(B)), (A, Fork(Overwrite, A))], &[A]);
}

#[test]
fn restore_with_a_fast_clock_waits_for_the_cluster_that_serves() {
    let restored = &[(A, Command), (A, Restart), (B, ForkBehind(RecoverFrom, A))];
    continues_with_clocks([0, 1000, 0], restored, &[(A, Command)], &[A]);
}

#[test]
fn restore_wins_over_slow_clocks_only_because_idle_sides_doubt_nothing() {
    let restored = [(A, Command), (A, Restart), (B, ForkBehind(RecoverFrom, A))];
    for (flaw, winner) in [(None, B), (Some(Flaw::IdleSidesDoubt), A)] {
        let model = Rivals { clocks: [0, 1000, 0], flaw, ..Rivals::new(2, 0, 0) };
        let step = |world: World, step: &Step| world.after(&model, *step).unwrap();
        let world = restored.iter().fold(World::new(&model), step);
        assert!(meetings(&model, &world.sides).iter().all(|it| winners(it) == [winner]));
    }
}
