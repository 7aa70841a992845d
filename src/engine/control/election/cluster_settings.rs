//! Applies the cluster settings, and decides whether the core may acknowledge from memory.
//!
//! # Invariants
//!
//! * The core may acknowledge from memory only while the node is clean and `may_ack_memory` is durable.
//!   A restart then knows that acknowledged entries may have been lost.

use super::{Election, ElectionSettings, Mutant, Output, Phase};
use crate::event::Event;
use crate::message::VoterStatus;
use quorate_base::frame::controls::{GroupControl, InForce, Who};
use quorate_base::link::{ControlToCore, Durability, DurabilityLevel, HardState};
use quorate_base::types::Nanos;

/// Only the leader can change a cluster setting.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[error("this node does not lead")]
pub struct NotLeading;

impl ElectionSettings {
    /// Applies the value of a cluster setting. An unknown durability value changes nothing.
    pub fn take(&mut self, control: GroupControl, value: u64) {
        match control {
            GroupControl::Durability => {
                self.durability = Durability::of_value(value).unwrap_or(self.durability);
            }
            GroupControl::Takeover => self.takeover = value == 1,
            GroupControl::StartWait => {
                self.start_wait_ns = value.saturating_mul(Nanos::MILLISECOND);
            }
        }
    }
}

impl Election {
    /// Requests a change of a cluster setting. It takes effect when the core reports it.
    ///
    /// # Errors
    /// `NotLeading`: only the leader can append the change to the log.
    pub fn set(&mut self, control: GroupControl, value: u64, by: Who) -> Result<(), NotLeading> {
        if !matches!(self.phase, Phase::Leading(_)) {
            return Err(NotLeading);
        }
        self.outputs.push_back(Output::ToCore(ControlToCore::Set { control, value, by }));
        Ok(())
    }

    /// The durability policy that this node has applied.
    #[must_use]
    pub fn durability(&self) -> Durability {
        self.settings.durability
    }

    /// The core reports a changed setting.
    pub(super) fn on_control(&mut self, control: GroupControl, before: u64, now: InForce) {
        self.settings.take(control, now.value);
        // The policy with which the log begins is no change, even if this node has another default.
        if control != GroupControl::Durability || now.is_chosen() {
            self.event(Event::Updated { control, before, now });
        }
        if let (GroupControl::Durability, Some(level)) = (control, self.durability_level()) {
            self.may_ack(level);
        }
    }

    /// Tells the core whether it may acknowledge unsynced entries.
    pub(super) fn may_ack(&mut self, level: DurabilityLevel) {
        let clean = self.voter_status == VoterStatus::Clean;
        let recorded = self.may_ack_memory || self.has(Mutant::AckMemoryUnrecorded);
        let may = level == DurabilityLevel::Memory && clean && recorded;
        self.outputs.push_back(Output::ToCore(ControlToCore::MayAckMemory(may)));
    }

    /// The durability level of this node's role, if it has one.
    fn durability_level(&self) -> Option<DurabilityLevel> {
        match self.phase {
            Phase::Leading(_) => Some(self.settings.durability.leader),
            Phase::Following { .. } => Some(self.settings.durability.follower),
            _ => None,
        }
    }

    /// Writes `may_ack_memory` if the current role needs it, as after a policy change from disk to memory.
    /// Until that write is durable, the core acknowledges only synced entries.
    pub(super) fn allow_memory(&mut self) {
        let wanted = self.durability_level() == Some(DurabilityLevel::Memory)
            && self.voter_status == VoterStatus::Clean
            && !self.may_ack_memory
            && !self.has(Mutant::AckMemoryUnrecorded);
        if !wanted || self.is_busy() {
            return;
        }
        self.allowing = true;
        self.outputs.push_back(Output::Persist(HardState {
            leadership: self.current_term,
            vote: self.vote,
            may_ack_memory: true,
            admitted: false,
            founding: false,
            readmitted: None,
            copies: false,
            ahead: Some(self.current_term) > self.role(),
        }));
    }

    /// `may_ack_memory` is durable.
    pub(super) fn allowed(&mut self) {
        self.may_ack_memory = true;
        if let Some(level) = self.durability_level() {
            self.may_ack(level);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Input;
    use super::*;
    use crate::election::rig::{Rig, member, recency};
    use quorate_base::link::CoreToControl;
    use quorate_base::types::Nanos;

    const STRICT: Durability =
        Durability { leader: DurabilityLevel::Disk, follower: DurabilityLevel::Disk };
    const LOOSE: Durability =
        Durability { leader: DurabilityLevel::Memory, follower: DurabilityLevel::Memory };

    /// A cluster in which no node has acknowledged from memory, and the index of its leader.
    fn strict() -> (Rig, usize) {
        let settings = |node| ElectionSettings {
            may_ack_memory: false,
            durability: STRICT,
            ..member(node, &[1, 1, 1], 1)
        };
        let mut rig = Rig::new((0..3).map(settings));
        rig.nodes.iter_mut().for_each(|node| node.recency = recency(1, 64));
        let leader = rig.settle();
        (rig, leader)
    }

    fn outputs(machine: &mut Election) -> Vec<Output> {
        core::iter::from_fn(|| machine.poll()).collect()
    }

    #[test]
    fn memory_acks_start_only_after_the_flag_is_durable() {
        let (mut rig, _) = strict();
        for node in 0..3 {
            let now = rig.now.plus(Nanos::MILLISECOND);
            let machine = &mut rig.nodes[node].machine;
            let (control, before) = (GroupControl::Durability, STRICT.value());
            let loose = InForce { value: LOOSE.value(), ..InForce::default() };
            machine
                .handle(now, Input::Core(CoreToControl::Control { control, before, now: loose }));
            let reported = outputs(machine);
            let may =
                |output: &Output| *output == Output::ToCore(ControlToCore::MayAckMemory(true));
            let written = |output: &Output| {
                let Output::Persist(promise) = output else { return false };
                promise.may_ack_memory && !promise.ahead
            };
            assert!(!reported.iter().any(may), "{reported:?}");
            assert_eq!(reported.iter().filter(|output| written(output)).count(), 1, "{reported:?}");
            machine.handle(now, Input::Tick);
            assert!(!outputs(machine).iter().any(may), "it is not durable yet");
            machine.handle(now, Input::Persisted);
            assert!(outputs(machine).iter().any(may));
        }
    }

    #[test]
    fn only_the_leader_changes_a_setting() {
        let (mut rig, leader) = strict();
        for node in 0..3 {
            let machine = &mut rig.nodes[node].machine;
            let (control, value, by) = (GroupControl::Durability, LOOSE.value(), Who::new(b"ann"));
            let asked = machine.set(control, value, by);
            assert_eq!(asked.is_ok(), node == leader);
            let order = Output::ToCore(ControlToCore::Set { control, value, by });
            assert_eq!(outputs(machine).contains(&order), node == leader);
        }
    }
}
