//! The releases and authorities of the connected edges, which matter for an upgrade and a rotation. Only the leader knows them.

use super::state::{LocationHandler, OldEdge};
use crate::net::listener::ListenerCommand;
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::levels::{Capability, MODULE_SETTINGS_LEVEL};
use quorate_base::frame::locations::{RecordId, RecordKind};
use quorate_base::types::Nanos;
use quorate_handoff::{LinkId, SnapshotMessage, TIMEOUT_MIN_NS};

impl LocationHandler {
    /// An edge that supports the feature level `level` has connected.
    pub(super) fn record_release(&mut self, link: LinkId, level: u64) {
        if Capability::EdgeSnapshots.is_enabled_at(level) {
            self.awaiting_snapshots.push(link);
        }
        if Capability::EdgeReports.is_enabled_at(level) {
            self.reporting.insert(link, false);
        }
        if Capability::ModuleCounts.is_enabled_at(level) {
            self.awaiting_counts.push(link);
        }
        if !Capability::StatedReleases.is_enabled_at(level) {
            self.old_edges.insert(link, OldEdge { level, is_reported: false });
        }
    }

    /// Lets the edges ask for snapshots, once the cluster's feature level allows that.
    pub(super) fn announce_snapshots(&mut self, level: u64) {
        if let Some(listener) =
            self.listener.as_ref().filter(|_| Capability::EdgeSnapshots.is_enabled_at(level))
        {
            self.awaiting_snapshots.retain(|link| {
                !listener.order(ListenerCommand::Snapshot(*link, SnapshotMessage::Available))
            });
        }
    }

    /// Whether the edge runs a release without module settings.
    pub(super) fn ignores_settings(&self, link: LinkId) -> bool {
        self.old_edges.get(&link).is_some_and(|edge| edge.level < MODULE_SETTINGS_LEVEL)
    }

    /// Each location, with the feature level of its edge if that is connected.
    pub fn edge_levels(&self) -> impl Iterator<Item = (RecordId, Option<u64>)> {
        let records = self.known.all().map(|kept| &kept.record);
        records.filter(|record| record.kind() == Some(RecordKind::Location)).map(|record| {
            let id = record.head().id;
            let link = self.masters.linked().find(|(_, of)| *of == id);
            (
                id,
                link.map(|(link, _)| {
                    self.old_edges
                        .get(&link)
                        .map_or(Capability::StatedReleases.level(), |edge| edge.level)
                }),
            )
        })
    }

    /// The locations whose edge is not known to trust this authority, and whether it is connected.
    pub fn edges_without(&self, authority: u64) -> impl Iterator<Item = (RecordId, bool)> {
        let trusts = move |id: RecordId| {
            self.masters
                .linked()
                .any(|(link, of)| of == id && self.trusted.get(&link) == Some(&authority))
        };
        let served = self.edge_levels().filter(|_| self.listener.is_some());
        served.filter(move |(id, _)| !trusts(*id)).map(|(id, level)| (id, level.is_some()))
    }

    /// Whether this leader is so new that a running edge may not have found it yet.
    pub fn awaits_edges(&self, now: Nanos) -> bool {
        let is_new = !self.masters.leads() || now.since(self.led_at) < TIMEOUT_MIN_NS;
        is_new && self.listener.is_some() && self.edge_levels().any(|(_, level)| level.is_none())
    }

    /// Reports each connection of an older edge once. Call it while this node packs runs.
    #[inline]
    pub fn report_old_edges(&mut self, events: &mut EventSink) {
        for (link, edge) in self.old_edges.iter_mut().filter(|(_, edge)| !edge.is_reported) {
            let Some((_, id)) = self.masters.linked().find(|(linked, _)| linked == link) else {
                continue;
            };
            edge.is_reported = true;
            events.edge_may_not_read_runs(id);
        }
    }
}
