//! After the faults, the operator gives one member another address with `member address`, and then
//! all members with `readdress`. Only the control addresses change, so the clients need no new files.
//!
//! # Invariants
//!
//! * `new_address`: the move of a stopped member commits, if the other voters are a majority.
//! * `new_address`: after `readdress`, the members find each other, log the new addresses, and end
//!   the override of the logged ones.

use core::net::{Ipv4Addr, SocketAddr};

use crate::check::Violation;
use crate::faults::nemesis::AGREE_NS;
use crate::features::Feature;
use crate::world::plan::Plan;
use crate::world::wire::Endpoint;
use crate::world::{Event, World};
use quorate_base::frame::members::MemberList;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::membership::changes::{ChangeProgress, MembershipChange};

/// The nodes start within this time after `readdress`, ns.
const STARTS_NS: u64 = 500 * Nanos::MILLISECOND;

impl Plan {
    pub(crate) fn control_address(&self, node: usize) -> SocketAddr {
        control_address(node, self.moves[node])
    }
}

fn control_address(node: usize, moves: u8) -> SocketAddr {
    (Ipv4Addr::new(127, 0, moves, 1), Endpoint::Node(node).address().port()).into()
}

fn has_address(list: &MemberList, node: usize, address: SocketAddr) -> bool {
    list.find(NodeId(node as u16)).is_some_and(|member| SocketAddr::from(member.control) == address)
}

#[allow(clippy::unnecessary_wraps)] // it is a chore
pub(super) fn stop_moving_member(world: &mut World, _waited_ns: u64) -> Result<bool, Violation> {
    if !world.plan.uses(Feature::NewAddresses) {
        return Ok(true);
    }
    let voters = world.voters();
    let has_other_leader = |node: usize| {
        let mut others = (0..world.plan.nodes).filter(|other| *other != node);
        others.any(|other| voters.may_lead(other) && !world.machines[other].always_follower)
    };
    let is_spare = |node: usize| !voters.has(node) || voters.count() > 2;
    let may_stop = |node: &usize| world.belongs(*node) && is_spare(*node);
    let nodes = (0..world.plan.nodes).filter(may_stop).filter(|node| has_other_leader(*node));
    let nodes: Vec<_> = nodes.collect();
    if !nodes.is_empty() {
        let node = nodes[world.operator.random.below(nodes.len() as u64) as usize];
        world.keep_down(node);
    }
    Ok(true)
}

pub(super) fn move_member(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    let mut nodes = 0..world.plan.nodes;
    let Some(node) = nodes.find(|node| world.operator.keeps_down(*node)) else {
        return Ok(true);
    };
    let control = control_address(node, world.plan.moves[node] + 1);
    let leader = world.leader().filter(|leader| world.is_open_leader(*leader));
    if let Some(leader) = leader.filter(|_| world.machines[node].is_down()) {
        let changes = world.process(leader).controller.members();
        if !has_address(changes.list(), node, control) {
            let data = Endpoint::Node(node).address();
            let to = [data, control, data];
            let change = MembershipChange::Move { node: NodeId(node as u16), to };
            world.ask_for_change(leader, change, None);
        } else if !matches!(changes.fate().1, ChangeProgress::Open(_))
            && world.all_lists(|list| has_address(list, node, control))
        {
            world.coverage.hit("member-moved", 1);
            start_moved_nodes(world);
            return Ok(true);
        }
    }
    world.keep_waiting(waited_ns > AGREE_NS, "new_address", "a member does not move")
}

/// Edits the configuration of the stopped nodes, and starts them.
fn start_moved_nodes(world: &mut World) {
    let down = core::mem::take(&mut world.operator.down);
    for node in (0..world.plan.nodes).filter(|node| down >> node & 1 == 1) {
        world.plan.moves[node] += 1;
        let at = world.now.plus(world.operator.random.below(STARTS_NS));
        world.schedule(at, Event::Start(node));
    }
}

#[allow(clippy::unnecessary_wraps)] // it is a chore
pub(super) fn stop_for_readdress(world: &mut World, _waited_ns: u64) -> Result<bool, Violation> {
    if world.plan.uses(Feature::NewAddresses) {
        let members: Vec<_> = (0..world.plan.nodes).filter(|node| world.belongs(*node)).collect();
        for node in members {
            world.keep_down(node);
        }
    }
    Ok(true)
}

pub(super) fn readdress(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    if world.machines.iter().any(|it| world.operator.keeps_down(it.node) && !it.is_down()) {
        return world.keep_waiting(waited_ns > AGREE_NS, "liveness", "a node does not stop");
    }
    for machine in &mut world.machines {
        machine.has_readdress_marker = world.operator.keeps_down(machine.node);
    }
    start_moved_nodes(world);
    Ok(true)
}

pub(super) fn await_readdressed(world: &mut World, waited_ns: u64) -> Result<bool, Violation> {
    let is_current = |list: &MemberList| {
        let mut nodes = list.members().map(|member| usize::from(member.node().0));
        nodes.all(|node| has_address(list, node, world.plan.control_address(node)))
    };
    let has_marker = world.machines.iter().any(|machine| machine.has_readdress_marker);
    if !world.plan.uses(Feature::NewAddresses) || (!has_marker && world.all_lists(is_current)) {
        return Ok(true);
    }
    world.keep_waiting(waited_ns > AGREE_NS, "new_address", "the new addresses are not logged")
}
