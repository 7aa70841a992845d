//! Commands that take simulated time, so that cores rest between them and leaders send stall notices.
//!
//! A duty cycle still runs in an instant. The core then sleeps for the time of its commands, and the
//! other threads see its old applied position until it wakes.

use core::cell::Cell;
use core::sync::atomic::Ordering::Relaxed;

use super::Fault;
use super::nemesis::Phase;
use crate::host::machine::Part;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::types::Nanos;

/// One seed in this many has slow commands.
const SEEDS_EVERY: u64 = 7;

// The core's clock is a function without arguments. Both values last for one duty cycle.
thread_local! {
    static ACTIVE: Cell<Option<SlowCommands>> = const { Cell::new(None) };
    static SPENT_NS: Cell<u64> = const { Cell::new(0) };
}

/// Each command whose number is a multiple of `every` takes `ns`, on the nodes in the bit mask `nodes`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlowCommands {
    pub(crate) every: u64,
    pub(crate) ns: u64,
    pub(crate) nodes: u32,
}

/// A core that is inside a slow command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Applying {
    pub(crate) since: Nanos,
    /// The applied position after that command.
    end: u64,
}

impl SlowCommands {
    /// Their time is enough for a rest, for a stall notice or for an election.
    pub(crate) fn of(plan: &Plan) -> Option<Self> {
        let is_ordinary = plan.is_plain() && plan.allows(&[]) && !plan.streams && !plan.sites;
        let is_chosen = plan.seed % SEEDS_EVERY == 3 && plan.has(Fault::Pause);
        let percent = [15, 60, 120][(plan.seed / SEEDS_EVERY % 3) as usize];
        let ns = plan.leader_timeout_ns / 100 * percent;
        (is_ordinary && is_chosen).then_some(Self { every: 53, ns, nodes: u32::MAX })
    }
}

/// Takes the time of the command with this number.
pub(crate) fn spend(number: u64) {
    if let Some(slow) = ACTIVE.get().filter(|slow| number.is_multiple_of(slow.every)) {
        SPENT_NS.set(SPENT_NS.get() + slow.ns);
    }
}

impl World {
    /// Prepares a duty cycle of the core. Returns its applied position.
    pub(crate) fn begin_timed_cycle(&mut self, node: usize) -> u64 {
        let slow = self.faults.slow_commands;
        let slow = slow.filter(|it| self.phase == Phase::Chaos && it.nodes >> node & 1 == 1);
        ACTIVE.set(slow);
        SPENT_NS.set(0);
        let process = self.process(node);
        if slow.is_some() {
            process.core.time_batches(|| Nanos(SPENT_NS.get()), true);
        }
        let applied = &process.shared.words().applied;
        if let Some(applying) = process.applying.take() {
            applied.store(applying.end, Relaxed);
        }
        applied.load(Relaxed)
    }

    /// Holds the core for the time that its cycle has spent. `before` is the applied position at its start.
    pub(crate) fn end_timed_cycle(&mut self, node: usize, before: u64) {
        if SPENT_NS.get() == 0 {
            return;
        }
        self.coverage.hit("slow-command", 1);
        let since = self.now;
        self.machines[node].paused_until[Part::Core as usize] = since.plus(SPENT_NS.get());
        let process = self.process(node);
        let end = process.shared.words().applied.swap(before, Relaxed);
        process.applying = Some(Applying { since, end });
    }
}

/// The core's cycle is over. What the checkers and the other threads apply takes no time.
pub(crate) fn stop_clock() {
    ACTIVE.set(None);
}
