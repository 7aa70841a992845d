//! Sending under the rules of feature level 5: asks for evidence of delivery, and carries
//! unconfirmed messages across a reset.

use crate::fix::input::is_session_message;
use crate::fix::record::Instruction;
use crate::fix::session::layer::logout::Phase;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, PlantedBug, Sessions, is_planted, store};
use crate::fix::value::{self, split_once};
use crate::fix::wire::SOH;
use crate::fix::{Message, Outgoing, tag};
use crate::service::{Context, IdentityName, StreamName};
use crate::typed::{Cx, Machine};

const LAST_MSG_SEQ_NUM_PROCESSED: u32 = 369;
/// A `TestReqID` that asks for confirmation continues with the round, a hyphen and its `MsgSeqNum`.
const REQUEST_PREFIX: &str = "DELIVERY-";
/// One command can reset many counterparties. Their copies may use only half of its output.
const OUTPUT_BYTES_MAX: u64 = 2 << 20;
/// What a record takes of that besides the copy, at most.
const RECORD_OVERHEAD_BYTES: u64 = 96;

impl Sessions {
    pub(in crate::fix::session) fn send_with<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        message: &Outgoing,
        keeps_copy: bool,
    ) {
        if self.initiator.has(to) {
            return self.send_to_dialled(cx, to, message, keeps_copy);
        }
        let Some(ledger) = self.unconfirmed.ledger(to) else {
            return self.send_and_estimate(cx, to, message);
        };
        let (phase, mut must_carry) = (ledger.phase, ledger.must_carry);
        if phase == Phase::Closed
            && let Some(party) = self.parties.get(&to)
            && party.connection.is_none()
            && party.is_reset_due(cx.time)
        {
            self.reset(cx, to);
            must_carry = true;
        }
        if !keeps_copy || is_session_message(message.kind()) {
            self.append(cx, to, message);
            return;
        }
        if must_carry {
            self.carry(cx, to);
        }
        self.append_and_copy(cx, to, phase, message);
    }

    /// Starts both sequences of a known counterparty at 1. Its unconfirmed messages are sent again
    /// before the next application message, or after its next Logon.
    pub(in crate::fix::session) fn reset(&mut self, cx: &Context<'_>, name: IdentityName) {
        let Some(&before) = self.parties.get(&name) else { return };
        self.parties.update(&name, |party| party.reset(cx, name));
        if self.initiator.has(name) {
            self.initiator.void(name, false);
            self.initiator.note_missed_reports(name);
            self.initiator.update(name, |dial| dial.is_interrupted |= before.received > 0);
        } else {
            self.unconfirmed.reset(name, &before, cx.time);
        }
        self.backlogs.remove(&name);
    }

    /// Gives the message the next number, and returns that.
    fn append<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        message: &Outgoing,
    ) -> u64 {
        let number = self.parties.update(&to, |party| {
            party.sent += 1;
            party.sent
        });
        let number = number.expect("a counterparty with a ledger has logged on");
        store(cx, to, message, number);
        number
    }

    fn append_and_copy<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
        phase: Phase,
        message: &Outgoing,
    ) {
        let number = self.append(cx, to, message);
        if self.unconfirmed.add_copy(to, phase, number, message.as_bytes()) {
            self.ask_for_confirmation(cx, to);
        }
    }

    /// Gives new numbers to the copies whose numbers are void.
    fn carry<M: Machine>(&mut self, cx: &mut Cx<'_, M>, to: IdentityName) {
        if self.unconfirmed.ledger(to).is_some_and(|ledger| ledger.must_carry) {
            self.unconfirmed.update(to, |ledger| ledger.must_carry = false);
            self.carry_before(cx, to, u64::MAX);
        }
    }

    /// Sends the copies before `next` again, with `PossResend`. If the counterparty forbids repeats, it
    /// sends only those that were never transmitted, and without that flag.
    fn carry_before<M: Machine>(&mut self, cx: &mut Cx<'_, M>, to: IdentityName, next: u64) {
        let Some(phase) = self.unconfirmed.ledger(to).map(|ledger| ledger.phase) else { return };
        let repeats = !self.unconfirmed.forbids_repeats(to);
        let copies = if repeats {
            self.unconfirmed.take_copies(to)
        } else {
            self.unconfirmed.take_unsent(to, next, cx.time)
        };
        let bytes: u64 =
            copies.iter().map(|(_, it)| it.0.len() as u64 + RECORD_OVERHEAD_BYTES).sum();
        let has_room = cx.published_bytes() as u64 + bytes <= OUTPUT_BYTES_MAX;
        for (number, copy) in copies {
            if has_room {
                self.append_and_copy(cx, to, phase, &renumbered(&copy.0, repeats));
            } else {
                self.unconfirmed.displace(to, number, &copy.0);
            }
        }
        if !has_room {
            self.unconfirmed.announce_displaced(to, cx.time);
        }
        if repeats {
            // The setting may have changed by the next reset.
            self.unconfirmed.exposures.update(&to, |exposure| exposure.unsent.clear());
        }
    }

    /// Sends a TestRequest, unless there is nothing to confirm. An engine answers it only after it
    /// has handled all earlier messages.
    pub(in crate::fix::session) fn ask_for_confirmation<M: Machine>(
        &mut self,
        cx: &mut Cx<'_, M>,
        to: IdentityName,
    ) {
        if self.initiator.has(to) {
            return self.ask_dialled(cx, to, false);
        }
        let Some(ledger) = self.unconfirmed.ledger(to) else { return };
        let has_question = ledger.may_have_missed_reset || !self.unconfirmed.is_settled(to);
        if (ledger.phase == Phase::Open || ledger.phase.awaits_evidence()) && has_question {
            let id = ((REQUEST_PREFIX, ledger.round), ('-', self.next_outbound(to)));
            self.append(cx, to, Outgoing::new("1").field(tag::TEST_REQ_ID, id));
            self.unconfirmed.asked(to);
        }
    }
}

impl<A: Application> Turn<'_, '_, A> {
    /// Decides what the numbers in an accepted Logon prove. Call it before the Logon is answered.
    pub(in crate::fix::session) fn weigh_logon(&mut self, logon: Message<'_>) {
        let (name, now) = (self.name, self.cx.time);
        let round = self.cx.last_published(StreamName::private(name)) + 1;
        let unconfirmed = &mut self.service.sessions().unconfirmed;
        let Some(&ledger) = unconfirmed.ledger(name) else { return };
        let logon_at = logon.time(tag::SENDING_TIME);
        // Only the number 1 shows a reset, unless a stalled gateway has delayed that Logon.
        let has_reset = logon.number(tag::MSG_SEQ_NUM) == Some(1) && logon_at >= ledger.logon_at;
        let is_in_doubt = ledger.may_have_missed_reset && !has_reset;
        let voids_numbers = is_in_doubt && !is_planted::<A>(PlantedBug::IgnoreMissedReset);
        let forbids_repeats = unconfirmed.forbids_repeats(name);
        if voids_numbers {
            // It may take our new numbers for old ones, and then requests none of those messages.
            unconfirmed.void_numbers(name, now);
        } else if let Some(next) = logon.number(tag::NEXT_EXPECTED_MSG_SEQ_NUM) {
            unconfirmed.confirm(name, next);
        }
        unconfirmed.update(name, |ledger| {
            (ledger.phase, ledger.round) = (Phase::Open, round);
            ledger.may_have_missed_reset = is_in_doubt;
            ledger.logon_at = logon_at.max(ledger.logon_at);
        });
        // Or it may request them, and must then not get them under both numbers.
        if voids_numbers && forbids_repeats && !is_planted::<A>(PlantedBug::KeepVoidNumbers) {
            let next = self.party().sent + 1;
            self.jump_to(next);
        }
    }

    /// Tells the operator of each loss that the counterparty has not confirmed. Each Logon repeats
    /// that, because the previous gateway may have died before it could.
    pub(in crate::fix::session) fn report_losses(&mut self) {
        for notice in self.service.sessions().unconfirmed.notices(self.name) {
            if !is_planted::<A>(PlantedBug::HideLoss) {
                self.instruct(Instruction::Lost(&notice.text.0));
            }
        }
    }

    /// Sends the unconfirmed messages and the News of losses that are due after a reset.
    pub(in crate::fix::session) fn catch_up(&mut self) {
        self.service.sessions().carry(self.cx, self.name);
        // Under the earlier rules, the caller has done that before the copies were carried.
        if self.has_delivery_rules() {
            self.report_losses();
        }
        let (sessions, name) = (self.service.sessions(), self.name);
        let mut notices = sessions.unconfirmed.notices(name);
        if notices.is_empty() {
            return;
        }
        for notice in notices.iter_mut().filter(|notice| notice.number.is_none()) {
            notice.number = Some(sessions.append(self.cx, name, &news_of_loss(&notice.text.0)));
        }
        sessions.unconfirmed.set_notices(name, notices);
        sessions.ask_for_confirmation(self.cx, name);
    }

    /// Takes the evidence in a Heartbeat or Logout that arrived in sequence.
    pub(in crate::fix::session) fn take_evidence(&mut self, message: Message<'_>) {
        let (sessions, name) = (self.service.sessions(), self.name);
        let Some(&ledger) = sessions.unconfirmed.ledger(name) else { return };
        let sent = sessions.next_outbound(name) - 1;
        let echoed = message.get(tag::TEST_REQ_ID).and_then(|id| {
            let (round, number) = split_once(id.strip_prefix(REQUEST_PREFIX.as_bytes())?, b'-')?;
            value::number(number).filter(|_| value::number(round) == Some(ledger.round))
        });
        // When QuickFIX/J confirms a Logout, it states that Logout's number, even during a gap.
        let is_confirmation = message.kind() == "5" && ledger.phase.has_sent_logout();
        let is_sure = !ledger.may_have_missed_reset && !is_confirmation;
        let stated = message.number(LAST_MSG_SEQ_NUM_PROCESSED).filter(|_| is_sure);
        if let Some(last) = echoed.max(stated).filter(|&last| last <= sent)
            && !is_planted::<A>(PlantedBug::IgnoreEvidence)
        {
            sessions.unconfirmed.confirm(name, last + 1);
            sessions.unconfirmed.update(name, |ledger| ledger.may_have_missed_reset = false);
            sessions.recoveries.remove(&name);
            // It has gone past messages that it never got, so it will not request them.
            if sessions.unconfirmed.has_any_before(name, last + 1) {
                if sessions.unconfirmed.forbids_repeats(name) {
                    sessions.unconfirmed.void_numbers_before(name, last + 1, self.cx.time);
                    sessions.carry_before(self.cx, name, last + 1);
                } else {
                    sessions.unconfirmed.void_numbers(name, self.cx.time);
                }
                if !self.has_delivery_rules() {
                    self.report_losses();
                }
                self.catch_up();
            }
        }
    }
}

/// A FIX 4.4 Logon has no text, so a loss is announced by News.
pub(in crate::fix::session) fn news_of_loss(text: &[u8]) -> Outgoing {
    let mut news = Outgoing::new("B");
    news.field(tag::HEADLINE, "Messages lost").field(tag::LINES_OF_TEXT, 1).field(tag::TEXT, text);
    news
}

/// Sets `PossResend` in a repeat. The `RefSeqNum` of a reject is removed, because it now names another message.
fn renumbered(copy: &[u8], is_repeat: bool) -> Outgoing {
    let (kind, fields) = split_once(copy, SOH).unwrap_or_default();
    let mut message =
        Outgoing { bytes: value::to_buffer((kind, ("\x01", is_repeat.then_some("97=Y\x01")))) };
    for field in fields.split_inclusive(|&byte| byte == SOH) {
        let is_flag = is_repeat && matches!(field, b"97=Y\x01" | b"97=N\x01");
        let is_reference = kind == b"35=j" && field.starts_with(b"45=");
        if !is_flag && !is_reference {
            message.bytes.extend_from_slice(field);
        }
    }
    message
}
