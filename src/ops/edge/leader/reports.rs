//! Invites the edges' reports, and describes them for operators.

use super::ownership::location;
use super::state::LocationHandler;
use crate::admin::protocol::edges::{Edge, Edges, ReportedCode};
use crate::admin::protocol::{Answer, Refusal, Response};
use crate::edge::net::listener::ListenerCommand;
use quorate_base::frame::levels::Capability;
use quorate_base::frame::locations::Kept;
use quorate_base::types::Position;
use quorate_edge::{CheckoutState, EdgeReport};
use quorate_io::clock::SystemClock;

impl LocationHandler {
    /// Asks the edges that can report to do so, once the cluster's feature level allows that.
    pub(super) fn invite_reports(&mut self, level: u64) {
        if let Some(listener) = &self.listener
            && Capability::EdgeReports.is_enabled_at(level)
        {
            for (link, is_invited) in
                self.reporting.iter_mut().filter(|(_, is_invited)| !**is_invited)
            {
                self.masters.expect_reports(*link);
                *is_invited = listener.order(ListenerCommand::Invite(*link));
            }
        }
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
        Ok(Response::Edges(Edges { edges, distrusted_by: peers.unwrap_or_default() }))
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
        // An edge that cannot report shows its position by what it asks for.
        let requested = link.and_then(|link| self.copied.get(&link)).map(|[to, _]| *to);
        let copied = report.map_or(requested, |report| report.copied);
        let certificate = report.and_then(|report| report.certificate.as_ref());
        Some(Edge {
            location: kept.record.head().id.to_string(),
            connected: link.is_some(),
            reload_id: kept.record.reload_id(),
            copy_lag_bytes: copied.map(|end| commit.0.saturating_sub(end.0)),
            code: report.map(|report| describe(report, self.masters.is_ready(place))),
            certificate_problem: certificate.map(|it| it.text().to_owned()),
            certificate_rejected: certificate.is_some_and(|it| it.is_rejected),
        })
    }
}

fn describe(report: &EdgeReport, ready: bool) -> ReportedCode {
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
        problem: (!problems.is_empty()).then(|| problems.join("; ")),
    }
}
