use super::*;
use crate::world::coverage::Coverage;
use crate::world::{play_out, run};
use quorate_base::link::{Durability, DurabilityLevel};

const MS: u64 = Nanos::MILLISECOND;

/// Three nodes without random faults, whose logs have reached their third segment or later.
fn grown() -> World {
    let mut plan = Plan::fixed(1, 3);
    plan.durability = Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Disk };
    (plan.clients, plan.commands, plan.think_ns) = (3, 400, 5 * MS);
    (plan.command_bytes_max, plan.retention_bytes, plan.sync_ns) = (1_000, 0, MS);
    (plan.chaos_ns, plan.fault_gap_ns) = (3_000 * MS, u64::MAX / 4);
    let mut world = World::new(&plan.with_host_faults(), false);
    world.begin();
    while world.now.0 < 2_000 * MS {
        world.play().unwrap();
    }
    assert!((0..3).all(|node| written_segments(&world, node).len() >= 3));
    world
}

/// Cuts the power of all nodes, damages segments by their index, and plays to the end.
fn reboot_with(damages: &[(usize, u64, Damage)]) -> Coverage {
    let mut world = grown();
    for node in 0..3 {
        world.power_off(node, 1);
        world.schedule(world.now.plus(MS), Event::Start(node));
    }
    for &(node, index, damage) in damages {
        damage_segment(&mut world, node, Position(index * SEGMENT_BYTES_MIN), damage);
    }
    let outcome = play_out(world);
    assert_eq!(outcome.violation, None);
    assert_eq!(outcome.coverage.of("needs-a-person"), 0);
    outcome.coverage
}

#[test]
fn removed_first_segment_is_repaired() {
    let coverage = reboot_with(&[(0, 0, Damage::Remove)]);
    assert_eq!((coverage.of("repaired-at-start"), coverage.of("damage-named")), (1, 0));
}

#[test]
fn nodes_that_all_start_damaged_repair_each_other() {
    let coverage = reboot_with(&[
        (0, 0, Damage::Corrupt(9_000)),
        (1, 1, Damage::Empty),
        (2, 0, Damage::Truncate(30_000)),
    ]);
    assert_eq!((coverage.of("repaired-at-start"), coverage.of("damage-named")), (3, 0));
    assert!(coverage.of("served-before-start") > 0);
    assert!(coverage.of("repaired-without-leader") > 0);
}

#[test]
fn short_worlds_with_host_faults_keep_every_invariant() {
    let mut coverage = Coverage::default();
    for seed in 0..60 {
        let outcome = run(&Plan::draw_short(seed, None).with_host_faults(), false);
        assert_eq!(outcome.violation, None, "seed {seed}");
        coverage.add(&outcome.coverage);
    }
    for state in ["lost-segment-noticed", "repaired-at-start", "clock-year-ahead"] {
        assert!(coverage.of(state) > 0, "{state}");
    }
}
