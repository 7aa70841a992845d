//! The Logout protocol. Below feature level 5, every Logout ends the connection at once.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fix::record::Instruction;
use crate::fix::session::outbound::unconfirmed::never_arrived;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, BusinessReject, Party, PlantedBug, is_planted, publish};
use crate::fix::value::to_buffer;
use crate::fix::{FieldValue, Message, Outgoing, tag};
use quorate_base::types::Timestamp;

/// A gateway gives up earlier. This deadline also holds for one that has stalled.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long the confirmation of a Logout waits for evidence of delivery. Engines wait 2 seconds for it.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(1);
/// The gateway measures that wait by its own clock.
const DRIFT_MS: u64 = 20;
const LOGGED_OUT: &str = "The counterparty logged out";

#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(in crate::fix::session) enum Phase {
    /// No Logon is accepted.
    #[default]
    Closed,
    Open,
    Ending(Ending),
}

/// At least one side has sent its Logout.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::fix::session) struct Ending {
    since: Timestamp,
    has_sent: bool,
    /// The number of the counterparty's Logout, while messages before it are missing.
    theirs: Option<u64>,
}

impl Phase {
    pub(in crate::fix::session) fn is_overdue(self, now: Timestamp) -> bool {
        matches!(self, Self::Ending(ending) if ending.since + TIMEOUT <= now)
    }

    /// The counterparty's Logout has been handled, and a TestRequest precedes its confirmation.
    pub(in crate::fix::session) fn awaits_evidence(self) -> bool {
        matches!(self, Self::Ending(Ending { has_sent: false, theirs: None, .. }))
    }

    pub(in crate::fix::session) fn has_sent_logout(self) -> bool {
        matches!(self, Self::Ending(Ending { has_sent: true, .. }))
    }
}

impl<A: Application> Turn<'_, '_, A> {
    /// Returns `None` below the rules of feature level 5.
    pub(in crate::fix::session) fn phase(&mut self) -> Option<Phase> {
        self.service.sessions().unconfirmed.ledger(self.name).map(|ledger| ledger.phase)
    }

    fn set_phase(&mut self, phase: Phase) {
        self.service.sessions().unconfirmed.update(self.name, |ledger| ledger.phase = phase);
    }

    /// Sends a Logout, and keeps handling messages until the counterparty confirms it. It does
    /// nothing if the connection is already ending.
    pub(in crate::fix::session) fn log_out(&mut self, text: impl FieldValue) {
        match self.phase() {
            Some(Phase::Open) => {
                // The Logout that follows proves nothing. It may be the counterparty's own, which has
                // crossed ours, and engines also confirm a Logout that arrives after a gap.
                self.service.sessions().ask_for_confirmation(self.cx, self.name);
                self.send_logout(Some(&text));
                self.begin_ending(
                    Ending { since: self.cx.time, has_sent: true, theirs: None },
                    text,
                );
            }
            Some(Phase::Ending(_)) => {}
            Some(Phase::Closed) | None => self.abort(text),
        }
    }

    /// Sends a Logout and ends the connection, because its messages can no longer be handled.
    pub(in crate::fix::session) fn abort(&mut self, text: impl FieldValue) {
        if !self.phase().is_some_and(Phase::has_sent_logout) {
            self.send_logout(Some(&text));
        }
        self.close(text);
    }

    /// Sends a Logout, and records that the counterparty may count it as a missing message.
    pub(in crate::fix::session) fn send_logout(&mut self, text: Option<impl FieldValue>) {
        self.send(Outgoing::new("5").field(tag::TEXT, text));
        if !is_planted::<A>(PlantedBug::ForgetLogout) {
            let number = Some(self.party().sent);
            self.service.sessions().unconfirmed.update(self.name, |ledger| ledger.logout = number);
        }
    }

    /// Ends the connection without further waiting. A Logout of the counterparty is still answered.
    pub(in crate::fix::session) fn disconnect(&mut self, reason: impl FieldValue) {
        if matches!(self.phase(), Some(Phase::Ending(Ending { has_sent: false, .. }))) {
            self.send_logout(None::<&str>);
        }
        self.close(reason);
    }

    pub(in crate::fix::session) fn receive_logout(
        &mut self,
        number: u64,
        message: Message<'_>,
        party: &Party,
    ) {
        let (phase, expected) = (self.phase(), party.received + 1);
        self.consume(number);
        self.update(|party| party.delivery.flushed());
        self.note_gap(number, false);
        if self.logout_shows_loss(message) {
            return self.log_out_after_recovery();
        }
        if number == expected {
            self.take_evidence(message);
        }
        if is_planted::<A>(PlantedBug::TrustLogout) {
            self.service.sessions().unconfirmed.confirm(self.name, party.sent + 1);
        }
        let text = message.get(tag::TEXT).map(|text| (": ", &text[..text.len().min(200)]));
        let reason = (LOGGED_OUT, text);
        if let Some(phase) = phase.filter(|_| number > expected) {
            if party.connection.is_some_and(|connection| connection.resets_on_logon) {
                // Such a counterparty expects its confirmation at once, and no recovery.
                let lost = to_buffer((never_arrived(expected, number - 1), " before the Logout"));
                self.instruct(Instruction::Lost(&lost));
            } else {
                let theirs = Some(number);
                if let Phase::Ending(ending) = phase {
                    self.set_phase(Phase::Ending(Ending { theirs, ..ending }));
                } else {
                    self.begin_ending(
                        Ending { since: self.cx.time, has_sent: false, theirs },
                        reason,
                    );
                }
                return self.hold(number, None);
            }
        }
        if number == expected && self.await_evidence(reason) {
            return;
        }
        if !phase.is_some_and(Phase::has_sent_logout) {
            self.send_logout(None::<&str>);
        }
        self.close(reason);
    }

    /// Asks for evidence before the counterparty's Logout is confirmed, from feature level 6. Returns
    /// false if there is nothing to ask.
    fn await_evidence(&mut self, reason: impl FieldValue) -> bool {
        let is_late = self.phase().is_none_or(|it| it.has_sent_logout() || it.awaits_evidence());
        if is_late
            || !self.has_delivery_rules()
            || self.service.sessions().unconfirmed.is_settled(self.name)
        {
            return false;
        }
        self.begin_ending(Ending { since: self.cx.time, has_sent: false, theirs: None }, reason);
        // The orders must not trade during the wait.
        if self.party().connection.is_some_and(|connection| connection.cancels_orders) {
            self.update(|party| {
                party.connection.iter_mut().for_each(|it| it.cancels_orders = false);
            });
            self.service.cancel_orders(self.cx, self.name);
        }
        self.service.sessions().ask_for_confirmation(self.cx, self.name);
        self.instruct(Instruction::Wake {
            after_ms: EVIDENCE_TIMEOUT.as_millis() as u64 + DRIFT_MS,
        });
        true
    }

    /// An answer may have left later messages unconfirmed.
    pub(in crate::fix::session) fn ask_again_before_logout(&mut self, heartbeat: Message<'_>) {
        if self.phase().is_some_and(Phase::awaits_evidence)
            && heartbeat.get(tag::TEST_REQ_ID).is_some()
        {
            self.service.sessions().ask_for_confirmation(self.cx, self.name);
        }
    }

    /// Refuses an application message that follows its sender's Logout.
    pub(in crate::fix::session) fn check_logout(&mut self) -> Result<(), BusinessReject> {
        if self.phase().is_some_and(Phase::awaits_evidence) {
            return Err(BusinessReject::new(4, "The message follows a Logout"));
        }
        Ok(())
    }

    /// Completes the counterparty's Logout, if the gap before it is filled and all messages are confirmed.
    pub(in crate::fix::session) fn finish_logout(&mut self) {
        let is_done = match self.phase() {
            Some(Phase::Ending(Ending { theirs: Some(number), .. }))
                if self.party().received + 1 >= number =>
            {
                self.consume(number);
                !self.await_evidence(LOGGED_OUT)
            }
            Some(phase) if phase.awaits_evidence() => {
                self.service.sessions().unconfirmed.is_settled(self.name)
            }
            _ => false,
        };
        if is_done {
            self.disconnect(LOGGED_OUT);
        }
    }

    pub(in crate::fix::session) fn finish_logout_without_evidence(&mut self) {
        if let Some(phase @ Phase::Ending(ending)) = self.phase()
            && phase.awaits_evidence()
            && ending.since + EVIDENCE_TIMEOUT <= self.cx.time
        {
            self.disconnect(LOGGED_OUT);
        }
    }

    fn begin_ending(&mut self, ending: Ending, reason: impl FieldValue) {
        self.set_phase(Phase::Ending(ending));
        // The command may be an operator's, so the session is not the context's.
        if let Some(connection) = self.party().connection {
            let record = Instruction::Ending(&to_buffer(reason)).encode(connection.session);
            publish(self.cx, self.name, &record);
        }
    }
}
