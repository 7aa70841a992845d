//! The votes of the nodes that never lead (`DELTACONTROL_ALWAYS_SLAVE`).
//!
//! Such nodes may all be lost together, and an election after a power loss needs every voter. So
//! they are observers, except for one *tie-breaker* beside an even number of main voters, and the
//! leader replaces a tie-breaker that is silent. If it has no replacement, it first waits for as long
//! as a reboot takes. Each step is an ordinary single-server change.
//!
//! A cluster that began without [`Capability::MarkedTieBreaker`] keeps its voters: as many such
//! nodes vote as leave the main voters a majority. That ends when an operator promotes one as the
//! only tie-breaker.

use super::changes::MembershipChange;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::types::{Nanos, NodeId};

/// A tie-breaker that is silent for this long gives its vote to a spare that answers, ns.
const SILENCE_NS: u64 = 10 * Nanos::SECOND;

/// What this node has heard from a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heard {
    /// `None` until the member has said so to this process.
    pub(crate) never_leads: Option<bool>,
    pub(crate) is_present: bool,
    pub(crate) silence_ns: u64,
    /// It has been silent for longer than a reboot takes.
    pub(crate) is_gone: bool,
}

/// A change of one member's vote or marks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Adjustment {
    pub(crate) change: MembershipChange,
    /// The member's `solo` afterwards.
    pub(crate) marks: u8,
}

impl Adjustment {
    const fn voter(member: &ListedMember, marks: u8) -> Self {
        let change = MembershipChange::Promote { node: member.node(), priority: member.priority };
        Self { change, marks }
    }

    const fn spare(member: &ListedMember, marks: u8) -> Self {
        Self { change: MembershipChange::Demote(member.node()), marks: marks | ListedMember::SPARE }
    }
}

/// What an operator's promotion of a member would be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Promotion {
    Ordinary,
    /// The member becomes the tie-breaker.
    TieBreaker,
    /// The member never leads, and there is no vote for it.
    Refused,
}

/// The voters of a member list, divided into main nodes and those that never lead.
pub(crate) struct Votes<'a, H> {
    list: &'a MemberList,
    founding_level: u64,
    heard: H,
}

const fn is_marked(member: &ListedMember) -> bool {
    member.solo & ListedMember::TIE_BREAKER != 0
}

impl<'a, H: Fn(NodeId) -> Heard> Votes<'a, H> {
    pub(crate) const fn new(list: &'a MemberList, founding_level: u64, heard: H) -> Self {
        Self { list, founding_level, heard }
    }

    /// The change that the leader makes next.
    pub(crate) fn next_change(&self) -> Option<Adjustment> {
        let has_left_mode = |it: &&ListedMember| is_marked(it) && !self.never_leads(it);
        if let Some(member) = self.voters().find(has_left_mode) {
            return Some(Adjustment::voter(member, 0));
        }
        if self.has_one_tie_breaker() { self.towards_one() } else { self.towards_most() }
    }

    pub(crate) fn promotion(&self, node: NodeId) -> Promotion {
        if self.list.find(node).is_none_or(|it| it.is_voter() || !self.never_leads(it)) {
            return Promotion::Ordinary;
        }
        if self.is_standby(node) {
            // It gets no vote now, and the leader of its site will count again.
            Promotion::Ordinary
        } else if self.has_tie() {
            Promotion::TieBreaker
        } else if self.has_room() && !self.began_with_marks() {
            Promotion::Ordinary
        } else {
            Promotion::Refused
        }
    }

    /// Whether `node` never leads, and would keep its vote if it were lost.
    pub(crate) fn is_fixed(&self, node: NodeId) -> bool {
        !self.has_one_tie_breaker() && self.slave_voters().any(|it| it.node() == node)
    }

    fn towards_one(&self) -> Option<Adjustment> {
        let wanted = usize::from(self.main_voters().is_multiple_of(2));
        if let Some(member) = self.most_dispensable() {
            let heard = self.heard(member);
            // Without its vote and without a spare's, the loss of a main node would stop the cluster
            // even after the tie-breaker has returned.
            let is_replaced = heard.silence_ns >= SILENCE_NS && self.spares().next().is_some();
            if heard.is_gone || is_replaced || self.slave_voters().count() > wanted {
                return Some(Adjustment::spare(member, ListedMember::TIE_BREAKER));
            }
            if !is_marked(member) {
                return Some(Adjustment::voter(member, ListedMember::TIE_BREAKER));
            }
        }
        // A returning main node comes first, because it decides whether there is a tie.
        if let Some(member) = self.spares().find(|it| !self.never_leads(it)) {
            return Some(Adjustment::voter(member, 0));
        }
        let member = self.spares().next().filter(|_| self.has_tie())?;
        Some(Adjustment::voter(member, ListedMember::TIE_BREAKER))
    }

    fn towards_most(&self) -> Option<Adjustment> {
        if self.slave_voters().count() >= self.main_voters() {
            return Some(Adjustment::spare(self.most_dispensable()?, 0));
        }
        let member = self.spares().find(|it| !self.never_leads(it) || self.has_room())?;
        // A voter that has not been heard may never lead either.
        let knows_all = self.voters().all(|it| self.heard(it).never_leads.is_some());
        knows_all.then(|| Adjustment::voter(member, 0))
    }

    const fn began_with_marks(&self) -> bool {
        Capability::MarkedTieBreaker.is_enabled_at(self.founding_level)
    }

    fn has_one_tie_breaker(&self) -> bool {
        self.began_with_marks()
            || (self.list.members().any(is_marked) && self.slave_voters().all(is_marked))
    }

    fn has_tie(&self) -> bool {
        self.main_voters().is_multiple_of(2) && self.slave_voters().next().is_none()
    }

    /// Whether the main voters would be a majority beside one more voter.
    fn has_room(&self) -> bool {
        self.main_voters() > self.slave_voters().count() + 1
    }

    /// An absent one goes first, or the others could fall short of a majority.
    fn most_dispensable(&self) -> Option<&ListedMember> {
        self.slave_voters().max_by_key(|it| (!self.heard(it).is_present, !is_marked(it)))
    }

    /// The observers that have lost their vote to their mode, and could take one now.
    fn spares(&self) -> impl Iterator<Item = &ListedMember> {
        self.list.members().filter(|it| it.solo & ListedMember::SPARE != 0).filter(|it| {
            let heard = self.heard(it);
            heard.is_present && heard.never_leads.is_some() && !self.is_standby(it.node())
        })
    }

    fn main_voters(&self) -> usize {
        self.voters().filter(|it| !self.never_leads(it)).count()
    }

    fn slave_voters(&self) -> impl Iterator<Item = &ListedMember> {
        self.voters().filter(|it| self.never_leads(it))
    }

    fn voters(&self) -> impl Iterator<Item = &ListedMember> {
        self.list.members().filter(|it| it.is_voter())
    }

    /// The mark speaks for a tie-breaker that was lost before this process started.
    fn never_leads(&self, member: &ListedMember) -> bool {
        self.heard(member).never_leads.unwrap_or(is_marked(member))
    }

    fn is_standby(&self, node: NodeId) -> bool {
        self.list.sites().is_some_and(|sites| sites.is_standby(node))
    }

    fn heard(&self, member: &ListedMember) -> Heard {
        (self.heard)(member.node())
    }
}

#[cfg(test)]
mod tests;
