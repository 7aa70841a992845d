//! Which edges are connected, and which authority they trust. An upgrade and a rotation depend on that,
//! and only the leader knows it.

use super::state::LocationHandler;
use quorate_base::frame::locations::{RecordId, RecordKind};
use quorate_base::types::Nanos;
use quorate_handoff::TIMEOUT_MIN_NS;

impl LocationHandler {
    /// Each location, and whether its edge is connected.
    pub fn edge_presence(&self) -> impl Iterator<Item = (RecordId, bool)> {
        let records = self.known.all().map(|kept| &kept.record);
        records.filter(|record| record.kind() == Some(RecordKind::Location)).map(|record| {
            let id = record.head().id;
            (id, self.masters.linked().any(|(_, of)| of == id))
        })
    }

    /// The locations whose edge is not known to trust this authority, and whether it is connected.
    pub fn edges_without(&self, authority: u64) -> impl Iterator<Item = (RecordId, bool)> {
        let trusts = move |id: RecordId| {
            self.masters
                .linked()
                .any(|(link, of)| of == id && self.trusted.get(&link) == Some(&authority))
        };
        self.edge_presence().filter(move |(id, _)| self.listener.is_some() && !trusts(*id))
    }

    /// Whether this leader is so new that a running edge may not have found it yet.
    pub fn awaits_edges(&self, now: Nanos) -> bool {
        let is_new = !self.masters.leads() || now.since(self.led_at) < TIMEOUT_MIN_NS;
        let is_missing = |(_, is_connected): (RecordId, bool)| !is_connected;
        is_new && self.listener.is_some() && self.edge_presence().any(is_missing)
    }
}
