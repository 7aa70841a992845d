//! The node's side of `quorate doctor`: answers diagnostic requests on the control thread.

use core::net::SocketAddr;

use zerocopy::IntoBytes;

use super::wire::{Answer, NodeInfo, Request};
use super::{multicast_group, wall_clock_ns};
use quorate_base::types::{GroupId, Nanos, NodeId};
use quorate_sdk::config::Settings;
use quorate_transport::auth::keys::Keyring;

/// Limits per second. Replies to forged, unreachable addresses wait for ARP in the send buffer of
/// the control socket, and must not crowd out election messages.
const ANSWERS_PER_SECOND: u32 = 64;
const REFUSALS_PER_SECOND: u32 = 16;

/// What an answer says about the node's view of the group.
pub struct NodeState {
    pub node: NodeId,
    pub leader: Option<NodeId>,
    /// The members that respond.
    pub hears: Vec<NodeId>,
    /// The nodes that it hears in another generation.
    pub apart: Vec<NodeId>,
    pub tls: bool,
}

/// Decides which diagnostic requests get a reply.
#[derive(Debug, Default)]
pub struct Responder {
    multicast: Option<SocketAddr>,
    /// The end of the current second, and the replies sent in it. Refusals are counted apart, so
    /// a sender without the key cannot use up the answers.
    window_end: Nanos,
    answers: u32,
    refusals: u32,
}

impl Responder {
    pub fn new(settings: &Settings) -> Self {
        Self { multicast: multicast_group(settings), ..Self::default() }
    }

    /// Whether the request is authentic, and the reply unless the rate limit drops it.
    fn reply(
        &mut self,
        now: Nanos,
        request: &Request,
        (group, keys): (GroupId, Option<&Keyring>),
        info: impl FnOnce() -> NodeInfo,
    ) -> (bool, Option<Answer>) {
        if now >= self.window_end {
            (self.window_end, self.answers, self.refusals) = (now.plus(Nanos::SECOND), 0, 0);
        }
        let within = |sent: &mut u32, limit| {
            *sent = sent.saturating_add(1);
            *sent <= limit
        };
        match request.authenticate(group, keys) {
            Ok(()) => {
                let allowed = within(&mut self.answers, ANSWERS_PER_SECOND);
                (true, allowed.then(|| request.answer(&info(), keys)))
            }
            Err(why) => {
                let allowed = within(&mut self.refusals, REFUSALS_PER_SECOND);
                (false, allowed.then(|| request.refuse(why)))
            }
        }
    }

    /// Calls `send` with the reply if `bytes` is a diagnostic request, and returns whether the
    /// request is authentic. `None` for any other datagram.
    pub fn answer(
        &mut self,
        now: Nanos,
        bytes: &[u8],
        credentials: (GroupId, Option<&Keyring>),
        state: impl FnOnce() -> NodeState,
        send: impl FnOnce(&[u8]),
    ) -> Option<bool> {
        let (request, multicast) = (Request::parse(bytes)?, self.multicast);
        let info = || {
            let NodeState { node, leader, hears, apart, tls } = state();
            NodeInfo { node, leader, hears, apart, time_ns: wall_clock_ns(), multicast, tls }
        };
        let (authentic, reply) = self.reply(now, request, credentials, info);
        if let Some(reply) = reply {
            send(reply.as_bytes());
        }
        Some(authentic)
    }
}

#[cfg(test)]
mod tests {
    use super::super::wire::tests::{GROUP, info, keyring};
    use super::*;

    #[test]
    fn replies_are_rate_limited_and_refusals_do_not_use_up_answers() {
        let (keys, mut responder) = (keyring(&[1], 9), Responder::default());
        let mut replies = |now, asker| {
            let request = Request::new(GROUP, asker, 1);
            let reply = |_| responder.reply(Nanos(now), &request, (GROUP, Some(&keys)), info).1;
            (0..1000).filter_map(reply).count() as u32
        };
        assert_eq!(replies(5, None), REFUSALS_PER_SECOND);
        assert_eq!(replies(6, Some(&keys)), ANSWERS_PER_SECOND);
        assert_eq!(replies(Nanos::SECOND, Some(&keys)), 0);
        assert_eq!(replies(Nanos::SECOND + 5, Some(&keys)), ANSWERS_PER_SECOND);
    }
}
