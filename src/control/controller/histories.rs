//! Applies `forced_recovery/precedence.rs` to the peers' messages, and brings back a node whose
//! history has lost.

use super::Controller;
use crate::election::CoreStatus;
use crate::forced_recovery::online::{Conflict, Order, Refusal};
use crate::forced_recovery::precedence::{HistoryNotice, Listener, Weight};
use crate::message::{Envelope, VoterStatus};
use quorate_base::generations::Superseded;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Generation, Nanos, NodeId};

/// Whether a running node has entries to discard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Surplus {
    /// It shares the cluster's history.
    None,
    /// Its history is superseded, and it has not compared its log with a leader's yet.
    Unknown,
    /// It cannot follow the leader with its log.
    Found(Conflict),
}

impl Controller {
    /// Why this node does not serve, if the history in its log is superseded.
    #[must_use]
    pub fn superseded(&self) -> Option<Superseded> {
        self.election.superseded_by().map(|successor| Superseded { successor })
    }

    #[must_use]
    pub fn surplus(&self) -> Surplus {
        match self.overwrite.conflict() {
            Some(conflict) => Surplus::Found(conflict),
            None if self.election.has_abandoned() || self.histories.has_diverged() => {
                Surplus::Found(Conflict::UnknownPoint)
            }
            None if self.superseded().is_some() => Surplus::Unknown,
            None => Surplus::None,
        }
    }

    /// The leader that this node would follow after a discard.
    #[must_use]
    pub fn leader_to_rejoin(&self, now: Nanos) -> Option<NodeId> {
        if self.election.has_abandoned() {
            self.histories.other_leader(now)
        } else {
            self.view.leader()
        }
    }

    /// Discards the entries that keep this node from following, or with `all` its whole log. The
    /// node then restarts, with an [`Order::Discard`].
    pub fn discard(&mut self, now: Nanos, all: bool, by: &str) -> Result<(), Refusal> {
        self.may_restart_for_order()?;
        let Surplus::Found(conflict) = self.surplus() else { return Err(Refusal::NoConflict) };
        let leader = self.leader_to_rejoin(now).ok_or(Refusal::NO_LEADER)?;
        let conflict = if all { Conflict::UnknownPoint } else { conflict };
        self.order = Some(Order::Discard { leader, conflict, by: Some(by.to_owned()) });
        self.recovery.restart_soon(now);
        Ok(())
    }

    /// Leaves this node's history if that of the sender supersedes it.
    pub(super) fn yield_to_peer(&mut self, now: Nanos, envelope: &Envelope, notice: HistoryNotice) {
        let generation = self.election.promised().generation;
        if envelope.leadership.generation == generation {
            return;
        }
        let is_whole = self.election.is_voter()
            && self.election.standing() == VoterStatus::Clean
            && self.log_generation() == generation
            && !self.mutants.has(Mutant::KeepSecondBootstrap);
        let weight = is_whole.then(|| self.weight());
        let peer_votes = self.members.list().votes(envelope.from);
        let listener = Listener { generation, weight, leads: self.election.leads(), peer_votes };
        if let Some(successor) = listener.successor(envelope, notice) {
            self.election.leave_for(now, successor);
        }
    }

    /// What a message in `generation` says about this node's history.
    pub(super) fn history_notice(&self, generation: Generation) -> HistoryNotice {
        let log = self.log_generation();
        let is_known = log == generation || self.election.superseded_by() == Some(generation);
        HistoryNotice {
            established: is_known && generation.counter > 0,
            weight: self.weight(),
            abandoned: (generation == Generation::ABANDONED).then_some(log),
        }
    }

    fn weight(&self) -> Weight {
        Weight { voters_changed: self.members.has_changed_voters(), end: self.tail() }
    }

    fn log_generation(&self) -> Generation {
        CoreStatus::of(self.shared.words()).recency.last.generation
    }
}
