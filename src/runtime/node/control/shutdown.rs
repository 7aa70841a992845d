//! `quorate stop --group`: the end of a whole group, as the control thread asks for it and tells of it.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use super::ControlThread;
use crate::control::closing::{Closing, Ending, Surroundings};
use crate::frame::controls::Who;
use crate::link::ControlToCore;
use crate::runtime::environment::Storage;
use crate::types::{Nanos, NodeId, Position};

/// Where the end of the group stands.
#[derive(Debug, Default)]
pub(crate) struct ClosingDesk {
    pub(crate) machine: Closing,
    /// Why the group did not stop when it was last asked to.
    failure: Option<String>,
}

impl ClosingDesk {
    /// For the status.
    pub(crate) fn json(&self) -> Value {
        json!({"under_way": self.machine.is_under_way(), "failure": self.failure})
    }
}

impl<E: Storage> ControlThread<E> {
    /// Asks the core to end the group, if all of it is there.
    pub(crate) fn stop_group(&mut self, who: &str, now: Nanos) -> Value {
        if !self.machine.leads() {
            return json!({"error": "this node does not lead", "refused": true});
        }
        let absent = self.absent();
        if !absent.is_empty() {
            let error = format!("{} would miss the end: nothing was stopped", names(&absent));
            return json!({"error": error, "refused": true});
        }
        self.order(ControlToCore::StopGroup(Who::new(who.as_bytes())));
        self.orders.closing.failure = None;
        self.orders.closing.machine.asked(now);
        self.machine.ends_group(true);
        json!({"stopping": "group"})
    }

    /// Members that do not answer.
    fn absent(&self) -> Vec<NodeId> {
        let members = self.members.nodes();
        members.filter(|node| !self.machine.present().any(|present| present == *node)).collect()
    }

    /// Ends this node if its whole group ends, or tells why that does not.
    pub(crate) fn see_group_stop(&mut self, now: Nanos) {
        let around = Surroundings {
            tail: Position(self.shared.words().verified.load(Ordering::Acquire)),
            leads: self.machine.leads(),
            hears: self.machine.hears(now),
            leader_timeout_ns: self.machine.leader_timeout_ns(),
        };
        match self.orders.closing.machine.decide(now, around) {
            None => {}
            Some(Ending::Ends(position, sequence)) => {
                self.events.group_stops(position, sequence);
                self.stop.store(true, Ordering::Release);
            }
            Some(Ending::GoesOn) => {
                let absent = self.absent();
                let why = if absent.is_empty() {
                    "not every node had everything on its disk in time".to_owned()
                } else {
                    format!("{} did not answer any more", names(&absent))
                };
                let failure = format!("the group was not stopped, and goes on: {why}");
                self.events.line(1125, &failure);
                self.orders.closing.failure = Some(failure);
                self.order(ControlToCore::KeepLead);
                self.machine.ends_group(false);
            }
        }
    }
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<_> = nodes.iter().map(|node| format!("node {node}")).collect();
    names.join(", ")
}
