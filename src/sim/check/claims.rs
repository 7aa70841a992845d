//! Compares what nodes tell the operator about the members with the member lists that are committed, and
//! what they tell subscribers about missing messages with the holes in their stores.
//!
//! # Invariants
//!
//! * `operator_success`: a member change that is reported as done is committed, and has its effect.
//! * `operator_success`: a site switch that is reported as done is committed, and no other site votes.
//! * `operator_success`: a node reports its own removal only if a committed list has removed it.
//! * `stream_history`: a node says that it is restoring messages exactly while it lacks some that are
//!   not lost. A subscriber waits for the former, and gives the latter up.

use std::collections::BTreeMap;

use super::{Checked, Violation};
use crate::host::machine::Process;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::link::ListInForce;
use quorate_base::types::{Commit, NodeId, Sequence};
use quorate_control::membership::changes::{ChangeProgress, Changes, MembershipChange};
use quorate_control::output::Report;

#[derive(Default)]
pub(super) struct Claims {
    /// The lists that some core has seen committed.
    committed: BTreeMap<Sequence, MemberList>,
    /// By node: the number of the operator's open request, and what it asks for.
    asked: BTreeMap<usize, (u64, MembershipChange)>,
}

fn role(list: &MemberList, node: NodeId) -> Option<MemberRole> {
    list.find(node).and_then(ListedMember::role)
}

fn will_vote(list: &MemberList, node: NodeId) -> bool {
    list.sites().is_some_and(|sites| sites.is_standby(node) && sites.is_eligible(node))
}

fn has_effect(list: &MemberList, change: MembershipChange) -> bool {
    match change {
        MembershipChange::Add { member, .. } => {
            role(list, member.node()) == Some(MemberRole::Observer)
        }
        // A member of a standby site gets its vote when that site becomes active.
        MembershipChange::Promote { node, .. } => list.votes(node) || will_vote(list, node),
        MembershipChange::Demote(node) => role(list, node) == Some(MemberRole::Observer),
        MembershipChange::Remove(node) => role(list, node) == Some(MemberRole::Removed),
        MembershipChange::Rank { node, priority } => {
            list.find(node).is_some_and(|member| member.priority == priority)
        }
        // The operators that ask for these check their effects.
        MembershipChange::Solo { .. }
        | MembershipChange::Move { .. }
        | MembershipChange::Readdress(_)
        | MembershipChange::Sites(_) => true,
    }
}

fn require(holds: bool, node: usize, claim: impl core::fmt::Debug, members: &Changes) -> Checked {
    if holds {
        return Ok(());
    }
    let entry = members.sequence();
    let text = format!("node {node} reports {claim:?} with entry {entry}: {:?}", members.list());
    Err(Violation::new("operator_success", text))
}

/// Checks what the node would now tell a subscriber that asks for a missing message.
pub(super) fn restoring(node: usize, process: &Process) -> Checked {
    let Some(output) = &process.output else { return Ok(()) };
    let holes = output.store.history().completeness();
    let is_restoring = output.reader.is_restoring();
    if is_restoring == (holes.missing > holes.lost) {
        return Ok(());
    }
    let claim = if is_restoring { "restores messages" } else { "restores nothing" };
    Err(Violation::new("stream_history", format!("node {node} {claim}, and has {holes:?}")))
}

impl Claims {
    /// Notes the list of a core, once that core has committed it.
    pub(super) fn see_list(&mut self, list: &ListInForce, commit: Commit) {
        if list.end <= commit.0 {
            self.committed.entry(list.sequence).or_insert(list.list);
        }
    }

    pub(super) fn note_request(&mut self, node: usize, number: u64, change: MembershipChange) {
        self.asked.insert(node, (number, change));
    }

    fn is_committed(&self, members: &Changes) -> bool {
        self.committed.get(&members.sequence()) == Some(members.list())
    }

    /// Checks the answer to the request at `node`, if that has just become a success.
    pub(super) fn answer(&mut self, node: usize, members: &Changes) -> Checked {
        let Some(&(number, change)) = self.asked.get(&node) else { return Ok(()) };
        if members.fate() != (number, ChangeProgress::Done) {
            return Ok(());
        }
        self.asked.remove(&node);
        let is_true = self.is_committed(members) && has_effect(members.list(), change);
        require(is_true, node, change, members)
    }

    pub(super) fn report(&self, node: usize, report: &Report, members: &Changes) -> Checked {
        let is_true = match report {
            Report::SiteSwitchDone(site) => {
                let sites = members.list().sites().filter(|sites| sites.active() == *site);
                let mut voters = members.list().members().filter(|member| member.is_voter());
                let is_switched =
                    sites.is_some_and(|sites| voters.all(|it| !sites.is_standby(it.node())));
                is_switched && self.is_committed(members)
            }
            Report::Removed { .. } => {
                let own = NodeId(node as u16);
                self.committed.values().any(|list| role(list, own) == Some(MemberRole::Removed))
            }
            _ => true,
        };
        require(is_true, node, report, members)
    }
}
