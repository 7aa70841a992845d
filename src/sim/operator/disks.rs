//! The leader's disk stalls or runs low on space: several times during the faults, and once after them.
//!
//! # Invariants
//!
//! * `bad_disk`: a leader whose disk is low on space, or whose commits wait for a stalled disk, gives
//!   way if a healthy voter may lead.

use core::sync::atomic::Ordering::Acquire;

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::features::Feature;
use crate::host::machine::{LOW_BYTES, Machine, Part};
use crate::world::World;
use quorate_base::link::DurabilityLevel;
use quorate_base::types::Nanos;

/// The mean number of bad disks during the faults.
const FAULTS: u64 = 3;
const FAULT_NS_MAX: u64 = 2 * Nanos::SECOND;
/// The time in which the leader must have noticed its disk and given way.
const GIVE_WAY_NS: u64 = 5 * Nanos::SECOND;

#[derive(Default)]
pub(super) struct BadDisks {
    strike_at: Nanos,
    /// The node that is low on space during the faults, and until when.
    low: Option<(usize, Nanos)>,
    trial: Option<Trial>,
}

/// The bad disk after the faults.
#[derive(Clone, Copy)]
struct Trial {
    leader: usize,
    stalls: bool,
}

impl Machine {
    /// Leaves a full disk as it is.
    fn set_low_on_space(&self, is_low: bool) {
        if !self.disk.is_full() {
            self.disk.set_space(is_low.then_some(LOW_BYTES / 2));
        }
    }
}

impl BadDisks {
    pub(super) fn spoil_disk(&mut self, world: &mut World, node: usize) {
        if !world.plan.uses(Feature::BadDisks) || world.phase != Phase::Chaos {
            return;
        }
        if let Some((low, _)) = self.low.take_if(|(_, until)| world.now >= *until) {
            world.machines[low].set_low_on_space(false);
        }

        if world.now < self.strike_at || self.low.is_some() || !world.is_open_leader(node) {
            return;
        }
        let operator = &mut world.operator;
        let until = world.now.plus(operator.random.below(FAULT_NS_MAX / world.plan.pace));
        self.strike_at = operator.next_turn(until, &world.plan, FAULTS);
        world.trace.line(world.now, || format!("node {node}: a bad disk until {until}"));
        if operator.random.below(2) == 0 {
            world.machines[node].disk_stalls_until = until;
        } else {
            self.low = Some((node, until));
            world.machines[node].set_low_on_space(true);
        }
    }

    pub(super) fn try_bad_disk(
        &mut self,
        world: &mut World,
        waited_ns: u64,
    ) -> Result<bool, Violation> {
        let Some(Trial { leader, stalls }) = self.trial else {
            self.trial = begin_disk_trial(world);
            return Ok(self.trial.is_none());
        };
        let has_given_way = world.leader() != Some(leader);
        if !has_given_way && waited_ns < GIVE_WAY_NS {
            // A stall that ended far ahead would outlast the chore, because threads sleep until then.
            if stalls {
                world.machines[leader].disk_stalls_until = world.now.plus(100 * Nanos::MILLISECOND);
            }
            return Ok(false);
        }
        // A leader that has given way may have ended.
        let is_stuck = !has_given_way && (!stalls || has_unsynced_entries(world, leader));
        world.machines[leader].set_low_on_space(false);
        world.coverage.hit("bad-disk-left", has_given_way.into());
        let what = format!("node {leader} still leads, and its disk stalls: {stalls}");
        world.keep_waiting(is_stuck, "bad_disk", &what).map(|_| true)
    }
}

fn begin_disk_trial(world: &mut World) -> Option<Trial> {
    let leader = world.leader().filter(|_| world.plan.uses(Feature::BadDisks))?;
    let voters = world.voters();
    let may_lead = |node: usize| voters.may_lead(node) && !world.machines[node].always_follower;
    (0..world.plan.nodes).find(|node| *node != leader && may_lead(*node))?;
    let waits = world.process(leader).core.observe().durability.leader == DurabilityLevel::Disk;
    let stalls = waits && world.operator.random.below(2) == 0;
    world.trace.line(world.now, || format!("node {leader}: a bad disk, which stalls: {stalls}"));
    if stalls {
        world.machines[leader].disk_stalls_until = world.now.plus(100 * Nanos::MILLISECOND);
        world.allow_commands(5);
    } else {
        world.machines[leader].set_low_on_space(true);
        world.wake_soon(leader, Part::Keeper);
    }
    Some(Trial { leader, stalls })
}

/// A stall shows only while a write waits.
fn has_unsynced_entries(world: &mut World, node: usize) -> bool {
    let words = world.process(node).shared.words();
    words.durable.load(Acquire) < words.verified.load(Acquire)
}
