//! Calls from an edge's modules and clients to modules that run elsewhere. Each call is sent to the
//! cluster leader and executed at most once.

use std::collections::HashMap;

use quorate_base::types::Nanos;
use quorate_handoff::{
    CallId, Calls, End, Instance, LinkId, ModuleCall, Request, Response, TaskReport,
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CalledBy {
    /// A local module, with the supervisor's number for the call.
    Module(u64),
    /// A client, with its connection and its own ID for the call.
    Client(LinkId, CallId),
}

/// The edge's outgoing calls that are in progress.
#[derive(Debug, Default)]
pub(crate) struct EdgeCalls {
    calls: Calls<ModuleCall>,
    callers: HashMap<CallId, CalledBy>,
}

impl EdgeCalls {
    /// Queues a call. Returns a refusal for the caller if too many calls are in progress.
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

    /// The edge has connected to the leader of this term.
    pub(crate) fn connected(&mut self, leadership: Instance) {
        self.calls.connected(leadership);
    }

    pub(crate) const fn broken(&mut self) {
        self.calls.broken();
    }

    /// The next request to send to the leader.
    pub(crate) fn send(&mut self) -> Option<Request<ModuleCall>> {
        self.calls.send()
    }

    /// Takes a response from the leader. Returns the caller and the outcome of its call.
    pub(crate) fn answered(
        &mut self,
        answer: Response<TaskReport>,
    ) -> Option<(CalledBy, End<TaskReport>)> {
        let (id, end) = self.calls.answered(answer)?;
        Some((self.callers.remove(&id)?, end))
    }

    /// Removes and returns the next call that has timed out.
    pub(crate) fn expired(&mut self, now: Nanos) -> Option<(CalledBy, End<TaskReport>)> {
        let (id, end) = self.calls.expired(now)?;
        Some((self.callers.remove(&id)?, end))
    }
}
