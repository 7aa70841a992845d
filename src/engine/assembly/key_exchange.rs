//! Decides a node's part of a key rotation: when it takes a step, and what it tells which member.
//!
//! `quorate_transport::auth::rotation` decides the keys after each step. The caller carries the
//! messages over an encrypted connection, and stores the keys through [`KeyFile`].

use core::net::IpAddr;
use core::sync::atomic::{AtomicU8, Ordering};
use std::collections::BTreeMap;
use std::sync::Arc;

use crossbeam_channel::{Receiver, bounded};

use quorate_base::frame::members::{ListedMember, MemberRole};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_replica::clients::key_census::{Census, KeyCensus, NAMED_MAX};
use quorate_transport::auth::keys::{KeyFault, KeyKind, Keyring};
use quorate_transport::auth::rotation::{self, Nodes, Obstacle, Phase, Progress, outdated};

/// The shortest time between two requests for a newer key file.
const REQUEST_NS: u64 = Nanos::SECOND;
/// A host counts as a user of an old key for this long. An idle client asks some member twice a second.
const READER_NS: u64 = 3 * Nanos::SECOND;
/// The time after which an offer or a failed step is repeated.
const RETRY_NS: u64 = 500 * Nanos::MILLISECOND;

/// A step of a rotation: the changed keys, or `None` if there is nothing to do.
pub type KeyStep<'a> = &'a dyn Fn(&Keyring) -> Result<Option<Keyring>, Obstacle>;

/// A node's key file, and the keys that it has in use.
pub trait KeyFile {
    /// `None` if the cluster has no keys.
    fn keys(&self) -> Option<&Keyring>;
    /// Without certificates, the connections between nodes are not encrypted.
    fn has_certificate(&self) -> bool;
    fn is_writable(&self) -> bool;
    /// The number of control datagrams so far whose key this node lacked.
    fn unknown_key_refusals(&self) -> u64;
    /// Stores the result of `step`, and puts it into use. Returns false if that has failed.
    fn apply(&mut self, step: KeyStep<'_>) -> bool;
}

/// A message to another member. It has no `Debug`, because an offer is secret.
pub enum KeyMessage {
    /// For [`KeyExchange::receive_offer`].
    Offer(String),
    /// For [`answer_request`].
    Request(String),
}

/// Why a node does not consider an offer.
#[derive(Debug)]
pub enum BadOffer {
    NotMember,
    Unreadable(KeyFault),
}

#[derive(Debug)]
pub struct KeyExchange {
    /// The other members, and the last report of each.
    members: BTreeMap<NodeId, Option<Progress>>,
    /// This node's progress when it last sent offers.
    offered: Option<Progress>,
    offer_at: Nanos,
    step_at: Nanos,
    /// The client key for which the core takes a census, or 0.
    census_key: Arc<AtomicU8>,
    censuses: Receiver<Census>,
    census: Option<Census>,
    readers: Receiver<IpAddr>,
    /// When each host last read with an old key.
    old_key_hosts: BTreeMap<IpAddr, Nanos>,
    /// The control datagrams that had been refused at the last request for a key file.
    refused: u64,
    request_at: Nanos,
    /// The ids that were removed when this node last brought its key file in line with the member list.
    removed: Nodes,
    mutants: Mutants,
}

/// The removed members of the member list.
#[must_use]
pub fn removed(controller: &Controller) -> Nodes {
    let all = controller.members().list().all();
    all.filter(|member| member.role() == Some(MemberRole::Removed))
        .map(ListedMember::node)
        .collect()
}

/// The removed members, or `None` while this node has no data of the cluster.
#[must_use]
pub fn tracked_removals(controller: &Controller) -> Option<Nodes> {
    controller.levels().has_joined().then(|| removed(controller))
}

/// The removed members that may hold the group and client keys that stay in use.
#[must_use]
pub fn removed_holders(controller: &Controller, keys: &Keyring) -> Nodes {
    tracked_removals(controller).map(|removed| keys.custody().holders(removed)).unwrap_or_default()
}

#[must_use]
pub fn is_aborting(keys: &Keyring) -> bool {
    keys.rotation().is_some() && keys.custody().is_abort
}

/// A removed member that may hold the new keys. The rotation must then start again, and not finish.
#[must_use]
pub fn holder_against_finish(controller: &Controller, keys: &Keyring) -> Option<NodeId> {
    let holder = removed_holders(controller, keys).ids().first().copied();
    holder.filter(|_| !is_aborting(keys)).map(NodeId)
}

/// The answer to a member that cannot authenticate this node's datagrams: the key file, if its own is older.
///
/// Only the certificate vouches for the request, so an id that a removed member has had gets nothing.
/// Neither does anybody if this node cannot record those ids.
pub fn answer_request(
    controller: &Controller,
    from: NodeId,
    inventory: &str,
    file: &impl KeyFile,
) -> Option<String> {
    let may_send = controller.members().list().members().any(|it| it.node() == from)
        && !controller.is_removed()
        && file.has_certificate()
        && tracked_removals(controller).is_some()
        && file.is_writable();
    let keys = file.keys().filter(|keys| !keys.custody().former.contains(from))?;
    (may_send && outdated::is_outdated(inventory, keys)).then(|| keys.text(&KeyKind::ALL))
}

impl KeyExchange {
    /// Also returns the core's part.
    #[must_use]
    pub fn new(mutants: Mutants) -> (Self, KeyCensus) {
        let census_key = Arc::<AtomicU8>::default();
        let (results, censuses) = bounded(1);
        let (old_key_reads, readers) = bounded(NAMED_MAX);
        let core = KeyCensus::new(Arc::clone(&census_key), results, old_key_reads);
        let exchange = Self {
            members: BTreeMap::new(),
            offered: None,
            offer_at: Nanos(0),
            step_at: Nanos(0),
            census_key,
            censuses,
            census: None,
            readers,
            old_key_hosts: BTreeMap::new(),
            refused: 0,
            request_at: Nanos(0),
            removed: Nodes::default(),
            mutants,
        };
        (exchange, core)
    }

    /// The latest census, while this node leads and the rotation waits for the operator.
    #[must_use]
    pub const fn census(&self) -> Option<&Census> {
        self.census.as_ref()
    }

    pub fn old_key_hosts(&self) -> impl Iterator<Item = IpAddr> {
        self.old_key_hosts.keys().copied()
    }

    /// Takes the next step if it is due. Returns the messages to send, such as the new keys for the
    /// members that are behind.
    pub fn poll(
        &mut self,
        now: Nanos,
        controller: &Controller,
        file: &mut impl KeyFile,
    ) -> Vec<(NodeId, KeyMessage)> {
        let current = file.keys().and_then(Keyring::rotation);
        let counted = current.filter(|it| it.phase == Phase::Waiting);
        self.follow_census(now, counted.map_or(0, |it| it.client), controller.election().leads());
        if controller.is_removed() {
            return Vec::new();
        }
        self.follow_members(controller);
        let mut messages = self.requests(now, file);
        self.follow_removals(now, controller, file);
        if current.is_none() {
            return messages;
        }
        if now >= self.step_at {
            let mut members: Vec<_> = self.members.values().copied().collect();
            if self.mutants.has(Mutant::RotateUnheard) {
                members.clear();
            }
            if !file.apply(&|own| Ok(rotation::advance(own, &members))) {
                self.step_at = now.plus(RETRY_NS);
            }
        }
        if let Some(own) = file.keys().filter(|_| file.has_certificate()) {
            messages.extend(self.offers(now, own));
        }
        messages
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

    /// Forgets all reports when the member list changes, because a removed node may have spread a rival rotation.
    fn follow_members(&mut self, controller: &Controller) {
        let own = controller.members().own();
        let list = controller.members().list();
        let others = || list.members().map(ListedMember::node).filter(|node| *node != own);
        if others().count() != self.members.len()
            || !others().all(|node| self.members.contains_key(&node))
        {
            self.members = others().map(|node| (node, None)).collect();
        }
    }

    /// Asks the members for their key file while datagrams arrive whose key this node lacks.
    fn requests(&mut self, now: Nanos, file: &impl KeyFile) -> Vec<(NodeId, KeyMessage)> {
        let refused = file.unknown_key_refusals();
        if refused == self.refused || now < self.request_at || !file.has_certificate() {
            return Vec::new();
        }
        self.refused = refused;
        self.request_at = now.plus(REQUEST_NS);
        let Some(inventory) = file.keys().map(outdated::inventory) else { return Vec::new() };
        self.members.keys().map(|node| (*node, KeyMessage::Request(inventory.clone()))).collect()
    }

    /// Records the removed members' ids in the key file.
    fn follow_removals(&mut self, now: Nanos, controller: &Controller, file: &mut impl KeyFile) {
        let seen = self.removed;
        let removed = removed(controller);
        let leads = controller.election().leads();
        let recorded = |own: &Keyring| own.custody().after_removals(seen, removed, leads);
        let step = |own: &Keyring| {
            Ok((recorded(own) != own.custody()).then(|| {
                let mut changed = own.clone();
                changed.set_custody(recorded(own));
                changed
            }))
        };
        let is_due = controller.levels().has_joined()
            && file.has_certificate()
            && file.keys().is_some_and(|own| recorded(own) != own.custody());
        if is_due && now < self.step_at {
            return;
        }
        // A file that this node cannot write is rotated by hand.
        if is_due && !(file.is_writable() && file.apply(&step)) {
            self.step_at = now.plus(RETRY_NS);
            return;
        }
        self.removed = removed;
    }

    fn offers(&mut self, now: Nanos, keys: &Keyring) -> Vec<(NodeId, KeyMessage)> {
        let own = Progress::of(keys);
        if self.offered == Some(own) && now < self.offer_at {
            return Vec::new();
        }
        self.offered = Some(own);
        self.offer_at = now.plus(RETRY_NS);
        let Some(offer) = rotation::offer(keys) else { return Vec::new() };
        // After the first phase every member has the new keys. An id that a removed member has had then
        // gets only the progress, because that member's host may be the one that answers.
        let is_spread = offer.rotation().is_some_and(|it| it.phase > Phase::Accepting);
        let text = |node| {
            let is_former = is_spread && keys.custody().former.contains(node);
            if is_former { own.to_string() } else { offer.text(&KeyKind::ALL) }
        };
        let behind = self.members.iter().filter(|(_, heard)| own.is_ahead_of(**heard));
        behind.map(|(node, _)| (*node, KeyMessage::Offer(text(*node)))).collect()
    }

    /// Handles a member's offer. Returns the answer, which is this node's progress if it has keys.
    pub fn receive_offer(
        &mut self,
        controller: &Controller,
        from: NodeId,
        text: &str,
        file: &mut impl KeyFile,
    ) -> Result<Option<Progress>, BadOffer> {
        self.follow_members(controller);
        let heard = self.members.get_mut(&from).ok_or(BadOffer::NotMember)?;
        if let Some(progress) = Progress::parse(text) {
            *heard = Some(progress);
        } else {
            let offer = Keyring::parse(text).map_err(|(_, fault)| BadOffer::Unreadable(fault))?;
            *heard = Some(Progress::of(&offer));
            file.apply(&|own| rotation::accept(own, &offer));
        }
        Ok(file.keys().map(Progress::of))
    }

    /// Takes a member's answer to an offer. It is `None` if the member has refused.
    pub fn receive_progress(&mut self, from: NodeId, answer: Option<&str>) {
        if let Some(heard) = self.members.get_mut(&from) {
            *heard = answer.and_then(Progress::parse);
        }
    }

    /// Takes a key file that this node has asked for. Returns whether its group keys have changed.
    pub fn receive_key_file(&self, from: NodeId, text: &str, file: &mut impl KeyFile) -> bool {
        let newer = Keyring::parse(text).ok().filter(|_| self.members.contains_key(&from));
        let Some(newer) = newer else { return false };
        let ids = |keys: &Keyring| keys.of(KeyKind::Group).map(|key| key.id).collect::<Vec<_>>();
        let before = file.keys().map(ids);
        file.apply(&|own| Ok(outdated::adopt(own, &newer)));
        file.keys().map(ids) != before
    }
}
