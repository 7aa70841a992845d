//! Puts a connection's messages in sequence, and handles each once.

use core::cmp::Ordering;
use core::time::Duration;

use crate::fix::input::{Fault, Reason, Received, is_session_message};
use crate::fix::session::turn::{Turn, too_low};
use crate::fix::session::{
    Application, BusinessReject, Gap, Notice, Party, PlantedBug, is_planted,
};
use crate::fix::{Message, Outgoing, tag};

/// Limits on the messages that wait behind a gap. Others are dropped, and arrive again by the resend.
const EARLY_MESSAGES_MAX: usize = 128;
pub(in crate::fix::session) const EARLY_MESSAGE_BYTES_MAX: usize = 2048;
/// A ResendRequest is repeated after this long without progress.
pub(in crate::fix::session) const GAP_TIMEOUT: Duration = Duration::from_secs(10);

impl<A: Application> Turn<'_, '_, A> {
    pub(in crate::fix::session) fn receive(&mut self, received: &Received, party: &Party) {
        let (message, expected) = (received.message(), party.received + 1);
        let Some(number) = message.number(tag::MSG_SEQ_NUM) else {
            if self.has_line() {
                return self.notify(Notice::InboundRejected { message });
            }
            return self.abort("MsgSeqNum is missing or invalid");
        };
        if message.kind() == "0" {
            self.take_sign_of_life(message);
        }
        let predates = |reset| message.time(tag::ORIG_SENDING_TIME).is_some_and(|at| at < reset);
        match (message.kind(), received.fault, number.cmp(&expected)) {
            (_, Some(fault @ Fault { reason: Reason::CompId | Reason::SendingTime, .. }), _) => {
                self.consume(number);
                self.reject(message, fault);
                self.abort(fault.text());
            }
            ("5", ..) => {
                self.take_refused_resend(message);
                self.take_late_refusal(number, message);
                self.receive_logout(number, message, party);
            }
            ("A", ..)
                if message.flag(tag::RESET_SEQ_NUM_FLAG) && !message.flag(tag::POSS_DUP_FLAG) =>
            {
                self.log_on_again(received);
            }
            // It may have been applied under the previous numbers.
            (kind, ..)
                if party.unconfirmed_reset.is_some_and(predates)
                    && !is_session_message(kind.as_bytes())
                    && !self.has_line() =>
            {
                self.abort(
                    "A resent message is older than the last reset. Log on with ResetSeqNumFlag=Y",
                );
            }
            ("4", None, _) if !message.flag(tag::GAP_FILL_FLAG) => self.skip(message),
            (.., Ordering::Equal) => self.handle(number, received),
            (.., Ordering::Less) if !message.flag(tag::POSS_DUP_FLAG) => {
                if self.has_line() {
                    self.note_skip(false);
                    self.doubt_pending();
                }
                self.abort(too_low(expected, number));
            }
            (.., Ordering::Less) if is_planted::<A>(PlantedBug::DeliverDuplicates) => {
                self.handle(number, received);
            }
            (_, fault, Ordering::Less) => {
                let undated = Reason::Missing.at(tag::ORIG_SENDING_TIME);
                if fault == Some(undated) {
                    self.reject(message, undated);
                }
            }
            // If both sides have a gap, neither may wait for the other.
            ("2", None, Ordering::Greater) => {
                self.resend(message);
                self.hold(number, None);
            }
            _ if is_planted::<A>(PlantedBug::IgnoreGaps) => self.handle(number, received),
            _ => {
                self.take_refused_resend(message);
                self.hold(number, Some(received));
            }
        }
        if !self.has_line() {
            self.release();
        } else if number != expected || is_session_message(message.kind().as_bytes()) {
            // A fill must not be rolled back because a kept message fails.
            self.handle_held();
        }
        self.finish_logout();
    }

    /// Uses the number of a message whose transaction was rolled back. Otherwise the counterparty
    /// would resend that message for ever.
    pub(in crate::fix::session) fn reject_failed(&mut self, message: Message<'_>) {
        let Party { received, gap, .. } = self.party();
        if message.number(tag::MSG_SEQ_NUM) == Some(received + 1) {
            self.consume(received + 1);
            self.follow_cancels(message);
            let text = "The service could not apply the message, so it had no effect";
            self.reject_business(message, BusinessReject::new(0, text));
            self.notify(Notice::InboundRejected { message });
            // A waiting message may fail too, so each needs a transaction of its own.
            self.forget_gap();
            if let Some(gap) = gap {
                self.request_through(gap.last.max(received + 2));
            }
        }
    }

    fn handle(&mut self, number: u64, received: &Received) {
        let message = received.message();
        self.consume(number);
        let is_dialled = self.is_dialled();
        if is_dialled {
            if self.follow_cancels(message) {
                return;
            }
            // Even an invalid reject shows that an order has failed.
            if matches!(message.kind(), "3" | "j") {
                return self.take_reject(message);
            }
        }
        if let Some(fault) = received.fault {
            return self.reject(message, fault);
        }
        match message.kind() {
            "A" if !message.flag(tag::POSS_DUP_FLAG) => self.abort("Already logged on"),
            "0" if is_dialled => self.take_echo(message),
            "0" => {
                self.take_evidence(message);
                self.ask_again_before_logout(message);
            }
            "3" | "A" => {}
            "1" => {
                let id = message.get(tag::TEST_REQ_ID);
                self.send(Outgoing::new("0").field(tag::TEST_REQ_ID, id));
            }
            "2" => self.resend(message),
            "4" => self.skip(message),
            _ => {
                let open = self.check_suspension(message).and_then(|()| self.check_hours(message));
                let open = open.and_then(|()| self.check_backlog(message).and(self.check_logout()));
                // A venue's fill counts whenever it comes.
                let open = if is_dialled { Ok(()) } else { open };
                let applied = open.and_then(|()| self.service.message(self.cx, self.name, message));
                if let Err(reject) = applied {
                    self.reject_business(message, reject);
                }
            }
        }
    }

    /// Counts the number as received, if it is the expected one.
    pub(in crate::fix::session) fn consume(&mut self, number: u64) {
        let progress_at = self.cx.time;
        self.update(|party| {
            if number == party.received + 1 {
                party.received = number;
                party.delivery.heard(progress_at);
                let open = party.gap.filter(|gap| gap.last > number);
                party.gap = open.map(|gap| Gap { progress_at, ..gap });
            }
        });
    }

    /// Applies a SequenceReset, which may not go back.
    fn skip(&mut self, message: Message<'_>) {
        match message.number(tag::NEW_SEQ_NO) {
            Some(next) if next > self.party().received && self.has_line() => {
                let is_gap_fill = message.flag(tag::GAP_FILL_FLAG);
                // A gap fill also stands for the message whose number it has.
                if is_gap_fill {
                    self.note_skip(true);
                }
                self.pass_over(next, is_gap_fill);
            }
            Some(next) if next > self.party().received => self.update(|party| {
                party.received = next - 1;
                party.gap.take_if(|gap| gap.last < next);
            }),
            _ => self.reject(message, Reason::Value.at(tag::NEW_SEQ_NO)),
        }
    }

    fn resend(&mut self, request: Message<'_>) {
        let sent = self.party().sent;
        let first = request.number(tag::BEGIN_SEQ_NO).unwrap_or_default();
        let last = request.number(tag::END_SEQ_NO).filter(|last| (1..sent).contains(last));
        let last = last.unwrap_or(sent);
        if (1..=last).contains(&first) {
            let now = self.cx.time;
            self.update(|party| party.delivery.resent_through(last, now));
            self.instruct_resend(first, last);
        } else {
            self.reject(request, Reason::Value.at(tag::BEGIN_SEQ_NO));
        }
    }

    /// Records which messages a reset would lose, if it came before the gap up to `number` is filled.
    pub(in crate::fix::session) fn note_gap(&mut self, number: u64, is_application: bool) {
        let last = match self.service.sessions().unconfirmed.ledger(self.name) {
            Some(_) if is_application => number,
            // The number may continue those from before the reset, and then nothing is missing.
            Some(ledger) if ledger.may_have_missed_reset => 0,
            _ => number.saturating_sub(1),
        };
        self.update(|party| party.skipped = party.skipped.max(last));
    }

    /// Keeps a message that arrived after a gap, and requests the missing ones.
    pub(in crate::fix::session) fn hold(&mut self, number: u64, received: Option<&Received>) {
        let kind = received.map(|received| received.message().kind());
        self.note_gap(number, kind.is_some_and(|kind| !is_session_message(kind.as_bytes())));
        if self.has_line() {
            return self.hold_on_line(number, received);
        }
        let keys = self.early_keys();
        let early = &mut self.service.sessions().early;
        if early.range(keys).count() < EARLY_MESSAGES_MAX
            && received.is_none_or(|received| received.fields.0.len() <= EARLY_MESSAGE_BYTES_MAX)
        {
            early.insert((self.name, number), received.cloned());
        }
        self.request_through(number - 1);
    }

    fn request_through(&mut self, last: u64) {
        // A line requests its gaps at the end of the command.
        if self.has_line() {
            return;
        }
        let (party, now) = (self.party(), self.cx.time);
        if party.gap.is_none_or(|gap| gap.progress_at + GAP_TIMEOUT <= now) {
            self.update(|party| party.gap = Some(Gap { last, progress_at: now }));
            let mut request = Outgoing::new("2");
            self.send(
                request.field(tag::BEGIN_SEQ_NO, party.received + 1).field(tag::END_SEQ_NO, 0),
            );
        }
    }

    /// Handles the waiting messages that are now in sequence.
    fn release(&mut self) {
        while let Some(number) = self.first_early() {
            let expected = self.party().received + 1;
            if number > expected {
                return self.request_through(number - 1);
            }
            self.handle_early(number);
        }
    }

    pub(in crate::fix::session) fn handle_early(&mut self, number: u64) {
        match self.service.sessions().early.remove(&(self.name, number)).flatten() {
            Some(received) if number == self.party().received + 1 => self.handle(number, &received),
            _ => self.consume(number),
        }
    }
}
