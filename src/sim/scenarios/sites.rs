//! Site switches over a slow link. The operator asks for site b, nodes 3 to 5, after one second.

use super::stage::Stage;
use super::{Fault, MS, Script};
use crate::check::Violation;
use crate::faults::nemesis::Phase;
use quorate_base::mutants::Mutant;
use quorate_base::types::NodeId;

/// After each step: the voters, and whether site b leads.
const STEPS: [(usize, bool); 8] =
    [(3, false), (4, false), (5, false), (6, false), (6, true), (5, true), (4, true), (3, true)];

fn two_sites() -> Script {
    let mut script = Script::of(6);
    script.plan = script.plan.with_sites();
    script.plan.site_period_ns = 1000 * MS;
    (script.plan.chaos_ns, script.plan.clients) = (1990 * MS, 1);
    script
}

/// The leader's step, once it has logged the switch.
fn step(stage: &Stage) -> Option<(usize, bool)> {
    let leader = stage.world.leader()?;
    let list = &stage.process(leader).core.list().list;
    let voters = list.members().filter(|member| member.is_voter()).count();
    list.sites()?.is_standby(NodeId(0)).then_some((voters, leader >= 3))
}

/// Crashes `victim`, or else the leader, `after_ms` after a step. The switch must still end.
fn crash(
    script: &Script,
    at: (usize, bool),
    victim: Option<usize>,
    after_ms: u64,
) -> Result<(), Violation> {
    let mut stage = script.stage();
    stage.until(1000)?;
    stage.until_so(|stage| step(stage) == Some(at))?;
    let victim = victim.or(stage.world.leader()).unwrap();
    stage.run(after_ms)?;
    stage.inject(Fault::Crash, victim, 0);
    while stage.world.phase != Phase::Over {
        stage.world.play()?;
    }
    assert_eq!(step(&stage), Some((3, true)), "node {victim} crashed at {at:?}");
    Ok(())
}

#[test]
fn switch_survives_a_crash_at_every_step() {
    for at in STEPS {
        for (victim, after_ms) in [(None, 0), (None, 12), (Some(1), 0), (Some(3), 0), (Some(5), 12)]
        {
            let result = crash(&two_sites(), at, victim, after_ms);
            assert!(result.is_ok(), "{at:?} {victim:?} {after_ms}: {result:?}");
        }
    }
}

#[test]
fn standby_delays_no_commit_and_a_busy_group_switches_within_a_second() -> Result<(), Violation> {
    let mut script = two_sites();
    (script.plan.think_ns, script.plan.commands) = (MS, 4000);
    let mut stage = script.stage();
    stage.until(700)?;
    stage.world.pace = crate::Pace::default();
    stage.until(1000)?;
    let before = stage.world.pace;
    assert!(before.waited_ns / before.answers < 5 * MS, "{before:?}");
    stage.until_so(|stage| step(stage) == Some((3, true)))?;
    let pace = stage.end()?.outcome.pace;
    assert!((20 * MS..500 * MS).contains(&pace.longest_wait_ns), "{pace:?}");
    Ok(())
}

#[test]
fn planted_bugs_of_a_switch_are_noticed() {
    assert_eq!(two_sites().without(Mutant::DemoteSiteEarly).noticed(), Some("site_switch"));
    let forgetful = two_sites().without(Mutant::ForgetSiteSwitch);
    assert_eq!(crash(&forgetful, STEPS[1], None, 0).unwrap_err().checker, "liveness");
}
