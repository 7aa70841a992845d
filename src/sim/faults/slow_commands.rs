//! Commands and queries that take simulated time, so that sessions take turns, cores rest and leaders
//! send stall notices.
//!
//! A duty cycle still runs in an instant. The core then sleeps for the time of its commands, and the
//! other threads see its old applied position until it wakes.

use core::cell::Cell;
use core::sync::atomic::Ordering::Relaxed;

use super::nemesis::Phase;
use crate::features::Feature;
use crate::host::machine::Part;
use crate::workload::load::{CLIENTS_MAX, STATED_COST_SHIFT};
use crate::workload::requests::Question;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::link::QueryId;
use quorate_base::types::Nanos;
use quorate_replica::clients::queries::{Asked, Ran};

// The core's clock is a function without arguments. These values last for one duty cycle.
thread_local! {
    static ACTIVE: Cell<Option<SlowCommands>> = const { Cell::new(None) };
    static COST_NS: Cell<[u64; CLIENTS_MAX]> = const { Cell::new([0; CLIENTS_MAX]) };
    static STATES_COSTS: Cell<bool> = const { Cell::new(false) };
    static SLOW_QUERY: Cell<Option<QueryId>> = const { Cell::new(None) };
    static QUERY_NS: Cell<u64> = const { Cell::new(0) };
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
    /// The slow query that it runs, if it runs one.
    pub(crate) query: Option<QueryId>,
    /// The applied position after that command.
    end: u64,
}

impl SlowCommands {
    /// Their time is enough for a rest, for a stall notice or for an election.
    pub(crate) fn of(plan: &Plan) -> Option<Self> {
        let ns = plan.leader_timeout_ns / 100 * plan.pick("stall-percent", &[15, 60, 120]);
        plan.uses(Feature::StallingCommands).then_some(Self { every: 53, ns, nodes: u32::MAX })
    }
}

/// Takes the time of the command with this number.
pub(crate) fn spend(number: u64) {
    let cost_ns = COST_NS.get().get((number >> 32) as usize).copied();
    let stated_ns = STATES_COSTS.get().then(|| (number >> STATED_COST_SHIFT) * Nanos::MICROSECOND);
    SPENT_NS.set(SPENT_NS.get() + stated_ns.or(cost_ns).unwrap_or(0));
    if let Some(slow) = ACTIVE.get().filter(|slow| number.is_multiple_of(slow.every)) {
        SPENT_NS.set(SPENT_NS.get() + slow.ns);
    }
}

/// Runs a query in the time that it asks for. A real panic would need the runtime's thread.
pub(crate) fn run_query(asked: Asked<'_>, query: &mut (dyn FnMut() + Send)) -> Ran {
    let Question { cost_ns, panics, .. } = Question::decode(asked.request);
    query();
    if cost_ns > 0 {
        SPENT_NS.set(SPENT_NS.get() + cost_ns);
        SLOW_QUERY.set(Some(asked.id));
        QUERY_NS.set(QUERY_NS.get().max(cost_ns));
    }
    Ran { has_panicked: panics, ns: cost_ns }
}

impl World {
    /// Prepares a duty cycle of the core. Returns its applied position.
    pub(crate) fn begin_timed_cycle(&mut self, node: usize) -> u64 {
        let slow = self.faults.slow_commands;
        let slow = slow.filter(|it| self.phase == Phase::Chaos && it.nodes >> node & 1 == 1);
        ACTIVE.set(slow);
        SPENT_NS.set(0);
        SLOW_QUERY.set(None);
        QUERY_NS.set(0);
        let load = self.plan.load;
        COST_NS.set(load.cost_ns);
        STATES_COSTS.set(load.states_costs);
        let has_costs = load.states_costs || load.cost_ns != [0; CLIENTS_MAX];
        let process = self.process(node);
        if !process.is_timed && (slow.is_some() || has_costs) {
            process.is_timed = true;
            process.core.time_batches(|| Nanos(SPENT_NS.get()), load.times_each_entry);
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
        self.coverage.hit("slow-query", SLOW_QUERY.get().is_some().into());
        let since = self.now;
        self.machines[node].paused_until[Part::Core as usize] = since.plus(SPENT_NS.get());
        let process = self.process(node);
        let end = process.shared.words().applied.swap(before, Relaxed);
        process.applying = Some(Applying { since, query: SLOW_QUERY.get(), end });
    }
}

/// The time that the core's last cycle has spent in the service.
pub(crate) fn spent_ns() -> u64 {
    SPENT_NS.get()
}

/// The time of that cycle's slowest query.
pub(crate) fn query_ns() -> u64 {
    QUERY_NS.get()
}

/// The core's cycle is over. What the checkers and the other threads apply takes no time.
pub(crate) fn stop_clock() {
    ACTIVE.set(None);
    COST_NS.set([0; CLIENTS_MAX]);
    STATES_COSTS.set(false);
}
