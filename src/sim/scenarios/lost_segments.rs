//! The leader loses its newest segment while one follower lags and the other is down.

use super::{Fault, MS, Script};
use crate::world::Event;
use quorate_base::link::DurabilityLevel;
use quorate_base::types::Position;
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_journal::{Disk, segment_name};

/// Node 0 leads, and node 1 is down from 300 ms on. At `at_ms` nodes 0 and 2 lose power, and `lose`
/// damages the segment in which the durable log of node 0 ends.
fn play(at_ms: u64, lose: fn(&MemoryDisk, &str)) {
    let mut script = Script::of(3).on(300, Fault::Crash, (1, 1), at_ms - 300);
    let plan = &mut script.plan;
    (plan.segment_bytes, plan.window_bytes) = (64 * 1024, 32 * 1024);
    (plan.command_bytes_max, plan.retention_bytes) = (1_000, 0);
    plan.durability.follower = DurabilityLevel::Disk;
    plan.chaos_ns = (at_ms + 1_600) * MS;
    let mut stage = script.stage();
    stage.until(at_ms - 1).unwrap();
    assert!(stage.serves(0));
    let durable = stage.process(0).syncer.durable().position();
    let world = &mut stage.world;
    let base = Position(durable.0 - 1).segment_base(world.plan.segment_bytes);
    world.power_off(0, at_ms);
    world.power_off(2, at_ms);
    lose(&world.machines[0].disk, &segment_name(base));
    world.nemesis.blank |= 1;
    world.schedule(world.now.plus(MS), Event::Start(0));
    stage.until(at_ms + 1_500).unwrap();
    assert!(stage.seen(0).provisional && !stage.serves(0) && !stage.serves(1));
    let played = stage.end().unwrap();
    assert!(played.leads().iter().any(|&(at, _)| at > at_ms + 1_500), "node 2 ends the wait");
}

#[test]
fn removed_segment_loses_no_committed_entry() {
    for at_ms in [450, 1_100] {
        play(at_ms, |disk, name| disk.remove(name).unwrap());
    }
}

#[test]
fn emptied_segment_loses_no_committed_entry() {
    for at_ms in [500, 1_200] {
        play(at_ms, |disk, name| disk.put(name, &[]));
    }
}

#[test]
fn segment_truncated_between_its_seals_loses_no_committed_entry() {
    for at_ms in [550, 1_300] {
        play(at_ms, |disk, name| disk.put(name, &disk.bytes(name).unwrap()[..1536]));
    }
}
