//! Invites the edges' reports, and describes them for operators.

use std::collections::BTreeMap;

use super::ownership::location;
use super::state::LocationHandler;
use crate::net::listener::ListenerCommand;
use quorate_admin::protocol::edges::{Edge, Edges, ReportedCode, failing_text};
use quorate_admin::protocol::{Answer, Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::locations::Kept;
use quorate_base::types::Position;
use quorate_handoff::{CheckoutState, EdgeReport, LinkId, ModuleCounts};
use quorate_io::clock::SystemClock;

impl LocationHandler {
    /// Invites the edges that have just connected.
    pub(super) fn invite_edges(&mut self) {
        if let Some(listener) = &self.listener {
            self.uninvited.retain(|link| !listener.order(ListenerCommand::Invite(*link)));
        }
    }

    pub(super) fn hear_counts(
        &mut self,
        link: LinkId,
        counts: ModuleCounts,
        events: &mut EventSink,
    ) {
        let Some((_, id)) = self.masters.linked().find(|(linked, _)| *linked == link) else {
            return;
        };
        if counts.failing > self.edge_counts.insert(link, counts).unwrap_or_default().failing {
            report_failing(id.as_str(), counts.failing, events);
        }
    }

    /// The number of modules that keep failing, on either side, by location. It lacks the locations
    /// of which this node knows nothing.
    pub fn failing_modules(&self) -> BTreeMap<String, u16> {
        let on_edges = self
            .masters
            .linked()
            .filter_map(|(link, id)| Some((id.to_string(), self.edge_counts.get(&link)?.failing)));
        let here = self.failing_here.iter().filter_map(|(place, failing)| {
            Some((self.driven.1.get(place)?.location.clone(), *failing))
        });
        let mut all = BTreeMap::new();
        for (location, failing) in on_edges.chain(here) {
            let most = all.entry(location).or_insert(failing);
            *most = failing.max(*most);
        }
        all
    }

    /// The admin command `edges`.
    pub fn list_edges(&self, commit: Position, only: Option<&str>) -> Answer {
        // A cluster without locations has no leader of them.
        if !self.masters.leads() && self.known.all().any(|kept| location(kept).is_some()) {
            return Err(Refusal::NotLeader);
        }
        let mut edges = self.edges(commit);
        edges.retain(|edge| only.is_none_or(|id| id == edge.location));
        let peers = self.listener.as_ref().map(|it| it.refusals.distrust.peers(SystemClock.now()));
        let mut failing_modules = self.failing_modules();
        failing_modules.retain(|location, _| only.is_none_or(|id| id == location));
        Ok(Response::Edges(Edges {
            edges,
            distrusted_by: peers.unwrap_or_default(),
            failing_modules,
        }))
    }

    /// The locations that have had an edge, if this node leads. `commit` is its commit position.
    pub fn edges(&self, commit: Position) -> Vec<Edge> {
        let locations = self
            .known
            .placed()
            .filter(|(_, kept)| self.masters.leads() && location(kept).is_some());
        locations.filter_map(|(place, kept)| self.edge(place, kept, commit)).collect()
    }

    fn edge(&self, place: usize, kept: &Kept, commit: Position) -> Option<Edge> {
        let link = self.masters.link(place);
        // A failover from an edge that has never connected names no owner, and offers no epoch.
        let assignment = kept.assigned.record;
        if link.is_none() && assignment.owner == 0 && assignment.offered == assignment.epoch {
            return None;
        }
        let report = self.masters.report(place);
        // Until its first report, an edge shows its position by what it asks for.
        let requested = link.and_then(|link| self.copied.get(&link)).map(|[to, _]| *to);
        let copied = report.map_or(requested, |report| report.copied);
        let certificate = report.and_then(|report| report.certificate.as_ref());
        let edited = link.and_then(|link| self.edge_counts.get(&link)).map(|it| it.edited);
        Some(Edge {
            location: kept.record.head().id.to_string(),
            connected: link.is_some(),
            reload_id: kept.record.reload_id(),
            copy_lag_bytes: copied.map(|end| commit.0.saturating_sub(end.0)),
            code: report.map(|report| describe(report, self.masters.is_ready(place), edited)),
            certificate_problem: certificate.map(|it| it.text().to_owned()),
            certificate_rejected: certificate.is_some_and(|it| it.is_rejected),
        })
    }
}

pub(super) fn report_failing(location: &str, failing: u16, events: &mut EventSink) {
    events.modules_failing(location, failing.into(), &failing_text(location, failing));
}

fn describe(report: &EdgeReport, ready: bool, edited: Option<u16>) -> ReportedCode {
    let checkout = &report.checkout;
    let mut problems = Vec::new();
    for (count, what) in
        [(report.without_code, "without code"), (report.awaiting_reload, "that await a reload")]
    {
        if count > 0 {
            problems.push(format!("modules {what}: {count}"));
        }
    }
    if !checkout.error.is_empty() {
        problems.push(format!("cannot check out commit {}: {}", checkout.commit, checkout.error));
    }
    ReportedCode {
        ready,
        checked_out: (checkout.state == CheckoutState::Present)
            .then(|| checkout.commit.to_string()),
        running: report.running.iter().map(ToString::to_string).collect(),
        without_code: report.without_code,
        awaiting_reload: report.awaiting_reload,
        edited,
        problem: (!problems.is_empty()).then(|| problems.join("; ")),
    }
}
