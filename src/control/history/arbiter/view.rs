//! Says why a node does not serve its history, and brings back a node whose history has lost.

use core::sync::atomic::Ordering::Relaxed;

use super::Controller;
use crate::datagram::{Datagram, Sender};
use crate::election::CoreStatus;
use crate::forced_recovery::online::{Conflict, Order, Refusal};
use crate::forced_recovery::overwrite::Modes;
use crate::forced_recovery::precedence::{Activity, HistoryNotice};
use crate::history::stance::Cue;
use crate::message::{Envelope, Message, VoterStatus};
use crate::output::Output;
use quorate_base::frame::levels::LEVEL_7;
use quorate_base::frame::members::{ListedMember, MemberRole};
use quorate_base::generations::{Holding, RestoredPoint, Superseded, Wait};
use quorate_base::link::ControlToCore;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Generation, Nanos, NodeId, Sequence};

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

/// Why a member keeps `rejoin --site` from being accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resistance {
    Leads,
    /// It has more to lose than this history, or was forced after this one began.
    MayBeNewer,
}

impl Controller {
    /// Why this node does not serve, if another history does so in place of that in its log.
    #[must_use]
    pub fn superseded(&self) -> Option<Superseded> {
        let generation = self.election.promised().generation;
        if generation.is_abandoned() {
            return Some(Superseded::Abandoned(generation));
        }
        let heard = self.awaited_leader(self.now).map(|it| (it.leader, it.log));
        if let Some((leader, theirs)) = heard
            && let Some(point) = self.undone_by(theirs.generation)
        {
            return Some(Superseded::Restored { leader, theirs, kept: point.kept });
        }
        let own = Holding { generation: self.log_generation(), ..self.holding() };
        let stored = self.wait().map(|wait @ Wait { leader, theirs, .. }| {
            if wait.contests() {
                Superseded::Contests { node: leader, theirs, own }
            } else {
                Superseded::Waits { leader, theirs, own }
            }
        });
        let waits =
            heard.map(|(leader, theirs)| Superseded::Waits { leader, theirs, own }).or(stored);
        waits.or(self.election.superseded_by().map(Superseded::By))
    }

    /// Why this node elects no leader until an operator acts, while it has none.
    #[must_use]
    pub fn wait(&self) -> Option<Wait> {
        self.stance.wait().filter(|_| !self.election.hears(self.now))
    }

    #[must_use]
    pub fn surplus(&self) -> Surplus {
        match (self.superseded(), self.overwrite.conflict()) {
            (
                Some(
                    Superseded::Abandoned(_)
                    | Superseded::Waits { .. }
                    | Superseded::Contests { .. }
                    | Superseded::Restored { .. },
                ),
                _,
            ) => Surplus::Found(Conflict::OtherHistory),
            (_, Some(conflict)) => Surplus::Found(conflict),
            _ if self.histories.has_diverged() => Surplus::Found(Conflict::UnknownPoint),
            (Some(Superseded::By(_)), None) => Surplus::Unknown,
            (None, None) => Surplus::None,
        }
    }

    /// The leader that this node would follow after a discard.
    #[must_use]
    pub fn leader_to_rejoin(&self, now: Nanos) -> Option<NodeId> {
        self.awaited_leader(now)
            .map(|it| it.leader)
            .or(self.view.leader().filter(|_| self.view.quorum()))
    }

    /// Whether a discard would give up a longer log than that of another history's leader.
    #[must_use]
    pub fn has_longer_log(&self, now: Nanos) -> bool {
        self.awaited_leader(now).is_some_and(|leader| {
            let facts =
                self.comparisons(now).into_iter().find(|it| it.generation == leader.log.generation);
            leader.log.end < self.tail() && facts.is_none_or(|it| it.has_own_commands())
        })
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

    /// Why a member in another history must not be recalled by this node's list.
    #[must_use]
    pub fn resistance(&self, now: Nanos, node: NodeId) -> Option<Resistance> {
        let theirs = self.histories.encountered(now, node)?;
        let own = self.election.promised().generation;
        if own.outranks(theirs.generation) || theirs.generation.is_abandoned() {
            None
        } else if self.histories.leads(now, node) {
            Some(Resistance::Leads)
        } else {
            let is_later = theirs.generation.is_forced() && theirs.generation.counter > own.counter;
            let facts =
                self.comparisons(now).into_iter().find(|it| it.generation == theirs.generation);
            let may_be_real = match facts {
                Some(it) => it.is_rival() && (is_later || it.theirs.id.number > it.own.id.number),
                // The member applies the older rule, and would not obey.
                None => is_later || theirs.end >= self.tail(),
            };
            may_be_real.then_some(Resistance::MayBeNewer)
        }
    }

    /// The state for the next controller of this process.
    #[must_use]
    pub fn modes(&self) -> Modes {
        let activity = match self.order {
            Some(Order::Recover { .. } | Order::Overwrite { .. }) => Activity::Serving,
            Some(Order::Discard { .. }) => Activity::Starting,
            None => self.histories.activity(),
        };
        let awaited = self.stance.wait().map(|wait| wait.seen()).unwrap_or_default();
        let seen = self.meetings.seen(|_| true).with(&awaited);
        Modes { activity, seen, ..self.overwrite.modes() }
    }

    /// Takes what an election message says about its sender's history.
    pub(super) fn yield_to_peer(&mut self, now: Nanos, envelope: &Envelope, sender: &Sender) {
        let own = self.election.promised();
        let theirs = envelope.leadership.generation;
        if theirs == own.generation {
            self.cue(&Cue::Member(envelope.from));
            return self.adopt_activity(now, envelope, sender);
        }
        // A node without state has no history, and follows whichever leader announces itself.
        if theirs.counter == 0 || own.generation.counter == 0 {
            return;
        }
        if self.meetings.lacks_facts(envelope.from) {
            self.yield_by_activity(now, envelope, sender);
        }
    }

    /// A history stays active through a rolling restart, because its members tell each other.
    fn adopt_activity(&mut self, now: Nanos, envelope: &Envelope, sender: &Sender) {
        let serves = match envelope.message {
            Message::Announce(_) => {
                self.election.hears(now) && sender.notice.is_some_and(|it| !it.idle)
            }
            _ => sender.history.is_some_and(|it| it.activity == Activity::Serving),
        };
        if serves && !self.election.is_outlived() {
            self.histories.raise_activity(Activity::Serving);
        }
    }

    /// Whether the election must not see a message, because it could undo a restore to a point.
    pub(super) fn protects_restore(
        &mut self,
        now: Nanos,
        envelope: &Envelope,
        sender: &Sender,
    ) -> bool {
        if self.undone_by(envelope.leadership.generation).is_none() {
            return false;
        }
        if let Some(notice) = sender.history {
            self.histories.hear_other_leader(now, notice);
        }
        matches!(envelope.message, Message::Lead { .. } | Message::VoteRequest { .. })
    }

    /// The restore that this node would undo by following a leader of `generation`.
    fn undone_by(&self, generation: Generation) -> Option<RestoredPoint> {
        let is_unused =
            self.election.standing() == VoterStatus::Stateless && !self.election.is_copying();
        self.overwrite.modes().restored.filter(|point| is_unused && point.excludes(generation))
    }

    /// This node's leader, if this node can speak for that leader's history. A follower's log must
    /// hold the records.
    pub(super) fn speaks_for(&self) -> Option<NodeId> {
        let follows = self.election.backs_leader(self.now)
            && self.stance.wait().is_none()
            && self.log_generation() == self.election.promised().generation;
        self.election.leader().filter(|_| self.election.leads() || follows)
    }

    /// Follows the activity of this history and the wait, and tells the core whether it may answer.
    pub(super) fn tick_history(&mut self, now: Nanos) {
        let is_led = self.election.hears(now) && !self.election.is_outlived();
        if is_led && self.stance.wait().is_none() {
            self.histories.raise_activity(Activity::Idle);
            if self.histories.count_commands(self.shared.words().commands_applied.load(Relaxed)) {
                // Until the followers know this, they would store a wait for any rival that starts.
                self.election.announce_soon();
            }
        }
        self.cue(&Cue::Promised(self.election.promised()));
        if is_led && !self.election.leads() {
            self.cue(&Cue::Follows(now));
        }
        if let Some(record) = self.stance.record(now)
            && !self.mutants.has(Mutant::ForgetWait)
        {
            self.outputs.push(Output::Store(record));
        }
        if let Some(question) = self.meetings.tick(now) {
            self.outputs.push(Output::ToCore(question));
        }
        let is_outside =
            self.is_removed() || self.wait().is_some() || self.awaited_leader(now).is_some();
        if core::mem::replace(&mut self.core_refuses_reads, is_outside) != is_outside {
            self.outputs.push(Output::ToCore(ControlToCore::RefuseReads(is_outside)));
        }
        if self.levels.in_use() >= LEVEL_7
            && let Some(leader) = self.speaks_for().filter(|leader| *leader != self.own)
            && let Some(report) = self.discards.due(now)
        {
            self.send(leader, &Datagram::Discard(self.own, report));
        }
    }

    /// The notice of another history, while this node has no leader in its own.
    fn awaited_leader(&self, now: Nanos) -> Option<HistoryNotice> {
        let own = self.election.promised().generation;
        self.histories.other_leader(now).filter(|it| {
            let is_other = it.log.generation != own || self.undone_by(own).is_some();
            is_other && !self.has_removed(it.leader) && !self.election.hears(now)
        })
    }

    /// This node's log, with the generation that it has entered.
    pub(super) fn holding(&self) -> Holding {
        let entry = Sequence(self.shared.words().tail_sequence.load(Relaxed));
        Holding { generation: self.election.promised().generation, entry, end: self.tail() }
    }

    pub(super) fn log_generation(&self) -> Generation {
        CoreStatus::of(self.shared.words()).recency.last.generation
    }

    pub(super) fn has_removed(&self, node: NodeId) -> bool {
        self.members.list().find(node).and_then(ListedMember::role) == Some(MemberRole::Removed)
    }
}
