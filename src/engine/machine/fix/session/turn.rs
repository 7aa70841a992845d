//! One command of one counterparty, and the answers that all kinds of command share.

use core::ops::RangeInclusive;

use super::outbound::unconfirmed::Ledger;
use super::{Application, BusinessReject, Notice, Party, publish};
use crate::fix::input::{Fault, Reason, THROTTLED};
use crate::fix::record::Instruction;
use crate::fix::value::to_buffer;
use crate::fix::{FieldValue, Message, Outgoing, Version, tag};
use crate::service::{IdentityName, StreamName};
use crate::typed::Cx;

/// Each routing field of a reject, and the field of the rejected message that it repeats.
const REVERSE_ROUTE: [(u32, u32); 10] = [
    (50, 57),
    (57, 50),
    (115, 128),
    (116, 129),
    (128, 115),
    (129, 116),
    (142, 143),
    (143, 142),
    (144, 145),
    (145, 144),
];

pub(super) struct Turn<'a, 'c, A> {
    pub(super) service: &'a mut A,
    pub(super) cx: &'a mut Cx<'c, A>,
    pub(super) name: IdentityName,
}

impl<A: Application> Turn<'_, '_, A> {
    pub(super) fn party(&mut self) -> Party {
        let known = self.service.sessions().parties.get(&self.name).copied();
        known.unwrap_or_else(|| Party::new(self.cx, self.name))
    }

    pub(super) fn version(&mut self) -> Version {
        self.service.sessions().version(self.name)
    }

    pub(super) fn has_delivery_rules(&mut self) -> bool {
        self.service.sessions().unconfirmed.has_delivery_rules(self.name)
    }

    pub(super) fn update(&mut self, change: impl FnOnce(&mut Party)) {
        self.service.sessions().parties.update(&self.name, change);
    }

    pub(super) fn send(&mut self, message: &Outgoing) {
        self.service.sessions().send(self.cx, self.name, message);
    }

    pub(super) fn instruct(&mut self, instruction: Instruction<'_>) {
        publish(self.cx, self.name, &instruction.encode(self.cx.session));
    }

    /// Has the gateway resend the messages from `first` to `last`.
    pub(super) fn instruct_resend(&mut self, first: u64, last: u64) {
        if self.is_dialled() {
            return self.answer_resend(first, last);
        }
        if let Some(instruction) = self.plan_resend(first, last) {
            self.instruct(instruction);
        }
        let record = self.cx.last_published(StreamName::private(self.name));
        self.update(|party| party.delivery.queued(record));
        self.service.sessions().unconfirmed.resent(self.name, first, last, record);
    }

    pub(super) fn reject(&mut self, message: Message<'_>, fault: Fault) {
        if fault.reason == Reason::Throttled {
            return self.reject_business(message, BusinessReject::new(0, THROTTLED));
        }
        let reason = self.version().session_reject_reason(fault.reason as u32);
        self.send(
            rejection("3", message)
                .field(tag::TEXT, fault.text())
                .field(tag::REF_TAG_ID, fault.tag)
                .field(tag::REF_MSG_TYPE, message.kind())
                .field(tag::SESSION_REJECT_REASON, reason),
        );
        self.notify(Notice::InboundRejected { message });
    }

    pub(super) fn reject_business(&mut self, message: Message<'_>, reject: BusinessReject) {
        // Two sides that do not support rejects would exchange them for ever.
        if message.kind() != "j" {
            let reason = self.version().business_reject_reason(reject.reason);
            let (mut answer, id) = (rejection("j", message), message.get(tag::CL_ORD_ID));
            answer
                .field(tag::TEXT, reject.text)
                .field(tag::REF_MSG_TYPE, message.kind())
                .field(tag::BUSINESS_REJECT_REF_ID, id)
                .field(tag::BUSINESS_REJECT_REASON, reason);
            // After a reset, only the id can tell which message was rejected.
            self.service.sessions().send_with(self.cx, self.name, &answer, id.is_some());
        }
    }

    pub(super) fn close(&mut self, reason: impl FieldValue) {
        if self.detach(reason) {
            self.service.cancel_orders(self.cx, self.name);
        }
    }

    /// Ends the current connection, if any. Returns whether the orders must be canceled.
    pub(super) fn detach(&mut self, reason: impl FieldValue) -> bool {
        let reason = to_buffer(reason);
        self.end_grant(&reason[..]);
        let Some(connection) = self.party().connection else { return false };
        let close = Instruction::Close(&reason).encode(connection.session);
        publish(self.cx, self.name, &close);
        self.service.sessions().owners.remove(&connection.session);
        self.service.sessions().probes.remove(&self.name);
        let (now, has_delivery_rules) = (self.cx.time, self.has_delivery_rules());
        self.update(|party| {
            party.connection = None;
            // Orders have been applied under the old numbers until now, and must not be resent.
            if has_delivery_rules && party.is_reset_due(now) {
                party.reset_at = Some(now);
            }
        });
        self.service.sessions().unconfirmed.update(self.name, Ledger::end_connection);
        self.forget_gap();
        self.start_pause();
        self.notify(Notice::LoggedOut { reason: &String::from_utf8_lossy(&reason) });
        connection.cancels_orders
    }

    pub(super) fn forget_gap(&mut self) {
        self.change_line(|line| line.inflow.skip = None);
        while let Some(number) = self.first_early() {
            self.service.sessions().early.remove(&(self.name, number));
        }
        self.update(|party| party.gap = None);
    }

    pub(super) fn early_keys(&self) -> RangeInclusive<(IdentityName, u64)> {
        (self.name, 0)..=(self.name, u64::MAX)
    }

    pub(super) fn first_early(&mut self) -> Option<u64> {
        let keys = self.early_keys();
        self.service.sessions().early.range(keys).next().map(|(&(_, number), _)| number)
    }
}

fn rejection(kind: &str, message: Message<'_>) -> Outgoing {
    let mut answer = Outgoing::new(kind);
    for (own, theirs) in REVERSE_ROUTE {
        answer.field(own, message.get(theirs));
    }
    answer.field(tag::REF_SEQ_NUM, message.number(tag::MSG_SEQ_NUM));
    answer
}

pub(super) fn too_low(expected: u64, number: u64) -> impl FieldValue {
    (("MsgSeqNum too low, expecting ", expected), (" but received ", number))
}
