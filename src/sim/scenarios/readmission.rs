//! A leader readmits a voter with a new disk, although it has rejected that node in between.

use super::{MS, Script};
use crate::check::Violation;
use crate::world::paths::Traffic;
use quorate_base::mutants::Mutant;
use quorate_base::types::Nanos;
use quorate_control::message::VoterStatus;

/// Node 2 gets a new disk and too old a release, catches up, and is then given the right release.
fn standing_after_old_release(mut script: Script) -> Result<VoterStatus, Violation> {
    script.plan.chaos_ns = 10 * Nanos::SECOND;
    let mut stage = script.serving();
    stage.world.wipe(2);
    // A new leader announces itself to node 2 until it has heard of that node's release.
    stage.world.crash(0);
    stage.world.start(0)?;
    stage.run(1500)?;
    let leader = stage.world.leader().expect("two voters are left");
    let leadership = stage.seen(leader).fence;
    stage.world.machines[2].old_release_until = Some(stage.world.now.plus(2500 * MS));
    stage.world.paths.cut(2, leader, Traffic::Control, true);
    stage.world.start(2)?;
    stage.run(1000)?;
    assert!(stage.seen(2).provisional && stage.seen(2).durable.0.0 > 0, "it has caught up");
    stage.world.paths.heal();
    stage.run(1000)?;
    assert!(stage.world.coverage.of("old-release-excluded") > 0);
    stage.run(4000)?;
    assert_eq!(stage.seen(leader).fence, leadership, "a new leader would start afresh");
    Ok(stage.process(2).controller.election().standing())
}

#[test]
fn voter_that_was_rejected_while_it_caught_up_is_readmitted() -> Result<(), Violation> {
    assert_eq!(standing_after_old_release(Script::of(3))?, VoterStatus::Clean);
    let once = Script::of(3).without(Mutant::ReportReadmissionOnce);
    assert_eq!(standing_after_old_release(once)?, VoterStatus::Stateless);
    Ok(())
}
