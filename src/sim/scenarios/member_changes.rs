//! Member changes that leave a node outside the group, or the group with one voter.

use super::nemesis::{corrupt_first_segment, long_log};
use super::stage::Stage;
use super::{Fault, MS, Script};
use crate::replica::Doing;
use crate::sim::check::Violation;
use crate::sim::host::machine::Part;
use crate::sim::world::Event;

// Values of `sides` that select what `Fault::Members` does to a voter.
const DEMOTE: u64 = 0;
const PRIORITY_1: u64 = 1;
const PRIORITY_2: u64 = 1 | 1 << 8;
const REMOVE: u64 = 2;

impl Stage {
    /// Has the leader make a member change, and waits until the change is committed.
    fn change(&mut self, node: usize, change: u64) -> Result<(), Violation> {
        self.world.plan.members_change = true;
        let leader = self.world.leader().unwrap();
        self.inject(Fault::Members, node, change);
        assert!(self.process(leader).change.is_some(), "the change was refused");
        self.until_so(|stage| stage.process(leader).change.is_none())
    }
}

#[test]
fn removed_node_need_not_hold_later_commands() -> Result<(), Violation> {
    let mut stage = Script::of(3).serving();
    stage.change(2, REMOVE)?;
    stage.isolate(2);
    stage.run(200)?;
    let commands = |node| stage.process(node).core.state().service().entries().len();
    assert!(commands(2) < commands(0));
    stage.end().map(drop)
}

#[test]
fn overdue_timer_of_a_removed_leader_does_not_delay_the_end_of_a_run() -> Result<(), Violation> {
    let mut script = Script::of(3);
    script.plan.seed = 2;
    assert!(script.plan.effects());
    let mut stage = script.serving();
    let first_timer = |stage: &Stage| {
        stage.process(0).core.state().effects().timers.first().map(|timer| timer.due)
    };
    stage.until_so(|stage| first_timer(stage).is_some())?;
    stage.isolate(0);
    stage.until_so(|stage| stage.serves(1) || stage.serves(2))?;
    stage.run(100)?;
    stage.change(0, REMOVE)?;
    stage.world.clients.iter_mut().for_each(|client| client.budget = 0);
    stage.run(1000)?;
    let now = stage.process(0).clock_guard.time(stage.world.now);
    assert!(first_timer(&stage).is_some_and(|due| due < now));
    assert!(matches!(stage.seen(0).doing, Doing::Leads { .. }));
    assert!(stage.world.all_agree());
    Ok(())
}

#[test]
fn wiped_only_voter_needs_an_operator_and_bootstraps_nothing() -> Result<(), Violation> {
    let mut stage = Script::of(2).serving();
    stage.change(1, DEMOTE)?;
    stage.world.wipe(0);
    stage.world.schedule(stage.world.now.plus(MS), Event::Start(0));
    let played = stage.end()?;
    assert_eq!(played.outcome.coverage.of("needs-a-person"), 1);
    assert_eq!(played.leads().len(), 1);
    Ok(())
}

/// The core reads no message from the control thread while the mailbox for member lists is full.
#[test]
fn node_stops_in_order_while_member_lists_are_queued() -> Result<(), Violation> {
    let mut stage = Script::of(3).serving();
    stage.suspend(1, Part::Control, 400);
    for change in [PRIORITY_2, PRIORITY_1].repeat(3) {
        stage.change(0, change)?;
    }
    assert!(stage.process(1).control_link.from_lists.is_full());
    stage.world.stop(1);
    stage.until_so(|stage| stage.world.coverage.of("stopped in order") == 1)
}

#[test]
fn run_does_not_wait_for_the_repair_of_the_last_member() -> Result<(), Violation> {
    let mut stage = long_log(2).serving();
    stage.change(1, REMOVE)?;
    corrupt_first_segment(&mut stage, 0)?;
    assert_eq!(stage.end()?.outcome.coverage.of("file-repaired"), 0);
    Ok(())
}
