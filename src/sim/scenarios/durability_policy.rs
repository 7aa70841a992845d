//! Changes of the durability policy while commands are in flight.

use super::{Fault, Script};
use quorate_base::link::{Durability, DurabilityLevel};

/// Requests a policy at `ms`. Bit 0 is the leader's level and bit 1 the followers'; a set bit means `disk`.
fn change(script: Script, ms: u64, bits: u64) -> Script {
    let mut script = script.at(ms, Fault::Ladder, 0, 0);
    script.strikes.last_mut().expect("pushed above").1.sides = bits;
    script
}

#[test]
fn durability_changes_between_all_policies_under_load() {
    for from in 0..4 {
        let level = |bit: u64| {
            if from >> bit & 1 == 0 { DurabilityLevel::Memory } else { DurabilityLevel::Disk }
        };
        let mut script = Script::of(3);
        script.plan.durability = Durability { leader: level(0), follower: level(1) };
        let others = (0..4).filter(|to| *to != from);
        // Change to each other policy and back.
        for (turn, to) in others.enumerate() {
            script = change(script, 800 + 600 * turn as u64, to);
            script = change(script, 1100 + 600 * turn as u64, from);
        }
        let played = script.play();
        assert_eq!(played.lines("Updated").len(), 6 * 3, "six times, on three nodes");
        assert_eq!(played.leads().len(), 1);
        assert!(played.answered(800, 3000) > 300, "{} answers", played.answered(800, 3000));
    }
}

#[test]
fn weaker_durability_applies_only_after_commit_under_the_old_policy() {
    // The leader's disk stalls, too briefly to depose it. The change to `memory` must still wait for it.
    let script = Script::of(3).at(1000, Fault::DiskStall, 0, 300 / 4);
    let played = change(script, 1020, 0b00).play();
    assert_eq!((played.leads().len(), played.answered(1030, 1290)), (1, 0));
    let reported = played.lines("Updated");
    assert!(reported.len() == 3 && reported[0].0 >= 1300, "{reported:?}");
}

#[test]
fn stricter_durability_applies_as_soon_as_it_is_requested() {
    let mut script = Script::of(3);
    script.plan.durability =
        Durability { leader: DurabilityLevel::Memory, follower: DurabilityLevel::Memory };
    for node in 1..3 {
        script = script.at(1000, Fault::DiskStall, node, 300 / 4);
    }
    let played = change(script, 1020, 0b11).play();
    assert!(played.answered(1000, 1020) > 0 && played.answered(1030, 1290) == 0);
    let reported = played.lines("Updated");
    assert!(reported.len() == 3 && reported[0].0 >= 1300, "its own entry, too: {reported:?}");
}

#[test]
fn a_change_survives_its_leader_and_a_restart_of_everybody() {
    let script = change(Script::of(3), 1000, 0b11).at(1200, Fault::Crash, 0, 300);
    let mut script = script;
    for node in 0..3 {
        script = script.at(2500, Fault::Crash, node, 300 + node as u64 * 100);
    }
    let played = script.play();
    let now = "now: InForce { value: 257,";
    let reported = played.lines("Updated");
    assert_eq!(reported.len(), 3, "a node that starts again knows it already: {reported:?}");
    assert!(reported.iter().all(|(_, line)| line.contains(now)));
}
