//! Tasks that the leader sends to an edge's modules. A task that is resent after a reconnect runs
//! only once.

use std::collections::BTreeMap;

use crate::{
    Act, CallId, Instance, Ownership, Request, Response, Served, Serving, Task, TaskEnd, TaskReport,
};

/// The error for a task that was cancelled before a module received it.
pub const CANCELLED: &str = "cancelled before a module received it";

/// The leader's tasks at this edge, and their results.
#[derive(Debug)]
pub struct EdgeTasks {
    life: Instance,
    /// Identifies the leader term that sent the tasks.
    asker: u64,
    /// Whether `asker` has sent a task on the current connection.
    is_asker_connected: bool,
    served: Served<TaskReport>,
    /// The running tasks by the supervisor's number, each with the leader's ID for it and the
    /// edge's authority when it started.
    open: BTreeMap<u64, (CallId, Ownership)>,
    next: u64,
}

/// What to do with a received task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Dispatch {
    /// Give the supervisor the task, or its cancellation, under this number.
    Order(u64),
    /// Send this response to the leader.
    Say(Response<TaskReport>),
    /// Do nothing, because the task is still running.
    Wait,
    /// Close the connection, because the request violates the protocol.
    Void,
}

impl EdgeTasks {
    /// The tasks of the edge process `life`, which has got none yet.
    #[must_use]
    pub const fn new(life: Instance) -> Self {
        let served = Served::new(life);
        Self { life, asker: 0, is_asker_connected: false, served, open: BTreeMap::new(), next: 1 }
    }

    /// The edge has a new connection, perhaps to another leader.
    pub const fn connected(&mut self) {
        self.is_asker_connected = false;
    }

    /// Handles a task. `charge` is the edge's authority, or the reason why no module can run a
    /// task.
    pub fn take(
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
        self.is_asker_connected = true;
        let cancels = request.body.act == Act::Cancel;
        match self.served.take(request) {
            Serving::Do => {}
            Serving::Wait if cancels => {
                let open = self.open.iter().find(|(_, (id, _))| *id == request.id);
                return open.map_or(Dispatch::Wait, |(&number, _)| Dispatch::Order(number));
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
        Dispatch::Order(number)
    }

    /// Records a task's result, and returns the response for the leader. `end` is `None` if the
    /// module exited without answering.
    pub fn done(&mut self, number: u64, end: Option<TaskEnd>) -> Option<Response<TaskReport>> {
        let (id, charge) = self.open.remove(&number)?;
        let response = match end {
            Some(end) => self.served.done(id, TaskReport { end, charge: Some(charge) }),
            None => Some(self.served.lost(id)),
        };
        // Every leadership counts its tasks from 1, so a successor would take this for the result of its own task.
        // The leader that has asked sends the task again, and then gets the stored result.
        response.filter(|_| self.is_asker_connected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Claim, Epoch, Token};
    use quorate_base::frame::locations::RecordId;

    const LIFE: Instance = 7;
    const CHARGE: Ownership = Ownership {
        token: Token { epoch: Epoch(1), claim: Claim::Granted, incarnation: LIFE },
        age_ms: 0,
    };

    fn first_task() -> Request<Task> {
        let target = RecordId::new("lamp").unwrap();
        let body =
            Task { act: Act::Reload, target, method: RecordId::default(), text: String::new() };
        Request { id: 1, ended_below: 1, sent_to: LIFE, body }
    }

    #[test]
    fn result_goes_only_to_the_leader_that_has_asked() {
        let end = TaskEnd::Done("reloaded".into());
        let result = Some(TaskReport { end: end.clone(), charge: Some(CHARGE) });
        let stored = Dispatch::Say(Response { id: 1, result });
        for (next_leader, expected) in [(3, stored), (4, Dispatch::Order(2))] {
            let mut tasks = EdgeTasks::new(LIFE);
            tasks.connected();
            assert_eq!(tasks.take(3, &first_task(), Ok(CHARGE)), Dispatch::Order(1));
            tasks.connected();
            assert_eq!(tasks.done(1, Some(end.clone())), None);
            assert_eq!(tasks.take(next_leader, &first_task(), Ok(CHARGE)), expected);
        }
    }
}
