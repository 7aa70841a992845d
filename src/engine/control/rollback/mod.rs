//! Notices a member whose volume was set back, for example to a snapshot of its block device.
//!
//! Such a node looks as if it had only lost power, so it cannot know that it lacks entries that it has acknowledged.
//! Its peers can. Each member reports its [`Progress`] to the others, which remember and store it. A new
//! process also reports what it has found on its disk, and each peer answers whether that is less than it remembers.
//!
//! A member that stops first asks the others to raise their counts. It therefore notices every copy that
//! is older than its stop, even if the cluster was idle.
//!
//! # Invariants
//!
//! * A process that started as a voter exchanges no vote with a member before that member has examined it.
//! * Once a member has found it set back, it exchanges no vote at all, and restarts as provisional.
//! * A node reports only progress that is durable, so a crash or a power loss never looks like a rollback.

mod report;
#[cfg(test)]
mod tests;

pub use self::report::MarkReport;

use crate::message::Message;
use crate::output::{Output, Outputs, Record, Report};
use quorate_base::limits::NODES_MAX;
use quorate_base::peer_notes::{PeerMark, PeerNotes, Progress};
use quorate_base::types::{Generation, Incarnation, Nanos, NodeId, Position};

/// The shortest time between two reports to a member that has not asked for one, ns.
const REPORT_NS: u64 = 100 * Nanos::MILLISECOND;
/// The longest such time, ns.
const IDLE_NS: u64 = Nanos::SECOND;
/// A member that has been silent for this long does not delay a stop, ns.
const SILENT_NS: u64 = 5 * IDLE_NS / 2;
/// The shortest time between two writes that only record later positions, ns.
const STORE_NS: u64 = 10 * Nanos::SECOND;
/// How long a stop waits for the other members' writes, ns.
const LEAVE_NS: u64 = 500 * Nanos::MILLISECOND;

/// What a process has found at its start.
#[derive(Clone, Copy, Debug)]
pub struct RollbackStart {
    pub instance: u64,
    pub incarnation: Incarnation,
    pub notes: PeerNotes,
    /// The end of the log.
    pub tail: Position,
}

/// The state of this node at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Own {
    /// The log's feature level has the reports.
    pub(crate) is_enabled: bool,
    pub(crate) is_clean: bool,
    pub(crate) generation: Generation,
    /// See [`Progress::position`].
    pub(crate) position: Position,
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    heard_at: Option<Nanos>,
    /// The position in its last report.
    position: Position,
    /// Its process that this node has last examined, and the result.
    examined: u64,
    set_back: Option<Incarnation>,
    /// It has examined this process, and found nothing missing.
    has_vouched: bool,
    /// It leaves, and waits until this node has tried the write with this count.
    awaits_count: Option<u64>,
    /// It has raised its count since this node said that it leaves.
    has_stored: bool,
    sent: MarkReport,
    sent_at: Option<Nanos>,
}

/// One node's side of the comparison.
#[derive(Debug)]
pub struct RollbackWatch {
    instance: u64,
    incarnation: Incarnation,
    found: Progress,
    /// The count is that of the latest write, which may be under way or have failed.
    notes: PeerNotes,
    durable_count: u64,
    is_storing: bool,
    /// When the notes are stored next, if they have changed.
    store_at: Option<Nanos>,
    /// Whether this process needs the members' verdicts before it exchanges votes.
    is_suspect: bool,
    is_set_back: bool,
    leaving_since: Option<Nanos>,
    /// This node's position at two times that are `IDLE_NS` apart, the older first.
    earlier: [Position; 2],
    sampled_at: Nanos,
    peers: [Peer; NODES_MAX],
}

impl RollbackWatch {
    pub(crate) fn new(start: &RollbackStart, is_suspect: bool) -> Self {
        Self {
            instance: start.instance,
            incarnation: start.incarnation,
            found: Progress { count: start.notes.count, position: start.tail },
            notes: start.notes,
            durable_count: start.notes.count,
            is_storing: false,
            store_at: Some(Nanos(0)),
            is_suspect,
            is_set_back: false,
            leaving_since: None,
            earlier: [Position(0); 2],
            sampled_at: Nanos(0),
            peers: [Peer::default(); NODES_MAX],
        }
    }

    /// What [`Record::PeerNotes`] asks to store.
    #[must_use]
    pub const fn notes(&self) -> &PeerNotes {
        &self.notes
    }

    /// The notes to store after an orderly stop, if there are any.
    #[must_use]
    pub fn last_notes(&self) -> Option<&PeerNotes> {
        self.notes.marks.iter().any(Option::is_some).then_some(&self.notes)
    }

    /// Whether a stop need not wait for any member.
    #[must_use]
    pub fn may_leave(&self, now: Nanos) -> bool {
        let is_awaited = |(peer, mark): (&Peer, &Option<PeerMark>)| {
            let runs = peer.heard_at.is_some_and(|at| now.since(at) < SILENT_NS)
                && peer.awaits_count.is_none();
            runs && mark.is_some() && !peer.has_stored
        };
        let is_late = self.leaving_since.is_some_and(|since| now.since(since) >= LEAVE_NS);
        is_late || !self.peers.iter().zip(&self.notes.marks).any(is_awaited)
    }

    pub(crate) fn leave(&mut self, now: Nanos) {
        self.leaving_since.get_or_insert(now);
    }

    /// Whether the election may see this message of a member.
    pub(crate) fn admits(&self, node: NodeId, message: &Message) -> bool {
        let has_vouched = self.peers.get(usize::from(node.0)).is_some_and(|peer| peer.has_vouched);
        let is_trusted = !self.is_set_back && (has_vouched || !self.is_suspect);
        is_trusted || !matches!(message, Message::Vote { .. } | Message::VoteRequest { .. })
    }

    /// Handles a member's report. Returns the answer, if it needs one.
    pub(crate) fn receive(
        &mut self,
        now: Nanos,
        node: NodeId,
        report: &MarkReport,
        own: Own,
        outputs: &mut Outputs,
    ) -> Option<MarkReport> {
        let index = usize::from(node.0);
        let peer = self.peers.get_mut(index)?;
        let is_new = peer.examined != report.mark.instance;
        if is_new {
            peer.examined = report.mark.instance;
            peer.awaits_count = None;
        }
        peer.heard_at = Some(now);
        peer.position = report.mark.progress.position;
        peer.set_back = self.notes.marks[index]
            .filter(|mark| report.is_behind(mark))
            .map(|mark| mark.incarnation);
        if report.leaves && peer.awaits_count.is_none() {
            peer.awaits_count = Some(self.notes.count.saturating_add(1));
            self.store_at = Some(now);
        }
        if report.examined == self.instance {
            peer.has_stored |= report.has_stored;
            peer.has_vouched |= report.set_back.is_none();
            if let Some(seen) = report.set_back
                && !core::mem::replace(&mut self.is_set_back, true)
            {
                outputs.report(Report::SetBack { by: node });
                outputs.push(Output::Store(Record::SetBack(seen)));
            }
        }
        if peer.set_back.is_none() {
            self.remember(now, index, report);
        }
        (report.asks || is_new)
            .then(|| self.report(now, index, own, report.examined != self.instance))
    }

    fn remember(&mut self, now: Nanos, index: usize, report: &MarkReport) {
        let before = self.notes.marks[index];
        let mut after = report.is_clean.then_some(report.mark);
        let due = match (before, &mut after) {
            (Some(before), Some(after))
                if (before.instance, before.generation) == (after.instance, after.generation) =>
            {
                // Datagrams overtake each other.
                after.progress.count = after.progress.count.max(before.progress.count);
                after.progress.position = after.progress.position.max(before.progress.position);
                // A count alone causes no write, except the first of a process. Idle members would never stop writing.
                let has_started = before.progress.count <= report.found.count
                    && after.progress.count > report.found.count;
                let has_advanced = after.progress.position > before.progress.position;
                has_started.then_some(now).or(has_advanced.then(|| now.plus(STORE_NS)))
            }
            (None, None) => None,
            _ => Some(now),
        };
        self.notes.marks[index] = after;
        self.store_at = self.store_at.into_iter().chain(due).min();
    }

    /// The answer to a node that is not on this node's list, and so is not remembered.
    pub(crate) fn answer_stranger(&self, report: &MarkReport) -> Option<MarkReport> {
        let mark = PeerMark { instance: self.instance, ..PeerMark::default() };
        report.asks.then(|| MarkReport {
            mark,
            examined: report.mark.instance,
            ..MarkReport::default()
        })
    }

    /// Starts a write if one is due, and returns the reports that are due.
    pub(crate) fn tick(
        &mut self,
        now: Nanos,
        own: Own,
        members: impl Iterator<Item = NodeId>,
        outputs: &mut Outputs,
    ) -> Vec<(NodeId, MarkReport)> {
        if !own.is_enabled {
            return Vec::new();
        }
        if !self.is_storing && self.store_at.take_if(|at| now >= *at).is_some() {
            self.is_storing = true;
            self.notes.count = self.notes.count.saturating_add(1);
            outputs.push(Output::Store(Record::PeerNotes));
        }
        if now.since(self.sampled_at) >= IDLE_NS {
            self.earlier = [self.earlier[1], own.position];
            self.sampled_at = now;
        }
        let due = members.filter_map(|node| {
            let index = usize::from(node.0);
            let peer = self.peers.get(index)?;
            let next = self.compose(peer, own, true);
            let is_urgent = (next.leaves, next.has_stored, next.mark.progress.count)
                != (peer.sent.leaves, peer.sent.has_stored, peer.sent.mark.progress.count);
            // A member that is over a second behind may need all of a narrow link for its catch-up.
            let has_news = next != peer.sent && peer.position >= self.earlier[0];
            let pause_ns = if has_news || next.asks { REPORT_NS } else { IDLE_NS };
            let is_due = is_urgent || peer.sent_at.is_none_or(|at| now.since(at) >= pause_ns);
            is_due.then(|| (node, self.report(now, index, own, true)))
        });
        due.collect()
    }

    /// The write of the notes has ended.
    pub(crate) fn stored(&mut self, now: Nanos, is_durable: bool) {
        self.is_storing = false;
        if is_durable {
            self.durable_count = self.notes.count;
        } else {
            self.store_at.get_or_insert(now.plus(STORE_NS));
        }
    }

    fn report(&mut self, now: Nanos, index: usize, own: Own, may_ask: bool) -> MarkReport {
        let report = self.compose(&self.peers[index], own, may_ask);
        self.peers[index].sent = report;
        self.peers[index].sent_at = Some(now);
        report
    }

    fn compose(&self, peer: &Peer, own: Own, may_ask: bool) -> MarkReport {
        let progress = Progress { count: self.durable_count, position: own.position };
        let tried = self.notes.count - u64::from(self.is_storing);
        let leaves = self.leaving_since.is_some();
        MarkReport {
            mark: PeerMark {
                instance: self.instance,
                incarnation: self.incarnation,
                generation: own.generation,
                progress,
            },
            found: self.found,
            is_clean: own.is_clean,
            asks: may_ask
                && !self.is_set_back
                && ((self.is_suspect && !peer.has_vouched) || (leaves && !peer.has_stored)),
            leaves,
            examined: peer.examined,
            has_stored: peer.awaits_count.is_some_and(|count| tried >= count),
            set_back: peer.set_back,
        }
    }
}
