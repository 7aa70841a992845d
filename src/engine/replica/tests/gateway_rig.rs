//! Runs a cluster with one gateway, which has several sessions.

use super::clients::network;
use super::runs::client_settings;
use super::{TestNetwork, World};
use quorate_base::types::Nanos;
use quorate_client::{CloseCause, Gateway, Outcome, SessionEvent, SessionKey};

pub(super) struct Rig {
    pub(super) world: World,
    pub(super) gateway: Gateway<TestNetwork>,
    pub(super) replies: Vec<(SessionKey, Vec<u8>)>,
    pub(super) failures: Vec<Outcome>,
    pub(super) closed: Vec<(SessionKey, CloseCause)>,
    pub(super) replaced: Vec<SessionKey>,
    pub(super) steps_per_poll: u32,
}

impl Rig {
    pub(super) fn new(world: World) -> Self {
        let gateway = Gateway::new(client_settings(), network(&world)).unwrap();
        Self {
            world,
            gateway,
            replies: Vec::new(),
            failures: Vec::new(),
            closed: Vec::new(),
            replaced: Vec::new(),
            steps_per_poll: 1,
        }
    }

    pub(super) fn poll(&mut self) {
        self.gateway.poll(self.world.now, |key, event| match event {
            SessionEvent::Answer(answer) if answer.outcome == Outcome::Applied => {
                self.replies.push((key, answer.reply.to_vec()));
            }
            SessionEvent::Answer(answer) => self.failures.push(answer.outcome),
            SessionEvent::Closed(cause) => self.closed.push((key, cause)),
            SessionEvent::Replaced => self.replaced.push(key),
            _ => {}
        });
    }

    #[track_caller]
    pub(super) fn step_until(&mut self, done: impl Fn(&Self) -> bool, step: impl Fn(&mut Self)) {
        let end = self.world.now.plus(5 * Nanos::SECOND);
        while !done(self) {
            assert!(self.world.now < end, "{} replies", self.replies.len());
            step(self);
        }
    }
}
