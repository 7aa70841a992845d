//! A node's pause before an entry, and the exchange of skipped entries. `skip.rs` has the messages
//! and the rule that allows a skip.
//!
//! An operator sets a pause, or a node pauses by itself when a command panics. A leader that has
//! paused by itself appends the skip record as soon as the rule allows it. A member that has applied
//! the entry says so, and the others then give up the pause.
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
use quorate_base::frame::controls::Who;
use quorate_base::frame::entry_id::EntryId;
use quorate_base::frame::members::{ListedMember, MemberList};
use quorate_base::frame::panic_text::PanicText;
use quorate_base::frame::skip::{Resolution, SKIPPED_MAX, Skipped, skipped_max};
use quorate_base::limits::NODES_MAX;
use quorate_base::link::{ControlToCore, CoreToControl};
use quorate_base::mutants::{Mutant, Mutants};
use quorate_base::types::{Generation, Sequence};
use quorate_base::types::{Nanos, NodeId, Position};

/// The interval between reports to other members, and between attempts to store a record.
const INTERVAL_NS: u64 = 200 * Nanos::MILLISECOND;
/// The same while this node has paused by itself, because clients wait.
const URGENT_NS: u64 = 10 * Nanos::MILLISECOND;
/// The most skipped entries that a member is sent in one interval.
const SENT_MAX: usize = 64;
/// A member that has not shown the same number of skipped entries for this long is sent them.
const AGREED_NS: u64 = 2 * Nanos::SECOND;

#[derive(Clone, Copy, Debug)]
struct Pause {
    report: PauseReport,
    since: Position,
    /// It is stored as binding. Until then it is reported as not reached.
    confirmed: bool,
    /// The message of the panic, if this node has paused by itself.
    cause: Option<PanicText>,
    /// The panic was in this process.
    is_own_panic: bool,
    /// When to store that panic again, if the disk has refused it.
    retry_at: Option<Nanos>,
    /// A member that has applied the entry.
    applied_by: Option<NodeId>,
}

/// How far this node has come.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reached {
    pub(crate) generation: Generation,
    pub(crate) applied: Sequence,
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
    /// By node id: how many of the newest skipped entries it was sent in this round.
    sent: [usize; NODES_MAX],
    lists_due: Nanos,
    due: Nanos,
    /// The end of the log at the last proposal, and when to repeat that.
    proposed: (Position, Nanos),
    last_panic: Option<(EntryId, PanicText)>,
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
            sent: [0; NODES_MAX],
            lists_due: Nanos(0),
            due: Nanos(0),
            proposed: Default::default(),
            last_panic: None,
            mutants,
        }
    }

    /// The node starts paused before `entry`. `unapplied` says that it has proof that it never
    /// applied the entry. `confirmed` is the stored start of a binding pause; any other pause
    /// starts at `tail`. `cause` is the message of the panic after which the node has paused by itself.
    pub fn pause_before(
        &mut self,
        entry: EntryId,
        unapplied: bool,
        confirmed: Option<Position>,
        tail: Position,
        cause: Option<PanicText>,
    ) {
        let unapplied = unapplied || self.mutants.has(Mutant::SkipUnproven);
        let report = PauseReport {
            entry,
            unapplied,
            skippable: false,
            searched: Position(0),
            automatic: None,
        };
        let since = confirmed.unwrap_or(tail);
        self.pause = Some(Pause {
            report,
            since,
            confirmed: confirmed.is_some(),
            cause,
            is_own_panic: false,
            retry_at: None,
            applied_by: None,
        });
        self.last_panic = cause.map(|cause| (entry, cause)).or(self.last_panic);
    }

    /// The last command before which this process has paused by itself, and the panic's message.
    #[must_use]
    pub const fn last_panic(&self) -> Option<(EntryId, PanicText)> {
        self.last_panic
    }

    /// When [`Self::tick`] must be called sooner than usual.
    pub(crate) fn deadline(&self) -> Nanos {
        if self.pause.is_some_and(|pause| pause.cause.is_some()) {
            self.due
        } else {
            Nanos(u64::MAX)
        }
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
        self.skipped.contains(entry)
    }

    /// Whether the leader may append a record that skips `entry`, at `tail`.
    pub(crate) fn allow(
        &self,
        entry: EntryId,
        tail: Position,
        members: &MemberList,
        level: u64,
    ) -> Result<(), SkipRefusal> {
        if self.count() >= skipped_max(level) {
            return Err(SkipRefusal::Full(self.count()));
        }
        let members: Vec<_> = members.members().map(ListedMember::node).collect();
        self.reports.allow(entry, tail, &members)
    }

    /// On the leader: the request to skip the command on which it has panicked, if all members agree.
    pub(crate) fn propose(
        &mut self,
        now: Nanos,
        tail: Position,
        members: &MemberList,
        level: u64,
    ) -> Option<ControlToCore> {
        let Pause { report: PauseReport { entry, .. }, cause, .. } = self.pause?;
        let cause = cause.filter(|_| tail != self.proposed.0 || now >= self.proposed.1)?;
        self.allow(entry, tail, members, level).ok()?;
        self.proposed = (tail, now.plus(URGENT_NS));
        let record = Resolution { entry, skip: true };
        Some(ControlToCore::Propose { record, tail: Some(tail), cause, by: Who::new(b"cluster") })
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

    pub(crate) fn on_core(&mut self, notification: &CoreToControl, outputs: &mut Outputs) {
        match (*notification, &mut self.pause) {
            (CoreToControl::Paused { searched, skippable }, Some(pause)) => {
                pause.report = PauseReport { skippable, searched, ..pause.report };
                self.due = Nanos(0);
            }
            // The core will hear of it from the request that is under way.
            (CoreToControl::Panicked { entry, .. }, _) if self.skipped.contains(entry) => {}
            (CoreToControl::Panicked { entry, cause, since }, _) => {
                self.pause_before(entry, false, None, since, Some(cause));
                self.pause = self.pause.map(|pause| Pause { is_own_panic: true, ..pause });
                outputs.push(Output::Store(Record::Panic { entry, cause, since }));
            }
            (CoreToControl::Resolved(found), _) => (self.found, self.due) = (Some(found), Nanos(0)),
            _ => {}
        }
    }

    /// `is_listed`: the message comes from the member's address. Returns the answer.
    pub(crate) fn receive(
        &mut self,
        node: NodeId,
        is_listed: bool,
        message: SkipMessage,
        own: Reached,
        outputs: &mut Outputs,
    ) -> Option<SkipMessage> {
        match message {
            SkipMessage::Paused(report @ PauseReport { entry, .. }) if is_listed => {
                self.reports.hear(node, report);
                let is_past =
                    report.automatic == Some(own.generation) && own.applied >= entry.sequence;
                return (is_past && !self.has(entry)).then_some(SkipMessage::Applied(entry));
            }
            // Like a leader's announcement, this counts from a node that the local list lacks.
            SkipMessage::Skipped(entry) if !self.has(entry) => {
                self.store(Resolution { entry, skip: true }, outputs);
            }
            SkipMessage::Applied(entry) if is_listed => {
                let pause = self
                    .pause
                    .as_mut()
                    .filter(|it| it.report.entry == entry && it.cause.is_some())?;
                pause.applied_by = Some(node);
                self.store(Resolution { entry, skip: false }, outputs);
            }
            _ => {}
        }
        None
    }

    /// Returns the messages that are due.
    pub(crate) fn tick(
        &mut self,
        now: Nanos,
        members: &MemberList,
        generation: Generation,
        outputs: &mut Outputs,
    ) -> Vec<(NodeId, SkipMessage)> {
        let mut messages = self.lists(now, members);
        if now < self.due || (self.pause.is_none() && self.found.is_none()) {
            return messages;
        }
        let is_automatic = self.pause.is_some_and(|pause| pause.cause.is_some());
        self.due = now.plus(if is_automatic { URGENT_NS } else { INTERVAL_NS });
        if let Some(found) = self.found {
            self.store(found, outputs);
        } else if let Some(Pause { report, since, confirmed: false, is_own_panic: false, .. }) =
            self.pause
            && report.searched.0 > 0
        {
            outputs.push(Output::Store(Record::PauseConfirmed(since)));
        }
        if let Some(Pause {
            report,
            since,
            confirmed: false,
            cause: Some(cause),
            is_own_panic: true,
            retry_at,
            ..
        }) = &mut self.pause
            && retry_at.is_none_or(|at| now >= at)
            && retry_at.replace(now.plus(INTERVAL_NS)).is_some()
        {
            outputs.push(Output::Store(Record::Panic {
                entry: report.entry,
                cause: *cause,
                since: *since,
            }));
        }
        let Some(Pause { report, confirmed, .. }) = self.pause else { return messages };
        let searched = if confirmed { report.searched } else { Position(0) };
        let report =
            PauseReport { searched, automatic: is_automatic.then_some(generation), ..report };
        for node in members.members().map(ListedMember::node) {
            if node == self.own {
                self.reports.hear(node, report);
            } else {
                messages.push((node, SkipMessage::Paused(report)));
            }
        }
        messages
    }

    /// The next skipped entries for each member that may lack some, newest first.
    fn lists(&mut self, now: Nanos, members: &MemberList) -> Vec<(NodeId, SkipMessage)> {
        let mut messages = Vec::new();
        if now < self.lists_due || self.count() == 0 {
            return messages;
        }
        self.lists_due = now.plus(INTERVAL_NS);
        for node in members.members().map(ListedMember::node).filter(|node| *node != self.own) {
            let index = usize::from(node.0);
            let Some(sent) = self.sent.get_mut(index) else { continue };
            if self.agrees_until[index] > now {
                *sent = 0;
                continue;
            }
            let entries = self.skipped.entries().iter().rev().skip(*sent).take(SENT_MAX);
            messages.extend(entries.map(|entry| (node, SkipMessage::Skipped(*entry))));
            *sent =
                if *sent + SENT_MAX < self.skipped.entries().len() { *sent + SENT_MAX } else { 0 };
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

    pub(crate) const fn panic_stored(&mut self) {
        if let Some(pause) = &mut self.pause {
            pause.report.unapplied = true;
        }
        self.pause_stored();
    }

    /// Returns whether the node must halt, because it has panicked alone.
    pub(crate) fn resolution_stored(&mut self, stored: Resolution, outputs: &mut Outputs) -> bool {
        let Resolution { entry, skip } = stored;
        self.found.take_if(|found| *found == stored);
        let ended = self.pause.take_if(|pause| pause.report.entry == entry);
        if let Some(Pause { is_own_panic: true, applied_by: Some(by), .. }) =
            ended.filter(|_| !skip)
        {
            outputs.report(Report::PanickedAlone { entry, by });
            return true;
        }
        outputs.push(Output::ToCore(ControlToCore::Resolve(stored)));
        if skip && self.skipped.insert(entry) {
            outputs.report(Report::EntrySkipped(entry));
        } else if ended.is_some() {
            outputs.report(Report::ApplyResumed(entry));
        }
        false
    }
}
