//! Slow commands, and handovers while a follower lags.

use super::rules::busy;
use super::stage::Stage;
use super::{Fault, MS, Script};
use crate::faults::slow_commands::SlowCommands;
use crate::host::machine::Part;

const ALL: u32 = 0b111;

/// A cluster in which, from now on, every command takes `ms` on `nodes`.
fn slowed(script: &Script, ms: u64, nodes: u32) -> Stage {
    let mut stage = script.serving();
    stage.world.faults.slow_commands = Some(SlowCommands { every: 1, ns: ms * MS, nodes });
    stage
}

fn applied(stage: &Stage, node: usize) -> u64 {
    stage.process(node).core.state().sequence().0
}

fn term(stage: &Stage) -> u32 {
    (0..3).map(|node| stage.process(node).controller.election().promised().term.0).max().unwrap()
}

fn hand_over(stage: &mut Stage, to: usize) {
    stage.world.pace.longest_wait_ns = 0;
    stage.inject(Fault::HandOver, to, 0);
}

#[test]
fn followers_keep_up_with_slow_commands_and_the_leader_stays() {
    for ms in [20, 45, 70] {
        let mut stage = slowed(&busy(Script::of(3)), ms, ALL);
        let first_term = term(&stage);
        let first_entry = applied(&stage, 0);
        stage.run(3000).unwrap();
        assert_eq!(term(&stage), first_term, "{ms} ms");
        assert!(applied(&stage, 0) - first_entry > 2000 / ms, "{ms} ms");
        for node in [1, 2] {
            let behind = applied(&stage, 0).saturating_sub(applied(&stage, node));
            assert!(behind <= 4, "node {node} is {behind} commands of {ms} ms behind");
        }
    }
}

#[test]
fn rests_keep_the_leader_through_commands_of_more_than_half_its_timeout() {
    let mut stage = slowed(&busy(Script::of(3)), 45, ALL);
    stage.run(500).unwrap();
    let before = term(&stage);
    stage.world.faults.slow_commands = Some(SlowCommands { every: 1, ns: 85 * MS, nodes: ALL });
    stage.run(2000).unwrap();
    assert_eq!(term(&stage), before);
}

#[test]
fn stall_notice_lets_all_nodes_apply_a_long_command_at_once() {
    let mut script = Script::of(3);
    script.plan.clients = 1;
    script.plan.in_flight = 1;
    let mut stage = script.serving();
    // Otherwise the followers' first slow command is one that the leader has applied already.
    stage.until_so(|stage| (1..3).all(|node| applied(stage, node) == applied(stage, 0))).unwrap();
    stage.world.faults.slow_commands = Some(SlowCommands { every: 1, ns: 600 * MS, nodes: ALL });
    stage.until_so(|stage| stage.process(0).applying.is_some()).unwrap();
    stage.run(120).unwrap();
    assert!(stage.world.coverage.of("stall-notice") > 0);
    assert!((0..3).all(|node| stage.process(node).applying.is_some()));
}

#[test]
fn step_down_prefers_progress_to_priority() {
    for (lagging, successor) in [(0b010, 2), (0b100, 1), (0, 1)] {
        let mut stage = slowed(&Script::of(3).priorities(&[3, 2, 1]), 15, lagging);
        stage.run(500).unwrap();
        let before = term(&stage);
        hand_over(&mut stage, 0);
        stage.run(300).unwrap();
        assert!(stage.serves(successor), "{lagging:b}");
        assert_eq!(term(&stage), before + 1);
        assert!(stage.world.pace.longest_wait_ns < 50 * MS);
    }
}

#[test]
fn leader_serves_until_its_successor_is_current_and_uses_no_term_meanwhile() {
    for (stalled_ms, leader) in [(1000, 1), (3000, 0)] {
        let mut stage = Script::of(3).serving();
        let before = term(&stage);
        stage.suspend(1, Part::Core, stalled_ms);
        stage.run(130).unwrap();
        hand_over(&mut stage, 1);
        stage.run(2200).unwrap();
        assert!(stage.serves(leader), "{stalled_ms} ms");
        assert_eq!(term(&stage), before + leader as u32);
        assert!(stage.world.pace.longest_wait_ns < 50 * MS);
    }
}
