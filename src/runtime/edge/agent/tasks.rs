//! Tasks that the leader sends to an edge's modules. A task that is resent after a reconnect runs
//! only once.

use std::collections::BTreeMap;

use crate::edge::{
    Act, CallId, Instance, Ownership, Request, Response, Served, Serving, Task, TaskEnd, TaskReport,
};
use crate::runtime::edge::supervisor::{CANCELLED, SupervisorCommand};

/// The tasks of an edge.
#[derive(Debug)]
pub(crate) struct EdgeTasks {
    life: Instance,
    /// The leadership that asks, and what it was answered.
    asker: u64,
    served: Served<TaskReport>,
    /// What is being done: its number at the modules, the asker's, and with what the edge was in charge then.
    open: BTreeMap<u64, (CallId, Ownership)>,
    next: u64,
}

/// What is to be done about one.
pub(crate) enum Dispatch {
    /// Have it done.
    Order(SupervisorCommand),
    /// Answer this.
    Say(Response<TaskReport>),
    /// It is being done.
    Wait,
    /// Whoever asks breaks the rules.
    Void,
}

impl EdgeTasks {
    pub(crate) const fn new(life: Instance) -> Self {
        Self { life, asker: 0, served: Served::new(life), open: BTreeMap::new(), next: 1 }
    }

    /// A task has come. `charge`: with what the edge is in charge, or why no module can take one now.
    pub(crate) fn take(
        &mut self,
        asker: u64,
        request: &Request<Task>,
        charge: Result<Ownership, &str>,
    ) -> Dispatch {
        if asker != self.asker {
            // What the last one asked is still done, and nobody hears of it.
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

    /// A module has answered; None: it has ended before. Returns what is to be said.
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
