//! Continues a session after a recovery of the cluster, from feature level 6.
//!
//! The cluster cannot know whether it has lost entries, but the counterparty's numbers can show that.
//! Until they have, the session continues with a notice, and without trust in the numbers that the
//! lost entries may have used.

use serde::{Deserialize, Serialize};

use super::backlog::Cause;
use crate::fix::session::turn::Turn;
use crate::fix::session::{Application, Party, Sessions};
use crate::fix::{Message, tag};
use crate::service::Context;

/// It lasts until the counterparty has given evidence, or the numbers are reset or set.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(in crate::fix::session) struct Recovery {
    /// The generation that the latest recovery has started.
    generation: u64,
    /// The outbound messages up to this number are from before the recovery.
    shared: u64,
    /// The counterparty has seen messages that the cluster has lost.
    is_lost: bool,
}

impl Sessions {
    /// Records where each session stands, if this term has started a new generation.
    pub(in crate::fix::session) fn note_recovery(&mut self, cx: &Context<'_>) {
        let (mut previous, generation) = (None, cx.stream_generation());
        while let Some(name) = self.party_after(previous) {
            previous = Some(name);
            let known = self.recoveries.get(&name).copied();
            if let Some(party) = self.parties.get(&name)
                && party.generation != generation
                && known.is_none_or(|it| it.generation != generation)
            {
                let first = Recovery { shared: party.sent, ..Recovery::default() };
                self.recoveries.insert(name, Recovery { generation, ..known.unwrap_or(first) });
                // A lost entry may have resent any message.
                self.unconfirmed.exposures.update(&name, |exposure| exposure.unsent.clear());
            }
        }
    }
}

impl<A: Application> Turn<'_, '_, A> {
    /// Whether this Logon after a recovery, or an earlier answer, shows that messages are lost.
    pub(in crate::fix::session) fn shows_loss(
        &mut self,
        logon: Message<'_>,
        party: &Party,
    ) -> bool {
        if logon.number(tag::NEXT_EXPECTED_MSG_SEQ_NUM) > Some(party.sent + 1) {
            self.record_loss();
        }
        self.service.sessions().recoveries.get(&self.name).is_some_and(|it| it.is_lost)
    }

    /// The refusals raise the outbound number, so the counterparty's would soon look right.
    fn record_loss(&mut self) {
        let recoveries = &mut self.service.sessions().recoveries;
        let known = recoveries.get(&self.name).copied().unwrap_or_default();
        recoveries.insert(self.name, Recovery { is_lost: true, ..known });
    }

    /// Whether the counterparty logs out because it has seen higher numbers before a recovery. Only
    /// the text shows that, in the words that FIX prescribes. Its session then needs a reset.
    pub(in crate::fix::session) fn logout_shows_loss(&mut self, logout: Message<'_>) -> bool {
        let is_too_low = logout.text(tag::TEXT).is_some_and(|text| text.contains("too low"));
        let is_lost = is_too_low && self.service.sessions().recoveries.contains_key(&self.name);
        if let Some(earlier) = self.cx.earlier_stream_generation().filter(|_| is_lost) {
            self.record_loss();
            self.update(|party| party.generation = earlier);
        }
        is_lost
    }

    /// Prepares an accepted Logon for what a recovery may have lost. Returns whether its numbers prove
    /// that the counterparty has lost nothing.
    pub(in crate::fix::session) fn weigh_recovery(&mut self, logon: Message<'_>) -> bool {
        let (party, name, generation) = (self.party(), self.name, self.cx.stream_generation());
        let (sessions, is_first) = (self.service.sessions(), party.generation != generation);
        let (known, number) = (sessions.recoveries.remove(&name), logon.number(tag::MSG_SEQ_NUM));
        if !sessions.unconfirmed.has_delivery_rules(name)
            || known.is_none() && !is_first
            || number == Some(1)
        {
            return false;
        }
        let shared = known.map_or(0, |it| it.shared);
        let wanted = logon.number(tag::NEXT_EXPECTED_MSG_SEQ_NUM);
        if number == Some(party.received + 1) && wanted.is_some_and(|next| next <= shared + 1) {
            return true;
        }
        if party.sent > shared {
            // The counterparty may take these messages for lost ones that it has seen.
            sessions.unconfirmed.update(name, |ledger| ledger.miss(shared + 1, party.sent));
        }
        sessions.recoveries.insert(name, Recovery { generation, shared, is_lost: false });
        if is_first {
            self.refuse_backlog(Cause::Recovery);
        }
        false
    }
}
