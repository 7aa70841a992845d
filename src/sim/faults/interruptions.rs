//! Crashes a node at a chosen disk operation of a forced recovery or a discard. The node then
//! starts again, and the operator repeats the command if that start has undone it.
//!
//! The campaign that runs the operation checks the result. The coverage shows which step was hit.

use crate::check::Violation;
use crate::host::machine::{Alone, GROUP};
use crate::world::World;
use quorate_base::frame::Predecessor;
use quorate_base::prng::Prng;
use quorate_base::types::{NodeId, Position};
use quorate_journal::Disk;
use quorate_journal::state::node_state::{NodeState, NodeStateStore};

/// The steps after which a node can crash.
#[cfg(test)]
pub(crate) const INTERRUPTED_STATES: [&str; 9] = [
    "opening-not-begun",
    "opening-undone-at-start",
    "opening-finished-at-start",
    "opening-entered",
    "discard-not-begun",
    "discard-saved",
    "discard-recorded",
    "whole-discard-not-begun",
    "whole-discard-recorded",
];

/// Most operations write, sync or rename less often than this.
const CHANGES_MAX: u64 = 96;

/// Where operations are interrupted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Interrupt {
    Never,
    /// Every second operation, at a random step.
    AtRandom,
    /// After this many changes of the disk.
    #[cfg(test)]
    After(u64),
}

pub(crate) struct Interruptions {
    when: Interrupt,
    random: Prng,
    /// Bit mask of the nodes that have been interrupted. Their next attempt succeeds.
    struck: u32,
}

impl Interruptions {
    pub(crate) fn new(seed: u64) -> Self {
        Self { when: Interrupt::Never, random: Prng::new(seed ^ 0x5354_4550), struck: 0 }
    }

    pub(crate) const fn set(&mut self, when: Interrupt) {
        self.when = when;
    }

    /// The number of disk changes after which `node` crashes, if it does.
    fn draw(&mut self, node: usize) -> Option<u64> {
        let changes = match self.when {
            _ if self.struck >> node & 1 == 1 => return None,
            Interrupt::AtRandom if self.random.below(2) == 0 => self.random.below(CHANGES_MAX),
            Interrupt::Never | Interrupt::AtRandom => return None,
            #[cfg(test)]
            Interrupt::After(changes) => changes,
        };
        self.struck |= 1 << node;
        Some(changes)
    }

    /// Precedes a start that would force a generation, and may replace it by an interrupted one.
    pub(crate) fn interrupt_opening(
        &mut self,
        world: &mut World,
        node: usize,
    ) -> Result<(), Violation> {
        if let Some(Alone::Survivor | Alone::Confirmed { .. }) = world.machines[node].alone
            && let Some(changes) = self.draw(node)
            && !self.crash_while_opening(world, node, changes)?
        {
            world.machines[node].alone = Some(Alone::Survivor);
        }
        Ok(())
    }

    /// Crashes the node after `changes`, lets it start once, and leaves it down. Returns whether it
    /// has opened its generation.
    fn crash_while_opening(
        &mut self,
        world: &mut World,
        node: usize,
        changes: u64,
    ) -> Result<bool, Violation> {
        let before = world.stored_state(node)?.leadership.generation;
        let local = world.machines[node].clock.local(world.now);
        let machine = &mut world.machines[node];
        machine.disk.stop_after(changes);
        let result = machine.start(&world.plan, local, changes);
        let is_interrupted = machine.disk.has_stopped();
        machine.crash_process();
        if !is_interrupted {
            result.map_err(|error| failed(node, &error))?;
        }
        let left = world.stored_state(node)?;
        let is_entered = left.leadership.generation != before;
        // Before that, a power loss would take entries that the campaign counts on.
        if left.is_opening() || is_entered {
            self.maybe_lose_power(world, node);
        }
        let machine = &mut world.machines[node];
        let started = machine.start(&world.plan, local, changes);
        let is_open = started.map_err(|error| failed(node, &error))?.fence.generation != before;
        machine.crash_process();
        let step = match (left.is_opening(), is_open) {
            (false, false) => "opening-not-begun",
            (true, false) => "opening-undone-at-start",
            (true, true) => "opening-finished-at-start",
            (false, true) => "opening-entered",
        };
        if is_interrupted {
            count_step(world, node, step, changes);
        }
        Ok(is_open)
    }

    /// Discards the log of a stopped node after `at`, or all of it. This may be interrupted, and
    /// the node then finds its divergence again.
    pub(crate) fn discard_log(
        &mut self,
        world: &mut World,
        node: usize,
        at: Option<Predecessor>,
    ) -> Result<(), Violation> {
        let Some(changes) = self.draw(node) else {
            let discarded = world.machines[node].give_up(&world.plan, at);
            return discarded.map_err(|error| failed(node, &error));
        };
        let (epoch, saved) = (world.stored_state(node)?.cut_epoch(), saved_files(world, node));
        let machine = &mut world.machines[node];
        machine.disk.stop_after(changes);
        let result = machine.give_up(&world.plan, at);
        if !machine.disk.has_stopped() {
            machine.disk.stop_after(u64::MAX);
            return result.map_err(|error| failed(node, &error));
        }
        machine.crash_process();
        let recorded = world.stored_state(node)?.truncation.filter(|it| it.epoch > epoch);
        let step = match recorded {
            Some(truncation) if truncation.at.position == Position(0) => "whole-discard-recorded",
            Some(_) => "discard-recorded",
            None if at.is_none() => "whole-discard-not-begun",
            None if saved_files(world, node) > saved => "discard-saved",
            None => "discard-not-begun",
        };
        count_step(world, node, step, changes);
        self.maybe_lose_power(world, node);
        Ok(())
    }

    fn maybe_lose_power(&mut self, world: &mut World, node: usize) {
        if self.random.below(2) == 0 {
            let seed = self.random.next_u64();
            world.power_off(node, seed);
        }
    }
}

fn count_step(world: &mut World, node: usize, step: &'static str, changes: u64) {
    world.trace.line(world.now, || format!("node {node}: crashes at change {changes}: {step}"));
    world.coverage.hit(step, 1);
}

fn saved_files(world: &World, node: usize) -> usize {
    let names = world.machines[node].disk.list().unwrap_or_default();
    names.iter().filter(|name| name.starts_with("quarantine/")).count()
}

impl World {
    pub(crate) fn stored_state(&self, node: usize) -> Result<NodeState, Violation> {
        let id = NodeId(node as u16);
        let store = NodeStateStore::open(&self.machines[node].disk, GROUP, id);
        let state = store.map_err(|error| failed(node, &error))?.state();
        Ok(state.unwrap_or_else(|| NodeState::blank(GROUP, id)))
    }
}

fn failed(node: usize, error: &dyn core::fmt::Display) -> Violation {
    Violation::recovery(format!("node {node}: {error}"))
}
