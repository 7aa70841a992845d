//! `quorate stop --group`: stops all members at the same entry.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use super::core_link::CoreLink;
use crate::control::closing::{Closing, Ending, Surroundings};
use crate::control::election::Election;
use crate::frame::controls::Who;
use crate::frame::members::{ListedMember, MemberList};
use crate::link::{ControlToCore, CoreToControl, SharedWords};
use crate::runtime::admin::commands::{NOT_LEADER, refused};
use crate::runtime::admin::status;
use crate::runtime::telemetry::event_sink::{EventCode, EventSink};
use crate::types::{Nanos, Position};

/// The progress of a group stop.
#[derive(Debug, Default)]
pub(crate) struct GroupStop {
    machine: Closing,
    /// Why the last group stop failed.
    failure: Option<String>,
}

impl GroupStop {
    /// The admin command `stop group`. It is refused unless every member responds.
    pub(super) fn request(
        &mut self,
        now: Nanos,
        who: &str,
        election: &mut Election,
        members: &MemberList,
        core: &CoreLink,
    ) -> Value {
        if !election.leads() {
            return refused(NOT_LEADER);
        }
        let absent = absent(election, members);
        if !absent.is_empty() {
            let nodes = names(&absent);
            return refused(format!("no response from {nodes}; nothing was stopped"));
        }
        core.send(ControlToCore::StopGroup(Who::new(who.as_bytes())));
        self.failure = None;
        self.machine.asked(now);
        election.ends_group(true);
        json!({"stopping": "group"})
    }

    pub(super) fn on_core(&mut self, fact: &CoreToControl) {
        self.machine.on_core(fact);
    }

    /// Returns whether this node must stop now. Cancels and reports a group stop that has failed.
    pub(super) fn is_due(
        &mut self,
        now: Nanos,
        election: &mut Election,
        members: &MemberList,
        words: &SharedWords,
        core: &CoreLink,
        events: &mut EventSink,
    ) -> bool {
        let around = Surroundings {
            tail: Position(words.verified.load(Ordering::Acquire)),
            leads: election.leads(),
            hears: election.hears(now),
            leader_timeout_ns: election.leader_timeout_ns(),
        };
        match self.machine.decide(now, around) {
            None => false,
            Some(Ending::Ends(position, sequence)) => {
                events.group_stops(position, sequence);
                true
            }
            Some(Ending::GoesOn) => {
                let absent = absent(election, members);
                let why = if absent.is_empty() {
                    "not every node synced its log in time".to_owned()
                } else {
                    format!("{} stopped responding", names(&absent))
                };
                let failure = format!("the group was not stopped and keeps running: {why}");
                events.emit(EventCode::GROUP_STOP_FAILED, &failure, json!({"peers": absent}));
                self.failure = Some(failure);
                core.send(ControlToCore::KeepLead);
                election.ends_group(false);
                false
            }
        }
    }

    pub(super) fn status(&self) -> status::GroupStop {
        status::GroupStop { under_way: self.machine.is_under_way(), failure: self.failure.clone() }
    }
}

/// The members that do not respond.
fn absent(election: &Election, members: &MemberList) -> Vec<u16> {
    let nodes = members.members().map(ListedMember::node);
    nodes.filter(|node| election.present().all(|n| n != *node)).map(|node| node.0).collect()
}

fn names(nodes: &[u16]) -> String {
    nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
}
