//! Clients that can reach only one node. Whatever its role, that node must serve them
//! or forward their traffic.

use super::nemesis::Phase;
use crate::faults::{Fault, Strike};
use crate::workload::client::SimClient;
use crate::workload::load::BATCH_COMMANDS_MAX;
use crate::world::{Event, World};
use quorate_base::prng::Prng;
use quorate_base::types::Nanos;

/// Mean time between two such restrictions, ns.
const GAP_NS: u64 = Nanos::SECOND;
/// The longest duration of a restriction, ns.
const LASTS_NS: u64 = 2 * Nanos::SECOND;
/// Replies that a restricted client must get in the convergence phase.
const REPLIES_MIN: u64 = 3;

pub(crate) struct Restrictions {
    random: Prng,
    last: Option<LastRestriction>,
}

/// The restriction of the convergence phase.
#[derive(Clone, Copy)]
struct LastRestriction {
    client: usize,
    reachable: usize,
    /// The reply count that the client must reach.
    enough: u64,
}

impl Restrictions {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Prng::new(seed ^ 0x4F50_454E), last: None }
    }

    pub(crate) fn draw_restriction(&mut self, world: &mut World) {
        if !world.plan.has(Fault::OneDoor) {
            return;
        }
        let random = &mut self.random;
        let at = world.now.plus(random.below(2 * GAP_NS) + 1);
        let strike = Strike {
            fault: Fault::OneDoor,
            aimed: false,
            node: 0,
            other: random.below(world.plan.nodes as u64) as usize,
            sides: random.below(world.plan.clients as u64),
            lasts_ns: random.below(LASTS_NS) + 1,
        };
        if at.0 < world.plan.chaos_ns {
            world.schedule(at, Event::RestrictClient(strike));
        }
    }

    /// Restricts one client to one node for the convergence phase.
    pub(crate) fn restrict_one_client(&mut self, world: &mut World) {
        if !world.plan.has(Fault::OneDoor) || world.plan.far.0 > 0 {
            return;
        }
        let client = self.random.below(world.plan.clients as u64) as usize;
        let reachable = self.random.below(world.plan.nodes as u64) as usize;
        if !world.belongs(reachable) {
            return; // a removed node knows no leader
        }
        world.trace.line(world.now, || format!("client {client} reaches node {reachable} alone"));
        world.restrict_client(client, reachable, true);
        let restricted = &mut world.clients[client];
        restricted.budget += 2 * REPLIES_MIN * BATCH_COMMANDS_MAX;
        let enough = restricted.answered + REPLIES_MIN;
        self.last = Some(LastRestriction { client, reachable, enough });
    }

    /// Frees the restricted client if its node turns out to be removed. Only a leader shows that, and
    /// there may have been none when the node was chosen.
    pub(crate) fn free_client_of_removed_node(&mut self, world: &mut World) {
        let last = self.last.filter(|it| !world.belongs(it.reachable));
        if let Some(LastRestriction { client, reachable, .. }) = last {
            world.restrict_client(client, reachable, false);
            self.last = None;
        }
    }

    /// Whether the restricted client, if there is one, has had enough replies.
    pub(crate) fn restricted_client_is_served(&self, world: &World) -> bool {
        assert!(matches!(world.phase, Phase::Whole { .. }), "there is none before");
        self.last.is_none_or(|it| world.clients[it.client].answered >= it.enough)
    }
}

impl World {
    /// Lets a client reach no node but `reachable`, or lifts the restriction if `cut` is false.
    pub(crate) fn restrict_client(&mut self, client: usize, reachable: usize, cut: bool) {
        for node in (0..self.plan.nodes).filter(|&node| node != reachable) {
            self.paths.cut_client(client, node, cut);
        }
    }
}

impl SimClient {
    /// How many forwarded channels the current client instance has used.
    pub(crate) fn forwarded(&self) -> u64 {
        self.library.counters().forwarded
    }
}

#[cfg(test)]
#[cfg(feature = "slow-tests")]
mod tests {
    use super::*;
    use crate::run;

    /// Runs a quiet cluster whose only fault restricts clients to one node.
    fn with_restricted_clients(forward: bool) -> crate::Outcome {
        let mut plan = crate::Plan::fixed(0, 3);
        plan.only(&[Fault::OneDoor]);
        plan.forward = forward;
        (plan.clients, plan.readers, plan.fault_gap_ns) = (2, 0, 1_000 * Nanos::SECOND);
        (plan.think_ns, plan.chaos_ns) = (3 * Nanos::MILLISECOND, 20 * Nanos::SECOND);
        run(&plan, false)
    }

    #[test]
    fn clients_that_reach_one_node_alone_are_served_through_it() {
        let outcome = with_restricted_clients(true);
        assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
        assert!(outcome.coverage.of("forwarded") > 0 && outcome.coverage.of("one-door") > 5);
        // Without forwarding, the same run must fail the liveness check.
        let violation = with_restricted_clients(false).violation.expect("a client waits for ever");
        assert_eq!(violation.1.checker, "liveness", "{violation:?}");
    }
}
