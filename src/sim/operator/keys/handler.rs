//! A node's part of a key rotation. It drives `stream::auth::rotation` as the runtime's handler does,
//! and its messages travel in the catch-up connections' frames.

use core::sync::atomic::{AtomicU8, Ordering};
use std::collections::BTreeMap;
use std::sync::Arc;

use crossbeam_channel::{Receiver, bounded};

use crate::check::Violation;
use crate::host::catch_up::CatchUpMessage;
use crate::world::World;
use quorate_base::frame::members::{ListedMember, MemberRole};
use quorate_base::mutants::Mutant;
use quorate_base::types::{Nanos, NodeId, Sequence};
use quorate_control::controller::Controller;
use quorate_replica::clients::key_census::{Census, KeyCensus};
use quorate_transport::auth::authenticator::KeyRefusal;
use quorate_transport::auth::keys::{KeyKind, Keyring};
use quorate_transport::auth::rotation::{self, Nodes, Phase, Progress, outdated};

/// The numbers of the two kinds of message.
const OFFER: u64 = 1;
const REQUEST: u64 = 2;
const RETRY_NS: u64 = 500 * Nanos::MILLISECOND;
const REQUEST_NS: u64 = Nanos::SECOND;

pub(crate) struct RotationHandler {
    /// The other members, and the last report of each.
    members: BTreeMap<NodeId, Option<Progress>>,
    /// The removed members, as far as the key file has recorded them.
    removed: Nodes,
    offered: Option<Progress>,
    offer_at: Nanos,
    /// The refused datagrams at the last request for a key file, and when the next may follow.
    refused: u64,
    request_at: Nanos,
    census_key: Arc<AtomicU8>,
    /// The last applied entry when the core was asked for that key.
    census_since: Sequence,
    censuses: Receiver<Census>,
}

pub(super) fn removed(controller: &Controller) -> Nodes {
    let all = controller.members().list().all();
    all.filter(|it| it.role() == Some(MemberRole::Removed)).map(ListedMember::node).collect()
}

impl RotationHandler {
    /// Also returns the core's part.
    pub(crate) fn new() -> (Self, KeyCensus) {
        let census_key = Arc::<AtomicU8>::default();
        let (results, censuses) = bounded(1);
        // The hosts of local readers are only shown.
        let core = KeyCensus::new(Arc::clone(&census_key), results, bounded(0).0);
        let handler = Self {
            members: BTreeMap::new(),
            removed: Nodes::default(),
            offered: None,
            offer_at: Nanos(0),
            refused: 0,
            request_at: Nanos(0),
            census_key,
            census_since: Sequence(0),
            censuses,
        };
        (handler, core)
    }
}

impl World {
    fn handler(&mut self, node: usize) -> &mut RotationHandler {
        self.process(node).rotation.as_mut().expect("the run rotates keys")
    }

    /// Takes the next step if it is due, and sends the new keys to the members that are behind.
    pub(super) fn drive_rotation(&mut self, node: usize) -> Result<(), Violation> {
        self.follow_census(node)?;
        if self.process(node).controller.is_removed() {
            return Ok(());
        }
        self.follow_members(node);
        self.request_key_file(node);
        let keys = self.key_file(node);
        let controller = &self.process(node).controller;
        let leads = controller.election().leads();
        let removed = removed(controller);
        let custody = keys.custody().after_removals(self.handler(node).removed, removed, leads);
        if custody != keys.custody() {
            let mut changed = (*keys).clone();
            changed.set_custody(custody);
            self.store_keys(node, Some(changed))?;
        }
        // A full disk makes the node try again.
        if self.key_file(node).custody() == custody {
            self.handler(node).removed = removed;
        }
        if keys.rotation().is_some() {
            let mut members: Vec<_> = self.handler(node).members.values().copied().collect();
            if self.plan.mutants().has(Mutant::RotateUnheard) {
                members.clear();
            }
            self.store_keys(node, rotation::advance(&self.key_file(node), &members))?;
            self.send_offers(node);
        }
        Ok(())
    }

    fn follow_members(&mut self, node: usize) {
        let members = self.process(node).controller.members();
        let all = members.list().members().map(ListedMember::node);
        let others: BTreeMap<_, _> =
            all.filter(|it| *it != members.own()).map(|it| (it, None)).collect();
        let handler = self.handler(node);
        if !handler.members.keys().eq(others.keys()) {
            handler.members = others;
        }
    }

    fn follow_census(&mut self, node: usize) -> Result<(), Violation> {
        let waiting = self.key_file(node).rotation().filter(|it| it.phase == Phase::Waiting);
        let key = waiting.map_or(0, |it| it.client);
        let applied = self.process(node).core.state().sequence();
        let handler = self.handler(node);
        if handler.census_key.swap(key, Ordering::Relaxed) != key {
            handler.census_since = applied;
        }
        let since = handler.census_since;
        match handler.censuses.try_recv() {
            Ok(census) if census.key == key => self.check_census(node, &census, since),
            _ => Ok(()),
        }
    }

    fn request_key_file(&mut self, node: usize) {
        let now = self.now;
        let refused = self.process(node).guard.refusals()[KeyRefusal::UnknownKey as usize];
        let handler = self.handler(node);
        if refused == handler.refused || now < handler.request_at {
            return;
        }
        handler.refused = refused;
        handler.request_at = now.plus(REQUEST_NS);
        let members: Vec<_> = handler.members.keys().copied().collect();
        let text = outdated::inventory(&self.key_file(node));
        for to in members {
            let message = CatchUpMessage::Order { number: REQUEST, text: text.clone() };
            self.send_catch_up(node, to, &message);
        }
    }

    fn send_offers(&mut self, node: usize) {
        let now = self.now;
        let keys = self.key_file(node);
        let own = Progress::of(&keys);
        let handler = self.handler(node);
        if handler.offered == Some(own) && now < handler.offer_at {
            return;
        }
        handler.offered = Some(own);
        handler.offer_at = now.plus(RETRY_NS);
        let Some(offer) = rotation::offer(&keys) else { return };
        let is_spread = offer.rotation().is_some_and(|it| it.phase > Phase::Accepting);
        let behind = handler.members.iter().filter(|(_, heard)| own.is_ahead_of(**heard));
        for to in behind.map(|(to, _)| *to).collect::<Vec<_>>() {
            let is_former = is_spread && keys.custody().former.contains(to);
            let text = if is_former { own.to_string() } else { offer.text(&KeyKind::ALL) };
            self.send_catch_up(node, to, &CatchUpMessage::Order { number: OFFER, text });
        }
    }

    /// Handles a member's offer or request, and answers it.
    pub(crate) fn receive_key_order(
        &mut self,
        node: usize,
        from: NodeId,
        number: u64,
        text: &str,
    ) -> Result<(), Violation> {
        self.follow_members(node);
        if !self.handler(node).members.contains_key(&from) {
            return Ok(());
        }
        let keys = self.key_file(node);
        let text = if number == REQUEST {
            let may_send = !self.process(node).controller.is_removed()
                && !keys.custody().former.contains(from);
            if !may_send || !outdated::is_outdated(text, &keys) {
                return Ok(());
            }
            keys.text(&KeyKind::ALL)
        } else {
            let mut heard = Progress::parse(text);
            if heard.is_none() {
                let offer = Keyring::parse(text).expect("an offer is a key file");
                heard = Some(Progress::of(&offer));
                // An obstacle is only reported.
                self.store_keys(node, rotation::accept(&keys, &offer).unwrap_or_default())?;
            }
            self.handler(node).members.insert(from, heard);
            Progress::of(&self.key_file(node)).to_string()
        };
        self.send_catch_up(node, from, &CatchUpMessage::Said { number, text });
        Ok(())
    }

    pub(crate) fn receive_key_answer(
        &mut self,
        node: usize,
        from: NodeId,
        number: u64,
        text: &str,
    ) -> Result<(), Violation> {
        let Some(heard) = self.handler(node).members.get_mut(&from) else { return Ok(()) };
        if number == OFFER {
            *heard = Progress::parse(text);
            return Ok(());
        }
        let newer = Keyring::parse(text).expect("the answer is a key file");
        let adopted = outdated::adopt(&self.key_file(node), &newer);
        self.coverage.hit("key-file-replaced", adopted.is_some().into());
        self.store_keys(node, adopted)
    }
}
