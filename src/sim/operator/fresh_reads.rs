//! After the faults, the readers demand the newest state of one member after the other. They ask no
//! other node meanwhile, so the leader has no reads of its own to keep it busy.
//!
//! # Invariants
//!
//! * `local_wait`: every member can answer such a read within a few round trips.

use crate::check::Violation;
use crate::faults::nemesis::AGREE_NS;
use crate::features::Feature;
use crate::workload::reader::Probe;
use crate::world::World;
use crate::world::plan::Plan;
use crate::world::wire::Endpoint;

/// The round trips for which a read may wait, beside a heartbeat interval.
const ROUND_TRIPS: u64 = 4;

impl Plan {
    pub(super) fn probes_reads(&self) -> bool {
        self.uses(Feature::LocalReads) && self.askers > 0 && self.chance("probed-reads", 40)
    }

    fn fresh_read_ns(&self, node: usize) -> u64 {
        let link_ns = |peer| self.site_link_ns(Endpoint::Node(node), Endpoint::Node(peer));
        let farthest_ns = self.far.0 + (0..self.nodes).map(link_ns).max().unwrap_or(0);
        let way_ns = self.delay_ns.0 + self.delay_ns.1 + farthest_ns;
        ROUND_TRIPS * 2 * way_ns + self.heartbeat_ns
    }
}

/// A member may still be applying a backlog, so a read that fails is repeated until the deadline.
pub(super) fn read_at_each_member(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    if !world.plan.probes_reads() {
        return Ok(true);
    }
    let first = match world.readers[0].probe {
        Some(Probe { node, is_answered: false, .. }) if world.belongs(node) => {
            let what = format!("node {node} answers no read that demands the newest state");
            return world.keep_waiting(waited_ns > AGREE_NS, "local_wait", &what);
        }
        Some(probe) => probe.node + 1,
        None => 0,
    };
    let next = (first..world.plan.nodes).find(|node| world.belongs(*node));
    let probe = next.map(|node| Probe {
        node,
        wait_ns: world.plan.fresh_read_ns(node),
        is_answered: false,
    });
    for reader in 0..world.readers.len() {
        world.readers[reader].set_probe(world.now, probe);
        world.wake_reader(reader, world.now);
    }
    world.coverage.hit("local-fresh-everywhere", next.is_none().into());
    Ok(next.is_none())
}
