//! The operator finalizes an upgrade amid the faults. In some runs the leader then stops at once,
//! and in others a member goes back to the previous release before it hears of the request.
//!
//! # Invariants
//!
//! * `feature_level`: no node stores the finalizing marker unless an operator has asked for it.
//! * `feature_level`: no leader switches to the newest level before every member has stored that marker,
//!   which is what keeps the previous release away from the switch.

use super::upgrade::NEW_VERSION;
use crate::check::Violation;
use crate::faults::nemesis::Phase;
use crate::host::machine::Machine;
use crate::world::World;
use quorate_base::frame::levels::NEWEST_LEVEL;
use quorate_base::frame::members::ListedMember;
use quorate_base::types::{Nanos, NodeId};

/// How long a member keeps the previous release after it has gone back, ns.
const ROLLED_BACK_NS: u64 = 400 * Nanos::MILLISECOND;

/// What the operator and the checker remember of one machine. It outlasts the machine's disk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Finalizing {
    /// A process on it has accepted the operator's request.
    pub(crate) accepted: bool,
    /// It has stored the finalizing marker.
    marked: bool,
    /// It runs the previous release until then.
    rolled_back_until: Option<Nanos>,
}

impl Finalizing {
    pub(crate) const fn is_rolled_back(self) -> bool {
        self.rolled_back_until.is_some()
    }
}

impl World {
    /// Performs the operator's next step on `node`.
    pub(crate) fn finalize_upgrade(&mut self, node: usize) {
        if !self.plan.upgrade || self.plan.guest.is_some() {
            return;
        }
        let (now, in_chaos) = (self.now, self.phase == Phase::Chaos);
        let until = &mut self.machines[node].finalizing.rolled_back_until;
        if until.take_if(|until| now >= *until || !in_chaos).is_some() {
            return self.stop(node);
        }
        // A node that may join later cannot report yet, so the operator upgrades it first.
        let is_upgraded = |machine: &Machine| {
            machine.build == NEW_VERSION && !machine.finalizing.is_rolled_back()
        };
        let is_due = in_chaos && self.machines.iter().all(is_upgraded);
        let controller = &mut self.process(node).controller;
        if !is_due || !controller.election().leads() || controller.levels().is_finalizing() {
            return;
        }
        if controller.levels().in_use() >= NEWEST_LEVEL || !controller.finalize_upgrade() {
            return;
        }
        let is_first = self.machines.iter().all(|machine| !machine.finalizing.accepted);
        self.machines[node].finalizing.accepted = true;
        if is_first && self.plan.chance("roll-back", 50) {
            self.roll_back_a_member(node);
        }
    }

    /// Restarts another member with the previous release. The leader still has its last report.
    fn roll_back_a_member(&mut self, leader: usize) {
        let list = *self.process(leader).controller.members().list();
        let mut members = list.members().map(|member| usize::from(member.node().0));
        let Some(node) = members.find(|node| *node != leader) else { return };
        let until = self.now.plus(ROLLED_BACK_NS / self.plan.pace);
        self.machines[node].finalizing.rolled_back_until = Some(until);
        self.stop(node);
    }

    /// Stores the finalizing marker of `node`.
    pub(crate) fn store_finalizing_marker(&mut self, node: usize) -> Result<(), Violation> {
        if self.machines.iter().all(|machine| !machine.finalizing.accepted) {
            let text = format!("node {node} finalizes the upgrade, and no operator has asked");
            return Err(Violation::new("feature_level", text));
        }
        let is_first = self.machines.iter().all(|machine| !machine.finalizing.marked);
        let machine = &mut self.machines[node];
        machine.files.0.mark_finalizing();
        // If it was about to go back, the previous release now refuses its directory.
        (machine.finalizing.marked, machine.finalizing.rolled_back_until) = (true, None);
        if is_first && self.plan.chance("stop-while-finalizing", 25) && self.phase == Phase::Chaos {
            self.coverage.hit("finalizing-leader-stopped", 1);
            self.stop(node);
        }
        Ok(())
    }

    /// Checks a leader's request to switch to the newest level.
    pub(crate) fn check_finalized(&mut self, leader: usize) -> Result<(), Violation> {
        self.coverage.hit("upgrade-finalized", 1);
        let list = *self.process(leader).controller.members().list();
        let mut members = list.members().map(ListedMember::node);
        let is_free = |node: &NodeId| !self.machines[usize::from(node.0)].finalizing.marked;
        let Some(node) = members.find(is_free) else { return Ok(()) };
        let text = format!(
            "node {leader} switches the level, but node {node} can still go back to the previous \
             release"
        );
        Err(Violation::new("feature_level", text))
    }
}
