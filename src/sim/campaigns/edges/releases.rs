//! A second phase of a run, in which operators release code during the faults and Git servers fail.
//! Each edge has one module. Production code decides its restarts, the reports and the owner.
//!
//! # Invariants
//!
//! * `stale_code`: a connected edge comes to run the reloaded commit. If it cannot fetch that, or the
//!   operator's command was interrupted, the leader knows that a reload is pending.
//! * `wrong_report`: after the faults, the leader knows which commit runs.
//! * `given_without_code`: the cluster never hands a settled location to an edge that lacks its code.
//! * `left_without_code`: it takes a location from such an edge, if failover is on and there is no pin.

use std::collections::{BTreeMap, BTreeSet};

use super::links::{Direction, Item};
use super::plan::EdgeFlaw;
use super::world::{EdgeWorld, Event};
use quorate_base::frame::locations::{Body, LocationRecord, Record, RecordId, RecordKind};
use quorate_base::types::Nanos;
use quorate_handoff::{
    Checkout, CheckoutState, Commit, EdgeCode, EdgeFrame, EdgeReport, LinkId, ModuleStart, Side,
};

/// The interval between two steps of the operators, the checkouts and the modules.
const STEP_NS: u64 = 200 * Nanos::MILLISECOND;

#[derive(Clone)]
enum Message {
    Invite,
    Location(Box<Record>),
    /// The operator's request to restart the module.
    Reload,
    Report(EdgeReport),
}

/// An edge's host, which keeps its files across reboots.
#[derive(Default)]
struct Host {
    is_git_down: bool,
    record: Option<Record>,
    checkout: Commit,
    process: Process,
    /// On this connection, the cluster has been the agreed owner while the edge lacked this commit.
    withheld: Option<(LinkId, Commit)>,
}

#[derive(Default)]
struct Process {
    life: u64,
    link: Option<LinkId>,
    code: EdgeCode,
    command: u64,
    /// The module, and the reload ID that the log had for the record from which it started.
    module: Option<(ModuleStart, u32)>,
}

/// The state of the phase. It has no hosts until that begins.
#[derive(Default)]
pub(super) struct Releases {
    hosts: Vec<Host>,
    count: u32,
    /// Every message so far. A connection carries its index.
    messages: Vec<Message>,
    sent: BTreeMap<LinkId, Record>,
    /// The connections on which the last reload came without its request.
    interrupted: BTreeSet<LinkId>,
}

fn location(record: &Record) -> &LocationRecord {
    match record.body() {
        Some(Body::Location(location)) => location,
        _ => unreachable!("this simulation removes no location"),
    }
}

impl EdgeWorld {
    /// Finalizes the upgrade that enables reloads and reports.
    pub(super) fn begin_releases(&mut self) {
        self.releases.hosts.resize_with(self.sites.len(), Host::default);
        self.schedule(self.now, Event::Releases);
    }

    pub(super) fn step_releases(&mut self) {
        for node in &mut self.nodes {
            let commits = node.table.all().map(|kept| location(&kept.record).commit);
            node.masters.checked_out(commits.collect());
        }
        for link in self.links.keys().copied().collect::<Vec<_>>() {
            self.tell_record(link);
        }
        for site in 0..self.sites.len() {
            if !self.calm {
                self.draw_release(site);
            }
            if self.sites[site].stands_until <= self.now {
                self.step_host(site);
            }
            self.check_withheld(site);
        }
        self.schedule(self.now.plus(STEP_NS), Event::Releases);
    }

    fn draw_release(&mut self, site: usize) {
        let drawn = self.random.below(200);
        if drawn == 0 {
            self.releases.hosts[site].is_git_down ^= true;
        } else if drawn <= 3 {
            self.releases.count += 1;
            let number = self.releases.count;
            let is_staged = drawn == 1;
            self.trace
                .line(self.now, || format!("RELEASE {number} at {site}, staged: {is_staged}"));
            self.edit(site, |location| {
                location.commit = Commit::new(&number.to_string()).expect("a short one");
                if !is_staged {
                    location.reserved = number.to_le_bytes();
                }
            });
        }
    }

    fn post(&mut self, link: LinkId, way: Direction, message: Message) {
        match &message {
            Message::Invite => self.check_wire(&EdgeFrame::Invite),
            Message::Location(record) => self.check_wire(&EdgeFrame::Record(record.clone())),
            Message::Report(report) => {
                self.check_wire(&EdgeFrame::Report(Box::new(report.clone())));
            }
            Message::Reload => {}
        }
        self.send(link, way, Item::Code(self.releases.messages.len()));
        self.releases.messages.push(message);
    }

    /// Sends an edge its location's record, if that is new to the connection.
    pub(super) fn tell_record(&mut self, id: LinkId) {
        let Some(link) = self.links.get(&id).filter(|_| !self.releases.hosts.is_empty()) else {
            return;
        };
        let node = &mut self.nodes[link.node];
        let kept = node.table.find(RecordKind::Location, &self.sites[link.site].id);
        let Some(kept) = kept.filter(|_| node.masters.link(link.site) == Some(id)) else { return };
        let record = kept.record;
        let before = self.releases.sent.insert(id, record);
        if before == Some(record) {
            return;
        }
        if self.plan.flaw != Some(EdgeFlaw::AssumesCode) {
            node.masters.expect_reports(id);
        }
        self.post(id, Direction::ToEdge, Message::Location(Box::new(record)));
        let Some(before) = before else { return self.post(id, Direction::ToEdge, Message::Invite) };
        if before.reload_id() == record.reload_id() {
            return;
        }
        if self.random.below(8) == 0 {
            self.releases.interrupted.insert(id);
        } else {
            self.releases.interrupted.remove(&id);
            self.post(id, Direction::ToEdge, Message::Reload);
        }
    }

    /// The host of a running edge, after any reboot or new connection has taken effect.
    fn host(&mut self, site: usize) -> Option<&mut Host> {
        let edge = self.sites[site].edge.as_ref()?;
        let host = &mut self.releases.hosts[site];
        if host.process.life != edge.life {
            let code = EdgeCode::new(true, host.record.as_slice());
            host.process = Process { life: edge.life, code, ..Process::default() };
        }
        if core::mem::replace(&mut host.process.link, edge.link) != edge.link {
            host.process.code.connected();
        }
        Some(host)
    }

    pub(super) fn edge_receives_code(&mut self, site: usize, index: usize) {
        let message = self.releases.messages[index].clone();
        let Some(host) = self.host(site) else { return };
        match message {
            Message::Invite => host.process.code.invited(),
            Message::Location(record) => {
                host.record = Some(*record);
                host.process.command += 1;
                host.process.code.recorded(host.record.as_slice(), host.process.command);
            }
            Message::Reload => host.process.module = None,
            Message::Report(_) => {}
        }
    }

    pub(super) fn node_receives_code(&mut self, number: usize, link: LinkId, index: usize) {
        if let Message::Report(report) = &self.releases.messages[index] {
            let node = &mut self.nodes[number];
            node.masters.hear_report(node.clock.local(self.now), link, report.clone());
        }
    }

    /// Plays the checkout thread and the supervisor.
    fn step_host(&mut self, site: usize) {
        let local = self.sites[site].clock.local(self.now);
        let is_owner = self.sites[site].acts().is_some();
        let finishes_fetch = self.calm || self.random.below(10) == 0;
        let catches_up = self.plan.flaw != Some(EdgeFlaw::MissesReload);
        let Some(Host { is_git_down, record: Some(record), checkout, process, .. }) =
            self.host(site)
        else {
            return;
        };
        let commit = location(record).commit;
        if commit.is_empty() || finishes_fetch && !*is_git_down {
            *checkout = commit;
        }
        let has_code = *checkout == commit;
        let state = if has_code { CheckoutState::Present } else { CheckoutState::Missing };
        process.code.checked_out(Checkout { commit, state, error: String::new() });
        let restarts = is_owner && catches_up && !process.code.take_restarts().is_empty();
        if !is_owner {
            process.module = None;
        } else if restarts || process.module.is_none_or(|(start, _)| start.lacks_code) {
            let start = ModuleStart {
                id: RecordId::default(),
                command: process.command,
                running: has_code.then_some(commit),
                lacks_code: !has_code,
            };
            process.module = Some((start, record.reload_id()));
        }
        process.code.started(process.module.iter().map(|(start, _)| *start).collect());
        if let Some(link) = process.link
            && let Some(report) = process.code.take_report(local, None)
        {
            self.post(link, Direction::ToGroup, Message::Report(report));
        }
        self.coverage.hit("reload-caught-up", restarts.into());
    }

    fn check_withheld(&mut self, site: usize) {
        let Some(commit) = self.kept(site).map(|kept| location(&kept.record).commit) else {
            return;
        };
        let node = &self.nodes[self.leader];
        let live = node.masters.sight(node.clock.local(self.now), &self.sites[site].id);
        let host = &mut self.releases.hosts[site];
        let lacking = node.masters.link(site).filter(|_| host.checkout != commit).zip(Some(commit));
        match live.and_then(|live| live.settled).filter(|_| lacking.is_some()) {
            Some(Side::Master) => {
                host.withheld = lacking;
                self.coverage.hit("window-withheld", self.sites[site].window.into());
            }
            Some(Side::Edge) if host.withheld == lacking => {
                let text =
                    format!("location {site} was restored to an edge without commit {commit}");
                self.broken("given_without_code", text);
            }
            _ => {}
        }
    }

    /// Checks each edge's code at the end.
    pub(super) fn check_code(&mut self) {
        for site in 0..self.releases.hosts.len() {
            if let Some((checker, text)) = self.code_violation(site) {
                self.broken(checker, format!("the edge of location {site} {text}"));
            }
        }
    }

    fn code_violation(&self, site: usize) -> Option<(&'static str, String)> {
        let record = &self.kept(site)?.record;
        let LocationRecord { commit, failover, held, .. } = *location(record);
        let host = &self.releases.hosts[site];
        let (start, reload_id) = host.process.module?;
        let report = self.nodes[self.leader].masters.report(site).cloned().unwrap_or_default();
        let text =
            format!("has {start:?} and has reported {report:?}, and the log has commit {commit}");
        let is_excused =
            host.checkout != commit || self.releases.interrupted.contains(&host.process.link?);
        let is_reported = is_excused && report.awaiting_reload > 0;
        if reload_id != record.reload_id() && !is_reported {
            Some(("stale_code", text))
        } else if report.running != start.running.as_slice()
            || (report.without_code > 0) != start.lacks_code
        {
            Some(("wrong_report", text))
        } else {
            (start.lacks_code && failover == 1 && held == 0).then_some(("left_without_code", text))
        }
    }
}
