//! Calls from an edge's modules and clients to modules that run elsewhere. Each call is sent to the
//! cluster leader and executed at most once.

use std::collections::HashMap;

use crate::edge::{
    CallId, Calls, End, Instance, LinkId, ModuleCall, Request, Response, TaskReport,
};
use crate::types::Nanos;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CalledBy {
    /// A module; those who run it know the call by this number.
    Module(u64),
    /// A client on that connection, which calls it so.
    Client(LinkId, CallId),
}

/// The calls of an edge.
#[derive(Debug, Default)]
pub(crate) struct EdgeCalls {
    calls: Calls<ModuleCall>,
    callers: HashMap<CallId, CalledBy>,
}

impl EdgeCalls {
    /// Somebody wants this. Returns what he is told if that cannot be.
    pub(crate) fn ask(
        &mut self,
        now: Nanos,
        by: CalledBy,
        call: ModuleCall,
    ) -> Option<End<TaskReport>> {
        let until = now.plus(u64::from(call.within_ms) * Nanos::MILLISECOND);
        let Some(id) = self.calls.ask(call, until) else {
            return Some(End::Answered(TaskReport::untaken(
                "too many calls in progress; retry later",
            )));
        };
        self.callers.insert(id, by);
        None
    }

    /// The link is up, to a node in that leadership.
    pub(crate) fn connected(&mut self, leadership: Instance) {
        self.calls.connected(leadership);
    }

    pub(crate) const fn broken(&mut self) {
        self.calls.broken();
    }

    /// What is to be sent next.
    pub(crate) fn send(&mut self) -> Option<Request<ModuleCall>> {
        self.calls.send()
    }

    /// The group has answered.
    pub(crate) fn answered(
        &mut self,
        answer: Response<TaskReport>,
    ) -> Option<(CalledBy, End<TaskReport>)> {
        let (id, end) = self.calls.answered(answer)?;
        Some((self.callers.remove(&id)?, end))
    }

    /// The next one whose time is over.
    pub(crate) fn expired(&mut self, now: Nanos) -> Option<(CalledBy, End<TaskReport>)> {
        let (id, end) = self.calls.expired(now)?;
        Some((self.callers.remove(&id)?, end))
    }
}
