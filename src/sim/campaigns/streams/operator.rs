//! The operator: ends faults, brings nodes back after a forced recovery, and changes a credential.

use core::sync::atomic::Ordering::Relaxed;

use super::checks::has_diverged;
use super::server::identity;
use super::{Campaign, Checked};
use crate::check::Violation;
use crate::host::machine::{Machine, Part};
use quorate_base::frame::controls::Who;
use quorate_base::frame::identities::{Action, Change};
use quorate_base::link::ControlToCore;
use quorate_base::types::Nanos;
use quorate_control::message::VoterStatus;
use quorate_journal::storage::memory_disk::MemoryDisk;
use quorate_replica::RoleState;

/// The mean number of turns until the log of a diverged node is discarded.
const DISCARD_TURNS: u64 = 60;
/// The mean number of turns between changes of the credential.
const CHANGE_TURNS: u64 = 30;

#[derive(Default)]
pub(super) struct Operator {
    pub(super) backup: MemoryDisk,
    /// When the disks get space again.
    pub(super) frees_at: Option<Nanos>,
    /// When the network is repaired.
    pub(super) heals_at: Option<Nanos>,
    /// The id of the newest credential that a leader has applied.
    pub(super) credential: u64,
    /// No credential is revoked any more.
    pub(super) is_done: bool,
    changes: u64,
}

impl Operator {
    pub(super) const fn has_repaired(&self) -> bool {
        self.frees_at.is_none() && self.heals_at.is_none()
    }
}

impl Campaign {
    /// Whether a leader serves, and all nodes are voters with its history. They may lag or have holes.
    pub(super) fn is_orderly(&self) -> bool {
        let machines = &self.world.machines;
        let leader = self.world.leader().and_then(|node| machines[node].process.as_ref());
        let Some(leader) = leader.map(|process| process.core.observe()) else { return false };
        let follows = |machine: &Machine| {
            machine.process.as_ref().is_some_and(|process| {
                let (election, words) = (process.controller.election(), process.shared.words());
                election.is_voter()
                    && election.standing() == VoterStatus::Clean
                    && words.last_generation.load(Relaxed) == leader.fence.generation.to_u64()
                    && process.restart.is_none()
                    && !has_diverged(machine)
            })
        };
        matches!(leader.doing, RoleState::Leads { open: true, .. }) && machines.iter().all(follows)
    }

    pub(super) fn operate(&mut self) -> Checked {
        let now = self.world.now;
        if self.operator.frees_at.take_if(|at| now >= *at).is_some() {
            self.world.machines.iter().for_each(|machine| machine.disk.set_space(None));
        }
        if self.operator.heals_at.take_if(|at| now >= *at).is_some() {
            self.world.paths.heal();
        }
        self.change_credential();
        self.world.are_voters_again();
        for node in 0..self.world.plan.nodes {
            let machine = &self.world.machines[node];
            if has_diverged(machine)
                && !machine.is_failing()
                && self.random.below(DISCARD_TURNS) == 0
            {
                self.discard_log(node)?;
            }
        }
        Ok(())
    }

    fn discard_log(&mut self, node: usize) -> Checked {
        self.world.coverage.hit("log-given-up", 1);
        self.world.trace.line(self.world.now, || format!("node {node}: gives up its log"));
        self.world.crash(node);
        self.servers[node] = None;
        self.start_soon(node);
        let given = self.world.machines[node].give_up(&self.world.plan, None);
        given.map_err(|error| Violation::recovery(format!("node {node}: {error}")))
    }

    /// The leader may drop the request.
    fn change_credential(&mut self) {
        let Some(leader) = self.world.leader() else { return };
        let Some(server) = &self.servers[leader] else { return };
        let (process, operator, name) =
            (self.world.process(leader), &mut self.operator, identity());
        let current = process.core.state().identities().registry().find(name).map(|it| it.id);
        operator.credential = current.unwrap_or(operator.credential);
        if current.is_some() && (operator.is_done || self.random.below(CHANGE_TURNS) > 0) {
            return;
        }
        operator.changes += 1;
        let issue = Action::Issue { key: 1, replaces: current.unwrap_or(0) };
        let change = match current {
            Some(id) if self.random.below(2) == 0 => Change { name, id, action: Action::Revoke },
            _ => Change { name, id: operator.changes, action: issue },
        };
        if server.changes.try_send((change.record(), Who::default())).is_ok() {
            let _ = process.control_link.to_core.try_send(ControlToCore::Identities);
            self.world.wake_soon(leader, Part::Core);
        }
    }
}
