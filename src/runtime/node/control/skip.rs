//! The admin commands `skip` and `resume`, this node's pause, and the exchange of skipped entries.
//!
//! A node that joins later would meet a skipped entry before the record that skips it. So every
//! control datagram carries the number of skipped entries that its sender knows. A node ignores
//! datagrams with a higher number, and thus follows nobody, until it has been sent the entries.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::{Value, json};

use super::core_link::CoreLink;
use crate::control::cluster::skip::{PauseReport, PauseReports, SkipMessage};
use crate::frame::controls::Who;
use crate::frame::entry_id::EntryId;
use crate::frame::skip::{Resolution, Skipped};
use crate::limits::NODES_MAX;
use crate::link::{ControlToCore, CoreToControl, SharedWords};
use crate::runtime::admin::commands::{invalid, refused};
use crate::runtime::node::panic_guard::PanicGuard;
use crate::runtime::node::skip_files::{PAUSE_NAME, SKIPPED_NAME, StoredPause, UNAPPLIED_NAME};
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::{Nanos, NodeId, Position};

/// The interval between reports to other members, and between attempts to write a file.
const INTERVAL_NS: u64 = 200 * Nanos::MILLISECOND;
/// A member that has not shown the same number of skipped entries for this long is sent them.
const AGREED_NS: u64 = 2 * Nanos::SECOND;

#[derive(Clone, Copy, Debug)]
struct Pause {
    report: PauseReport,
    since: Position,
    /// The file says that the pause is confirmed. Until then it is reported as not reached.
    confirmed: bool,
}

#[derive(Debug)]
pub(crate) struct SkipHandler {
    own: NodeId,
    guard: Arc<PanicGuard>,
    /// All of them are in the file.
    skipped: Skipped,
    /// The snapshot thread's copy.
    pub(crate) for_snapshots: Arc<Mutex<Skipped>>,
    pause: Option<Pause>,
    /// Found by the core, and not stored yet.
    found: Option<Resolution>,
    reports: PauseReports,
    /// By node id: until when it needs no list of skipped entries.
    agrees_until: [Nanos; NODES_MAX],
    due: Nanos,
    failing: bool,
}

impl SkipHandler {
    /// `tail` is the end of the log at start.
    pub(crate) fn new(
        own: NodeId,
        guard: Arc<PanicGuard>,
        skipped: Skipped,
        (pause, tail): (Option<StoredPause>, Position),
        events: &mut EventSink,
    ) -> io::Result<Self> {
        let pause = pause.map(|StoredPause { entry, since }| {
            let unapplied = guard.unapplied.record(entry)?;
            let doubt = if unapplied { "" } else { "; this node may have applied it before" };
            let text = format!("applying is paused before entry {entry}{doubt}");
            let fields = json!({"id": entry.to_string(), "unapplied": unapplied});
            events.emit(EventCode::APPLY_PAUSED, text, fields);
            let report = PauseReport { entry, unapplied, skippable: false, searched: Position(0) };
            io::Result::Ok(Pause {
                report,
                since: since.unwrap_or(tail),
                confirmed: since.is_some(),
            })
        });
        Ok(Self {
            own,
            pause: pause.transpose()?,
            guard,
            for_snapshots: Arc::new(Mutex::new(skipped.clone())),
            skipped,
            found: None,
            reports: PauseReports::default(),
            agrees_until: [Nanos(0); NODES_MAX],
            due: Nanos(0),
            failing: false,
        })
    }

    /// The entry before which this node is paused, and since which position.
    pub(crate) fn pause(&self) -> Option<(EntryId, Position)> {
        self.pause.map(|pause| (pause.report.entry, pause.since))
    }

    pub(super) fn count(&self) -> usize {
        self.skipped.entries().len()
    }

    /// Whether to accept a datagram whose sender knows `count` skipped entries.
    pub(super) fn admits(&mut self, now: Nanos, node: NodeId, count: usize) -> bool {
        let own = self.count();
        if let Some(until) = self.agrees_until.get_mut(usize::from(node.0)) {
            *until = if count == own { now.plus(AGREED_NS) } else { now };
        }
        count <= own
    }

    pub(super) fn on_core(&mut self, fact: &CoreToControl) {
        match (*fact, &mut self.pause) {
            (CoreToControl::Paused { searched, skippable }, Some(pause)) => {
                pause.report = PauseReport { skippable, searched, ..pause.report };
            }
            (CoreToControl::Resolved(found), _) => (self.found, self.due) = (Some(found), Nanos(0)),
            _ => {}
        }
    }

    /// `listed`: the message comes from the member's address.
    pub(super) fn hear(
        &mut self,
        (node, listed): (NodeId, bool),
        message: SkipMessage,
        core: &CoreLink,
        events: &mut EventSink,
    ) {
        match message {
            SkipMessage::Paused(report) if listed => self.reports.hear(node, report),
            // Like a leader's call, this counts from a node that the local list does not have yet.
            SkipMessage::Skipped(entry) if !self.skipped.entries().contains(&entry) => {
                let stored = self.resolve(Resolution { entry, skip: true }, core, events);
                self.report_failure(stored, events);
            }
            _ => {}
        }
    }

    /// Returns the messages that are due.
    pub(super) fn poll(
        &mut self,
        now: Nanos,
        members: impl Iterator<Item = NodeId>,
        core: &CoreLink,
        events: &mut EventSink,
    ) -> Vec<(NodeId, SkipMessage)> {
        if now < self.due || (self.pause.is_none() && self.count() == 0) {
            return Vec::new();
        }
        self.due = now.plus(INTERVAL_NS);
        let stored = self.store(core, events);
        self.report_failure(stored, events);
        let report = self.pause.map(|Pause { report, confirmed, .. }| {
            if confirmed { report } else { PauseReport { searched: Position(0), ..report } }
        });
        let mut messages = Vec::new();
        for node in members {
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

    fn store(&mut self, core: &CoreLink, events: &mut EventSink) -> io::Result<()> {
        if let Some(found) = self.found {
            self.resolve(found, core, events)?;
            self.found = None;
        }
        if let Some(pause) = &mut self.pause
            && !pause.confirmed
            && pause.report.searched.0 > 0
        {
            self.guard.unapplied.files.confirm_pause(pause.since)?;
            pause.confirmed = true;
        }
        Ok(())
    }

    /// Stores a committed resolution, and only then tells the threads that apply entries.
    fn resolve(
        &mut self,
        found: Resolution,
        core: &CoreLink,
        events: &mut EventSink,
    ) -> io::Result<()> {
        let (Resolution { entry, skip }, files) = (found, &self.guard.unapplied.files);
        let mut skipped = self.skipped.clone();
        let is_new = skip && skipped.insert(entry);
        let ends_pause = self.pause.is_some_and(|pause| pause.report.entry == entry);
        if is_new {
            files.append(SKIPPED_NAME, entry)?;
        }
        if ends_pause {
            files.remove(UNAPPLIED_NAME)?;
            files.remove(PAUSE_NAME)?;
        }
        self.for_snapshots.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&skipped);
        if !core.try_send(ControlToCore::Resolve(found)) {
            return Err(io::Error::other("the core thread does not respond"));
        }
        self.skipped = skipped;
        self.pause.take_if(|_| ends_pause);
        let fields = json!({"id": entry.to_string()});
        if is_new {
            events.emit(EventCode::ENTRY_SKIPPED, format!("the group skips entry {entry}"), fields);
        } else if ends_pause {
            events.emit(
                EventCode::APPLY_RESUMED,
                format!("applying resumes at entry {entry}"),
                fields,
            );
        }
        Ok(())
    }

    fn report_failure(&mut self, stored: io::Result<()>, events: &mut EventSink) {
        if !core::mem::replace(&mut self.failing, stored.is_err())
            && let Err(error) = stored
        {
            events.host_refused(format!("cannot store a pause or a skipped entry: {error}"));
        }
    }

    /// The admin commands `skip ENTRY` and `resume ENTRY` on the leader.
    pub(super) fn request(
        &self,
        skip: bool,
        (argument, who): (&str, &str),
        members: &[NodeId],
        words: &SharedWords,
        core: &CoreLink,
    ) -> Value {
        let entry = match argument.parse() {
            Ok(entry) => entry,
            Err(error) => return invalid(error),
        };
        if self.skipped.entries().contains(&entry) {
            let done = json!({"done": true});
            return if skip { done } else { refused("the entry has already been skipped") };
        }
        let tail = skip.then(|| Position(words.verified.load(Ordering::Acquire)));
        if let Some(Err(why)) =
            tail.map(|tail| self.reports.allow(entry, tail, self.count(), members))
        {
            let mut answer = refused(why);
            answer["retry"] = why.may_pass().into();
            return answer;
        }
        let (record, by) = (Resolution { entry, skip }, Who::new(who.as_bytes()));
        core.send(ControlToCore::Propose { record, tail, by });
        json!({"done": false})
    }
}
