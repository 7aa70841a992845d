//! Says why a node does not serve its history, and what it has to give up.

use core::sync::atomic::Ordering::{Acquire, Relaxed};

use super::HistoryView;
use crate::election::CoreStatus;
use crate::forced_recovery::online::Conflict;
use crate::forced_recovery::precedence::HistoryNotice;
use crate::history::meetings::Comparison;
use crate::message::VoterStatus;
use quorate_base::frame::history::Seen;
use quorate_base::frame::members::{ListedMember, MemberRole};
use quorate_base::generations::{Holding, RestoredPoint, Superseded, Wait};
use quorate_base::types::{Generation, NodeId, Position, Sequence};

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

impl HistoryView<'_> {
    /// What this node holds, beside each other history that it hears.
    #[must_use]
    pub fn comparisons(&self) -> Vec<Comparison> {
        let now = self.node.now;
        let mut all = self.arbiter.meetings.comparisons(now);
        // A meeting outlasts the moment at which this node joins the other side.
        all.retain(|it| it.generation != self.log_generation());
        all
    }

    /// The last [`HistoryView::comparisons`] since this node started, even with nodes that are now silent.
    #[must_use]
    pub fn last_comparisons(&self) -> Vec<Comparison> {
        self.arbiter.meetings.last_comparisons(self.log_generation())
    }

    /// Why this node does not serve, if another history does so in place of that in its log.
    #[must_use]
    pub fn superseded(&self) -> Option<Superseded> {
        let generation = self.election.promised().generation;
        if generation.is_abandoned() {
            return Some(Superseded::Abandoned(generation));
        }
        let heard = self.awaited_leader().map(|it| (it.leader, it.log));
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
        self.arbiter.stance.wait().filter(|_| !self.election.hears(self.node.now))
    }

    #[must_use]
    pub fn surplus(&self) -> Surplus {
        match (self.superseded(), self.node.overwrite.conflict()) {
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
            _ if self.arbiter.histories.has_diverged() => Surplus::Found(Conflict::UnknownPoint),
            (Some(Superseded::By(_)), None) => Surplus::Unknown,
            (None, None) => Surplus::None,
        }
    }

    /// The leader that this node would follow after a discard.
    #[must_use]
    pub fn leader_to_rejoin(&self) -> Option<NodeId> {
        self.awaited_leader().map(|it| it.leader).or(self
            .node
            .view
            .leader()
            .filter(|_| self.node.view.quorum()))
    }

    /// Whether a discard would give up a longer log than that of another history's leader.
    #[must_use]
    pub fn has_longer_log(&self) -> bool {
        self.awaited_leader().is_some_and(|leader| {
            let facts =
                self.comparisons().into_iter().find(|it| it.generation == leader.log.generation);
            leader.log.end < self.tail() && facts.is_none_or(|it| it.has_own_commands())
        })
    }

    /// Why a member in another history must not be recalled by this node's list.
    #[must_use]
    pub fn resistance(&self, node: NodeId) -> Option<Resistance> {
        let now = self.node.now;
        let theirs = self.arbiter.histories.encountered(now, node)?;
        let own = self.election.promised().generation;
        if own.outranks(theirs.generation) || theirs.generation.is_abandoned() {
            None
        } else if self.arbiter.histories.leads(now, node) {
            Some(Resistance::Leads)
        } else {
            let is_later = theirs.generation.is_forced() && theirs.generation.counter > own.counter;
            let facts =
                self.comparisons().into_iter().find(|it| it.generation == theirs.generation);
            let may_be_real = match facts {
                Some(it) => it.is_rival() && (is_later || it.theirs.id.number > it.own.id.number),
                // The member applies the older rule, and would not obey.
                None => is_later || theirs.end >= self.tail(),
            };
            may_be_real.then_some(Resistance::MayBeNewer)
        }
    }

    /// A history that waits while this one serves, although no operator has given up its commands.
    #[must_use]
    pub fn rival_history(&self) -> Option<Comparison> {
        let serves = self.node.view.quorum() && self.speaks_for().is_some();
        // A split brain has its own alarm.
        if !serves || self.arbiter.histories.rival().is_some() {
            return None;
        }
        self.comparisons().into_iter().find(Comparison::is_rival)
    }

    /// Whether this node waits for an operator, and still stops other histories.
    pub(crate) const fn contests(&self) -> bool {
        self.arbiter.stance.contests()
    }

    /// A member of another history that has a leader, or is about to elect one.
    pub(crate) fn healthy_rival(&self) -> Option<NodeId> {
        self.arbiter.meetings.healthy(self.node.now).find(|node| !self.has_removed(*node))
    }

    /// A forced generation must be higher than this one.
    pub(crate) fn highest_generation(&self) -> Generation {
        let awaited = self.arbiter.stance.wait().map(|wait| wait.theirs.generation);
        self.arbiter.histories.highest().max(awaited.unwrap_or_default())
    }

    /// The generation in which a removed member probably is.
    pub(crate) fn generation_of_removed(&self, node: NodeId) -> Option<Generation> {
        let heard = self.arbiter.histories.encountered(self.node.now, node);
        heard.map(|it| it.generation).or(self.arbiter.ancestry.last_replaced())
    }

    /// The logs of the nodes that pass the filter, which a plan must name.
    pub(crate) fn logs_of(&self, passes: impl Fn(NodeId) -> bool) -> Seen {
        self.arbiter.meetings.seen(passes)
    }

    /// Every log that this node hears, or has waited for.
    pub(crate) fn known_logs(&self) -> Seen {
        let awaited = self.arbiter.stance.wait().map(|wait| wait.seen()).unwrap_or_default();
        self.logs_of(|_| true).with(&awaited)
    }

    /// Whether a message of `peer` speaks for a history that this node must obey. `leads`: it is a
    /// leader's announcement.
    pub(crate) fn is_opposed_by(&self, peer: NodeId, leads: bool) -> bool {
        let meetings = &self.arbiter.meetings;
        if meetings.lacks_facts(peer) {
            return leads;
        }
        // In a contest, no leader announces itself.
        meetings.is_judged(peer) && (leads || self.contests())
    }

    /// Whether this node may discard its log for that of `peer` without an operator.
    pub(crate) fn may_discard_for(&self, peer: NodeId, generation: Generation) -> bool {
        let meetings = &self.arbiter.meetings;
        meetings.lacks_facts(peer) || meetings.may_discard_for(peer, generation)
    }

    /// Whether this node's log in `generation` has the history facts, or may soon have them.
    pub(crate) fn may_have_facts(&self, generation: Generation) -> bool {
        // A new leader's log can be empty when the core looks, and have the facts a moment later.
        // A follower may not have reached the entry with which they begin.
        self.arbiter.meetings.without_facts() != Some(generation) || self.trails_leader()
    }

    /// Whether this node has entered a generation, and still has the log of another.
    pub(crate) fn has_log_of_other_generation(&self) -> bool {
        let log = self.log_generation();
        log.counter > 0 && log != self.election.promised().generation
    }

    /// This node's leader, if this node can speak for that leader's history. A follower's log must
    /// hold the records.
    pub(crate) fn speaks_for(&self) -> Option<NodeId> {
        let follows = self.election.backs_leader(self.node.now)
            && self.arbiter.stance.wait().is_none()
            && self.log_generation() == self.election.promised().generation;
        self.election.leader().filter(|_| self.election.leads() || follows)
    }

    pub(crate) fn has_removed(&self, node: NodeId) -> bool {
        self.node.members.list().find(node).and_then(ListedMember::role)
            == Some(MemberRole::Removed)
    }

    /// Such a follower's log does not show its history's last command, so its leader decides.
    pub(super) fn trails_leader(&self) -> bool {
        let now = self.node.now;
        self.election.backs_leader(now)
            && !self.election.leads()
            && (self.node.is_behind
                || self.log_generation() != self.election.promised().generation
                || self.tail() < Position(self.node.words.leader_commit.load(Acquire)))
    }

    /// The restore that this node would undo by following a leader of `generation`.
    pub(super) fn undone_by(&self, generation: Generation) -> Option<RestoredPoint> {
        let is_unused =
            self.election.standing() == VoterStatus::Stateless && !self.election.is_copying();
        self.node.overwrite.modes().restored.filter(|point| is_unused && point.excludes(generation))
    }

    /// The notice of another history, while this node has no leader in its own.
    pub(super) fn awaited_leader(&self) -> Option<HistoryNotice> {
        let now = self.node.now;
        let own = self.election.promised().generation;
        self.arbiter.histories.other_leader(now).filter(|it| {
            let is_other = it.log.generation != own || self.undone_by(own).is_some();
            is_other && !self.has_removed(it.leader) && !self.election.hears(now)
        })
    }

    /// This node's log, with the generation that it has entered.
    pub(super) fn holding(&self) -> Holding {
        let entry = Sequence(self.node.words.tail_sequence.load(Relaxed));
        Holding { generation: self.election.promised().generation, entry, end: self.tail() }
    }

    pub(super) fn log_generation(&self) -> Generation {
        CoreStatus::of(self.node.words).recency.last.generation
    }

    pub(super) fn tail(&self) -> Position {
        Position(self.node.words.verified.load(Acquire))
    }
}
