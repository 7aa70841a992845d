//! Mixed releases. A node with an older release runs this code, but reports feature level 9.
//!
//! Runs with an upgrade (`campaigns/upgrade.rs`) begin with older releases everywhere. In some other
//! runs, a node whose disk is replaced comes back with one for a while.
//!
//! # Invariants
//!
//! * `feature_level`: no leader switches to a level that a member's release lacks, and a node with
//!   an older release than the log needs never becomes a voter.

use super::nemesis::Phase;
use crate::campaigns::upgrade::NEW_VERSION;
use crate::check::Violation;
use crate::features::Feature;
use crate::host::machine::Machine;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_base::frame::levels::{LEVEL_9, NEWEST_LEVEL};
use quorate_base::types::Nanos;

/// How long a node keeps the older release, ns.
const OLD_NS: u64 = 1500 * Nanos::MILLISECOND;

impl Machine {
    /// The feature level of the node's release.
    pub(crate) fn feature_level(&self, plan: &Plan) -> u64 {
        let is_old = self.old_release_until.is_some() || (plan.upgrade && self.build < NEW_VERSION);
        if let Some(level) = self.release_level {
            level
        } else if self.finalizing.is_rolled_back() || (is_old && plan.guest.is_none()) {
            LEVEL_9
        } else {
            NEWEST_LEVEL
        }
    }
}

impl World {
    /// May install the older release on a wiped node, which starts at `at`.
    pub(crate) fn install_old_release(&mut self, node: usize, at: Nanos) {
        let chosen = self.plan.uses(Feature::OldRelease);
        let mut others = self.machines.iter().filter(|machine| machine.node != node);
        if chosen && others.all(|machine| machine.files.0.has_level(NEWEST_LEVEL)) {
            self.machines[node].old_release_until = Some(at.plus(OLD_NS / self.plan.pace));
        }
    }

    /// Restarts the node with the current release, once the operator has noticed its exclusion.
    pub(crate) fn replace_old_release(&mut self, node: usize) {
        let is_due = |until: &mut Nanos| self.now >= *until || self.phase != Phase::Chaos;
        let replaced = self.machines[node].old_release_until.take_if(is_due).is_some();
        if replaced {
            self.stop(node);
        }
    }

    /// Whether the log uses a level that the release of `node` lacks.
    pub(crate) fn is_release_too_old(&self, node: usize) -> bool {
        let next = self.machines[node].feature_level(&self.plan) + 1;
        self.machines.iter().any(|machine| machine.files.0.has_level(next))
    }

    /// Checks a leader's request to switch to `level`.
    pub(crate) fn check_switch(&mut self, leader: usize, level: u64) -> Result<(), Violation> {
        self.coverage.hit("level-switch-requested", 1);
        self.check_finalized(leader)?;
        let list = *self.process(leader).controller.members().list();
        let mut members = list.members().map(|member| &self.machines[usize::from(member.node().0)]);
        // A node can be given an older release only after the switch, which a new leader may repeat.
        let is_old = |machine: &&Machine| {
            machine.feature_level(&self.plan) < level && machine.old_release_until.is_none()
        };
        let Some(Machine { node, .. }) = members.find(is_old) else { return Ok(()) };
        let text = format!("node {leader} switches to level {level}, which node {node} lacks");
        Err(Violation::new("feature_level", text))
    }

    /// Checks a node that has become a voter.
    pub(crate) fn check_release_of_voter(&self, node: usize) -> Result<(), Violation> {
        if self.machines[node].old_release_until.is_none() {
            return Ok(());
        }
        let text = format!("node {node} votes, and its release cannot apply the log");
        Err(Violation::new("feature_level", text))
    }
}
