//! Routes calls from modules and location clients to the side on which the target module runs.

use super::state::{Caller, LocationHandler};
use crate::net::listener::reject_revoked;
use crate::net::listener::{ClientRequest, ListenerCommand};
use crate::net::secret::random_id;
use crate::supervisor::CallRequest;
use crate::supervisor::called;
use crate::supervisor::response;
use quorate_base::frame::locations::{Body, RecordId};
use quorate_base::types::Nanos;
use quorate_handoff::{
    Act, Ask, End, LinkId, ModuleCall, Pointed, Pointer, Request, Response, Routing, Serving, Task,
    TaskReport,
};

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

    fn begin_call(&mut self, now: Nanos, caller: Caller, task: Task, within_ms: u32) {
        let number = random_id();
        match self.start_task(now, number, task, within_ms.into()) {
            Ok(()) => drop(self.tasks.callers.insert(number, caller)),
            Err(why) => self
                .tasks
                .called
                .push((caller, End::Answered(TaskReport::untaken(why.to_string())))),
        }
    }

    /// Runs a client's request on a module of its location, or redirects the client to the edge.
    pub(crate) fn ask_from_client(&mut self, now: Nanos, link: LinkId, asked: ClientRequest) {
        let ClientRequest { location, name, ask } = asked;
        if self.is_revoked(&location, &name) {
            return reject_revoked(link, ask.id).into_iter().for_each(|order| self.order(order));
        }
        let Some(live) = self.masters.sight(now, &location) else {
            return self.order(ListenerCommand::Turn(link));
        };
        let Ask { id, target, method, text, within_ms, pass_on } = ask;
        let why = match Routing::of(live.token.is_some(), live.linked, pass_on) {
            Routing::Here | Routing::PassOn => {
                let caller = Caller::Client(link, id);
                if self.location_of(&target) != Some(location) {
                    let why = format!("location {location:?} has no module {target:?}");
                    return self
                        .tasks
                        .called
                        .push((caller, End::Answered(TaskReport::untaken(why))));
                }
                let task = Task { act: Act::Exec, target, method, text };
                return self.begin_call(now, caller, task, within_ms);
            }
            Routing::Point => Pointed::There,
            Routing::Offline => Pointed::Offline(live.silent_ns / Nanos::MILLISECOND),
        };
        let place = self.place_for_clients(&location);
        self.order(ListenerCommand::Point(link, Pointer { id, why, place }));
    }

    /// Sends the outcomes of finished calls to their callers.
    pub(crate) fn answer_callers(&mut self) {
        for (caller, end) in std::mem::take(&mut self.tasks.called) {
            match caller {
                Caller::Here(number) => {
                    if let Some(supervisor) = &self.supervisor {
                        supervisor.order(called(number, end));
                    }
                }
                Caller::Edge(location, id) => {
                    let Some((_, served)) = self.tasks.served.get_mut(&location) else { continue };
                    let answer = match response(id, end) {
                        Response { result: Some(reported), .. } => served.done(id, reported),
                        Response { result: None, .. } => Some(served.lost(id)),
                    };
                    if let Some(answer) = answer {
                        self.answer_edge(&location, answer);
                    }
                }
                Caller::Client(link, id) => {
                    self.order(ListenerCommand::Answer(link, response(id, end)));
                }
            }
        }
    }

    /// If the response is lost, the edge repeats its request.
    fn answer_edge(&self, location: &RecordId, answer: Response<TaskReport>) {
        let link = self.tasks.links.iter().find(|(_, of)| *of == location).map(|(link, _)| *link);
        if let (Some(link), Some(listener)) = (link, &self.listener) {
            listener.order(ListenerCommand::Answer(link, answer));
        }
    }
}
