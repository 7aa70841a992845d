//! The leader's side of the ledgers. It records when the cluster acts alone, merges in the edges'
//! reports, and writes both to the log.

use std::collections::BTreeMap;

use super::state::LocationHandler;
use crate::api::fields::ledger_in;
use quorate_base::frame::locations::{Body, Ordered, Record, RecordId, RecordKind};
use quorate_base::types::{Nanos, Timestamp};
use quorate_handoff::{Claim, Ledger, Side};
use quorate_machine::session::Locations;

/// A ledger that has not committed after this time is proposed again, in nanoseconds.
const AGAIN_NS: u64 = 100 * Nanos::MILLISECOND;

/// The record that brings the logged ledger up to date, if it differs. If the location has been
/// removed, the record removes its ledger.
fn entry(known: &Locations, id: RecordId, ledger: &Ledger) -> Option<Record> {
    let kept = known.find(RecordKind::Ledger, &id);
    let after = kept.map(|kept| kept.sequence).unwrap_or_default();
    let ordered = Ordered { after, ..Ordered::default() };
    if known.find(RecordKind::Location, &id).is_none() {
        return kept.and_then(|_| Record::removal(RecordKind::Ledger, id, ordered).ok());
    }
    let empty = Ledger::new(Side::Master, None);
    let logged = kept.and_then(|kept| ledger_in(&kept.record)).unwrap_or(empty.record());
    (logged != ledger.record())
        .then(|| Record::new(id, ordered, &Body::Ledger(ledger.record())).ok())?
}

impl LocationHandler {
    /// The ledger of a location. It is loaded from the applied records on first use.
    pub(crate) fn ledger(&mut self, id: RecordId) -> &mut Ledger {
        let logged = || ledger_in(&self.known.find(RecordKind::Ledger, &id)?.record).copied();
        let new = || (Ledger::new(Side::Master, logged()), Nanos(0));
        &mut self.ledgers.entry(id).or_insert_with(new).0
    }

    /// Records which locations the cluster runs alone now. Returns the next record to propose.
    pub(crate) fn look_at_ledgers(&mut self, now: Nanos, time: Timestamp) -> Option<Record> {
        if !self.masters.leads() {
            self.ledgers.clear();
            return None;
        }
        let alone = self.masters.driven().filter(|(_, token)| token.claim == Claim::Failover);
        let alone: BTreeMap<_, _> = alone.collect();
        for id in alone.keys() {
            self.ledger(*id);
        }
        let mut next = None;
        self.ledgers.retain(|id, (ledger, order_at)| {
            ledger.acts(time, alone.get(id).copied());
            if now < *order_at || next.is_some() {
                return true;
            }
            (next, *order_at) = (entry(&self.known, *id, ledger), now.plus(AGAIN_NS));
            next.is_some() || ledger.alone().is_some()
        });
        next
    }
}
