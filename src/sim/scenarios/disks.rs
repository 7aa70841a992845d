//! Full and stalled disks.

use super::{Fault, MS, Nanos, Script};
use quorate_base::link::{Durability, DurabilityLevel};

/// Injects the fault on all three nodes.
fn everywhere(script: Script, fault: Fault, for_ms: u64) -> Script {
    (0..3).fold(script, |script, node| script.at(1000, fault, node, for_ms))
}

/// A cluster whose log soon fills the allocated segments.
fn with_short_segments() -> Script {
    let mut script = Script::of(3);
    script.plan.segment_bytes = 64 * 1024;
    script.plan.window_bytes = 32 * 1024;
    (script.plan.command_bytes_max, script.plan.commands) = (4_000, 1_500);
    script
}

/// `Fault::DiskStall` multiplies its duration by this.
const STALL_PARTS: u64 = 4;

#[test]
fn leader_with_a_full_disk_transfers_leadership() {
    let played = Script::of(3).at(1000, Fault::DiskFull, 0, 1500).play();
    let leads = played.leads();
    assert!(leads.len() == 2 && leads[1].0 < 1700, "{leads:?}");
    assert_eq!(played.outcome.coverage.of("handed-over"), 1);
    assert!(played.answered(1000, 1700) > 50, "nobody waits for a time-out");
}

#[test]
fn follower_with_a_full_disk_recovers_without_an_election() {
    let played = with_short_segments().at(1000, Fault::DiskFull, 1, 1500).play();
    assert_eq!(played.leads().len(), 1);
    assert!(played.answered(1000, 2500) > 100);
    assert!(!played.lines("DiskFull {").is_empty() && !played.lines("DiskRoom {").is_empty());
}

#[test]
fn cluster_with_all_disks_full_refuses_commands_and_then_recovers() {
    let played = everywhere(with_short_segments(), Fault::DiskFull, 2000).play();
    assert_eq!(played.leads().len(), 1, "another would be no better");
    assert!(played.outcome.coverage.of("no-space-refused") > 0);
    let (meanwhile, after) = (played.answered(2500, 2900), played.answered(3000, 5000));
    assert!(meanwhile == 0 && after > 100, "{meanwhile} meanwhile, {after} after");
}

#[test]
fn election_prefers_a_node_with_free_space() {
    // The leader crashes, and the follower with the highest priority has a full disk.
    let script = Script::of(3).priorities(&[3, 2, 1]).at(1000, Fault::DiskFull, 1, 3000);
    let leads = script.at(1500, Fault::Crash, 0, 1000).play().leads();
    assert_eq!(leads[1].1, 2, "{leads:?}");
    assert!(leads[1].0 - 1500 < 375, "and nobody has waited for it: {leads:?}");
}

#[test]
fn stalled_follower_disk_does_not_slow_clients() {
    let played = Script::of(3).at(1000, Fault::DiskStall, 1, 3000 / STALL_PARTS).play();
    assert_eq!(played.leads().len(), 1);
    assert_eq!(played.outcome.coverage.of("disk-stall-told"), 1);
    let (before, meanwhile) = (played.answered(500, 1000), played.answered(1000, 1500));
    assert!(meanwhile * 10 > before * 9, "{before} before, {meanwhile} meanwhile");
}

#[test]
fn leader_with_a_stalled_disk_steps_down() {
    let played = Script::of(3).at(1000, Fault::DiskStall, 0, 3000 / STALL_PARTS).play();
    let leads = played.leads();
    assert!(leads.len() == 2 && leads[1].0 < 1600, "{leads:?}");
    assert_eq!(played.outcome.coverage.of("lead-given-up"), 1);
    assert!(played.answered(1700, 4000) > 200, "the others go on without it");
}

fn all_syncing(mut script: Script) -> Script {
    let level = DurabilityLevel::Disk;
    script.plan.durability = Durability { leader: level, follower: level };
    script
}

#[test]
fn followers_that_sync_commit_through_a_pause_of_the_leaders_disk() {
    let played = all_syncing(Script::of(3)).at(1000, Fault::DiskStall, 0, 300 / STALL_PARTS).play();
    assert_eq!(played.leads().len(), 1);
    let before = played.answered(740, 1000);
    let meanwhile = played.answered(1030, 1290);
    assert!(before > 20 && meanwhile * 10 > before * 8, "{before} before, {meanwhile} meanwhile");
}

/// The checkers compare every reply and every committed entry with the later leaders' logs.
#[test]
fn replies_outlive_a_leader_that_loses_power_before_its_sync() {
    for nodes in [3, 5] {
        let script =
            all_syncing(Script::of(nodes)).at(1000, Fault::DiskStall, 0, 400 / STALL_PARTS);
        let played = script.at(1300, Fault::PowerLoss, 0, 500).play();
        assert!(played.answered(1030, 1290) > 20, "these are not on the leader's disk");
        assert!(played.leads().len() > 1 && played.answered(1800, 2600) > 50);
    }
}

#[test]
fn leader_with_a_stalled_disk_steps_down_although_the_others_commit() {
    let played =
        all_syncing(Script::of(3)).at(1000, Fault::DiskStall, 0, 3000 / STALL_PARTS).play();
    let leads = played.leads();
    assert!(leads.len() == 2 && leads[1].0 < 1600, "{leads:?}");
    assert!(played.answered(1700, 4000) > 200);
}

#[test]
fn leader_stays_when_all_disks_stall() {
    let mut script = everywhere(Script::of(3), Fault::DiskStall, 2000 / STALL_PARTS);
    script.plan.chaos_ns = 5 * Nanos::SECOND;
    let played = script.play();
    assert_eq!(played.leads().len(), 1);
    assert_eq!(played.outcome.coverage.of("lead-given-up"), 0);
    assert!(played.answered(3100, 5000) > 100);
}

/// With a fixed election timeout, every vote would arrive after its candidate had given up.
#[test]
fn leader_is_elected_despite_slow_vote_writes() {
    for (nodes, write_ms) in [(3, 120), (3, 400), (5, 120), (5, 400)] {
        let mut script = Script::of(nodes).at(30_000, Fault::Crash, 0, 30_000);
        (script.plan.slow_state_ns, script.plan.chaos_ns) = (write_ms * MS, 60 * Nanos::SECOND);
        (script.plan.clients, script.plan.think_ns) = (1, 200 * MS);
        let played = script.play();
        let answered = [played.answered(0, 30_000), played.answered(30_100, 60_000)];
        let leads = played.leads();
        assert!(answered[0] > 0 && answered[1] > 0, "{nodes}, {write_ms} ms: {leads:?}");
    }
}
