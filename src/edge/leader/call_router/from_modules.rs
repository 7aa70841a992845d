//! Takes the calls of modules on this node and on edges, and finds their targets.

use crate::leader::state::{Caller, LocationHandler};
use crate::supervisor::CallRequest;
use quorate_base::frame::locations::{Body, RecordId};
use quorate_base::types::Nanos;
use quorate_handoff::{Act, End, LinkId, ModuleCall, Request, Serving, Task, TaskReport};

impl LocationHandler {
    /// A module on this node calls another one.
    pub(crate) fn call_from_here(&mut self, now: Nanos, number: u64, call: &CallRequest) {
        match call.read() {
            Ok(call) => self.call(now, Caller::Here(number), call),
            Err(why) => {
                let end = End::Answered(TaskReport::untaken(why));
                self.tasks.called.push((Caller::Here(number), end));
            }
        }
    }

    /// Handles a call from an edge. Returns false if the edge has violated the protocol.
    pub(crate) fn call_from_edge(
        &mut self,
        now: Nanos,
        link: LinkId,
        request: Request<ModuleCall>,
    ) -> bool {
        let Some(location) = self.tasks.links.get(&link).copied() else { return true };
        let Some((_, served)) = self.tasks.served.get_mut(&location) else { return true };
        match served.take(&request) {
            Serving::Do => self.call(now, Caller::Edge(location, request.id), request.body),
            Serving::Say(answer) => self.answer_edge(&location, answer),
            Serving::Wait => {}
            Serving::Void => return false,
        }
        true
    }

    fn call(&mut self, now: Nanos, caller: Caller, call: ModuleCall) {
        let ModuleCall { system, name, index, method, text, within_ms } = call;
        let found = self.known.all().find(|kept| match kept.record.body() {
            Some(Body::Module(module)) => {
                (module.system, module.name, module.index.get()) == (system, name, index)
            }
            _ => false,
        });
        let Some(target) = found.map(|kept| kept.record.head().id) else {
            let why = format!("system {system:?} has no module {name:?} {index}");
            return self.tasks.called.push((caller, End::Answered(TaskReport::untaken(why))));
        };
        let is_own = |of: RecordId| self.location_of(&target) == Some(of);
        // A call within one location is not subject to the check for foreign calls.
        let act = match caller {
            Caller::Edge(location, _) if is_own(location) => Act::Exec,
            _ => Act::Call,
        };
        self.begin_call(now, caller, Task { act, target, method, text }, within_ms);
    }
}
