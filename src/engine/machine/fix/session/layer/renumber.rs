//! Sequence numbers that an operator sets, and resends across such a change. A doubt about a reset
//! uses the same jump, to the next number.
//!
//! A new outbound number voids the earlier ones, as a reset does. Unconfirmed messages get new
//! numbers, so a gap fill for the numbers below it hides nothing.

use serde::{Deserialize, Serialize};

use super::logon::RECOVERED;
use crate::fix::record::Instruction;
use crate::fix::session::operate::Control;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, publish, store};
use crate::fix::{Outgoing, tag};
use crate::service::StreamName;
use crate::service::fix_acceptor::{Ending, SEQUENCE_NUMBER_MAX};
use quorate_base::types::{SessionId, Timestamp};

/// The last change of the outbound number. It holds until a reset moves the base up to `record`.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::fix::session) struct Jump {
    /// The stream record that the renumbered messages follow.
    record: u64,
    /// The number of the first of them.
    first: u64,
    time: Timestamp,
}

impl<A: Application> Turn<'_, '_, A> {
    /// Sets the next numbers, apart from one that is 0. `seen` is the inbound number that the operator saw.
    pub(in crate::fix::session) fn set_numbers(
        &mut self,
        seen: u64,
        inbound: u64,
        outbound: u64,
    ) -> Ending {
        let party = self.party();
        if party.connection.is_some() {
            return Ending::LoggedOn;
        }
        // Otherwise the next Logon would start that reset, and undo the change.
        if party.is_reset_due(self.cx.time) {
            self.service.sessions().reset(self.cx, self.name);
        }
        if self.party().received + 1 != seen {
            return Ending::NumbersMoved;
        }
        let [inbound, outbound] = [inbound, outbound].map(|next| next.min(SEQUENCE_NUMBER_MAX));
        if (1..seen).contains(&inbound) {
            self.service.sessions().backlogs.remove(&self.name);
            self.change_control(Control::allow_replay);
        }
        // The next Logon must use the numbers as they are set.
        self.change_line(|line| line.retry.opening = None);
        if inbound > 0 {
            self.update(|party| {
                // A gap that was filled must not look open under a lower number.
                party.skipped = if party.skipped > party.received { party.skipped } else { 0 };
                party.received = inbound - 1;
            });
        }
        // Both numbers take the place of the reset that a recovery of the cluster demands.
        let generation = self.cx.stream_generation();
        let settles_recovery = party.generation != generation && inbound > 0 && outbound > 0;
        if settles_recovery || outbound > 0 && outbound != self.party().sent + 1 {
            self.jump_to(outbound);
        }
        if settles_recovery {
            self.service.sessions().recoveries.remove(&self.name);
            self.update(|party| (party.generation, party.delivery.is_lost) = (generation, true));
            if self.phase().is_some() && !self.is_dialled() {
                self.service.sessions().unconfirmed.add_notice(self.name, RECOVERED);
            }
        }
        Ending::Done
    }

    pub(in crate::fix::session) fn jump_to(&mut self, first: u64) {
        // Only in an empty stream would this base equal that of a later reset. Another stream may
        // carry a different protocol, so it gets no record.
        let stream = StreamName::private(self.name);
        if self.cx.last_published(stream) == 0 {
            // No gateway has this session.
            let note = Instruction::Close(b"An operator has set the outbound number");
            publish(self.cx, self.name, &note.encode(SessionId(0)));
        }
        let (record, time) = (self.cx.last_published(stream), self.cx.time);
        let is_lower = first <= self.party().sent;
        let sessions = self.service.sessions();
        let mut control = sessions.control(self.name);
        control.jump = Some(Jump { record, first, time });
        sessions.controls.insert(self.name, control);
        self.update(|party| {
            (party.sent, party.base) = (first - 1, record.saturating_sub(first - 1));
            party.delivery.reset();
        });
        if self.is_dialled() {
            let has_lost_entries = self.party().generation != self.cx.stream_generation();
            self.service.sessions().initiator.void(self.name, has_lost_entries);
        } else if self.phase().is_some() {
            let unconfirmed = &mut self.service.sessions().unconfirmed;
            unconfirmed.void_numbers(self.name, time);
            // An engine that keeps its higher number takes the renumbered messages for old ones.
            unconfirmed.update(self.name, |ledger| ledger.may_have_missed_reset |= is_lower);
        }
    }

    /// Sends a gap fill for the requested numbers that an operator has skipped. Returns the
    /// instruction for the other ones, if any remain.
    pub(in crate::fix::session) fn plan_resend(
        &mut self,
        first: u64,
        last: u64,
    ) -> Option<Instruction<'static>> {
        let (base, jump) = (self.party().base, self.service.sessions().control(self.name).jump);
        let Some(jump) = jump.filter(|jump| base < jump.record) else {
            return Some(Instruction::Resend { base, first, last, deficit: 0 });
        };
        if first < jump.first {
            let mut fill = Outgoing::new("4");
            fill.field(tag::POSS_DUP_FLAG, "Y").field(tag::ORIG_SENDING_TIME, jump.time);
            fill.field(tag::NEW_SEQ_NO, jump.first.min(last + 1)).field(tag::GAP_FILL_FLAG, "Y");
            store(self.cx, self.name, &fill, first);
        }
        let (first, deficit) =
            (first.max(jump.first), (jump.first - 1).saturating_sub(jump.record));
        (first <= last).then_some(Instruction::Resend { base, first, last, deficit })
    }
}
