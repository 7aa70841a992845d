//! Some nodes run in the mode in which they never lead (`DELTACONTROL_ALWAYS_SLAVE`). During the
//! faults the operator restarts one of them without it. Afterwards the tie-breaker falls silent.
//!
//! # Invariants
//!
//! * `never_leads`: a node in that mode is never the leader.
//! * `tie_breaker`: after the faults, exactly one such node votes beside an even number of main voters,
//!   and none beside an odd number.  
//! * `tie_breaker`: a silent tie-breaker loses its vote.

use crate::check::Violation;
use crate::faults::nemesis::{AGREE_NS, Phase};
use crate::faults::{Fault, Strike};
use crate::features::Feature;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::members::ListedMember;
use quorate_base::types::Nanos;

/// Stands in for the minutes that a leader waits for a tie-breaker which it cannot replace.
pub(crate) const REBOOT_NS: u64 = 13 * Nanos::SECOND;
/// The time in which a silent tie-breaker must have lost its vote.
const SILENCE_NS: u64 = REBOOT_NS + 5 * Nanos::SECOND;

#[derive(Default)]
pub(super) struct TieBreakers {
    /// When one node leaves the mode. It is drawn when the first one starts.
    leave_at: Option<Nanos>,
    silent: Option<usize>,
}

impl Plan {
    /// Whether `node` is in the mode at its first start. The first node that may lead is not.
    pub(crate) fn starts_as_always_follower(&self, node: usize) -> bool {
        let main = (0..self.nodes).find(|node| self.is_electable(*node));
        let last = self.voters().filter(|node| Some(*node) != main).last();
        let is_drawn = self.chance(&format!("always-follower-{node}"), 33);
        self.uses(Feature::TieBreakers) && Some(node) != main && (Some(node) == last || is_drawn)
    }
}

impl TieBreakers {
    pub(super) fn watch_always_follower(
        &mut self,
        world: &mut World,
        node: usize,
    ) -> Result<(), Violation> {
        if !world.machines[node].always_follower {
            return Ok(());
        }
        if world.process(node).controller.election().leads() {
            let text = format!("node {node} leads, although it is always a follower");
            return Err(Violation::new("never_leads", text));
        }

        // In half of the runs, that time is after the faults.
        let draw = || Nanos(world.operator.random.below(2 * world.plan.chaos_ns));
        let leave_at = self.leave_at.get_or_insert_with(draw);
        let is_stopping =
            world.machines[node].process.as_ref().is_some_and(|it| it.restart.is_some());
        if world.phase == Phase::Chaos && world.now >= *leave_at && !is_stopping {
            *leave_at = Nanos(u64::MAX);
            world.trace.line(world.now, || format!("node {node}: may lead from now on"));
            world.machines[node].always_follower = false;
            world.stop(node);
        }
        Ok(())
    }

    pub(super) fn silence_tie_breaker(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        let voters = world.voters();
        let Some(node) = self.silent else {
            let is_replaced = world.leader().is_some();
            let has_vote =
                |node: &usize| world.machines[*node].always_follower && voters.has(*node);
            let found = (0..world.plan.nodes).find(has_vote).filter(|_| is_replaced);
            let Some(node) = found else { return Ok(true) };
            self.silent = Some(node);
            world.isolate(node);
            return Ok(false);
        };
        if voters.has(node) {
            let what = format!("node {node} is silent, and still votes");
            return world.keep_waiting(waited_ns > SILENCE_NS, "tie_breaker", &what);
        }
        world.coverage.hit("tie-breaker-demoted", 1);
        world.paths.heal();
        Ok(true)
    }
}

fn is_always_follower(world: &World, member: &ListedMember) -> bool {
    world.machines[usize::from(member.node().0)].always_follower
}

/// Whether the votes in the leader's list are as the manual says.
fn has_right_votes(world: &World, leader: usize) -> bool {
    let process = world.machines[leader].process.as_ref().expect("it leads");
    let list = process.controller.members().list();
    let voters = || list.members().filter(|it| it.is_voter());
    let followers = voters().filter(|it| is_always_follower(world, it)).count();
    let mains = voters().count() - followers;
    // An observer that an operator has demoted is no spare.
    let spares = || list.members().filter(|it| it.solo & ListedMember::SPARE != 0);
    let has_follower = followers > 0 || spares().next().is_some();
    followers == usize::from(mains.is_multiple_of(2) && has_follower)
        && spares().all(|it| is_always_follower(world, it))
}

pub(super) fn await_tie_breaker(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    let is_right = || world.steady_leader().is_some_and(|leader| has_right_votes(world, leader));
    if !world.plan.uses(Feature::TieBreakers) || is_right() {
        return Ok(true);
    }
    world.keep_waiting(waited_ns > AGREE_NS, "tie_breaker", "the wrong nodes vote")
}

impl World {
    pub(super) fn isolate(&mut self, node: usize) {
        self.trace.line(self.now, || format!("node {node}: is cut off"));
        let fault = Fault::Isolate;
        self.cut(&Strike { fault, aimed: false, node, other: node, sides: 0, lasts_ns: 0 }, true);
    }
}
