//! Runs a node's part of a key rotation: carries its messages to the members over TLS, and stores each step.
//!
//! [`KeyExchange`] decides on both.

use super::keys::KeyHandler;
use crate::node::catch_up::CatchUpHandler;
use crate::node::catch_up::transport::TransferCommand;
use quorate_admin::protocol::response::{Exported, RotationProgress};
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_assembly::key_exchange::{
    BadOffer, KeyExchange, KeyFile, KeyMessage, KeyStep, answer_request,
};
use quorate_base::mutants::Mutants;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_replica::clients::key_census::KeyCensus;
use quorate_transport::auth::authenticator::KeyRefusal;
use quorate_transport::auth::keys::Keyring;
use quorate_transport::auth::rotation::Progress;

/// Begins a forwarded command that is an offer. No operator can send one, because a node forwards only
/// lines that are admin requests. An offer is secret, so it is neither audited nor quoted.
pub(crate) const OFFER_PREFIX: &str = "rotation\nkey-offer\n";
/// The number of every offer, above those of forwarded commands and surveys. A late answer does no harm.
const OFFER_NUMBER: u64 = 1 << 52;
/// Begins a forwarded command that asks for a newer key file. Its answer is secret.
pub(crate) const REQUEST_PREFIX: &str = "rotation\nkey-request\n";
const REQUEST_NUMBER: u64 = OFFER_NUMBER + 1;
/// A failed step is repeated, so its problem is over if it has not recurred for this long.
const PROBLEM_NS: u64 = 3 * Nanos::SECOND;

#[derive(Debug)]
pub(crate) struct RotationHandler {
    pub(crate) exchange: KeyExchange,
    problem: Problem,
}

/// When and why a step last failed.
#[derive(Debug, Default)]
struct Problem(Option<(Nanos, String)>);

/// The key file during one call of the exchange.
struct ReportingFile<'a> {
    now: Nanos,
    keys: &'a mut KeyHandler,
    problem: &'a mut Problem,
    events: &'a mut EventSink,
}

impl Problem {
    fn at(&self, now: Nanos) -> Option<&str> {
        let (at, why) = self.0.as_ref()?;
        (now.since(*at) < PROBLEM_NS).then_some(why.as_str())
    }
}

impl KeyFile for ReportingFile<'_> {
    fn keys(&self) -> Option<&Keyring> {
        self.keys.guard.keys()
    }

    fn has_certificate(&self) -> bool {
        self.keys.certificates.is_used()
    }

    fn is_writable(&self) -> bool {
        self.keys.check_writable().is_ok()
    }

    fn unknown_key_refusals(&self) -> u64 {
        self.keys.guard.refusals()[KeyRefusal::UnknownKey as usize]
    }

    /// A lasting problem is reported once.
    fn apply(&mut self, step: KeyStep<'_>) -> bool {
        let before = self.keys().map(Progress::of);
        let Err(refusal) = self.keys.rotate(step, self.events) else {
            if self.keys().map(Progress::of) != before {
                self.problem.0 = None;
            }
            return true;
        };
        let why = format!("this node cannot update its key file: {refusal}");
        // Nodes that share a key file often want to change it at the same moment.
        let is_brief = matches!(refusal, Refusal::Unavailable { .. });
        if !is_brief && self.problem.at(self.now) != Some(why.as_str()) {
            self.events.keys_not_reloaded(&why);
        }
        self.problem.0 = Some((self.now, why));
        false
    }
}

impl RotationHandler {
    /// Also returns the core's part.
    pub(crate) fn new() -> (Self, KeyCensus) {
        let (exchange, core) = KeyExchange::new(Mutants::NONE);
        (Self { exchange, problem: Problem::default() }, core)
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
        let mut file = ReportingFile { now, keys, problem: &mut self.problem, events };
        for (node, message) in self.exchange.poll(now, controller, &mut file) {
            let (number, text) = match message {
                KeyMessage::Offer(text) => (OFFER_NUMBER, format!("{OFFER_PREFIX}{text}")),
                KeyMessage::Request(text) => (REQUEST_NUMBER, format!("{REQUEST_PREFIX}{text}")),
            };
            catch_up.order(node, TransferCommand::PassOn(node, number, text));
        }
    }

    /// Answers a member that asks for a newer key file.
    pub(crate) fn receive_request(
        &mut self,
        now: Nanos,
        (from, inventory): (NodeId, &str),
        keys: &mut KeyHandler,
        controller: &Controller,
        events: &mut EventSink,
    ) -> Response {
        let file = ReportingFile { now, keys, problem: &mut self.problem, events };
        Response::Exported(Exported { text: answer_request(controller, from, inventory, &file) })
    }

    /// Takes a member's answer, if it is a key file that this node has asked for.
    pub(crate) fn receive_key_file(
        &mut self,
        now: Nanos,
        (from, number, text): (NodeId, u64, &str),
        keys: &mut KeyHandler,
        events: &mut EventSink,
    ) {
        if number != REQUEST_NUMBER {
            return;
        }
        let newer = serde_json::from_str::<Exported>(text).ok().and_then(|answer| answer.text);
        let mut file = ReportingFile { now, keys, problem: &mut self.problem, events };
        if newer.is_some_and(|newer| self.exchange.receive_key_file(from, &newer, &mut file)) {
            events.key_file_replaced(from);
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
        let mut file = ReportingFile { now, keys, problem: &mut self.problem, events };
        match self.exchange.receive_offer(controller, from, text, &mut file) {
            Ok(own) => {
                Ok(Response::RotationProgress(RotationProgress(own.map(|it| it.to_string()))))
            }
            Err(BadOffer::NotMember) => {
                Err(Refusal::Declined(format!("node {from} is not a member")))
            }
            Err(BadOffer::Unreadable(fault)) => Err(Refusal::invalid(fault)),
        }
    }

    /// Takes a member's answer, if it is to an offer.
    pub(crate) fn answered(&mut self, from: NodeId, number: u64, text: &str) {
        if number == OFFER_NUMBER {
            let answer = serde_json::from_str::<RotationProgress>(text).ok().and_then(|it| it.0);
            self.exchange.receive_progress(from, answer.as_deref());
        }
    }

    /// Why this node cannot take its next step.
    pub(crate) fn problem(&self, now: Nanos) -> Option<&str> {
        self.problem.at(now)
    }
}
