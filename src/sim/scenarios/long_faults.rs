//! A fault that lasts for minutes is repaired, and a second one follows. Nothing that the nodes have
//! counted during the first may prolong the second.

use super::stage::Stage;
use super::{Fault, MS, Script};
use crate::faults::Strike;
use crate::faults::nemesis::Phase;
use quorate_base::types::Nanos;

const LONG_MS: u64 = 120_000;
/// The node that suffers both faults. It never leads, so only a catch-up brings it back.
const LAGGING: usize = 2;

fn cluster() -> Stage {
    let mut script = Script::of(3).priorities(&[2, 1, 0]);
    script.plan.segment_bytes = 64 * 1024;
    script.plan.window_bytes = 32 * 1024;
    script.plan.retention_bytes = 0;
    script.plan.command_bytes_max = 4000;
    script.plan.clients = 1;
    script.plan.chaos_ns = 3600 * Nanos::SECOND;
    script.serving()
}

fn strike(fault: Fault, for_ms: u64) -> Strike {
    Strike { fault, aimed: false, node: LAGGING, other: LAGGING, sides: 0, lasts_ns: for_ms * MS }
}

#[track_caller]
fn within(stage: &mut Stage, ms: u64, done: impl Fn(&Stage) -> bool) {
    let end_ms = stage.now_ms() + ms;
    while !done(stage) {
        assert!(
            stage.now_ms() < end_ms,
            "{}\n{}",
            stage.world.describe(),
            stage.world.trace.text()
        );
        stage.run(10).unwrap();
    }
}

/// Commits more log than a leader keeps in memory. The client then rests, which keeps the run short.
fn outrun(stage: &mut Stage) {
    let goal = stage.seen(0).tail.position.plus(4 * stage.world.plan.segment_bytes);
    stage.world.clients[0].budget = 100_000;
    within(stage, 60_000, |stage| stage.seen(0).applied.0 > goal);
    stage.world.clients[0].budget = 0;
}

/// The lagging node misses log again, and becomes necessary because `victim` dies.
fn second_fault(mut stage: Stage, victim: usize) {
    within(&mut stage, 10_000, |stage| stage.world.all_agree());
    let cut = strike(Fault::DataCut, 0);
    stage.world.cut(&cut, true);
    outrun(&mut stage);
    stage.inject(Fault::Crash, victim, 0);
    // A node counts as heard for three seconds after its last message.
    stage.run(3500).unwrap();
    stage.world.cut(&cut, false);
    let missed = stage.seen(1 - victim).tail.position;
    within(&mut stage, 1000, |stage| {
        stage.process(LAGGING).controller.catch_up().is_behind()
            || stage.seen(LAGGING).tail.position >= missed
    });
    // One attempt with the dead node would take 500 ms.
    within(&mut stage, 400, |stage| stage.seen(LAGGING).tail.position >= missed);
    let answered = stage.world.clients[0].answered;
    stage.world.clients[0].budget = stage.world.clients[0].sent + 5;
    within(&mut stage, 2000, |stage| stage.world.clients[0].answered > answered);
    stage.world.enter(Phase::Calm).unwrap();
    stage.end().unwrap();
}

#[test]
fn majority_waits_for_no_dead_node_after_a_long_block_of_the_catch_up_port() {
    for victim in [0, 1] {
        let mut stage = cluster();
        let cut = strike(Fault::DataCut, 0);
        stage.world.paths.blocks_catch_up = true;
        stage.world.cut(&cut, true);
        outrun(&mut stage);
        stage.world.cut(&cut, false);
        stage.run(LONG_MS).unwrap();
        assert!(stage.process(LAGGING).controller.catch_up().is_behind());
        stage.world.paths.blocks_catch_up = false;
        second_fault(stage, victim);
    }
}

#[test]
fn majority_waits_for_no_dead_node_after_other_long_faults() {
    for (fault, victim) in
        [(Fault::Isolate, 0), (Fault::DiskFull, 1), (Fault::ControlCut, 0), (Fault::Pause, 1)]
    {
        let mut stage = cluster();
        let end_ms = stage.now_ms() + LONG_MS;
        stage.world.strike(&strike(fault, LONG_MS));
        assert_eq!(stage.world.coverage.of(fault.name()), 1);
        outrun(&mut stage);
        stage.until(end_ms + 1).unwrap();
        second_fault(stage, victim);
    }
}

#[test]
fn failed_attempts_to_continue_alone_do_not_prolong_the_next_outage() {
    let mut script = Script::of(2);
    script.plan.solo = true;
    let mut stage = script.on(1000, Fault::Crash, (1, 1), 2800).stage();
    stage.world.machines[0].primary_doublings = 7;
    stage.until(3000).unwrap();
    assert_eq!(stage.world.coverage.of("went-on-alone"), 1);
}
