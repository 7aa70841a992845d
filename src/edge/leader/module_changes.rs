//! Module changes from location clients, including those an edge queued while offline. Each is
//! resubmitted until it commits or is rejected.

use serde_json::{Value, json};

use super::state::{CorePort, LocationHandler, PendingChange};
use crate::api::fields::fields_of;
use crate::net::listener::ListenerCommand;
use crate::net::listener::reject_revoked;
use quorate_admin::protocol::{self, Refusal};
use quorate_admin::telemetry::event_sink::AuditOutcome;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::locations::{RecordId, RecordKind};
use quorate_base::types::Nanos;
use quorate_handoff::{Change, JOURNAL_MAX, LinkId, Response, TaskEnd, TaskReport};

/// A change that has not committed after this time is proposed again, ns.
const RETRY_NS: u64 = 20 * Nanos::MILLISECOND;

impl LocationHandler {
    /// Takes a change from a client of a location, or from an edge that has queued it.
    pub(crate) fn change_module(
        &mut self,
        now: Nanos,
        link: LinkId,
        location: Option<RecordId>,
        change: Change,
    ) {
        let is_edge = location.is_none();
        let location = location.or_else(|| self.tasks.links.get(&link).copied());
        let Some(location) = location.filter(|_| self.masters.leads()) else {
            return self.order(ListenerCommand::Turn(link));
        };
        if !is_edge && self.is_revoked(&location, &change.by) {
            return reject_revoked(link, change.order)
                .into_iter()
                .for_each(|order| self.order(order));
        }
        if is_edge {
            // An edge sends one change at a time, so this one replaces or repeats its last.
            self.changes.retain(|one| one.link != link);
        } else if self.changes.len() >= JOURNAL_MAX {
            let reported = TaskReport::untaken("too many changes in progress; retry later");
            return self.answer_change(link, change.order, Some(reported));
        }
        self.changes.push(PendingChange { link, location, change, next: now });
    }

    fn answer_change(&self, link: LinkId, id: u64, result: Option<TaskReport>) {
        self.order(ListenerCommand::Answer(link, Response { id, result }));
    }

    /// The change as an argument of the admin command `location`.
    fn command_argument(&self, location: RecordId, change: &Change) -> Result<Value, Refusal> {
        let found = self.known.find(RecordKind::Module, &change.target);
        let is_own = self.location_of(&change.target) == Some(location);
        let none =
            || Refusal::Invalid(format!("location {location:?} has no module {:?}", change.target));
        let kept = found.filter(|_| is_own).ok_or_else(none)?;
        let order = kept.record.head().order.get();
        if ![change.order, change.base].contains(&order) && change.base != 0 {
            let (by, entry) = (kept.record.by(), kept.sequence);
            return Err(Refusal::Invalid(format!(
                "conflict: changed concurrently by {by} (entry {entry}), whose change is kept"
            )));
        }
        Ok(json!({
            "do": "edit", "kind": "module", "id": change.target.as_str(), "after": kept.sequence.0,
            "order": change.order, "set": fields_of(change).map_err(Refusal::invalid)?,
        }))
    }
}

impl LocationHandler {
    /// Advances the pending changes.
    pub(crate) fn look_at_changes(
        &mut self,
        now: Nanos,
        core: CorePort<'_>,
        events: &mut EventSink,
    ) {
        for mut one in std::mem::take(&mut self.changes) {
            let (link, id) = (one.link, one.change.order);
            if !self.masters.leads() {
                // The next leader knows whether it was done.
                self.answer_change(link, id, None);
            } else if now < one.next {
                self.changes.push(one);
            } else if let Some(end) = self.change_now(now, &one, core, events) {
                let reported = TaskReport { end, charge: None };
                self.answer_change(link, id, Some(reported));
            } else {
                one.next = now.plus(RETRY_NS);
                self.changes.push(one);
            }
        }
    }

    /// Returns `None` while the change has not committed.
    fn change_now(
        &mut self,
        now: Nanos,
        one: &PendingChange,
        core: CorePort<'_>,
        events: &mut EventSink,
    ) -> Option<TaskEnd> {
        let PendingChange { location, change, .. } = one;
        let who = format!("{} at {location}", change.by);
        let answer = match self.command_argument(*location, change) {
            Ok(order) => self.change_location(core, &order, &who, now),
            Err(refusal) => Err(refusal),
        };
        match answer {
            Ok(protocol::Response::LocationChanged(entry)) => {
                Some(TaskEnd::Done(format!("entry {entry}")))
            }
            Ok(_) => None,
            Err(refusal) => {
                let order = format!("module {} {}", change.target, change.fields);
                events.audit(&who, &order, AuditOutcome::Refused(&refusal), "");
                Some(TaskEnd::Untaken(refusal.to_string()))
            }
        }
    }
}
