//! Checks the histories against the simulated operator's knowledge of which one is the real one. It
//! does not use their generations, records or activity, which is what the nodes go by.
//!
//! # Invariants
//!
//! * `one_history`: once the sides have met, no node takes commands or answers local reads in any
//!   history but the real one. That history keeps every command that it has acknowledged.
//! * `keeps_serving`: no node of the real history leaves it, unless an operator replaces it.
//! * `client_history`: a client never opens a session in an earlier history than it has used.
//! * `accepted_loss`: the comparison that an operator sees before `rejoin` understates neither side.

use core::sync::atomic::Ordering::Relaxed;
use std::collections::BTreeSet;

use super::Checked;
use crate::check::Violation;
use crate::host::machine::Machine;
use crate::workload::service::SimService;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::history::LastCommand;
use quorate_base::types::{Generation, Nanos, Position};
use quorate_control::history::meetings::Comparison;
use quorate_machine::session::State;
use quorate_replica::RoleState;

/// A core publishes its counters late, so this many reads may count after they were answered.
const UNPUBLISHED_READS_MAX: u64 = 3;

/// The generation in which a node takes commands, if it does.
pub(super) fn serves(machine: &Machine) -> Option<Generation> {
    let seen = machine.process.as_ref()?.core.observe();
    matches!(seen.doing, RoleState::Leads { open: true, quorum: true, .. })
        .then_some(seen.fence.generation)
}

/// The generation that a running node has entered.
pub(super) fn entered(machine: &Machine) -> Option<Generation> {
    Some(machine.process.as_ref()?.controller.election().promised().generation)
}

/// The generation of a running node's last entry.
pub(super) fn logged(machine: &Machine) -> Option<Generation> {
    Some(machine.process.as_ref()?.core.log().last_leadership().generation)
}

/// The commands that a state has applied, if `last` is the last of them.
fn applied_through<'a>(
    state: &'a State<SimService>,
    last: &LastCommand,
) -> Option<BTreeSet<&'a u64>> {
    (state.history().summary()?.last == *last).then(|| state.service().entries().iter().collect())
}

/// Checks what `rejoin` shows on a running node.
pub(super) fn check_shown_loss(world: &mut World, node: usize) -> Checked {
    let Some(process) = &world.machines[node].process else { return Ok(()) };
    let mut checked = 0;
    for shown in process.controller.history().comparisons() {
        checked += u64::from(check_comparison(world, node, process.core.state(), &shown)?);
    }
    world.coverage.hit("rejoin-loss-shown", checked);
    Ok(())
}

/// Checks a comparison against the ledgers. Returns false if one of its logs has grown since, or is
/// not fully applied.
pub(super) fn check_comparison(
    world: &World,
    node: usize,
    state: &State<SimService>,
    shown: &Comparison,
) -> Result<bool, Violation> {
    let Some(peer) = &world.machines[usize::from(shown.node.0)].process else { return Ok(false) };
    let Some(own) = applied_through(state, &shown.own) else { return Ok(false) };
    let Some(theirs) = applied_through(peer.core.state(), &shown.theirs) else { return Ok(false) };
    // The operator need not confirm the discard of a longer log that has no commands of its own.
    let only_own = if shown.has_own_commands() { shown.only_own } else { 0 };
    for (count, side, other) in [(only_own, &own, &theirs), (shown.only_theirs, &theirs, &own)] {
        let unique = side.difference(other).count() as u64;
        if unique > count {
            let text = format!("node {node} shows {shown:?}, but {unique} commands differ");
            return Err(Violation::new("accepted_loss", text));
        }
    }
    Ok(true)
}

pub(super) struct Watch {
    /// The histories that have been the real one, in order.
    chosen: Vec<Generation>,
    /// Bit mask of the nodes that must stay in the real history.
    guarded: u32,
    /// The real history when the sides met, as an index into `chosen`, and that time.
    met: Option<(usize, Nanos)>,
    /// By client: the latest history that it has used.
    used: Vec<Option<usize>>,
    /// By node, while its log ends in a losing history: its process instance and the end of that
    /// log, and the count of answered local reads that it may reach.
    allowed_reads: Vec<Option<((u64, Position), u64)>>,
    /// By history: the commands that a leader has applied, and so may have acknowledged.
    applied: Vec<Vec<u64>>,
}

impl Watch {
    pub(super) fn new(plan: &Plan) -> Self {
        let (used, allowed_reads) = (vec![None; plan.clients], vec![None; plan.nodes]);
        Self { chosen: Vec::new(), guarded: 0, met: None, used, allowed_reads, applied: Vec::new() }
    }

    pub(super) fn choose(&mut self, generation: Generation) {
        self.chosen.push(generation);
        self.applied.push(Vec::new());
        self.guarded = 0;
    }

    /// From now on, these nodes must stay in the real history once they are in it.
    pub(super) fn guard(&mut self, world: &World, nodes: &[usize]) {
        let is_in = |node: &&usize| logged(&world.machines[**node]) == Some(self.winner());
        self.guarded = nodes.iter().filter(is_in).fold(0, |mask, node| mask | 1 << node);
    }

    pub(super) fn winner(&self) -> Generation {
        *self.chosen.last().expect("the cluster has bootstrapped")
    }

    pub(super) fn have_met(&mut self, now: Nanos) {
        self.met = Some((self.chosen.len() - 1, now));
    }

    pub(super) fn forget_client(&mut self, client: usize) {
        self.used[client] = None;
    }

    fn rank(&self, generation: Generation) -> Option<usize> {
        self.chosen.iter().position(|chosen| *chosen == generation)
    }

    pub(super) fn look(&mut self, world: &World) -> Checked {
        for (number, client) in world.clients.iter().enumerate() {
            let Some(generation) = client.generation() else { continue };
            let rank = self.rank(generation);
            // A client cannot tell a forced generation from one that was never the real one.
            if rank < self.used[number] && (rank.is_some() || !generation.is_forced()) {
                let text = format!("client {number} goes back to {generation}: {:?}", self.chosen);
                return Err(Violation::new("client_history", text));
            }
            self.used[number] = self.used[number].max(rank);
        }
        world.machines.iter().try_for_each(|machine| self.look_at(machine))
    }

    fn look_at(&mut self, machine: &Machine) -> Checked {
        let (node, Some(process)) = (machine.node, &machine.process) else { return Ok(()) };
        let allowed = self.allowed_reads[node].take();
        if let Some(other) =
            entered(machine).filter(|it| self.guarded >> node & 1 == 1 && *it != self.winner())
        {
            let text = format!("node {node} has left {} for {other}", self.winner());
            return Err(Violation::new("keeps_serving", text));
        }
        if let Some(rank) = serves(machine).and_then(|generation| self.rank(generation)) {
            let entries = process.core.state().service().entries();
            let known = &mut self.applied[rank];
            known.extend_from_slice(entries.get(known.len()..).unwrap_or_default());
        }
        let Some((winner, since)) = self.met else { return Ok(()) };
        let has_lost = |it: &Generation| it.counter > 0 && self.rank(*it) < Some(winner);
        let (serving, lost) = (serves(machine).filter(has_lost), logged(machine).filter(has_lost));
        let fail = |what, generation| {
            let text = format!("node {node} {what} in {generation}, which lost at {since}");
            Err(Violation::new("one_history", text))
        };
        if let Some(generation) = serving {
            return fail("takes commands", generation);
        }
        let Some(generation) = lost else { return Ok(()) };
        let answered = process.shared.words().local_answers.load(Relaxed);
        // A log that grows is being fetched from the winner, which shares the earlier generations.
        let log = (machine.life, process.core.log().tail().position);
        let allowed = allowed.filter(|(known, _)| *known == log);
        let allowed = allowed.unwrap_or((log, answered + UNPUBLISHED_READS_MAX));
        self.allowed_reads[node] = Some(allowed);
        if answered > allowed.1 {
            return fail("answers reads", generation);
        }
        Ok(())
    }

    /// Checks that all members have every command of the real history, once.
    pub(super) fn finish(&self, world: &World) -> Checked {
        let acknowledged = self.applied.last().expect("the cluster has bootstrapped");
        for machine in world.machines.iter().filter(|machine| world.belongs(machine.node)) {
            let process = machine.process.as_ref().expect("all agree");
            let entries = process.core.state().service().entries();
            let distinct: BTreeSet<_> = entries.iter().collect();
            if !entries.starts_with(acknowledged) || distinct.len() != entries.len() {
                let text = format!("node {} lacks commands of {}", machine.node, self.winner());
                return Err(Violation::new("one_history", text));
            }
        }
        Ok(())
    }
}
