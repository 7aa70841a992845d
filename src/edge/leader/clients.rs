//! The leader's view of location clients: which are revoked, and where each edge serves them. The
//! address is stored in the log for the next leader.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::state::{CorePort, LocationHandler};
use crate::api::fields::clients_in;
use crate::net::panels::PanelView;
use crate::net::secret::random_id;
use quorate_base::frame::locations::{ClientsRecord, RecordId, RecordKind};
use quorate_base::types::Nanos;
use quorate_handoff::{LinkId, Side};

/// An address that has not committed after this time is proposed again, in nanoseconds.
const AGAIN_NS: u64 = 100 * Nanos::MILLISECOND;
/// The author of these log entries. It is stored in the log, so it must not change.
const WHO: &str = "its edge";

impl LocationHandler {
    fn clients_of(&self, location: &RecordId) -> Option<&ClientsRecord> {
        let found = self.known.find(RecordKind::Clients, location)?;
        clients_in([&found.record])
    }

    /// Whether the client of this name has been revoked.
    pub(crate) fn is_revoked(&self, location: &RecordId, name: &RecordId) -> bool {
        self.clients_of(location).is_some_and(|clients| clients.revoked().any(|one| one == name))
    }

    pub(super) fn panel_view(&self, now: Nanos, location: &RecordId) -> PanelView {
        let logged =
            self.known.find(RecordKind::Location, location).map(|kept| kept.assigned.record);
        let owner = logged.and_then(|record| match (record.owner, record.alone) {
            (2, _) | (_, 1) => Some(Side::Master),
            (1, _) => Some(Side::Edge),
            _ => None,
        });
        let live = self.masters.sight(now, location);
        PanelView {
            side: Side::Master,
            owner,
            is_owner: live.is_some_and(|live| live.token.is_some()),
            silent_ns: live.filter(|live| live.linked).map(|live| live.silent_ns),
            states: self.supervisor.as_ref().map(|it| it.states.clone()),
        }
    }

    /// Records the address at which an edge serves clients.
    pub(crate) fn serves_clients(&mut self, link: LinkId, place: &str) {
        if let (Some(location), Ok(place)) = (self.tasks.links.get(&link), place.parse()) {
            self.served.insert(*location, (place, Nanos(0)));
        }
    }

    /// The address at which a location's edge serves clients. Empty if it has never reported one.
    pub(crate) fn place_for_clients(&self, location: &RecordId) -> String {
        let reported = self.served.get(location).map(|(place, _)| *place);
        let place = reported.or_else(|| self.clients_of(location)?.edge());
        place.map_or_else(String::new, |place| place.to_string())
    }

    /// The next command that logs an edge's address. Forgets the addresses that the log already
    /// has.
    fn next_place(&mut self, now: Nanos) -> Option<Value> {
        let known = &self.known;
        let kept = |id: &RecordId| known.find(RecordKind::Clients, id);
        let place = |id: &RecordId| clients_in([&kept(id)?.record])?.edge();
        self.served.retain(|id, (at, _): &mut (SocketAddr, _)| {
            known.find(RecordKind::Location, id).is_some() && place(id) != Some(*at)
        });
        let (id, (at, next)) = self.served.iter_mut().find(|(_, (_, next))| now >= *next)?;
        *next = now.plus(AGAIN_NS);
        let (act, after) = kept(id).map_or(("create", 0), |kept| ("edit", kept.sequence.0));
        Some(json!({
            "do": act, "kind": RecordKind::Clients.name(), "id": id.as_str(), "after": after,
            "order": random_id(), "set": {"edge": at.to_string()},
        }))
    }
}

impl LocationHandler {
    /// Logs the addresses at which edges serve clients, so that a new leader can name them before the edge connects.
    pub(crate) fn keep_places(&mut self, now: Nanos, core: CorePort<'_>) {
        if !self.masters.leads() {
            self.served.clear();
        } else if let Some(order) = self.next_place(now) {
            // A refused change is proposed again in a later cycle.
            let _ = self.change_location(core, &order, WHO, now);
        }
    }
}
