//! Wall clocks that step by a year.

use super::stage::Stage;
use super::{MS, Script};
use crate::faults::Fault;
use crate::host::clock::Clock;
use quorate_base::types::Nanos;

const YEAR_NS: i64 = 365 * 86_400 * 1_000_000_000;

impl Stage {
    fn leader(&self) -> usize {
        (0..self.world.machines.len()).find(|&node| self.serves(node)).expect("a leader")
    }

    fn step_clock(&mut self, node: usize, by_ns: i64) {
        self.world.machines[node].clock.step_wall(by_ns);
    }

    /// Plays until `ms`, and asserts that cluster time is `ahead_ns` ahead of the true time.
    fn assert_time(&mut self, ms: u64, ahead_ns: i64) {
        self.until(ms).expect("no violation");
        let expected = Clock::new(0, 0).wall(self.world.now).0.saturating_add_signed(ahead_ns);
        let time = self.process(self.leader()).core.state().time();
        assert!(time.0.abs_diff(expected) < 200 * MS, "at {ms} ms: {time}, not {expected}");
    }

    fn assert_no_session_lost(self) {
        let played = self.end().expect("no violation");
        assert_eq!(played.outcome.coverage.of("session-lost"), 0);
    }
}

#[test]
fn a_leader_whose_clock_steps_a_year_does_not_move_cluster_time() {
    for (nodes, by_ns) in [(1, YEAR_NS), (2, YEAR_NS), (3, YEAR_NS), (3, -YEAR_NS)] {
        let mut script = Script::of(nodes);
        script.plan.chaos_ns = 3 * Nanos::SECOND;
        let mut stage = script.stage();
        stage.assert_time(1200, 0);
        let leader = stage.leader();
        stage.step_clock(leader, by_ns);
        stage.assert_time(2400, 0);
        stage.step_clock(leader, -by_ns);
        stage.assert_time(2900, 0);
        stage.assert_no_session_lost();
    }
}

#[test]
fn a_leader_that_starts_a_year_ahead_does_not_move_cluster_time() {
    let mut stage =
        Script::of(3).priorities(&[1, 0, 0]).on(1200, Fault::Restart, (0, 0), 0).stage();
    stage.until(1100).expect("no violation");
    stage.step_clock(0, YEAR_NS);
    let life = stage.world.machines[0].life;
    stage.assert_time(3000, 0);
    assert!(stage.leader() == 0 && stage.world.machines[0].life > life);
    stage.assert_no_session_lost();
}

#[test]
fn a_step_of_all_clocks_takes_effect_and_closes_no_session() {
    let mut stage = Script::of(3).stage();
    stage.assert_time(1200, 0);
    (0..3).for_each(|node| stage.step_clock(node, YEAR_NS));
    stage.assert_time(2200, YEAR_NS);
    stage.assert_no_session_lost();
}
