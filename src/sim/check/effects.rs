//! Checks timers and service events.
//!
//! # Invariants
//!
//! * `timers`: a timer fires only while it is pending and due, and therefore only once.
//! * `events`: no service event is skipped, and each has the same bytes and key on every node.
//!   The service gets at most one result for an event.

use std::collections::{BTreeMap, BTreeSet};

use crossbeam_channel::bounded;

use super::{Checked, Violation};
use crate::host::machine::Process;
use crate::world::coverage::Coverage;
use quorate_base::link::ServiceEvent;
use quorate_base::types::{Nanos, NodeId};

/// The consumer acknowledges events during one millisecond in this many.
const TAKES_EVERY: u64 = 8;
/// The longest time between two steps of a leader's core.
const STEP_GAP_NS: u64 = 10 * Nanos::MILLISECOND;
/// One event in this many gets a result, twice and ahead of the acknowledgement.
const ANSWERS_EVERY: u64 = 3;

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
}

impl Effects {
    pub(super) fn look(
        &mut self,
        node: usize,
        now: Nanos,
        handler_ns: u64,
        process: &mut Process,
        coverage: &mut Coverage,
    ) -> Checked {
        let ledger = process.core.state().service();
        if let Some((id, time)) = ledger.wrong() {
            let text = format!("{id:x} fired on node {node} at {}, not pending or not due", time.0);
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
        while (handler_ns == 0 || now >= self.busy_until)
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
            if sends_results
                && number.is_multiple_of(ANSWERS_EVERY)
                && process.event_receiver.takes_results()
            {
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
}
