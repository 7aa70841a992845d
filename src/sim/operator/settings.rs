//! Changes the cluster settings during the faults: `takeover`, `start-wait`, and the durability as
//! an operator who may only raise it.
//!
//! # Invariants
//!
//! * `failback`: a leader begins a transfer by itself only for its disk, for a site switch, because it
//!   may not lead, or to a higher priority after an operator has asked for that. This holds in every run.
//! * `failback`: with `takeover = automatic`, the highest priority leads once the faults have ended.
//! * `raised_durability`: that operator never lowers a level.

use crate::check::Violation;
use crate::faults::nemesis::{PROGRESS_NS, Phase};
use crate::features::Feature;
use crate::world::World;
use quorate_base::frame::controls::{GroupControl, Who};
use quorate_base::link::{Durability, DurabilityLevel};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::event::Event;
use quorate_control::monitor::disk::DiskState;

/// The mean number of changes in a run.
const CHANGES: u64 = 6;
/// The operator who may not lower the durability.
const JUNIOR: &[u8] = b"junior";
const AUTOMATIC: u64 = 1;

#[derive(Default)]
pub(crate) struct Settings {
    change_at: Nanos,
    has_asked_for_failback: bool,
}

impl Settings {
    pub(super) fn change_settings(&mut self, world: &mut World, node: usize) {
        let is_due = world.phase == Phase::Chaos && world.now >= self.change_at;
        if !world.plan.uses(Feature::Failback) || !is_due || !world.is_open_leader(node) {
            return;
        }

        self.change_at = world.operator.next_turn(world.now, &world.plan, CHANGES);
        let is_first = !core::mem::replace(&mut self.has_asked_for_failback, true);
        let random = &mut world.operator.random;
        let controller = &mut world.machines[node].process.as_mut().expect("it leads").controller;
        let by = Who::new(b"senior");
        let levels = [DurabilityLevel::Memory, DurabilityLevel::Disk];
        // The election may have ended the leadership already, and then refuses.
        let _ = match if is_first { 0 } else { random.below(6) } {
            0..=2 => controller.set(GroupControl::Takeover, AUTOMATIC, by),
            3 if random.below(2) == 0 => controller.set(GroupControl::Takeover, 0, by),
            3 => controller.set(GroupControl::StartWait, random.below(1000), by),
            _ => {
                let [leader, follower] = [(); 2].map(|()| levels[random.below(2) as usize]);
                controller.raise_durability(Durability { leader, follower }, Who::new(JUNIOR))
            }
        };
    }

    /// Checks a transfer that the control thread of `node` has begun in this cycle. `before` is the
    /// target at the start of the cycle.
    pub(crate) fn check_own_transfer(
        &mut self,
        world: &mut World,
        node: usize,
        before: Option<NodeId>,
    ) -> Result<(), Violation> {
        let controller = &world.machines[node].process.as_ref().expect("it runs").controller;
        let Some(to) = controller.election().handing().filter(|to| Some(*to) != before) else {
            return Ok(());
        };
        let list = controller.members().list();
        let priority =
            |node| list.find(node).filter(|it| it.is_voter()).map_or(0, |it| it.priority);
        let own = priority(NodeId(node as u16));
        if own == 0 || list.sites().is_some() || controller.election().disk() != DiskState::Good {
            return Ok(());
        }
        if self.has_asked_for_failback && priority(to) > own {
            world.coverage.hit("failback", 1);
            return Ok(());
        }
        Err(Violation::new("failback", format!("node {node} hands over to {to} for no reason")))
    }
}

/// Checks a setting that `node` has applied.
pub(crate) fn see_setting(world: &mut World, node: usize, event: &Event) -> Result<(), Violation> {
    let Event::Updated { control: GroupControl::Durability, before, now } = *event else {
        return Ok(());
    };
    if now.by != Who::new(JUNIOR) {
        return Ok(());
    }
    world.coverage.hit("durability-raised", 1);
    let on_disk = |value| {
        let policy = Durability::of_value(value).expect("an operator has set it");
        [policy.leader, policy.follower].map(|level| level == DurabilityLevel::Disk)
    };
    if on_disk(before).into_iter().zip(on_disk(now.value)).any(|(was, is)| was && !is) {
        let text = format!("node {node} lowers the durability: {event:?}");
        return Err(Violation::new("raised_durability", text));
    }
    Ok(())
}

pub(super) fn await_failback(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    if !world.plan.uses(Feature::Failback)
        || world.leader().is_some_and(|it| is_preferred(world, it))
    {
        return Ok(true);
    }
    // The wait doubles with each attempt, so it is about as long as all earlier waits together.
    let is_late = waited_ns > world.operator.chore_since.0 + PROGRESS_NS;
    world.keep_waiting(is_late, "failback", "the highest priority does not lead")
}

/// Whether `leader` may stay, by the setting and the priorities in its log.
fn is_preferred(world: &World, leader: usize) -> bool {
    let process = world.machines[leader].process.as_ref().expect("it leads");
    let setting = process.core.state().control(GroupControl::Takeover);
    let list = process.controller.members().list();
    let own = list.find(NodeId(leader as u16)).map_or(0, |it| it.priority);
    let mut better = list.members().filter(|it| it.is_voter() && it.priority > own);
    setting.is_none_or(|it| it.value != AUTOMATIC)
        || better.all(|it| world.machines[usize::from(it.node().0)].always_follower)
}
