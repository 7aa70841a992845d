//! Runs a node's part of a key rotation: exchanges offers with the members over TLS, and stores each step.
//!
//! `quorate_transport::auth::rotation` decides the steps.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use crossbeam_channel::{Receiver, bounded};

use super::keys::{KeyHandler, KeyStep};
use crate::node::catch_up::CatchUpHandler;
use crate::node::catch_up::transport::TransferCommand;
use quorate_admin::protocol::response::{Exported, RotationProgress};
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::levels::LEVEL_6;
use quorate_base::frame::members::{ListedMember, MemberRole};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_replica::clients::key_census::{Census, KeyCensus, NAMED_MAX};
use quorate_transport::auth::authenticator::KeyRefusal;
use quorate_transport::auth::keys::{KeyKind, Keyring};
use quorate_transport::auth::rotation::{self, Nodes, Phase, Progress, outdated};

/// Begins a forwarded command that is an offer. No operator can send one, because a node forwards only
/// lines that are admin requests. An offer is secret, so it is neither audited nor quoted.
pub(crate) const OFFER_PREFIX: &str = "rotation\nkey-offer\n";
/// The number of every offer, above those of forwarded commands and surveys. A late answer does no harm.
const OFFER_NUMBER: u64 = 1 << 52;
/// Begins a forwarded command that asks for a newer key file. Its answer is secret.
pub(crate) const REQUEST_PREFIX: &str = "rotation\nkey-request\n";
const REQUEST_NUMBER: u64 = OFFER_NUMBER + 1;
/// The shortest time between two such requests.
const REQUEST_NS: u64 = Nanos::SECOND;
/// A host counts as a user of an old key for this long. An idle client asks some member twice a second.
const READER_NS: u64 = 3 * Nanos::SECOND;
/// The time after which an offer or a failed step is repeated.
const RETRY_NS: u64 = 500 * Nanos::MILLISECOND;
/// A failed step is repeated, so its problem is over if it has not recurred for this long.
const PROBLEM_NS: u64 = 3 * Nanos::SECOND;

#[derive(Debug)]
pub(crate) struct RotationHandler {
    /// The other members, and the last report of each.
    members: BTreeMap<NodeId, Option<Progress>>,
    /// This node's progress when it last sent offers.
    offered: Option<Progress>,
    offer_at: Nanos,
    step_at: Nanos,
    /// When and why a step last failed.
    problem: Option<(Nanos, String)>,
    /// The client key for which the core takes a census, or 0.
    census_key: Arc<AtomicU8>,
    censuses: Receiver<Census>,
    /// The latest census, while this node leads and the rotation waits for the operator.
    pub(crate) census: Option<Census>,
    readers: Receiver<IpAddr>,
    /// When each host last read with an old key.
    old_key_hosts: BTreeMap<IpAddr, Nanos>,
    /// The control datagrams that had been refused at the last request for a key file, and when the next may follow.
    requested: (u64, Nanos),
    /// The ids that were removed when this node last brought its key file in line with the member list.
    removed: Nodes,
}

/// The removed members of the member list.
pub(crate) fn removed(controller: &Controller) -> Nodes {
    let all = controller.members().list().all();
    all.filter(|member| member.role() == Some(MemberRole::Removed))
        .map(ListedMember::node)
        .collect()
}

impl RotationHandler {
    /// Also returns the core's part.
    pub(crate) fn new() -> (Self, KeyCensus) {
        let (census_key, (results, censuses)) = (Arc::<AtomicU8>::default(), bounded(1));
        let (old_key_reads, readers) = bounded(NAMED_MAX);
        let core = KeyCensus::new(Arc::clone(&census_key), results, old_key_reads);
        let handler = Self {
            members: BTreeMap::new(),
            offered: None,
            offer_at: Nanos(0),
            step_at: Nanos(0),
            problem: None,
            census_key,
            censuses,
            census: None,
            readers,
            old_key_hosts: BTreeMap::new(),
            requested: (0, Nanos(0)),
            removed: Nodes::default(),
        };
        (handler, core)
    }

    /// Takes the next step if it is due, and sends the new keys to the members that are behind.
    pub(crate) fn poll(
        &mut self,
        now: Nanos,
        keys: &mut KeyHandler,
        controller: &Controller,
        catch_up: &mut CatchUpHandler,
        events: &mut EventSink,
    ) {
        let current = keys.guard.keys().and_then(Keyring::rotation);
        let counted = current.filter(|it| it.phase == Phase::Waiting);
        self.follow_census(now, counted.map_or(0, |it| it.client), controller.election().leads());
        if controller.is_removed() {
            return;
        }
        self.follow_members(controller);
        self.request_key_file(now, keys, catch_up);
        self.follow_removals(now, keys, controller, events);
        if current.is_none() {
            return;
        }
        if now >= self.step_at {
            let members: Vec<_> = self.members.values().copied().collect();
            if !self.step(now, keys, &|own| Ok(rotation::advance(own, &members)), events) {
                self.step_at = now.plus(RETRY_NS);
            }
        }
        // Without certificates, the connections between nodes are not encrypted.
        if let Some(own) = keys.guard.keys().filter(|_| keys.certificates.is_used()) {
            self.send_offers(now, own, catch_up);
        }
    }

    fn follow_census(&mut self, now: Nanos, key: u8, leads: bool) {
        let is_same = self.census_key.swap(key, Ordering::Relaxed) == key;
        let latest = self.censuses.try_recv().ok().or(self.census);
        self.census = latest.filter(|it| leads && it.key == key);
        for host in self.readers.try_iter().take(NAMED_MAX) {
            if self.old_key_hosts.len() < NAMED_MAX || self.old_key_hosts.contains_key(&host) {
                self.old_key_hosts.insert(host, now);
            }
        }
        self.old_key_hosts.retain(|_, at| is_same && now.since(*at) < READER_NS);
    }

    pub(crate) fn old_key_hosts(&self) -> impl Iterator<Item = IpAddr> {
        self.old_key_hosts.keys().copied()
    }

    /// Asks the members for their key file while datagrams arrive whose key this node lacks.
    fn request_key_file(&mut self, now: Nanos, keys: &KeyHandler, catch_up: &mut CatchUpHandler) {
        let refused = keys.guard.refusals()[KeyRefusal::UnknownKey as usize];
        if refused == self.requested.0 || now < self.requested.1 || !keys.certificates.is_used() {
            return;
        }
        self.requested = (refused, now.plus(REQUEST_NS));
        let Some(own) = keys.guard.keys() else { return };
        let text = format!("{REQUEST_PREFIX}{}", outdated::inventory(own));
        for &node in self.members.keys() {
            catch_up.order(node, TransferCommand::PassOn(node, REQUEST_NUMBER, text.clone()));
        }
    }

    /// Takes a member's answer, if it is a key file that this node has asked for.
    pub(crate) fn receive_key_file(
        &mut self,
        now: Nanos,
        (from, number, text): (NodeId, u64, &str),
        keys: &mut KeyHandler,
        events: &mut EventSink,
    ) {
        if number != REQUEST_NUMBER || !self.members.contains_key(&from) {
            return;
        }
        let file = serde_json::from_str::<Exported>(text).ok().and_then(|answer| answer.text);
        let Some(newer) = file.and_then(|file| Keyring::parse(&file).ok()) else { return };
        let before = keys.ids(KeyKind::Group);
        self.step(now, keys, &|own| Ok(outdated::adopt(own, &newer)), events);
        if keys.ids(KeyKind::Group) != before {
            events.key_file_replaced(from);
        }
    }

    /// Records the removed members' ids in the key file.
    fn follow_removals(
        &mut self,
        now: Nanos,
        keys: &mut KeyHandler,
        controller: &Controller,
        events: &mut EventSink,
    ) {
        let (seen, removed) = (self.removed, removed(controller));
        let leads = controller.election().leads();
        let recorded = |own: &Keyring| own.custody().after_removals(seen, removed, leads);
        let step = |own: &Keyring| {
            Ok((recorded(own) != own.custody()).then(|| {
                let mut changed = own.clone();
                changed.set_custody(recorded(own));
                changed
            }))
        };
        let is_due = controller.levels().in_use() >= LEVEL_6
            && keys.certificates.is_used()
            && keys.guard.keys().is_some_and(|own| recorded(own) != own.custody());
        if is_due && now < self.step_at {
            return;
        }
        // A file that this node cannot write is rotated by hand.
        if is_due && (keys.check_writable().is_err() || !self.step(now, keys, &step, events)) {
            self.step_at = now.plus(RETRY_NS);
            return;
        }
        self.removed = removed;
    }

    /// Forgets all reports when the member list changes, because a removed node may have spread a rival rotation.
    fn follow_members(&mut self, controller: &Controller) {
        let (own, list) = (controller.members().own(), controller.members().list());
        let others = || list.members().map(ListedMember::node).filter(|node| *node != own);
        if others().count() != self.members.len()
            || !others().all(|node| self.members.contains_key(&node))
        {
            self.members = others().map(|node| (node, None)).collect();
        }
    }

    fn send_offers(&mut self, now: Nanos, keys: &Keyring, catch_up: &mut CatchUpHandler) {
        let own = Progress::of(keys);
        if self.offered == Some(own) && now < self.offer_at {
            return;
        }
        (self.offered, self.offer_at) = (Some(own), now.plus(RETRY_NS));
        let Some(offer) = rotation::offer(keys) else { return };
        // After the first phase every member has the new keys. An id that a removed member has had then
        // gets only the progress, because that member's host may be the one that answers.
        let is_spread = offer.rotation().is_some_and(|it| it.phase > Phase::Accepting);
        for (&node, _) in self.members.iter().filter(|(_, heard)| own.is_ahead_of(**heard)) {
            let text = if is_spread && keys.custody().former.contains(node) {
                format!("{OFFER_PREFIX}{own}")
            } else {
                format!("{OFFER_PREFIX}{}", offer.text(&KeyKind::ALL))
            };
            catch_up.order(node, TransferCommand::PassOn(node, OFFER_NUMBER, text));
        }
    }

    /// Handles a member's offer, and answers with this node's progress.
    pub(crate) fn receive_offer(
        &mut self,
        now: Nanos,
        (from, text): (NodeId, &str),
        keys: &mut KeyHandler,
        controller: &Controller,
        events: &mut EventSink,
    ) -> Answer {
        self.follow_members(controller);
        let heard = self.members.get_mut(&from);
        let heard =
            heard.ok_or_else(|| Refusal::Declined(format!("node {from} is not a member")))?;
        if let Some(progress) = Progress::parse(text) {
            *heard = Some(progress);
        } else {
            let offer = Keyring::parse(text).map_err(|(_, fault)| Refusal::invalid(fault))?;
            *heard = Some(Progress::of(&offer));
            self.step(now, keys, &|own| rotation::accept(own, &offer), events);
        }
        let progress = keys.guard.keys().map(|own| Progress::of(own).to_string());
        Ok(Response::RotationProgress(RotationProgress(progress)))
    }

    /// Takes a member's answer, if it is to an offer.
    pub(crate) fn answered(&mut self, from: NodeId, number: u64, text: &str) {
        if let Some(heard) = self.members.get_mut(&from).filter(|_| number == OFFER_NUMBER) {
            let answer = serde_json::from_str::<RotationProgress>(text).ok();
            *heard = answer.and_then(|it| Progress::parse(&it.0?));
        }
    }

    /// Why this node cannot take its next step.
    pub(crate) fn problem(&self, now: Nanos) -> Option<&str> {
        let (at, why) = self.problem.as_ref()?;
        (now.since(*at) < PROBLEM_NS).then_some(why.as_str())
    }

    /// Returns false if the step has failed. A lasting problem is reported once.
    fn step(
        &mut self,
        now: Nanos,
        keys: &mut KeyHandler,
        step: KeyStep<'_>,
        events: &mut EventSink,
    ) -> bool {
        let before = keys.guard.keys().map(Progress::of);
        let Err(refusal) = keys.rotate(step, events) else {
            if keys.guard.keys().map(Progress::of) != before {
                self.problem = None;
            }
            return true;
        };
        let why = format!("this node cannot update its key file: {refusal}");
        // Nodes that share a key file often want to change it at the same moment.
        let is_brief = matches!(refusal, Refusal::Unavailable { .. });
        if !is_brief && self.problem(now) != Some(why.as_str()) {
            events.keys_not_reloaded(&why);
        }
        self.problem = Some((now, why));
        false
    }
}
