//! Tracks the admin commands that this node has sent to other nodes, and keeps their answers for the command `relayed`.
//!
//! Commands travel over the mutually authenticated catch-up connections. The node that receives a command from a user authorizes
//! it, and the other node checks only the `Condition` that comes with it.

use std::collections::VecDeque;

use zerocopy::FromBytes;

use super::protocol::response::RemoteFrame;
use super::protocol::{Answer, Refusal, Response};
use quorate_base::frame::FrameHeader;
use quorate_base::types::{Nanos, NodeId};
use quorate_control::catch_up::{CatchUpAnswer, CatchUpInput};
use quorate_io::random::random_u64;

/// Maximum number of tracked commands. A new one evicts the oldest.
const RELAYS_MAX: usize = 16;
/// How long an answer is waited for, ns.
const TIMEOUT_NS: u64 = 3 * Nanos::SECOND;

/// The most recent forwarded commands.
#[derive(Debug)]
pub struct Forwarded {
    /// The number of the last command. It starts at random, so that an answer to an earlier process is ignored.
    number: u64,
    asked: VecDeque<Relay>,
}

#[derive(Debug)]
struct Relay {
    number: u64,
    to: NodeId,
    until: Nanos,
    answer: Option<Response>,
}

impl Default for Forwarded {
    fn default() -> Self {
        Self { number: random_u64() >> 16, asked: VecDeque::new() }
    }
}

impl Forwarded {
    /// Starts tracking a command, and returns its number.
    pub fn begin(&mut self, now: Nanos, to: NodeId) -> u64 {
        self.number += 1;
        if self.asked.len() == RELAYS_MAX {
            self.asked.pop_front();
        }
        let until = now.plus(TIMEOUT_NS);
        self.asked.push_back(Relay { number: self.number, to, until, answer: None });
        self.number
    }

    /// Keeps the JSON text with which another node has answered a command.
    pub fn answered(&mut self, from: NodeId, number: u64, text: &str) {
        let answer = || Response::RelayedAnswer(serde_json::from_str(text).unwrap_or_default());
        self.keep(from, number, answer);
    }

    fn keep(&mut self, from: NodeId, number: u64, answer: impl FnOnce() -> Response) {
        let asked = self.asked.iter_mut().find(|one| one.number == number && one.to == from);
        if let Some(asked) = asked {
            asked.answer = Some(answer());
        }
    }

    /// The admin command `relayed NUMBER`: the other node's answer, once it has arrived.
    pub fn answer(&self, now: Nanos, number: u64) -> Answer {
        let asked = self.asked.iter().find(|one| one.number == number);
        let unknown =
            || Refusal::Invalid(format!("no recently forwarded command has number {number}"));
        let asked = asked.ok_or_else(unknown)?;
        match &asked.answer {
            Some(answer) => Ok(answer.clone()),
            None if now < asked.until => Ok(Response::Waiting),
            None => Err(Refusal::NoAnswer(asked.to)),
        }
    }

    /// Picks the answers to `frame` out of the catch-up traffic.
    pub fn on_catch_up(&mut self, input: &CatchUpInput) {
        let CatchUpInput::Answered { from, answer } = input else { return };
        let (number, frame) = match answer {
            CatchUpAnswer::Bytes { number, end, bytes, .. } => {
                let frame = FrameHeader::read_from_bytes(bytes).ok().map(Into::into);
                (number, RemoteFrame::Retained { frame, end: end.0 })
            }
            CatchUpAnswer::Gone { number, first } => {
                (number, RemoteFrame::Purged { begins: first.0 })
            }
            CatchUpAnswer::Match(_) | CatchUpAnswer::Part { .. } => return,
        };
        self.keep(*from, *number, || Response::Frame(frame));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::protocol::codec::encode;
    use quorate_base::frame::Kind;
    use quorate_base::types::{Sequence, Term, Timestamp};

    #[test]
    fn answers_to_frame_have_the_released_form() {
        let header = FrameHeader::new(40, Kind::Command, Term(2), Sequence(3), Timestamp(4));
        let found = r#"{"frame":{"length":40,"kind":"command","term":2,"sequence":3,"time_ns":4,"chain":0},"end":9}"#;
        for (frame, text) in [
            (RemoteFrame::Retained { frame: Some(header.into()), end: 9 }, found),
            (RemoteFrame::Retained { frame: None, end: 9 }, r#"{"frame":null,"end":9}"#),
            (RemoteFrame::Purged { begins: 64 }, r#"{"begins":64}"#),
        ] {
            assert_eq!(serde_json::from_str::<RemoteFrame>(text).unwrap(), frame);
            assert_eq!(encode(&Ok(Response::Frame(frame))).to_string(), text);
        }
    }

    #[test]
    fn answer_is_accepted_only_from_the_asked_node_and_times_out() {
        let mut relays = Forwarded::default();
        let now = Nanos(5);
        let number = relays.begin(now, NodeId(1));
        let asked = |relays: &Forwarded, now| encode(&relays.answer(now, number));
        assert_eq!(asked(&relays, now), json!({"waits": true}));
        relays.answered(NodeId(2), number, "{}");
        assert_eq!(asked(&relays, now), json!({"waits": true}), "that is another node");
        let late = now.plus(TIMEOUT_NS);
        assert!(asked(&relays, late)["error"].to_string().contains("node 1 did not answer"));
        relays.answered(NodeId(1), number, "{\"number\":3}");
        assert_eq!(asked(&relays, late), json!({"number": 3}));
        for _ in 0..RELAYS_MAX {
            relays.begin(now, NodeId(1));
        }
        assert!(asked(&relays, now)["error"].is_string(), "it is forgotten");
    }
}
