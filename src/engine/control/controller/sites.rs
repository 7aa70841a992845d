//! Runs the state machines of `control/sites`, and takes the operator's requests about sites.

use core::sync::atomic::Ordering::{Acquire, Relaxed};

use super::Controller;
use crate::datagram::Datagram;
use crate::election::CoreStatus;
use crate::forced_recovery::online::{Refusal, Request};
use crate::forced_recovery::rules::OverrideRefusal;
use crate::forced_recovery::survivor::Plan;
use crate::monitor::disk::DiskState;
use crate::output::Report;
use crate::sites::edit::SiteEdit;
use crate::sites::progress::{Progress, ProgressReport};
use crate::sites::switch::{Situation, Step, Switch, SwitchRefusal};
use quorate_base::frame::history::Seen;
use quorate_base::frame::members::ListedMember;
use quorate_base::frame::members::sites::SiteName;
use quorate_base::mutants::Mutant;
use quorate_base::types::{Nanos, NodeId};

/// A log sync has short timeouts, and the next one continues it. A take-over starts this many.
const SYNCS_MAX: u8 = 8;

impl Controller {
    #[must_use]
    pub const fn site_progress(&self) -> &Progress {
        &self.site_progress
    }

    #[must_use]
    pub const fn site_switch(&self) -> &Switch {
        &self.site_switch
    }

    /// Whether another site than the active one has voters, or may get them back by a truncation.
    #[must_use]
    pub const fn is_switching_sites(&self) -> bool {
        self.site_switch_start.is_some()
    }

    pub fn switch_site(&mut self, now: Nanos, site: SiteName) -> Result<(), SwitchRefusal> {
        if !self.election.leads() {
            return Err(SwitchRefusal::NotLeading);
        }
        self.site_switch.request(now, self.members.list(), site)
    }

    /// As [`Controller::plan_recovery`], but first copies a newer log from the member that has it.
    pub fn plan_take_over(
        &mut self,
        now: Nanos,
        request: Request,
        astray: bool,
        random: u64,
    ) -> Result<Option<Plan>, Refusal> {
        if self.election.is_syncing_log() {
            return Ok(None);
        }
        let overwrite = request.overwrite || self.mutants.has(Mutant::TakeOverUnsynced);
        let request = Request { overwrite, ..request };
        let newest = self.recovery.newest_answer();
        let plan = self.plan_recovery(now, request, astray, random);
        if let Err(Refusal::Other(OverrideRefusal::Behind { .. })) = plan
            && let Some((node, log)) = newest
            && self.take_over_syncs < SYNCS_MAX
            && self.election.sync_log_from(now, node, log)
        {
            self.take_over_syncs += 1;
            return Ok(None);
        }
        if !matches!(plan, Ok(None)) {
            self.take_over_syncs = 0;
        }
        plan
    }

    /// The logs that the membership change in progress gives up, if it makes a site rejoin.
    pub(super) fn recalled_logs(&self) -> Option<Seen> {
        let SiteEdit::Rejoin(site) = self.members.site_edit()? else { return None };
        let sites = self.members.list().sites()?;
        Some(self.history().logs_of(|node| sites.of(node) == Some(site)))
    }

    pub(super) fn on_progress(&mut self, now: Nanos, from: NodeId, report: ProgressReport) {
        self.site_progress.receive(now, from, report);
        self.catch_up.note_relay(now, from, report.relays);
        self.site_switch.on_echo(now, from, report.echo);
        if let Some(echo) = self.site_progress.echo(report.probe) {
            self.send(from, &Datagram::Progress(self.own, echo));
        }
    }

    pub(super) fn tick_sites(&mut self, now: Nanos) {
        let Some(sites) = self.members.list().sites() else { return };
        // A node that has applied nothing can fall back to its configured list, which would pass for the end of a switch.
        if !self.levels.has_joined() {
            if self.catch_up.is_relay(now) {
                self.report_progress(now);
            }
            return;
        }
        self.report_progress(now);
        let begun = self.members.list().outgoing_voters().next().is_some();
        if begun != self.is_switching_sites() && (begun || self.members.is_committed(self.commit()))
        {
            self.site_switch_start = begun.then(|| self.members.list_end());
            let report = if begun { Report::SiteSwitchBegun } else { Report::SiteSwitchDone };
            self.outputs.report(report(sites.active()));
        }
        if !self.election.leads() {
            return self.site_switch.resign();
        }
        // A truncation may have removed the list that this node saw first.
        let start = self.site_switch_start.unwrap_or_default().min(self.members.list_end());
        let has_synced = |node: NodeId| {
            self.shared.words().followers.iter().any(|row| {
                row.node.load(Acquire) == u64::from(node.0) + 1
                    && row.durable.load(Relaxed) >= start.0
            })
        };
        let step = self.site_switch.tick(&Situation {
            now,
            list: self.members.list(),
            logged: self.members.is_logged().then(|| self.members.sequence()),
            progress: &self.site_progress,
            is_idle: self.members.is_idle()
                && self.election.handing().is_none()
                && !self.cluster_stop.is_under_way(),
            never_leads: &|node| self.overwrite.never_leads(node),
            has_synced: &has_synced,
        });
        match step {
            None => {}
            Some(Step::Change(request, edit)) => {
                self.members.request_automatically(now, request);
                self.members.set_site_edit(edit);
            }
            Some(Step::Transfer(to)) => {
                // A refused transfer is tried again, and a lasting failure is reported as a stall.
                let _ = self.election.transfer(now, to);
            }
            Some(Step::ReportStall(site)) => self.outputs.report(Report::SiteSwitchStalled(site)),
        }
    }

    fn report_progress(&mut self, now: Nanos) {
        let words = self.shared.words();
        let own = ProgressReport {
            generation: CoreStatus::of(words).recency.last.generation,
            applied: words.applied_sequence.load(Relaxed),
            follows: self.view.quorum() && !self.histories().has_diverged(),
            cannot_write: self.disk.state() >= DiskState::Full,
            relays: self.catch_up.is_relay(now),
            is_isolated: !self.site_progress.hears_majorities(
                now,
                self.own,
                self.election.leads(),
                self.members.list(),
            ),
            ..ProgressReport::default()
        };
        self.site_progress.sample(now, self.own, own);
        let probes = self.site_switch.checking().is_some();
        let Some(report) = self.site_progress.due(now, probes) else { return };
        let nodes = self.members.list().members().map(ListedMember::node);
        for node in nodes.filter(|node| *node != self.own).collect::<Vec<_>>() {
            self.send(node, &Datagram::Progress(self.own, report));
        }
    }
}
