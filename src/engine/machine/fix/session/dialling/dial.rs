//! Grants one gateway the right to dial a counterparty, and logs on to it.
//!
//! A gateway sends `Dial`, connects if it is granted the right, and sends `Connected`. Only then does
//! a Logon get its number. The counterparty's answer makes the gateway's session the current
//! connection, and from there the rules for both directions apply.

use serde::{Deserialize, Serialize};

use super::initiator::{Dial, Notice};
use crate::fix::input::{Received, Request};
use crate::fix::record::{DISCONNECTED, Instruction};
use crate::fix::session::layer::logout::Phase;
use crate::fix::session::turn::{Turn, too_low};
use crate::fix::session::{Application, Connection, Gap, Party, PlantedBug, is_planted, publish};
use crate::fix::terms::{DialTerms, LineTerms, VenueTerms};
use crate::fix::value::{self, Buffer, to_buffer};
use crate::fix::{FieldValue, Message, Outgoing, tag};
use crate::service::fix_acceptor::SEQUENCE_NUMBER_MAX;
use quorate_base::frame::levels::Capability;
use quorate_base::types::SessionId;

pub(in crate::fix::session) const SUSPENDED: &str = "An operator has suspended the session";
pub(in crate::fix::session) const LOGGED_OUT: &str = "An operator has logged the session out";
const TAKEN: &[u8] = b"Another connection has the session";
/// The part of a counterparty's text that a reason repeats.
pub(in crate::fix::session) const TEXT_BYTES_MAX: usize = 200;

/// The right to dial, until the counterparty has answered the Logon.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) struct Grant {
    pub(in crate::fix::session) session: SessionId,
    pub(in crate::fix::session) logon: Option<SentLogon>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) struct SentLogon {
    number: u64,
    states_next_expected: bool,
}

impl<A: Application> Turn<'_, '_, A> {
    pub(in crate::fix::session) fn dial(&mut self) -> Option<Dial> {
        self.service.sessions().initiator.dial(self.name)
    }

    pub(in crate::fix::session) fn change_dial(&mut self, change: impl FnOnce(&mut Dial)) {
        self.service.sessions().initiator.update(self.name, change);
    }

    /// Handles a request that precedes the connection of a dialled counterparty. Returns false for
    /// all other requests.
    pub(in crate::fix::session) fn serve_dialler(&mut self, request: &Request) -> bool {
        match request {
            Request::Dial(terms) => self.claim(terms, None, None),
            Request::Claim(terms, line) => self.claim(terms, Some(*line), None),
            Request::Acquire(terms, line, venue) => self.claim(terms, Some(*line), Some(venue)),
            _ => return self.serve_grant(request),
        }
        true
    }

    fn serve_grant(&mut self, request: &Request) -> bool {
        let Some(dial) = self.dial() else { return false };
        let Some(grant) = dial.grant.filter(|grant| grant.session == self.cx.session) else {
            return request.is_logon() && !self.stop_dialling(&dial);
        };
        match (request, grant.logon) {
            (Request::Connected(terms), None) => self.send_logon(terms),
            (Request::Message(answer), Some(logon)) => self.take_answer(answer, logon),
            (Request::Logout(text) | Request::Abort(text), _) => self.end_grant(text),
            (Request::Message(_), None) => self.end_grant("A message came before the Logon"),
            (Request::Disconnect, _) => self.end_grant(DISCONNECTED),
            _ => {}
        }
        true
    }

    /// Lets the counterparty connect to a gateway instead, unless it is being dialled.
    fn stop_dialling(&mut self, dial: &Dial) -> bool {
        if dial.grant.is_some() || self.party().connection.is_some() {
            self.instruct(Instruction::Busy(TAKEN));
            return false;
        }
        self.service.sessions().initiator.void(self.name, false);
        self.service.sessions().initiator.give_up_queue(self.name);
        self.announce();
        if !self.service.sessions().initiator.remove(self.name) {
            self.instruct(Instruction::Busy(b"Messages of a dialled session are being given up"));
            return false;
        }
        true
    }

    fn claim(&mut self, terms: &DialTerms, line: Option<LineTerms>, venue: Option<&VenueTerms>) {
        let has_standard_answers = self.cx.has(Capability::StandardAnswers);
        let party = self.party();
        let is_connected = party.connection.is_some_and(|it| it.session == self.cx.session)
            && party.generation == self.cx.stream_generation();
        // A connection that has outlived the upgrade states the settings that its first request lacked.
        if let Some(terms) =
            line.filter(|_| has_standard_answers && is_connected && self.is_dialled())
        {
            let had_line = self.has_line();
            self.set_venue_terms(venue);
            self.set_line_terms(terms);
            if !had_line {
                let now = self.cx.time;
                self.change_line(|line| line.continue_connection(party.gap, now));
                self.forget_gap();
                // The echo reveals the messages that were kept behind the gap.
                self.service.sessions().ask_dialled(self.cx, self.name, true);
            }
            return;
        }
        if line.is_some() {
            self.report_refusal();
        }
        self.report_given_up();
        if self.party().generation != self.cx.stream_generation() {
            self.close("A recovery of the cluster has started a new generation");
        }
        let is_taken =
            self.party().connection.is_some() || self.dial().is_some_and(|it| it.grant.is_some());
        if is_taken && !is_planted::<A>(PlantedBug::GrantTwice) {
            return self.instruct(Instruction::Busy(TAKEN));
        }
        if self.dial().is_none() {
            self.start_dialling();
        }
        let keeps_evidence = venue.is_some() || line.is_some() && has_standard_answers;
        if keeps_evidence && !is_planted::<A>(PlantedBug::GuessCancels) {
            self.set_venue_terms(venue);
        }
        if let Some(line) = line {
            self.set_line_terms(line);
        }
        self.change_dial(|dial| dial.order_age_max_ns = terms.order_age_max_ns);
        self.service.sessions().terms.insert(self.name, terms.terms.clone());
        self.notice_recovery();
        self.service.sessions().initiator.expire_unsent(self.name, self.cx.time);
        if let Some(reason) = self.refusal_to_dial(terms) {
            return self.instruct(Instruction::Close(&reason));
        }
        if !self.start_attempt(line.is_some()) {
            return;
        }
        let session = self.cx.session;
        self.change_dial(|dial| dial.grant = Some(Grant { session, logon: None }));
        self.service.sessions().owners.insert(session, self.name);
        self.instruct(Instruction::Dial);
    }

    /// Earlier messages have no copies here, so they can neither be resent nor be announced singly.
    fn start_dialling(&mut self) {
        let (mut party, name, now) = (self.party(), self.name, self.cx.time);
        let sessions = self.service.sessions();
        sessions.unconfirmed.hand_back(name, &mut party, now);
        sessions.unconfirmed.set_options(name, None, party.sent, now);
        sessions.recoveries.remove(&name);
        party.delivery.reset();
        sessions.unconfirmed.adopt(name, &Party::default());
        sessions.parties.insert(name, party);
        sessions.initiator.add(name);
    }

    /// The lost entries may have transmitted any message, and may have used further numbers.
    fn notice_recovery(&mut self) {
        let generation = self.cx.stream_generation();
        if self.party().generation != generation {
            self.service.sessions().initiator.void(self.name, true);
            self.change_dial(|dial| dial.may_be_behind = true);
            self.update(|party| (party.generation, party.delivery.is_lost) = (generation, true));
        }
    }

    fn refusal_to_dial(&mut self, terms: &DialTerms) -> Option<Buffer> {
        if self.service.sessions().must_stay_offline(self.name) {
            return Some(to_buffer(SUSPENDED));
        }
        self.refusal_by_schedule(Some(&terms.terms))
    }

    fn send_logon(&mut self, dialled: &DialTerms) {
        if let Some(reason) = self.refusal_to_dial(dialled) {
            return self.end_grant(&reason[..]);
        }
        self.notice_recovery();
        let (terms, mut party, now) = (&dialled.terms, self.party(), self.cx.time);
        self.catch_up_on_resets(&mut party, Some(terms));
        self.update(|stored| *stored = party);
        let resets = terms.policy.reset_on_logon;
        if resets || party.is_reset_due(now) {
            self.service.sessions().reset(self.cx, self.name);
        }
        let reset_at = terms.policy.resets.into_iter().flatten().find(|&due| due > now);
        self.update(|party| party.reset_at = reset_at);
        self.start_period(Some(terms));
        self.choose_logon_number();
        let (party, states_next_expected) = (self.party(), dialled.states_next_expected);
        let next_expected = states_next_expected.then_some(party.received + 1);
        self.send(
            Outgoing::new("A")
                .field(tag::ENCRYPT_METHOD, 0)
                .field(tag::HEART_BT_INT, dialled.heartbeat_s)
                .field(tag::RESET_SEQ_NUM_FLAG, resets.then_some("Y"))
                .field(tag::NEXT_EXPECTED_MSG_SEQ_NUM, next_expected)
                .field(tag::DEFAULT_APPL_VER_ID, terms.version.application_id()),
        );
        let (session, logon) =
            (self.cx.session, Some(SentLogon { number: party.sent + 1, states_next_expected }));
        self.change_dial(|dial| dial.grant = Some(Grant { session, logon }));
    }

    /// Handles the counterparty's first message.
    fn take_answer(&mut self, received: &Received, logon: SentLogon) {
        let answer = received.message();
        let number = answer.number(tag::MSG_SEQ_NUM).unwrap_or_default();
        if answer.kind() != "A" {
            return self.take_refusal(answer, number);
        }
        let party = self.party();
        let wanted =
            answer.number(tag::NEXT_EXPECTED_MSG_SEQ_NUM).filter(|_| logon.states_next_expected);
        if let Some(reason) = objection(received, &party, logon, wanted) {
            // It has started again or lost state. Its numbers will pass ours, and hide its new messages.
            if number <= party.received {
                self.update(|party| party.delivery.is_lost = true);
                self.doubt_pending();
            }
            self.send(Outgoing::new("5").field(tag::TEXT, &reason[..]));
            return self.end_grant(&reason[..]);
        }
        self.note_logon(answer);
        let (session, now) = (self.cx.session, self.cx.time);
        let connection = Connection::dialled(session);
        self.update(|party| {
            party.connection = Some(connection);
            party.unconfirmed_reset.take_if(|_| number == 1 || logon.number == 1);
            // Our `NextExpectedMsgSeqNum` has taken the place of a ResendRequest.
            let is_requested = wanted.is_some() && number > party.received + 1;
            party.gap = is_requested.then(|| Gap { last: number - 1, progress_at: now });
        });
        self.change_dial(|dial| {
            (dial.grant, dial.request, dial.may_be_behind) = (None, None, false);
        });
        self.service.sessions().unconfirmed.update(self.name, |ledger| ledger.phase = Phase::Open);
        let reset_at = self.next_due();
        self.instruct(Instruction::Open { reset_at });
        self.instruct(Instruction::Transmit);
        if number == party.received + 1 {
            self.consume(number);
        } else if is_planted::<A>(PlantedBug::IgnoreGaps) {
            self.update(|party| (party.received, party.gap) = (number, None));
        } else {
            self.hold(number, None);
        }
        if let Some(first) = wanted {
            // The counterparty has counted the Logon, unless it lacks an earlier message.
            self.answer_resend(if first == logon.number { first + 1 } else { first }, party.sent);
        } else {
            // This also shows the counterparty the gap of the messages since the Logon.
            self.service.sessions().ask_for_confirmation(self.cx, self.name);
        }
        if self.service.sessions().must_stay_offline(self.name) {
            self.log_out(SUSPENDED);
        }
        self.announce();
        self.with_headroom(|turn| turn.service.logged_on(turn.cx, turn.name));
    }

    fn take_refusal(&mut self, answer: Message<'_>, number: u64) {
        let text = answer.get(tag::TEXT).unwrap_or_default();
        // After a reset, a venue that does not count its refusal may have a fill under this number.
        if answer.kind() == "5" && self.line().is_none_or(|line| line.retry.opening.is_none()) {
            self.consume(number);
        }
        let sent = self.party().sent;
        let stated =
            answer.number(tag::NEXT_EXPECTED_MSG_SEQ_NUM).filter(|_| self.keeps_evidence());
        let stated = stated.filter(|next| (sent + 1..=SEQUENCE_NUMBER_MAX).contains(next));
        // Only after a loss is the counterparty's number more trustworthy than ours.
        if let Some(next) = stated.or_else(|| expected_in(text))
            && self.dial().is_some_and(|dial| dial.may_be_behind)
        {
            self.update(|party| party.sent = party.sent.max(next - 1));
        }
        let text = (!text.is_empty()).then(|| (": ", &text[..text.len().min(TEXT_BYTES_MAX)]));
        let expectation = stated.map(|next| (", and expects MsgSeqNum ", next));
        let reason = to_buffer((("The counterparty refused the Logon", expectation), text));
        self.end_grant(&reason[..]);
        self.service.sessions().initiator.note_logout(self.name, answer);
        if stated.is_some() {
            self.change_line(|line| line.retry.was_too_low = true);
        }
        if self.party().sent > sent {
            self.change_line(|line| line.retry.is_hurried = true);
        }
        self.notify(Notice::LogonRefused { answer });
    }

    /// Withdraws the right to dial, if a gateway has it.
    pub(in crate::fix::session) fn end_grant(&mut self, reason: impl FieldValue) {
        let Some(Grant { session, logon }) = self.dial().and_then(|dial| dial.grant) else {
            return;
        };
        let reason = to_buffer(reason);
        if logon.is_some() && self.has_line() {
            self.note_refusal(&reason);
        }
        self.start_pause();
        publish(self.cx, self.name, &Instruction::Close(&reason).encode(session));
        self.service.sessions().owners.remove(&session);
        self.change_dial(|dial| dial.grant = None);
    }
}

impl Connection {
    fn dialled(session: SessionId) -> Self {
        Self { session, since: None, cancels_orders: false, resets_on_logon: false }
    }
}

/// Returns why the counterparty's Logon cannot be accepted.
fn objection(
    received: &Received,
    party: &Party,
    logon: SentLogon,
    wanted: Option<u64>,
) -> Option<Buffer> {
    let answer = received.message();
    let number = answer.number(tag::MSG_SEQ_NUM).unwrap_or_default();
    Some(if let Some(fault) = received.fault {
        to_buffer(("Invalid Logon. ", fault.text()))
    } else if answer.flag(tag::RESET_SEQ_NUM_FLAG) && logon.number != 1 {
        to_buffer("The Logon has ResetSeqNumFlag=Y, but no reset was requested")
    } else if number <= party.received {
        to_buffer(too_low(party.received + 1, number))
    } else if let Some(wanted) = wanted.filter(|it| !(1..=logon.number + 1).contains(it)) {
        let text = (("NextExpectedMsgSeqNum is ", wanted), ", but the last message sent was ");
        to_buffer((text, logon.number))
    } else {
        return None;
    })
}

/// Reads the number in the text that the FIX specification recommends for a low `MsgSeqNum`.
fn expected_in(text: &[u8]) -> Option<u64> {
    let (_, rest) = str::from_utf8(text).ok()?.split_once("too low, expecting ")?;
    let next = value::number(rest.split(' ').next()?.as_bytes())?;
    (1..=SEQUENCE_NUMBER_MAX).contains(&next).then_some(next)
}
