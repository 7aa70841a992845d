//! A machine that returns with a disk from another bootstrap of the cluster. It keeps
//! that hard state and is refused here, until the operator gives it an empty disk.

use crate::faults::Strike;
use crate::host::machine::{GROUP, Machine};
use crate::world::{Event, World};
use quorate_base::types::{Generation, Leadership, Nanos, NodeId};
use quorate_journal::state::node_state::{NodeState, NodeStateStore};

/// The longest time until the node starts with that disk, ns.
const START_NS: u64 = 5 * Nanos::MILLISECOND;

impl World {
    /// Gives the fault's node a disk from another bootstrap. Its leadership differs from the current
    /// one only in the random part of the generation: the terms are equal.
    pub(crate) fn give_foreign_disk(&mut self, strike: &Strike) {
        let (node, draw) = (strike.node, strike.sides);
        let leader = self.leader();
        let process = leader.and_then(|leader| self.machines[leader].process.as_ref());
        let Some(of) = process.map(|process| process.core.observe().fence) else { return };
        let random = of.generation.random ^ (draw as u32 | 1);
        let generation = Generation { random, ..of.generation };
        self.wipe(node);
        self.machines[node].found_apart(Leadership { generation, ..of });
        self.faults.foreign_disks |= 1 << node;
        self.trace.line(self.now, || format!("node {node}: a disk of {generation:?}"));
        let at = self.now.plus(1 + draw % START_NS);
        self.schedule(at, Event::Start(node));
        self.schedule(self.now.plus(strike.lasts_ns), Event::EndFault(*strike));
    }

    /// Acts as the operator, and gives such a node an empty disk.
    pub(crate) fn end_estrangement(&mut self, node: usize) {
        if self.has_foreign_disk(node) {
            self.wipe(node);
            self.schedule(self.now.plus(1), Event::Start(node));
        }
    }

    /// Whether the node's disk is from another bootstrap.
    pub(crate) fn has_foreign_disk(&self, node: usize) -> bool {
        self.faults.foreign_disks & 1 << node != 0
    }
}

impl Machine {
    /// Writes to the empty disk the state of a node that bootstrapped `leadership` and has no log.
    fn found_apart(&self, leadership: Leadership) {
        let node = NodeId(self.node as u16);
        let store = NodeStateStore::open(&self.disk, GROUP, node).expect("the disk is empty");
        let mut state = NodeState::blank(GROUP, node);
        state.found(leadership).expect("it has promised nothing");
        store.record_start(&self.disk, &state).expect("the disk is good");
    }
}
