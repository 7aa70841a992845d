//! Retention deletes segments while a node is unreachable.

use super::{MS, Script};
use crate::faults::Fault;
use crate::world::{Event, run_script};
use quorate_base::mutants::Mutant;
use quorate_journal::state::start_notes::request_snapshot;

/// A busy cluster with small segments and a small retention limit.
pub(super) fn trimming(nodes: usize) -> Script {
    let mut script = Script::of(nodes);
    let plan = &mut script.plan;
    (plan.segment_bytes, plan.window_bytes) = (64 * 1024, 32 * 1024);
    (plan.command_bytes_max, plan.commands, plan.in_flight) = (4_000, 900, 16);
    plan.think_ns = MS;
    plan.retention_bytes = 128 * 1024;
    script
}

#[test]
fn a_node_that_was_away_for_longer_than_the_log_reaches_comes_back_with_a_snapshot() {
    let played = trimming(3).at(300, Fault::Isolate, 1, 3_000).play();
    let coverage = &played.outcome.coverage;
    for state in ["snapshot-taken", "segment-left", "snapshot-installed"] {
        assert!(coverage.of(state) > 0, "{state}: {coverage:?}");
    }
}

#[test]
fn planted_trim_uncovered_is_detected() {
    let mut script = trimming(3).at(300, Fault::Isolate, 1, 3_000);
    for at in (600..3_000).step_by(200) {
        script = script.at(at, Fault::Crash, 0, 50);
    }
    script.plan.mutant = Some(Mutant::TrimUncovered);
    let outcome = run_script(&script.plan, &script.strikes);
    let (_, violation) = outcome.violation.expect("a checker notices");
    assert_eq!(violation.checker, "recovery", "{violation:?}");
}

/// Empties node 1 as `rejoin` does after a diverged state, while the whole log is in one segment.
/// `fault` strikes a node that many ms after its start. Returns how many snapshots were installed.
fn rejoin(snapshot_interval_bytes: u64, fault: Option<(Fault, usize, u64)>) -> u64 {
    let mut script = Script::of(3);
    let plan = &mut script.plan;
    plan.segment_bytes = 1024 * 1024;
    plan.command_bytes_max = 200;
    plan.commands = 300;
    plan.think_ns = MS;
    plan.retention_bytes = snapshot_interval_bytes;
    if let Some((fault, node, after_ms)) = fault {
        script = script.at(1_001 + after_ms, fault, node, 50);
    }
    let mut stage = script.serving();
    stage.until(1_000).unwrap();
    stage.world.wipe(1);
    request_snapshot(&stage.world.machines[1].disk).unwrap();
    stage.world.schedule(stage.world.now.plus(MS), Event::Start(1));
    let coverage = stage.end().unwrap().outcome.coverage;
    assert_eq!(coverage.of("segment-left"), 0);
    coverage.of("snapshot-installed")
}

#[test]
fn rejoined_node_begins_with_a_snapshot_from_the_first_segment() {
    assert_eq!(rejoin(8 * 1024, None), 1);
    for after_ms in [1, 4, 10, 25, 60] {
        for (fault, node) in [(Fault::Crash, 1), (Fault::PowerLoss, 1), (Fault::Crash, 0)] {
            let installed = rejoin(8 * 1024, Some((fault, node, after_ms)));
            assert!(installed > 0, "{fault:?} of node {node} after {after_ms} ms");
        }
    }
}

#[test]
fn rejoined_node_copies_the_log_if_the_leader_has_no_snapshot() {
    assert_eq!(rejoin(0, None), 0);
}
