//! The leader's table of module tasks. Each task ends exactly once: with a result, as not executed,
//! or as unknown.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::state::{LocationHandler, Tasks, TrackedTask};
use crate::edge::{
    Act, Charge, End, Life, LinkId, Response, Served, Task, TaskEnd, Told, is_task_text,
};
use crate::frame::locations::{RecordId, RecordKind, is_id};
use crate::runtime::edge::api::requests::ClientEnd;
use crate::runtime::edge::net::listener::ListenerCommand;
use crate::runtime::edge::supervisor::TASKS_MAX;
use crate::runtime::edge::supervisor::response;
use crate::runtime::edge::supervisor::{CANCELLED, DesiredState, SupervisorCommand};
use crate::types::Nanos;

/// How long it is known what came of one, ns; and of one that only tells something: whoever listens asks again and again.
const KEPT_NS: u64 = 60 * Nanos::SECOND;
const TOLD_NS: u64 = 5 * Nanos::SECOND;
/// How often it is looked which are too late, ns.
const LOOK_NS: u64 = 10 * Nanos::MILLISECOND;
/// How long one may take, ms.
const WITHIN_MS: core::ops::RangeInclusive<u64> = 1..=3_600_000;

/// The order by which it is wanted: `look` changes nothing, and `part` nothing yet. Neither is written down.
const fn order_of(act: Act) -> &'static str {
    match act {
        Act::Part => "part",
        act if act.only_tells() => "look",
        _ => "task",
    }
}

/// What an order is about, and whether that is a location.
fn target_of(order: &Value) -> Option<(RecordId, bool)> {
    let id = |key: &str| RecordId::new(order[key].as_str()?).filter(is_id);
    id("module").map(|id| (id, false)).or_else(|| Some((id("location")?, true)))
}

impl Tasks {
    fn end(&mut self, now: Nanos, number: u64, end: End<Told>) {
        if let Some(asked) = self.asked.get_mut(&number).filter(|asked| asked.end.is_none()) {
            let caller = self.callers.remove(&number);
            // Who is told does not ask for it.
            let kept_ns = if caller.is_some() { 0 } else { asked.kept_ns };
            self.called.extend(caller.map(|caller| (caller, end.clone())));
            (asked.end, asked.until) =
                (Some(ClientEnd::from(response(0, end).result).json()), now.plus(kept_ns));
        }
    }

    /// An edge is there, in this life of it, and this leadership here.
    pub(crate) fn connected(
        &mut self,
        link: LinkId,
        location: RecordId,
        life: Life,
        leadership: Life,
    ) {
        self.links.insert(link, location);
        if self.served.get(&location).is_none_or(|(of, _)| *of != life) {
            self.served.insert(location, (life, Served::new(leadership)));
        }
        self.calls.entry(location).or_default().0.connected(life);
    }

    /// That link is no more. What went over it may have been done.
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
    pub(crate) fn answered(&mut self, now: Nanos, link: LinkId, answer: Response<Told>) {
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

    /// A module on this node has answered; None: it has ended before.
    pub(crate) fn done_here(&mut self, now: Nanos, number: u64, end: Option<TaskEnd>) {
        let charge = self.asked.get(&number).and_then(|asked| asked.here);
        let end = end.map_or(End::Unknown, |end| End::Answered(Told { end, charge }));
        self.end(now, number, end);
    }

    /// Ends what was to be done until then.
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

    /// Forgets what nobody asks for any more.
    fn forget(&mut self, now: Nanos) {
        self.asked.retain(|_, asked| asked.end.is_none() || now < asked.until);
    }

    /// This node leads no more: it will not hear what comes of them.
    fn resign(&mut self, now: Nanos) {
        self.expire(now, Nanos(u64::MAX));
        (self.calls, self.links) = (BTreeMap::new(), BTreeMap::new());
        self.served = BTreeMap::new();
    }

    /// What came of a task: null while it is not known.
    pub(crate) fn json(&self, number: &str) -> Value {
        let asked = number.trim().parse().ok().and_then(|number: u64| self.asked.get(&number));
        let missing = || json!({"error": "unknown task ID on this node", "refused": true});
        asked.map_or_else(missing, |asked| json!({"end": asked.end}))
    }
}

/// What an order says that is to be done.
fn task_of(word: &str, order: &Value) -> Result<Task, String> {
    let text = |key: &str| order[key].as_str().unwrap_or_default();
    let name = if order["act"].is_null() { Act::Exec.name() } else { text("act") };
    let act = Act::ALL.into_iter().find(|act| act.name() == name && order_of(*act) == word);
    let act = act.ok_or_else(|| format!("`{word}` does not support the action {name:?}"))?;
    let (target, _) = target_of(order)
        .filter(|(_, is_location)| *is_location == act.is_of_location() || act == Act::Cancel)
        .ok_or("a task needs a valid `module`, or a `location` for repository actions")?;
    let method = match act {
        act if act.has_method() => RecordId::new(text("method")).filter(is_id),
        _ => Some(RecordId::default()),
    };
    let method =
        method.ok_or("a method name takes 1 to 32 lowercase letters, digits, `-`, `_` or `.`")?;
    let text = text("text").to_owned();
    if !is_task_text(&text) {
        return Err("the argument must be one line of at most 2,048 bytes".into());
    }
    Ok(Task { act, target, method, text })
}

impl LocationHandler {
    /// `task {…}`, `part {…}`, `look {…}`: something is wanted of a module, or of a location's repository. Ordered again, it is
    /// not done again.
    pub(crate) fn task(&mut self, now: Nanos, word: &str, order: &str) -> Value {
        match self.begin_task(now, word, order) {
            Ok(()) => json!({"asked": true}),
            Err(why) => json!({"error": why, "refused": true}),
        }
    }

    /// The location of a module.
    pub(crate) fn location_of(&self, module: &RecordId) -> Option<RecordId> {
        let (_, system) = self.known.find(RecordKind::Module, module)?.record.owner()?;
        Some(self.known.find(RecordKind::System, &system)?.record.owner()?.1)
    }

    /// The location of a module, or the one that is meant itself.
    fn location_of_target(&self, (id, is_location): (RecordId, bool)) -> Option<RecordId> {
        if !is_location {
            return self.location_of(&id);
        }
        self.known.find(RecordKind::Location, &id).map(|_| id)
    }

    /// The location that an order is about, or whose module.
    pub(crate) fn location_of_order(&self, order: &Value) -> Option<RecordId> {
        self.location_of_target(target_of(order)?)
    }

    fn begin_task(&mut self, now: Nanos, word: &str, order: &str) -> Result<(), String> {
        let order: Value = serde_json::from_str(order).map_err(|why| why.to_string())?;
        let number = order["order"].as_u64().filter(|number| *number != 0);
        let number = number.ok_or("the command needs a non-zero `order` ID")?;
        let task = task_of(word, &order)?;
        if task.act == Act::Cancel {
            return self.cancel_task(now, number, &task);
        }
        if self.tasks.asked.contains_key(&number) {
            return Ok(());
        }
        let within = order["within_ms"].as_u64().filter(|within| WITHIN_MS.contains(within));
        let within = within.ok_or("`within_ms` must be between 1 and 3600000")?;
        self.start_task(now, number, task, within)
    }

    /// A task is wanted no more. It ends with what is true of it: it may be done by now.
    fn cancel_task(&mut self, now: Nanos, number: u64, recall: &Task) -> Result<(), String> {
        // Who may order this was judged by the target that the order names.
        let asked = self.tasks.asked.get(&number).filter(|asked| asked.target == recall.target);
        let asked = asked.ok_or("unknown task ID on this node")?;
        if let (Some(_), Some(crew)) = (asked.here, &self.crew) {
            crew.order(SupervisorCommand::Cancel { number });
        }
        let unsent = self.tasks.calls.values_mut().find_map(|(calls, numbers)| {
            let (&id, _) = numbers.iter().find(|(_, of)| **of == number)?;
            calls.cancel::<Told>(id, recall.clone())?;
            numbers.remove(&id)
        });
        if unsent.is_some() {
            self.tasks.end(now, number, End::Answered(Told::untaken(CANCELLED)));
        }
        Ok(())
    }

    /// Has a task done, which is known by this number from now on.
    pub(crate) fn start_task(
        &mut self,
        now: Nanos,
        number: u64,
        task: Task,
        within_ms: u64,
    ) -> Result<(), String> {
        if !self.masters.leads() {
            return Err("this node does not lead".into());
        }
        let is_location = task.act.is_of_location();
        let kind = if is_location { "location" } else { "module" };
        let none = || format!("found no {kind} {:?}", task.target);
        // A module whose system has no location runs here, under the empty location ID.
        let module = self.known.find(RecordKind::Module, &task.target).filter(|_| !is_location);
        let location = self.location_of_target((task.target, is_location));
        let location = location.or(module.map(|_| RecordId::default())).ok_or_else(none)?;
        if self.tasks.asked.len() >= TASKS_MAX {
            return Err("too many open or recently finished tasks; retry later".into());
        }
        let (target, sight) = (task.target, self.masters.sight(now, &location));
        if sight.is_some_and(|sight| sight.loads && !sight.linked) {
            return Err(
                "the cluster has just started and is waiting for the edge; retry shortly".into()
            );
        }
        let until = now.plus(within_ms * Nanos::MILLISECOND);
        let kept_ns = if task.act.only_tells() { TOLD_NS } else { KEPT_NS };
        let drives =
            |want: &&DesiredState| want.location == location.as_str() && want.token.is_some();
        let here = self.driven.1.values().find(drives);
        let here = here.and_then(|want| Some((want.place, want.token.as_deref()?.parse().ok()?)));
        if let (Some((place, _)), Some(crew)) = (here, &self.crew) {
            crew.order(SupervisorCommand::task(place, number, &task));
            if !task.act.only_tells() && !location.is_empty() {
                self.ledger(location).count();
            }
        } else if location.is_empty() {
            let cause = match self.crew {
                Some(_) => "it has no driver",
                None => "it has no location, and edge.drivers is not set on the leader",
            };
            return Err(format!("module {target:?} is not running: {cause}"));
        } else {
            let (calls, numbers) = self.tasks.calls.entry(location).or_default();
            let asked = calls
                .ask(task, until)
                .ok_or("too many open tasks at this location; retry later")?;
            numbers.insert(asked, number);
        }
        let age_ms = sight.map_or(0, |sight| sight.silent_ns / Nanos::MILLISECOND);
        let here = here.map(|(_, token)| Charge { token, age_ms });
        self.tasks.asked.insert(number, TrackedTask { end: None, until, here, target, kept_ns });
        Ok(())
    }

    /// Sends what edges are to do, and ends what is too late.
    pub(crate) fn look_at_tasks(&mut self, now: Nanos) {
        let Some(leadership) = self.masters.incarnation() else {
            self.tasks.resign(now);
            self.tasks.forget(now);
            return;
        };
        if now >= self.tasks.look_at {
            self.tasks.look_at = now.plus(LOOK_NS);
            self.tasks.expire(now, now);
            self.tasks.forget(now);
        }
        let links: Vec<_> = self.tasks.links.iter().map(|(link, of)| (*link, *of)).collect();
        for (link, location) in links {
            let Some((calls, _)) = self.tasks.calls.get_mut(&location) else { continue };
            while let Some(request) = calls.send() {
                let order = ListenerCommand::Task(link, leadership, Box::new(request));
                if !self.door.as_ref().is_some_and(|door| door.order(order)) {
                    // It comes again, and is asked again.
                    self.tasks.broken(link);
                    self.masters.broken(now, link);
                    break;
                }
            }
        }
    }
}
