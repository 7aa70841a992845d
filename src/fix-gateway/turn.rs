//! What a connection may use during its turn, and when it needs the next one.

use std::sync::Arc;
use std::time::Duration;

use mio::Registry;

use super::roster::Roster;
use super::uplink::Uplink;
use quorate_base::types::Nanos;
use quorate_sdk::subscription::hub::Hub;

pub(super) struct Turn<'a> {
    pub(super) uplink: &'a mut Uplink,
    pub(super) hub: &'a mut Hub,
    pub(super) registry: &'a Registry,
    /// The current settings.
    pub(super) roster: &'a Arc<Roster>,
    pub(super) now: Nanos,
    pub(super) is_stopping: bool,
}

impl Turn<'_> {
    pub(super) fn elapsed(&self, since: Nanos) -> Duration {
        Duration::from_nanos(self.now.since(since))
    }
}

/// When a connection needs its next turn. The most urgent is the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Next {
    /// It has used up its share, and goes on after the other connections.
    Now,
    /// It waits for something that raises no event, such as its throttle.
    Soon,
    /// As `Later`, but its window is full, so the leader's answers are urgent.
    AtAnswer,
    /// At an event of its socket, its session or its stream, or else at the next tick.
    Later,
}
