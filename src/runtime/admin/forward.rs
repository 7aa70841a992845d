//! Orders that are given to a node that does not lead: it passes them on to the leader, over a connection on which both have
//! proven who they are, and has the answer ready for who asks for it.
//!
//! Whoever gives an order is judged where it is given; the leader takes the other node's word for that.
//!
//! In the same way a person has any node asked which frame its log has at a position: so two nodes are compared without
//! reading either log. What frames carry is not told. And when an entry reached its stages there.

use std::collections::VecDeque;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use serde_json::{Value, json};

use zerocopy::FromBytes;

use crate::control::lane::{LaneAnswer, LaneInput, LaneRequest, RangeRequest};
use crate::frame::{FrameHeader, Kind};
use crate::limits::{FRAME_HEADER_BYTES, LOG_MAX};
use crate::link::{Layout, Purpose, SharedWords};
use crate::runtime::environment::Storage;
use crate::runtime::node::catch_up::transport::{CarrierOrder, Passed};
use crate::runtime::node::control::ControlThread;
use crate::runtime::telemetry::stages;
use crate::types::{Chain, Nanos, NodeId, Position, Sequence};

/// Orders that were passed on and are remembered, at most.
const RELAYS_MAX: usize = 16;
/// The leader answers within this, ns.
const PATIENCE_NS: u64 = 3 * Nanos::SECOND;
/// What is passed on, by its first word. Everything else is about the node where it is said.
const PASSED_ON: [&str; 12] = [
    "status",
    "members",
    "member",
    "locations",
    "location",
    "task",
    "tasks",
    "part",
    "look",
    "set",
    "step-down",
    "transfer",
];

/// What was passed on.
#[derive(Debug)]
pub(crate) struct Relays {
    /// Of the last one; begins elsewhere in each life.
    number: u64,
    asked: VecDeque<Relay>,
}

#[derive(Debug)]
struct Relay {
    number: u64,
    to: NodeId,
    until: Nanos,
    answer: Option<String>,
}

impl Default for Relays {
    fn default() -> Self {
        Self { number: RandomState::new().hash_one(6_u8) >> 16, asked: VecDeque::new() }
    }
}

impl Relays {
    fn begin(&mut self, now: Nanos, to: NodeId) -> u64 {
        self.number += 1;
        if self.asked.len() == RELAYS_MAX {
            self.asked.pop_front();
        }
        let until = now.plus(PATIENCE_NS);
        self.asked.push_back(Relay { number: self.number, to, until, answer: None });
        self.number
    }

    fn answered(&mut self, from: NodeId, number: u64, answer: String) {
        let asked = self.asked.iter_mut().find(|one| one.number == number && one.to == from);
        if let Some(asked) = asked {
            asked.answer = Some(answer);
        }
    }

    /// The answer to `relayed NUMBER`: the leader's own, or that it is waited for.
    pub(crate) fn answer(&self, now: Nanos, number: &str) -> Value {
        let number = number.trim().parse::<u64>().ok();
        let Some(asked) = self.asked.iter().find(|one| Some(one.number) == number) else {
            return json!({"error": "relayed takes the number of an order that was passed on lately"});
        };
        match &asked.answer {
            Some(answer) => serde_json::from_str(answer).unwrap_or_default(),
            None if now < asked.until => json!({"waits": true}),
            None => json!({"error": format!("node {} did not answer", asked.to)}),
        }
    }

    /// What another node says of its log may be for a person.
    pub(crate) fn on_lane(&mut self, news: &LaneInput) {
        let LaneInput::Answered { from, answer } = news else { return };
        match answer {
            LaneAnswer::Bytes { number, end, bytes, .. } => {
                let frame =
                    FrameHeader::read_from_bytes(bytes).ok().map(|header| frame_json(&header));
                let told = json!({"frame": frame, "end": end.0});
                self.answered(*from, *number, told.to_string());
            }
            LaneAnswer::Gone { number, first } => {
                self.answered(*from, *number, json!({"begins": first.0}).to_string());
            }
            LaneAnswer::Match(_) | LaneAnswer::Part { .. } => {}
        }
    }
}

/// What stands in front of a frame's payload.
fn frame_json(header: &FrameHeader) -> Value {
    json!({
        "length": header.length(), "kind": header.kind().map(Kind::name), "term": header.term().0,
        "sequence": header.sequence().0, "time_ns": header.timestamp().0, "chain": header.chain().0,
    })
}

/// Whether an order is for whoever leads.
pub(crate) fn is_for_the_leader(order: &str) -> bool {
    // `stop` alone ends the node where it is said.
    order == "stop group" || PASSED_ON.contains(&order.split(' ').next().unwrap_or_default())
}

impl<E: Storage> ControlThread<E> {
    /// Passes an order on to the leader; the number under which its answer is to be had, or why not.
    pub(crate) fn pass_on(&mut self, who: &str, order: &str, now: Nanos) -> Value {
        if self.members.has_left() {
            return json!({"error": "this node has left the group", "refused": true});
        }
        let proven = self.keys.certificates.is_used();
        let Some(leader) = self.outlook.leader().filter(|_| proven) else {
            return json!({"error": "this node does not lead", "refused": true});
        };
        let number = self.orders.relays.begin(now, leader);
        let text = format!("{who}\n{order}");
        self.lane.order(now, leader, CarrierOrder::PassOn(leader, number, text));
        json!({"relayed": number})
    }

    /// Has another node asked which frame stands at a position of what its log has committed.
    pub(crate) fn ask_frame(&mut self, place: &str, now: Nanos) -> Value {
        let numbers = place.split_once(' ');
        let place = numbers.and_then(|(node, at)| Some((node.parse().ok()?, at.parse().ok()?)));
        let Some((node, from)) = place.filter(|(_, at)| *at < LOG_MAX) else {
            return json!({"error": "frame takes the number of a node and a position"});
        };
        let (to, from) = (NodeId(node), Position(from));
        let number = self.orders.relays.begin(now, to);
        let end = from.plus(FRAME_HEADER_BYTES as u64);
        let range = RangeRequest { number, purpose: Purpose::Repair, from, to: end };
        self.lane.order(now, to, CarrierOrder::Ask(to, LaneRequest::Range(range)));
        json!({"relayed": number})
    }

    /// Has another node asked when the entry of a number and checksum reached its stages there.
    pub(crate) fn ask_stages(&mut self, who: &str, place: &str, now: Nanos) -> Value {
        let parts = place.split_once(' ');
        let Some((node, entry)) = parts.and_then(|(node, entry)| Some((node.parse().ok()?, entry)))
        else {
            return json!({"error": "stages takes the numbers of a node and an entry, and its checksum"});
        };
        if !self.keys.certificates.is_used() {
            return json!({"error": "without certificates nodes answer each other no questions"});
        }
        let number = self.orders.relays.begin(now, NodeId(node));
        let text = format!("{who}\nstages {entry}");
        self.lane.order(now, NodeId(node), CarrierOrder::PassOn(NodeId(node), number, text));
        json!({"relayed": number})
    }

    /// What this node tells of an entry.
    fn stages(&self, entry: &str) -> Value {
        let numbers = entry.split_once(' ');
        let Some((sequence, chain)) = numbers
            .and_then(|(sequence, chain)| Some((sequence.parse().ok()?, chain.parse().ok()?)))
        else {
            return json!({"error": "stages takes the number of an entry and its checksum"});
        };
        let layout = Layout::parse(&SharedWords::layout()).unwrap_or_default();
        let values = self.shared.words().values();
        stages::told(&layout, &values, Sequence(sequence), Chain(chain)).into()
    }

    /// Takes orders that other nodes pass on, and answers to those of this one.
    pub(crate) fn take_passed(&mut self, now: Nanos) {
        while let Some(passed) = self.lane.passed() {
            match passed {
                Passed::Order { from, number, text } => {
                    let (who, order) = text.split_once('\n').unwrap_or(("somebody", &text));
                    let answer = self.obey_passed(&format!("{who} at node {from}"), order, now);
                    let said = CarrierOrder::Say(from, number, answer.to_string());
                    self.lane.order(now, from, said);
                }
                Passed::Said { from, number, text } => {
                    self.orders.relays.answered(from, number, text);
                }
            }
        }
    }

    fn obey_passed(&mut self, who: &str, order: &str, now: Nanos) -> Value {
        let (word, rest) = order.split_once(' ').unwrap_or((order, ""));
        if word == "stages" {
            return self.stages(rest);
        }
        if !is_for_the_leader(order) {
            return json!({"error": format!("{word:?} is not passed on")});
        }
        if let Some(told) = self.view(word, rest, now) {
            return told;
        }
        let answer = self.obey_person(word, rest, who, now);
        self.events.order(who, order, &answer);
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_had_from_whom_it_was_asked_and_not_waited_for_too_long() {
        let mut relays = Relays::default();
        let now = Nanos(5);
        let number = relays.begin(now, NodeId(1));
        let asked = |relays: &Relays, now| relays.answer(now, &number.to_string());
        assert_eq!(asked(&relays, now), json!({"waits": true}));
        relays.answered(NodeId(2), number, "{}".to_owned());
        assert_eq!(asked(&relays, now), json!({"waits": true}), "that is another node");
        let late = now.plus(PATIENCE_NS);
        assert!(asked(&relays, late)["error"].to_string().contains("node 1 did not answer"));
        relays.answered(NodeId(1), number, "{\"number\":3}".to_owned());
        assert_eq!(asked(&relays, late), json!({"number": 3}));
        for _ in 0..RELAYS_MAX {
            relays.begin(now, NodeId(1));
        }
        assert!(asked(&relays, now)["error"].is_string(), "it is forgotten");
        assert!(relays.answer(now, "x")["error"].is_string());
    }
}
