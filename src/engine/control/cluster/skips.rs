//! A node's pause before an entry, and the exchange of skipped entries. `skip.rs` has the messages
//! and the rule that allows a skip.
//!
//! A node that joins later would meet a skipped entry before the record that skips it. So every
//! control datagram carries the number of skipped entries that its sender knows. A node ignores
//! datagrams with a higher number, and thus follows nobody, until it has been sent the entries.
//!
//! # Invariants
//!
//! * Peers are told that a pause has been reached only after it is stored as binding.
//! * The core learns of a resolution only after it is stored.

use crate::cluster::skip::{PauseReport, PauseReports, SkipMessage, SkipRefusal};
use crate::output::{Output, Outputs, Record, Report};
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::frame::skip::{Resolution, SKIPPED_MAX, Skipped};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{ControlToCore, CoreToControl};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Nanos, NodeId, Position};

/// The interval between reports to other members, and between attempts to store a record.
const INTERVAL_NS: u64 = 200 * Nanos::MILLISECOND;
/// A member that has not shown the same number of skipped entries for this long is sent them.
const AGREED_NS: u64 = 2 * Nanos::SECOND;

#[derive(Clone, Copy, Debug)]
struct Pause {
    report: PauseReport,
    since: Position,
    /// It is stored as binding. Until then it is reported as not reached.
    confirmed: bool,
}

#[derive(Debug)]
pub struct Skips {
    own: NodeId,
    /// All of them are stored.
    skipped: Skipped,
    pause: Option<Pause>,
    /// Found by the core, and not stored yet.
    found: Option<Resolution>,
    reports: PauseReports,
    /// By node id: until when it needs no list of skipped entries.
    agrees_until: [Nanos; NODES_MAX],
    due: Nanos,
    mutants: Mutants,
}

impl Skips {
    #[must_use]
    pub fn new(own: NodeId, skipped: Skipped, mutants: Mutants) -> Self {
        Self {
            own,
            skipped,
            pause: None,
            found: None,
            reports: PauseReports::default(),
            agrees_until: [Nanos(0); NODES_MAX],
            due: Nanos(0),
            mutants,
        }
    }

    /// The node starts paused before `entry`. `unapplied` says that it has proof that it never
    /// applied the entry. `confirmed` is the stored start of a binding pause; any other pause
    /// starts at `tail`.
    pub fn pause_before(
        &mut self,
        entry: EntryId,
        unapplied: bool,
        confirmed: Option<Position>,
        tail: Position,
    ) {
        let unapplied = unapplied || self.mutants.has(Mutant::SkipUnproven);
        let report = PauseReport { entry, unapplied, skippable: false, searched: Position(0) };
        let since = confirmed.unwrap_or(tail);
        self.pause = Some(Pause { report, since, confirmed: confirmed.is_some() });
    }

    /// The entry before which this node is paused, and since which position.
    #[must_use]
    pub fn pause(&self) -> Option<(EntryId, Position)> {
        self.pause.map(|pause| (pause.report.entry, pause.since))
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.skipped.entries().len()
    }

    pub(crate) fn has(&self, entry: EntryId) -> bool {
        self.skipped.entries().contains(&entry)
    }

    /// Whether the leader may append a record that skips `entry`, at `tail`.
    pub(crate) fn allow(
        &self,
        entry: EntryId,
        tail: Position,
        members: &MemberList,
    ) -> Result<(), SkipRefusal> {
        let members: Vec<_> = members.members().map(ListedMember::node).collect();
        self.reports.allow(entry, tail, self.count(), &members)
    }

    /// Whether the leader may append a record that ends the pauses before `entry`.
    pub(crate) fn allow_cancel(&self, entry: EntryId) -> Result<(), SkipRefusal> {
        self.reports.allow_cancel(entry)
    }

    /// Whether to accept a datagram whose sender knows `count` skipped entries.
    pub(crate) fn admit(&mut self, now: Nanos, node: NodeId, count: usize) -> bool {
        let own = self.count();
        let count = if self.mutants.has(Mutant::IgnoreSkipCount) { own } else { count };
        if let Some(until) = self.agrees_until.get_mut(usize::from(node.0)) {
            *until = if count == own { now.plus(AGREED_NS) } else { now };
        }
        count <= own
    }

    pub(crate) fn on_core(&mut self, notification: &CoreToControl) {
        match (*notification, &mut self.pause) {
            (CoreToControl::Paused { searched, skippable }, Some(pause)) => {
                pause.report = PauseReport { skippable, searched, ..pause.report };
            }
            (CoreToControl::Resolved(found), _) => (self.found, self.due) = (Some(found), Nanos(0)),
            _ => {}
        }
    }

    /// `is_listed`: the message comes from the member's address.
    pub(crate) fn receive(
        &mut self,
        node: NodeId,
        is_listed: bool,
        message: SkipMessage,
        outputs: &mut Outputs,
    ) {
        match message {
            SkipMessage::Paused(report) if is_listed => self.reports.hear(node, report),
            // Like a leader's announcement, this counts from a node that the local list lacks.
            SkipMessage::Skipped(entry) if !self.has(entry) => {
                self.store(Resolution { entry, skip: true }, outputs);
            }
            _ => {}
        }
    }

    /// Returns the messages that are due.
    pub(crate) fn tick(
        &mut self,
        now: Nanos,
        members: &MemberList,
        outputs: &mut Outputs,
    ) -> Vec<(NodeId, SkipMessage)> {
        if now < self.due || (self.pause.is_none() && self.count() == 0) {
            return Vec::new();
        }
        self.due = now.plus(INTERVAL_NS);
        if let Some(found) = self.found {
            self.store(found, outputs);
        } else if let Some(Pause { report, since, confirmed: false }) = self.pause
            && report.searched.0 > 0
        {
            outputs.push(Output::Store(Record::PauseConfirmed(since)));
        }
        let report = self.pause.map(|Pause { report, confirmed, .. }| {
            if confirmed { report } else { PauseReport { searched: Position(0), ..report } }
        });
        let mut messages = Vec::new();
        for node in members.members().map(ListedMember::node) {
            if node == self.own {
                if let Some(report) = report {
                    self.reports.hear(node, report);
                }
                continue;
            }
            messages.extend(report.map(|report| (node, SkipMessage::Paused(report))));
            if self.agrees_until.get(usize::from(node.0)).is_some_and(|until| *until <= now) {
                let entries = self.skipped.entries().iter();
                messages.extend(entries.map(|entry| (node, SkipMessage::Skipped(*entry))));
            }
        }
        messages
    }

    fn store(&self, resolution: Resolution, outputs: &mut Outputs) {
        let is_new_skip =
            resolution.skip && !self.has(resolution.entry) && self.count() < SKIPPED_MAX;
        let ends_pause = self.pause.is_some_and(|pause| pause.report.entry == resolution.entry);
        outputs.push(Output::Store(Record::Resolution { resolution, is_new_skip, ends_pause }));
    }

    pub(crate) const fn pause_stored(&mut self) {
        if let Some(pause) = &mut self.pause {
            (pause.confirmed, self.due) = (true, Nanos(0));
        }
    }

    pub(crate) fn resolution_stored(&mut self, stored: Resolution, outputs: &mut Outputs) {
        let Resolution { entry, skip } = stored;
        self.found.take_if(|found| *found == stored);
        let ended = self.pause.take_if(|pause| pause.report.entry == entry);
        outputs.push(Output::ToCore(ControlToCore::Resolve(stored)));
        if skip && self.skipped.insert(entry) {
            outputs.report(Report::EntrySkipped(entry));
        } else if ended.is_some() {
            outputs.report(Report::ApplyResumed(entry));
        }
    }
}
