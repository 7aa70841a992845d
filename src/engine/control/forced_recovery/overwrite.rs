//! The two modes of Delta Control on a running node: nodes that never lead, and the start-up
//! overwrite, both on the node that uses it and on those that it overwrites.
//!
//! # Invariants
//!
//! * A node overwrites only during its start: before it has followed a leader, or led for a while.
//! * A node discards entries without an operator only for a generation that is an overwrite.

use crate::election::{Election, Member};
use crate::event::{CatchUpFailure, Event};
use crate::forced_recovery::online::{Conflict, Encounter, Notice, Reaction, is_only_voter};
use crate::forced_recovery::precedence::Activity;
use crate::message::{Envelope, VoterStatus};
use crate::monitor::view::View;
use quorate_base::frame::history::Seen;
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::generations::{Discarded, RestoredPoint, Wait};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{CoreEvent, CoreToControl};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Generation, Nanos, NodeId};

/// Leader timeouts after which a node's start has settled, with or without a leader.
const SETTLE_TIMEOUTS: u64 = 10;
const SETTLE_NS_MIN: u64 = 5 * Nanos::SECOND;

/// The state that outlives the restarts within a process.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools)] // independent facts
pub struct Modes {
    /// `DELTACONTROL_ALWAYS_SLAVE`.
    pub always_follower: bool,

    /// The start-up overwrite may still act.
    pub armed: bool,
    /// The driver restarts the node, and carries out orders.
    pub supervised: bool,
    /// The last generation for which a discard was ordered. A failure must not repeat forever.
    pub discarded_for: Option<Generation>,
    /// An operator has set data of this node aside, so it never creates an empty cluster.
    pub was_set_aside: bool,
    /// An operator's recovery makes the new history count as serving from its start.
    pub activity: Activity,
    /// The other histories that the last controller had heard of, for the plan of its order.
    pub seen: Seen,
    /// The driver reads this and the next two from the data directory at each start.
    pub wait: Option<Wait>,
    pub restored: Option<RestoredPoint>,
    pub unreported: Option<Discarded>,
}

/// The node's state when a message arrives.
#[derive(Clone, Copy)]
pub(crate) struct Situation<'a> {
    pub(crate) now: Nanos,
    pub(crate) list: &'a MemberList,
    pub(crate) election: &'a Election,
    pub(crate) view: &'a View,
    /// The generation of the last entry.
    pub(crate) log: Generation,
    /// The node is about to restart for an order.
    pub(crate) has_order: bool,
    /// The sender's history has a leader or keeps this node waiting, and the node has its verdict.
    pub(crate) calls: bool,
    /// The sender's history holds this node's commands, or has given them up.
    pub(crate) may_discard: bool,
}

#[derive(Debug)]
pub struct Overwrite {
    own: NodeId,
    modes: Modes,
    settle_ns: u64,
    /// By node id, including this node. `None` until the node has said it.
    never_leads: [Option<bool>; NODES_MAX],
    conflict: Option<Conflict>,
    mutants: Mutants,
}

impl Overwrite {
    pub(crate) fn new(
        own: NodeId,
        modes: &Modes,
        leader_timeout_ns: u64,
        mutants: Mutants,
    ) -> Self {
        let mut never_leads = [None; NODES_MAX];
        never_leads[usize::from(own.0)] = Some(modes.always_follower);
        let settle_ns = (SETTLE_TIMEOUTS * leader_timeout_ns).max(SETTLE_NS_MIN);
        Self { own, modes: *modes, settle_ns, never_leads, conflict: None, mutants }
    }

    #[must_use]
    pub const fn modes(&self) -> Modes {
        self.modes
    }

    pub(crate) const fn conflict(&self) -> Option<Conflict> {
        self.conflict
    }

    #[must_use]
    pub fn never_leads(&self, node: NodeId) -> bool {
        self.says_it_never_leads(node) == Some(true)
    }

    pub(crate) fn says_it_never_leads(&self, node: NodeId) -> Option<bool> {
        *self.never_leads.get(usize::from(node.0))?
    }

    /// `members` as elections must see them: a node that never leads has priority 0. Candidates
    /// then copy its log if that is the newest, instead of waiting for it to campaign.
    pub(crate) fn electorate(&self, mut members: Vec<Member>) -> Vec<Member> {
        for member in members.iter_mut().filter(|member| self.never_leads(member.node)) {
            member.priority = 0;
        }
        members
    }

    /// The flags of a message to `to`.
    pub(crate) fn notice(&self, list: &MemberList, to: NodeId) -> Notice {
        let marked = list.find(to).is_some_and(|to| to.solo & ListedMember::OVERWRITTEN != 0);
        let overwrites = marked
            || (self.mutants.has(Mutant::OverwriteUnmarked) && is_only_voter(list, self.own));
        Notice {
            never_leads: self.never_leads(self.own),
            overwrites,
            diverged: false,
            founds: false,
            idle: false,
        }
    }

    /// Records whether another member may lead. Returns whether the electorate has changed.
    pub(crate) fn record_eligibility(&mut self, from: NodeId, notice: Notice) -> bool {
        let known = self.never_leads.get_mut(usize::from(from.0)).filter(|_| from != self.own);
        known.is_some_and(|known| {
            known.replace(notice.never_leads).unwrap_or(false) != notice.never_leads
        })
    }

    pub(crate) fn on_core(&mut self, notification: &CoreToControl) {
        match notification {
            CoreToControl::Event(CoreEvent::KeepsLog { .. }) => {
                self.conflict = Some(Conflict::ExtraEntries);
            }
            CoreToControl::Event(CoreEvent::Diverged { .. }) => self.on_unusable_log(),
            // The conflict was with another leader.
            CoreToControl::Fenced { .. } => self.conflict = None,
            CoreToControl::Entered { leads, .. } => {
                self.conflict = None;
                // The node has joined, so a later conflict is not one of its start.
                self.modes.armed &= *leads;
            }
            _ => {}
        }
    }

    pub(crate) fn on_catch_up(&mut self, event: &Event) {
        match event {
            Event::CatchUpFailed { why: CatchUpFailure::OtherGeneration, .. } => {
                self.on_unusable_log();
            }
            Event::CatchUpStarted { .. } => self.conflict = None,
            _ => {}
        }
    }

    /// The leader cannot continue this node's log, although the search has found no divergence.
    pub(crate) fn on_unusable_log(&mut self) {
        self.conflict.get_or_insert(Conflict::UnknownPoint);
    }

    /// Ends the start of a node that has led for a while without meeting another cluster.
    pub(crate) fn tick(&mut self, now: Nanos, election: &Election, view: &View) {
        if election.leads() && view.quorum() && view.age_ns(now) >= self.settle_ns {
            self.modes.armed = false;
        }
    }

    /// What to do about a member's message. Each order is given once.
    pub(crate) fn react(
        &mut self,
        envelope: &Envelope,
        notice: Notice,
        situation: &Situation<'_>,
    ) -> Option<Reaction> {
        let Situation { now, list, election, view, log, has_order, calls, may_discard } =
            *situation;
        let (from, theirs) = (envelope.from, envelope.leadership.generation);
        let leaderless = !view.quorum() && view.age_ns(now) >= self.settle_ns;
        let has_history = election.standing() != VoterStatus::Stateless;
        let encounter = Encounter {
            own: election.promised().generation,
            log,
            conflict: self.conflict,
            armed: self.modes.armed,
            isolated: has_history && (leaderless || is_only_voter(list, self.own)),
            is_leaving: election.is_outlived(),
            theirs,
            calls,
            from_leader: election.is_led_by(from),
            overwrites: notice.overwrites,
            diverged: notice.diverged,
        };
        self.modes.armed &= !encounter.is_overwritten();
        let reaction = encounter.reaction()?;
        match reaction {
            _ if !self.modes.supervised || has_order => return None,
            Reaction::Discard(_) if !may_discard || self.modes.discarded_for == Some(theirs) => {
                return None;
            }
            Reaction::Discard(_) => self.modes.discarded_for = Some(theirs),
            Reaction::Overwrite => self.modes.armed = false,
        }
        Some(reaction)
    }
}
