//! The two modes of Delta Control on a running node: nodes that never lead, and the start-up
//! overwrite, both on the node that uses it and on those that it overwrites.
//!
//! # Invariants
//!
//! * A node overwrites only during its start: before it has followed a leader, or led for a while.
//! * A node discards entries without an operator only for a generation that is an overwrite.

use crate::control::election::{Election, Member};
use crate::control::event::{CatchUpFailure, Event};
use crate::control::forced_recovery::online::{
    Conflict, Encounter, Notice, Reaction, is_only_voter,
};
use crate::control::message::{Envelope, Message, VoterStatus};
use crate::control::monitor::view::View;
use crate::frame::members::{ListedMember, MemberList};
use crate::limits::NODES_MAX;
use crate::link::{CoreEvent, CoreToControl};
use crate::mutants::{Mutant, Mutants};
use crate::types::{Generation, Nanos, NodeId};

/// Leader timeouts after which a node's start has settled, with or without a leader.
const SETTLE_TIMEOUTS: u64 = 10;
const SETTLE_NS_MIN: u64 = 5 * Nanos::SECOND;

/// The state that outlives the restarts within a process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Modes {
    /// `DELTACONTROL_ALWAYS_SLAVE`.
    pub(crate) always_follower: bool,
    /// The start-up overwrite may still act.
    pub(crate) armed: bool,
    /// The driver restarts the node, and carries out orders.
    pub(crate) supervised: bool,
    /// The last generation for which a discard was ordered. A failure must not repeat forever.
    pub(crate) discarded_for: Option<Generation>,
}

/// The node's state when a message arrives.
#[derive(Clone, Copy)]
pub(in crate::control) struct Situation<'a> {
    pub(in crate::control) now: Nanos,
    pub(in crate::control) list: &'a MemberList,
    pub(in crate::control) election: &'a Election,
    pub(in crate::control) view: &'a View,
    /// The generation of the last entry.
    pub(in crate::control) log: Generation,
    /// The node is about to restart for an order.
    pub(in crate::control) has_order: bool,
}

#[derive(Debug)]
pub(crate) struct Overwrite {
    own: NodeId,
    modes: Modes,
    settle_ns: u64,
    /// By node id, including this node.
    never_leads: [bool; NODES_MAX],
    conflict: Option<Conflict>,
    mutants: Mutants,
}

impl Overwrite {
    pub(in crate::control) fn new(
        own: NodeId,
        modes: Modes,
        leader_timeout_ns: u64,
        mutants: Mutants,
    ) -> Self {
        let mut never_leads = [false; NODES_MAX];
        never_leads[usize::from(own.0)] = modes.always_follower;
        let settle_ns = (SETTLE_TIMEOUTS * leader_timeout_ns).max(SETTLE_NS_MIN);
        Self { own, modes, settle_ns, never_leads, conflict: None, mutants }
    }

    pub(crate) const fn modes(&self) -> Modes {
        self.modes
    }

    pub(in crate::control) const fn conflict(&self) -> Option<Conflict> {
        self.conflict
    }

    pub(crate) fn never_leads(&self, node: NodeId) -> bool {
        self.never_leads.get(usize::from(node.0)) == Some(&true)
    }

    /// `members` as elections must see them: a node that never leads has priority 0. Candidates
    /// then copy its log if that is the newest, instead of waiting for it to campaign.
    pub(in crate::control) fn electorate(&self, mut members: Vec<Member>) -> Vec<Member> {
        for member in members.iter_mut().filter(|member| self.never_leads(member.node)) {
            member.priority = 0;
        }
        members
    }

    /// The flags of a message to `to`.
    pub(in crate::control) fn notice(&self, list: &MemberList, to: NodeId) -> Notice {
        let marked = list.find(to).is_some_and(|to| to.solo & ListedMember::OVERWRITTEN != 0);
        let overwrites = marked
            || (self.mutants.has(Mutant::OverwriteUnmarked) && is_only_voter(list, self.own));
        Notice { never_leads: self.never_leads(self.own), overwrites, diverged: false }
    }

    /// Records whether another member may lead. Returns whether the electorate has changed.
    pub(in crate::control) fn record_eligibility(&mut self, from: NodeId, notice: Notice) -> bool {
        let known = self.never_leads.get_mut(usize::from(from.0)).filter(|_| from != self.own);
        known.is_some_and(|known| {
            core::mem::replace(known, notice.never_leads) != notice.never_leads
        })
    }

    pub(in crate::control) fn on_core(&mut self, notification: &CoreToControl) {
        match notification {
            CoreToControl::Event(CoreEvent::KeepsLog { .. }) => {
                self.conflict = Some(Conflict::ExtraEntries);
            }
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

    pub(in crate::control) fn on_catch_up(&mut self, event: &Event) {
        if let Event::CatchUpFailed { why: CatchUpFailure::OtherGeneration, .. } = event {
            self.conflict.get_or_insert(Conflict::UnknownPoint);
        }
    }

    /// Ends the start of a node that has led for a while without meeting another cluster.
    pub(in crate::control) fn tick(&mut self, now: Nanos, election: &Election, view: &View) {
        if election.leads() && view.quorum() && view.age_ns(now) >= self.settle_ns {
            self.modes.armed = false;
        }
    }

    /// What to do about a member's message. Each order is given once.
    pub(in crate::control) fn react(
        &mut self,
        envelope: &Envelope,
        notice: Notice,
        situation: &Situation<'_>,
    ) -> Option<Reaction> {
        let Situation { now, list, election, view, log, has_order } = *situation;
        let (from, theirs) = (envelope.from, envelope.leadership.generation);
        let leaderless = !view.quorum() && view.age_ns(now) >= self.settle_ns;
        let has_history = election.standing() != VoterStatus::Stateless;
        let encounter = Encounter {
            own: election.promised().generation,
            log,
            conflict: self.conflict,
            armed: self.modes.armed,
            isolated: has_history && (leaderless || is_only_voter(list, self.own)),
            theirs,
            calls: matches!(envelope.message, Message::Lead { .. }),
            from_leader: election.is_led_by(from),
            overwrites: notice.overwrites,
            diverged: notice.diverged,
        };
        self.modes.armed &= !encounter.is_overwritten();
        let reaction = encounter.reaction()?;
        match reaction {
            _ if !self.modes.supervised || has_order => return None,
            Reaction::Discard(_) if self.modes.discarded_for == Some(theirs) => return None,
            Reaction::Discard(_) => self.modes.discarded_for = Some(theirs),
            Reaction::Overwrite => self.modes.armed = false,
        }
        Some(reaction)
    }
}
