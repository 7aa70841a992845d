//! After the faults, the operator gives one member another address with `member address`, and then
//! all members with `readdress`. Only the control addresses change, so the clients need no new files.
//!
//! # Invariants
//!
//! * `new_address`: the move of a stopped member commits, if the other voters are a majority.
//! * `new_address`: after `readdress`, the members find each other, log the new addresses, and end
//!   the override of the logged ones.

use core::net::{Ipv4Addr, SocketAddr};
use core::sync::atomic::Ordering::Acquire;

use crate::check::Violation;
use crate::faults::members::configured;
use crate::faults::nemesis::AGREE_NS;
use crate::features::Feature;
use crate::world::plan::Plan;
use crate::world::wire::Endpoint;
use crate::world::{Event, World};
use quorate_base::frame::members::MemberList;
use quorate_base::types::{Commit, Nanos, NodeId, Position};
use quorate_control::changes::{ChangeProgress, MembershipChange};
use quorate_replica::RoleState;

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

impl World {
    #[allow(clippy::unnecessary_wraps)] // it is a chore
    pub(super) fn stop_moving_member(&mut self, _waited_ns: u64) -> Result<bool, Violation> {
        if !self.plan.uses(Feature::NewAddresses) {
            return Ok(true);
        }
        let voters = self.voters();
        let has_other_leader = |node: usize| {
            let mut others = (0..self.plan.nodes).filter(|other| *other != node);
            others.any(|other| voters.may_lead(other) && !self.machines[other].always_follower)
        };
        let is_spare = |node: usize| !voters.has(node) || voters.count() > 2;
        let may_stop = |node: &usize| self.belongs(*node) && is_spare(*node);
        let nodes = (0..self.plan.nodes).filter(may_stop).filter(|node| has_other_leader(*node));
        let nodes: Vec<_> = nodes.collect();
        if !nodes.is_empty() {
            let node = nodes[self.operator.random.below(nodes.len() as u64) as usize];
            self.keep_down(node);
        }
        Ok(true)
    }

    pub(super) fn move_member(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        let mut nodes = 0..self.plan.nodes;
        let Some(node) = nodes.find(|node| self.operator.keeps_down(*node)) else {
            return Ok(true);
        };
        let control = control_address(node, self.plan.moves[node] + 1);
        let leader = self.leader().filter(|leader| self.is_open_leader(*leader));
        if let Some(leader) = leader.filter(|_| self.machines[node].is_down()) {
            let changes = self.process(leader).controller.members();
            if !has_address(changes.list(), node, control) {
                let data = Endpoint::Node(node).address();
                let to = [data, control, data];
                let change = MembershipChange::Move { node: NodeId(node as u16), to };
                self.ask_for_change(leader, change, None);
            } else if !matches!(changes.fate().1, ChangeProgress::Open(_))
                && self.all_lists(|list| has_address(list, node, control))
            {
                self.coverage.hit("member-moved", 1);
                self.start_moved_nodes();
                return Ok(true);
            }
        }
        self.keep_waiting(waited_ns > AGREE_NS, "new_address", "a member does not move")
    }

    /// Edits the configuration of the stopped nodes, and starts them.
    fn start_moved_nodes(&mut self) {
        let down = core::mem::take(&mut self.operator.down);
        for node in (0..self.plan.nodes).filter(|node| down >> node & 1 == 1) {
            self.plan.moves[node] += 1;
            let at = self.now.plus(self.operator.random.below(STARTS_NS));
            self.schedule(at, Event::Start(node));
        }
    }

    #[allow(clippy::unnecessary_wraps)] // it is a chore
    pub(super) fn stop_for_readdress(&mut self, _waited_ns: u64) -> Result<bool, Violation> {
        if self.plan.uses(Feature::NewAddresses) {
            let members: Vec<_> = (0..self.plan.nodes).filter(|node| self.belongs(*node)).collect();
            for node in members {
                self.keep_down(node);
            }
        }
        Ok(true)
    }

    pub(super) fn readdress(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        if self.machines.iter().any(|it| self.operator.keeps_down(it.node) && !it.is_down()) {
            return self.keep_waiting(waited_ns > AGREE_NS, "liveness", "a node does not stop");
        }
        self.operator.readdressed = self.operator.down;
        self.start_moved_nodes();
        Ok(true)
    }

    /// Lets the configured addresses of a node that has just started override the logged ones.
    pub(crate) fn begin_readdressing(&mut self, node: usize) {
        if self.operator.readdressed >> node & 1 == 1 {
            let list = configured(&self.plan);
            let process = self.process(node);
            process.controller.members_mut().set_readdressed(Some(&list));
            process.update_addresses();
        }
    }

    /// Ends the override as the runtime does, once the node has seen every list of earlier terms.
    pub(super) fn follow_addresses(&mut self, node: usize) {
        if self.operator.readdressed >> node & 1 == 0 {
            return;
        }
        let process = self.process(node);
        let words = process.shared.words();
        let is_current = words.last_term.load(Acquire) == words.term.load(Acquire)
            && matches!(
                process.core.observe().doing,
                RoleState::Leads { .. } | RoleState::Follows { .. }
            );
        let commit = Commit(Position(words.commit.load(Acquire)));
        let leader = process.controller.view().leader();
        let changes = process.controller.members_mut();
        if !is_current || changes.sequence() != process.core.list().sequence {
            return;
        }
        changes.log_addresses(true);
        if changes.is_readdressed(commit, leader) {
            changes.set_readdressed(None);
            process.update_addresses();
            self.operator.readdressed &= !(1 << node);
            self.coverage.hit("readdressed", 1);
        }
    }

    pub(super) fn await_readdressed(&mut self, waited_ns: u64) -> Result<bool, Violation> {
        let is_current = |list: &MemberList| {
            let mut nodes = list.members().map(|member| usize::from(member.node().0));
            nodes.all(|node| has_address(list, node, self.plan.control_address(node)))
        };
        if !self.plan.uses(Feature::NewAddresses)
            || (self.operator.readdressed == 0 && self.all_lists(is_current))
        {
            return Ok(true);
        }
        self.keep_waiting(waited_ns > AGREE_NS, "new_address", "the new addresses are not logged")
    }
}
