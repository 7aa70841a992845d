//! Member changes that a crash interrupts, and those that leave a node outside the cluster, or the
//! cluster with one voter.

use super::nemesis::{corrupt_first_segment, long_log};
use super::stage::Stage;
use super::{Fault, MS, Script};
use crate::check::Violation;
use crate::features::Feature;
use crate::host::machine::Part;
use crate::world::Event;
use crate::world::paths::Traffic;
use quorate_base::frame::controls::{GroupControl, Who};
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::members::{ListedMember, MemberRole};
use quorate_base::frame::skip::Resolution;
use quorate_base::link::ControlToCore;
use quorate_base::types::{NodeId, Sequence};
use quorate_control::controller::Input;
use quorate_control::output::Record;
use quorate_replica::RoleState;

// Values of `sides` that select what `Fault::Members` does to a voter.
const DEMOTE: u64 = 0;
const PRIORITY_1: u64 = 1;
const PRIORITY_2: u64 = 1 | 1 << 8;
const REMOVE: u64 = 2;
/// The value of `sides` that makes an observer a voter.
const PROMOTE: u64 = 1;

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
fn node_stays_a_member_if_its_removal_is_never_committed() -> Result<(), Violation> {
    let mut stage = Script::of(5).serving();
    stage.world.plan.members_change = true;
    stage.inject(Fault::DataCut, 0, 0);
    stage.inject(Fault::Members, 3, REMOVE);
    let members =
        |stage: &Stage, node| stage.process(node).controller.members().list().members().count();
    stage.until_so(|stage| members(stage, 0) == 4)?;
    // Only node 3 still hears the leader that has logged the removal.
    for node in [1, 2, 4] {
        stage.world.paths.cut(0, node, Traffic::Control, true);
        stage.world.paths.cut(node, 0, Traffic::Control, true);
    }
    stage.run(1000)?;
    assert!((1..5).any(|node| stage.serves(node)));
    assert_eq!(members(&stage, 3), 5);
    assert!(!stage.process(3).controller.is_removed());
    stage.end().map(drop)
}

#[test]
fn removed_node_that_was_away_learns_of_its_removal() -> Result<(), Violation> {
    let mut stage = Script::of(3).serving();
    stage.isolate(2);
    stage.change(2, REMOVE)?;
    assert!(!stage.process(2).controller.is_removed());
    stage.world.paths.heal();
    stage.until_so(|stage| stage.process(2).controller.is_removed())
}

#[test]
fn removed_leader_learns_of_its_removal_although_it_has_logged_a_later_list()
-> Result<(), Violation> {
    let mut stage = Script::of(3).serving();
    stage.world.plan.members_change = true;
    stage.world.clients.iter_mut().for_each(|client| client.budget = 0);
    stage.run(100)?;
    stage.isolate(0);
    for value in 0..40 {
        let control = GroupControl::Takeover;
        stage.order(0, ControlToCore::Set { control, value: value % 2, by: Who::default() });
        stage.run(1)?;
    }
    stage.inject(Fault::Members, 1, PRIORITY_2);
    let list = |stage: &Stage, node| stage.process(node).controller.members().sequence();
    stage.until_so(|stage| list(stage, 0) > Sequence(0))?;
    stage.until_so(|stage| stage.serves(1) || stage.serves(2))?;
    stage.run(100)?;
    stage.change(0, REMOVE)?;
    assert!(list(&stage, 0) > list(&stage, 1), "{}", stage.world.describe());
    stage.world.paths.heal();
    stage.until_so(|stage| stage.process(0).controller.is_removed())
}

/// The founder ignores the others until it has been sent the skipped entries, which happens every 200 ms.
/// If it returns at once, they have not elected a new leader yet.
#[test]
fn wiped_founder_joins_a_grown_cluster_that_has_skipped_an_entry() -> Result<(), Violation> {
    for away_ms in (2..20).step_by(4).chain((500..700).step_by(40)) {
        let mut script = Script::of(3);
        script.plan.observers = vec![false, true, true];
        script.plan.allow_member_changes();
        let mut stage = script.serving();
        stage.change(1, PROMOTE)?;
        stage.change(2, PROMOTE)?;
        let founded = stage.seen(0).fence.generation;
        let entry = EntryId { sequence: Sequence(u32::MAX.into()), ..EntryId::default() };
        let resolution = Resolution { entry, skip: true };
        let record = Record::Resolution { resolution, is_new_skip: true, ends_pause: false };
        stage.world.wipe(0);
        for node in [1, 2] {
            let local = stage.world.machines[node].clock.local(stage.world.now);
            let stored = Input::Stored { record, durable: true };
            stage.world.process(node).controller.handle(local, stored);
        }
        stage.run(away_ms)?;
        assert_eq!(stage.process(1).controller.skips().count(), 1);
        stage.world.start(0)?;
        stage.run(600)?;
        assert_eq!(stage.seen(0).fence.generation, founded, "after {away_ms} ms");
    }
    Ok(())
}

/// Otherwise it would, for example, offer the keys of a rotation to a removed node.
#[test]
fn control_thread_that_runs_before_the_core_has_the_logged_members() -> Result<(), Violation> {
    let mut stage = Script::of(3).serving();
    stage.change(2, REMOVE)?;
    stage.world.crash(1);
    stage.world.start(1)?;
    stage.suspend(1, Part::Core, 100);
    stage.run(20)?;
    assert_eq!(stage.process(1).controller.members().list().members().count(), 2);
    Ok(())
}

#[test]
fn overdue_timer_of_a_removed_leader_does_not_delay_the_end_of_a_run() -> Result<(), Violation> {
    let mut script = Script::of(3);
    script.plan.features.add(Feature::Effects);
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
    assert!(matches!(stage.seen(0).doing, RoleState::Leads { .. }));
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

/// The member that is changed. It never leads before it is promoted.
const SUBJECT: usize = 3;

/// How far a member change has come.
#[derive(Clone, Copy, Debug)]
enum Step {
    Requested,
    Appended,
    Replicated,
    Committed,
}

/// Crashes each of `victims` at `step` for its time in ms, and repeats `change` until it gives `role`.
fn interrupt_change(
    (earlier, change, role): (Option<u64>, u64, MemberRole),
    step: Step,
    victims: &[(usize, u64)],
) -> Result<(), Violation> {
    let mut script = Script::of(4).priorities(&[1, 1, 1, 0]);
    (script.plan.chaos_ns, script.plan.clients, script.plan.commands) = (2500 * MS, 1, 100);
    let mut stage = script.serving();
    // Set any earlier, this would also schedule random changes.
    stage.world.plan.members_change = true;
    earlier.map_or(Ok(()), |earlier| stage.change(SUBJECT, earlier))?;
    let role_on = |stage: &Stage, node: usize| {
        let list = &stage.process(node).core.list().list;
        list.find(NodeId(SUBJECT as u16)).and_then(ListedMember::role)
    };
    stage.inject(Fault::Members, SUBJECT, change);
    stage.until_so(|stage| match step {
        Step::Requested => stage.process(0).change.is_some(),
        Step::Appended => role_on(stage, 0) == Some(role),
        Step::Replicated => role_on(stage, 1) == Some(role),
        Step::Committed => stage.process(0).change.is_none(),
    })?;
    for &(node, down_ms) in victims {
        stage.world.crash(node);
        stage.world.schedule(stage.world.now.plus(down_ms * MS), Event::Start(node));
    }
    let mut is_done = false;
    while stage.now_ms() < 2400 {
        stage.run(100)?;
        let Some(leader) = (0..4).find(|node| stage.serves(*node)) else { continue };
        let has_role = role_on(&stage, leader) == Some(role);
        assert!(has_role || !is_done, "a committed change was lost");
        is_done = has_role && stage.process(leader).change.is_none();
        if !has_role {
            stage.inject(Fault::Members, SUBJECT, change);
        }
    }
    assert!(is_done, "{role:?} at {step:?}, {victims:?}");
    stage.end().map(drop)
}

#[test]
fn member_change_survives_a_crash_at_every_step() {
    let changes = [
        (None, DEMOTE, MemberRole::Observer),
        (None, REMOVE, MemberRole::Removed),
        (Some(DEMOTE), PRIORITY_1, MemberRole::Voter),
        (Some(REMOVE), PRIORITY_1, MemberRole::Observer),
    ];
    // The leader returns before or after its successor is elected, and before or after the subject.
    let orders: [&[_]; 3] = [&[(0, 20)], &[(0, 600), (SUBJECT, 20)], &[(0, 20), (SUBJECT, 600)]];
    for change in changes {
        for step in [Step::Requested, Step::Appended, Step::Replicated, Step::Committed] {
            for victims in orders {
                let result = interrupt_change(change, step, victims);
                assert!(result.is_ok(), "{change:?} at {step:?}, {victims:?}: {result:?}");
            }
        }
    }
}
