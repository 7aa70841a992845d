//! Tasks that the leader sends to an edge's modules. A task that is resent after a reconnect runs
//! only once.

use std::collections::BTreeMap;

use crate::supervisor::{CANCELLED, SupervisorCommand};
use quorate_handoff::{
    Act, CallId, Instance, Ownership, Request, Response, Served, Serving, Task, TaskEnd, TaskReport,
};

/// The leader's tasks at this edge, and their results.
#[derive(Debug)]
pub(crate) struct EdgeTasks {
    life: Instance,
    /// Identifies the leader term that sent the tasks.
    asker: u64,
    served: Served<TaskReport>,
    /// The running tasks by the supervisor's number, each with the leader's ID for it and the
    /// edge's authority when it started.
    open: BTreeMap<u64, (CallId, Ownership)>,
    next: u64,
}

/// What to do with a received task.
pub(crate) enum Dispatch {
    /// Send this command to the supervisor.
    Order(SupervisorCommand),
    /// Send this response to the leader.
    Say(Response<TaskReport>),
    /// Do nothing, because the task is still running.
    Wait,
    /// Close the connection, because the request violates the protocol.
    Void,
}

impl EdgeTasks {
    pub(crate) const fn new(life: Instance) -> Self {
        Self { life, asker: 0, served: Served::new(life), open: BTreeMap::new(), next: 1 }
    }

    /// Handles a task. `charge` is the edge's authority, or the reason why no module can run a
    /// task.
    pub(crate) fn take(
        &mut self,
        asker: u64,
        request: &Request<Task>,
        charge: Result<Ownership, &str>,
    ) -> Dispatch {
        if asker != self.asker {
            // The previous leader's tasks keep running, but their results are dropped.
            (self.asker, self.served) = (asker, Served::new(self.life));
            self.open.clear();
        }
        let cancels = request.body.act == Act::Cancel;
        match self.served.take(request) {
            Serving::Do => {}
            Serving::Wait if cancels => {
                let open = self.open.iter().find(|(_, (id, _))| *id == request.id);
                return open.map_or(Dispatch::Wait, |(&number, _)| {
                    Dispatch::Order(SupervisorCommand::task(0, number, &request.body))
                });
            }
            Serving::Wait => return Dispatch::Wait,
            Serving::Say(answer) => return Dispatch::Say(answer),
            Serving::Void => return Dispatch::Void,
        }
        let charge = match if cancels { Err(CANCELLED) } else { charge } {
            Ok(charge) => charge,
            Err(why) => {
                let answer = self.served.done(request.id, TaskReport::untaken(why));
                return answer.map_or(Dispatch::Wait, Dispatch::Say);
            }
        };
        let number = self.next;
        self.next += 1;
        self.open.insert(number, (request.id, charge));
        Dispatch::Order(SupervisorCommand::task(0, number, &request.body))
    }

    /// Records a task's result, and returns the response for the leader. `end` is `None` if the
    /// module exited without answering.
    pub(crate) fn done(
        &mut self,
        number: u64,
        end: Option<TaskEnd>,
    ) -> Option<Response<TaskReport>> {
        let (id, charge) = self.open.remove(&number)?;
        match end {
            Some(end) => self.served.done(id, TaskReport { end, charge: Some(charge) }),
            None => Some(self.served.lost(id)),
        }
    }
}
