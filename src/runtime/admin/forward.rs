//! Tracks the admin commands that this node has sent to other nodes, and keeps their answers for the command `relayed`.
//!
//! Commands travel over the mutually authenticated catch-up connections. The node that receives a command from a user authorizes
//! it, and the other node checks only the `Condition` that comes with it.

use std::collections::VecDeque;

use serde_json::{Value, json};
use zerocopy::FromBytes;

use super::protocol::{Answer, Refusal, Response};
use quorate_base::frame::{FrameHeader, Kind};
use quorate_base::types::{Nanos, NodeId};
use quorate_control::catch_up::{CatchUpAnswer, CatchUpInput};
use quorate_io::random::random_u64;

/// Maximum number of tracked commands. A new one evicts the oldest.
const RELAYS_MAX: usize = 16;
/// How long an answer is waited for, ns.
const TIMEOUT_NS: u64 = 3 * Nanos::SECOND;

/// The most recent forwarded commands.
#[derive(Debug)]
pub(crate) struct Forwarded {
    /// The number of the last command. It starts at random, so that an answer to an earlier process is ignored.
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

impl Default for Forwarded {
    fn default() -> Self {
        Self { number: random_u64() >> 16, asked: VecDeque::new() }
    }
}

impl Forwarded {
    /// Starts tracking a command, and returns its number.
    pub(crate) fn begin(&mut self, now: Nanos, to: NodeId) -> u64 {
        self.number += 1;
        if self.asked.len() == RELAYS_MAX {
            self.asked.pop_front();
        }
        let until = now.plus(TIMEOUT_NS);
        self.asked.push_back(Relay { number: self.number, to, until, answer: None });
        self.number
    }

    pub(crate) fn answered(&mut self, from: NodeId, number: u64, answer: String) {
        let asked = self.asked.iter_mut().find(|one| one.number == number && one.to == from);
        if let Some(asked) = asked {
            asked.answer = Some(answer);
        }
    }

    /// The admin command `relayed NUMBER`: the other node's answer, once it has arrived.
    pub(crate) fn answer(&self, now: Nanos, number: u64) -> Answer {
        let asked = self.asked.iter().find(|one| one.number == number);
        let unknown =
            || Refusal::Invalid(format!("no recently forwarded command has number {number}"));
        let asked = asked.ok_or_else(unknown)?;
        match &asked.answer {
            Some(answer) => {
                Ok(Response::RelayedAnswer(serde_json::from_str(answer).unwrap_or_default()))
            }
            None if now < asked.until => Ok(Response::Waiting),
            None => Err(Refusal::NoAnswer(asked.to)),
        }
    }

    /// Picks the answers to `frame` out of the catch-up traffic.
    pub(crate) fn on_catch_up(&mut self, input: &CatchUpInput) {
        let CatchUpInput::Answered { from, answer } = input else { return };
        match answer {
            CatchUpAnswer::Bytes { number, end, bytes, .. } => {
                let frame =
                    FrameHeader::read_from_bytes(bytes).ok().map(|header| frame_json(&header));
                let answer = json!({"frame": frame, "end": end.0});
                self.answered(*from, *number, answer.to_string());
            }
            CatchUpAnswer::Gone { number, first } => {
                self.answered(*from, *number, json!({"begins": first.0}).to_string());
            }
            CatchUpAnswer::Match(_) | CatchUpAnswer::Part { .. } => {}
        }
    }
}

fn frame_json(header: &FrameHeader) -> Value {
    json!({
        "length": header.length(), "kind": header.kind().map(Kind::name), "term": header.term().0,
        "sequence": header.sequence().0, "time_ns": header.timestamp().0, "chain": header.chain().0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::protocol::codec::encode;

    #[test]
    fn answer_is_accepted_only_from_the_asked_node_and_times_out() {
        let mut relays = Forwarded::default();
        let now = Nanos(5);
        let number = relays.begin(now, NodeId(1));
        let asked = |relays: &Forwarded, now| encode(&relays.answer(now, number));
        assert_eq!(asked(&relays, now), json!({"waits": true}));
        relays.answered(NodeId(2), number, "{}".to_owned());
        assert_eq!(asked(&relays, now), json!({"waits": true}), "that is another node");
        let late = now.plus(TIMEOUT_NS);
        assert!(asked(&relays, late)["error"].to_string().contains("node 1 did not answer"));
        relays.answered(NodeId(1), number, "{\"number\":3}".to_owned());
        assert_eq!(asked(&relays, late), json!({"number": 3}));
        for _ in 0..RELAYS_MAX {
            relays.begin(now, NodeId(1));
        }
        assert!(asked(&relays, now)["error"].is_string(), "it is forgotten");
    }
}
