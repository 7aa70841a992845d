//! The members' addresses, the admin command `members`, and the events about the member list.

use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::Value;

use super::address_book::AddressBook;
pub(crate) use super::address_book::configured;
use quorate_admin::members::{ChangeState, ChangeStatus, LocatedMember, Member, Members};
use quorate_admin::protocol::codec::to_json;
use quorate_admin::telemetry::event_sink::{AuditOutcome, EventSink};
use quorate_base::frame::members::{ListedMember, MemberList, MemberRole};
use quorate_base::link::{ListInForce, Wake};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::{Controller, Input};
use quorate_control::membership::changes::{ChangeProgress, Changes};
use quorate_sdk::config::Settings;

/// The members' addresses.
pub(crate) struct Membership {
    pub(crate) addresses: AddressBook,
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
        Self { addresses, asked: None }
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
