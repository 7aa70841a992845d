//! Logon: fencing, sequence resets, and the notices of lost messages.

use super::logout::Phase;
use crate::fix::input::{Policy, Received};
use crate::fix::liveness::INTERVAL_S_MAX;
use crate::fix::record::Instruction;
use crate::fix::session::outbound::carry::news_of_loss;
use crate::fix::session::turn::{Turn, too_low};
use crate::fix::session::{Application, Connection, Gap, Party, PlantedBug, is_planted};
use crate::fix::terms::{Options, Terms};
use crate::fix::value::{Buffer, to_buffer};
use crate::fix::{Message, Outgoing, tag};

pub(in crate::fix::session) const RECOVERED: &str =
    "Orders and reports may have been lost in a recovery of the cluster. Reconcile your orders";
pub(in crate::fix::session) const DISCARDED: &str =
    "Orders or reports may have been lost in a sequence reset. Reconcile your orders";

impl<A: Application> Turn<'_, '_, A> {
    /// Handles the first message of a connection.
    pub(in crate::fix::session) fn log_on(
        &mut self,
        received: &Received,
        policy: &Policy,
        terms: Option<&Terms>,
        options: Option<Options>,
    ) {
        let (logon, mut party, now) = (received.message(), self.party(), self.cx.time);
        if policy.reset_on_logon {
            // Such a counterparty expects no inbound message to be recovered after its connection.
            party.skipped = 0;
        }
        self.catch_up_on_resets(&mut party, terms);
        let before = party;
        let resets = party.is_reset_due(now) || policy.reset_on_logon && party.connection.is_none();
        if party.is_reset_due(now) {
            party.reset(self.cx, self.name);
        } else if resets {
            let is_unconfirmed = party.received > 0 || party.unconfirmed_reset.is_some();
            party.reset(self.cx, self.name);
            party.unconfirmed_reset = is_unconfirmed.then_some(now);
        }
        let (since, refusal) = (logon.time(tag::SENDING_TIME), refusal(received, &party));
        let closed = self.refusal_by_operator().or(self.refusal_by_schedule(terms));
        let (is_closed, refusal) = (closed.is_some(), closed.or(refusal));
        let is_recovered = party.generation != self.cx.stream_generation();
        if self.keeps_out(logon, &party, refusal.as_deref(), options.is_some()) {
            return;
        }
        let must_cancel = self.detach("A new Logon has replaced the connection");

        let starts_anew = logon.flag(tag::RESET_SEQ_NUM_FLAG)
            || party.received == 0 && logon.number(tag::MSG_SEQ_NUM) == Some(1);
        let needs_reset =
            is_recovered && !starts_anew && (options.is_none() || self.shows_loss(logon, &party));
        let is_accepted = refusal.is_none() && !needs_reset;
        let (session, cancels_orders) =
            (self.cx.session, is_accepted && policy.cancel_on_disconnect);
        let connection =
            Connection { session, since, cancels_orders, resets_on_logon: policy.reset_on_logon };
        (party.connection, party.gap) = (Some(connection), None);
        party.reset_at = policy.resets.into_iter().flatten().find(|&due| due > now);
        let unconfirmed = &mut self.service.sessions().unconfirmed;
        let has_ledger = unconfirmed.ledger(self.name).is_some();
        if is_accepted && terms.is_some() && !has_ledger {
            unconfirmed.adopt(self.name, &before);
        }
        if resets {
            unconfirmed.reset(self.name, &before, now);
        }
        if is_accepted && terms.is_none() && has_ledger {
            unconfirmed.hand_back(self.name, &mut party, now);
        }
        if is_accepted {
            let repeats = is_planted::<A>(PlantedBug::RepeatReports);
            let options = options
                .map(|it| Options { recognises_repeats: it.recognises_repeats || repeats, ..it });
            unconfirmed.set_options(self.name, options, party.sent, now);
        }
        if resets {
            self.service.sessions().backlogs.remove(&self.name);
        }
        self.service.sessions().parties.insert(self.name, party);
        self.service.sessions().owners.insert(session, self.name);
        if is_accepted {
            self.start_period(terms);
            let known = &mut self.service.sessions().terms;
            match terms {
                Some(terms) => known.insert(self.name, terms.clone()),
                None => drop(known.remove(&self.name)),
            }
        }
        let reset_at = self.next_due();
        self.instruct(Instruction::Open { reset_at });
        match refusal {
            _ if needs_reset => self.log_out_after_recovery(),
            Some(reason) if is_closed => self.turn_away(&reason),
            Some(reason) => self.abort(&reason[..]),
            None => self.accept(logon),
        }
        // Only now, so that a reset cannot discard the reports.
        if must_cancel {
            self.service.cancel_orders(self.cx, self.name);
        }
        if is_accepted {
            self.service.logged_on(self.cx, self.name);
        }
    }

    /// Returns whether the Logon must leave the session as it is, for now or for good. Its gateway then
    /// has an instruction.
    fn keeps_out(
        &mut self,
        logon: Message<'_>,
        party: &Party,
        refusal: Option<&[u8]>,
        has_delivery_rules: bool,
    ) -> bool {
        let (since, generation) = (logon.time(tag::SENDING_TIME), self.cx.stream_generation());
        let current = party.connection.filter(|_| party.generation == generation);
        let latest =
            self.service.sessions().unconfirmed.ledger(self.name).and_then(|it| it.logon_at);
        // A bad Logon, or one that a stalled gateway has delayed, must not disturb a working connection.
        let reason: &[u8] = match (current, refusal) {
            (Some(_), Some(reason)) => reason,
            (Some(current), None) if since < current.since => {
                b"The current connection's Logon is newer"
            }
            (Some(_), None) => return has_delivery_rules && !self.may_replace(),
            // Its reset would have the counterparty resend the orders of the later connection.
            (None, None)
                if has_delivery_rules && logon.flag(tag::RESET_SEQ_NUM_FLAG) && since < latest =>
            {
                b"The previous connection's Logon is newer"
            }
            (None, _) => return false,
        };
        self.instruct(Instruction::Busy(reason));
        true
    }

    /// Handles a Logon with `ResetSeqNumFlag` on an established connection.
    pub(in crate::fix::session) fn log_on_again(&mut self, received: &Received) {
        if matches!(self.phase(), Some(Phase::Ending(_))) {
            return self.abort("A Logon cannot follow a Logout on the same connection");
        }
        if let Some(reason) = refusal(received, &self.party()) {
            return self.abort(&reason[..]);
        }
        self.update(|party| party.delivery.flushed());
        self.accept(received.message());
    }

    /// After a recovery, a number that the counterparty has seen may belong to another message.
    pub(in crate::fix::session) fn log_out_after_recovery(&mut self) {
        let text = to_buffer((RECOVERED, ", then log on with ResetSeqNumFlag=Y"));
        self.instruct(Instruction::Lost(&text));
        self.abort(&text[..]);
    }

    fn accept(&mut self, logon: Message<'_>) {
        self.forget_gap();
        let resets = logon.flag(tag::RESET_SEQ_NUM_FLAG);
        if resets {
            self.service.sessions().reset(self.cx, self.name);
        }
        let number = logon.number(tag::MSG_SEQ_NUM).unwrap_or_default();
        let is_intact = self.weigh_recovery(logon);
        self.weigh_logon(logon);
        self.bound_backlog(number);
        let mut party = self.party();
        let wanted = logon.number(tag::NEXT_EXPECTED_MSG_SEQ_NUM);
        if number == party.received + 1 {
            party.received = number;
        } else if wanted.is_some() {
            // The answer's `NextExpectedMsgSeqNum` takes the place of a ResendRequest.
            party.gap = Some(Gap { last: number - 1, progress_at: self.cx.time });
        }
        if number == 1 {
            party.unconfirmed_reset = None;
        }
        match wanted {
            Some(first) if first > party.sent => party.delivery.confirmed(),
            Some(_) => party.delivery.resent_through(party.sent, self.cx.time),
            None => party.delivery.reconnected(self.cx.time),
        }
        let is_lost = core::mem::take(&mut party.delivery.is_lost);
        let generation = self.cx.stream_generation();
        self.update(|stored| *stored = Party { generation, ..party });
        let application_id = self.version().application_id();
        self.send(
            Outgoing::new("A")
                .field(tag::ENCRYPT_METHOD, 0)
                .field(tag::HEART_BT_INT, logon.number(tag::HEART_BT_INT))
                .field(tag::RESET_SEQ_NUM_FLAG, resets.then_some("Y"))
                .field(tag::NEXT_EXPECTED_MSG_SEQ_NUM, wanted.map(|_| party.received + 1))
                .field(tag::DEFAULT_APPL_VER_ID, application_id),
        );
        let has_ledger = self.phase().is_some();
        if has_ledger && party.generation != generation && !is_intact {
            self.service.sessions().unconfirmed.add_notice(self.name, RECOVERED);
        }
        if !self.has_delivery_rules() {
            self.report_losses();
        }
        if let Some(first) = wanted.filter(|&first| first <= party.sent) {
            self.instruct_resend(first, party.sent + 1);
        }
        if number > party.received {
            self.hold(number, None);
        }
        if has_ledger {
            self.catch_up();
        } else if party.generation != generation {
            self.announce_loss(RECOVERED);
        } else if is_lost {
            self.announce_loss(DISCARDED);
        }
    }

    /// Tells both sides of a loss, below the rules of feature level 5.
    fn announce_loss(&mut self, text: &str) {
        // Another reset can discard the notice too.
        let now = self.cx.time;
        self.update(|party| party.delivery.sent(now));
        self.instruct(Instruction::Lost(text.as_bytes()));
        self.send(&news_of_loss(text.as_bytes()));
    }
}

fn refusal(received: &Received, party: &Party) -> Option<Buffer> {
    let logon = received.message();
    let number = logon.number(tag::MSG_SEQ_NUM).unwrap_or_default();
    let resets = logon.flag(tag::RESET_SEQ_NUM_FLAG);
    let wanted = logon.number(tag::NEXT_EXPECTED_MSG_SEQ_NUM).unwrap_or(1);
    Some(if let Some(fault) = received.fault {
        to_buffer(("Invalid Logon. ", fault.text()))
    } else if logon.number(tag::HEART_BT_INT).is_none_or(|seconds| seconds > INTERVAL_S_MAX) {
        to_buffer(("HeartBtInt must be from 0 to ", INTERVAL_S_MAX))
    } else if logon.number(tag::ENCRYPT_METHOD) > Some(0) {
        to_buffer("EncryptMethod must be 0")
    } else if resets && number != 1 {
        to_buffer("MsgSeqNum must be 1 with ResetSeqNumFlag")
    } else if !resets && number <= party.received {
        to_buffer(too_low(party.received + 1, number))
    } else if wanted == 0 || !resets && wanted > party.sent + 1 {
        let text = (("NextExpectedMsgSeqNum is ", wanted), ", but the last message sent was ");
        to_buffer((text, party.sent))
    } else {
        return None;
    })
}
