//! Checks timers and service events.
//!
//! # Invariants
//!
//! * `timers`: a timer fires only while it is pending and due, and therefore only once. It does not
//!   overtake an earlier timer that the leader knew of.
//! * `liveness`: a leader that commits commands fires the earliest due timer, unless the event queue is
//!   short of room.
//! * `events`: no service event is skipped, and each has the same bytes and key on every node.
//!   The service gets at most one result for an event.

use std::collections::{BTreeMap, BTreeSet};

use crossbeam_channel::bounded;

use super::{Checked, Violation};
use crate::host::machine::{Process, SimCore};
use crate::world::coverage::Coverage;
use quorate_base::link::ServiceEvent;
use quorate_base::types::{Leadership, Nanos, NodeId, Sequence};
use quorate_machine::service::timers::Timer;
use quorate_replica::RoleState;

/// The consumer acknowledges events during one millisecond in this many.
const TAKES_EVERY: u64 = 8;
/// The longest time between two steps of a leader's core.
const STEP_GAP_NS: u64 = 10 * Nanos::MILLISECOND;
/// One event in this many gets a result, twice and ahead of the acknowledgement.
const ANSWERS_EVERY: u64 = 3;
/// A due timer may wait for the timers in flight, and then for its own entry. The rest is slack.
const OVERDUE_ROUNDS_MAX: u64 = 4;

/// A time in which a leader commits its whole log, and then a command more.
#[derive(Clone, Copy)]
struct Round {
    leadership: Leadership,
    /// The last entry of the log at its start.
    tail: Sequence,
    /// The number of applied commands at its start.
    commands: usize,
    /// The earliest due timer at its start, and the number of rounds for which that has been so.
    overdue: Option<(Timer, u64)>,
}

/// The service events delivered so far, and the last one that the consumer acknowledged.
#[derive(Default)]
pub(super) struct Effects {
    events: BTreeMap<u64, ServiceEvent>,
    answered: BTreeSet<u64>,
    taken: u64,
    /// The handler works on its last event until this time.
    busy_until: Nanos,
    /// The node that delivered the last event.
    from: Option<NodeId>,
    fired: BTreeMap<usize, u64>,
    results: BTreeMap<usize, u64>,
    rounds: BTreeMap<usize, Round>,
}

impl Effects {
    /// Whether the handler is free, and so asks for an event.
    pub(super) fn asks(&self, now: Nanos, handler_ns: u64) -> bool {
        handler_ns == 0 || now >= self.busy_until
    }

    pub(super) fn look(
        &mut self,
        node: usize,
        now: Nanos,
        handler_ns: u64,
        process: &mut Process,
        coverage: &mut Coverage,
    ) -> Checked {
        self.check_overdue(node, &process.core)?;
        let ledger = process.core.state().service();
        if let Some((id, time)) = ledger.wrong() {
            let text =
                format!("{id:x} fired on node {node} at {}, not pending, due or next", time.0);
            return Err(Violation::new("timers", text));
        }
        let fired = self.fired.insert(node, ledger.fired()).unwrap_or(0);
        coverage.hit("timer-fired", ledger.fired().saturating_sub(fired));
        if let Some(number) = ledger.answered_twice() {
            return Err(Violation::new(
                "events",
                format!("{number} has two results on node {node}"),
            ));
        }
        // A user's service would not understand these results.
        let sends_results = !ledger.has_guest();
        let results = ledger.results();
        let before = self.results.insert(node, results).unwrap_or(0);
        coverage.hit("call-result", results.saturating_sub(before));
        while self.asks(now, handler_ns)
            && let Some((delivery, event)) = process.event_receiver.try_take()
        {
            // The handler runs only when the core has stepped, and makes up for the time between.
            let idle_since = Nanos(now.0.saturating_sub(STEP_GAP_NS));
            self.busy_until = self.busy_until.max(idle_since).plus(handler_ns);
            let number = event.number();
            let mut passed = self.taken.max(process.event_seen) + 1..number;
            if !passed.all(|number| self.answered.contains(&number)) {
                let text = format!("{number} from node {node}, when {} were taken", self.taken);
                return Err(Violation::new("events", text));
            }
            if *self.events.entry(number).or_insert(event) != event {
                let text = format!("{number} is another one on node {node}");
                return Err(Violation::new("events", text));
            }
            process.event_seen = number;
            if sends_results && number.is_multiple_of(ANSWERS_EVERY) {
                let (command, receipts) = (number.to_le_bytes(), bounded(0).0);
                for _ in 0..2 {
                    if process.event_receiver.submit(delivery, &command, &receipts) {
                        self.answered.insert(number);
                    }
                }
            }
            let from = NodeId(node as u16);
            let other = self.from.replace(from).is_some_and(|before| before != from);
            coverage.hit("event-after-failover", u64::from(other));
            coverage.hit("event-out", 1);
        }
        if (now.0 / Nanos::MILLISECOND).is_multiple_of(TAKES_EVERY) {
            self.taken = self.taken.max(process.event_seen);
            process.event_receiver.taken_through(process.event_seen);
        }
        Ok(())
    }

    /// It counts rounds and not time, because faults can delay a commit for any time.
    fn check_overdue(&mut self, node: usize, core: &SimCore) -> Checked {
        let state = core.state();
        let effects = state.effects();
        let seen = core.observe();
        let has_room = effects.outbox.waiting() < effects.outbox.capacity() / 2;
        if !matches!(seen.doing, RoleState::Leads { open: true, .. }) || !has_room {
            self.rounds.remove(&node);
            return Ok(());
        }
        let commands = state.service().entries().len();
        let last = self.rounds.get(&node).filter(|round| round.leadership == seen.fence);
        if last.is_some_and(|round| state.sequence() <= round.tail || commands == round.commands) {
            return Ok(());
        }
        let due = effects.timers.unordered().iter().filter(|timer| timer.due <= state.time());
        let earliest = due.copied().min_by_key(|timer| (timer.due, timer.schedule));
        let overdue = match last.and_then(|round| round.overdue) {
            Some((timer, rounds)) if Some(timer) == earliest => Some((timer, rounds + 1)),
            _ => earliest.map(|timer| (timer, 0)),
        };
        if let Some((timer, _)) = overdue.filter(|(_, rounds)| *rounds > OVERDUE_ROUNDS_MAX) {
            let text = format!("node {node} commits commands, and does not fire {timer:?}");
            return Err(Violation::liveness(text));
        }
        let round = Round { leadership: seen.fence, tail: seen.tail.sequence, commands, overdue };
        self.rounds.insert(node, round);
        Ok(())
    }
}
