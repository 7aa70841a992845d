//! The leader's side of the ledgers. It records when the cluster acts alone, merges in the edges'
//! reports, and writes both to the log.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::LocationDesk;
use crate::edge::{Claim, Ledger, Side, spans};
use crate::frame::locations::{
    Body, LedgerRecord, Ordered, Record, RecordId, RecordKind, SpanRecord,
};
use crate::runtime::edge::api::fields::time_text;
use crate::session::Locations;
use crate::types::{Nanos, Timestamp};

/// What the log has not taken after so long is ordered again, ns.
const AGAIN_NS: u64 = 100 * Nanos::MILLISECOND;

/// Those that may differ from what the log has, and when each may be ordered next.
pub(crate) type Ledgers = BTreeMap<RecordId, (Ledger, Nanos)>;

/// What a record says, if it is a ledger.
pub(crate) fn ledger_in(record: &Record) -> Option<&LedgerRecord> {
    match record.body() {
        Some(Body::Ledger(ledger)) => Some(ledger),
        _ => None,
    }
}

/// The times of both sides for programs, by when they began.
pub(crate) fn ledger_json(record: &LedgerRecord) -> Value {
    let of = |side| spans(record, side).map(move |(token, span)| (side, token, span));
    let mut all: Vec<_> = of(Side::Edge).chain(of(Side::Master)).collect();
    all.sort_by_key(|(_, token, span)| (token.epoch, span.began.get()));
    let all = all.into_iter().map(|(side, token, span)| {
        let [began, until] = [span.began, span.until].map(|ns| time_text(Timestamp(ns.get())));
        let state = match span.state {
            SpanRecord::GOES_ON => "goes_on",
            SpanRecord::INTERRUPTED => "interrupted",
            _ => "ended",
        };
        json!({
            "side": side.name(), "token": token.to_string(), "began": began, "until": until,
            "state": state, "tasks": span.tasks.get(),
        })
    });
    json!({"spans": all.collect::<Vec<_>>()})
}

/// The entry by which the log would have this ledger, if it has another one; it goes with its location.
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

impl LocationDesk {
    /// The ledger of a location, to be changed.
    pub(crate) fn ledger(&mut self, id: RecordId) -> &mut Ledger {
        let logged = || ledger_in(&self.known.find(RecordKind::Ledger, &id)?.record).copied();
        let new = || (Ledger::new(Side::Master, logged()), Nanos(0));
        &mut self.ledgers.entry(id).or_insert_with(new).0
    }

    /// Notes with what the group acts now. Returns the next entry that the log lacks.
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
