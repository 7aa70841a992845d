//! The group stop phase (`quorate stop --cluster`), which some runs enter after they have converged.
//!
//! The stop is requested with commands in flight, and possibly with one more fault. All machines then
//! lose power. If the cluster has observers, one node's configured role changes. The cluster must then
//! recover with all its data. Beside a single voter, an observer may be down during the stop.
//!
//! # Invariants
//!
//! * `one_end`: all nodes that stop by themselves stop at the same position, and no node with state
//!   restarts with a shorter log.

use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::faults::{Fault, Strike};
use crate::features::Feature;
use crate::host::machine::{Part, Started};
use crate::world::actor::{Actor, Turn};
use crate::world::{Event, World};
use quorate_base::frame::controls::Who;
use quorate_base::types::{Nanos, NodeId, Position, Sequence};

/// Time allowed for the stop, including one fault and a repeated request, ns.
pub(crate) const CLOSE_NS: u64 = 60 * Nanos::SECOND;
/// Additional commands that each client may send in this phase.
const COMMANDS: u64 = 5;

/// The state of a group stop.
pub(crate) struct GroupEnd {
    /// By node: the position at which it stopped. It is not restarted while this is set.
    ended: Vec<Option<(Position, Sequence)>>,
    /// By node: it missed the stop, and the operator stopped it. It may lack the last entries.
    by_hand: Vec<bool>,
    /// An observer that was stopped beforehand, for which a single voter does not wait.
    left_out: Option<usize>,
    /// A fault has occurred since the stop was requested.
    struck: bool,
    /// When the current network isolation ends.
    heals_at: Option<Nanos>,
    /// Each node's final position, once all have stopped. Its log must never be shorter again.
    all_at: Option<Vec<Position>>,
}

impl GroupEnd {
    pub(crate) fn of(world: &World) -> Turn<Self> {
        world.group_end.as_ref().expect("the phase has begun").lend()
    }

    pub(crate) fn has_ended(&self, node: usize) -> bool {
        self.ended[node].is_some()
    }

    /// Counts a halted node as a fault: undetected corruption can cause the halt.
    pub(crate) fn halts_one(&mut self) {
        self.struck = true;
    }

    /// Checks a restarted node's log. Undetected corruption may have left the node stateless.
    pub(crate) fn starts(&self, node: usize, started: &Started) -> Result<(), Violation> {
        let tail = started.tail.position;
        match self.all_at.as_ref().map(|ends| ends[node]) {
            Some(end) if tail < end && !started.stateless => {
                let text =
                    format!("node {node} ends at {tail}, and was stopped with its group at {end}");
                Err(Violation::new("one_end", text))
            }
            _ => Ok(()),
        }
    }

    /// Checks the progress of the stop, and acts as the operator.
    pub(crate) fn see_closing(&mut self, world: &mut World, until: Nanos) -> Result<(), Violation> {
        let now = world.now;
        if self.heals_at.take_if(|at| now >= *at).is_some() {
            world.paths.heal();
        }
        let nodes = 0..world.plan.nodes;
        let down = |node: usize| world.machines[node].process.is_none();
        if nodes.clone().all(down) && nodes.clone().all(|node| self.has_ended(node)) {
            return self.all_have_ended(world);
        }
        if let Some(leader) = world.leader()
            && !world.process(leader).controller.is_stopping_cluster()
        {
            // The stop was not requested yet, or was abandoned. The operator restarts any stopped node.
            let left_out = self.left_out;
            for node in nodes.filter(|node| Some(*node) != left_out) {
                self.by_hand[node] = false;
                if self.ended[node].take().is_some() {
                    world.schedule(now.plus(1), Event::Start(node));
                }
            }
            self.ask_to_end(world, leader);
        } else if now >= until && self.struck {
            // A node that restarted while the others stopped is waiting for them. The operator stops it.
            for node in nodes.filter(|&node| !self.has_ended(node)).collect::<Vec<_>>() {
                self.stop_by_hand(world, node);
            }
        }
        world.look_again(until.plus(Nanos::SECOND), Phase::Closing { until })
    }

    fn stop_by_hand(&mut self, world: &mut World, node: usize) {
        let Some(process) = &world.machines[node].process else { return };
        let tail = process.core.observe().tail;
        self.ended[node] = Some((tail.position, tail.sequence));
        self.by_hand[node] = true;
        world.stop(node);
    }

    /// Requests the stop if the leader hears all nodes that run, and may inject one fault.
    fn ask_to_end(&mut self, world: &mut World, leader: usize) {
        let nodes = world.plan.nodes;
        let local = world.machines[leader].clock.local(world.now);
        let down = self.left_out.map(|node| NodeId(node as u16));
        let controller = &mut world.process(leader).controller;
        if controller.left_out_of_stop(local) != down.as_slice()
            || controller.stop_cluster(local, Who::default()).is_err()
        {
            return;
        }
        world.trace.line(world.now, || format!("node {leader}: is to end the group"));
        world.wake_soon(leader, Part::Control);
        let node = world.nemesis.random.below(nodes as u64) as usize;
        let soon = world.now.plus(world.nemesis.random.below(5 * Nanos::MILLISECOND));
        match world.nemesis.random.below(8) {
            _ if self.struck => {}
            0 | 1 => {
                self.struck = true;
                let life = world.machines[node].life;
                let down_ns = 100 * Nanos::MILLISECOND;
                world.schedule(soon, Event::Die { node, life, down_ns });
            }
            2 => {
                // Either shorter or longer than the leader waits for a missing node.
                let out_ns = [Nanos::SECOND / 2, 12 * Nanos::SECOND][node % 2];
                self.struck = true;
                self.heals_at = Some(world.now.plus(out_ns));
                let (fault, aimed, other) = (Fault::Isolate, false, node);
                world.cut(&Strike { fault, aimed, node, other, sides: 0, lasts_ns: 0 }, true);
            }
            _ => {}
        }
        // A previously isolated node in a newer term is unreachable too, and the leader cannot know.
        let leadership = world.process(leader).core.observe().fence;
        let mut all = world.machines.iter().filter_map(|machine| machine.process.as_ref());
        let left = all.any(|process| process.core.observe().fence > leadership);
        self.struck |= left;
    }

    /// Stops a node whose controller has found that the cluster ends at `end`.
    pub(crate) fn stop_with_cluster(
        &mut self,
        world: &mut World,
        node: usize,
        end: (Position, Sequence),
    ) {
        world.trace.line(world.now, || format!("node {node}: ends with its group"));
        self.ended[node] = Some(end);
        world.stop(node);
    }

    /// Checks that all nodes stopped at one position, then cuts the power and restarts them.
    fn all_have_ended(&mut self, world: &mut World) -> Result<(), Violation> {
        let nodes = world.plan.nodes;

        let ended: Vec<_> = self.ended.iter().flatten().copied().collect();
        let last = ended.iter().copied().max();
        let by_themselves = ended.iter().zip(&self.by_hand).filter(|(_, by_hand)| !**by_hand);
        if by_themselves.map(|(end, _)| Some(*end)).any(|end| end != last) {
            let text = format!("the group was stopped, and its nodes end at {ended:?}");
            return Err(Violation::new("one_end", text));
        }
        self.all_at = Some(ended.iter().map(|(position, _)| *position).collect());
        self.ended = vec![None; nodes];
        world.coverage.hit("group-stopped", 1);
        for node in 0..world.plan.nodes {
            let seed = world.nemesis.random.next_u64();
            world.power_off(node, seed);
        }
        change_who_votes(world);
        world.enter(Phase::Calm)
    }
}

/// Begins the phase, after the cluster has converged.
pub(crate) fn begin_closing(world: &mut World) -> Result<(), Violation> {
    world.paths.heal();
    let voters = world.voters();
    let is_one_down = voters.count() == 1 && world.plan.chance("stop-without-observer", 70);
    let left_out = (0..world.plan.nodes).find(|node| is_one_down && !voters.has(*node));
    world.group_end = Some(Actor::new(GroupEnd {
        ended: vec![None; world.plan.nodes],
        by_hand: vec![false; world.plan.nodes],
        left_out,
        struck: false,
        heals_at: None,
        all_at: None,
    }));
    if let Some(node) = left_out {
        GroupEnd::of(world).stop_by_hand(world, node);
    }
    for client in &mut world.clients {
        client.budget += COMMANDS;
    }
    (0..world.clients.len()).for_each(|client| world.wake_client(client, world.now));
    world.enter(Phase::Closing { until: world.now.plus(CLOSE_NS) })
}

/// Changes one node from observer to voter, or the reverse, in every node's configuration. A member
/// list in the log takes precedence over it.
fn change_who_votes(world: &mut World) {
    let several = world.plan.voters().count() > 2;
    let observer = world.plan.observers.iter().position(|observes| *observes);
    // With sites, the configured roles say which site a node is at.
    // The first site comes with a logged member list, which a new configuration does not change.
    let has_sites = world.plan.sites || world.plan.uses(Feature::FirstSite);
    if world.plan.solo || has_sites || observer.is_none() {
        return;
    }
    let node = if several {
        let last = world.plan.voters().filter(|node| world.plan.is_electable(*node)).last();
        last.expect("somebody leads")
    } else {
        observer.expect("just seen")
    };
    let votes = core::mem::replace(&mut world.plan.observers[node], false);
    if !votes {
        world.plan.observers[node] = true;
        if !(0..world.plan.nodes).any(|node| world.plan.is_electable(node)) {
            world.plan.observers[node] = false;
            return;
        }
    }
    let what = if votes { "set-to-vote" } else { "set-to-observe" };
    world.coverage.hit(what, 1);
    world.trace.line(world.now, || format!("node {node}: {what}"));
    world.checks.configured(&world.plan);
}
