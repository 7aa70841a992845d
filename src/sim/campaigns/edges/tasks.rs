//! In the runs with supervised modules, an operator gives the edges tasks through the leader.
//!
//! # Invariants
//!
//! * `task_once`: an edge executes a task at most once, and never one that ends as not sent.
//! * `task_result`: an answer is that of its own task. After the faults, every new task gets one.

use std::collections::{BTreeMap, BTreeSet};

use super::links::{Direction, Item};
use super::world::{EdgeWorld, Event, HEALED_NS};
use quorate_base::types::Nanos;
use quorate_handoff::{CallId, Calls, End, Instance, LinkId, Request, Response, Served, Serving};

/// The interval between two steps of the operator and the edges, ns.
const STEP_NS: u64 = 200 * Nanos::MILLISECOND;
/// The time that the operator gives a task, ns.
const TIMEOUT_NS: u64 = 8 * Nanos::SECOND;

/// A task's body and its result are both its number.
#[derive(Clone)]
enum Message {
    /// From this leadership.
    Request(Instance, Request<u64>),
    Response(Response<u64>),
}

/// The tasks of one leadership for one location.
#[derive(Default)]
struct Caller {
    calls: Calls<u64>,
    link: Option<LinkId>,
    /// The number of each open task, and whether it must be answered.
    open: BTreeMap<CallId, (u64, bool)>,
}

/// What one process of an edge has got from one leadership.
struct Callee {
    life: Instance,
    leadership: Instance,
    served: Served<u64>,
    running: Vec<(CallId, u64)>,
}

#[derive(Default)]
pub(super) struct Tasks {
    /// The term of the callers.
    term: u32,
    /// By location.
    callers: BTreeMap<usize, Caller>,
    callees: BTreeMap<usize, Callee>,
    /// Every message so far. A connection carries its index.
    messages: Vec<Message>,
    count: u64,
    executed: BTreeSet<u64>,
    not_sent: BTreeSet<u64>,
}

impl EdgeWorld {
    pub(super) fn step_tasks(&mut self) {
        for site in 0..self.sites.len() {
            self.step_caller(site);
            if self.sites[site].stands_until <= self.now {
                self.finish_task(site);
            }
        }
        self.schedule(self.now.plus(STEP_NS), Event::Tasks);
    }

    fn post_task(&mut self, link: LinkId, way: Direction, message: Message) {
        self.send(link, way, Item::Task(self.tasks.messages.len()));
        self.tasks.messages.push(message);
    }

    fn step_caller(&mut self, site: usize) {
        if core::mem::replace(&mut self.tasks.term, self.term) != self.term {
            self.tasks.callers.clear();
        }
        let link = self.nodes[self.leader].masters.link(site).filter(|_| self.opened);
        let life = link.and_then(|id| self.links.get(&id)).map(|link| link.life);
        let healed_at = Nanos(self.plan.faults_s * Nanos::SECOND).plus(HEALED_NS);
        // A task may outlast the pause between two phases.
        let is_healed = self.now >= healed_at && !self.plan.has_releases();
        let caller = self.tasks.callers.entry(site).or_default();
        if core::mem::replace(&mut caller.link, link) != link {
            caller.calls.broken();
            if let Some(life) = life {
                caller.calls.connected(life);
            }
        }
        if self.random.below(8) == 0 {
            self.tasks.count += 1;
            let id = caller.calls.ask(self.tasks.count, self.now.plus(TIMEOUT_NS));
            caller.open.extend(id.zip(Some((self.tasks.count, is_healed))));
        }
        let requests: Vec<_> = core::iter::from_fn(|| caller.calls.send()).collect();
        let is_due = self.now >= caller.calls.deadline();
        let expired = is_due.then(|| caller.calls.expired(self.now)).flatten();
        for request in requests {
            let link = link.expect("requests are sent only while connected");
            self.post_task(link, Direction::ToEdge, Message::Request(self.term.into(), request));
        }
        if let Some((id, end)) = expired {
            self.end_task(site, id, &end);
        }
    }

    fn end_task(&mut self, site: usize, id: CallId, end: &End<u64>) {
        let caller = self.tasks.callers.get_mut(&site).expect("it has asked");
        let (number, must_be_answered) = caller.open.remove(&id).expect("a task ends once");
        let was_executed = self.tasks.executed.contains(&number);
        let is_right = match end {
            End::Answered(result) => *result == number && was_executed,
            End::NotSent => {
                self.tasks.not_sent.insert(number);
                !must_be_answered && !was_executed
            }
            End::Unknown => !must_be_answered,
        };
        self.coverage.hit("task-answered", matches!(end, End::Answered(_)).into());
        if !is_right {
            self.broken("task_result", format!("task {number} ends as {end:?}"));
        }
    }

    pub(super) fn node_receives_task(&mut self, link: LinkId, index: usize) {
        let Message::Response(response) = self.tasks.messages[index].clone() else { return };
        let mut callers = self.tasks.callers.iter_mut();
        let Some((&site, caller)) = callers.find(|(_, it)| it.link == Some(link)) else { return };
        if let Some((id, end)) = caller.calls.answered(response) {
            self.end_task(site, id, &end);
        }
    }

    pub(super) fn edge_receives_task(
        &mut self,
        site: usize,
        life: u64,
        link: LinkId,
        index: usize,
    ) {
        let Message::Request(leadership, request) = self.tasks.messages[index].clone() else {
            return;
        };
        let new = || Callee { life, leadership, served: Served::new(life), running: Vec::new() };
        let callee = self.tasks.callees.entry(site).or_insert_with(new);
        if (callee.life, callee.leadership) != (life, leadership) {
            *callee = new();
        }
        match callee.served.take(&request) {
            Serving::Do => {
                let number = request.body;
                callee.running.push((request.id, number));
                if !self.tasks.executed.insert(number) || self.tasks.not_sent.contains(&number) {
                    self.broken("task_once", format!("edge {site} must not execute task {number}"));
                }
            }
            Serving::Say(response) => {
                self.post_task(link, Direction::ToGroup, Message::Response(response));
            }
            Serving::Wait | Serving::Void => {}
        }
    }

    /// Ends one of the edge's tasks. During the faults, a module may end without an answer.
    fn finish_task(&mut self, site: usize) {
        let Some(edge) = &self.sites[site].edge else { return };
        let Some(callee) = self.tasks.callees.get_mut(&site).filter(|it| it.life == edge.life)
        else {
            return;
        };
        let fate = if self.calm { 1 } else { self.random.below(10) };
        if callee.running.is_empty() || fate > 2 {
            return;
        }
        let (id, number) = callee.running.remove(0);
        let response =
            if fate == 0 { Some(callee.served.lost(id)) } else { callee.served.done(id, number) };
        // An answer for an earlier leadership would be taken for that of another task.
        let link = edge.link.filter(|_| callee.leadership == u64::from(self.term));
        if let Some((link, response)) = link.zip(response) {
            self.post_task(link, Direction::ToGroup, Message::Response(response));
        }
    }
}
