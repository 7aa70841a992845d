//! Sends a service's messages to a dialled counterparty, resends those that are still fresh, and
//! announces the others.
//!
//! Only this code fills a gap, in the transaction that gives the skipped orders up. A gateway that
//! finds an order stale reports `Withheld` instead, so its death cannot hide a lost order.

use super::queue::label;
use super::unconfirmed::Bytes;
use crate::fix::input::is_session_message;
use crate::fix::message::{Fields, IN_BODY};
use crate::fix::outlet::{can_expire, is_declared};
use crate::fix::record::{Instruction, RESTORED, Stored};
use crate::fix::session::dialling::initiator::{Dial, Kept, Notice};
use crate::fix::session::layer::logout::Phase;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, PlantedBug, Sessions, is_planted, publish, store};
use crate::fix::value::{self, split_once, to_buffer};
use crate::fix::wire::SOH;
use crate::fix::{BODY_BYTES_MAX, Message, Outgoing, tag};
use crate::service::{IdentityName, Rejection, StreamName};
use crate::typed::{Cx, Machine};

/// A `TestReqID` that asks for confirmation continues with the stream's base, a hyphen and its number.
const REQUEST_PREFIX: &str = "ORDERS-";
/// A TestRequest follows this many messages at the latest.
pub(in crate::fix::session) const UNASKED_MAX: u64 = 2048;
/// What one resend may take of a command's output. Older messages are given up.
const RESEND_BYTES_MAX: usize = 1 << 20;
/// What a resent message and the gap fill before it take of that besides the copy, at most.
const RESEND_OVERHEAD_BYTES: usize = 192;
/// The notices of undelivered messages in one transaction.
pub(in crate::fix::session) const NOTICES_MAX: u64 = if cfg!(test) { 4 } else { 256 };
const LOST: &[u8] = b"Orders or reports may have been lost. Reconcile your orders";

impl Sessions {
    /// Returns whether a gateway has ever asked to dial this counterparty. A message that is sent
    /// before that is never transmitted, and causes [`Notice::Interrupted`].
    #[must_use]
    pub fn is_dialled(&self, party: IdentityName) -> bool {
        self.initiator.has(party)
    }

    pub(in crate::fix::session) fn send_to_dialled<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        message: &Outgoing,
        keeps_copy: bool,
    ) {
        let kind = message.kind();
        let is_application = !is_session_message(kind) && kind != b"j";
        if is_application && self.collect(cx, to, message.as_bytes(), !keeps_copy) {
            return;
        }
        if self
            .parties
            .get(&to)
            .is_some_and(|it| it.connection.is_none() && it.is_reset_due(cx.time))
        {
            self.reset(cx, to);
        }
        let copy =
            |time, offered_at| Kept { time, offered_at, fields: Bytes(message.as_bytes().into()) };
        if self.initiator.line(to).is_some() {
            if is_application {
                return self.submit(cx, to, message, !keeps_copy);
            }
            // Such a message concerns one connection, and must not use a number without one.
            if !self.is_logged_on(to) && !matches!(kind, b"A" | b"5") {
                return;
            }
            // Otherwise a venue's own messages could use up the rate.
            if matches!(kind, b"3" | b"j") && self.initiator.is_congested(to, cx.time) {
                return;
            }
            // An answer that repeats a very long value would roll back the venue's message forever.
            if message.as_bytes().len() > BODY_BYTES_MAX {
                return;
            }
            self.initiator.use_rate(to, 1, cx.time);
        }
        // Only below feature level 7 does an application message come this far.
        if is_application && can_expire(kind, &[]) && self.refuses_orders(to) {
            if keeps_copy {
                // No message has the number 0.
                self.keep_copy(cx, to, 0, copy(cx.time, None));
                self.initiator.give_up(to, 0..=0, |_| true);
            }
            return;
        }
        let numbered = self.parties.update(&to, |party| {
            party.sent += 1;
            (party.sent, party.connection.is_some())
        });
        let (number, is_connected) = numbered.expect("a dialled counterparty is known");
        store(cx, to, message, number);
        if kind == b"5" {
            self.initiator.update(to, |dial| dial.logouts = (dial.logouts.0 + 1, number));
        }
        if !keeps_copy || !is_application {
            return;
        }
        let offered_at = is_connected.then(|| cx.last_published(StreamName::private(to)));
        self.keep_copy(cx, to, number, copy(cx.time, offered_at));
        if self.initiator.dial(to).is_some_and(|dial| dial.unasked >= UNASKED_MAX) {
            self.ask_dialled(cx, to, false);
        }
    }

    /// No order follows a suspension, or our Logout on the current connection.
    fn refuses_orders(&self, to: IdentityName) -> bool {
        self.is_suspended(to)
            || self.unconfirmed.ledger(to).is_some_and(|it| it.phase.has_sent_logout())
    }

    fn keep_copy<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        number: u64,
        copy: Kept,
    ) {
        if !self.initiator.reserve(to, &copy) {
            cx.record(Err::<(), _>(Rejection::OUTPUT_FULL));
        }
        self.initiator.add_pending(to, number, copy);
    }

    /// Sends a TestRequest, whose echo confirms all earlier messages.
    pub(in crate::fix::session) fn ask_dialled<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        even_if_settled: bool,
    ) {
        let is_open = self.unconfirmed.ledger(to).is_some_and(|it| it.phase == Phase::Open);
        let has_question = self.initiator.pending(to, 0..=u64::MAX).next().is_some();
        let Some(party) = self.parties.get(&to) else { return };
        if is_open && (has_question || even_if_settled) {
            let id = ((REQUEST_PREFIX, party.base), ('-', party.sent + 1));
            self.initiator.update(to, |dial| dial.unasked = 0);
            self.send_to_dialled(cx, to, Outgoing::new("1").field(tag::TEST_REQ_ID, id), false);
        }
    }
}

impl<A: Application> Turn<'_, '_, A> {
    pub(in crate::fix::session) fn is_dialled(&mut self) -> bool {
        self.service.sessions().initiator.has(self.name)
    }

    pub(in crate::fix::session) fn notify(&mut self, notice: Notice<'_>) {
        if self.is_dialled() {
            self.with_headroom(|turn| turn.service.notice(turn.cx, turn.name, notice));
        }
    }

    pub(in crate::fix::session) fn with_headroom(&mut self, call: impl FnOnce(&mut Self)) {
        self.change_dial(|dial| dial.has_headroom = true);
        call(self);
        self.change_dial(|dial| dial.has_headroom = false);
    }

    /// Gives up the orders that wait for a Logon, so that none outlives a suspension.
    pub(in crate::fix::session) fn withdraw_orders(&mut self) {
        let initiator = &mut self.service.sessions().initiator;
        let cancel_types = initiator.cancel_types(self.name).to_vec();
        let waits = |copy: &Kept| copy.offered_at.is_none() && copy.is_order(&cancel_types);
        initiator.give_up(self.name, 0..=u64::MAX, waits);
    }

    /// Takes the evidence in a Heartbeat that arrived in sequence.
    pub(in crate::fix::session) fn take_echo(&mut self, message: Message<'_>) {
        let party = self.party();
        let echoed = message.get(tag::TEST_REQ_ID).and_then(|id| {
            let (base, number) = split_once(id.strip_prefix(REQUEST_PREFIX.as_bytes())?, b'-')?;
            value::number(number).filter(|_| value::number(base) == Some(party.base))
        });
        if let Some(number) = echoed.filter(|&number| number <= party.sent) {
            self.service.sessions().initiator.confirm(self.name, number);
            self.change_dial(|dial| dial.echoed = dial.echoed.max(number));
        }
    }

    /// Passes a Reject or a BusinessMessageReject to the service.
    pub(in crate::fix::session) fn take_reject(&mut self, reject: Message<'_>) {
        let initiator = &self.service.sessions().initiator;
        let number = reject.number(tag::REF_SEQ_NUM).unwrap_or_default();
        let copy = initiator.pending(self.name, number..=number).next();
        let fields = copy.map(|(_, copy)| fields_of(copy));
        self.notify(Notice::Rejected { reject, original: fields.as_ref().map(Fields::message) });
    }

    /// The counterparty has shown that it expects message `first`, and wants those up to `last`.
    pub(in crate::fix::session) fn answer_resend(&mut self, first: u64, last: u64) {
        let Some(dial) = self.dial() else { return };
        // It has lost messages that it had confirmed, and whose copies are gone.
        if first < dial.echoed {
            self.update(|party| party.delivery.is_lost = true);
            self.change_dial(|dial| dial.echoed = first);
            self.doubt_pending();
        }
        let (name, (logouts, last_logout)) = (self.name, dial.logouts);
        let record = self.cx.last_published(StreamName::private(name)) + 1;
        // A request that has crossed this connection's Logout does not show what that Logout does.
        let is_crossed = self.phase().is_some_and(Phase::has_sent_logout);
        let uncounted = if is_crossed { (1, last_logout) } else { (0, 0) };
        let initiator = &mut self.service.sessions().initiator;
        // QuickFIX counts any Logout as the message that it expects, even during a gap.
        if first <= last_logout && !is_planted::<A>(PlantedBug::ForgetLogout) {
            initiator.give_up(name, first.saturating_sub(logouts)..=first - 1, |_| true);
        }
        initiator.confirm(name, first);
        initiator
            .update(name, |dial| (dial.logouts, dial.request) = (uncounted, Some((record, first))));
        self.replay(first, last, dial.order_age_max_ns);
        self.service.sessions().ask_dialled(self.cx, name, false);
    }

    /// A venue that has lost its numbers would take a resent order for a new one.
    pub(in crate::fix::session) fn doubt_pending(&mut self) {
        if self.has_line() {
            self.service.sessions().initiator.give_up(self.name, 0..=u64::MAX, |_| true);
        }
    }

    /// The gateway has found order `number` stale, and has transmitted nothing from its `record` on.
    pub(in crate::fix::session) fn take_withheld(&mut self, record: u64, number: u64) {
        let Some(dial) = self.dial() else { return };
        let (name, party) = (self.name, self.party());
        let initiator = &mut self.service.sessions().initiator;
        let unsent =
            initiator.pending(name, 0..=u64::MAX).filter(|(_, it)| it.offered_at >= Some(record));
        for unsent in unsent.map(|(number, _)| number).collect::<Vec<_>>() {
            initiator.set_offered(name, unsent, None);
        }
        initiator.give_up(name, number..=number, |_| true);
        if self.phase() != Some(Phase::Open) {
            return self.close("A stale order has kept the Logout from being transmitted");
        }
        self.instruct(Instruction::Transmit);
        // Under a steady flow, an order is always about to expire. Without this margin, the gateway
        // would withhold the next one for ever.
        let age_max_ns = dial.order_age_max_ns / 2;
        let are_all_new = self.line().is_some_and(|line| line.outflow.resent_through < record);
        if are_all_new && (1..=party.sent).contains(&number) {
            self.take_back_numbers(number, age_max_ns);
            // Our own ResendRequest may be among the withheld messages.
            return self.update(|party| party.gap = None);
        }
        // The counterparty expects one of two numbers, and ignores a gap fill that starts earlier.
        if let Some((_, first)) = dial.request.filter(|&(start, _)| start > record) {
            self.replay(first, number.saturating_sub(1).min(party.sent), age_max_ns);
        }
        self.replay(number, party.sent, age_max_ns);
        // Our own ResendRequest may be among the withheld messages. The echo causes another.
        self.forget_gap();
        self.service.sessions().ask_dialled(self.cx, name, true);
    }

    /// Publishes the messages from `first` to `last` again, with gap fills for all but the fresh ones.
    fn replay(&mut self, first: u64, last: u64, age_max_ns: u64) {
        let (name, now) = (self.name, self.cx.time);
        let is_suspended = self.service.sessions().is_suspended(name);
        let initiator = &mut self.service.sessions().initiator;
        let cancel_types = initiator.cancel_types(name).to_vec();
        initiator.give_up(name, first..=last, |copy| {
            copy.is_stale(age_max_ns, now, &cancel_types)
                || is_suspended && copy.is_order(&cancel_types)
                // With its marker, a larger message might not fit into a record.
                || copy.fields.0.len() > BODY_BYTES_MAX
        });
        let mut bytes = 0;
        let beyond = initiator.pending(name, first..=last).rfind(|(_, copy)| {
            bytes += copy.fields.0.len() + RESEND_OVERHEAD_BYTES;
            bytes > RESEND_BYTES_MAX
        });
        if let Some(newest) = beyond.map(|(number, _)| number) {
            initiator.give_up(name, first..=newest, |_| true);
        }
        let start = self.cx.last_published(StreamName::private(name));
        let mut next = first;
        loop {
            let found = initiator.pending(name, next..=last).next();
            let end = found.map_or(last + 1, |(number, _)| number);
            if next < end {
                let mut fill = Outgoing { bytes: to_buffer(("35=4\x01", RESTORED)) };
                fill.field(tag::NEW_SEQ_NO, end);
                store(self.cx, name, fill.field(tag::GAP_FILL_FLAG, "Y"), next);
            }
            let Some((number, copy)) = found else { break };
            let (kind, fields) = split_once(&copy.fields.0, SOH).unwrap_or_default();
            let message = Outgoing { bytes: to_buffer(((kind, "\x01"), (RESTORED, fields))) };
            publish(self.cx, name, &to_buffer(Stored::encode(&message, number, copy.time)));
            let offered_at =
                copy.offered_at.or(Some(self.cx.last_published(StreamName::private(name))));
            initiator.set_offered(name, number, offered_at);
            next = number + 1;
        }
        let end = self.cx.last_published(StreamName::private(name));
        initiator.use_rate(name, end - start, now);
        self.change_line(|line| line.outflow.resent_through = end);
    }

    /// Has the gateway report what the service has learned of. A gateway reads nothing after `Close`,
    /// so the losses of a closing transaction wait for the next attempt.
    pub(in crate::fix::session) fn report_given_up(&mut self) {
        let Some(Dial { has_unreported_loss, unreported: count, .. }) = self.dial() else { return };
        if has_unreported_loss {
            self.instruct(Instruction::Lost(LOST));
        }
        if count > 0 {
            self.instruct(Instruction::GivenUp { count });
        }
        if has_unreported_loss || count > 0 {
            self.change_dial(|dial| (dial.has_unreported_loss, dial.unreported) = (false, 0));
        }
    }

    /// Passes the notices that are due to the service.
    pub(in crate::fix::session) fn announce(&mut self) {
        let Some(dial) = self.dial() else { return };
        let is_lost = self.party().delivery.is_lost;
        if is_lost {
            self.update(|party| party.delivery.is_lost = false);
            self.change_dial(|dial| dial.has_unreported_loss = true);
        }
        if is_lost || dial.is_interrupted {
            self.change_dial(|dial| dial.is_interrupted = false);
            self.repeat_kill();
            self.service.sessions().initiator.note_interruption(self.name, self.cx.time);
            self.notify(Notice::Interrupted);
        }
        // The entries that a recovery has lost may have transmitted any message.
        let is_recovered = self.party().generation != self.cx.stream_generation();
        let mut count = 0;
        while count < NOTICES_MAX
            && let Some(copy) = self.service.sessions().initiator.take_undelivered(self.name)
        {
            count += 1;
            if !is_planted::<A>(PlantedBug::HideLoss) {
                let (fields, may_have_arrived) =
                    (fields_of(&copy), copy.offered_at.is_some() || is_recovered);
                let message = fields.message();
                self.service.sessions().initiator.forget_undelivered_cancel(self.name, message);
                self.service
                    .sessions()
                    .initiator
                    .register
                    .note_announced(self.name, &copy.fields.0);
                self.notify(Notice::Undelivered { message, may_have_arrived });
                // A cancel may have named this replacement, which the venue does not know. A gateway
                // of release 0.1.5 lets a declared cancel expire.
                let cancel_types = self.service.sessions().initiator.cancel_types(self.name);
                if message.kind() == "G" || is_declared(message.kind().as_bytes(), cancel_types) {
                    self.repeat_kill();
                }
                if !may_have_arrived
                    && message.kind() == "D"
                    && let Some(id) = message.get(tag::CL_ORD_ID)
                {
                    self.service.sessions().initiator.close_cancel(self.name, &label(id));
                }
            }
        }
        if count > 0 {
            self.change_dial(|dial| dial.unreported += count);
        }
        let session = Some(self.cx.session);
        if self.party().connection.map(|it| it.session) == session
            || self.dial().and_then(|dial| dial.grant).map(|it| it.session) == session
        {
            self.report_given_up();
        }
        if count > 0 && self.service.sessions().initiator.first_undelivered(self.name).is_some() {
            self.instruct(Instruction::Continue);
        }
    }
}

/// Nodes have no dictionary, so a data field ends at its first separator.
fn fields_of(copy: &Kept) -> Fields {
    let mut fields = Fields::default();
    for (tag, value) in
        copy.fields.0.split(|&byte| byte == SOH).filter_map(|it| split_once(it, b'='))
    {
        if let Some(tag) = value::number(tag).and_then(|tag| u32::try_from(tag).ok()) {
            let value = &value[..value.len().min(BODY_BYTES_MAX)];
            fields.push(tag, value, if tag == tag::MSG_TYPE { 0 } else { IN_BODY }, 0);
        }
    }
    fields
}
