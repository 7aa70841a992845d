//! A slow bank that takes the service's calls, and remembers them across restores.
//!
//! # Invariants
//!
//! * `one_key`: no payment goes out under a second key, unless an operator has released that call.
//! * `timers`: a timer fires only while it is pending and due, also behind a backlog.

use std::collections::{BTreeMap, BTreeSet};

use crossbeam_channel::{Receiver, TryRecvError, bounded};

use super::{Checked, Violation};
use crate::host::machine::Process;
use crate::world::coverage::Coverage;
use quorate_base::link::outlet::{Delivery, Receipt};
use quorate_base::link::{EventKey, EventReceiver, ServiceEvent};
use quorate_base::types::Nanos;

#[derive(Default)]
pub(crate) struct Bank {
    /// The keys of each payment, by the event's bytes.
    keys: BTreeMap<Vec<u8>, BTreeSet<EventKey>>,
    pub(crate) released: BTreeSet<EventKey>,
    /// How long a call takes, ns.
    pub(crate) call_ns: u64,
    busy_until: Nanos,
    /// The results without a receipt, each with its node.
    results: Vec<(usize, Delivery, Receiver<Receipt>)>,
}

fn submit(events: &EventReceiver, delivery: Delivery, number: u64) -> Receiver<Receipt> {
    let (sender, receipts) = bounded(1);
    let is_taken = events.submit(delivery, &number.to_le_bytes(), &sender);
    assert!(is_taken, "the core takes results faster than the bank answers");
    receipts
}

impl Bank {
    pub(crate) fn has_paid(&self, event: &ServiceEvent) -> bool {
        self.keys.contains_key(event.bytes())
    }

    pub(super) fn look(
        &mut self,
        node: usize,
        now: Nanos,
        process: &Process,
        coverage: &mut Coverage,
    ) -> Checked {
        if let Some((id, _)) = process.core.state().service().wrong() {
            return Err(Violation::new("timers", format!("{id:x} was not due on node {node}")));
        }
        let events = &process.event_receiver;
        self.repeat_refused_results(node, events);
        events.announce_results();
        while now >= self.busy_until
            && let Some((delivery, event)) = events.try_take()
        {
            if delivery.is_held() {
                continue;
            }
            let key = event.key();
            let keys = self.keys.entry(event.bytes().to_vec()).or_default();
            if keys.insert(key) && keys.len() > 1 {
                if !self.released.contains(&key) {
                    let text = format!("node {node} pays {:x?} again as {key}", event.bytes());
                    return Err(Violation::new("one_key", text));
                }
                coverage.hit("released-call-repeated", 1);
            }
            self.busy_until = now.plus(self.call_ns.max(1));
            self.results.push((node, delivery, submit(events, delivery, event.number())));
        }
        Ok(())
    }

    /// Submits a result again if the log had no room for it, as the runtime's workers do.
    fn repeat_refused_results(&mut self, node: usize, events: &EventReceiver) {
        self.results.retain_mut(|(owner, delivery, receipts)| {
            if *owner != node {
                return true;
            }
            match receipts.try_recv() {
                Ok(Receipt { number, is_finished: false }) if events.is_current(*delivery) => {
                    *receipts = submit(events, *delivery, number);
                    true
                }
                Ok(_) | Err(TryRecvError::Disconnected) => false,
                Err(TryRecvError::Empty) => true,
            }
        });
    }
}
