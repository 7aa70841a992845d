//! Which commands the operator's plans have given up. It goes by when the clients sent them and
//! which nodes ran together, not by what the nodes have stored.

use super::checks::logged;
use crate::workload::client::SimClient;
use crate::world::World;
use quorate_base::generations::may_be_forced_on;
use quorate_base::limits::NODES_MAX;
use quorate_base::types::{Generation, NodeId};

/// The beginning of a generation. That of a forced one is its plan.
struct Beginning {
    generation: Generation,
    /// By client: the last command that it had sent.
    sent: Vec<u64>,
    /// Bit mask of the generations that its node can have heard of, by their index.
    heard: u128,
    overwrites: bool,
}

impl Beginning {
    fn is_after(&self, command: u64) -> bool {
        self.sent.get((command >> 32) as usize).is_some_and(|last| command <= *last)
    }
}

#[derive(Default)]
pub(super) struct Plans {
    beginnings: Vec<Beginning>,
    /// By node, as in [`Beginning`].
    heard: [u128; NODES_MAX],
    /// By node: its last plan had the overwrite flag.
    overwrites: [bool; NODES_MAX],
}

/// The generations of a very long run share the last bit.
fn bit(index: usize) -> u128 {
    1 << index.min(127)
}

impl Plans {
    pub(super) const fn confirm(&mut self, node: usize, overwrites: bool) {
        self.overwrites[node] = overwrites;
    }

    pub(super) const fn copy_log(&mut self, from: usize, to: usize) {
        self.heard[to] |= self.heard[from];
    }

    pub(super) fn look(&mut self, world: &World) {
        let running = || world.machines.iter().filter_map(|it| Some((it.node, logged(it)?)));
        let mut heard = running().fold(0, |all, (node, _)| all | self.heard[node]);
        for (node, generation) in running() {
            heard |= bit(self.index_of(generation).unwrap_or_else(|| {
                let sent = world.clients.iter().map(SimClient::last_command).collect();
                let forced_on = |node: &usize| may_be_forced_on(NodeId(*node as u16), generation);
                let overwrites = self.overwrites[(0..NODES_MAX).find(forced_on).unwrap_or(node)];
                self.beginnings.push(Beginning { generation, sent, heard, overwrites });
                self.beginnings.len() - 1
            }));
        }
        running().for_each(|(node, _)| self.heard[node] = heard);
    }

    /// The generations whose plans may drop a command that `holder` has.
    pub(super) fn covering(
        &self,
        holder: Generation,
        command: u64,
    ) -> impl Iterator<Item = Generation> {
        let index = self.index_of(holder).expect("it has run");
        let is_inherited = self.beginnings[index].is_after(command);
        let covers = move |(place, plan): &(usize, &Beginning)| {
            let is_named = is_inherited || plan.heard & bit(index) != 0;
            let is_overwritten = plan.overwrites && (is_inherited || index < *place);
            plan.generation.is_forced() && (is_overwritten || (is_named && plan.is_after(command)))
        };
        self.beginnings.iter().enumerate().filter(covers).map(|(_, plan)| plan.generation)
    }

    fn index_of(&self, generation: Generation) -> Option<usize> {
        self.beginnings.iter().position(|it| it.generation == generation)
    }
}
