//! Limits of the fault injector: a run must not demand progress that its own faults have made impossible.

use super::retention::trimming;
use super::stage::Stage;
use super::{Fault, MS, Script};
use crate::campaigns::closing::GroupEnd;
use crate::campaigns::closing::{self, CLOSE_NS};
use crate::check::Violation;
use crate::faults::stories::Story;
use crate::host::machine::Part;
use quorate_base::frame::controls::Who;
use quorate_base::limits::SEGMENT_HEADER_BYTES;
use quorate_base::link::ControlToCore;
use quorate_base::prng::Prng;
use quorate_base::types::{Leadership, Position, Term};
use quorate_journal::segment_name;
use quorate_journal::state::node_state::{NODE_STATE_COPY_BYTES, NODE_STATE_NAME};

/// A group that writes many small segments and deletes none.
pub(super) fn long_log(nodes: usize) -> Script {
    let mut script = trimming(nodes);
    (script.plan.retention_bytes, script.plan.commands) = (0, 100);
    script
}

/// Corrupts a frame in the first segment of a running node, and waits until its scrub has reported the damage.
pub(super) fn corrupt_first_segment(stage: &mut Stage, node: usize) -> Result<(), Violation> {
    let world = &mut stage.world;
    let machine = &world.machines[node];
    let offset = SEGMENT_HEADER_BYTES as u64 + 8;
    machine.disk.rot(&segment_name(Position(0)), offset, |bytes| bytes[0] ^= 1);
    world.faults.corruption.since[node] = Some(machine.clock.local(world.now));
    stage.until_so(|stage| stage.process(node).repairs.damaged_segments().next().is_some())
}

#[test]
fn run_waits_for_the_repair_of_a_frame_in_the_first_segment() -> Result<(), Violation> {
    let mut stage = long_log(3).serving();
    stage.isolate(1);
    corrupt_first_segment(&mut stage, 1)?;
    assert!(!stage.world.is_repaired(1));
    assert_eq!(stage.end()?.outcome.coverage.of("file-repaired"), 1);
    Ok(())
}

#[test]
fn node_about_to_lose_power_is_left_out_of_the_healed_quorum() -> Result<(), Violation> {
    let mut script = Script::of(3);
    script.plan.chaos_ns = 600 * MS;
    let mut stage = script.serving();
    // With this story only a majority is healed first, and without the leader if possible.
    stage.world.plan.stories = vec![Story::NeverLeads];
    // The power fails almost 2 ms after the fault, and the majority is chosen 1 ms after the fault phase.
    stage.inject_at(600 * MS - 1, Fault::PowerLoss, 1, 2 * MS - 1);
    let played = stage.end()?;
    assert_eq!(played.lines("node 1: no power").len(), 1);
    assert_eq!(played.lines("cut off: [1]").len(), 1);
    Ok(())
}

#[test]
fn sync_failure_does_not_outlast_the_fault_phase() -> Result<(), Violation> {
    for (at, failures) in [(500 * MS, 1), (600 * MS - 1, 0)] {
        let mut script = Script::of(3);
        script.plan.chaos_ns = 600 * MS;
        let mut stage = script.serving();
        stage.inject_at(at, Fault::SyncFails, 0, 0);
        let coverage = stage.end()?.outcome.coverage;
        assert_eq!((coverage.of("sync-failure"), coverage.of("disk-failed")), (1, failures));
    }
    Ok(())
}

#[test]
fn corruption_spares_the_last_good_copy_of_the_node_state() {
    /// The random bits that make `World::rot` choose the second copy of the node state.
    const SECOND_COPY: u64 = 1 << 40;
    for first_is_torn in [false, true] {
        let mut stage = Script::of(3).serving();
        stage.world.crash(1);
        let disk = stage.world.machines[1].disk.clone();
        if first_is_torn {
            disk.rot(NODE_STATE_NAME, 0, |bytes| bytes[0] ^= 1);
        }
        let second = || disk.bytes(NODE_STATE_NAME).unwrap().split_off(NODE_STATE_COPY_BYTES);
        let before = second();
        stage.world.rot(1, SECOND_COPY);
        assert_eq!(second() == before, first_is_torn);
    }
}

#[test]
fn leader_that_halts_during_a_group_stop_leaves_the_rest_to_an_operator() -> Result<(), Violation> {
    let mut script = Script::of(3);
    script.plan.chaos_ns = 10 * CLOSE_NS;
    let mut stage = script.serving();
    let now = stage.world.machines[0].clock.local(stage.world.now);
    stage.world.process(0).controller.stop_cluster(now, Who::default()).unwrap();
    stage.world.carry_out(0)?;
    stage.suspend(0, Part::Control, 1000);
    closing::begin_closing(&mut stage.world)?;
    // Node 2 misses the last entry. Node 1 receives it and stops. Node 0 restarts alone.
    stage.isolate(2);
    stage.run(50)?;
    assert!(stage.seen(2).tail.position < stage.seen(1).tail.position);
    stage.isolate(0);
    stage.world.end(0, "halted");
    let played = stage.end()?;
    assert_eq!(played.lines("ends with its group").len(), 1);
    assert_eq!(played.outcome.coverage.of("group-stopped"), 1);
    Ok(())
}

#[test]
fn node_in_a_newer_term_counts_as_a_fault_of_a_group_stop() {
    // A group stop also injects a random fault, in three runs of eight.
    let operator_steps_in = |seed, newer_term| {
        let mut stage = Script::of(3).serving();
        if newer_term {
            let fence = stage.seen(2).fence;
            let newer = Leadership { term: Term(fence.term.0 + 1), ..fence };
            stage.order(2, ControlToCore::Fence(newer));
            stage.world.step(2, Part::Core).unwrap();
        }
        let world = &mut stage.world;
        world.nemesis.random = Prng::new(seed);
        closing::begin_closing(world).unwrap();
        GroupEnd::of(world).see_closing(world, world.now).unwrap();
        world.group_end.as_ref().unwrap().lend().has_ended(2)
    };
    let undisturbed = (0..20).find(|&seed| !operator_steps_in(seed, false)).unwrap();
    assert!(operator_steps_in(undisturbed, true));
}
