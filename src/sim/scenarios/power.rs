//! Cuts the power of one or all machines after individual disk operations of a short history, under every
//! durability policy. The run is identical up to that point, so it can reach every boundary between
//! writes, syncs and directory changes.

use super::{MS, Script};
use crate::Plan;
use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::world::{Event, World};
use quorate_base::link::{Durability, DurabilityLevel};

const NODES: usize = 3;
/// Power returns after this time, ms.
const DARK_MS: u64 = 40;
/// The most runs per case, evenly spread. Set `QUORATE_POWER_ALL` at build time to test every boundary.
const WORLDS_MAX: u64 = 12;

/// A few commands that fill a segment and enter the next one.
fn plan(durability: Durability) -> Plan {
    let mut plan = Script::of(NODES).plan;
    plan.durability = durability;
    (plan.segment_bytes, plan.window_bytes) = (64 * 1024, 32 * 1024);
    (plan.clients, plan.commands, plan.in_flight) = (2, 14, 2);
    (plan.think_ns, plan.command_bytes_max, plan.sync_ns) = (2 * MS, 4_000, MS);
    plan.chaos_ns = 260 * MS;
    plan.faults = 0;
    plan
}

/// Each disk's operation count when all nodes have bootstrapped, and at the end of the history.
fn boundaries(plan: &Plan) -> [(u64, u64); NODES] {
    let mut world = World::new(plan, false);
    world.begin();
    let changes = |world: &World| -> Vec<u64> {
        world.machines.iter().map(|machine| machine.disk.changes()).collect()
    };
    let mut founded = None;
    while world.phase == Phase::Chaos {
        world.play().expect("nothing goes wrong by itself");
        if world.founders.count_ones() as usize == NODES {
            founded.get_or_insert_with(|| changes(&world));
        }
    }
    let (founded, end) = (founded.expect("in time"), changes(&world));
    core::array::from_fn(|node| (founded[node], end[node]))
}

/// Replays the history up to operation `changes` on the disk of `node`, then cuts the power there or
/// everywhere.
fn fail(plan: &Plan, node: usize, changes: u64, everywhere: bool) -> Result<(), Violation> {
    let mut world = World::new(plan, false);
    world.begin();
    world.machines[node].disk.stop_after(changes);
    let mut dark = false;
    while !world.is_over() {
        world.play()?;
        if !dark && world.machines[node].disk.changes() >= changes {
            dark = true;
            for other in (0..NODES).filter(|other| everywhere || *other == node) {
                world.power_off(other, changes.wrapping_mul(0x9E37_79B9) ^ other as u64);
                let at = world.now.plus((DARK_MS + other as u64) * MS);
                world.schedule(at, Event::Start(other));
            }
        }
    }
    assert!(dark, "the history is the same, so it comes to that change");
    Ok(())
}

/// Tests every boundary of every node, or an evenly spread sample.
fn fail_at_each(durability: Durability, everywhere: bool) {
    let plan = plan(durability);
    let ends = boundaries(&plan);
    let every = option_env!("QUORATE_POWER_ALL").is_some();
    for (node, (founded, end)) in ends.into_iter().enumerate() {
        assert!(end > founded + 20, "there is a history: {ends:?}");
        let count = end - founded;
        let step = if every { 1 } else { count.div_ceil(WORLDS_MAX / NODES as u64) };
        for changes in (founded + 1..=end).step_by(step as usize) {
            let kept = fail(&plan, node, changes, everywhere);
            let place = format!("{durability}: node {node}, change {changes}, all {everywhere}");
            assert!(kept.is_ok(), "{place}: {kept:?}");
        }
    }
}

const POLICIES: [Durability; 4] = [
    Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Memory },
    Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Disk },
    Durability { leader: DurabilityLevel::Memory, follower: DurabilityLevel::Disk },
    Durability { leader: DurabilityLevel::Memory, follower: DurabilityLevel::Memory },
];

#[test]
fn one_machine_loses_its_power_after_each_change_of_its_disk() {
    for durability in POLICIES {
        fail_at_each(durability, false);
    }
}

/// Omits `memory/memory`, which may lose committed entries when all machines lose power.
#[test]
fn all_machines_lose_their_power_after_each_change_of_a_disk() {
    for durability in &POLICIES[..3] {
        fail_at_each(*durability, true);
    }
}

#[test]
fn loss_of_memory_only_entries_in_a_blackout_is_detected() {
    // Shows that the checkers can detect a loss: under `memory/memory` there is one.
    let plan = plan(POLICIES[3]);
    let [(founded, end), ..] = boundaries(&plan);
    let lost = (founded + 1..=end).any(|changes| fail(&plan, 0, changes, true).is_err());
    assert!(lost, "none of {founded}..{end} was missed");
}
