//! Returns the outcome of each call to its caller.

use crate::leader::state::{Caller, LocationHandler};
use crate::net::listener::ListenerCommand;
use crate::supervisor::{called, response};
use quorate_base::frame::locations::RecordId;
use quorate_handoff::{Response, TaskReport};

impl LocationHandler {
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
    pub(super) fn answer_edge(&self, location: &RecordId, answer: Response<TaskReport>) {
        let link = self.tasks.links.iter().find(|(_, of)| *of == location).map(|(link, _)| *link);
        if let (Some(link), Some(listener)) = (link, &self.listener) {
            listener.order(ListenerCommand::Answer(link, answer));
        }
    }
}
