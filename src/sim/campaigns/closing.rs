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
}

impl World {
    /// Begins the phase, after the cluster has converged.
    pub(crate) fn begin_closing(&mut self) -> Result<(), Violation> {
        self.paths.heal();
        let voters = self.voters();
        let is_one_down = voters.count() == 1 && self.plan.chance("stop-without-observer", 70);
        let left_out = (0..self.plan.nodes).find(|node| is_one_down && !voters.has(*node));
        self.group_end = Some(GroupEnd {
            ended: vec![None; self.plan.nodes],
            by_hand: vec![false; self.plan.nodes],
            left_out,
            struck: false,
            heals_at: None,
            all_at: None,
        });
        if let Some(node) = left_out {
            self.stop_by_hand(node);
        }
        for client in &mut self.clients {
            client.budget += COMMANDS;
        }
        (0..self.clients.len()).for_each(|client| self.wake_client(client, self.now));
        self.enter(Phase::Closing { until: self.now.plus(CLOSE_NS) })
    }

    fn group_end(&mut self) -> &mut GroupEnd {
        self.group_end.as_mut().expect("it is being stopped")
    }

    /// Checks the progress of the stop, and acts as the operator.
    pub(crate) fn see_closing(&mut self, until: Nanos) -> Result<(), Violation> {
        let now = self.now;
        if self.group_end().heals_at.take_if(|at| now >= *at).is_some() {
            self.paths.heal();
        }
        let nodes = 0..self.plan.nodes;
        let down = |node: usize| self.machines[node].process.is_none();
        if nodes.clone().all(down) && nodes.clone().all(|node| self.group_end().has_ended(node)) {
            return self.all_have_ended();
        }
        if let Some(leader) = self.leader()
            && !self.process(leader).controller.is_stopping_cluster()
        {
            // The stop was not requested yet, or was abandoned. The operator restarts any stopped node.
            let left_out = self.group_end().left_out;
            for node in nodes.filter(|node| Some(*node) != left_out) {
                self.group_end().by_hand[node] = false;
                if self.group_end().ended[node].take().is_some() {
                    self.schedule(now.plus(1), Event::Start(node));
                }
            }
            self.ask_to_end(leader);
        } else if now >= until && self.group_end().struck {
            // A node that restarted while the others stopped is waiting for them. The operator stops it.
            for node in nodes.filter(|&node| !self.group_end().has_ended(node)).collect::<Vec<_>>()
            {
                self.stop_by_hand(node);
            }
        }
        self.look_again(until.plus(Nanos::SECOND), Phase::Closing { until })
    }

    fn stop_by_hand(&mut self, node: usize) {
        let Some(process) = &self.machines[node].process else { return };
        let tail = process.core.observe().tail;
        self.group_end().ended[node] = Some((tail.position, tail.sequence));
        self.group_end().by_hand[node] = true;
        self.stop(node);
    }

    /// Requests the stop if the leader hears all nodes that run, and may inject one fault.
    fn ask_to_end(&mut self, leader: usize) {
        let nodes = self.plan.nodes;
        let local = self.machines[leader].clock.local(self.now);
        let down = self.group_end().left_out.map(|node| NodeId(node as u16));
        let controller = &mut self.process(leader).controller;
        if controller.left_out_of_stop(local) != down.as_slice()
            || controller.stop_cluster(local, Who::default()).is_err()
        {
            return;
        }
        self.trace.line(self.now, || format!("node {leader}: is to end the group"));
        self.wake_soon(leader, Part::Control);
        let node = self.nemesis.random.below(nodes as u64) as usize;
        let soon = self.now.plus(self.nemesis.random.below(5 * Nanos::MILLISECOND));
        match self.nemesis.random.below(8) {
            _ if self.group_end().struck => {}
            0 | 1 => {
                self.group_end().struck = true;
                let (life, down_ns) = (self.machines[node].life, 100 * Nanos::MILLISECOND);
                self.schedule(soon, Event::Die { node, life, down_ns });
            }
            2 => {
                // Either shorter or longer than the leader waits for a missing node.
                let out_ns = [Nanos::SECOND / 2, 12 * Nanos::SECOND][node % 2];
                (self.group_end().struck, self.group_end().heals_at) =
                    (true, Some(self.now.plus(out_ns)));
                let (fault, aimed, other) = (Fault::Isolate, false, node);
                self.cut(&Strike { fault, aimed, node, other, sides: 0, lasts_ns: 0 }, true);
            }
            _ => {}
        }
        // A previously isolated node in a newer term is unreachable too, and the leader cannot know.
        let leadership = self.process(leader).core.observe().fence;
        let mut all = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let left = all.any(|process| process.core.observe().fence > leadership);
        self.group_end().struck |= left;
    }

    /// Stops a node whose controller has found that the cluster ends at `end`.
    pub(crate) fn stop_with_cluster(&mut self, node: usize, end: (Position, Sequence)) {
        self.trace.line(self.now, || format!("node {node}: ends with its group"));
        self.group_end().ended[node] = Some(end);
        self.stop(node);
    }

    /// Checks that all nodes stopped at one position, then cuts the power and restarts them.
    fn all_have_ended(&mut self) -> Result<(), Violation> {
        let nodes = self.plan.nodes;
        let end = self.group_end();
        let ended: Vec<_> = end.ended.iter().flatten().copied().collect();
        let last = ended.iter().copied().max();
        let by_themselves = ended.iter().zip(&end.by_hand).filter(|(_, by_hand)| !**by_hand);
        if by_themselves.map(|(end, _)| Some(*end)).any(|end| end != last) {
            let text = format!("the group was stopped, and its nodes end at {ended:?}");
            return Err(Violation::new("one_end", text));
        }
        end.all_at = Some(ended.iter().map(|(position, _)| *position).collect());
        end.ended = vec![None; nodes];
        self.coverage.hit("group-stopped", 1);
        for node in 0..self.plan.nodes {
            let seed = self.nemesis.random.next_u64();
            self.power_off(node, seed);
        }
        self.change_who_votes();
        self.enter(Phase::Calm)
    }

    /// Changes one node from observer to voter, or the reverse, in every node's configuration. A member
    /// list in the log takes precedence over it.
    fn change_who_votes(&mut self) {
        let several = self.plan.voters().count() > 2;
        let observer = self.plan.observers.iter().position(|observes| *observes);
        // With sites, the configured roles say which site a node is at.
        // The first site comes with a logged member list, which a new configuration does not change.
        let has_sites = self.plan.sites || self.plan.uses(Feature::FirstSite);
        if self.plan.solo || has_sites || observer.is_none() {
            return;
        }
        let node = if several {
            let last = self.plan.voters().filter(|node| self.plan.is_electable(*node)).last();
            last.expect("somebody leads")
        } else {
            observer.expect("just seen")
        };
        let votes = core::mem::replace(&mut self.plan.observers[node], false);
        if !votes {
            self.plan.observers[node] = true;
            if !(0..self.plan.nodes).any(|node| self.plan.is_electable(node)) {
                self.plan.observers[node] = false;
                return;
            }
        }
        let what = if votes { "set-to-vote" } else { "set-to-observe" };
        self.coverage.hit(what, 1);
        self.trace.line(self.now, || format!("node {node}: {what}"));
        self.checks.configured(&self.plan);
    }
}
