//! Takes the requests of a location's clients.

use crate::leader::state::{Caller, LocationHandler};
use crate::net::listener::{ClientRequest, ListenerCommand, reject_revoked};
use quorate_base::types::Nanos;
use quorate_handoff::{Act, Ask, End, LinkId, Pointed, Pointer, Routing, Task, TaskReport};

impl LocationHandler {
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
}
