//! Changes the member list during the faults, through the production code: nodes are added, removed,
//! promoted and demoted. A removed node keeps running, and may not know that it was removed.

use crate::features::Feature;
use crate::host::machine::{Part, SimCore};
use crate::operator::dns::{host_name, named_address};
use crate::world::World;
use crate::world::plan::Plan;
use crate::world::wire::Endpoint;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::membership::changes::{ChangeProgress, MembershipChange};

/// How long a change may take, ns.
const PATIENCE_NS: u64 = Nanos::SECOND;

/// Bit masks of the voters, and of the voters that may lead.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Voters {
    pub(crate) all: u32,
    pub(crate) electable: u32,
}

impl Voters {
    /// The voters of the member list in force on `core`, or of the configuration if there is no list.
    pub(crate) fn of(plan: &Plan, core: &SimCore) -> Self {
        if core.list().list.is_empty() {
            return Self::planned(plan);
        }
        let mut voters = Self::default();
        for member in core.list().list.members() {
            if member.role() == Some(MemberRole::Voter) {
                voters.add(usize::from(member.node().0), member.priority);
            }
        }
        voters
    }

    /// The configured voters.
    fn planned(plan: &Plan) -> Self {
        let mut voters = Self::default();
        plan.voters().for_each(|node| voters.add(node, plan.priorities[node]));
        voters
    }

    fn add(&mut self, node: usize, priority: u8) {
        self.all |= 1 << node;
        self.electable |= u32::from(priority > 0) << node;
    }

    pub(crate) fn has(self, node: usize) -> bool {
        self.all >> node & 1 != 0
    }

    pub(crate) fn may_lead(self, node: usize) -> bool {
        self.electable >> node & 1 != 0
    }

    pub(crate) fn count(self) -> usize {
        self.all.count_ones() as usize
    }

    /// The number of votes or acknowledgements that form a quorum.
    pub(crate) fn majority(self) -> usize {
        self.count() / 2 + 1
    }
}

pub(crate) fn record(plan: &Plan, node: usize) -> ListedMember {
    let role = if plan.observers[node] { MemberRole::Observer } else { MemberRole::Voter };
    let address = Endpoint::Node(node).address();
    let name = format!("node-{node}");
    let member = ListedMember::new(NodeId(node as u16), role, plan.priorities[node], &name);
    member.at(address, plan.control_address(node), address)
}

/// The configured member list.
pub(crate) fn configured(plan: &Plan) -> MemberList {
    let list = MemberList::of((0..plan.nodes).map(|node| record(plan, node)));
    list.expect("a few nodes").with_sites(plan.configured_sites())
}

impl World {
    /// The voters of the newest member list on any running node.
    pub(crate) fn voters(&self) -> Voters {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        // Nobody truncates the log of a removed leader, so it may keep a list that was never committed.
        let newest =
            processes.max_by_key(|it| (!it.controller.is_removed(), it.core.list().sequence));
        let newest = newest.map(|process| &process.core);
        newest.map_or_else(|| Voters::planned(&self.plan), |core| Voters::of(&self.plan, core))
    }

    /// Asks the leader to change the membership of `node`. `bits` selects the change.
    pub(crate) fn change_member(&mut self, node: usize, bits: u64) {
        let Some(leader) = self.leader() else { return };
        let member = record(&self.plan, node).with(MemberRole::Observer, 1);
        let has_name = self.plan.uses(Feature::DnsNames);
        let at = named_address(node);
        let member = if has_name { member.at(at, at, at) } else { member };
        let local = self.machines[leader].clock.local(self.now);
        let Some(process) = &mut self.machines[leader].process else { return };
        let id = NodeId(node as u16);
        let listed = process.controller.members().list().find(id).and_then(ListedMember::role);
        let priority = 1 + (bits >> 8 & 1) as u8;
        let (name, request) = match listed {
            None | Some(MemberRole::Removed) => {
                ("member-added", MembershipChange::Add { member, again: true })
            }
            Some(_) if has_name && (bits >> 9).is_multiple_of(4) => {
                ("member-named", MembershipChange::Move { node: id, to: [at; 3] })
            }
            Some(MemberRole::Observer) if bits.is_multiple_of(8) => {
                ("member-removed", MembershipChange::Remove(id))
            }
            Some(MemberRole::Observer) => {
                ("member-promoted", MembershipChange::Promote { node: id, priority })
            }
            Some(MemberRole::Voter) => match bits & 3 {
                0 => ("member-demoted", MembershipChange::Demote(id)),
                1 => ("member-ranked", MembershipChange::Rank { node: id, priority }),
                _ => ("member-removed", MembershipChange::Remove(id)),
            },
        };
        let controller = &mut process.controller;
        let is_refused = controller.follower_needed_as_leader(&request).is_some()
            || controller.follower_needed_for_quorum(&request);
        // A removed node misses the rotations, and the operator does not copy the key file to it.
        let lacks_keys =
            self.plan.uses(Feature::KeyRotation) && matches!(request, MembershipChange::Add { .. });
        let is_placed =
            matches!(request, MembershipChange::Add { .. } | MembershipChange::Move { .. });
        let host = (has_name && is_placed).then(|| host_name(node));
        if is_refused || lacks_keys {
            return;
        }
        let promotion = controller.promotion(&request);
        if let Ok(number) = controller.members_mut().ask(local, request, PATIENCE_NS) {
            self.checks.change_asked(leader, number, request);
            controller.members_mut().set_host(host);
            controller.members_mut().set_promotion(promotion);
            if request == MembershipChange::Remove(id) {
                self.operator.keys.lend().see_removal(node);
            }
            process.change = Some(name);
            self.trace.line(self.now, || format!("node {leader}: is to change {request:?}"));
            self.wake_soon(leader, Part::Control);
        }
    }

    /// Counts a node's requested member change in the coverage, once it is done.
    pub(crate) fn count_member_change(&mut self, node: usize) {
        let process = self.process(node);
        let done = process.controller.members().fate().1 == ChangeProgress::Done;
        if let Some(name) = process.change.take_if(|_| done) {
            self.coverage.hit(name, 1);
        }
    }

    /// Whether `node` is in the leader's member list. True for all nodes if there is no leader.
    pub(crate) fn belongs(&self, node: usize) -> bool {
        let leader = self.leader().and_then(|leader| self.machines[leader].process.as_ref());
        let list = leader.map(|process| process.controller.members().list());
        list.is_none_or(|list| list.members().any(|member| usize::from(member.node().0) == node))
    }
}
