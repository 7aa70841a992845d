//! The leader's table of module tasks. Each task ends exactly once: with a result, as not executed,
//! or as unknown.

use std::collections::BTreeMap;

use serde_json::Value;

use super::state::{Caller, LocationHandler, Tasks, TrackedTask};
use crate::api::requests::ClientEnd;
use crate::net::listener::ListenerCommand;
use crate::supervisor::TASKS_MAX;
use crate::supervisor::response;
use crate::supervisor::{DesiredState, SupervisorCommand};
use quorate_admin::protocol::response::TaskResult;
use quorate_admin::protocol::{self, Answer, Refusal};
use quorate_base::frame::locations::{RecordId, RecordKind, is_id};
use quorate_base::types::Nanos;
use quorate_handoff::{
    Act, CANCELLED, End, Instance, LinkId, Ownership, Response, Served, Task, TaskEnd, TaskReport,
    is_task_text,
};

/// How long the result of a task is kept, ns. A read-only task is polled often, so its result is kept less long.
const KEPT_NS: u64 = 60 * Nanos::SECOND;
const READ_ONLY_KEPT_NS: u64 = 5 * Nanos::SECOND;
/// The interval between checks for expired tasks, ns.
const EXPIRY_CHECK_NS: u64 = 10 * Nanos::MILLISECOND;
/// The valid timeouts of a task, ms.
const WITHIN_MS: core::ops::RangeInclusive<u64> = 1..=3_600_000;

/// The admin command for an action. `look` changes nothing and `part` nothing yet, so neither is audited.
const fn command_for(act: Act) -> &'static str {
    match act {
        Act::Part => "part",
        act if act.only_tells() => "look",
        _ => "task",
    }
}

/// The module or location that a command names, and whether it is a location.
fn target_of(order: &Value) -> Option<(RecordId, bool)> {
    let id = |key: &str| RecordId::new(order[key].as_str()?).filter(is_id);
    id("module").map(|id| (id, false)).or_else(|| Some((id("location")?, true)))
}

impl Tasks {
    fn end(&mut self, now: Nanos, number: u64, end: End<TaskReport>) {
        if let Some(asked) = self.asked.get_mut(&number).filter(|asked| asked.end.is_none()) {
            let caller = self.callers.remove(&number);
            // A caller who is sent the result never polls for it.
            let kept_ns = if caller.is_some() { 0 } else { asked.kept_ns };
            self.called.extend(caller.map(|caller| (caller, end.clone())));
            (asked.end, asked.until) =
                (Some(ClientEnd::from(response(0, end).result).json()), now.plus(kept_ns));
        }
    }

    /// An edge has connected. `life` identifies its process, and `leadership` the term of this leader.
    pub(crate) fn connected(
        &mut self,
        link: LinkId,
        location: RecordId,
        life: Instance,
        leadership: Instance,
    ) {
        self.links.insert(link, location);
        if self.served.get(&location).is_none_or(|(of, _)| *of != life) {
            self.served.insert(location, (life, Served::new(leadership)));
            // Every process counts its calls from 1, so this one would take an earlier one's answers for its own.
            let is_other =
                |caller: &Caller| !matches!(caller, Caller::Edge(of, _) if *of == location);
            self.callers.retain(|_, caller| is_other(caller));
            self.called.retain(|(caller, _)| is_other(caller));
        }
        self.calls.entry(location).or_default().0.connected(life);
    }

    /// A connection has closed. The tasks that were sent over it may have run.
    pub(crate) fn broken(&mut self, link: LinkId) {
        let location = self.links.remove(&link);
        let is_linked = |location| self.links.values().any(|other| *other == location);
        if let Some(location) = location.filter(|location| !is_linked(*location))
            && let Some((calls, _)) = self.calls.get_mut(&location)
        {
            calls.broken();
        }
    }

    /// An edge has answered.
    pub fn answered(&mut self, now: Nanos, link: LinkId, answer: Response<TaskReport>) {
        let Some((calls, numbers)) =
            self.links.get(&link).and_then(|location| self.calls.get_mut(location))
        else {
            return;
        };
        if let Some((id, end)) = calls.answered(answer)
            && let Some(number) = numbers.remove(&id)
        {
            self.end(now, number, end);
        }
    }

    /// A module on this node has answered. `end` is `None` if it exited first.
    pub(crate) fn done_here(&mut self, now: Nanos, number: u64, end: Option<TaskEnd>) {
        let charge = self.asked.get(&number).and_then(|asked| asked.here);
        let end = end.map_or(End::Unknown, |end| End::Answered(TaskReport { end, charge }));
        self.end(now, number, end);
    }

    /// Ends the tasks whose deadline is not after `until`.
    fn expire(&mut self, now: Nanos, until: Nanos) {
        let mut ends = Vec::new();
        for (calls, numbers) in self.calls.values_mut() {
            while let Some((id, end)) = calls.expired(until) {
                ends.extend(numbers.remove(&id).map(|number| (number, end)));
            }
        }
        let late = |asked: &TrackedTask| {
            asked.here.is_some() && asked.end.is_none() && until >= asked.until
        };
        let late = self.asked.iter().filter(|(_, asked)| late(asked));
        ends.extend(late.map(|(number, _)| (*number, End::Unknown)));
        for (number, end) in ends {
            self.end(now, number, end);
        }
    }

    /// Whether no task is open, and no result is kept or due.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.asked.is_empty() && self.called.is_empty()
    }

    /// Drops the results that have been kept long enough.
    fn forget(&mut self, now: Nanos) {
        self.asked.retain(|_, asked| asked.end.is_none() || now < asked.until);
    }

    /// Ends all tasks, because this node is no longer the leader and will not get their results.
    fn resign(&mut self, now: Nanos) {
        self.expire(now, Nanos(u64::MAX));
        (self.calls, self.links) = (BTreeMap::new(), BTreeMap::new());
        self.served = BTreeMap::new();
    }

    /// The admin command `tasks`. `end` is null while the task is open.
    pub fn result(&self, number: u64) -> Answer {
        let unknown = || Refusal::declined(TaskError::UnknownTask);
        let asked = self.asked.get(&number).ok_or_else(unknown)?;
        Ok(protocol::Response::TaskResult(TaskResult { end: asked.end.clone() }))
    }
}

/// Why the leader does not start or cancel a task.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskError {
    #[error("`{command}` does not support the action {action:?}")]
    Action { command: String, action: String },
    #[error("a task needs a valid `module`, or a `location` for repository actions")]
    Target,
    #[error("a method name takes 1 to 32 lowercase letters, digits, `-`, `_` or `.`")]
    Method,
    #[error("the argument must be one line of at most 2,048 bytes")]
    Argument,
    #[error("the command needs a non-zero `order` ID")]
    Id,
    #[error("`within_ms` must be between 1 and 3600000")]
    Timeout,
    #[error("unknown task ID on this node")]
    UnknownTask,
    #[error("{}", Refusal::NotLeader)]
    NotLeader,
    #[error("found no {kind} {target:?}")]
    NotFound { kind: &'static str, target: RecordId },
    #[error("too many open or recently finished tasks; retry later")]
    TooManyTasks,
    #[error("too many open tasks at this location; retry later")]
    LocationBusy,
    #[error("the cluster has just started and is waiting for the edge; retry shortly")]
    WaitingForEdge,
    #[error("module {target:?} is not running: {cause}")]
    NotRunning { target: RecordId, cause: &'static str },
}

/// The task that a command describes.
fn parse_task(word: &str, order: &Value) -> Result<Task, TaskError> {
    let text = |key: &str| order[key].as_str().unwrap_or_default();
    let name = if order["act"].is_null() { Act::Exec.name() } else { text("act") };
    let act = Act::ALL.into_iter().find(|act| act.name() == name && command_for(*act) == word);
    let act =
        act.ok_or_else(|| TaskError::Action { command: word.to_owned(), action: name.to_owned() })?;
    let (target, _) = target_of(order)
        .filter(|(_, is_location)| *is_location == act.is_of_location() || act == Act::Cancel)
        .ok_or(TaskError::Target)?;
    let method = match act {
        act if act.has_method() => RecordId::new(text("method")).filter(is_id),
        _ => Some(RecordId::default()),
    };
    let method = method.ok_or(TaskError::Method)?;
    let text = text("text").to_owned();
    if !is_task_text(&text) {
        return Err(TaskError::Argument);
    }
    Ok(Task { act, target, method, text })
}

impl LocationHandler {
    /// The admin command that `word` names: `task`, `part` or `look`. A repeated task runs only once.
    pub fn task(&mut self, now: Nanos, word: &str, order: &Value) -> Answer {
        self.begin_task(now, word, order).map_err(Refusal::declined)?;
        Ok(protocol::Response::Started)
    }

    /// The location of a module.
    pub(crate) fn location_of(&self, module: &RecordId) -> Option<RecordId> {
        let (_, system) = self.known.find(RecordKind::Module, module)?.record.owner()?;
        Some(self.known.find(RecordKind::System, &system)?.record.owner()?.1)
    }

    /// The location that is the target, or that has the target module.
    fn location_of_target(&self, id: RecordId, is_location: bool) -> Option<RecordId> {
        if !is_location {
            return self.location_of(&id);
        }
        self.known.find(RecordKind::Location, &id).map(|_| id)
    }

    /// The location of a command's target.
    pub(crate) fn location_of_order(&self, order: &Value) -> Option<RecordId> {
        let (id, is_location) = target_of(order)?;
        self.location_of_target(id, is_location)
    }

    fn begin_task(&mut self, now: Nanos, word: &str, order: &Value) -> Result<(), TaskError> {
        let number = order["order"].as_u64().filter(|number| *number != 0);
        let number = number.ok_or(TaskError::Id)?;
        let task = parse_task(word, order)?;
        if task.act == Act::Cancel {
            return self.cancel_task(now, number, &task);
        }
        if self.tasks.asked.contains_key(&number) {
            return Ok(());
        }
        let within = order["within_ms"].as_u64().filter(|within| WITHIN_MS.contains(within));
        let within = within.ok_or(TaskError::Timeout)?;
        self.start_task(now, number, task, within)
    }

    /// Cancels a task. If it has already run, it still ends with its real result.
    fn cancel_task(
        &mut self,
        now: Nanos,
        number: u64,
        cancellation: &Task,
    ) -> Result<(), TaskError> {
        // The caller was authorized for the target that the command names.
        let asked =
            self.tasks.asked.get(&number).filter(|asked| asked.target == cancellation.target);
        let asked = asked.ok_or(TaskError::UnknownTask)?;
        if let (Some(_), Some(supervisor)) = (asked.here, &self.supervisor) {
            supervisor.order(SupervisorCommand::Cancel { number });
        }
        let unsent = self.tasks.calls.values_mut().find_map(|(calls, numbers)| {
            let (&id, _) = numbers.iter().find(|(_, of)| **of == number)?;
            calls.cancel::<TaskReport>(id, cancellation.clone())?;
            numbers.remove(&id)
        });
        if unsent.is_some() {
            self.tasks.end(now, number, End::Answered(TaskReport::untaken(CANCELLED)));
        }
        Ok(())
    }

    /// Starts a task, which `number` identifies from now on.
    pub(crate) fn start_task(
        &mut self,
        now: Nanos,
        number: u64,
        task: Task,
        within_ms: u64,
    ) -> Result<(), TaskError> {
        if !self.masters.leads() {
            return Err(TaskError::NotLeader);
        }
        let is_location = task.act.is_of_location();
        let kind = if is_location { "location" } else { "module" };
        let not_found = TaskError::NotFound { kind, target: task.target };
        // A module whose system has no location runs here, under the empty location ID.
        let module = self.known.find(RecordKind::Module, &task.target).filter(|_| !is_location);
        let location = self.location_of_target(task.target, is_location);
        let location = location.or(module.map(|_| RecordId::default())).ok_or(not_found)?;
        if self.tasks.asked.len() >= TASKS_MAX {
            return Err(TaskError::TooManyTasks);
        }
        let (target, live) = (task.target, self.masters.sight(now, &location));
        if live.is_some_and(|live| live.loads && !live.linked) {
            return Err(TaskError::WaitingForEdge);
        }
        let until = now.plus(within_ms * Nanos::MILLISECOND);
        let kept_ns = if task.act.only_tells() { READ_ONLY_KEPT_NS } else { KEPT_NS };
        let drives =
            |want: &&DesiredState| want.location == location.as_str() && want.token.is_some();
        let here = self.driven.1.values().find(drives);
        let here = here.and_then(|want| Some((want.place, want.token.as_deref()?.parse().ok()?)));
        if let (Some((place, _)), Some(supervisor)) = (here, &self.supervisor) {
            supervisor.order(SupervisorCommand::task(place, number, &task));
            if !task.act.only_tells() && !location.is_empty() {
                self.ledger(location).count();
            }
        } else if location.is_empty() {
            let cause = match self.supervisor {
                Some(_) => "it has no driver",
                None => "it has no location, and edge.drivers is not set on the leader",
            };
            return Err(TaskError::NotRunning { target, cause });
        } else {
            let (calls, numbers) = self.tasks.calls.entry(location).or_default();
            let asked = calls.ask(task, until).ok_or(TaskError::LocationBusy)?;
            numbers.insert(asked, number);
        }
        let age_ms = live.map_or(0, |live| live.silent_ns / Nanos::MILLISECOND);
        let here = here.map(|(_, token)| Ownership { token, age_ms });
        self.tasks.asked.insert(number, TrackedTask { end: None, until, here, target, kept_ns });
        Ok(())
    }

    /// Sends tasks to the edges, and ends those that have expired.
    pub(crate) fn look_at_tasks(&mut self, now: Nanos) {
        let Some(leadership) = self.masters.incarnation() else {
            self.tasks.resign(now);
            self.tasks.forget(now);
            return;
        };
        if now >= self.tasks.look_at {
            self.tasks.look_at = now.plus(EXPIRY_CHECK_NS);
            self.tasks.expire(now, now);
            self.tasks.forget(now);
        }
        let links: Vec<_> = self.tasks.links.iter().map(|(link, of)| (*link, *of)).collect();
        for (link, location) in links {
            let Some((calls, _)) = self.tasks.calls.get_mut(&location) else { continue };
            while let Some(request) = calls.send() {
                let order = ListenerCommand::Task(link, leadership, Box::new(request));
                if !self.listener.as_ref().is_some_and(|listener| listener.order(order)) {
                    // The edge reconnects, and then gets the task again.
                    self.tasks.broken(link);
                    self.masters.broken(now, link);
                    break;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_to_a_call_goes_only_to_the_edge_process_that_has_made_it() {
        let restarted = RecordId::new("restarted").unwrap();
        let reconnected = RecordId::new("reconnected").unwrap();
        let mut tasks = Tasks::default();
        for (number, location) in [(1, restarted), (2, reconnected)] {
            tasks.connected(LinkId(number), location, 7, 3);
            let until = Nanos(Nanos::SECOND);
            let task = TrackedTask { end: None, until, here: None, target: location, kept_ns: 0 };
            tasks.asked.insert(number, task);
            tasks.callers.insert(number, Caller::Edge(location, 1));
            tasks.called.push((Caller::Edge(location, 2), End::NotSent));
            tasks.broken(LinkId(number));
        }
        tasks.connected(LinkId(3), restarted, 8, 3);
        tasks.connected(LinkId(4), reconnected, 7, 3);
        for number in [1, 2] {
            tasks.done_here(Nanos(0), number, Some(TaskEnd::Done(String::new())));
        }
        let answered: Vec<_> = tasks.called.iter().map(|(caller, _)| *caller).collect();
        let [Caller::Edge(first, 2), Caller::Edge(second, 1)] = answered[..] else {
            panic!("{answered:?}")
        };
        assert_eq!([first, second], [reconnected; 2]);
    }
}
