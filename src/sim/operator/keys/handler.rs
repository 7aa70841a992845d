//! Drives a node's [`KeyExchange`], with a simulated key file. Its messages travel in the catch-up
//! connections' frames.

use std::rc::Rc;

use super::Rotations;
use crate::check::Violation;
use crate::host::catch_up::CatchUpMessage;
use crate::world::World;
use crate::world::plan::Plan;
use quorate_assembly::key_exchange::{KeyExchange, KeyFile, KeyMessage, KeyStep, answer_request};
use quorate_base::types::{NodeId, Sequence};
use quorate_control::controller::Controller;
use quorate_replica::clients::key_census::KeyCensus;
use quorate_transport::auth::authenticator::KeyRefusal;
use quorate_transport::auth::keys::Keyring;
use quorate_transport::auth::rotation::Phase;

/// The numbers of the two kinds of message.
const OFFER: u64 = 1;
const REQUEST: u64 = 2;
const REFUSAL: &str = "refused";

pub(crate) struct RotationHandler {
    exchange: KeyExchange,
    /// The new client key of a rotation that waits for the operator.
    waiting_key: Option<u8>,
    /// The last applied entry when that wait began.
    waiting_since: Sequence,
}

/// A node's key file during one call of the exchange.
struct SimKeyFile {
    before: Rc<Keyring>,
    written: Vec<Keyring>,
    is_disk_failing: bool,
    unknown_key_refusals: u64,
}

impl KeyFile for SimKeyFile {
    fn keys(&self) -> Option<&Keyring> {
        self.written.last().or(Some(&self.before))
    }

    fn has_certificate(&self) -> bool {
        true
    }

    fn is_writable(&self) -> bool {
        true
    }

    fn unknown_key_refusals(&self) -> u64 {
        self.unknown_key_refusals
    }

    fn apply(&mut self, step: KeyStep<'_>) -> bool {
        match step(self.written.last().unwrap_or(&self.before)) {
            Ok(None) => true,
            Ok(Some(keys)) if !self.is_disk_failing => {
                self.written.push(keys);
                true
            }
            Ok(Some(_)) | Err(_) => false,
        }
    }
}

impl RotationHandler {
    /// Also returns the core's part.
    pub(crate) fn new(plan: &Plan) -> (Self, KeyCensus) {
        let (exchange, core) = KeyExchange::new(plan.mutants());
        (Self { exchange, waiting_key: None, waiting_since: Sequence(0) }, core)
    }
}

impl Rotations {
    /// Calls the exchange of `node`, and then stores and checks each key file that it has written.
    fn with_exchange<T>(
        &mut self,
        world: &mut World,
        node: usize,
        call: impl FnOnce(&mut KeyExchange, &Controller, &mut SimKeyFile) -> T,
    ) -> Result<T, Violation> {
        let mut file = SimKeyFile {
            before: world.key_file(node),
            written: Vec::new(),
            is_disk_failing: world.machines[node].is_failing(),
            unknown_key_refusals: world.process(node).guard.refusals()
                [KeyRefusal::UnknownKey as usize],
        };
        let process = world.process(node);
        let handler = process.rotation.as_mut().expect("the run rotates keys");
        let result = call(&mut handler.exchange, &process.controller, &mut file);
        for keys in file.written {
            self.store_keys(world, node, Some(keys))?;
        }
        Ok(result)
    }

    pub(super) fn drive_rotation(
        &mut self,
        world: &mut World,
        node: usize,
    ) -> Result<(), Violation> {
        let waiting = world.key_file(node).rotation().filter(|it| it.phase == Phase::Waiting);
        let waiting_key = waiting.map(|it| it.client);
        let process = world.process(node);
        let now = process.cycle_at;
        let handler = process.rotation.as_mut().expect("the run rotates keys");
        if core::mem::replace(&mut handler.waiting_key, waiting_key) != waiting_key {
            handler.waiting_since = process.core.state().sequence();
        }
        let since = handler.waiting_since;
        let (messages, census) =
            self.with_exchange(world, node, |exchange, controller, file| {
                (exchange.poll(now, controller, file), exchange.census().copied())
            })?;
        for (to, message) in messages {
            let message = match message {
                KeyMessage::Offer(text) => CatchUpMessage::Order { number: OFFER, text },
                KeyMessage::Request(text) => CatchUpMessage::Order { number: REQUEST, text },
            };
            world.send_catch_up(node, to, &message);
        }
        census.map_or(Ok(()), |census| self.check_census(world, node, &census, since))
    }

    /// Handles a member's offer or request, and answers it.
    pub(crate) fn receive_key_order(
        &mut self,
        world: &mut World,
        node: usize,
        from: NodeId,
        number: u64,
        text: &str,
    ) -> Result<(), Violation> {
        let answer = self.with_exchange(world, node, |exchange, controller, file| {
            if number == REQUEST {
                return answer_request(controller, from, text, file);
            }
            let own = exchange.receive_offer(controller, from, text, file).ok()??;
            Some(own.to_string())
        })?;
        let text = answer.unwrap_or_else(|| REFUSAL.to_owned());
        world.send_catch_up(node, from, &CatchUpMessage::Said { number, text });
        Ok(())
    }

    pub(crate) fn receive_key_answer(
        &mut self,
        world: &mut World,
        node: usize,
        from: NodeId,
        number: u64,
        text: &str,
    ) -> Result<(), Violation> {
        let answer = Some(text).filter(|text| *text != REFUSAL);
        let is_replaced = self.with_exchange(world, node, |exchange, _, file| {
            if number == OFFER {
                exchange.receive_progress(from, answer);
                return false;
            }
            answer.is_some_and(|text| exchange.receive_key_file(from, text, file))
        })?;
        world.coverage.hit("key-file-replaced", is_replaced.into());
        Ok(())
    }
}
