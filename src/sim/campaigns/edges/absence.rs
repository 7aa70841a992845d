//! A last phase, in which the edges stay away. Each is cut off, goes on alone if it may, and then loses
//! power, while the guards are out of the cluster's reach for a while.
//!
//! # Invariants
//!
//! * `takes_over`: once an edge has been silent for the timeout and its guards can be reached, the
//!   cluster acts within one retry, with a token that they accept.

use super::nemesis::Fault;
use super::world::EdgeWorld;
use quorate_base::frame::locations::Body;
use quorate_base::types::Nanos;
use quorate_handoff::RETRY_NS;

/// The time to commit an assignment and to start the modules, ns.
const START_NS: u64 = 2 * Nanos::SECOND;

impl EdgeWorld {
    pub(super) fn keep_edges_away(&mut self) {
        let sites = 0..self.sites.len();
        let failovers = sites.clone().filter_map(|site| self.failover_timeout_ns(site));
        let Some(timeout_ns) = failovers.max() else { return };
        for site in sites.clone() {
            self.strike(Fault::Path(site, [false; 2], false));
        }
        self.run_to(self.now.plus(timeout_ns + RETRY_NS + START_NS));
        for site in sites.clone() {
            self.strike(Fault::EdgeDies { site, power: true });
            self.strike(Fault::Reach(site, false));
        }
        let silent_at = self.now.plus(timeout_ns);
        let unreached_ns = self.random.below(timeout_ns + 2 * RETRY_NS);
        self.run_to(self.now.plus(unreached_ns));
        for site in sites.clone() {
            self.strike(Fault::Reach(site, true));
        }
        self.run_to(self.now.max(silent_at).plus(RETRY_NS + START_NS));
        sites.for_each(|site| self.check_taken_over(site));
    }

    /// `None` if only an operator may give the location to the cluster.
    fn failover_timeout_ns(&self, site: usize) -> Option<u64> {
        let Some(Body::Location(location)) = self.kept(site)?.record.body() else { return None };
        let fails_over = location.failover == 1 && location.held == 0;
        fails_over.then(|| u64::from(location.timeout.get()) * Nanos::MILLISECOND)
    }

    fn check_taken_over(&mut self, site: usize) {
        if self.failover_timeout_ns(site).is_none() {
            return;
        }
        let token = self.nodes[self.leader].modules.get(&site).and_then(|modules| modules.token);
        let seen = self.sites[site].guards.iter().filter_map(|gate| gate.guard.highest()).max();
        if token.is_none() || token < seen {
            let text = format!(
                "location {site} has no edge: the cluster has {token:?}, the guards {seen:?}"
            );
            self.broken("takes_over", text);
        }
        self.coverage.hit("absent-edge-replaced", 1);
    }
}
