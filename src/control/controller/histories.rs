//! Applies `forced_recovery/precedence.rs` to the peers' messages, and brings back a node whose
//! history has lost.

use super::Controller;
use crate::datagram::Sender;
use crate::election::CoreStatus;
use crate::forced_recovery::online::{Conflict, Order, Refusal};
use crate::forced_recovery::overwrite::Modes;
use crate::forced_recovery::precedence::{Caller, HistoryNotice, Listener, Role, Verdict};
use crate::message::{Envelope, Message, PreVoteReply};
use crate::monitor::histories::Encountered;
use crate::output::Output;
use quorate_base::frame::members::{ListedMember, MemberRole};
use quorate_base::generations::Superseded;
use quorate_base::link::ControlToCore;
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

/// Why a member would not obey `site rejoin`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resistance {
    Leads,
    LongerLog,
}

impl Controller {
    /// Why this node does not serve, if another history does so in place of that in its log.
    #[must_use]
    pub fn superseded(&self) -> Option<Superseded> {
        let generation = self.election.promised().generation;
        if generation.is_abandoned() {
            return Some(Superseded::Abandoned(generation));
        }
        let waits = self.awaited_leader(self.now).map(|(leader, it)| Superseded::Waits {
            leader,
            generation: it.generation,
            has_shorter_log: it.end <= self.tail(),
        });
        waits.or(self.election.superseded_by().map(Superseded::By))
    }

    #[must_use]
    pub fn surplus(&self) -> Surplus {
        match (self.superseded(), self.overwrite.conflict()) {
            (Some(Superseded::Abandoned(_) | Superseded::Waits { .. }), _) => {
                Surplus::Found(Conflict::OtherHistory)
            }
            (_, Some(conflict)) => Surplus::Found(conflict),
            _ if self.histories.has_diverged() => Surplus::Found(Conflict::UnknownPoint),
            (Some(Superseded::By(_)), None) => Surplus::Unknown,
            (None, None) => Surplus::None,
        }
    }

    /// The leader that this node would follow after a discard.
    #[must_use]
    pub fn leader_to_rejoin(&self, now: Nanos) -> Option<NodeId> {
        self.awaited_leader(now).map(|(node, _)| node).or(self.view.leader())
    }

    /// Whether a discard would give up a longer log than that of another history's leader.
    #[must_use]
    pub fn has_longer_log(&self, now: Nanos) -> bool {
        self.awaited_leader(now).is_some_and(|(_, it)| it.end < self.tail())
    }

    /// Discards the entries that keep this node from following, or with `all` its whole log. The
    /// node then restarts, with an [`Order::Discard`].
    pub fn discard(&mut self, now: Nanos, all: bool, by: &str) -> Result<(), Refusal> {
        self.may_restart_for_order()?;
        let Surplus::Found(conflict) = self.surplus() else { return Err(Refusal::NoConflict) };
        let leader = self.leader_to_rejoin(now).ok_or(Refusal::NO_LEADER)?;
        let is_widened = all && conflict == Conflict::ExtraEntries;
        let conflict = if is_widened { Conflict::UnknownPoint } else { conflict };
        self.order = Some(Order::Discard { leader, conflict, by: Some(by.to_owned()) });
        self.recovery.restart_soon(now);
        Ok(())
    }

    /// Why a member in another history would not leave it if this node's list recalled it.
    #[must_use]
    pub fn resistance(&self, now: Nanos, node: NodeId) -> Option<Resistance> {
        let theirs = self.histories.encountered(now, node)?;
        let own = self.election.promised().generation;
        if own.outranks(theirs.generation) || theirs.generation.is_abandoned() {
            None
        } else if self.histories.leads(now, node) {
            Some(Resistance::Leads)
        } else {
            (theirs.end >= self.tail()).then_some(Resistance::LongerLog)
        }
    }

    /// The state for the next controller of this process.
    #[must_use]
    pub fn modes(&self) -> Modes {
        let discards = matches!(self.order, Some(Order::Discard { .. }));
        Modes { served: self.histories.served().filter(|_| !discards), ..self.overwrite.modes() }
    }

    /// Makes this node wait, or leave its history, if the sender's history takes precedence.
    pub(super) fn yield_to_peer(&mut self, now: Nanos, envelope: &Envelope, sender: &Sender) {
        let (own, theirs) = (self.election.promised().generation, envelope.leadership.generation);
        let leads = matches!(envelope.message, Message::Lead { .. });
        if theirs == own
            && leads
            && let Some(served_ns) = sender.history.served_ns
        {
            self.histories.serve(now, served_ns);
        }
        // A node without state has no history, and follows whichever leader announces itself.
        if theirs == own || theirs.counter == 0 || own.counter == 0 {
            return;
        }
        let listener = self.listener(now, envelope.from, theirs);
        let recalls = sender.notice.is_some_and(|notice| notice.overwrites);
        let caller = Caller { generation: theirs, notice: sender.history, recalls };
        let verdict = match envelope.message {
            _ if leads || self.mutants.has(Mutant::YieldToLeaderless) => listener.verdict(&caller),
            // This answer may come before the leader's announcement, and in time for the pre-vote.
            Message::Opinion(PreVoteReply { hears: true, .. }) if listener.waits() => Verdict::Wait,
            _ => Verdict::GoOn,
        };
        match verdict {
            Verdict::GoOn => {}
            Verdict::Wait => self.election.hold(now.plus(self.histories.memory_ns())),
            Verdict::Leave(successor) => {
                self.histories.leave();
                self.election.leave_for(now, successor);
            }
        }
    }

    /// What a leader's announcement to `to` says about this node's history.
    pub(super) fn history_notice(&self, to: NodeId) -> HistoryNotice {
        let theirs = self.histories.encountered(self.now, to).map(|it| it.generation);
        HistoryNotice {
            end: self.tail(),
            served_ns: Some(self.histories.served_ns(self.now).unwrap_or(0)),
            replaces: theirs.filter(|theirs| self.replaces(to, *theirs)),
            has_removed: self.has_removed(to),
        }
    }

    /// Starts to count the time that this history serves, and tells the core whether it may answer.
    pub(super) fn tick_history(&mut self, now: Nanos) {
        if self.election.hears(now) && !self.election.is_outlived() {
            self.histories.serve(now, 0);
        }
        let is_outside = self.is_removed() || self.awaited_leader(now).is_some();
        if core::mem::replace(&mut self.is_outside, is_outside) != is_outside {
            self.outputs.push(Output::ToCore(ControlToCore::RefuseReads(is_outside)));
        }
    }

    /// The leader of another history, while this node has none in its own.
    fn awaited_leader(&self, now: Nanos) -> Option<(NodeId, Encountered)> {
        let own = self.election.promised().generation;
        let is_awaited = |(node, it): &(NodeId, Encountered)| {
            it.generation != own && !self.has_removed(*node) && !self.election.hears(now)
        };
        self.histories.other_leader(now).filter(is_awaited)
    }

    fn listener(&self, now: Nanos, peer: NodeId, theirs: Generation) -> Listener {
        let generation = self.election.promised().generation;
        let role = match (self.election.leads(), self.election.hears(now)) {
            (true, _) => Role::Leads,
            (false, true) => Role::Follows,
            (false, false) => Role::Leaderless,
        };
        Listener {
            generation,
            role,
            end: self.tail(),
            served_ns: self.histories.served_ns(now),
            has_entries: CoreStatus::of(self.shared.words()).recency.last.generation == generation,
            replaces: self.replaces(peer, theirs) || self.mutants.has(Mutant::KeepSecondBootstrap),
            has_removed: self.has_removed(peer) && !self.mutants.has(Mutant::YieldToRemoved),
        }
    }

    /// Whether an operator has put this node's history in the place of `theirs`, which `peer` is in.
    fn replaces(&self, peer: NodeId, theirs: Generation) -> bool {
        let own = self.election.promised().generation;
        let is_recalled = self.overwrite.notice(self.members.list(), peer).overwrites
            || self.mutants.has(Mutant::HighestGenerationWins);
        (self.ancestry.replaces(own, theirs) || (is_recalled && own.outranks(theirs)))
            && !self.mutants.has(Mutant::PreferEarlierChoice)
    }

    pub(super) fn has_removed(&self, node: NodeId) -> bool {
        self.members.list().find(node).and_then(ListedMember::role) == Some(MemberRole::Removed)
    }
}
