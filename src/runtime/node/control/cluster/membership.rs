//! The members' addresses, the admin command `members`, and the events about the member list.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::Value;

use super::address_book::AddressBook;
pub(crate) use super::address_book::configured;
use crate::node::control::core_link::CoreLink;
use quorate_admin::members::{ChangeState, ChangeStatus, LocatedMember, Member, Members};
use quorate_admin::protocol::codec::to_json;
use quorate_admin::telemetry::event_sink::{AuditOutcome, EventSink};
use quorate_base::frame::levels::NAMES_LEVEL;
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::link::{CoreRole, ListInForce, SharedWords, Wake};
use quorate_base::types::{Commit, Nanos, NodeId, Position};
use quorate_control::changes::{ChangeProgress, Changes};
use quorate_control::controller::{Controller, Input};
use quorate_sdk::config::Settings;

/// The members' addresses.
pub(crate) struct Membership {
    pub(crate) addresses: AddressBook,
    /// See [`Membership::has_all_lists`].
    lists_requested: bool,
    /// The number, the sender and the command of a change that the controller can still refuse.
    asked: Option<(u64, String, String)>,
}

impl Membership {
    /// `logged` is the newest member list in the log, and `changes` is the controller's part.
    pub(crate) fn new(
        settings: &Settings,
        logged: &MemberList,
        changes: &mut Changes,
        wake: Arc<dyn Wake>,
        events: &mut EventSink,
    ) -> Self {
        let addresses = AddressBook::new(settings, logged, changes, wake, events);
        Self { addresses, lists_requested: false, asked: None }
    }

    /// Notes who has asked for the change with this number.
    pub(crate) fn attribute(&mut self, number: u64, who: &str, line: &str) {
        self.asked = Some((number, who.to_owned(), line.to_owned()));
    }

    /// Adds a second audit record if the controller has refused a change that was recorded as accepted.
    pub(crate) fn audit_refusal(&mut self, changes: &Changes, events: &mut EventSink) {
        if let (refused, ChangeProgress::Refused(why)) = changes.fate()
            && let Some((_, who, line)) = self.asked.take_if(|(number, ..)| *number == refused)
        {
            events.audit(&who, &line, AuditOutcome::Refused(&why), "");
        }
    }

    /// Follows DNS, and ends a `quorate readdress` once the log has the new addresses. Returns whether an address changed.
    pub(crate) fn follow_addresses(
        &mut self,
        now: Nanos,
        controller: &mut Controller,
        words: &SharedWords,
        core: &CoreLink,
        events: &mut EventSink,
    ) -> bool {
        let (own, leader) = (controller.members().own(), controller.view().leader());
        let mut has_moved = self.addresses.resolve(now, own, events);
        if self.addresses.is_readdressing() && self.has_all_lists(own, words, core) {
            let names_supported = controller.member_below(NAMES_LEVEL).is_none();
            let changes = controller.members_mut();
            changes.log_addresses(names_supported);
            let commit = Commit(Position(words.commit.load(Ordering::Acquire)));
            if changes.is_readdressed(commit, leader) {
                self.addresses.end_readdressing(changes, events);
                has_moved = true;
            }
        }
        has_moved
    }

    /// Whether this thread has seen every member list of earlier terms.
    ///
    /// The log holds them all once it reaches into the current term. The core passes a new list on
    /// before it reads its next message. So once it has read a message that was sent after that
    /// point, it has passed on every list.
    fn has_all_lists(&mut self, own: NodeId, words: &SharedWords, core: &CoreLink) -> bool {
        if self.lists_requested {
            return core.channels.to_core.is_empty() && core.channels.from_lists.is_empty();
        }
        let load = |word: &AtomicU64| word.load(Ordering::Acquire);
        self.lists_requested = words.role() != CoreRole::Idle
            && load(&words.last_generation) == load(&words.generation)
            && load(&words.last_term) == load(&words.term);
        if self.lists_requested {
            core.send(self.addresses.repeat_order(own));
        }
        false
    }

    /// The answer to the admin command `members`.
    pub(crate) fn status(&self, controller: &Controller) -> Members {
        let changes = controller.members();
        let locate = |(mut member, located): (Member, &ListedMember)| {
            // A removed node may never receive the list that removes it.
            if member.node == changes.own().0 && controller.is_removed() {
                member.role = Some(MemberRole::Removed.name().to_owned());
            }
            let address = Some(SocketAddr::from(located.data));
            let address = address.filter(|at| !at.ip().is_unspecified());
            let reachable = Some(controller.election().is_present(NodeId(member.node)));
            LocatedMember::new(member, address, reachable)
        };
        let members = Member::all(changes.list()).zip(self.addresses.located().all());
        let (number, status) = changes.fate();
        let (state, why) = match status {
            ChangeProgress::Open(why) => (ChangeState::Open, why),
            ChangeProgress::Done => (ChangeState::Done, None),
            ChangeProgress::Refused(why) => (ChangeState::Refused, Some(why)),
        };
        let members = members.map(locate).collect();
        let from = if changes.is_logged() { "log" } else { "configuration" }.to_owned();
        let change = ChangeStatus::new(number, state, why.map(|why| why.to_string()));
        let fixed_slave_voters = controller.fixed_slave_voters().map(|node| node.0).collect();
        Members::new(members, from, change, fixed_slave_voters)
    }
}

/// Passes a list from the core to the controller, and reports it.
pub(crate) fn adopt(
    now: Nanos,
    list: &ListInForce,
    controller: &mut Controller,
    events: &mut EventSink,
) {
    // The first list after a start was in the log all along, so it is not a change.
    let is_change = controller.members().is_logged() || controller.view().leader().is_some();
    let before: Vec<_> = current(controller.members().list()).collect();
    controller.handle(now, Input::Members(list));
    let members: Vec<_> = current(controller.members().list()).collect();
    let text = members.iter().map(describe).collect::<Vec<_>>().join(", ");
    events.member_list(&to_json(&members), &text);
    if is_change {
        report_changes(controller.members().own(), &before, &members, events);
    }
}

/// The members that have not been removed.
fn current(list: &MemberList) -> impl Iterator<Item = Member> + '_ {
    Member::all(list).filter(|member| !member.is_removed())
}

fn describe(member: &Member) -> String {
    let Member { node, role, priority, data, .. } = member;
    let solo = member.solo_wait_s.map(|s| format!(", may continue alone after {s} s"));
    let (role, solo) = (role.as_deref().unwrap_or_default(), solo.unwrap_or_default());
    format!("{node} {role}{solo} (priority {priority}, {data})")
}

/// Reports added and removed members, and changed priorities.
fn report_changes(own: NodeId, before: &[Member], now: &[Member], events: &mut EventSink) {
    for Member { node, name, priority, data, .. } in now {
        match before.iter().find(|member| member.node == *node) {
            None => events.member_added(*node, name, data),
            Some(Member { priority: was, .. }) if was != priority => {
                events.priority_changed(*node, *priority, *was);
            }
            Some(_) => {}
        }
    }
    let is_removed = |old: &&Member| now.iter().all(|member| member.node != old.node);
    for Member { node, name, .. } in before.iter().filter(is_removed) {
        if *node == own.0 {
            events.node_removed();
        } else {
            events.member_removed(*node, name);
        }
    }
}

/// Every entry of a member list as JSON, with DNS names in the addresses.
#[must_use]
pub fn members_json(list: &MemberList) -> Vec<Value> {
    Member::all(list).map(|member| to_json(&member)).collect()
}

/// One entry of a member list as JSON. [`members_json`] adds DNS names.
#[must_use]
pub fn member_json(member: &ListedMember) -> Value {
    to_json(&Member::new(member, None))
}
