//! The member list on the control thread: its current state, requested changes, and the events that report them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

use super::address_book::AddressBook;
pub(crate) use super::address_book::configured;
use super::core_link::CoreLink;
use super::feature_level::{PeerLevels, ServiceFeatures};
use super::member_request::validate;
use crate::control::changes::{ChangeOutput, Changes, Fate};
use crate::control::election::Election;
use crate::control::message::{Envelope, Message};
use crate::frame::members::{ListedMember, MemberList, MemberRole};
use crate::journal::SegmentMemory;
use crate::journal::hot::HotLog;
use crate::link::{CoreToControl, ListInForce, SharedWords, Wake};
use crate::replica::alone::agreed;
use crate::replica::members::in_force;
use crate::runtime::admin::commands::{answer, invalid, refused};
use crate::runtime::admin::members::{
    ChangeAccepted, ChangeRequest, ChangeState, ChangeStatus, LocatedMember, Member, Members,
};
use crate::runtime::config::Settings;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::service::Service;
use crate::service::feature_gate::FeatureGate;
use crate::session::State;
use crate::types::{Applied, Commit, Generation, Nanos, NodeId, Position};

/// Longest wait for a change, ms.
const WAIT_MS_MAX: u64 = 600_000;
/// How often the designated primary's wait is doubled after failed attempts to continue alone.
const SOLO_DOUBLINGS_MAX: u32 = 7;
/// Least time between two notices to removed nodes that still send messages, ns.
const REMOVAL_NOTICE_NS: u64 = 100 * Nanos::MILLISECOND;
/// Time between two reports of too few voters, ns.
const FEW_VOTERS_NS: u64 = 60 * Nanos::SECOND;

/// The members and their control addresses.
pub(crate) struct Membership {
    pub(super) changes: Changes,
    pub(super) addresses: AddressBook,
    features: Option<ServiceFeatures>,
    pub(super) levels: PeerLevels,
    /// A candidate or leader that is only on a newer list than this node's, and its address.
    unlisted: Option<(NodeId, SocketAddr)>,
    few_voters_report_at: Nanos,
    /// See [`NodeOptions::alone_tries`](crate::runtime::NodeOptions::alone_tries).
    alone_tries: u32,
    /// Another node has reported that this node was removed.
    removed: bool,
    /// The address of a removed node that must be notified.
    notify: Option<SocketAddr>,
    notify_at: Nanos,
    /// See [`Membership::has_all_lists`].
    lists_requested: bool,
}

impl Membership {
    /// Starts with the configured list; the core then sends the logged one. `log`, of which `state` has applied everything below
    /// `applied`, decides whether this node may continue alone.
    pub(crate) fn new<M: SegmentMemory, S: Service>(
        settings: &Settings,
        alone_tries: u32,
        (log, state, applied): (&HotLog<M>, &State<S>, Applied),
        (wake, events): (Arc<dyn Wake>, &mut EventSink),
    ) -> Self {
        let (own, list) = (settings.node.id, configured(settings));
        let mut changes = Changes::new(own, list, ListInForce::default());
        if agreed(log, state, applied.0, own).is_some() {
            changes.grant();
        }
        let logged = in_force(log, state, applied.0).list;
        let addresses = AddressBook::new(settings, &logged, &mut changes, wake, events);
        Self {
            changes,
            addresses,
            features: state
                .service()
                .feature_gate()
                .map(|gate| ServiceFeatures::new(gate, settings)),
            levels: PeerLevels::default(),
            unlisted: None,
            few_voters_report_at: Nanos(0),
            alone_tries,
            removed: false,
            notify: None,
            notify_at: Nanos(0),
            lists_requested: false,
        }
    }

    /// The highest feature level that member lists and the service's commands have used.
    pub(super) fn level_in_use(&self) -> u64 {
        let service = self.features.as_ref().map_or(0, ServiceFeatures::level_in_use);
        service.max(self.addresses.level_in_use())
    }

    /// Switches to a list from the core, and reports it.
    pub(super) fn adopt(&mut self, list: &ListInForce, has_leader: bool, events: &mut EventSink) {
        // The first list after a start was in the log all along, so it is not a change.
        let is_change = self.changes.is_logged() || has_leader;
        let before = *self.changes.list();
        self.changes.adopt(list);
        self.removed = false; // the log overrides another node's notice
        let members: Vec<_> = current(self.changes.list()).collect();
        let text = members.iter().map(describe).collect::<Vec<_>>().join(", ");
        let text = format!("the members are {text}");
        events.emit(EventCode::MEMBER_LIST, text, json!({"members": members}));
        self.addresses.mark_feature_level(&self.changes, events);
        if is_change {
            report_changes(
                self.changes.own(),
                &current(&before).collect::<Vec<_>>(),
                &members,
                events,
            );
        }
    }

    /// Passes on the core's report about the node that a pending change concerns.
    pub(super) fn on_core(&mut self, fact: &CoreToControl, election: &Election) {
        if let CoreToControl::Weighed(progress) = fact {
            self.changes.weighed(progress, |node| election.present().any(|n| n == node));
        }
    }

    /// Advances a pending change, and tells the election whether a designated primary may continue alone.
    pub(super) fn advance(
        &mut self,
        now: Nanos,
        election: &mut Election,
        words: &SharedWords,
        core: &CoreLink,
        events: &mut EventSink,
    ) {
        if election.leads() {
            self.report_few_voters(now, events);
        }
        let pact = self.changes.pact(commit(words));
        let wait_ns = pact.map_or(0, |pact| u64::from(pact.wait_s) * Nanos::SECOND);
        election.agree(pact, wait_ns << self.alone_tries.min(SOLO_DOUBLINGS_MAX));
        self.changes.tick(now, election.leads());
        while let Some(output) = self.changes.poll() {
            match output {
                ChangeOutput::ToCore(message) => core.send(message),
                ChangeOutput::List(list) => {
                    // At most one is in flight, and one that is lost is sent again.
                    let _ = core.channels.to_lists.try_send(list);
                    core.waker.wake();
                }
            }
        }
    }

    fn report_few_voters(&mut self, now: Nanos, events: &mut EventSink) {
        if let Some((voters, configured)) = self.changes.few_voters()
            && now >= self.few_voters_report_at
        {
            self.few_voters_report_at = now.plus(FEW_VOTERS_NS);
            let text = format!(
                "only {voters} of {configured} configured voters can vote, so committed entries \
                 have fewer copies than intended; run `quorate member promote` for the others"
            );
            let fields = json!({"voters": voters, "configured": configured});
            events.emit(EventCode::FEW_VOTERS, text, fields);
        }
    }

    /// Follows DNS, and ends a `quorate readdress` once the log has the new addresses. Returns whether an address changed.
    pub(super) fn follow_addresses(
        &mut self,
        now: Nanos,
        leader: Option<NodeId>,
        words: &SharedWords,
        core: &CoreLink,
        events: &mut EventSink,
    ) -> bool {
        let own = self.changes.own();
        if let Some(features) = &mut self.features {
            let supported = self.addresses.member_below(FeatureGate::LEVEL, own).is_none();
            features.poll(now, supported, events);
        }
        let mut changed = self.addresses.resolve(now, own, events);
        if self.addresses.is_readdressing() && self.has_all_lists(words, core) {
            self.changes.log_addresses(self.addresses.outdated_member(own).is_none());
            if self.changes.is_readdressed(commit(words), leader) {
                self.addresses.end_readdressing(&mut self.changes, events);
                changed = true;
            }
        }
        changed
    }

    /// Whether this thread has seen every member list of earlier terms.
    ///
    /// The log holds them all once it reaches into the current term. The core passes a new list on
    /// before it takes its next order, so an order that it has taken since then proves the rest.
    fn has_all_lists(&mut self, words: &SharedWords, core: &CoreLink) -> bool {
        if self.lists_requested {
            return core.channels.to_core.is_empty() && core.channels.from_lists.is_empty();
        }
        let load = |word: &AtomicU64| word.load(Ordering::Acquire);
        self.lists_requested = load(&words.role) != 0
            && load(&words.last_generation) == load(&words.generation)
            && load(&words.last_term) == load(&words.term);
        if self.lists_requested {
            core.send(self.addresses.repeat_order(self.changes.own()));
        }
        false
    }

    /// Records that a message was rejected. If its sender was removed from the group, it gets a notice.
    pub(super) fn reject(&mut self, now: Nanos, node: NodeId, from: SocketAddr) {
        let role = self.changes.list().find(node).and_then(ListedMember::role);
        if role == Some(MemberRole::Removed) && now >= self.notify_at {
            (self.notify, self.notify_at) = (Some(from), now.plus(REMOVAL_NOTICE_NS));
        }
    }

    /// The pending notice to a removed node, which may never have received the list that removes it.
    pub(super) fn removal_notice(&mut self) -> Option<(SocketAddr, Message)> {
        self.notify.take().map(|at| (at, Message::Gone { list: self.changes.sequence() }))
    }

    /// Accepts a removal notice from this node's generation that refers to a newer list than its own.
    pub(super) fn hear(&mut self, envelope: &Envelope, own: Generation, events: &mut EventSink) {
        if let Message::Gone { list } = envelope.message
            && envelope.leadership.generation == own
            && list > self.changes.sequence()
            && !core::mem::replace(&mut self.removed, true)
        {
            let peer = envelope.from.0;
            let text = format!("this node was removed from the group, according to node {peer}");
            events.emit(EventCode::NODE_REMOVED, text, json!({"peer": peer}));
        }
    }

    /// Whether this node knows that it is no longer a member.
    pub(super) fn is_removed(&self) -> bool {
        let own = self.changes.own();
        self.removed || self.changes.list().members().all(|member| member.node() != own)
    }

    /// The admin command `member`.
    pub(super) fn request(&mut self, now: Nanos, argument: &str) -> Value {
        let request: ChangeRequest = match serde_json::from_str(argument) {
            Ok(request) => request,
            Err(error) => return invalid(format!("invalid member change: {error}")),
        };
        let (wish, host) = match validate(self.changes.list(), &request) {
            Ok(change) => change,
            Err(error) => return invalid(error),
        };
        let first_name = host.is_some() && self.changes.list().hosts().next().is_none();
        let outdated = self.addresses.outdated_member(self.changes.own());
        if let Some(node) = outdated.filter(|_| first_name) {
            return refused(format!(
                "node {node} has not reported support for DNS names (feature level 1): start or \
                 upgrade it first, or give an IP address"
            ));
        }
        let wait_ms = request.wait_ms.unwrap_or(0).min(WAIT_MS_MAX);
        match self.changes.ask(now, wish, wait_ms * Nanos::MILLISECOND) {
            Ok(number) => {
                self.changes.set_host(host);
                answer(&ChangeAccepted { number, node: wish.node().0 })
            }
            Err(why) => refused(why),
        }
    }

    /// The answer to the admin command `members`.
    pub(super) fn status(&self, election: &Election) -> Members {
        let locate = |(member, located): (Member, &ListedMember)| {
            let address = Some(SocketAddr::from(located.data));
            let address = address.filter(|at| !at.ip().is_unspecified());
            let reachable = Some(election.present().any(|node| node.0 == member.node));
            LocatedMember { member, address, reachable }
        };
        let members = Member::all(self.changes.list()).zip(self.addresses.located().all());
        let (number, fate) = self.changes.fate();
        let (state, why) = match fate {
            Fate::Open(why) => (ChangeState::Open, why),
            Fate::Done => (ChangeState::Done, None),
            Fate::Refused(why) => (ChangeState::Refused, Some(why)),
        };
        Members {
            members: members.map(locate).collect(),
            from: if self.changes.is_logged() { "log" } else { "configuration" }.to_owned(),
            change: ChangeStatus { number, state, why: why.map(|why| why.to_string()) },
        }
    }

    /// A node's control address, if it is known and resolved.
    pub(super) fn address(&self, node: NodeId) -> Option<SocketAddr> {
        let unlisted = self.unlisted.filter(|(unlisted, _)| *unlisted == node);
        let address = self.addresses.control_address(node).or(unlisted.map(|(_, at)| at));
        address.filter(|address| !address.ip().is_unspecified())
    }

    /// Whether the list has `node` at an address other than `from`.
    pub(super) fn is_elsewhere(&self, node: NodeId, from: SocketAddr) -> bool {
        self.addresses.control_address(node).is_some_and(|address| address != from)
    }

    /// Whether a message comes from its sender's listed address.
    ///
    /// An unlisted candidate or leader is accepted too, because it may have a newer list. The election judges it by its
    /// generation, and replies go to `from`.
    pub(super) fn knows(&mut self, envelope: &Envelope, from: SocketAddr) -> bool {
        let listed = self.addresses.control_address(envelope.from);
        if listed.is_none() && envelope.message.is_of_candidate() {
            self.unlisted = Some((envelope.from, from));
            return true;
        }
        listed == Some(from)
    }
}

fn commit(words: &SharedWords) -> Commit {
    Commit(Position(words.commit.load(Ordering::Acquire)))
}

/// The members that have not been removed.
fn current(list: &MemberList) -> impl Iterator<Item = Member> + '_ {
    list.members().map(|member| Member::new(member, list.host(member.node())))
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
            None => events.emit(
                EventCode::MEMBER_ADDED,
                format!("node {node} ({name:?}) was added to the group at {data}"),
                json!({"peer": node, "name": name, "data": data}),
            ),
            Some(Member { priority: was, .. }) if was != priority => events.emit(
                EventCode::PRIORITY_CHANGED,
                format!("the priority of node {node} changed from {was} to {priority}"),
                json!({"peer": node, "priority": priority, "before": was}),
            ),
            Some(_) => {}
        }
    }
    let is_removed = |old: &&Member| now.iter().all(|member| member.node != old.node);
    for Member { node, name, .. } in before.iter().filter(is_removed) {
        if *node == own.0 {
            events.emit(EventCode::NODE_REMOVED, "this node was removed from the group", json!({}));
        } else {
            let text = format!("node {node} ({name:?}) was removed from the group");
            events.emit(EventCode::MEMBER_REMOVED, text, json!({"peer": node, "name": name}));
        }
    }
}

/// Every entry of a member list as JSON, with DNS names in the addresses.
#[must_use]
pub fn members_json(list: &MemberList) -> Vec<Value> {
    Member::all(list).map(|member| answer(&member)).collect()
}

/// One entry of a member list as JSON. [`members_json`] adds DNS names.
#[must_use]
pub fn member_json(member: &ListedMember) -> Value {
    answer(&Member::new(member, None))
}
