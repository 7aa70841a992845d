//! Keeps this node's list of operators equal to those of the members, over TLS.
//!
//! A node sends the digest of its list, and a member with another list answers with that. A node that
//! receives another digest asks in return. `admin::operators` merges the lists. A cluster without
//! operators sends nothing.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::keys::lock_directory;
use crate::node::catch_up::CatchUpHandler;
use crate::node::catch_up::transport::TransferCommand;
use quorate_admin::operators::{
    self, LIST_BYTES_MAX, Lacking, LoginRules, OperatorList, Roster, Spread,
};
use quorate_admin::protocol::codec::to_json;
use quorate_admin::protocol::{Refusal, Response};
use quorate_admin::telemetry::event_sink::EventSink;
use quorate_base::frame::members::ListedMember;
use quorate_base::text::escape;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::controller::Controller;
use quorate_sdk::config::Settings;
use quorate_sdk::security::key_file::{behind_links, write_secret};

/// Begins a forwarded command that has the digest of a list.
pub(crate) const COMPARE_PREFIX: &str = "operators\ncompare\n";
/// The number of every such command, above those of forwarded commands, surveys and rotations.
const COMPARE_NUMBER: u64 = (1 << 52) + 2;
/// The time after which a member that has not answered, or has another list, is asked again.
const RETRY_NS: u64 = 500 * Nanos::MILLISECOND;
/// How often the file is read for edits by hand, and all members are asked.
const REFRESH_NS: u64 = 10 * Nanos::SECOND;
/// After a start, logins wait this long for members that are silent, and for those that are heard.
const START_NS: [u64; 2] = [1500 * Nanos::MILLISECOND, 5 * Nanos::SECOND];

/// A member's answer to a digest.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Report {
    digest: u64,
    /// Its list, if that differs.
    list: Option<String>,
    /// Why its file lacks its list.
    problem: Option<String>,
}

#[derive(Debug, Default)]
struct Member {
    report: Option<Report>,
    /// The report is recent, and nothing has shown a difference since.
    is_settled: bool,
}

/// Everything about a file on which reading it as a list depends.
#[derive(PartialEq, Eq, Debug)]
struct FileContent {
    owner: u32,
    mode: u32,
    bytes: Vec<u8>,
}

impl FileContent {
    fn read(path: &Path) -> Option<Self> {
        // Opening a pipe would wait for a writer.
        let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        let mut bytes = Vec::new();
        File::open(path).ok()?.take(LIST_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).ok()?;
        Some(Self { owner: metadata.uid(), mode: metadata.mode(), bytes })
    }
}

#[derive(Debug)]
pub(crate) struct OperatorHandler {
    file: OperatorList,
    uses_tls: bool,
    /// What the file had when it was last read.
    stored: Roster,
    /// That list, merged with those of the members.
    held: Roster,
    /// The file, if it has exactly what is held.
    complete: Option<FileContent>,
    digest: u64,
    /// Why the file lacks what is held.
    problem: Option<String>,
    members: BTreeMap<NodeId, Member>,
    started: Option<Nanos>,
    ask_at: Nanos,
    refresh_at: Nanos,
    pub(crate) logins: LoginRules,
}

impl OperatorHandler {
    pub(crate) fn new(settings: &Settings) -> Self {
        let file = OperatorList::of(settings);
        // Logins report a list that cannot be read.
        let stored = file.read().unwrap_or_default();
        Self {
            file,
            uses_tls: settings.keys.certificate.is_some(),
            digest: stored.digest(),
            held: stored.clone(),
            stored,
            complete: None,
            problem: None,
            members: BTreeMap::new(),
            started: None,
            ask_at: Nanos(0),
            refresh_at: Nanos(0),
            logins: LoginRules::default(),
        }
    }

    /// Why this node exchanges no lists.
    fn obstacle(&self, controller: &Controller) -> Option<&'static str> {
        if !self.uses_tls || self.file.path().is_none() {
            Some("the nodes have no certificates")
        } else if !controller.levels().has_joined() {
            Some("this node has not joined the cluster yet")
        } else {
            controller.is_removed().then_some("this node was removed from the cluster")
        }
    }

    /// Asks the members that may have another list.
    pub(crate) fn poll(
        &mut self,
        now: Nanos,
        controller: &Controller,
        catch_up: &mut CatchUpHandler,
        events: &mut EventSink,
    ) {
        let age = now.since(*self.started.get_or_insert(now));
        let is_unused = self.held == Roster::default() && self.members.is_empty();
        if is_unused || self.obstacle(controller).is_some() {
            self.logins.is_current = true;
            return;
        }
        self.follow_members(controller);
        if now >= self.refresh_at {
            self.refresh_at = now.plus(REFRESH_NS);
            self.reread(events);
            if self.held.is_shared() {
                self.unsettle();
            }
        }
        let is_present = |node: &NodeId| controller.election().is_present(*node);
        let mut unheard = self.members.iter().filter(|(_, member)| member.report.is_none());
        self.logins.is_current |=
            unheard.all(|(node, _)| age >= START_NS[usize::from(is_present(node))]);
        if now < self.ask_at {
            return;
        }
        self.ask_at = now.plus(RETRY_NS);
        for (node, member) in &mut self.members {
            // A member that returns may have lost its file.
            member.is_settled &= is_present(node) || !self.logins.is_current;
            if !member.is_settled && (is_present(node) || !self.logins.is_current) {
                let text = format!("{COMPARE_PREFIX}{}", self.digest);
                catch_up.order(*node, TransferCommand::PassOn(*node, COMPARE_NUMBER, text));
            }
        }
    }

    fn follow_members(&mut self, controller: &Controller) {
        let (own, list) = (controller.members().own(), controller.members().list());
        let others = || list.members().map(ListedMember::node).filter(|node| *node != own);
        self.members.retain(|known, _| others().any(|node| node == *known));
        for node in others() {
            self.members.entry(node).or_default();
        }
    }

    fn unsettle(&mut self) {
        self.ask_at = Nanos(0);
        for member in self.members.values_mut() {
            member.is_settled = false;
        }
    }

    /// The admin command `operators`: reads the file, and reports who lacks its changes.
    pub(crate) fn spread(&mut self, controller: &Controller, events: &mut EventSink) -> Response {
        let obstacle = self.obstacle(controller).map(str::to_owned);
        if obstacle.is_none() {
            self.follow_members(controller);
            self.reread(events);
        }
        let lacking = self.members.iter().filter_map(|(node, member)| {
            let problem = member.report.as_ref().and_then(|report| report.problem.clone());
            let is_equal = member.report.as_ref().is_some_and(|it| it.digest == self.digest);
            let reachable = controller.election().is_present(*node);
            (!is_equal || problem.is_some()).then_some(Lacking { node: node.0, reachable, problem })
        });
        Response::Spread(Spread { obstacle, lacking: lacking.collect() })
    }

    /// Answers a member's digest.
    pub(crate) fn compare(
        &mut self,
        (from, digest): (NodeId, &str),
        controller: &Controller,
        events: &mut EventSink,
    ) -> Result<Response, Refusal> {
        if let Some(why) = self.obstacle(controller) {
            return Err(Refusal::declined(why));
        }
        let digest: u64 = digest.parse().map_err(Refusal::invalid)?;
        self.follow_members(controller);
        self.reread(events);
        let member = self.members.get_mut(&from);
        let member =
            member.ok_or_else(|| Refusal::Declined(format!("node {from} is not a member")))?;
        let differs = digest != self.digest;
        if differs {
            member.is_settled = false;
        }
        // A new member has no list, and needs one even if this one is not shared yet.
        let offers = if self.held.is_shared() { differs } else { digest == 0 };
        let list = (offers && self.held != Roster::default()).then(|| self.held.text());
        let report = Report { digest: self.digest, list, problem: self.problem.clone() };
        Ok(Response::RelayedAnswer(to_json(&report)))
    }

    /// Takes a member's answer, if it is to a digest.
    pub(crate) fn answered(
        &mut self,
        (from, number, text): (NodeId, u64, &str),
        events: &mut EventSink,
    ) {
        if number != COMPARE_NUMBER || !self.members.contains_key(&from) {
            return;
        }
        // A member that refuses is asked again at the next refresh.
        let mut report = serde_json::from_str::<Report>(text).ok();
        if let Some(list) = report.as_mut().and_then(|it| operators::parse(&it.list.take()?).ok()) {
            if !list.is_shared()
                && let Err(why) = self.copy_first(&list)
            {
                events.operators_not_stored(&why.to_string());
            }
            self.take(&list, events);
        }
        let is_settled = report.as_ref().is_none_or(|report| report.digest == self.digest);
        self.members.insert(
            from,
            Member { report: report.or_else(|| Some(Report::default())), is_settled },
        );
    }

    /// Stores a member's list if this node has none. Its first change would otherwise revoke all others.
    fn copy_first(&self, list: &Roster) -> Result<(), Refusal> {
        let path = self.file.path().filter(|path| !path.exists() && self.held == Roster::default());
        let Some(path) = path.map(behind_links) else { return Ok(()) };
        let _lock = lock_directory(&path)?;
        if path.exists() {
            return Ok(());
        }
        write_secret(&path, &list.text())
            .map_err(|error| Refusal::Declined(error.describe("operator list")))
    }

    /// Takes up the file's changes. Each member's digest leads here, and merging a long list takes so long
    /// that the control thread would miss heartbeats, so an unchanged file is only compared.
    fn reread(&mut self, events: &mut EventSink) {
        let found = self.file.path().and_then(FileContent::read);
        if found.is_some() && found == self.complete {
            return;
        }
        self.take(&Roster::default(), events);
        let has_all = self.problem.is_none() && self.file.read().is_ok_and(|it| it == self.held);
        // The merge, or another process, may have replaced the file meanwhile.
        let after = self.file.path().and_then(FileContent::read);
        self.complete = after.filter(|after| has_all && found.as_ref() == Some(after));
    }

    /// Merges the file and `other` into the list that is held, and stores the result.
    fn take(&mut self, other: &Roster, events: &mut EventSink) {
        self.complete = None;
        let before = self.held.clone();
        self.held = self.held.merged(other);
        let problem = match self.store() {
            // Nodes that share a file, and `quorate operator`, take turns. The next comparison stores it.
            Err(Refusal::Unavailable { .. }) => self.problem.clone(),
            stored => stored.err().map(|why| why.to_string()),
        };
        if let Some(why) = problem.as_ref().filter(|_| problem != self.problem) {
            events.operators_not_stored(why);
        }
        self.problem = problem;
        self.logins.revoked = Arc::new(self.held.revoked());
        self.digest = self.held.digest();
        if self.held != before {
            let only = |one: &Roster, other: &Roster| -> Vec<String> {
                let only = one.operators().iter().filter(|it| !other.operators().contains(it));
                only.map(|operator| operator.name.to_string()).collect()
            };
            events.operators_changed(&only(&self.held, &before), &only(&before, &self.held));
            self.unsettle();
        }
    }

    /// Reads the file, and returns whether it has all that is held.
    fn load(&mut self) -> Result<bool, Refusal> {
        let read = self.file.read().map_err(Refusal::declined)?;
        self.stored = read.clone().after(&self.stored);
        self.held = self.stored.merged(&self.held);
        Ok(self.held == read)
    }

    fn store(&mut self) -> Result<(), Refusal> {
        let Some(path) = self.file.path().map(behind_links) else { return Ok(()) };
        if self.load()? {
            return Ok(());
        }
        let _lock = lock_directory(&path)?;
        self.load()?;
        let (text, name) = (self.held.text(), escape::path(&path));
        if text.len() > LIST_BYTES_MAX {
            return Err(Refusal::Declined(format!("{name} would exceed {LIST_BYTES_MAX} bytes")));
        }
        if path.metadata().is_ok_and(|found| found.permissions().readonly()) {
            return Err(Refusal::Declined(format!("{name} is read-only")));
        }
        write_secret(&path, &text)
            .map_err(|error| Refusal::Declined(error.describe("operator list")))?;
        self.stored = self.held.clone();
        Ok(())
    }
}
