//! Decides whether a sequence reset may have discarded messages that the counterparty lacks.
//! These are the rules of release 0.1.2. From feature level 5, `unconfirmed` takes their place.
//!
//! FIX has no acknowledgements, so this errs towards a needless notice. A message is delivered once
//! a gateway has transmitted it, and the counterparty has shown that its connection works.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fix::Outgoing;
use crate::fix::input::is_session_message;
use crate::fix::session::{Party, Sessions, store};
use crate::service::{IdentityName, StreamName};
use crate::typed::{Cx, Machine};
use quorate_base::types::Timestamp;

/// A connection that still works this long after a message is taken to have delivered it.
const TRANSIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Delivery {
    /// The last message that was stored without a connection, until it is resent.
    missed: Option<u64>,
    /// The stream record of the last message or resend, until a gateway has transmitted it.
    untransmitted: Option<u64>,
    /// When the last message was sent, while it may be in transit.
    sent_at: Option<Timestamp>,
    /// Every message in transit answers a message of the current connection.
    only_answers: bool,
    /// A reset has discarded such a message, or inbound messages, and no notice has been sent yet.
    pub(in crate::fix::session) is_lost: bool,
}

impl Delivery {
    pub(in crate::fix::session) fn stored(&mut self, number: u64) {
        self.missed = Some(number);
    }

    pub(in crate::fix::session) fn queued(&mut self, record: u64) {
        self.untransmitted = Some(record);
    }

    /// Returns whether that changes anything.
    pub(in crate::fix::session) fn transmitted_through(&mut self, record: u64) -> bool {
        self.untransmitted.take_if(|last| *last <= record).is_some()
    }

    pub(in crate::fix::session) fn sent(&mut self, now: Timestamp) {
        (self.sent_at, self.only_answers) = (Some(now), false);
    }

    pub(in crate::fix::session) fn answered(&mut self, now: Timestamp) {
        self.only_answers |= self.sent_at.is_none();
        self.sent_at = Some(now);
    }

    /// Answers need no confirmation other than their transmission.
    pub(in crate::fix::session) fn trust_answers(&mut self) {
        self.sent_at.take_if(|_| self.only_answers);
    }

    /// What was in transit must now arrive on the new connection.
    pub(in crate::fix::session) fn reconnected(&mut self, now: Timestamp) {
        (self.sent_at, self.only_answers) = (self.sent_at.map(|_| now), false);
    }

    pub(in crate::fix::session) fn resent_through(&mut self, last: u64, now: Timestamp) {
        if self.missed.take_if(|missed| *missed <= last).is_some() {
            self.sent(now);
        }
        self.sent_at = self.sent_at.map(|_| now);
    }

    pub(in crate::fix::session) fn heard(&mut self, now: Timestamp) {
        self.sent_at.take_if(|sent_at| *sent_at + TRANSIT <= now);
    }

    /// The counterparty waits for an answer that follows all messages in transit.
    pub(in crate::fix::session) fn flushed(&mut self) {
        self.sent_at = None;
    }

    /// The counterparty has stated that it lacks no message.
    pub(in crate::fix::session) fn confirmed(&mut self) {
        (self.missed, self.untransmitted, self.sent_at) = (None, None, None);
    }

    pub(in crate::fix::session) fn missed(&self) -> Option<u64> {
        self.missed
    }

    /// Whether the counterparty may lack a message that has been sent since the last reset.
    pub(in crate::fix::session) fn is_in_doubt(&self) -> bool {
        self.missed.or(self.untransmitted).is_some() || self.sent_at.is_some()
    }

    pub(in crate::fix::session) fn reset(&mut self) {
        *self = Self { is_lost: self.is_lost || self.is_in_doubt(), ..Self::default() };
    }
}

impl Sessions {
    /// Sends under the rules of release 0.1.2, which only estimate what has arrived.
    pub(in crate::fix::session) fn send_and_estimate<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        message: &Outgoing,
    ) {
        let count = |party: &mut Party| {
            if party.connection.is_none() && party.is_reset_due(cx.time) {
                party.reset(cx, to);
            }
            party.sent += 1;
            if !is_session_message(message.kind()) {
                party.delivery.queued(cx.last_published(StreamName::private(to)) + 1);
            }
            match party.connection {
                None => party.delivery.stored(party.sent),
                Some(current) if current.session != cx.session => party.delivery.sent(cx.time),
                Some(_) if is_session_message(message.kind()) => {}
                Some(_) => party.delivery.answered(cx.time),
            }
            party.sent
        };
        let number = self.parties.update(&to, count).unwrap_or_else(|| {
            let mut party = Party::new(cx, to);
            let number = count(&mut party);
            self.parties.insert(to, party);
            number
        });
        store(cx, to, message, number);
    }
}
