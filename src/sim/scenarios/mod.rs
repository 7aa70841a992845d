//! Scripted scenarios: a fixed plan without random faults, plus given faults at given times. The usual
//! phases follow, in which every client must be answered and all nodes must converge. All checkers run.

mod catch_up;
mod checkers;
mod clocks;
mod cluster_stop;
mod disks;
mod durability_policy;
mod elections;
mod event_queue;
mod failures;
mod hints;
mod holes;
mod interruptions;
mod keys;
mod lag;
mod locations;
mod long_faults;
mod lost_segments;
mod member_changes;
mod nemesis;
mod networks;
mod output;
mod planted;
mod power;
mod power_storage;
mod quorum;
mod readmission;
mod retention;
mod rules;
mod schedules;
mod sites;
mod solo;
mod stage;
mod startup;
mod storage;
mod store;
mod terms;
mod volumes;

use super::Plan;
use crate::faults::{Fault, Strike};
use crate::world::{Outcome, run_script};
use quorate_base::mutants::Mutant;
use quorate_base::types::Nanos;

const MS: u64 = Nanos::MILLISECOND;
/// The default length of a script's fault phase.
const SCRIPT_NS: u64 = 4 * Nanos::SECOND;
/// How long the fault phase continues after the last fault has ended.
const BEHIND_NS: u64 = 800 * MS;

/// A plan, and its faults with their times in nanoseconds.
struct Script {
    plan: Plan,
    strikes: Vec<(u64, Strike)>,
}

impl Script {
    /// A cluster at default durability with three clients and no random faults.
    fn of(nodes: usize) -> Self {
        let plan = Plan { chaos_ns: SCRIPT_NS, ..Plan::fixed(1, nodes) };
        Self { plan, strikes: Vec::new() }
    }

    fn priorities(mut self, priorities: &[u8]) -> Self {
        self.plan.priorities = priorities.to_vec();
        self
    }

    /// Injects `fault` at `ms` for `for_ms`. `node` is relative to the leader at that time, which is 0.
    fn at(self, ms: u64, fault: Fault, node: usize, for_ms: u64) -> Self {
        self.way(ms, fault, (node, node), for_ms)
    }

    fn way(mut self, ms: u64, fault: Fault, (node, other): (usize, usize), for_ms: u64) -> Self {
        let lasts_ns = for_ms * MS;
        let strike = Strike { fault, aimed: true, node, other, sides: 1, lasts_ns };
        self.strikes.push((ms * MS, strike));
        self
    }

    /// Like [`Script::way`], with absolute node numbers.
    fn on(mut self, ms: u64, fault: Fault, nodes: (usize, usize), for_ms: u64) -> Self {
        self = self.way(ms, fault, nodes, for_ms);
        self.strikes.last_mut().expect("just pushed").1.aimed = false;
        self
    }

    /// Partitions the bit set `nodes`, and all clients if `clients`, from the rest.
    fn part_off(mut self, ms: u64, nodes: u64, clients: bool, for_ms: u64) -> Self {
        self = self.on(ms, Fault::Partition, (0, 0), for_ms);
        self.strikes.last_mut().expect("just pushed").1.sides =
            nodes | if clients { 0xFF << 32 } else { 0 };
        self
    }

    /// Plants a bug.
    fn without(mut self, rule: Mutant) -> Self {
        self.plan.mutant = Some(rule);
        self
    }

    /// The plan, with its fault phase shortened to end soon after the last fault.
    fn ending(&self) -> Plan {
        let mut plan = self.plan.clone();
        let over = self.strikes.iter().map(|(at, strike)| at + strike.lasts_ns + BEHIND_NS).max();
        if let Some(over) = over.filter(|_| plan.chaos_ns == SCRIPT_NS) {
            plan.chaos_ns = over.min(SCRIPT_NS);
        }
        plan
    }

    /// Runs the script without asserting anything.
    fn played(self) -> Played {
        Played { outcome: run_script(&self.ending(), &self.strikes) }
    }

    /// Runs the script, and returns the checker that reports a violation.
    fn noticed(self) -> Option<&'static str> {
        self.played().outcome.violation.map(|(_, broken)| broken.checker)
    }

    /// Partitions the bit set `side` (relative to the leader) and all clients from the rest.
    fn part(mut self, ms: u64, side: u64, for_ms: u64) -> Self {
        let (sides, lasts_ns) = (side | 0xFF << 32, for_ms * MS);
        let fault = Fault::Partition;
        self.strikes
            .push((ms * MS, Strike { fault, aimed: true, node: 0, other: 0, sides, lasts_ns }));
        self
    }

    /// Runs the script, and asserts that each kind of fault occurred and that there was no violation.
    fn play(self) -> Played {
        let outcome = run_script(&self.ending(), &self.strikes);
        let struck =
            self.strikes.iter().filter(|(_, strike)| outcome.coverage.of(strike.fault.name()) == 0);
        assert_eq!(struck.count(), 0, "every fault has struck");
        assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
        Played { outcome }
    }
}

/// The result of a script.
struct Played {
    outcome: Outcome,
}

impl Played {
    /// The trace lines that contain `what`, each with its time in ms.
    fn lines(&self, what: &str) -> Vec<(u64, &str)> {
        let line = |line: &'_ String| -> Option<u64> {
            let (seconds, micros) = line.split_whitespace().next()?.split_once('.')?;
            Some(seconds.parse::<u64>().ok()? * 1000 + micros.parse::<u64>().ok()? / 1000)
        };
        let lines = self.outcome.lines.iter().filter(|line| line.contains(what));
        lines.filter_map(|text| Some((line(text)?, text.as_str()))).collect()
    }

    /// The time (ms) and node of each new leader.
    fn leads(&self) -> Vec<(u64, usize)> {
        let node = |text: &str| text.split("node ").nth(1)?.split(':').next()?.parse().ok();
        let lines = self.lines("leads: true");
        let lines = lines.into_iter().filter(|(_, text)| text.contains("RoleChange"));
        lines.filter_map(|(at, text)| Some((at, node(text)?))).collect()
    }

    /// The number of commands that were acknowledged between these times, ms.
    fn answered(&self, from: u64, to: u64) -> usize {
        self.lines("reported: Placed").iter().filter(|(at, _)| (from..to).contains(at)).count()
    }
}
