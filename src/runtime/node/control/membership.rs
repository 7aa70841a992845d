//! The member list on the control thread: what operators ask for, and what it is now.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

use super::ControlThread;
use crate::control::changes::{ChangeOutput, Changes, Fate, Wish, WishRefusal};
use crate::control::message::{Envelope, Message};
use crate::frame::members::{ListedMember, MemberList, MemberRole, Pact, Solo};
use crate::journal::SegmentMemory;
use crate::journal::hot::HotLog;
use crate::limits::{NODES_MAX, SOLO_WAIT_S_DEFAULT, SOLO_WAIT_S_MAX};
use crate::link::{CoreToControl, ListInForce, Wake};
use crate::replica::alone::agreed;
use crate::replica::members::in_force;
use crate::runtime::config::{MemberSettings, Settings};
use crate::runtime::environment::Storage;
use crate::runtime::names::Endpoint;
use crate::runtime::node::control::address_book::{AddressBook, endpoints};
use crate::runtime::telemetry::event_sink::EventSink;
use crate::service::Service;
use crate::session::State;
use crate::types::{Applied, Commit, Nanos, NodeId, Position, Sequence};

/// Longest that a change may be waited for, ms.
const WAIT_MS_MAX: u64 = 600_000;
/// Who could not go on alone waits twice as long for the next time, so often at most.
const ALONE_DOUBLED_MAX: u32 = 7;
/// Who has left and speaks all the same is told so this often at most, ns.
const GONE_AGAIN_NS: u64 = 100 * Nanos::MILLISECOND;
/// While few decide, that is said this often, ns.
const FEW_AGAIN_NS: u64 = 60 * Nanos::SECOND;

/// The list as the configuration has it.
pub(crate) fn configured(settings: &Settings) -> MemberList {
    let member = |member: &MemberSettings| {
        let role = if member.observer { MemberRole::Observer } else { MemberRole::Voter };
        let [data, control, catch_up] = settings.endpoints(member).map(|at| at.address());
        ListedMember::new(member.id, role, member.priority, &member.name)
            .at(data, control, catch_up)
    };
    let list = MemberList::of(settings.members.iter().map(member));
    let host = |node| settings.hosts().find(|(named, _)| *named == node).map(|(_, host)| host);
    list.expect("a configuration names few nodes").with_hosts(host)
}

/// Who is in the group, and where control threads are reached.
pub(crate) struct MemberDesk {
    pub(crate) changes: Changes,
    pub(crate) addresses: AddressBook,
    /// Who stands or leads by a newer list than this node's, and where it spoke from.
    stranger: Option<(NodeId, SocketAddr)>,
    /// When it is said again that few decide.
    few_at: Nanos,
    /// See [`NodeOptions::alone_tries`](crate::runtime::node::NodeOptions::alone_tries).
    alone_tries: u32,
    /// Somebody says that this node has left the group.
    left: bool,
    /// Who has left, spoke from there, and is to be told.
    gone: Option<SocketAddr>,
    gone_at: Nanos,
    /// See [`ControlThread::has_all_lists`].
    lists_requested: bool,
}

impl MemberDesk {
    /// As the configuration has it: the core says what its log has. Whether this node may go on alone that log says now, of which
    /// `state` was given what lies below `applied`.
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
        let (stranger, few_at, gone_at) = (None, Nanos(0), Nanos(0));
        Self {
            changes,
            addresses,
            stranger,
            few_at,
            alone_tries,
            left: false,
            gone: None,
            gone_at,
            lists_requested: false,
        }
    }

    /// Somebody who is not let in spoke from there.
    pub(crate) fn turn_away(&mut self, now: Nanos, node: NodeId, from: SocketAddr) {
        let listed = self.changes.list().find(node).and_then(ListedMember::role);
        if listed == Some(MemberRole::Removed) && now >= self.gone_at {
            (self.gone, self.gone_at) = (Some(from), now.plus(GONE_AGAIN_NS));
        }
    }

    /// Whom to tell that it has left, and by which list.
    pub(crate) fn farewell(&mut self) -> Option<(SocketAddr, Message)> {
        self.gone.take().map(|at| (at, Message::Gone { list: self.changes.sequence() }))
    }

    /// Another node says that this one has left, by that list. Returns whether that is news.
    pub(crate) fn hears_that_it_left(&mut self, list: Sequence) -> bool {
        !self.left && list > self.changes.sequence() && {
            self.left = true;
            true
        }
    }

    /// Whether this node is in the group no more, as far as it knows.
    pub(crate) fn has_left(&self) -> bool {
        let own = self.changes.own();
        self.left || self.changes.list().members().all(|member| member.node() != own)
    }

    /// What two voters have agreed on, and how long the one waits for the other, ns.
    fn pact(&mut self, commit: Commit) -> (Option<Pact>, u64) {
        let pact = self.changes.pact(commit);
        let wait_ns = pact.map_or(0, |pact| u64::from(pact.wait_s) * Nanos::SECOND);
        (pact, wait_ns << self.alone_tries.min(ALONE_DOUBLED_MAX))
    }

    /// `member {…}`: the number under which it is done, or why not.
    pub(crate) fn ask(&mut self, now: Nanos, order: &str) -> Value {
        let order: Value = serde_json::from_str(order).unwrap_or_default();
        let wait_ms = order["wait_ms"].as_u64().unwrap_or_default().min(WAIT_MS_MAX);
        let (wish, host) = match wish(self.changes.list(), &order) {
            Ok(wish) => wish,
            Err(why) => return json!({"error": why}),
        };
        let first_name = host.is_some() && self.changes.list().hosts().next().is_none();
        let outdated = self.addresses.outdated_member(self.changes.own());
        if let Some(node) = outdated.filter(|_| first_name) {
            let why = format!(
                "node {node} has not reported support for DNS names (feature level 1): start or \
                 upgrade it first, or give an IP address"
            );
            return json!({"error": why, "refused": true});
        }
        match self.changes.ask(now, wish, wait_ms * Nanos::MILLISECOND) {
            Ok(number) => {
                self.changes.set_host(host);
                json!({"number": number, "node": wish.node().0})
            }
            Err(why) => json!({"error": why.to_string(), "refused": true}),
        }
    }

    /// The answer to `members`.
    pub(crate) fn json(&self) -> Value {
        let changes = &self.changes;
        let mut members = members_json(changes.list());
        for (told, member) in members.iter_mut().zip(self.addresses.located().all()) {
            let address = SocketAddr::from(member.data);
            told["address"] = json!((!address.ip().is_unspecified()).then_some(address));
        }
        let (number, fate) = changes.fate();
        let (fate, why) = match fate {
            Fate::Open(why) => ("open", why),
            Fate::Done => ("done", None),
            Fate::Refused(why) => ("refused", Some(why)),
        };
        json!({
            "members": members, "from": if changes.is_logged() { "log" } else { "configuration" },
            "change": {
                "number": number, "state": fate, "why": why.as_ref().map(WishRefusal::to_string),
            },
        })
    }

    /// The nodes of the group.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.changes.list().members().map(ListedMember::node)
    }

    /// Where the control thread of a node is reached.
    pub(crate) fn address(&self, node: NodeId) -> Option<SocketAddr> {
        let stranger = self.stranger.filter(|(stranger, _)| *stranger == node);
        let address = self.addresses.control_address(node).or(stranger.map(|(_, at)| at));
        address.filter(|address| !address.ip().is_unspecified())
    }

    /// Whether the list has this node somewhere else.
    pub(crate) fn is_elsewhere(&self, node: NodeId, from: SocketAddr) -> bool {
        self.addresses.control_address(node).is_some_and(|address| address != from)
    }

    /// Whether this comes from where the list has its sender. A node that is on no list here is heard all the same if it would
    /// stand, stands or leads: that is judged by its generation, for it may go by another list. It is answered where it spoke
    /// from.
    pub(crate) fn knows(&mut self, envelope: &Envelope, from: SocketAddr) -> bool {
        let listed = self.addresses.control_address(envelope.from);
        if listed.is_none() && envelope.message.is_of_candidate() {
            self.stranger = Some((envelope.from, from));
            return true;
        }
        listed == Some(from)
    }
}

/// The data, control and catch-up address of an order, and the DNS name among them.
fn addresses(order: &Value) -> Result<([SocketAddr; 3], Option<String>), String> {
    let endpoint = |key: &str| -> Result<Endpoint, String> {
        let text = order[key].as_str().unwrap_or_default();
        let endpoint: Endpoint = text.parse().map_err(|why| format!("{key} {text:?}: {why}"))?;
        if endpoint.host().is_none() && endpoint.address().ip().is_unspecified() {
            return Err(format!("{key} {text:?}: other nodes cannot reach a wildcard address"));
        }
        Ok(endpoint)
    };
    let all = [endpoint("data")?, endpoint("control")?, endpoint("catch_up")?];
    let mut hosts = all.iter().filter_map(Endpoint::host);
    let host = hosts.next();
    if hosts.any(|other| Some(other) != host) {
        return Err("a member has one DNS name: use it, or an IP address, in each address".into());
    }
    Ok((all.each_ref().map(Endpoint::address), host.map(str::to_owned)))
}

/// The change that an order asks for, and the DNS name of the node that it adds or moves.
fn wish(list: &MemberList, order: &Value) -> Result<(Wish, Option<String>), String> {
    let number = |key: &str| order[key].as_u64();
    let mut host = None;
    let node = || {
        let node = number("node").and_then(|node| u16::try_from(node).ok());
        let node = node.filter(|node| usize::from(*node) < NODES_MAX).map(NodeId);
        node.ok_or_else(|| format!("node takes a number below {NODES_MAX}"))
    };
    let priority = number("priority").and_then(|priority| u8::try_from(priority).ok());
    let wish = match order["do"].as_str().unwrap_or_default() {
        "add" => {
            let node = if order["node"].is_null() { unused(list)? } else { node()? };
            let name = order["name"].as_str().map_or_else(|| format!("node-{node}"), Into::into);
            let priority = priority.unwrap_or(1);
            let member = ListedMember::new(node, MemberRole::Observer, priority, &name);
            let ([data, control, catch_up], name) = addresses(order)?;
            host = name;
            Wish::Add { member: member.at(data, control, catch_up), again: order["again"] == true }
        }
        "promote" => Wish::Promote { node: node()?, priority: priority.unwrap_or(1) },
        "demote" => Wish::Demote(node()?),
        "remove" => Wish::Remove(node()?),
        "priority" => {
            let priority = priority.ok_or("priority takes a number up to 255")?;
            Wish::Rank { node: node()?, priority }
        }
        "address" => {
            let (to, name) = addresses(order)?;
            host = name;
            Wish::Move { node: node()?, to }
        }
        "solo" => {
            let after_s = if order["after_s"].is_null() {
                Some(SOLO_WAIT_S_DEFAULT)
            } else {
                number("after_s").and_then(|seconds| u16::try_from(seconds).ok())
            };
            let after_s = after_s.filter(|seconds| (1..=SOLO_WAIT_S_MAX).contains(seconds));
            let why = format!("after_s takes whole seconds, 1 to {SOLO_WAIT_S_MAX}");
            let after_s = after_s.ok_or(why)?;
            Wish::Solo { node: node()?, after_s: (order["may"] == true).then_some(after_s) }
        }
        other => return Err(format!("unknown change of the member list: {other:?}")),
    };
    Ok((wish, host))
}

/// The lowest number that no node had yet.
fn unused(list: &MemberList) -> Result<NodeId, String> {
    let mut free = (0..NODES_MAX as u16).map(NodeId).filter(|node| list.find(*node).is_none());
    free.next().ok_or_else(|| "every number was some node's: name one that has left".to_owned())
}

/// Every node of a member list as programs read it, with DNS names in the addresses.
#[must_use]
pub fn members_json(list: &MemberList) -> Vec<Value> {
    let member = |member: &ListedMember| {
        let mut told = member_json(member);
        for (key, at) in ["data", "control", "catch_up"].into_iter().zip(endpoints(list, member)) {
            told[key] = at.to_string().into();
        }
        told
    };
    list.all().map(member).collect()
}

/// One node of a member list, as programs read it. [`members_json`] adds DNS names.
#[must_use]
pub fn member_json(member: &ListedMember) -> Value {
    let address = |address| SocketAddr::from(address).to_string();
    let mut told = json!({
        "node": member.node().0, "name": member.name(),
        "role": member.role().map(MemberRole::name), "priority": member.priority,
        "solo": member.solo() == Solo::May,
        "data": address(member.data), "control": address(member.control),
        "catch_up": address(member.catch_up),
    });
    if let Some(seconds) = solo_wait_s(member) {
        told["solo_wait_s"] = seconds.into();
    }
    told
}

/// How long the other one must have been gone for this one to go on alone, if it may.
fn solo_wait_s(member: &ListedMember) -> Option<u16> {
    (member.solo() == Solo::May).then(|| member.solo_wait_s())
}

/// In one line, for people.
pub(crate) fn describe(list: &MemberList) -> String {
    let member = |member: &ListedMember| {
        let role = member.role().map_or("", MemberRole::name);
        let (node, priority) = (member.node(), member.priority);
        let solo = solo_wait_s(member);
        let solo = solo.map_or_else(String::new, |s| format!(", may go on alone after {s} s"));
        let [data, ..] = endpoints(list, member);
        format!("{node} {role}{solo} (priority {priority}, {data})")
    };
    list.members().map(member).collect::<Vec<_>>().join(", ")
}

impl<E: Storage> ControlThread<E> {
    /// Takes the lists that the core tells: whatever of this node knows the others goes by the newest from here on.
    pub(crate) fn take_lists(&mut self, now: Nanos) {
        while let Ok(list) = self.link.from_lists.try_recv() {
            // The first one after a start is what the log had all along.
            let knew = self.members.changes.is_logged() || self.outlook.leader().is_some();
            let before = *self.members.changes.list();
            self.members.changes.adopt(&list);
            self.members.left = false; // what it says counts
            self.machine.set_members(now, &self.members.changes.members());
            let (own, list) = (self.members.changes.own(), self.members.changes.list());
            self.lane.set_members(own, list);
            self.retention.set_nodes(own, list.members().map(ListedMember::node));
            self.keys.certificates.set_members(list, &self.lane);
            if self.members.changes.is_logged() {
                self.door.set_constants(self.door.constants().listed_by_log());
            }
            let text = format!("the members are {}", describe(list));
            self.events.line(1145, &text);
            self.members.addresses.mark_feature_level(&self.members.changes, &mut self.events);
            self.update_addresses();
            if knew {
                self.tell_members(&before);
            }
        }
    }

    /// Passes the members' current addresses on to the core and the catch-up transport.
    pub(crate) fn update_addresses(&mut self) {
        for order in self.members.addresses.update(&self.members.changes) {
            self.order(order);
        }
        self.lane.set_addresses(self.members.addresses.located());
    }

    /// Follows DNS, and ends a `quorate readdress` once the log has the new addresses.
    pub(crate) fn follow_addresses(&mut self, now: Nanos) {
        let own = self.members.changes.own();
        let mut changed = self.members.addresses.resolve(now, own, &mut self.events);
        if self.members.addresses.is_readdressing() && self.has_all_lists() {
            let names_supported = self.members.addresses.outdated_member(own).is_none();
            self.members.changes.log_addresses(names_supported);
            let leader = self.outlook.leader();
            let commit = Commit(Position(self.shared.words().commit.load(Ordering::Acquire)));
            let MemberDesk { changes, addresses, .. } = &mut self.members;
            if changes.is_readdressed(commit, leader) {
                addresses.end_readdressing(changes, &mut self.events);
                changed = true;
            }
        }
        if changed {
            self.update_addresses();
        }
    }

    /// Whether this thread has seen every member list of earlier terms.
    ///
    /// The log holds them all once it reaches into the current term. The core passes a new list on
    /// before it takes its next order, so an order that it has taken since then proves the rest.
    fn has_all_lists(&mut self) -> bool {
        if self.members.lists_requested {
            return self.link.to_core.is_empty() && self.link.from_lists.is_empty();
        }
        let words = self.shared.words();
        let word = |word: &AtomicU64| word.load(Ordering::Acquire);
        self.members.lists_requested = word(&words.role) != 0
            && word(&words.last_generation) == word(&words.generation)
            && word(&words.last_term) == word(&words.term);
        if self.members.lists_requested {
            self.order(self.members.addresses.repeat_order(self.members.changes.own()));
        }
        false
    }

    /// Tells who has come, who has left, and who is preferred otherwise than before.
    fn tell_members(&mut self, before: &MemberList) {
        let (own, now) = (self.members.changes.own(), *self.members.changes.list());
        let find =
            |list: &MemberList, node| list.members().find(|member| member.node() == node).copied();
        for member in now.members() {
            let (node, name) = (member.node(), member.name());
            match find(before, node) {
                None => {
                    let [at, ..] = endpoints(&now, member);
                    self.events.line(1003, &format!("node {node}, {name:?}, is a member, at {at}"));
                }
                Some(known) if known.priority != member.priority => {
                    let (priority, was) = (member.priority, known.priority);
                    let text = format!("the priority of node {node} is {priority}, it was {was}");
                    self.events.line(1012, &text);
                }
                Some(_) => {}
            }
        }
        for member in before.members().filter(|member| find(&now, member.node()).is_none()) {
            let (node, name) = (member.node(), member.name());
            if node == own {
                self.events.line(1002, "this node has left the group");
            } else {
                self.events.line(1004, &format!("node {node}, {name:?}, has left the group"));
            }
        }
    }

    /// A node that is on the list no more may not have the list that says so: others tell it.
    pub(crate) fn hear_of_leaving(&mut self, envelope: &Envelope) {
        let same = envelope.leadership.generation == self.machine.promised().generation;
        if let Message::Gone { list } = envelope.message
            && same
            && self.members.hears_that_it_left(list)
        {
            let text = format!("this node has left the group, says node {}", envelope.from);
            self.events.line(1002, &text);
        }
    }

    /// What the core knows of a node that a change is about.
    pub(crate) fn weigh(&mut self, fact: &CoreToControl) {
        if let CoreToControl::Weighed(known) = fact {
            let present: Vec<_> = self.machine.present().collect();
            self.members.changes.weighed(known, |node| present.contains(&node));
        }
    }

    /// A leader says again and again that it decides with fewer than the group was made for.
    fn tell_of_few_voters(&mut self, now: Nanos) {
        let few = self.members.changes.few_voters().filter(|_| self.machine.leads());
        if let Some((voters, configured)) = few
            && now >= self.members.few_at
        {
            self.members.few_at = now.plus(FEW_AGAIN_NS);
            let text = format!(
                "{voters} of {configured} voters of the configuration decide: what they lose is lost; \
                 quorate member promote gives the others their vote"
            );
            self.events.line(1183, &text);
        }
    }

    /// Goes on with what an operator wants changed.
    pub(crate) fn change_members(&mut self, now: Nanos) {
        self.tell_of_few_voters(now);
        let commit = Commit(Position(self.shared.words().commit.load(Ordering::Acquire)));
        let (pact, wait_ns) = self.members.pact(commit);
        self.machine.agree(pact, wait_ns);
        self.members.changes.tick(now, self.machine.leads());
        while let Some(output) = self.members.changes.poll() {
            match output {
                ChangeOutput::ToCore(order) => self.order(order),
                ChangeOutput::List(order) => {
                    // One is under way at most; what is not taken is ordered again.
                    let _ = self.link.to_lists.try_send(order);
                    self.core_waker.wake();
                }
            }
        }
    }
}
