//! Repairs corrupt segments from peers: which segment is next, which peer to ask, and when to report failure.
//!
//! The repair worker (`journal::repair`) examines a segment and reports the missing ranges. This state machine
//! requests them from one peer after another over the catch-up connection, and orders the swap once the segment
//! is complete. Only data that can no longer be truncated or written is repaired. Raft has no counterpart.
//!
//! # Invariants
//!
//! * One segment is repaired at a time, with at most one request outstanding.
//! * Peers serve only committed entries (but see `Repairs::purpose`), and only within one generation.

mod snapshot;
pub mod startup;
#[cfg(test)]
mod tests;

use core::fmt;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::snapshot::SnapshotFallback;
use crate::catch_up::{CatchUpAnswer, CatchUpInput, CatchUpRequest, RangeRequest};
use quorate_base::link::{Purpose, RepairCommand, RepairReport};
use quorate_base::types::{Nanos, NodeId, Position};

/// How long a peer may send nothing before the next is asked, ns. It allows for the peer's rate limit.
const ANSWER_NS: u64 = 2 * Nanos::SECOND;
/// The first wait after a failed repair, ns. It doubles with each failure.
const AGAIN_NS: u64 = 500 * Nanos::MILLISECOND;
/// Longest wait, ns.
const AGAIN_MAX_NS: u64 = 5 * Nanos::SECOND;
/// The most corrupt segments that are tracked. The next scrub finds any others again.
const CASES_MAX: usize = 1024;

/// An action that the caller must carry out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RepairOutput {
    /// Send a request to the repair worker.
    Order(RepairCommand),
    /// Send a request to a peer.
    Ask(NodeId, CatchUpRequest),
    /// Report an event to the operator.
    Event(RepairEvent),
}

/// An operator event about a repair.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RepairEvent {
    /// Q-1171: a segment was repaired.
    Repaired {
        /// The segment's base position.
        base: Position,
        /// Bytes that came from other nodes.
        bytes: u64,
        /// The peers that supplied them.
        nodes: Vec<NodeId>,
        /// Where the corrupt file is kept; `None` if the file was missing.
        kept_at: Option<String>,
    },
    /// Q-1172: a repair failed and will be retried.
    NotRepaired {
        /// The segment's base position.
        base: Position,
        /// The cause.
        why: NotRepaired,
        /// The delay before the retry, ms.
        again_ms: u64,
    },
    /// Q-1173: the repair is deferred, because the segment is still being written.
    Waits {
        /// The segment's base position.
        base: Position,
    },
    /// Q-1176: no peer had the missing entries, so the segment was dropped in favour of a snapshot.
    Covered {
        /// The segment's base position.
        base: Position,
        /// The snapshot's position.
        by: Position,
        /// The peer that supplied the snapshot; `None` for this node's own.
        node: Option<NodeId>,
        /// The number of quarantined segments: this one and those before it.
        segments: u64,
    },
    /// Q-1174: a peer's data does not match this log. The peer's log may be corrupt too.
    Unfit {
        /// The segment's base position.
        base: Position,
        /// The peer.
        node: NodeId,
    },
}

/// Why a segment was not repaired.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NotRepaired {
    /// No peer supplied the missing bytes.
    Nobody {
        /// First byte that is missing.
        from: Position,
    },
    /// The peers have purged the missing bytes, and no available snapshot covers the segment yet.
    NoSnapshot,
    /// A local obstacle: the neighbouring segments, or an I/O error.
    Here(String),
}

/// The repair state machine.
#[derive(Clone, Debug)]
pub struct Repairs {
    segment_bytes: u64,
    /// The number before the first request's.
    first: u64,
    /// The number of the latest request.
    number: u64,
    /// The peers, in the order in which they are asked.
    nodes: Vec<NodeId>,
    reach: Position,
    /// The end of the log known to be synced. Set only during a repair at start-up.
    certain: Option<Position>,
    cases: BTreeMap<Position, Case>,
    current: Option<Current>,
    repaired: u64,
    taken_bytes: u64,
    outputs: VecDeque<RepairOutput>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Case {
    not_before: Nanos,
    failures: u32,
    /// The corrupt range was not yet synced and committed when it was examined.
    waits: bool,
    wait_reported: bool,
}

/// The repair in progress.
#[derive(Clone, Debug)]
struct Current {
    base: Position,
    /// The outstanding request; `None` while waiting for the repair worker.
    question: Option<Question>,
    /// Peers that supplied no bytes, or bytes that did not match.
    useless: BTreeSet<NodeId>,
    /// Peers whose bytes were accepted.
    helped: BTreeSet<NodeId>,
    /// Peers that have purged the missing range.
    gone: Vec<NodeId>,
    /// A peer did not answer.
    silent: bool,
    /// Set once the repair falls back to a snapshot.
    fallback: Option<SnapshotFallback>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Question {
    number: u64,
    node: NodeId,
    wanted: Wanted,
    until: Nanos,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wanted {
    Bytes { from: Position, to: Position },
    Snapshot,
}

impl Repairs {
    /// Creates the state machine of `own` in a cluster of `nodes`. Request numbers follow `first`, which must
    /// differ between process instances.
    #[must_use]
    pub fn new(
        first: u64,
        own: NodeId,
        nodes: impl IntoIterator<Item = NodeId>,
        segment_bytes: u64,
    ) -> Self {
        let mut repairs = Self {
            segment_bytes,
            first,
            number: first,
            nodes: Vec::new(),
            reach: Position(0),
            certain: None,
            cases: BTreeMap::new(),
            current: None,
            repaired: 0,
            taken_bytes: 0,
            outputs: VecDeque::new(),
        };
        repairs.set_nodes(own, nodes);
        repairs
    }

    /// Replaces the set of nodes.
    pub fn set_nodes(&mut self, own: NodeId, nodes: impl IntoIterator<Item = NodeId>) {
        let (after, before): (Vec<_>, Vec<_>) =
            nodes.into_iter().filter(|node| *node != own).partition(|node| *node > own);
        self.nodes = after.into_iter().chain(before).collect();
    }

    /// Selects start-up mode: any segment may be repaired, and a snapshot must be at or below `certain`.
    pub fn not_running(&mut self, certain: Position) {
        (self.reach, self.certain) = (Position(u64::MAX), Some(certain));
    }

    /// Advances time.
    pub fn tick(&mut self, now: Nanos) {
        self.advance(now);
    }

    /// Handles a report of the repair worker. Drain [`Repairs::poll`] afterwards.
    pub fn handle(&mut self, now: Nanos, report: RepairReport) {
        match report {
            RepairReport::Reach(reach) => self.reach = self.reach.max(reach),
            RepairReport::Damaged(base) => self.damaged(now, base),
            RepairReport::Mended(base) => {
                if !self.is_current(base) {
                    self.cases.remove(&base);
                }
            }
            RepairReport::Left(base) => {
                self.current.take_if(|current| current.base == base);
                self.cases.remove(&base);
            }
            RepairReport::Needs { base, from, to } if self.is_current(base) => {
                self.ask(now, from, to);
            }
            RepairReport::Refused { base, node } if self.is_current(base) => {
                self.outputs.push_back(RepairOutput::Event(RepairEvent::Unfit { base, node }));
                if let Some(current) = &mut self.current {
                    current.useless.insert(node);
                    current.helped.remove(&node);
                }
            }
            RepairReport::Whole(base) if self.is_current(base) => {
                self.send_request(RepairCommand::Swap(base));
            }
            RepairReport::Swapped { base, bytes, kept_at } if self.is_current(base) => {
                self.swapped(base, bytes, kept_at);
            }
            // A later segment that was repaired together with the current one.
            RepairReport::Swapped { base, bytes, kept_at } if self.adjoins(base) => {
                self.repaired(base, bytes, kept_at);
            }
            RepairReport::Waits(base) if self.is_current(base) => self.postpone(now),
            RepairReport::Unjoined(base) if self.is_current(base) => self.unjoined(),
            RepairReport::Uncovered(base) if self.is_current(base) => self.uncovered(now),
            RepairReport::Took { base, node, what } if self.is_current(base) => {
                self.took(now, node, what);
            }
            RepairReport::Covered { base, through, by, segments } if self.is_current(base) => {
                self.covered(through, by, segments);
            }
            RepairReport::Failed { base, why } if self.is_current(base) => {
                self.give_up(now, NotRepaired::Here(why));
            }
            // Late reports about an abandoned repair.
            RepairReport::Needs { .. }
            | RepairReport::Refused { .. }
            | RepairReport::Whole(_)
            | RepairReport::Waits(_)
            | RepairReport::Swapped { .. }
            | RepairReport::Unjoined(_)
            | RepairReport::Uncovered(_)
            | RepairReport::Took { .. }
            | RepairReport::Covered { .. }
            | RepairReport::Failed { .. } => {}
        }
        self.advance(now);
    }

    /// Handles a catch-up input if it concerns the outstanding request.
    pub fn lane(&mut self, now: Nanos, news: &CatchUpInput) {
        let Some(question) = self.current.as_ref().and_then(|current| current.question) else {
            return;
        };
        match news {
            CatchUpInput::Answered { from: node, answer } if *node == question.node => {
                self.on_answer(now, question, answer);
            }
            CatchUpInput::Arriving(node) if *node == question.node => {
                if let Some(current) = &mut self.current {
                    current.question = Some(Question { until: now.plus(ANSWER_NS), ..question });
                }
            }
            CatchUpInput::Broken(node) if *node == question.node => self.silent(now, question),
            _ => {}
        }
    }

    fn on_answer(&mut self, now: Nanos, question: Question, answer: &CatchUpAnswer) {
        match (answer, question.wanted) {
            (CatchUpAnswer::Bytes { number, from, bytes, .. }, Wanted::Bytes { .. })
                if *number == question.number =>
            {
                self.answered(now, question, *from, bytes);
            }
            // The peer has purged the range.
            (CatchUpAnswer::Gone { number, .. }, Wanted::Bytes { .. })
                if *number == question.number =>
            {
                if let Some(current) = &mut self.current {
                    current.gone.push(question.node);
                }
                self.on_peer_unhelpful(now, question);
            }
            (CatchUpAnswer::Part { number, piece }, Wanted::Snapshot)
                if *number == question.number =>
            {
                self.on_piece(now, question.node, piece);
            }
            _ => {}
        }
    }

    /// Whether this state machine issued request `number`, even if it no longer awaits the answer.
    #[must_use]
    pub const fn has_asked(&self, number: u64) -> bool {
        number.wrapping_sub(self.first) <= self.number.wrapping_sub(self.first)
    }

    /// The next output, if any.
    pub fn poll(&mut self) -> Option<RepairOutput> {
        self.outputs.pop_front()
    }

    /// When to tick again.
    #[must_use]
    pub fn deadline(&self) -> Nanos {
        let never = Nanos(u64::MAX);
        if let Some(current) = &self.current {
            return current.question.map_or(never, |question| question.until);
        }
        self.cases.values().map(|case| case.not_before).min().unwrap_or(never)
    }

    /// The base positions of the segments known to be corrupt.
    pub fn damaged_segments(&self) -> impl Iterator<Item = Position> {
        self.cases.keys().copied()
    }

    /// The number of segments repaired and of bytes fetched since this process started.
    #[must_use]
    pub const fn counts(&self) -> (u64, u64) {
        (self.repaired, self.taken_bytes)
    }

    fn send_request(&mut self, order: RepairCommand) {
        self.outputs.push_back(RepairOutput::Order(order));
    }

    fn is_current(&self, base: Position) -> bool {
        self.current.as_ref().is_some_and(|current| current.base == base)
    }

    fn damaged(&mut self, now: Nanos, base: Position) {
        if self.cases.len() < CASES_MAX {
            let fresh = Case { not_before: now, failures: 0, waits: false, wait_reported: false };
            self.cases.entry(base).or_insert(fresh);
        }
    }

    /// Requests a range from the next peer that may have it.
    fn ask(&mut self, now: Nanos, from: Position, to: Position) {
        let Some(current) = &mut self.current else { return };
        let may = |node: &&NodeId| !current.useless.contains(*node);
        // Prefer a peer that has already supplied bytes.
        let helper = self.nodes.iter().filter(may).find(|node| current.helped.contains(*node));
        let Some(&node) = helper.or_else(|| self.nodes.iter().find(may)) else {
            return self.on_no_source(now, from);
        };
        let number = self.question(now, node, Wanted::Bytes { from, to });
        let range = RangeRequest { number, purpose: self.purpose(), from, to };
        self.outputs.push_back(RepairOutput::Ask(node, CatchUpRequest::Range(range)));
    }

    /// Peers serve a repair up to their commit position. After a power loss that position can lag
    /// until a leader is elected, and the election may need this node. So every second attempt at
    /// start-up asks for all durable bytes, as a leader sync does. Those may be of a divergent
    /// suffix; the checksum chain of this node's own log rejects them then.
    fn purpose(&self) -> Purpose {
        let case = self.current.as_ref().and_then(|current| self.cases.get(&current.base));
        let retry = case.is_some_and(|case| case.failures % 2 == 1);
        if self.certain.is_some() && retry { Purpose::LeaderSync } else { Purpose::Repair }
    }

    /// Records a new outstanding request and returns its number.
    fn question(&mut self, now: Nanos, node: NodeId, wanted: Wanted) -> u64 {
        self.number = self.number.wrapping_add(1);
        let (number, until) = (self.number, now.plus(ANSWER_NS));
        if let Some(current) = &mut self.current {
            current.question = Some(Question { number, node, wanted, until });
        }
        number
    }

    fn answered(&mut self, now: Nanos, question: Question, from: Position, bytes: &Arc<[u8]>) {
        let Wanted::Bytes { from: wanted, .. } = question.wanted else { return };
        if from != wanted || bytes.is_empty() {
            return self.on_peer_unhelpful(now, question);
        }
        let Some(current) = &mut self.current else { return };
        current.question = None;
        current.helped.insert(question.node);
        self.taken_bytes += bytes.len() as u64;
        let base = current.base;
        let (node, bytes) = (question.node, Arc::clone(bytes));
        self.send_request(RepairCommand::Patch { base, node, from, bytes });
    }

    /// The peer cannot help, so ask the next one.
    fn on_peer_unhelpful(&mut self, now: Nanos, question: Question) {
        let Some(current) = &mut self.current else { return };
        current.question = None;
        match question.wanted {
            Wanted::Bytes { from, to } => {
                current.useless.insert(question.node);
                self.ask(now, from, to);
            }
            Wanted::Snapshot => self.refuse_snapshot(now, question.node),
        }
    }

    /// The peer timed out, or its connection broke.
    fn silent(&mut self, now: Nanos, question: Question) {
        if let Some(current) = &mut self.current {
            current.silent = true;
        }
        self.on_peer_unhelpful(now, question);
    }

    fn adjoins(&self, base: Position) -> bool {
        self.current.as_ref().is_some_and(|current| current.base < base)
    }

    fn swapped(&mut self, base: Position, bytes: u64, kept_at: Option<String>) {
        self.repaired(base, bytes, kept_at);
        self.current = None;
    }

    fn repaired(&mut self, base: Position, bytes: u64, kept_at: Option<String>) {
        let Some(current) = &self.current else { return };
        self.cases.remove(&base);
        self.repaired += 1;
        let nodes = current.helped.iter().copied().collect();
        let event = RepairEvent::Repaired { base, bytes, nodes, kept_at };
        self.outputs.push_back(RepairOutput::Event(event));
    }

    fn give_up(&mut self, now: Nanos, why: NotRepaired) {
        let Some(current) = self.current.take() else { return };
        let base = current.base;
        self.send_request(RepairCommand::Leave);
        let Some(case) = self.cases.get_mut(&base) else { return };
        let wait_ns = (AGAIN_NS << case.failures.min(20)).min(AGAIN_MAX_NS);
        case.failures = case.failures.saturating_add(1);
        case.not_before = now.plus(wait_ns);
        // Report at once, then ever less often: an operator may need days to fix the cause.
        if case.failures.is_power_of_two() {
            let again_ms = wait_ns / Nanos::MILLISECOND;
            let event = RepairEvent::NotRepaired { base, why, again_ms };
            self.outputs.push_back(RepairOutput::Event(event));
        }
    }

    /// Defers the current segment, because its corrupt range may still change.
    fn postpone(&mut self, now: Nanos) {
        let Some(current) = self.current.take() else { return };
        let Some(case) = self.cases.get_mut(&current.base) else { return };
        (case.not_before, case.waits) = (now.plus(AGAIN_NS), true);
        if !core::mem::replace(&mut case.wait_reported, true) {
            self.outputs.push_back(RepairOutput::Event(RepairEvent::Waits { base: current.base }));
        }
    }

    /// Times out the outstanding request, or starts on the next segment.
    fn advance(&mut self, now: Nanos) {
        if let Some(current) = &self.current {
            if let Some(question) = current.question.filter(|question| now >= question.until) {
                self.silent(now, question);
            }
            return;
        }
        let (reach, segment_bytes) = (self.reach, self.segment_bytes);
        // Retry a deferred segment as soon as the log has moved past it, before the peers purge it.
        let left = |base: Position| base.0.saturating_add(segment_bytes) < reach.0;
        let ready = |base, case: &Case| now >= case.not_before || (case.waits && left(base));
        let next = self.cases.iter_mut().find(|(base, case)| ready(**base, case));
        let Some((&base, case)) = next else { return };
        case.waits = false;
        self.current = Some(Current {
            base,
            question: None,
            useless: BTreeSet::new(),
            helped: BTreeSet::new(),
            gone: Vec::new(),
            silent: false,
            fallback: None,
        });
        self.send_request(RepairCommand::Examine(base));
    }
}

impl RepairEvent {
    /// The stable code.
    #[must_use]
    pub const fn code(&self) -> u16 {
        self.event_code().number()
    }
}

impl fmt::Display for RepairEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_text(f)
    }
}

impl fmt::Display for NotRepaired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nobody { from } => write!(f, "no peer supplied the entries at position {from}"),
            Self::NoSnapshot => {
                write!(f, "no peer retains it, and no snapshot that covers it is available")
            }
            Self::Here(why) => f.write_str(why),
        }
    }
}
