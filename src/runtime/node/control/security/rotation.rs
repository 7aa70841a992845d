//! Runs a node's part of a key rotation: exchanges offers with the members over TLS, and stores each step.
//!
//! `stream::auth::rotation` decides the steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use crossbeam_channel::{Receiver, bounded};

use super::keys::{KeyHandler, KeyStep};
use crate::admin::protocol::response::RotationProgress;
use crate::admin::protocol::{Answer, Refusal, Response};
use crate::node::catch_up::CatchUpHandler;
use crate::node::catch_up::transport::TransferCommand;
use crate::telemetry::event_sink::EventSink;
use quorate_base::frame::members::ListedMember;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_replica::clients::key_census::{Census, KeyCensus};
use quorate_stream::auth::keys::{KeyKind, Keyring};
use quorate_stream::auth::rotation::{self, Phase, Progress};

/// Begins a forwarded command that is an offer. No operator can send one, because a node forwards only
/// lines that are admin requests. An offer is secret, so it is neither audited nor quoted.
pub(crate) const OFFER_PREFIX: &str = "rotation\nkey-offer\n";
/// The number of every offer, above those of forwarded commands and surveys. A late answer does no harm.
const OFFER_NUMBER: u64 = 1 << 52;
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
}

impl RotationHandler {
    /// Also returns the core's part.
    pub(crate) fn new() -> (Self, KeyCensus) {
        let (census_key, (results, censuses)) = (Arc::<AtomicU8>::default(), bounded(1));
        let core = KeyCensus::new(Arc::clone(&census_key), results);
        let handler = Self {
            members: BTreeMap::new(),
            offered: None,
            offer_at: Nanos(0),
            step_at: Nanos(0),
            problem: None,
            census_key,
            censuses,
            census: None,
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
        let counted =
            current.filter(|it| it.phase == Phase::Waiting && controller.election().leads());
        self.follow_census(counted.map_or(0, |it| it.client));
        if current.is_none() || controller.is_removed() {
            return;
        }
        self.follow_members(controller);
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

    fn follow_census(&mut self, key: u8) {
        self.census_key.store(key, Ordering::Relaxed);
        self.census = self.censuses.try_recv().ok().or(self.census).filter(|it| it.key == key);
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
        for (&node, _) in self.members.iter().filter(|(_, heard)| own.is_ahead_of(**heard)) {
            let text = format!("{OFFER_PREFIX}{}", offer.text(&KeyKind::ALL));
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
        let offer = Keyring::parse(text).map_err(|(_, fault)| Refusal::invalid(fault))?;
        *heard = Some(Progress::of(&offer));
        self.step(now, keys, &|own| rotation::accept(own, &offer), events);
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
        let why = format!("the rotation cannot go on: {refusal}");
        // Nodes that share a key file often want to change it at the same moment.
        let is_brief = matches!(refusal, Refusal::Unavailable { .. });
        if !is_brief && self.problem(now) != Some(why.as_str()) {
            events.keys_not_reloaded(&why);
        }
        self.problem = Some((now, why));
        false
    }
}
