//! Crash hints, true and false, and the check that a hint alone never turns a voter against its leader.

use crate::check::Violation;
use crate::host::machine::Part;
use crate::world::{Event, World};
use quorate_base::prng::Prng;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Input;
use quorate_control::election::CoreStatus;

/// Mean time between two bursts of false hints, in leader timeouts.
const GAP_TIMEOUTS: u64 = 2;
/// One true hint in this many is lost.
const LOST_ONE_IN: u64 = 8;

/// The hints of a run. They have their own random numbers, so they do not change a seed's faults.
pub(crate) struct Hints {
    random: Prng,
    nodes: Vec<Inbox>,
}

/// The hints and messages that one node received. Times are on that node's clock.
#[derive(Clone, Default)]
struct Inbox {
    /// The nodes that undelivered hints are about.
    waiting: Vec<usize>,
    /// By node: the last hint that started a probe.
    hinted_at: Vec<Option<Nanos>>,
    /// By node: the last control message.
    received_at: Vec<Nanos>,
}

impl Hints {
    pub(crate) fn new(seed: u64, nodes: usize) -> Self {
        let (hinted_at, received_at) = (vec![None; nodes], vec![Nanos(0); nodes]);
        let inbox = Inbox { waiting: Vec::new(), hinted_at, received_at };
        Self { random: Prng::new(seed ^ 0x4849_4E54), nodes: vec![inbox; nodes] }
    }

    /// Records a control message that `node` received.
    pub(crate) fn heard(&mut self, node: usize, from: NodeId, local: Nanos) {
        if let Some(at) = self.nodes[node].received_at.get_mut(usize::from(from.0)) {
            *at = local;
        }
    }

    /// Sends hints about the crash of node `about` to most of the other nodes.
    pub(crate) fn hint_at_crash(&mut self, world: &mut World, about: usize) {
        if !world.plan.crash_hints {
            return;
        }
        for node in 0..world.plan.nodes {
            let random = &mut self.random;
            let at = world.now.plus(random.below(world.plan.heartbeat_ns));
            if node != about && random.below(LOST_ONE_IN) > 0 {
                world.schedule(at, Event::Hint { node, about });
            }
        }
    }

    pub(crate) fn draw_false_hints(&mut self, world: &mut World) {
        let gap_ns = GAP_TIMEOUTS * world.plan.leader_timeout_ns;
        let at = world.now.plus(self.random.below(2 * gap_ns) + 1);
        if world.plan.crash_hints && at.0 < world.plan.chaos_ns {
            world.schedule(at, Event::FalseHints);
        }
    }

    /// Gives most followers a hint about their leader at the same moment.
    pub(crate) fn give_false_hints(&mut self, world: &mut World) {
        for node in 0..world.plan.nodes {
            let process = world.machines[node].process.as_ref();
            if let Some((leader, _)) =
                process.and_then(|process| process.controller.watched_leader())
                && self.random.below(4) > 0
            {
                let about = usize::from(leader.0);
                world.coverage.hit("false-hint", world.machines[about].process.is_some().into());
                self.hint_arrives(world, node, about);
            }
        }
    }

    pub(crate) fn hint_arrives(&mut self, world: &mut World, node: usize, about: usize) {
        if world.machines[node].process.is_some() {
            self.nodes[node].waiting.push(about);
            world.wake(node, Part::Control, world.now);
        }
    }

    /// Delivers waiting hints and ticks the controller. A follower may give up its leader early only
    /// one heartbeat interval after its own hint, and two after the leader's last message.
    pub(crate) fn tick_controller(
        &mut self,
        world: &mut World,
        node: usize,
        local: Nanos,
        core_status: CoreStatus,
    ) -> Result<(), Violation> {
        let control = &mut world.machines[node].process.as_mut().expect("it runs").controller;
        let inbox = &mut self.nodes[node];
        let backed = control.watched_leader().filter(|_| control.election().backs_leader(local));
        for about in inbox.waiting.drain(..) {
            if control.crash_hint(local, NodeId(about as u16)) {
                inbox.hinted_at[about] = Some(local);
            }
        }
        control.handle(local, Input::Tick);
        let Some((leader, _)) = backed.filter(|_| !control.election().backs_leader(local)) else {
            return Ok(());
        };
        let index = usize::from(leader.0);
        let silent_ns = local.since(core_status.heard.max(inbox.received_at[index]));
        let probed_ns = inbox.hinted_at[index].map_or(0, |at| local.since(at));
        if silent_ns < 2 * world.plan.heartbeat_ns || probed_ns < world.plan.heartbeat_ns {
            let text = format!(
                "node {node} gives up node {leader} after {silent_ns} ns of silence \
                 and {probed_ns} ns of probing"
            );
            return Err(Violation::deposed(text));
        }
        world.coverage.hit("hint-confirmed", 1);
        world.trace.line(world.now, || format!("node {node}: suspects node {leader}"));
        Ok(())
    }
}
